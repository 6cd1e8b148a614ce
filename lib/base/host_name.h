// The one spelling of a host that comparisons and certificates use. Lookups use the host as the user wrote it, because
// a trailing dot tells the resolver to skip its search domains. The function is pure.
#pragma once

#include <arpa/inet.h>

#include <string>
#include <string_view>

namespace raftd {

/// Returns a host name in lower case and without one trailing dot, and an IPv6 address in its shortest form (RFC 5952).
inline std::string canonical_host(std::string_view host) {
    if (host.size() > 1 && host.ends_with('.')) host.remove_suffix(1);
    std::string result(host);
    for (char& c : result) c = c >= 'A' && c <= 'Z' ? static_cast<char>(c - 'A' + 'a') : c;

    in6_addr address{};
    if (result.find('\0') != result.npos || ::inet_pton(AF_INET6, result.c_str(), &address) != 1) return result;
    char text[INET6_ADDRSTRLEN];
    return ::inet_ntop(AF_INET6, &address, text, sizeof text);
}

}  // namespace raftd
