// Parsing and formatting of human-readable values: durations (`150ms`, `2s`), sizes (`512`, `64KiB`),
// HOST:PORT addresses and names. Also suggests corrections for mistyped words.
#pragma once

#include <optional>
#include <span>
#include <string>
#include <string_view>

#include "base/result.h"
#include "raftd/instant.h"

namespace raftd::conf {

/// Parses `0`, or non-negative integers with decreasing units, such as `90s` or `1h30m`. The units are us, ms, s, m or
/// min, h, d, w (7 days) and y (365 days). Returns std::nullopt for any other text and for more than 292 years.
std::optional<Duration> parse_duration(std::string_view text);
/// Fails with Errc::bad_input if `text` is a duration or a relative time whose `m` could mean months, such as `6m`.
/// Accepts any other text. Every age that deletes data must pass this check.
Result<void> check_age_unit(std::string_view text);
/// Parses an integer number of bytes, optionally with the unit B, a binary unit (KiB, MiB, GiB, TiB) or a decimal unit
/// (kB or KB, MB, GB, TB). The B of a unit may be omitted. Returns std::nullopt for any other text.
std::optional<uint64_t> parse_bytes(std::string_view text);
/// Formats a duration with the largest unit, from us to d, that divides it, such as "150ms". Drops fractions
/// of a microsecond, and returns "0" for a zero or negative duration. parse_duration() accepts the result.
std::string format_duration(Duration duration);
/// Like format_duration(), but the result passes check_age_unit().
std::string format_age(Duration age);
/// Formats a size with the largest binary unit that divides it, such as "64KiB". parse_bytes() accepts the
/// result.
std::string format_bytes(uint64_t bytes);

/// A member's client port defaults to its peer port plus this offset.
inline constexpr uint16_t kClientPortOffset = 100;

/// A network address: a host name or IP address, and a port.
struct HostPort {
    std::string host;  // without brackets
    uint16_t port = 0;
};
/// Parses `HOST:PORT` or `[IPV6]:PORT`. Returns std::nullopt if the host is missing or malformed, or the port
/// is not in 1..65535.
std::optional<HostPort> parse_host_port(std::string_view text);
/// Formats `address` as `HOST:PORT`, with brackets around an IPv6 host.
std::string format_host_port(const HostPort& address);
/// Returns the default client address of a member: `peer` with kClientPortOffset added to the port. Returns
/// an empty string if the port would exceed 65535.
std::string default_client_address(HostPort peer);

/// Returns the candidate that is most similar to the mistyped `word`, or std::nullopt if no candidate is
/// close.
std::optional<std::string_view> closest_match(std::string_view word, std::span<const std::string_view> candidates);

/// Returns `text` as a quoted TOML string, with quotes, backslashes and control characters escaped.
std::string toml_quote(std::string_view text);

/// Wraps a Markdown list item at 120 columns, indents the continuation lines and appends a newline.
std::string wrap_list_item(std::string text);

/// Returns true if `name` is a valid cluster, member or producer name: 1 to 63 letters, digits, `.`, `_` or
/// `-`, starting with a letter or digit.
bool is_valid_name(std::string_view name);

/// Returns a `HOST:PORT` address with the canonical_host(), for comparisons. Returns any other text unchanged.
std::string canonical_address(std::string_view address);
/// Returns true if two `HOST:PORT` addresses differ at most in the spelling of their hosts.
inline bool is_same_address(std::string_view one, std::string_view other) {
    return canonical_address(one) == canonical_address(other);
}

/// Returns true if the host in the `HOST:PORT` address is any spelling of localhost, 127.x.x.x or [::1].
bool is_loopback(std::string_view address);

}  // namespace raftd::conf
