// Tokens, which let gateway clients authenticate without a certificate, and the `tokens` file, which holds them until
// the cluster has applied its first token command. Each line has a name, permissions and the SHA-256 hash of a token.
// The token itself is never stored. These functions perform no I/O.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "base/principal.h"

namespace raftd::conf {

/// One line of the `tokens` file: the identity and permissions that a bearer token grants.
struct Token {
    std::string name;  // follows the same rules as the name in a client certificate
    Permissions permissions;
    std::string hash;  // SHA-256 of the token, in hex
    /// Returns a nonzero number that changes with any field, or 0 for the empty token.
    uint64_t id() const;
    bool operator==(const Token&) const = default;
};
using Tokens = std::vector<Token>;

/// Parses the contents of a `tokens` file. Returns Errc::bad_input if the text is empty, a line is malformed
/// or the last line has no newline.
Result<Tokens> parse_tokens(std::string_view text);
/// Returns the contents of a `tokens` file that lists `tokens`.
std::string render_tokens(const Tokens& tokens);

/// Returns the SHA-256 hash of `token` in lowercase hex.
std::string hash_token(std::string_view token);

}  // namespace raftd::conf
