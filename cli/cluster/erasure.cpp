#include "cli/cluster/erasure.h"

#include <algorithm>

#include "base/format.h"
#include "base/printable.h"
#include "cli/cluster/observe.h"
#include "cli/framework/deadline.h"
#include "proto/errors.h"
#include "view/location.h"

namespace raftd::cli {
namespace {

constexpr Duration kErasureQueryTimeout = seconds(2), kErasurePollInterval = milliseconds(100);
constexpr int64_t kHoldWaitSecondsMin = 60;  // a saver holds the last record of an idle log for half of this time

Result<pb::RetentionInfo> call_for_erasure(ClusterConnection& connection, const pb::Request& request) {
    TRY(response, connection.admin.call_leader(request));
    if (response.has_error()) return raftd::decode_error(response.error());
    return response.retained();
}

/// Returns whether `member` has erased the records that were due as of the entry `index`, or std::nullopt if the member
/// did not respond.
std::optional<bool> has_erased(const MemberView& member, uint64_t index) {
    return member.status ? std::optional(member.status->erased_index() >= index) : std::nullopt;
}

/// Lists the members that may not have erased the records yet, as in "n2, n3 (down)".
std::string list_unerased(const ClusterView& view, uint64_t index) {
    std::vector<std::string> names;
    for (const MemberView& member : view.members)
        if (has_erased(member, index) != true)
            names.push_back(member.status ? member.name
                                          : fmt::format("{} ({})", member.name, member_state_name(member)));
    return view.members.empty() ? "all members" : format_short_list(names);
}

/// Returns a number that changes whenever a member finishes, or rewrites a kept file before it has finished.
uint64_t measure_erasure(const ClusterView& view, uint64_t index) {
    uint64_t progress = 0;
    for (const MemberView& member : view.members) {
        if (!member.status) continue;
        const auto written = member.status->counters().find("kept_bytes_written");
        if (has_erased(member, index) == true)
            ++progress;
        else if (written != member.status->counters().end())
            progress += written->second + member.status->kept_file_bytes();
    }
    return progress;
}

/// Returns the leader's view of the erasure of the records before the LSN `before`, without requesting it.
Result<pb::RetentionInfo> query_leader(ClusterConnection& connection, uint64_t before) {
    pb::Request request;
    request.mutable_retention()->set_before(before);
    return call_for_erasure(connection, request);
}

/// Returns the hint for a hold of the cursor `name` that has outlasted `timeout`. Waiting comes first, because a saver
/// or a consumer that loses its hold can lose records.
std::string format_hold_hint(const std::string& name, Duration timeout) {
    const int64_t longer_s = std::max<int64_t>(timeout.ns / seconds(1).ns * 4, kHoldWaitSecondsMin);
    return fmt::format(
        "if a saver or a consumer is advancing the cursor, wait longer with raftctl trim --erase --timeout {}s; "
        "if the cursor is abandoned, run raftctl cursor delete {}",
        longer_s, shell_quote(escape_unprintable(name)));
}

/// Waits until no hold covers the records of the request whose response is `info`. Fails at once for a checkpoint.
Result<void> wait_for_holds(const Context& context, ClusterConnection& connection, pb::RetentionInfo info) {
    const uint64_t before = info.erase_before();
    for (const Deadline deadline(context.timeout);;) {
        const std::optional<Error> obstacle = find_erasure_obstacle(info);
        if (!obstacle) return {};
        if (info.has_blocking_checkpoint()) return *obstacle;
        print_progress(context, "waiting for cursor " + escape_unprintable(info.blocking_hold()));
        if (!deadline.wait_to_poll(kErasurePollInterval))
            return error(Errc::conflict, obstacle->message, format_hold_hint(info.blocking_hold(), context.timeout));
        TRY(latest, query_leader(connection, before));
        info = std::move(latest);
    }
}

/// Waits until every member has completed a purge that follows the entry `requested_at`. Returns the LSN before which
/// that purge has removed the records.
Result<uint64_t> wait_for_purge(const Context& context, ClusterConnection& connection, uint64_t requested_at) {
    pb::RetentionInfo purge;
    for (Deadline deadline(context.timeout);;) {
        // Keep the first such purge, because later ones could keep the command waiting forever.
        if (purge.purged_at() < requested_at) {
            TRY(latest, query_leader(connection, 0));
            purge = std::move(latest);
        }
        const bool has_purge = purge.purged_at() >= requested_at;
        const uint64_t index = std::max(purge.purged_at(), requested_at);
        const ClusterView view = observe(connection.cluster, std::min(context.timeout, kErasureQueryTimeout));
        const std::string unerased = list_unerased(view, index);
        if (unerased.empty() && has_purge) return purge.purged_before();
        if (unerased.empty() && !deadline.has_expired()) continue;  // the purge has come after the query
        print_progress(context, "erasing on " + unerased);
        deadline.restart_on_progress(measure_erasure(view, index));
        if (!deadline.wait_to_poll(kErasurePollInterval))
            return error(Errc::unavailable,
                         fmt::format("erasure is not complete on {} after {} without progress; it continues in the "
                                     "background, and a stopped member erases when it starts",
                                     unerased, format_duration(context.timeout)),
                         "raftctl retention show");
    }
}

/// Returns true if the last purge has not covered all deleted records. Without a plan, it covers only whole archives.
bool leaves_records(const pb::RetentionInfo& info) {
    return info.has_plan() ? info.purged_before() < info.erase_before() : info.erasable_before() != 0;
}

/// Describes what the last purge has covered.
std::string describe_purge(const pb::RetentionInfo& info) {
    if (!leaves_records(info)) return "complete";
    if (info.has_plan())
        return fmt::format("incomplete: deleted or superseded records from LSN {} on may still be on disk",
                           std::max<uint64_t>(info.purged_before(), 1));
    return fmt::format("some trimmed records stay on disk until the log is trimmed before LSN {}",
                       info.erasable_before());
}

/// Describes the erasure that `info` reports. `unerased` lists the members that have not completed it.
std::string describe_erasure(const pb::RetentionInfo& info, const std::string& unerased) {
    if (const std::optional<Error> obstacle = find_erasure_obstacle(info)) return obstacle->message;
    if (unerased.empty()) return describe_purge(info);
    if (info.erase_start_ms() <= info.time_ms()) return "pending on " + unerased;
    return fmt::format("scheduled on {}; starts at {}", unerased,
                       format_time_ms(static_cast<int64_t>(info.erase_start_ms())));
}

}  // namespace

Result<ErasureReport> query_erasure(const Context& context, ClusterConnection& connection) {
    TRY(info, query_leader(connection, UINT64_MAX));
    const uint64_t index = info.erase_index();
    const ClusterView view =
        index == 0 ? ClusterView() : observe(connection.cluster, std::min(context.timeout, kErasureQueryTimeout));
    const std::string unerased = index == 0 ? "" : list_unerased(view, index);
    const bool has_later_records = index != 0 && leaves_records(info);
    Json members = Json::array();
    for (const MemberView& member : view.members)
        members.add(Json::object().add("name", member.name).add("erased", has_erased(member, index)));
    return ErasureReport{index == 0 ? "" : describe_erasure(info, unerased),
                         Json::object()
                             .add("complete", unerased.empty() && !has_later_records)
                             .add("start_ms", null_if_empty(info.erase_start_ms()))
                             .add("members", members)};
}

std::optional<Error> find_erasure_obstacle(const pb::RetentionInfo& info) {
    if (info.has_blocking_checkpoint()) {
        const pb::CheckpointInfo& checkpoint = info.blocking_checkpoint();
        const bool is_upload = checkpoint.committed_index() == 0;
        return error(
            Errc::conflict,
            fmt::format("the {} for LSN {} keeps deleted records on disk",
                        is_upload ? "incomplete upload" : "checkpoint", checkpoint.upto()),
            fmt::format("{}raftctl checkpoint delete {}",
                        is_upload ? "" : "store a checkpoint for the end of the log, or run ", checkpoint.upto()));
    }
    if (info.blocking_hold().empty()) return std::nullopt;
    const std::string name = escape_unprintable(info.blocking_hold());
    return error(Errc::conflict, fmt::format("the hold of cursor {} keeps deleted records on disk", name),
                 "let the cursor's consumer catch up, or run raftctl cursor delete " + shell_quote(name));
}

std::string describe_erasure_outlook(ClusterConnection& connection, Lsn before) {
    const std::string promise = "the records leave the disks within a day";
    if (before == Lsn{}) return promise;
    const Result<pb::RetentionInfo> info = query_leader(connection, raw(before));
    if (const std::optional<Error> obstacle = info ? find_erasure_obstacle(*info) : std::nullopt)
        return fmt::format("{} ({})", obstacle->message, obstacle->hint);
    if (info && info->is_expiry_paused())
        return "the records may stay on disk while the rules are paused after the restore (run raftctl trim --erase, "
               "or raftctl retention set --resume)";
    const bool are_obstacles_known = info && info->erase_before() != 0;  // the leader hides them from limited clients
    return are_obstacles_known ? promise : promise + ", unless a hold or a checkpoint keeps them";
}

Result<Lsn> find_unerased_end(ClusterConnection& connection) {
    TRY(info, query_leader(connection, UINT64_MAX));
    const bool is_pending = leaves_records(info) || info.purged_at() < info.erase_index();
    return info.has_plan() && is_pending ? Lsn{info.erase_before()} : Lsn{};
}

Result<Erasure> erase_and_wait(const Context& context, ClusterConnection& connection, Lsn before) {
    pb::Request request;
    request.mutable_erase()->set_before(raw(before));
    // The leader serves a request once, as far as obstacles allow, and one can appear after it has responded.
    for (Deadline deadline(context.timeout);;) {
        TRY(info, call_for_erasure(connection, request));
        request.mutable_erase()->set_before(std::max<uint64_t>(info.erase_before(), 1));  // ignore later deaths
        TRY_VOID(wait_for_holds(context, connection, info));
        TRY(purged_before, wait_for_purge(context, connection, info.erase_index()));
        if (purged_before >= info.erase_before()) return Erasure{};
        if (info.erasable_before() != 0) return Erasure{Lsn{info.erasable_before()}};
        const bool has_passed_hold = !info.blocking_hold().empty();
        if (has_passed_hold) continue;
        deadline.restart_on_progress(purged_before);
        if (!deadline.wait_to_poll(kErasurePollInterval))
            return error(Errc::unavailable,
                         fmt::format("erasure has not passed LSN {} after {} without progress", purged_before,
                                     format_duration(context.timeout)),
                         "raftctl why");
    }
}

Result<void> check_may_erase(Client& client) {
    const auto retention = client.retention();
    if (retention || retention.error().code != Errc::denied) return {};
    return wrap_error(retention.error(), Errc::denied, "cannot erase: " + retention.error().message,
                      "omit --erase, or use a credential that was created with --permissions admin");
}

}  // namespace raftd::cli
