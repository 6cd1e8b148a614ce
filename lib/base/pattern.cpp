#include "base/pattern.h"

#include "base/topic.h"

namespace raftd {

/// A Scope is a pattern only if it ends with `*`, so reads and cursors write the exact pattern NAME as `NAME@*`. No
/// topic name contains `@`.
constexpr std::string_view kPartitionsSuffix = "@*";

Result<Pattern> Pattern::parse(std::string_view text) {
    const char* const hint = "use a topic name, a prefix followed by * (such as 'order/*'), or * for all topics";
    if (text.empty()) return error(Errc::bad_input, "invalid pattern: the pattern is empty", hint);

    if (text.ends_with(kPartitionsSuffix)) {
        text.remove_suffix(kPartitionsSuffix.size());
        TRY_VOID(check_topic_name(text));
        // A grant for `t` covers the name `t:1`, but not `t:1:2`, which the pattern `t:1` would select.
        if (text.find(':') != std::string_view::npos)
            return error(Errc::bad_input, "invalid pattern: the name before @* cannot contain a colon", hint);
    }

    Pattern pattern{std::string(text)};
    if (pattern.literal().find('*') != std::string_view::npos)
        return error(Errc::bad_input, "invalid pattern: * is allowed only at the end", hint);

    // Check the characters and the length as for a name. A prefix such as `..` need not be a valid name itself, so it
    // is completed with a letter first.
    std::string name(pattern.literal());
    if (pattern.is_prefix() && name.size() < kTopicNameBytesMax) name += 'a';
    TRY_VOID(check_topic_name(name));
    return pattern;
}

bool Pattern::covers(std::string_view name) const {
    if (name.ends_with("@0")) name.remove_suffix(2);  // a request's spelling of partition 0
    if (!name.starts_with(literal())) return false;
    const std::string_view rest = name.substr(literal().size());

    // `name` can also be the pattern of a read or a cursor, such as `NAME@*`, when it is compared with a grant.
    if (is_prefix() || rest.empty() || rest == kPartitionsSuffix) return true;

    // Otherwise the rest must be the suffix of a partition: a colon and a number without a leading zero.
    return rest.size() > 1 && rest[0] == ':' && rest[1] != '0' &&
           rest.find_first_not_of("0123456789", 1) == std::string_view::npos;
}

Pattern Pattern::covering(std::string_view name, uint32_t specificity) {
    return Pattern(std::string(name.substr(0, (specificity - 1) / 2)) + (specificity % 2 == 1 ? "*" : ""));
}

}  // namespace raftd
