// `raftctl group` shows, resets and deletes Kafka consumer groups. A group's offsets are cursors, which the commands
// change through the leader, each by itself. The coordinator keeps no copy of them, so no gateway is involved.
#include <algorithm>
#include <set>

#include "base/format.h"
#include "base/kafka_numbers.h"
#include "cli/records/location_argument.h"
#include "cli/records/topic_scope.h"
#include "cli/records/trim_preview.h"
#include "client/operations.h"
#include "client/pipeline.h"
#include "view/groups.h"

namespace raftd::cli {
namespace {

struct GroupOptions {
    std::string name;
    std::string location, topic;  // reset
    ConfirmOptions confirm;       // reset, delete
};

/// A group's place in one partition.
struct GroupOffset {
    Scope scope;
    std::optional<int64_t> offset;  // absent if the group has not committed one
    int64_t end = 0;
    uint64_t lag = 0;
    bool has_hold = false;
};
using GroupOffsets = std::map<PartitionId, GroupOffset>;

struct GroupDetails {
    std::optional<view::GroupSummary> summary;  // absent if the group does not exist
    GroupOffsets offsets;
};

/// Completes `listing`, and adds the offsets that it finds to `offsets` unless that is null.
Result<void> collect_groups(Client& client, view::GroupListing& listing, GroupOffsets* offsets = nullptr) {
    while (!listing.is_complete()) {
        TRY(page, client::call_retention(client::leader_of(client), listing.request()));
        listing.add_page(*page);
        for (const pb::CursorInfo& cursor : page->cursors()) {
            if (offsets == nullptr || !view::is_group_offset(cursor)) continue;
            // The cursor of the entire log appears as the Kafka topic `__all`.
            (*offsets)[partition_of(cursor.topic() == 0 ? kAllTopic : cursor.topic_name())] = {
                named_scope(cursor.topic_name(), TopicId{cursor.topic()}).as_partition(),
                cursor.negative_offset() != 0 ? cursor.negative_offset() : to_offset(Position{cursor.lsn()}),
                to_offset(Position{cursor.end()}), cursor.lag_records(), cursor.hold()};
        }
    }
    return {};
}

Result<GroupDetails> read_group(Client& client, const std::string& name) {
    if (name.empty()) return error(Errc::bad_input, "a group name must not be empty", "raftctl group list");
    view::GroupListing listing(name);
    GroupDetails group;
    TRY_VOID(collect_groups(client, listing, &group.offsets));
    if (!listing.groups().empty()) group.summary = listing.groups().begin()->second;
    return group;
}

Error no_group_error(const std::string& name) {
    return error(Errc::not_found, fmt::format("group {} does not exist", name), "raftctl group list");
}

/// Returns the group's offsets. Fails with `conflict` if they must not be changed.
Result<GroupOffsets> read_idle_offsets(Client& client, const std::string& name) {
    TRY(group, read_group(client, name));
    // Running consumers would overwrite the new offsets with their own.
    if (group.summary && group.summary->members != 0)
        return error(Errc::conflict,
                     fmt::format("group {} has {}", name, format_count(group.summary->members, "member")),
                     group.summary->has_coordinator
                         ? "stop the consumers; one that did not leave the group is a member until its session expires"
                         : "stop the consumers and start a Kafka gateway, so that their sessions can expire");

    if (std::ranges::any_of(group.offsets, [](const auto& entry) { return entry.second.has_hold; }))
        return error(Errc::conflict, fmt::format("the cursor {}{} has a hold", kGroupCursorPrefix, name),
                     "change that cursor with raftctl cursor set or raftctl cursor delete");
    return std::move(group.offsets);
}

/// Returns the error for a failure after `done` of `total` offsets have been changed. The code of `cause` could
/// promise that nothing was changed.
Error partial_change_error(const Error& cause, size_t done, size_t total) {
    const std::string progress = done == total ? "changed all offsets, but cannot check whether a consumer joined"
                                               : fmt::format("changed at least {} of {} offsets", done, total);
    return wrap_error(cause, Errc::unknown, progress + ": " + (is_interrupted() ? "interrupted" : cause.message),
                      "raftctl group list; then repeat the command");
}

/// Returns true if `offsets` are what `targets` ask for. Targets without any offset delete the group, so no offset may
/// remain then, even in another partition.
bool has_reached(const GroupOffsets& offsets, const GroupOffsets& targets) {
    if (std::ranges::none_of(targets, [](const auto& target) { return target.second.offset.has_value(); }))
        return offsets.empty();
    return std::ranges::all_of(targets, [&](const auto& target) {
        const auto found = offsets.find(target.first);
        return found != offsets.end() && found->second.offset == target.second.offset;
    });
}

/// Stores each of `targets`, or removes the cursor if the target has no offset.
Result<void> change_offsets(Client& client, const std::string& name, const GroupOffsets& targets) {
    const std::string cursor = std::string(kGroupCursorPrefix) + name;
    TRY(existing, read_idle_offsets(client, name));  // the confirmation may have taken any length of time

    size_t done = 0;
    std::vector<pb::Request> requests;
    for (const auto& [partition, target] : targets) {
        const std::optional<Position> next = target.offset ? std::optional(to_position(*target.offset)) : std::nullopt;
        // The first change is made alone, so that a command that is refused can report that it has changed nothing.
        if (done != 0 && target.scope.is_topic()) {
            requests.push_back(client::make_cursor_change(target.scope, cursor, next, {}));
            continue;
        }

        // The offset of the entire log shares its name with the group's other offsets, so its creation is explicit.
        const CursorOptions options{.must_not_exist = target.scope.is_log() && !existing.contains(partition),
                                    .topic = target.scope};
        const Result<void> changed = next ? client.set_cursor(cursor, client::in_scope(*next, target.scope), options)
                                          : client.delete_cursor(cursor, target.scope);
        if (!changed) return done == 0 ? changed.error() : partial_change_error(changed.error(), done, targets.size());
        ++done;
    }

    const auto count_change = [&](size_t, const pb::Response&) { ++done; };
    if (const Result<void> changed = client::call_leader_for_each(client, requests, count_change); !changed)
        return partial_change_error(changed.error(), done, targets.size());

    // A member is stored before it can fetch offsets, so this read detects every consumer that may have an old one.
    const Result<GroupDetails> group = read_group(client, name);
    if (!group) return partial_change_error(group.error(), done, targets.size());
    if (has_reached(group->offsets, targets) && (!group->summary || group->summary->members == 0)) return {};
    return error(Errc::conflict, fmt::format("a consumer used group {} while its offsets were being changed", name),
                 "stop the consumers and repeat the command");
}

std::string format_offset(const std::optional<int64_t>& offset) { return offset ? std::to_string(*offset) : "-"; }

Json partition_to_json(const PartitionId& partition, const GroupOffset& at) {
    return Json::object().add("topic", partition.first).add("partition", partition.second).add("offset", at.offset);
}

std::string format_groups(const std::map<std::string, view::GroupSummary>& groups) {
    std::vector<std::vector<std::string>> rows{{"GROUP", "STATE", "MEMBERS", "PARTITIONS", "LAG"}};
    for (const auto& [name, group] : groups)
        rows.push_back({name, std::string(group.state()), std::to_string(group.members),
                        std::to_string(group.partitions), std::to_string(group.lag_records)});
    return format_table(rows, "llrrr");
}

Result<Report> group_list(const Context& context, const GroupOptions&) {
    TRY(connection, connect(context));
    view::GroupListing listing;
    TRY_VOID(collect_groups(connection.client, listing));

    const auto entry_to_json = [](const auto& entry) { return view::group_to_json(entry.first, entry.second); };
    Report report = Report::list("groups", listing.groups(), entry_to_json);
    if (listing.groups().empty()) return report.note("there are no consumer groups");
    return report.data(format_groups(listing.groups()));
}

/// Such an offset has no lag, so the group looks caught up. A consumer from before a restore can commit one.
void warn_of_offsets_beyond_end(Report& report, const GroupOffsets& offsets) {
    std::vector<std::string> names;
    for (const auto& [partition, at] : offsets)
        if (at.offset > at.end)
            names.push_back(partition_name(partition.first, static_cast<uint64_t>(partition.second)));
    if (names.empty()) return;
    report.warning(fmt::format("the offset is beyond the end of {}, so the group may skip records; stop "
                               "its consumers and move it with raftctl group reset",
                               format_short_list(names)),
                   Formats::all);
}

Result<Report> group_describe(const Context& context, const GroupOptions& options) {
    TRY(connection, connect(context));
    TRY(group, read_group(connection.client, options.name));
    if (!group.summary) return no_group_error(options.name);

    std::vector<std::vector<std::string>> rows{{"TOPIC", "PARTITION", "OFFSET", "END", "LAG"}};
    Json list = Json::array();
    for (const auto& [partition, at] : group.offsets) {
        rows.push_back({partition.first, std::to_string(partition.second), format_offset(at.offset),
                        std::to_string(at.end), std::to_string(at.lag)});
        list.add(partition_to_json(partition, at).add("end_offset", at.end).add("lag_records", at.lag));
    }

    Report report(view::group_to_json(options.name, *group.summary).add("offsets", list));
    report.data(format_groups({{options.name, *group.summary}}));
    if (!group.offsets.empty()) report.data("\n" + format_table(rows, "lrrrr"));
    warn_of_offsets_beyond_end(report, group.offsets);
    return report;
}

/// Returns the partitions of `topic`, or if that is empty, those of every topic that has one of `offsets`. Includes the
/// partitions without an offset, where a consumer would otherwise start according to its own settings.
Result<GroupOffsets> select_partitions(Client& client, const std::string& topic, const GroupOffsets& offsets) {
    GroupOffsets selected = topic.empty() ? offsets : GroupOffsets();
    std::set<std::string> names;
    if (!topic.empty()) names.insert(topic);
    for (const auto& [partition, at] : selected) names.insert(partition.first);
    // `__all` stands for the entire log, so it is not looked up as a topic.
    if (names.erase(std::string(kAllTopic)) != 0) selected[{std::string(kAllTopic), 0}].scope = Scope();

    std::vector<pb::Request> requests;
    for (const std::string& name : names)
        requests.push_back(client::make_topic_lookup({Scope(name).name()}, !Scope(name).is_partition()));
    TRY_VOID(client::call_leader_for_each(client, requests, [&](size_t, const pb::Response& response) {
        for (const pb::TopicInfo& found : response.topics().topics()) {
            GroupOffset& target = selected[partition_of(found.name())];
            target.scope = Scope(found.name(), TopicId{found.id()}).as_partition();
            target.end = to_offset(Position{found.next_position()});
        }
    }));

    if (selected.empty()) return no_topic_error(topic);
    return selected;
}

/// Sets the offset of each of `targets` to `location`.
Result<void> locate_offsets(Client& client, const Location& location, GroupOffsets& targets) {
    std::vector<client::TopicPosition> ends;
    for (const auto& [partition, target] : targets)
        if (target.scope.is_topic()) ends.push_back({target.scope, to_position(target.end)});
    TRY(positions, client::locate_in_each(client, location, ends, false));

    auto next = positions.begin();
    for (auto& [partition, target] : targets) {
        if (target.scope.is_topic()) {
            target.offset = to_offset(next->value());
            ++next;
            continue;
        }
        TRY(position, client.locate(location));
        target.offset = to_offset(position);
    }
    return {};
}

/// What `group reset` changes, and how the command describes that.
struct ResetPlan {
    GroupOffsets targets;
    std::string table, effect;
    Json offsets = Json::array();
};

/// Computes the offsets that move a group to `location`, and describes the effect for the user. Changes nothing.
Result<ResetPlan> plan_reset(Client& client, const GroupOptions& options, const Location& location) {
    TRY(current, read_idle_offsets(client, options.name));
    if (current.empty() && options.topic.empty())
        return error(Errc::not_found, no_group_error(options.name).message,
                     "raftctl group list; add --topic TOPIC to create the group");
    TRY(targets, select_partitions(client, options.topic, current));
    TRY_VOID(locate_offsets(client, location, targets));

    ResetPlan plan;
    std::vector<std::vector<std::string>> rows{{"TOPIC", "PARTITION", "OLD OFFSET", "NEW OFFSET"}};
    uint64_t skipped = 0, repeated = 0;
    for (const auto& [partition, target] : targets) {
        const int64_t offset = target.offset.value();
        const GroupOffset& old = current[partition];
        // Count the records that the group will skip or read again. An old offset beyond the end counts as the end, and
        // a missing or negative one does not count.
        if (old.offset >= 0) {
            const int64_t distance = offset - std::min(*old.offset, std::max(old.end, offset));
            if (distance > 0)
                skipped += static_cast<uint64_t>(distance);
            else
                repeated += static_cast<uint64_t>(-distance);
        }

        rows.push_back(
            {partition.first, std::to_string(partition.second), format_offset(old.offset), std::to_string(offset)});
        plan.offsets.add(partition_to_json(partition, target).add("old_offset", old.offset));
    }

    plan.table = format_table(rows, "lrrr");
    plan.effect =
        fmt::format("set {} of group {}, which skips {} and repeats {}", format_count(targets.size(), "offset"),
                    options.name, format_count(skipped, "record"), repeated);
    plan.targets = std::move(targets);
    return plan;
}

Result<Report> group_reset(const Context& context, const GroupOptions& options) {
    const auto location = parse_location_argument(options.location);
    if (!location && options.location.starts_with('@')) return location.error();
    // A number would mean something different in each partition.
    if (!location || location->number())
        return error(Errc::bad_input,
                     "a group can be reset only to first, end or a time such as @2026-11-20T10:00 or -2h",
                     "raftctl cursor set kafka/GROUP POSITION --topic PARTITION moves it in one partition");

    TRY(connection, connect(context));
    TRY(plan, plan_reset(connection.client, options, *location));

    const Json json = Json::object().add("name", options.name).add("offsets", plan.offsets);
    print_step(context, plan.table);
    if (auto end = confirm(context, connection, options.confirm, plan.effect, json)) return *end;

    TRY_VOID(change_offsets(connection.client, options.name, plan.targets));
    return Report(json);
}

Result<Report> group_delete(const Context& context, const GroupOptions& options) {
    TRY(connection, connect(context));
    TRY(offsets, read_idle_offsets(connection.client, options.name));
    if (offsets.empty()) return no_group_error(options.name);

    const std::string subject = fmt::format("{} of group {}", format_count(offsets.size(), "offset"), options.name);
    if (auto end = confirm(context, connection, options.confirm, "delete " + subject)) return *end;

    // A target without an offset removes the cursor.
    for (auto& [partition, at] : offsets) at.offset.reset();
    TRY_VOID(change_offsets(connection.client, options.name, offsets));
    return Report(Json::object().add("name", options.name).add("deleted", true))
        .summary("deleted " + escape_unprintable(subject) + "\n");
}

/// Sets the handler of a subcommand whose first argument is a group, and returns its options.
GroupOptions& add_group_argument(Command& command, Result<Report> (*handler)(const Context&, const GroupOptions&)) {
    GroupOptions& options = command.set_handler(handler);
    command.add_string("GROUP", options.name, "name of the group").required();
    return options;
}

}  // namespace

void add_group(Command& raftctl) {
    Command& group = raftctl.add_subcommand({.name = "group",
                                             .arguments = "list|describe|reset|...",
                                             .group = "retention",
                                             .summary = "manage Kafka consumer groups",
                                             .examples = "raftctl group list\nraftctl group reset billing first"});

    group
        .add_subcommand({.name = "list",
                         .summary = "list groups with their state, members and lag",
                         .examples = "raftctl group list\nraftctl group list -o jsonl"})
        .set_handler(group_list);
    add_group_argument(
        group.add_subcommand({.name = "describe",
                              .summary = "show a group's offset and lag in each partition",
                              .examples = "raftctl group describe billing\nraftctl group describe billing -o json"}),
        group_describe);

    Command& reset = group.add_subcommand({.name = "reset",
                                           .summary = "move the offsets of a group without members",
                                           .examples = "raftctl group reset billing first --dry-run\n"
                                                       "raftctl group reset billing -2h --topic orders"});
    GroupOptions& options = add_group_argument(reset, group_reset);
    reset.add_string("LOCATION", options.location, "next record to read: first, end, @TIME or -2h").required();
    add_topic_flag(reset, options.topic, "reset only this topic's partitions, or one partition such as orders:1");
    reset.add_confirm_flags(options.confirm);

    Command& remove = group.add_subcommand(
        {.name = "delete",
         .summary = "delete the offsets of a group without members",
         .examples = "raftctl group delete billing --dry-run\nraftctl group delete billing --yes"});
    remove.add_confirm_flags(add_group_argument(remove, group_delete).confirm);
}

}  // namespace raftd::cli
