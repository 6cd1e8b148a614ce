// `raftctl topic` lists, describes, creates and deletes topics, which are named streams of records within the log.
#include <algorithm>
#include <set>

#include "base/format.h"
#include "cli/cluster/retention_rules.h"
#include "cli/records/trim_preview.h"
#include "view/location.h"
#include "view/records.h"

namespace raftd::cli {
namespace {

struct TopicOptions {
    std::string prefix;              // list
    std::string name;                // describe
    std::vector<std::string> names;  // create, delete
    ConfirmOptions confirm;          // delete
};

/// Prints `topics` in one of the JSON formats. `extend` adds the command's own fields to each topic.
void print_topics_json(const Context& context, const std::vector<TopicInfo>& topics,
                       void (*extend)(Json&, const TopicInfo&) = nullptr) {
    Json list = Json::array();
    std::string lines;
    for (const TopicInfo& topic : topics) {
        Json json = topic_to_json(topic.name, topic.id, topic.next_position);
        if (extend != nullptr) extend(json, topic);
        if (context.output == Output::jsonl)
            lines += json.to_line();
        else
            list.add(json);
    }
    write_stdout(context.output == Output::jsonl ? lines : Json::object().add("topics", list).to_line());
}

/// Adds the topic's own settings and its effective policy to `json`.
void add_retention_json(Json& json, const TopicInfo& topic) {
    const TopicInfo::Settings& own = topic.settings;
    if (own == TopicInfo::Settings{})
        json.add_null("settings");
    else
        json.add(
            "settings",
            Json::object()
                .add("cleanup_policy", own.cleanup_policy)
                .add("retention_ms", own.retention == std::chrono::milliseconds::max() ? -1 : to_json_ms(own.retention))
                .add("tombstone_age_ms", to_json_ms(own.tombstone_age))
                .add("compaction_lag_ms", to_json_ms(own.compaction_lag)));
    if (const std::optional<TopicInfo::Policy>& policy = topic.policy)
        json.add("policy", Json::object()
                               .add("age_ms", to_json_ms(policy->age))
                               .add("compact", policy->compact)
                               .add("tombstone_age_ms", to_json_ms(policy->tombstone_age))
                               .add("compaction_lag_ms", to_json_ms(policy->compaction_lag)));
    else
        json.add_null("policy");
    json.add("has_gaps", topic.has_gaps);
}

/// Returns `names` without duplicates. Fails with `bad_input` if a name is invalid or there are too many.
Result<std::vector<std::string>> distinct_topic_names(std::vector<std::string> names) {
    for (const std::string& name : names) TRY_VOID(check_topic_name(name));
    std::set<std::string> seen;
    std::erase_if(names, [&](const std::string& name) { return !seen.insert(name).second; });
    if (names.size() <= kTopicsPerCommandMax) return names;
    return error(Errc::bad_input,
                 fmt::format("the command names {} topics, but the limit is {}", names.size(), kTopicsPerCommandMax),
                 "split the list, for example with xargs -n 1000");
}

Result<ExitCode> topic_list(const Context& context, const TopicOptions& options) {
    TRY(connection, connect(context));
    std::string prefix = options.prefix;
    if (prefix.ends_with('*')) prefix.pop_back();
    const auto topics = connection.client.topics(prefix);
    if (!topics) return fail_with_cluster(context, connection, topics.error());
    if (context.output != Output::text) {
        print_topics_json(context, *topics, add_retention_json);
    } else if (topics->empty()) {
        print_note(context, prefix.empty() ? "there are no topics" : "no topic starts with " + prefix);
    } else {
        std::vector<std::vector<std::string>> rows{{"NAME", "NEXT POSITION"}};
        const bool shows_retention =
            std::ranges::any_of(*topics, [](const auto& topic) { return topic.policy.has_value(); });
        if (shows_retention) rows.back().emplace_back("RETENTION");
        for (const TopicInfo& topic : *topics) {
            rows.push_back({topic.name, std::to_string(raw(topic.next_position))});
            if (shows_retention) rows.back().push_back(format_topic_policy(topic.policy));
        }
        write_stdout(format_table(rows, "lrl"));
    }
    return finish_output(ExitCode::success);
}

/// Describes how long the records of `topic` are kept, and why.
std::string describe_topic_retention(Client& client, const TopicInfo& topic) {
    std::string text = format_topic_policy(topic.policy);
    if (!topic.policy) return text;
    if (topic.rule)
        text += fmt::format(" (rule {}{})", topic.rule->pattern,
                            topic.settings == TopicInfo::Settings{} ? "" : " and settings");
    if (!topic.policy->age && !topic.policy->compact) return text;
    const auto state = client::Admin(client).estimate_trim({});  // Client::retention() also needs access to all rules
    const RetentionPolicy* log = state ? &state->log.policy : nullptr;
    const bool lacks_policy = log != nullptr && !log->bytes && !log->age && !log->records;
    return (topic.policy->age ? "at least " : "") + text +
           (lacks_policy ? "; the log has no policy, so records stay until it is trimmed" : "");
}

/// Lists the settings that are set, under their names in Kafka.
std::string format_topic_settings(const TopicInfo::Settings& settings) {
    std::vector<std::string> items;
    if (settings.cleanup_policy) items.push_back("cleanup.policy=" + *settings.cleanup_policy);
    for (const auto& [name, time] : {std::pair("retention.ms", settings.retention),
                                     {"delete.retention.ms", settings.tombstone_age},
                                     {"min.compaction.lag.ms", settings.compaction_lag}})
        if (time)
            items.push_back(fmt::format("{}={}", name, time == std::chrono::milliseconds::max() ? -1 : time->count()));
    return fmt::format("{}", fmt::join(items, " "));
}

Result<ExitCode> topic_describe(const Context& context, const TopicOptions& options) {
    TRY_VOID(check_topic_name(options.name));
    TRY(connection, connect(context));
    const auto topic = connection.client.topic(options.name);
    if (!topic) return fail_with_cluster(context, connection, topic.error());
    const auto located = connection.client.locate(Location::first(), topic->scope());
    if (!located && located.error().code != Errc::denied)
        return fail_with_cluster(context, connection, located.error());
    std::optional<Position> first;  // only a read can find it
    std::optional<uint64_t> bytes;
    if (located) {
        first = std::min(*located, topic->next_position);
        bytes = estimate_topic_bytes(*topic, topic->next_position - *first);
    }
    const std::optional<RetentionRule>& rule = topic->rule;
    if (context.output != Output::text) {
        Json json = topic_to_json(topic->name, topic->id, topic->next_position);
        add_retention_json(json, *topic);
        print_json(json.add("first_position", first)
                       .add("rule", rule ? std::optional(rule_to_json(*rule)) : std::nullopt)
                       .add("bytes", bytes)
                       .add("last_write_ms", topic->last_write_ms));
        return finish_output(ExitCode::success);
    }
    const std::string no_write = topic->next_position == Position{1} ? "never" : "unknown";
    const std::string unreadable = "unknown without the read permission";
    const std::string size_note = topic->has_gaps ? " before compaction" : "";
    std::vector<std::vector<std::string>> rows{
        {"name", topic->name},
        {"id", std::to_string(raw(topic->id))},
        {"retention", describe_topic_retention(connection.client, *topic)},
        {"first position", first ? std::to_string(raw(*first)) : unreadable},
        {"next position", std::to_string(raw(topic->next_position))},
        {"size", bytes ? "about " + format_bytes(*bytes) + size_note : unreadable},
        {"last write", topic->last_write_ms ? format_time_ms(static_cast<int64_t>(*topic->last_write_ms)) : no_write}};
    if (topic->settings != TopicInfo::Settings{}) rows.push_back({"settings", format_topic_settings(topic->settings)});
    write_stdout(format_table(rows, "ll"));
    return finish_output(ExitCode::success);
}

Result<ExitCode> topic_create(const Context& context, const TopicOptions& options) {
    TRY(names, distinct_topic_names(options.names));
    TRY(connection, connect(context));
    const auto topics = connection.client.create_topics(names);
    if (!topics) return fail_with_cluster(context, connection, topics.error());
    if (context.output != Output::text)
        print_topics_json(context, *topics, [](Json& json, const auto& topic) { json.add("created", topic.is_new); });
    else
        for (const TopicInfo& topic : *topics)
            write_summary(context, topic.is_new ? fmt::format("created topic {}\n", topic.name)
                                                : fmt::format("topic {} already exists\n", topic.name));
    return finish_output(ExitCode::success);
}

std::string format_topic_subject(const std::vector<std::string>& names) {
    return names.size() == 1 ? "topic " + names[0] : format_count(names.size(), "topic");
}

/// Describes the deletion of the topics for a confirmation. Fails if one of them does not exist.
Result<std::string> preview_topic_deletion(Client& client, const std::vector<std::string>& names) {
    uint64_t cursor_count = 0;
    bool are_cursors_known = true;  // an `admin` grant allows the deletion, but not a list of cursors
    std::vector<std::string> kept;
    for (const std::string& name : names) {
        TRY(topic, client.topic(name));
        if (topic.policy) kept.push_back(name);
        const auto cursors = client.cursors(name);
        if (!cursors && cursors.error().code != Errc::denied) return cursors.error();
        are_cursors_known &= cursors.has_value();
        if (cursors) cursor_count += cursors->size();
    }
    std::string with_cursors = cursor_count == 0 ? "" : " and " + format_count(cursor_count, "cursor");
    if (!are_cursors_known) with_cursors = " and any cursors";
    return fmt::format(
        "delete {}{} (the records stay in the log until they are trimmed){}", format_topic_subject(names), with_cursors,
        kept.empty() ? "" : ", and lose the older records that rules or settings keep for " + format_short_list(kept));
}

/// Warns if deleting `names` would remove a Kafka topic's first partition and keep its second one.
void warn_of_remaining_partitions(const Context& context, Client& client, const std::vector<std::string>& names) {
    for (const std::string& name : names)
        if (const std::string next = partition_name(name, 1);
            std::ranges::count(names, next) == 0 && client.topic(next))
            print_note(context, fmt::format("warning: {1} is not deleted, and Kafka clients will see its records again "
                                            "if {0} is recreated; list all partitions with raftctl topic list {0}:",
                                            name, next));
}

/// Deletes the topics. Returns them as they were just before, but only if the output format shows them.
Result<std::vector<TopicInfo>> delete_and_list_topics(const Context& context, Client& client,
                                                      const std::vector<std::string>& names) {
    std::vector<TopicInfo> topics;
    if (context.output != Output::text) {
        for (const std::string& name : names) {
            TRY(topic, client.topic(name));
            topics.push_back(topic);
        }
    }
    TRY_VOID(client.delete_topics(names));
    return topics;
}

Result<ExitCode> topic_delete(const Context& context, const TopicOptions& options) {
    TRY(names, distinct_topic_names(options.names));
    TRY(connection, connect(context));
    const auto loss = preview_topic_deletion(connection.client, names);
    if (loss) warn_of_remaining_partitions(context, connection.client, names);
    if (auto exit = confirm(context, connection, options.confirm, loss)) return *exit;
    const auto topics = delete_and_list_topics(context, connection.client, names);
    if (!topics) return fail_with_cluster(context, connection, topics.error());
    if (context.output != Output::text)
        print_topics_json(context, *topics, [](Json& json, const auto&) { json.add("deleted", true); });
    else
        write_summary(context, fmt::format("deleted {}; the records in the log stay on disk until they are trimmed "
                                           "with the log, even after trim --erase\n",
                                           format_topic_subject(names)));
    return finish_output(ExitCode::success);
}

}  // namespace

void add_topic(Command& raftctl) {
    Command& topic = raftctl.add_subcommand({.name = "topic",
                                             .arguments = "list|describe|create|...",
                                             .group = "records",
                                             .summary = "manage named streams within the log",
                                             .examples = "raftctl topic list\nraftctl append --topic orders hello"});
    Command& list = topic.add_subcommand({.name = "list",
                                          .summary = "list topics and their next positions",
                                          .examples = "raftctl topic list\nraftctl topic list orders/ -o jsonl"});
    list.add_string("PREFIX", list.set_handler(topic_list).prefix, "list only the names that start with this prefix");
    Command& describe =
        topic.add_subcommand({.name = "describe",
                              .summary = "show a topic's retention, positions, size and last write",
                              .examples = "raftctl topic describe orders\nraftctl topic describe orders -o json"});
    describe.add_string("TOPIC", describe.set_handler(topic_describe).name, "topic to describe").required();
    Command& create =
        topic.add_subcommand({.name = "create",
                              .summary = "create topics unless they exist",
                              .examples = "raftctl topic create orders\nraftctl topic create orders/1 orders/2"});
    create
        .add_string("TOPIC", create.set_handler(topic_create).names,
                    "names of up to 255 letters, digits and the characters . _ - : /")
        .required();
    Command& remove =
        topic.add_subcommand({.name = "delete",
                              .summary = "delete topics and their cursors",
                              .examples = "raftctl topic delete orders --dry-run\nraftctl topic delete orders --yes"});
    TopicOptions& options = remove.set_handler(topic_delete);
    remove.add_string("TOPIC", options.names, "topics to delete; their records stay in the log until they are trimmed")
        .required();
    remove.add_confirm_flags(options.confirm);
}

}  // namespace raftd::cli
