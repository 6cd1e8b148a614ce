// Durations and sizes as people write them: `150ms 2s 5m 1h 7d` and `512 64KiB 1MiB 2GiB`; addresses
// HOST:PORT; and the nearest word to a mistyped one.
#pragma once

#include <optional>
#include <span>
#include <string>
#include <string_view>

#include "base/instant.h"

namespace raftd::conf {

/// Parses an integer with one of the units us, ms, s, m, h, d, w (7 days) and y (365 days). Returns
/// std::nullopt for any other text and for more than 292 years.
std::optional<Duration> parse_duration(std::string_view text);
/// Parses an integer number of bytes, optionally with the unit B, a binary unit (KiB, MiB, GiB, TiB) or a
/// decimal unit (kB or KB, MB, GB, TB). Returns std::nullopt for any other text.
std::optional<uint64_t> parse_bytes(std::string_view text);
/// The shortest exact form, which the functions above read back.
std::string format_duration(Duration duration);
std::string format_bytes(uint64_t bytes);

/// A member's client port is so far above its peer port, unless its file says something else.
inline constexpr uint16_t kClientPortOffset = 100;

struct HostPort {
    std::string host;  // without brackets
    uint16_t port = 0;
};
/// `HOST:PORT`, `[V6]:PORT`; nothing when there is no host, or no port in 1..65535.
std::optional<HostPort> parse_host_port(std::string_view text);
std::string format_host_port(const HostPort& address);
/// Where clients reach the member that has this peer address, unless its file says something else. Empty:
/// there is no such port.
std::string default_client_address(HostPort peer);

/// The candidate that a typist most likely meant, or nothing when none is near.
std::optional<std::string_view> closest_match(std::string_view word,
                                              std::span<const std::string_view> candidates);

/// A TOML text: quotes, backslashes and control bytes escaped.
std::string toml_quote(std::string_view text);

/// An item of a list in a document, in lines of at most 120 columns.
std::string wrap_list_item(std::string text);

/// Names of clusters, members and producers: letters, digits, `.`, `_`, `-`; 1 to 63; begins with a letter or
/// digit.
bool is_valid_name(std::string_view name);

/// Whether an address `host:port` can be reached from this machine only: localhost, 127.x.x.x, [::1].
bool is_loopback(std::string_view address);

}  // namespace raftd::conf
