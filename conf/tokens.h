// Tokens, which let gateway clients authenticate without a certificate. The cluster stores the name, the permissions
// and the SHA-256 hash of each token, but never the token itself. These functions perform no I/O.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "base/principal.h"

namespace raftd::conf {

/// The identity and permissions that a bearer token grants.
struct Token {
    std::string name;  // follows the same rules as the name in a client certificate
    Permissions permissions;
    std::string hash;          // SHA-256 of the token, in hex
    bool is_previous = false;  // the name also has a newer token
    /// Returns a nonzero number without kKeyIdFlag that changes with any field but `is_previous`, so that a rotation
    /// closes no connection. Returns 0 for the empty token.
    uint64_t id() const;
    bool operator==(const Token&) const = default;
};
using Tokens = std::vector<Token>;

/// Returns true if `token` has a valid name and a hash of the form that hash_token() returns.
bool is_valid_token(const Token& token);

/// Returns the SHA-256 hash of `token` in lowercase hex.
std::string hash_token(std::string_view token);

}  // namespace raftd::conf
