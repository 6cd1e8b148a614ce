// `raftctl topic` lists, describes, creates and deletes topics, which are named streams of records within the log.
#include <algorithm>
#include <set>

#include "base/bare_name.h"
#include "base/format.h"
#include "base/pattern.h"
#include "cli/cluster/erasure.h"
#include "cli/cluster/retention_rules.h"
#include "cli/records/partition_creation.h"
#include "cli/records/topic_lookups.h"
#include "cli/records/trim_preview.h"
#include "client/operations.h"
#include "client/partitions.h"
#include "client/pipeline.h"
#include "view/location.h"
#include "view/records.h"

namespace raftd::cli {
namespace {

constexpr char kMixedRetention[] = "differs by partition";

struct TopicOptions {
    std::string prefix;              // list
    std::string name;                // describe
    std::vector<std::string> names;  // create, delete
    int64_t partitions = 0;          // create; 0 if not given
    bool all_partitions = false;     // delete
    bool erase = false;              // delete
    ConfirmOptions confirm;          // create, delete
};

Json topic_identity_json(const TopicInfo& topic) { return topic_to_json(topic.name, topic.id, topic.next_position); }

Result<void> check_topic_limit(size_t count) {
    if (count <= kTopicsPerCommandMax) return {};
    return error(Errc::bad_input,
                 fmt::format("the command names {} topics, but the limit is {}", count, kTopicsPerCommandMax),
                 "split the list, for example with xargs -n 1000");
}

/// Returns `names` without duplicates. Fails with `bad_input` if there are too many.
Result<std::vector<std::string>> distinct_topic_names(std::vector<std::string> names) {
    std::set<std::string> seen;
    std::erase_if(names, [&](const std::string& name) { return !seen.insert(name).second; });
    TRY_VOID(check_topic_limit(names.size()));
    return names;
}

/// Returns distinct_topic_names() of the arguments of a creation. With --partitions, each name must allow partitions.
Result<std::vector<std::string>> check_topic_arguments(const TopicOptions& options) {
    for (const std::string& name : options.names)
        TRY_VOID(options.partitions != 0 ? client::check_partitioned_name(name) : check_topic_name(name));
    return distinct_topic_names(options.names);
}

/// Returns the arguments of a deletion for client::select_topics(). --all-partitions stands for `NAME@*`.
Result<std::vector<std::string>> check_deletion_arguments(const TopicOptions& options) {
    std::vector<std::string> names = options.names;
    for (std::string& name : names) {
        if (options.all_partitions && !client::name_of_all_partitions(name)) name += "@*";
        const std::optional<std::string> partitioned = client::name_of_all_partitions(name);
        TRY_VOID(partitioned ? client::check_partitioned_name(*partitioned) : check_topic_text(name));
    }
    return distinct_topic_names(std::move(names));
}

/// Returns the names in the arguments of a deletion, except for `NAME@0`, which leaves other partitions on purpose.
std::vector<std::string> names_of_entire_topics(const std::vector<std::string>& arguments) {
    std::vector<std::string> names;
    for (const std::string& text : arguments)
        if (!Scope(text).is_partition()) names.push_back(client::name_of_all_partitions(text).value_or(text));
    return names;
}

bool has_one_policy(const std::vector<TopicInfo>& partitions) {
    return std::ranges::count(partitions, partitions[0].policy, &TopicInfo::policy) == std::ssize(partitions);
}

/// The text of `topic list`, with one row for all partitions of a topic.
class TopicTable {
public:
    /// Adds a piece from visit_topics().
    void add(const std::vector<TopicInfo>& topics) {
        std::set<TopicId> listed;
        for (size_t index = 0; index < topics.size(); ++index) {
            if (listed.contains(topics[index].id)) continue;
            const std::vector<TopicInfo> partitions = client::collect_partitions(topics, index);
            add_row(partitions);
            for (const TopicInfo& partition : partitions) {
                listed.insert(partition.id);
                shows_retention_ |= partition.policy.has_value();
            }
        }
    }
    bool empty() const { return rows_.size() == 1; }

    /// A column appears only if it tells the topics apart from plain ones.
    std::string format() && {
        for (std::vector<view::Cell>& row : rows_) {
            if (!shows_retention_) row.erase(row.end() - 2, row.end());
            if (!shows_partitions_) row.erase(row.begin() + 1);
        }
        return format_table(std::move(rows_), shows_partitions_ ? "lrrll" : "lrll", false);
    }

private:
    void add_row(const std::vector<TopicInfo>& partitions) {
        const TopicInfo& topic = partitions.front();
        const auto [low, high] = std::ranges::minmax_element(partitions, {}, &TopicInfo::next_position);
        std::string positions = std::to_string(raw(low->next_position));
        if (low->next_position != high->next_position) positions += fmt::format(" to {}", high->next_position);

        rows_.push_back({topic.name, std::to_string(partitions.size()), positions,
                         has_one_policy(partitions) ? format_topic_policy(topic.policy) : kMixedRetention,
                         has_one_policy(partitions) ? format_policy_source(topic) : "-"});
        shows_partitions_ |= partitions.size() > 1;
    }

    std::vector<std::vector<view::Cell>> rows_{{"NAME", "PARTITIONS", "NEXT POSITION", "RETENTION", "SOURCE"}};
    bool shows_partitions_ = false, shows_retention_ = false;
};

Result<Report> list_topics_as_json(const Context& context, Client& client, const std::string& prefix) {
    LongList list(context, "topics");
    const auto add = [&](const std::vector<TopicInfo>& topics) {
        for (size_t index = 0; index < topics.size(); ++index) {
            Json json = topic_identity_json(topics[index]);
            add_topic_retention(json, topics[index]);
            const std::vector<TopicInfo> partitions = client::collect_partitions(topics, index);
            if (partitions.size() > 1) json.add("partitions", Json::array_of(partitions, topic_identity_json));
            list.add(json);
        }
    };

    TRY_VOID(visit_topics(client, prefix, add));
    return std::move(list).to_report();
}

// A cluster can have 100,000 topics, so the command keeps only their output, and only in the requested format.
Result<Report> topic_list(const Context& context, const TopicOptions& options) {
    std::string prefix = options.prefix;
    // Accept a pattern such as `order/*` for its prefix.
    if (prefix.ends_with('*')) prefix.pop_back();
    TRY(connection, connect(context));
    if (context.is_json()) return list_topics_as_json(context, connection.client, prefix);

    TopicTable table;
    TRY_VOID(visit_topics(connection.client, prefix, std::bind_front(&TopicTable::add, &table)));
    if (table.empty()) return Report().note(prefix.empty() ? "there are no topics" : "no topic starts with " + prefix);
    return Report::verbatim(std::move(table).format());
}

/// Describes how long the records of `topic` are kept, and why.
std::string describe_topic_retention(const TopicInfo& topic) {
    const std::string text = format_topic_policy(topic.policy);
    return topic.policy ? fmt::format("{} ({})", text, format_policy_source(topic)) : text;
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
    if (const std::optional<uint64_t> bytes = settings.retention_bytes)
        items.push_back("retention.bytes=" + (bytes == UINT64_MAX ? "-1" : std::to_string(*bytes)));
    return fmt::format("{}", fmt::join(items, " "));
}

std::string format_setting_texts(const TopicInfo& topic) {
    std::vector<std::string> items;
    for (const auto& [name, value] : topic.setting_texts) items.push_back(name + "=" + value);
    return fmt::format("{}", fmt::join(items, " "));
}

Json setting_texts_to_json(const TopicInfo& topic) {
    Json json = Json::object();
    for (const auto& [name, value] : topic.setting_texts) json.add(name, std::string_view(value));
    return json;
}

/// A topic or a partition with its first position, which only a client that may read can determine.
struct TopicExtent {
    TopicInfo topic;
    std::optional<Position> first = {};

    Json to_json() const {
        Json json = topic_to_json(topic.name, topic.id, topic.next_position);
        add_topic_retention(json, topic);
        return json.add("first_position", first)
            .add("rule", topic.rule ? std::optional(rule_to_json(*topic.rule)) : std::nullopt)
            .add("bytes", topic.bytes)
            .add("last_write_ms", topic.last_write_ms);
    }
};

Result<std::vector<TopicExtent>> find_extents(Client& client, const std::vector<TopicInfo>& partitions) {
    std::vector<client::TopicPosition> ends;
    for (const TopicInfo& topic : partitions) ends.push_back({topic.scope().as_partition(), topic.next_position});
    TRY(firsts, client::locate_in_each(client, Location::first(), ends, true));

    std::vector<TopicExtent> extents;
    for (size_t i = 0; i < partitions.size(); ++i) {
        const TopicInfo& topic = partitions[i];
        TopicExtent& extent = extents.emplace_back(TopicExtent{topic});
        if (!firsts[i]) continue;  // without the read permission, the extent stays unknown
        extent.first = std::min(*firsts[i], topic.next_position);
    }
    return extents;
}

/// Formats the totals of a topic, followed by a table of its partitions if it has several.
std::string format_topic_description(const std::vector<TopicExtent>& extents, const std::string& retention) {
    std::vector<std::vector<std::string>> table{{"PARTITION", "NAME", "ID", "FIRST POSITION", "NEXT POSITION", "SIZE"}};
    uint64_t bytes = 0;
    std::optional<uint64_t> last_write_ms;
    std::string last_write = "never";
    for (const auto& [topic, first] : extents) {
        table.push_back({std::to_string(table.size() - 1), topic.name, std::to_string(raw(topic.id)),
                         first ? std::to_string(raw(*first)) : "-", std::to_string(raw(topic.next_position)),
                         format_bytes(topic.bytes)});
        bytes += topic.bytes;
        last_write_ms = std::max(last_write_ms, topic.last_write_ms);
        // A topic that has had records was written, even if the time is not known.
        if (topic.next_position != Position{1}) last_write = "unknown";
    }
    if (last_write_ms) last_write = format_time_ms(static_cast<int64_t>(*last_write_ms));

    const TopicInfo& topic = extents[0].topic;
    const std::string unreadable = "unknown without the read permission";
    const std::string size_note = topic.has_gaps ? " before compaction" : "";
    std::vector<std::vector<std::string>> rows{{"name", topic.name}};
    if (extents.size() > 1)
        rows.insert(rows.end(), {{"partitions", std::to_string(extents.size())}, {"retention", retention}});
    else
        rows.insert(rows.end(),
                    {{"id", std::to_string(raw(topic.id))},
                     {"retention", retention},
                     {"first position", extents[0].first ? std::to_string(raw(*extents[0].first)) : unreadable},
                     {"next position", std::to_string(raw(topic.next_position))}});

    rows.push_back({"size", "about " + format_bytes(bytes) + size_note});
    rows.push_back({"last write", last_write});
    if (topic.settings != TopicInfo::Settings{}) rows.push_back({"settings", format_topic_settings(topic.settings)});
    if (!topic.setting_texts.empty()) rows.push_back({"other settings", format_setting_texts(topic)});
    return format_table(rows, "ll") + (extents.size() > 1 ? "\n" + format_table(table, "rlrrrr") : "");
}

Result<Report> topic_describe(const Context& context, const TopicOptions& options) {
    const Scope named(client::name_of_all_partitions(options.name).value_or(options.name));
    TRY_VOID(check_topic_text(named.text()));
    TRY(connection, connect(context));
    TRY(partitions, client::find_partitions(client::leader_of(connection.client), named.name()));
    if (named.is_partition()) partitions.resize(1);
    TRY(extents, find_extents(connection.client, partitions));

    Json json = extents.front().to_json();
    json.add("other_settings", setting_texts_to_json(partitions.front()));
    if (extents.size() > 1) json.add("partitions", Json::array_of(extents, &TopicExtent::to_json));

    const std::string retention =
        has_one_policy(partitions) ? describe_topic_retention(partitions.front()) : kMixedRetention;
    Report report(json);
    report.data(format_topic_description(extents, retention));
    if (!std::ranges::all_of(partitions, follows_default))
        report.warning(describe_paused_rules(connection.client), Formats::all);
    return report;
}

Json creation_to_json(const TopicInfo& topic) {
    return topic_identity_json(topic).add("created", topic.may_be_new ? std::nullopt : std::optional(topic.is_new));
}

std::string format_creation(const TopicInfo& topic, std::string_view suffix) {
    if (topic.is_new) return fmt::format("created topic {}{}\n", topic.name, suffix);
    if (topic.may_be_new) return fmt::format("topic {} exists{}, and may be new\n", topic.name, suffix);
    return fmt::format("topic {} already exists{}\n", topic.name, suffix);
}

/// Returns the line for a topic that has all of `partitions` now.
std::string format_partition_creation(std::span<const TopicInfo> partitions) {
    const TopicInfo& topic = partitions.front();
    const auto added = static_cast<uint64_t>(std::ranges::count_if(partitions, &TopicInfo::is_new));
    if (topic.is_new || added == 0)
        return format_creation(topic,
                               partitions.size() > 1 ? fmt::format(" with {} partitions", partitions.size()) : "");
    return fmt::format("added {} to topic {}, which now has {}\n", format_count(added, "partition"), topic.name,
                       partitions.size());
}

Result<Report> topic_create(const Context& context, const TopicOptions& options) {
    TRY(names, check_topic_arguments(options));
    TRY(connection, connect(context));
    const auto count = static_cast<uint32_t>(options.partitions);
    if (options.confirm.dry_run)
        return *confirm(context, connection, options.confirm,
                        count == 0 ? std::string() : preview_partition_creation(connection.client, names, count));

    const auto ask = [&](const std::string& loss) -> Result<void> {
        if (auto end = confirm(context, connection.cluster, options.confirm, loss)) return end->error();
        return {};
    };
    TRY(topics, count == 0 ? connection.client.create_topics(names)
                           : create_with_partitions(connection.client, names, count, ask));

    // The JSON lists every partition, but the text has one line for all partitions of a topic.
    Report report = Report::list("topics", topics, creation_to_json);
    const size_t step = std::max<size_t>(count, 1);
    for (size_t first = 0; first < topics.size(); first += step)
        report.summary(format_partition_creation(std::span(topics).subspan(first, step)));
    return report;
}

std::string format_topic_subject(const std::vector<TopicInfo>& topics) {
    if (topics.size() != 1) return format_count(topics.size(), "topic");
    return (topics[0].has_partitions ? "partition 0 of topic " : "topic ") + topics[0].name;
}

/// Returns true if `cursor` belongs to a pattern, and has not read all records of `topics`.
bool is_overtaken_pattern(const Cursor& cursor, const std::vector<TopicInfo>& topics) {
    const Result<Pattern> pattern = Pattern::parse(cursor.topic);
    if (!cursor.scope().is_pattern() || !pattern) return false;
    return std::ranges::any_of(topics, [&](const TopicInfo& topic) {
        return as_lsn(cursor.position) < topic.end_lsn && pattern->covers(topic.name);
    });
}

/// Returns false if the client may not list the cursors of one of `topics`, which an `admin` grant allows it to delete.
/// The list of all cursors omits those without an error.
Result<bool> can_list_cursors(Client& client, const std::vector<TopicInfo>& topics) {
    TRY(existing, find_existing_topics(client, {topics.front().name}));
    if (!existing.is_limited) return true;

    std::vector<pb::Request> requests(topics.size());
    for (size_t i = 0; i < topics.size(); ++i) {
        requests[i].mutable_cursors()->set_topic(raw(topics[i].id));
        requests[i].mutable_cursors()->set_page("");
    }
    const Result<void> listed = client::call_leader_for_each(client, requests, [](size_t, const pb::Response&) {});
    if (!listed && listed.error().code != Errc::denied) return listed.error();
    return listed.has_value();
}

/// Describes the deletion of `topics` for a confirmation.
Result<TrimEffect> preview_topic_deletion(Client& client, const std::vector<TopicInfo>& topics) {
    const auto listed = client.cursors();
    if (!listed && listed.error().code != Errc::denied) return listed.error();
    TRY(can_list, can_list_cursors(client, topics));

    TrimEffect effect;
    effect.are_cursors_known = listed && can_list;
    std::map<std::string, std::vector<Cursor>> cursors;  // by topic
    for (const TopicInfo& topic : topics) cursors.try_emplace(topic.name);
    for (size_t i = 0; listed && i < listed->size(); ++i) {
        const Cursor& cursor = (*listed)[i];
        if (is_overtaken_pattern(cursor, topics)) effect.overtaken.push_back(cursor);
        if (cursors.contains(cursor.topic)) cursors[cursor.topic].push_back(cursor);
    }

    uint64_t cursor_count = 0;
    for (const TopicInfo& topic : topics) {
        effect.topic_end = std::max(effect.topic_end, topic.end_lsn);
        cursor_count += cursors[topic.name].size();
        for (const Cursor& cursor : cursors[topic.name])
            if (cursor.lag_records != 0) effect.overtaken.push_back(cursor);
    }

    std::string with_cursors = cursor_count == 0 ? "" : " and " + format_count(cursor_count, "cursor");
    if (!effect.are_cursors_known) with_cursors = " and any cursors";
    effect.loss = fmt::format("delete {} with all records{}", format_topic_subject(topics), with_cursors);
    if (!effect.overtaken.empty())
        effect.loss += ", and take unread records from " + format_overtaken_cursors(effect.overtaken);
    return effect;
}

/// Fails if the deletion of `selected` would leave a partition of one of `names`, whose records would seem erased.
Result<void> check_no_partition_remains(Client& client, const std::vector<std::string>& names,
                                        const std::vector<TopicInfo>& selected) {
    TRY(remaining, find_with_partitions(client, names));
    std::erase_if(remaining,
                  [&](const auto& name) { return std::ranges::count(selected, name, &TopicInfo::name) != 0; });
    if (remaining.empty()) return {};
    return remaining_partitions_error(remaining, "name these partitions too, or write NAME@0 to keep them");
}

/// Returns `failure` with a hint for a user who repeats a command that deleted the topic but could not erase it.
Error with_erasure_hint(Error failure) {
    if (failure.reason != Reason::no_topic) return failure;
    const std::string erasure = "if the topic is already deleted, run raftctl trim --erase";
    failure.hint = failure.hint.empty() ? erasure : erasure + "; otherwise: " + failure.hint;
    return failure;
}

/// Deletes the `confirmed` topics, unless `arguments` select other topics by now, for example after a prompt.
Result<std::vector<TopicInfo>> delete_confirmed(Client& client, const std::vector<std::string>& arguments,
                                                const std::vector<TopicInfo>& confirmed) {
    TRY(topics, client::select_topics(client, arguments));
    const auto [found, expected] = std::ranges::mismatch(topics, confirmed, {}, &TopicInfo::id, &TopicInfo::id);
    if (found == topics.end() && expected == confirmed.end())
        return client::delete_selected_topics(client::leader_of(client), arguments, std::move(topics));

    if (found != topics.end() && expected != confirmed.end() && found->name == expected->name)
        return error(Errc::conflict,
                     fmt::format("topic {} was deleted and created again; nothing was done", found->name),
                     "raftctl topic describe " + shell_quote(found->name));
    return error(Errc::conflict, "the number of partitions has changed; nothing was done", "repeat the command");
}

/// Warns if one of the deleted topics `names` exists again, which a single append can cause.
void warn_of_replacements(const Context& context, Client& client, const std::vector<std::string>& names) {
    const Result<ExistingTopics> existing = find_existing_topics(client, names);
    for (const std::string& name : names)
        if (existing && existing->ids.contains(name))
            print_warning(context, fmt::format("topic {} was deleted, but has been created again", name));
}

/// Returns an LSN that follows all records of `topics`, or 0 if they have never had one.
Lsn find_end_lsn(const std::vector<TopicInfo>& topics) {
    Lsn end{};
    for (const TopicInfo& topic : topics) end = std::max(end, topic.end_lsn);
    return end;
}

/// Erases the records of `topics`, which are the result of client::delete_topics() for the arguments `names`. A topic
/// that exists afterwards makes the erasure a failure, because the user wants to be rid of the records with its name.
Result<ErasureOutcome> erase_deleted(const Context& context, ClusterConnection& connection,
                                     const std::vector<std::string>& names, const std::vector<TopicInfo>& topics) {
    const ErasureScope scope{.before = std::max(find_end_lsn(topics), Lsn{1}), .omits_superseded = true};
    TRY(outcome, erase_and_wait(context, connection, scope));
    if (outcome.failure) {
        if (outcome.failure->code == Errc::conflict) outcome.failure->hint += "; then run raftctl trim --erase";
        return outcome;
    }

    TRY(existing, find_with_partitions(connection.client, names));
    if (existing.empty()) return outcome;
    outcome.failure = error(
        Errc::conflict, Reason::topic_exists,
        fmt::format("a client has created {} again; only the earlier records are erased", format_short_list(existing)),
        "stop the writers, and repeat the command");
    return outcome;
}

/// Returns a report with the JSON for the deleted `topics`. `erasure` is set with --erase.
Report report_deletion(const std::vector<TopicInfo>& topics, const std::optional<ErasureOutcome>& erasure) {
    return Report::list("topics", topics, [&](const TopicInfo& topic) {
        Json json = topic_identity_json(topic).add("deleted", true).add("erased", erasure && !erasure->failure);
        return erasure ? json.add("obstacles", erasure->obstacles) : json;
    });
}

Result<Report> topic_delete(const Context& context, const TopicOptions& options) {
    TRY(arguments, check_deletion_arguments(options));
    const std::vector<std::string> given = names_of_entire_topics(arguments);
    TRY(connection, connect(context));
    // Refuse before anything is deleted if the erasure could not follow.
    if (options.erase) TRY_VOID(check_may_erase(connection.client));
    const auto found = client::select_topics(connection.client, arguments);
    if (!found) return options.erase ? with_erasure_hint(found.error()) : found.error();
    const std::vector<TopicInfo>& selected = *found;
    TRY_VOID(check_topic_limit(selected.size()));
    if (options.erase) TRY_VOID(check_no_partition_remains(connection.client, given, selected));

    auto effect = preview_topic_deletion(connection.client, selected);
    if (effect && options.erase) effect = predict_erasure(connection, *effect);
    if (auto end = confirm_trim(context, connection, options.confirm, effect)) return *end;

    TRY(topics, delete_confirmed(connection.client, arguments, selected));
    warn_of_replacements(context, connection.client, given);
    const std::string deleted = "deleted " + format_topic_subject(topics);

    if (!options.erase)
        return report_deletion(topics, std::nullopt)
            .summary(deleted + "; " + describe_erasure_outlook(connection, find_end_lsn(topics)) + "\n");

    const Result<ErasureOutcome> erasure = erase_deleted(context, connection, given, topics);
    if (!erasure) return explain_failure(erasure.error(), deleted + ", but ");
    Report report = report_deletion(topics, *erasure);
    if (erasure->failure) return report.fail(explain_failure(*erasure->failure, deleted + ", but "), Formats::all);
    report.summary(deleted + "; all members have erased the records\n");
    note_remnants(context, report, erasure->done);
    return report;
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
                              .examples = "raftctl topic create orders\nraftctl topic create clicks --partitions 6"});
    TopicOptions& creation = create.set_handler(topic_create);
    create.add_string("TOPIC", creation.names, "names of up to 255 letters, digits and the characters . _ - : /")
        .required();
    create.add_number("--partitions N", creation.partitions,
                      "give each topic N partitions for Kafka clients, named TOPIC, TOPIC:1 and so on; asks before "
                      "it adds some to an existing topic, which needs the admin permission",
                      {1, kTopicsPerCommandMax});
    create.add_confirm_flags(creation.confirm);

    Command& remove =
        topic.add_subcommand({.name = "delete",
                              .summary = "delete topics and their cursors",
                              .examples = "raftctl topic delete orders --dry-run\nraftctl topic delete orders --yes"});
    TopicOptions& options = remove.set_handler(topic_delete);
    remove.add_string("TOPIC", options.names, "topics to delete with all their records; TOPIC@0 is only partition 0")
        .required();
    remove.add_flag("--all-partitions", options.all_partitions, "delete all partitions; short for 'TOPIC@*'");
    remove.add_flag("--erase", options.erase,
                    "erase the records from the members' disks now instead of within a day, and wait for it; exits "
                    "with code 7 if something keeps them, or if a partition would remain");
    remove.add_confirm_flags(options.confirm);
}

}  // namespace raftd::cli
