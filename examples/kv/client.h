// The client's side: one question, or a stream of them, to the first kvd that answers. One thread; it blocks.
#pragma once

#include <optional>
#include <string>
#include <vector>

namespace kv {

struct Response {
    enum class Kind {
        ok,
        no_match,     // the key has another value, or get: there is none
        unavailable,  // nothing has happened
        unknown,      // it may have happened, or may yet
        refused,      // the command makes no sense
    };
    Kind kind = Kind::unavailable;
    std::string value;  // yes: the value, a text as it is and all else as JSON; else the reason
};

/// The line of a command; values in the order of the command line, as text, or as JSON. Nothing: one isn't
/// JSON.
std::optional<std::string> encode_command(const std::string& op, const std::string& key,
                                          const std::vector<std::string>& values, bool json);

/// `servers`: HOST:PORT,HOST:PORT. Asks them in turn for `timeout_s` seconds. What changes something isn't
/// sent again once a kvd may have it: the answer is `unknown` then.
Response send_command(const std::string& servers, const std::string& line, bool is_write, double timeout_s);

/// Sends standard input to the first that can be reached, prints the answers, and never sends twice. Gives
/// the number of lines without an answer; nothing: none could be reached.
std::optional<size_t> stream_commands(const std::string& servers);

}  // namespace kv
