// A blocking, single-threaded client that sends one command or a stream of commands to the first available
// kvd.
#pragma once

#include <optional>
#include <string>
#include <vector>

namespace kv {

/// The outcome of one command.
struct Response {
    enum class Kind {
        ok,
        no_match,     // the cas comparison failed, or get found no such key
        unavailable,  // the command had no effect
        unknown,      // the command may have taken effect, or may still do so
        refused,      // the command is invalid
    };
    Kind kind = Kind::unavailable;
    std::string value;  // if ok, the value (strings verbatim, other types as JSON); otherwise the reason
};

/// Returns the protocol line for a command. `values` are in command-line order and are parsed as JSON if
/// `json` is set. Returns std::nullopt if a value is not valid JSON or UTF-8.
std::optional<std::string> encode_command(const std::string& op, const std::string& key,
                                          const std::vector<std::string>& values, bool json);

/// Sends `line` to each of `servers` (comma-separated HOST:PORT addresses) in turn until one responds or
/// `timeout_s` seconds have passed. A write that may have reached a server is not retried and returns
/// `unknown`.
Response send_command(const std::string& servers, const std::string& line, bool is_write, double timeout_s);

/// Sends standard input to the first reachable server, without retries, and prints the responses. Returns the
/// number of commands that got no response, or std::nullopt if no server is reachable.
std::optional<size_t> stream_commands(const std::string& servers);

}  // namespace kv
