// The --topic flag, which selects the Scope of a command. A command looks up the topic's ID once, so it never continues
// in a newer topic of the same name.
#pragma once

#include <string>

#include "base/bare_name.h"
#include "base/key_scope.h"
#include "base/pattern.h"
#include "base/topic.h"
#include "cli/framework/flags.h"
#include "client/lookups.h"
#include "client/partitions.h"
#include "raftd/client.h"

namespace raftd::cli {

/// Returns the scope that the values of --topic and --topic-id select.
inline Scope named_scope(const std::string& name, TopicId id = kNoTopic) {
    return name.empty() ? Scope() : Scope(name, id);
}

/// Returns the flag that selects `scope` in a hint, with a leading space, or an empty string.
inline std::string topic_flag(const Scope& scope) {
    if (scope.is_log()) return {};
    const auto flag = [](const std::string& name, const std::string& value) {
        return name + (value.starts_with('-') ? "=" : " ") + shell_quote(value);
    };
    return flag(" --topic", scope.text()) + (scope.record_key() ? flag(" --key", *scope.record_key()) : "");
}

/// Returns `scope` with the value of --key, which is empty if the flag was not given.
inline Scope keyed_scope(const Scope& scope, const std::string& key) {
    return key.empty() ? scope : with_record_key(scope, key);
}

/// Returns named_scope() with the topic's current ID, if it is a topic. Fails with the errors of client::find_topic().
inline Result<Scope> find_scope(Client& client, const std::string& name, TopicId expected_id = kNoTopic) {
    if (!named_scope(name).is_topic()) return named_scope(name);
    TRY(topic, client::find_topic(client, {name, expected_id}));
    return topic.scope();
}

/// Returns the warning for a read that has started at `first`, the result of Tail::trimmed_before().
inline std::string trimmed_before_message(const Scope& scope, Position first) {
    return std::string(scope.is_pattern() ? "some" : "the") + " records before " + scope.unit() + " " +
           std::to_string(raw(first)) + " were trimmed";
}

/// Whether a command accepts a pattern in place of a topic.
enum class Patterns : uint8_t { refused, accepted };

/// Declares --topic, which accepts only a valid topic name or pattern.
inline Flag add_topic_flag(Command& command, std::string& target, const std::string& description,
                           Patterns patterns = Patterns::refused) {
    return command.add_custom("--topic TOPIC", description, [&target, patterns](const std::string& text) {
        const auto check = [&]() -> Result<void> {
            if (text.find('*') == std::string::npos) return check_topic_text(text);
            if (patterns == Patterns::refused)
                return error(Errc::bad_input, "this command needs the name of one topic, not a pattern");
            TRY_VOID(Pattern::parse(text));
            return {};
        };

        target = text;
        const Result<void> valid = check();
        if (valid) return std::string();
        return valid.error().message + (valid.error().hint.empty() ? "" : "; " + valid.error().hint);
    });
}

/// Declares --topic-id, which requires the flag `topic`.
inline void add_topic_id_flag(Command& command, TopicId& target, Flag topic) {
    command
        .add_number("--topic-id ID", target,
                    "fail with exit code 6 unless the topic has this ID, which changes if the name is reused", {1})
        .needs(topic);
}

}  // namespace raftd::cli
