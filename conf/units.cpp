#include "conf/units.h"

#include <arpa/inet.h>

#include <algorithm>
#include <charconv>
#include <numeric>
#include <vector>

#include "base/format.h"
#include "base/host_name.h"
#include "base/text.h"

namespace raftd::conf {
namespace {

struct Unit {
    std::string_view name;
    uint64_t factor;
};
// Ordered from smallest to largest. Formatting uses the largest unit that divides the value.
constexpr Unit kDurationUnits[] = {{"us", 1'000},         {"ms", 1'000'000},        {"s", 1'000'000'000},
                                   {"m", 60'000'000'000}, {"h", 3'600'000'000'000}, {"d", 86'400'000'000'000}};
constexpr Unit kSizeUnits[] = {
    {"", 1}, {"KiB", 1ull << 10}, {"MiB", 1ull << 20}, {"GiB", 1ull << 30}, {"TiB", 1ull << 40}};
// These units are accepted but never written.
constexpr Unit kDurationInputUnits[] = {
    {"min", 60'000'000'000}, {"w", 7 * 86'400'000'000'000}, {"y", 365 * 86'400'000'000'000}};
// The short forms have the meanings that they have in Kubernetes.
constexpr Unit kSizeInputUnits[] = {{"B", 1},
                                    {"kB", 1'000},
                                    {"KB", 1'000},
                                    {"k", 1'000},
                                    {"K", 1'000},
                                    {"MB", 1'000'000},
                                    {"M", 1'000'000},
                                    {"GB", 1'000'000'000},
                                    {"G", 1'000'000'000},
                                    {"TB", 1'000'000'000'000},
                                    {"T", 1'000'000'000'000},
                                    {"Ki", 1ull << 10},
                                    {"Mi", 1ull << 20},
                                    {"Gi", 1ull << 30},
                                    {"Ti", 1ull << 40}};
constexpr std::string_view kDigits = "0123456789";

std::optional<uint64_t> parse_with_unit(std::string_view text, std::span<const Unit> units) {
    uint64_t count = 0;
    auto [end, ec] = std::from_chars(text.data(), text.data() + text.size(), count);
    if (ec != std::errc{}) return std::nullopt;

    std::string_view unit = text.substr(static_cast<size_t>(end - text.data()));
    for (const Unit& known : units)
        if (unit == known.name) {
            if (count > static_cast<uint64_t>(INT64_MAX) / known.factor) return std::nullopt;
            return count * known.factor;
        }
    return std::nullopt;
}

/// Splits a duration such as 1h30m after each unit.
std::vector<std::string_view> split_duration(std::string_view text) {
    std::vector<std::string_view> parts;
    while (!text.empty()) {
        parts.push_back(text.substr(0, text.find_first_of(kDigits, text.find_first_not_of(kDigits))));
        text.remove_prefix(parts.back().size());
    }
    return parts;
}

std::optional<uint64_t> parse_duration_part(std::string_view part) {
    const std::optional<uint64_t> ns = parse_with_unit(part, kDurationUnits);
    return ns ? ns : parse_with_unit(part, kDurationInputUnits);
}

std::string format_with_unit(uint64_t value, std::span<const Unit> units) {
    const Unit* best = &units.front();
    for (const Unit& unit : units)
        if (value != 0 && value % unit.factor == 0) best = &unit;
    return std::to_string(value / best->factor) + std::string(best->name);
}

/// Returns the number of insertions, deletions, substitutions and transpositions that turn `a` into `b`.
size_t edit_distance(std::string_view a, std::string_view b) {
    std::vector<std::vector<size_t>> cost(a.size() + 1, std::vector<size_t>(b.size() + 1));
    for (size_t i = 0; i <= a.size(); ++i) cost[i][0] = i;
    std::iota(cost[0].begin(), cost[0].end(), size_t{0});

    for (size_t i = 1; i <= a.size(); ++i)
        for (size_t j = 1; j <= b.size(); ++j) {
            size_t replace = cost[i - 1][j - 1] + (a[i - 1] == b[j - 1] ? 0 : 1);
            cost[i][j] = std::min({cost[i - 1][j] + 1, cost[i][j - 1] + 1, replace});
            const bool is_transposed = i > 1 && j > 1 && a[i - 1] == b[j - 2] && a[i - 2] == b[j - 1];
            if (is_transposed) cost[i][j] = std::min(cost[i][j], cost[i - 2][j - 2] + 1);
        }
    return cost[a.size()][b.size()];
}

bool is_alphanumeric(char c) { return (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || (c >= '0' && c <= '9'); }

std::string without_digits(std::string_view text) {
    std::string rest(text);
    std::erase_if(rest, [](char c) { return c >= '0' && c <= '9'; });
    return rest;
}

}  // namespace

std::optional<Duration> parse_duration(std::string_view text) {
    if (text == "0") return Duration{};
    if (text.empty()) return std::nullopt;

    // The units must decrease, because any other order is more likely a typing error than a sum.
    uint64_t total = 0, previous_unit = UINT64_MAX;
    for (const std::string_view part : split_duration(text)) {
        const std::optional<uint64_t> ns = parse_duration_part(part);
        if (!ns || *ns > static_cast<uint64_t>(INT64_MAX) - total) return std::nullopt;

        const uint64_t unit = *parse_duration_part("1" + without_digits(part));
        if (unit >= previous_unit) return std::nullopt;
        previous_unit = unit;
        total += *ns;
    }
    return Duration{static_cast<int64_t>(total)};
}

Result<void> check_age_unit(std::string_view text) {
    const std::string_view duration = text.substr(text.starts_with('-') ? 1 : 0);
    if (!duration.ends_with('m') || !parse_duration(duration)) return {};
    // Months cannot follow hours.
    if (duration.find('h') != duration.npos) return {};

    return error(Errc::bad_input,
                 fmt::format("`{0}` could mean minutes or months; write {0}in for minutes, or use d for days", text));
}

std::optional<uint64_t> parse_bytes(std::string_view text) {
    const auto bytes = parse_with_unit(text, kSizeUnits);
    return bytes ? bytes : parse_with_unit(text, kSizeInputUnits);
}

std::string format_duration(Duration duration) {
    return duration.ns <= 0 ? "0" : format_with_unit(static_cast<uint64_t>(duration.ns), kDurationUnits);
}
std::string format_age(Duration age) {
    const std::string text = format_duration(age);
    return text.ends_with('m') ? text + "in" : text;
}
std::string format_bytes(uint64_t bytes) { return format_with_unit(bytes, kSizeUnits); }

// An address must fit into a configuration entry, so both of its parts have a limit.
constexpr size_t kHostBytesMax = 253;  // the maximum length of a DNS name
constexpr size_t kPortDigitsMax = 5;   // including leading zeros

/// Returns true if `host` is an IPv6 address, optionally with a zone, as in fe80::1%eth0.
static bool is_ipv6(std::string_view host) {
    in6_addr address{};
    return ::inet_pton(AF_INET6, std::string(host.substr(0, host.find('%'))).c_str(), &address) == 1;
}

std::optional<HostPort> parse_host_port(std::string_view text) {
    size_t colon = text.rfind(':');
    if (colon == std::string_view::npos) return std::nullopt;

    std::string_view host = text.substr(0, colon), port_text = text.substr(colon + 1);
    bool bracketed = host.size() > 2 && host.front() == '[' && host.back() == ']';
    if (bracketed) host = host.substr(1, host.size() - 2);
    if (host.empty() || !is_utf8(host) || bracketed != is_ipv6(host)) return std::nullopt;
    if (host.size() > kHostBytesMax || host.find_first_of("\"'/\\[]@,") != std::string_view::npos ||
        std::ranges::any_of(host, [](char c) { return static_cast<unsigned char>(c) <= ' ' || c == 0x7f; }))
        return std::nullopt;

    if (port_text.size() > kPortDigitsMax) return std::nullopt;
    uint16_t port = 0;
    auto [end, ec] = std::from_chars(port_text.data(), port_text.data() + port_text.size(), port);
    if (ec != std::errc{} || end != port_text.data() + port_text.size() || port == 0) return std::nullopt;
    return HostPort{std::string(host), port};
}

std::string format_host_port(const HostPort& address) {
    bool has_colon = address.host.find(':') != std::string::npos;
    return (has_colon ? "[" + address.host + "]" : address.host) + ":" + std::to_string(address.port);
}

std::string canonical_address(std::string_view address) {
    const std::optional<HostPort> parsed = parse_host_port(address);
    return parsed ? format_host_port({canonical_host(parsed->host), parsed->port}) : std::string(address);
}

std::string default_client_address(HostPort peer) {
    if (peer.port > UINT16_MAX - kClientPortOffset) return "";
    peer.port = static_cast<uint16_t>(peer.port + kClientPortOffset);
    return format_host_port(peer);
}

std::optional<std::string_view> closest_match(std::string_view word, std::span<const std::string_view> candidates) {
    std::optional<std::string_view> best;
    // A typing error changes at most a third of a word. Anything further is another word, as "search" is to "start".
    size_t best_distance = std::max<size_t>(word.size() / 3, 1) + 1;
    for (std::string_view candidate : candidates) {
        // The distance is at least the difference of the lengths, and a huge word must not cost a huge table.
        if (word.size() >= candidate.size() + best_distance) continue;
        // Another number is another thing: whoever removes n4 does not mean n1.
        if (candidate != word && without_digits(candidate) == without_digits(word)) continue;

        size_t distance = edit_distance(word, candidate);
        // Prefer a prefix match: "stat" suggests "status", although "start" has a smaller edit distance.
        if (word.size() >= 3 && candidate.starts_with(word)) distance = 0;
        if (distance < best_distance) {
            best = candidate;
            best_distance = distance;
        }
    }
    return best;
}

std::string toml_quote(std::string_view text) {
    std::string out = "\"";
    while (!text.empty()) {
        const std::string_view character = text.substr(0, std::max<size_t>(utf8_sequence_length(text), 1));
        text.remove_prefix(character.size());

        // The last byte of a control character is its code point.
        if (character == "\t" || (is_utf8(character) && printable_length(character) == 0)) {
            append_hex(out, "\\u00", static_cast<unsigned char>(character.back()));
            continue;
        }
        if (character == "\"" || character == "\\") out.push_back('\\');
        out += character;
    }
    return out + "\"";
}

bool is_valid_name(std::string_view name) {
    if (name.empty() || name.size() > 63 || !is_alphanumeric(name.front())) return false;
    return std::ranges::all_of(name, [](char c) { return is_alphanumeric(c) || c == '.' || c == '_' || c == '-'; });
}

bool is_loopback(std::string_view address) {
    std::string_view written = address.substr(0, address.rfind(':'));
    if (written.starts_with('[') && written.ends_with(']')) written = written.substr(1, written.size() - 2);
    const std::string host = canonical_host(written);

    if (host == "localhost" || host == "::1") return true;
    if (host.starts_with("::ffff:127.")) return is_ipv6(host);

    if (written.ends_with('.')) return false;  // the resolver would look up such a host as a name
    if (!host.starts_with("127.")) return false;
    // Rejects host names such as 127.example.org.
    return host.find_first_not_of("0123456789.") == std::string_view::npos;
}

std::string wrap_list_item(std::string text) {
    size_t begin = 0;
    while (text.size() - begin > 120) {
        const size_t end = text.rfind(' ', begin + 120);
        text.replace(end, 1, "\n  ");
        begin = end + 1;
    }
    return text + "\n";
}

}  // namespace raftd::conf
