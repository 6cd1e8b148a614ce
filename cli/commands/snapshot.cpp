// `raftctl snapshot take` and `list`: take and compare snapshots on all members, and list a member's
// archives.
#include <algorithm>

#include "base/format.h"
#include "cli/cluster/observe.h"
#include "cli/cluster/query.h"
#include "cli/cluster/snapshots.h"
#include "cli/framework/deadline.h"
#include "cli/framework/flags.h"
#include "cli/local/discover.h"
#include "cli/membership/membership.h"

namespace raftd::cli {
void add_snapshot_files(Command& snapshot);  // inspect, verify
void add_snapshot_save(Command& snapshot);
void add_snapshot_restore(Command& snapshot);

namespace {

struct SnapshotTakeOptions {
    std::vector<std::string> nodes;  // empty selects all members
};

struct SnapshotListOptions {
    std::string node;  // empty selects any member that responds
};

constexpr Duration kSnapshotPollInterval = milliseconds(100), kSnapshotQueryTimeout = seconds(2);
constexpr size_t kListedHashDigits = 32;

struct MemberSnapshots {
    std::string name, client;
    std::string failure;  // why the query failed, if `snapshots` is empty
    std::optional<pb::Snapshots> snapshots;
    const pb::Archive* archive = nullptr;  // the archive that ends at the requested index
};

/// Returns the members listed in `names`, or all members if `names` is empty.
Result<std::vector<MemberSnapshots>> select_snapshot_members(const Context& context, const LocatedCluster& cluster,
                                                             const std::vector<std::string>& names) {
    TRY(list, wait_for_stable_members(context, cluster));
    std::vector<MemberSnapshots> members;
    for (const pb::MemberInfo& member : list.members())
        if (names.empty() || std::ranges::find(names, member.name()) != names.end())
            members.push_back({member.name(), member.client(), {}, {}, nullptr});

    for (const std::string& name : names)
        if (std::ranges::count(members, name, &MemberSnapshots::name) == 0)
            return error(Errc::not_found, Reason::unknown_member, fmt::format("no member is named `{}`", name),
                         "raftctl member list");
    return members;
}

/// Refreshes `members`, omitting archives before index `from`. Returns true if every member that responds has
/// a snapshot at `index` or later.
bool poll_snapshots(const LocatedCluster& cluster, std::vector<MemberSnapshots>& members, uint64_t index, uint64_t from,
                    Duration timeout) {
    std::vector<std::string> endpoints;
    for (const MemberSnapshots& member : members) endpoints.push_back(member.client);
    const std::vector<MemberResponse> replies = query_snapshots(endpoints, from, timeout, known_cluster_id(cluster));

    bool all_reached = true;
    for (size_t i = 0; i < members.size(); ++i) {
        MemberSnapshots& member = members[i];
        member.snapshots.reset();
        member.archive = nullptr;
        member.failure.clear();

        // A member that does not respond is not waited for. The comparison reports it.
        if (!replies[i].response || !replies[i].response->has_snapshots()) {
            member.failure = describe_query_failure(replies[i], "does not support snapshots");
            continue;
        }

        member.snapshots = replies[i].response->snapshots();
        for (const pb::Archive& archive : member.snapshots->archives())
            if (archive.last() == index) member.archive = &archive;
        all_reached &= member.snapshots->index() >= index;
    }
    return all_reached;
}

/// Returns a number that changes while a member works toward the snapshot at `index`.
uint64_t snapshot_progress(const std::vector<MemberSnapshots>& members, uint64_t index) {
    uint64_t sum = 0;
    for (const MemberSnapshots& member : members)
        if (member.snapshots && member.snapshots->index() < index)
            sum += member.snapshots->index() + member.snapshots->written_bytes();
    return sum;
}

Json snapshots_to_json(const MemberSnapshots& member) {
    Json json = Json::object();
    json.add("name", member.name);
    if (!member.snapshots)
        return json.add_null("index").add_null("lsn").add_null("bytes").add_null("hash").add("error", member.failure);

    json.add("index", member.snapshots->index()).add("lsn", member.snapshots->lsn());
    if (member.archive == nullptr) return json.add_null("bytes").add_null("hash");
    return json.add("bytes", member.archive->bytes()).add("hash", member.archive->hash());
}

/// Returns a report with one line for each member that has responded.
Report report_snapshots(const std::vector<MemberSnapshots>& members, bool identical) {
    Json list = Json::array();
    for (const MemberSnapshots& member : members) list.add(snapshots_to_json(member));
    Report report(Json::object().add("identical", identical).add("members", list));

    for (const MemberSnapshots& member : members) {
        if (!member.snapshots) continue;
        std::string line =
            fmt::format("{}  index {}  LSN {}", member.name, member.snapshots->index(), member.snapshots->lsn());
        if (member.archive != nullptr)
            line += fmt::format("  {}  {}", format_bytes(member.archive->bytes()),
                                member.archive->hash().substr(0, kListedHashDigits));
        report.summary(line + "\n");
    }
    return report;
}

/// Compares the members' archives. `is_subset` is true if the user named specific members.
Report compare_snapshots(const std::vector<MemberSnapshots>& members, bool is_subset) {
    std::vector<pb::Snapshots> responses;
    for (const MemberSnapshots& member : members)
        if (member.snapshots) responses.push_back(*member.snapshots);
    const std::vector<std::string> differences = find_archive_differences(responses);
    const bool have_all_responded = responses.size() == members.size();

    Report report = report_snapshots(members, differences.empty() && have_all_responded);
    if (!differences.empty())
        return report.fail(error(Errc::damaged, "the members have different archives: " + differences.front(),
                                 "run raftctl verify --deep to find the corrupt files"));

    if (have_all_responded && members.size() == 1)
        return report.summary(fmt::format("snapshot taken on {}; nothing was compared\n", members.front().name));
    if (have_all_responded)
        return report.summary(is_subset ? "identical on these members\n" : "identical on all members\n");

    // The snapshots that could be compared are identical, but some members are missing, so the result is degraded.
    for (const MemberSnapshots& member : members)
        if (!member.snapshots) report.warning(fmt::format("{}: {}", member.name, member.failure), Formats::all);
    if (responses.size() > 1)
        report.note(fmt::format("the snapshots are identical on the {} members that responded", responses.size()),
                    Formats::all);
    else
        report.note("nothing was compared", Formats::all);
    return report.set_outcome(Errc::degraded);
}

std::string format_archive_table(const std::vector<pb::Archive>& archives) {
    if (archives.empty()) return "";
    std::vector<std::vector<std::string>> rows{{"FIRST", "LAST", "LSN", "BYTES", "FILE", "HASH"}};
    for (const pb::Archive& archive : archives) {
        const bool is_empty = archive.lsn_next() == archive.lsn_first();
        rows.push_back({std::to_string(archive.first()), std::to_string(archive.last()),
                        is_empty ? "-" : fmt::format("{}-{}", archive.lsn_first(), archive.lsn_next() - 1),
                        format_bytes(archive.bytes()), format_bytes(archive.file_bytes()),
                        archive.hash().substr(0, kListedHashDigits)});
    }
    return format_table(rows, "rrlrrl");
}

std::string format_snapshot_files(const pb::Snapshots& snapshots, const std::vector<pb::Archive>& kept) {
    const std::string table = format_archive_table({snapshots.archives().begin(), snapshots.archives().end()});
    return kept.empty()
               ? table
               : table + "\nkept files, which have only some records in their ranges:\n" + format_archive_table(kept);
}

Json archives_to_json(const std::vector<pb::Archive>& archives, bool has_gaps) {
    Json list = Json::array();
    for (const pb::Archive& archive : archives)
        list.add(Json::object()
                     .add("first", archive.first())
                     .add("last", archive.last())
                     .add("lsn_first", archive.lsn_first())
                     .add("records", has_gaps ? std::nullopt : std::optional(archive.lsn_next() - archive.lsn_first()))
                     .add("bytes", archive.bytes())
                     .add("file_bytes", archive.file_bytes())
                     .add("hash", archive.hash()));
    return list;
}

Json snapshots_to_json(const pb::Snapshots& snapshots, const std::vector<pb::Archive>& kept) {
    const bool is_empty = snapshots.index() == 0;
    return Json::object()
        .add("name", snapshots.name())
        .add("index", null_if_empty(snapshots.index()))
        .add("lsn", is_empty ? std::nullopt : std::optional(snapshots.lsn()))
        .add("first_lsn", snapshots.first_lsn())
        .add("state_bytes", snapshots.state_bytes())
        .add("last_error", null_if_empty(snapshots.last_error()))
        .add("archives", archives_to_json({snapshots.archives().begin(), snapshots.archives().end()}, false))
        .add("kept_files", archives_to_json(kept, true));
}

/// Polls `members` until each one that responds has a snapshot at `index`. Fails if they make no progress, or at once
/// if none of the remaining members can write.
Result<void> wait_for_snapshots(const Context& context, const LocatedCluster& cluster,
                                std::vector<MemberSnapshots>& members, uint64_t index) {
    const Duration query_timeout = std::min(context.timeout, kSnapshotQueryTimeout);
    const std::map<std::string, std::string> unwritable = find_unwritable_members(cluster);
    const auto is_pending = [&](const MemberSnapshots& member) {
        return member.snapshots && member.snapshots->index() < index;
    };

    Deadline deadline(context.timeout);
    CatchUpMeter meter;  // A member must first receive the entry `index`.
    while (!poll_snapshots(cluster, members, index, index, query_timeout)) {
        deadline.restart_on_progress(snapshot_progress(members, index) +
                                     meter.measure(observe(cluster, query_timeout)));
        // Waiting is pointless once every member that lacks the snapshot is unable to write.
        const bool is_blocked = std::ranges::all_of(members, [&](const MemberSnapshots& member) {
            return !is_pending(member) || unwritable.contains(member.name);
        });
        if (!is_blocked && deadline.wait_to_poll(kSnapshotPollInterval)) continue;
        if (is_interrupted()) return interrupted_error();

        std::string names, reasons;
        for (const MemberSnapshots& member : members) {
            if (!is_pending(member)) continue;
            names += (names.empty() ? "" : ", ") + member.name +
                     (member.snapshots->last_error().empty() ? "" : " (" + member.snapshots->last_error() + ")");
            if (const auto match = unwritable.find(member.name); match != unwritable.end())
                reasons += ": " + match->second;
        }

        return error(Errc::unavailable,
                     fmt::format("no snapshot at entry {} on {}{}", index, names,
                                 is_blocked ? reasons : " after " + format_duration(context.timeout)),
                     "raftctl why");
    }

    poll_snapshots(cluster, members, index, 0, query_timeout);  // fetch the full archive lists for the comparison
    return {};
}

Result<Report> snapshot_take(const Context& context, const SnapshotTakeOptions& options) {
    TRY(cluster, find_cluster(context));
    TRY(members, select_snapshot_members(context, cluster, options.nodes));
    TRY(index, begin_snapshot(context, cluster));
    if (index == 0) {
        print_note(context, "no snapshot was taken because the log is empty");
        for (MemberSnapshots& member : members) member.snapshots.emplace();
        return report_snapshots(members, true);
    }

    TRY_VOID(wait_for_snapshots(context, cluster, members, index));
    return compare_snapshots(members, !options.nodes.empty());
}

Result<Report> snapshot_list(const Context& context, const SnapshotListOptions& options) {
    TRY(cluster, find_cluster(context));
    std::vector<std::string> endpoints = cluster.endpoints;
    if (!options.node.empty()) {
        TRY(address, find_client_address(context, cluster, options.node));
        endpoints = {address};
    }

    // Find a member that responds first, so that the query does not wait for one that hangs.
    const std::optional<ClusterId> cluster_id = known_cluster_id(cluster);
    if (auto first = find_responsive_endpoint(endpoints, cluster_id, context.timeout)) endpoints = {*first};

    std::vector<EndpointAttempt> tried;
    for (MemberResponse& reply : query_snapshots(endpoints, 0, context.timeout, cluster_id)) {
        if (!reply.response || !reply.response->has_snapshots()) {
            tried.push_back({reply.endpoint, describe_query_failure(reply, "does not support snapshots")});
            continue;
        }

        const pb::Snapshots& snapshots = reply.response->snapshots();
        TRY(kept, snapshots.kept_files() != 0 ? query_kept_files(reply.endpoint, context.timeout, cluster_id)
                                              : std::vector<pb::Archive>());
        Report report(snapshots_to_json(snapshots, kept));
        if (snapshots.archives().empty()) report.note(snapshots.name() + " has no snapshot yet", Formats::all);
        return report.data(format_snapshot_files(snapshots, kept));
    }

    record_member_attempts(std::move(tried));
    return denial_or(error(Errc::unreachable, "no member responded", "raftctl status"));
}

}  // namespace

void add_snapshot(Command& raftctl) {
    Command& snapshot = raftctl.add_subcommand({.name = "snapshot",
                                                .arguments = "take|list|save|restore|inspect|verify",
                                                .group = "running",
                                                .summary = "take, compare, save and restore snapshots",
                                                .examples = "raftctl snapshot take\nraftctl snapshot save backup.tar"});

    Command& take = snapshot.add_subcommand({.name = "take",
                                             .summary = "take a snapshot on each member and compare the results",
                                             .examples = "raftctl snapshot take\nraftctl snapshot take n2 -o json"});
    take.add_string("MEMBER", take.set_handler(snapshot_take).nodes, "wait only for these members");

    Command& list = snapshot.add_subcommand({.name = "list",
                                             .summary = "list a member's archives",
                                             .examples = "raftctl snapshot list\nraftctl snapshot list n2"});
    list.add_string("MEMBER", list.set_handler(snapshot_list).node, "member to query; default: the first to respond");

    add_snapshot_files(snapshot);
    add_snapshot_save(snapshot);
    add_snapshot_restore(snapshot);
}

}  // namespace raftd::cli
