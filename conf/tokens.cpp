#include "conf/tokens.h"

#include <algorithm>

#include "base/checksum.h"
#include "base/format.h"
#include "base/sha256.h"

namespace raftd::conf {
namespace {

constexpr size_t kHashDigits = 64;
constexpr std::string_view kTokensFileHeader =
    "# Access tokens for the gateways. This file is written by raftctl token.\n";

bool is_hash(std::string_view text) {
    return text.size() == kHashDigits && text.find_first_not_of("0123456789abcdef") == std::string_view::npos;
}

/// Parses a line such as `alice append+read 9f86d0…`. Returns std::nullopt if the line is malformed.
std::optional<Token> parse_token_line(std::string_view line) {
    const size_t first = std::min(line.find(' '), line.size()), second = line.find(' ', first + 1);
    if (second == std::string_view::npos) return std::nullopt;
    const auto permissions = parse_permissions(line.substr(first + 1, second - first - 1));
    Token token{std::string(line.substr(0, first)), permissions.value_or(Permissions{}),
                std::string(line.substr(second + 1))};
    const bool has_valid_name =
        parse_principal(uri_of({ClusterId{}, NodeId{}, Permissions::all(), token.name})).has_value();
    if (!permissions || !has_valid_name || !is_hash(token.hash)) return std::nullopt;
    return token;
}

}  // namespace

uint64_t Token::id() const {
    return name.empty() ? 0 : std::max<uint64_t>(checksum(as_bytes(name + " " + text_of(permissions) + " " + hash)), 1);
}

Result<Tokens> parse_tokens(std::string_view text) {
    // A file that is being copied is briefly empty, which must not revoke every token.
    if (text.empty()) return error(Errc::bad_input, "the file is empty; remove it if there are no tokens");
    Tokens tokens;
    for (size_t line_number = 1; !text.empty(); ++line_number) {
        const size_t end = text.find('\n');
        if (end == std::string_view::npos)
            return error(Errc::bad_input, fmt::format("line {} is incomplete", line_number));
        const std::string_view line = text.substr(0, end);
        text.remove_prefix(end + 1);
        if (line.empty() || line.front() == '#') continue;
        auto token = parse_token_line(line);
        if (!token)
            return error(
                Errc::bad_input,
                fmt::format("line {} is invalid: expected a name, permissions and a SHA-256 hash", line_number));
        tokens.push_back(std::move(*token));
    }
    return tokens;
}

std::string render_tokens(const Tokens& tokens) {
    std::string text(kTokensFileHeader);
    for (const Token& entry : tokens) text += entry.name + " " + text_of(entry.permissions) + " " + entry.hash + "\n";
    return text;
}

std::string hash_token(std::string_view token) { return to_hex(sha256_of(as_bytes(token))); }

}  // namespace raftd::conf
