// Who may use a gate without a certificate: the file `tokens`, one line for each: name, rights, and the
// SHA-256 of the token, which itself is kept nowhere. raftctl writes it, raftgate reads it. Pure.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "base/principal.h"

namespace raftd::conf {

struct Token {
    std::string name;  // as of a client's certificate
    Permissions permissions;
    std::string hash;  // in hex
    bool operator==(const Token&) const = default;
};
using Tokens = std::vector<Token>;

/// Errors: bad_input, with the line; also where the last one isn't whole.
Result<Tokens> parse_tokens(std::string_view text);
std::string render_tokens(const Tokens& tokens);

std::string hash_token(std::string_view token);
/// nullptr: it is none of these. Takes as long for a token that is nearly right as for any other.
const Token* find_token(const Tokens& tokens, std::string_view token);

}  // namespace raftd::conf
