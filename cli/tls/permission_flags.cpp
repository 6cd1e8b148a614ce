#include "cli/tls/permission_flags.h"

#include "base/format.h"
#include "base/topic.h"

namespace raftd::cli {

Flag PermissionFlags::add_plain_to(Command& command) {
    return command.add_custom("--permissions monitor|read|append|append+read|admin",
                              "permissions to grant; monitor shows metrics and events but no records, read includes "
                              "monitor, and admin includes all and allows cluster changes",
                              [this](const std::string& text) {
                                  const auto parsed = parse_permissions(text);
                                  if (!parsed || parsed->is_limited())
                                      return "`" + text + "` is not one of: monitor, read, append, append+read, admin";
                                  plain = *parsed;
                                  return std::string();
                              });
}

void PermissionFlags::add_to(Command& command) {
    const Flag permissions = add_plain_to(command);
    const Flag allow = command.add_string("--allow ACTION:PATTERN", grants,
                                          "allow only this instead; ACTION is read, append or admin for topics, or "
                                          "cursor for cursors and Kafka groups; may be repeated up to 16 times");
    allow.excludes(permissions);
    command
        .add_number("--topics-max N", topics_max, "refuse to create a topic once N topics match the append patterns",
                    {1, UINT32_MAX})
        .needs(allow);
}

Result<Permissions> PermissionFlags::resolve() const {
    if (plain != Permissions{}) return plain;
    if (grants.empty())
        return error(Errc::bad_input, "--permissions is required, unless --allow is given",
                     "add --permissions read, or limit the credential to topics with --allow 'read:order/*'");
    if (grants.size() > kGrantsMax)
        return error(Errc::bad_input,
                     fmt::format("a credential can have {} grants, but {} were given", kGrantsMax, grants.size()),
                     "combine grants with a pattern, such as 'read:order/*'");

    Permissions permissions{.topics_max = topics_max};
    for (const std::string& text : grants) {
        Result<Grant> grant = parse_grant(text);
        if (text.find_first_of("+,") != std::string::npos)
            grant = error(Errc::bad_input, "expected a single grant", "repeat --allow for each grant");
        else if (grant && grant->action == Permission::cursor && grant->pattern.text().starts_with(kGroupCursorPrefix))
            grant = error(Errc::bad_input, "a grant names a Kafka group without the prefix of its cursors",
                          "remove kafka/ from the pattern");

        if (!grant)
            return wrap_error(grant.error(), Errc::bad_input,
                              fmt::format("--allow {}: {}", shell_quote(text), grant.error().message),
                              grant.error().hint);
        permissions.grants.push_back(*grant);
    }

    if (topics_max != 0 && !has_permission(permissions, Permission::append, Subject::some()))
        return error(Errc::bad_input, "--topics-max has no effect without an append grant",
                     "add --allow 'append:PATTERN'");
    return permissions;
}

std::string format_permission_flags(const Permissions& permissions) {
    if (!permissions.is_limited()) return "--permissions " + text_of(permissions);

    std::vector<std::string> flags;
    for (const Grant& grant : permissions.grants)
        flags.push_back("--allow " + shell_quote(text_of({.grants = {grant}})));
    if (permissions.topics_max != 0) flags.push_back(fmt::format("--topics-max {}", permissions.topics_max));
    return fmt::format("{}", fmt::join(flags, " "));
}

}  // namespace raftd::cli
