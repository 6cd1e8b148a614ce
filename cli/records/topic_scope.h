// The --topic flag. In a command with this flag, positions in the topic take the place of LSNs, and variables of type
// Lsn hold positions.
#pragma once

#include <string>

#include "cli/framework/flags.h"
#include "client/topic_resolver.h"
#include "raftd/client.h"

namespace raftd::cli {

/// The records that a command refers to: one topic, or the entire log if the name is empty. A command looks up the ID
/// once, so it never continues in a newer topic of the same name.
struct TopicScope : TopicInfo {
    bool is_topic() const { return !name.empty(); }
    /// Returns the word for a record's number in messages.
    const char* unit() const { return is_topic() ? "position" : "LSN"; }
    Lsn number_of(const Record& record) const { return is_topic() ? Lsn{*record.position} : record.lsn; }
    /// Returns the flag that selects this scope in a hint, with a leading space, or an empty string.
    std::string flag() const {
        if (!is_topic()) return "";
        return (name[0] == '-' ? " --topic=" : " --topic ") + name;
    }
    /// Returns the argument that selects this scope in the cursor functions of Client.
    std::optional<std::string_view> topic() const {
        if (!is_topic()) return std::nullopt;
        return name;
    }
    /// Returns the start at the LSN or position `number`.
    From start_at(uint64_t number) const { return is_topic() ? From::position(number) : From::lsn(number); }
    /// Returns `options` for a tail of this scope that ends after the LSN or position `to`.
    TailOptions restrict(TailOptions options, std::optional<Lsn> to = {}) const {
        if (!is_topic()) {
            options.to = to;
            return options;
        }
        options.topic = name;
        options.topic_id = id;
        if (to) options.to_position = raw(*to);
        return options;
    }
};

/// Looks up the topic `name`, or returns the scope of the entire log if `name` is empty. Fails with the errors of
/// Client::topic(), and with Reason::no_topic if the topic's ID is not `expected_id`. Prints a warning if the topic is
/// only the first partition of a Kafka topic.
inline Result<TopicScope> find_scope(const Context& context, Client& client, const std::string& name,
                                     std::optional<TopicId> expected_id = {}) {
    if (name.empty()) return TopicScope{};
    TRY(topic, client.topic(name));
    if (expected_id && *expected_id != topic.id) return client::wrong_topic_id_error(name, *expected_id);
    if (name.find_first_of("/:") == std::string::npos && client.topic(partition_name(name, 1)))
        print_note(context, "warning: --topic selects only partition 0 of the Kafka topic " + name +
                                "; list the other partitions with raftctl topic list " + name + ":");
    return TopicScope{topic};
}

/// Declares --topic, which accepts only a valid topic name.
inline Flag add_topic_flag(Command& command, std::string& target, const std::string& description) {
    return command.add_custom("--topic TOPIC", description, [&target](const std::string& text) {
        const Result<void> valid = check_topic_name(target = text);
        if (valid) return std::string();
        return valid.error().message + (valid.error().hint.empty() ? "" : "; " + valid.error().hint);
    });
}

/// Declares --topic-id, which requires the flag `topic`.
inline void add_topic_id_flag(Command& command, std::optional<TopicId>& target, Flag topic) {
    command
        .add_number("--topic-id ID", target,
                    "fail with exit code 6 unless the topic has this ID, which changes if the name is reused")
        .needs(topic);
}

}  // namespace raftd::cli
