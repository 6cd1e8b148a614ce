#include "conf/origin.h"

#include <arpa/inet.h>

#include <algorithm>
#include <charconv>
#include <cstdint>

#include "base/host_name.h"
#include "base/text.h"

namespace raftd::conf {
namespace {

/// Browsers send an international name in its ASCII form, which begins with `xn--`.
bool is_origin_host(std::string_view host) {
    if (in6_addr address{}; host.starts_with('[') && host.ends_with(']'))
        return ::inet_pton(AF_INET6, std::string(host.substr(1, host.size() - 2)).c_str(), &address) == 1;
    return !host.empty() && host.find_first_of("/*@?#[]:") == std::string_view::npos &&
           std::ranges::all_of(host, [](char c) { return c > ' ' && c <= '~'; });
}

}  // namespace

std::optional<std::string> canonical_origin(std::string_view text) {
    constexpr std::string_view kSeparator = "://";
    const size_t scheme_bytes = text.find(kSeparator);
    if (scheme_bytes == std::string_view::npos || scheme_bytes == 0) return std::nullopt;
    const std::string scheme = to_lower(text.substr(0, scheme_bytes));

    const std::string_view authority = text.substr(scheme_bytes + kSeparator.size());
    const size_t colon = authority.ends_with(']') ? std::string_view::npos : authority.rfind(':');
    std::string host = to_lower(authority.substr(0, colon));
    if (!is_origin_host(host)) return std::nullopt;
    if (host.starts_with('[')) host = "[" + canonical_host(host.substr(1, host.size() - 2)) + "]";

    const std::string origin = scheme + std::string(kSeparator) + host;
    if (colon == std::string_view::npos) return origin;

    const std::string_view digits = authority.substr(colon + 1);
    uint16_t port = 0;
    const auto [end, failure] = std::from_chars(digits.data(), digits.data() + digits.size(), port);
    if (failure != std::errc() || end != digits.data() + digits.size()) return std::nullopt;
    const bool is_default = (scheme == "http" && port == 80) || (scheme == "https" && port == 443);
    return is_default ? origin : origin + ":" + std::to_string(port);
}

}  // namespace raftd::conf
