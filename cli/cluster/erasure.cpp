#include "cli/cluster/erasure.h"

#include <algorithm>

#include "base/format.h"
#include "base/shell_quote.h"
#include "client/erasure.h"
#include "client/operations.h"
#include "client/partitions.h"
#include "proto/erasure.h"
#include "view/erasure.h"
#include "view/location.h"
#include "view/text.h"

namespace raftd::cli {
namespace {

constexpr int64_t kHoldWaitSecondsMin = 60;  // a saver holds the last record of an idle log for half of this time

/// Returns the hint for a hold of the cursor `name` that has outlasted `timeout`. Waiting comes first, because a saver
/// or a consumer that loses its hold can lose records.
std::string format_hold_hint(const std::string& name, Duration timeout) {
    const int64_t longer_s = std::max<int64_t>(timeout.ns / seconds(1).ns * 4, kHoldWaitSecondsMin);
    return fmt::format(
        "if a saver or a consumer is advancing the cursor, wait longer with raftctl trim --erase --timeout {}s; "
        "if the cursor is abandoned, run raftctl cursor delete {}",
        longer_s, shell_quote(name));
}

/// Describes `erasure`, which is the one of all dead records that `info` reports.
std::string describe_erasure(const pb::RetentionInfo& info, const pb::Erasure& erasure) {
    if (erasure.state() == pb::Erasure::DONE) return "complete for deleted records";
    if (const Error cause = client::unfinished_erasure_error(erasure); cause.code == Errc::conflict)
        return cause.message;

    const std::string members = client::list_unerased_members(erasure);
    if (info.erase_start_ms() > info.time_ms())
        return fmt::format("scheduled on {}; starts at {}", members,
                           format_time_ms(static_cast<int64_t>(info.erase_start_ms())));
    if (info.erase_start_ms() != 0 || info.purged_before() >= info.erase_before()) return "pending on " + members;
    return fmt::format("incomplete: deleted or superseded records from LSN {} on may still be on disk",
                       std::max<uint64_t>(info.purged_before(), 1));
}

}  // namespace

Result<ErasureReport> query_erasure(ClusterConnection& connection) {
    TRY(info, client::query_log(client::leader_of(connection.client), client::kErasureQuery));
    const pb::Erasure& erasure = info->erasure();

    Json json = Json::object()
                    .add("complete", erasure.state() == pb::Erasure::DONE)
                    .add("start_ms", null_if_empty(info->erase_start_ms()));
    view::add_erasure(json, erasure);
    return ErasureReport{info->erase_index() == 0 ? "" : describe_erasure(*info, erasure), json};
}

std::vector<Error> find_erasure_obstacles(const pb::RetentionInfo& info) {
    std::vector<Error> found;
    for (const pb::Erasure::Obstacle& obstacle : info.erasure().obstacles())
        if (!proto::is_member_obstacle(obstacle.kind()) && obstacle.kind() != proto::kObstacleSharedArchive)
            found.push_back(error(Errc::conflict, obstacle.message(), obstacle.hint()));
    return found;
}

std::string describe_erasure_outlook(ClusterConnection& connection, Lsn before) {
    const std::string promise = "the records leave the disks within a day";
    if (before == Lsn{}) return promise;

    const auto info = client::query_log(client::leader_of(connection.client), {.before = before});
    if (const auto obstacles = info ? find_erasure_obstacles(**info) : std::vector<Error>(); !obstacles.empty())
        return fmt::format("{} ({})", obstacles.front().message, obstacles.front().hint);

    const bool are_obstacles_known = info && (*info)->has_erasure();  // the leader hides them from limited clients
    return are_obstacles_known ? promise : promise + ", unless a hold or a checkpoint keeps them";
}

Result<Lsn> find_unerased_end(ClusterConnection& connection) {
    TRY(info, client::query_log(client::leader_of(connection.client), client::kErasureQuery));
    const bool is_pending = info->purged_before() < info->erase_before() || info->purged_at() < info->erase_index();
    return info->has_plan() && is_pending ? Lsn{info->erase_before()} : Lsn{};
}

Result<ErasureOutcome> erase_and_wait(const Context& context, ClusterConnection& connection,
                                      const ErasureScope& scope) {
    pb::EraseRequest request;
    request.set_before(raw(scope.before));
    request.set_omits_superseded(scope.omits_superseded);
    request.set_topic(raw(scope.topic));

    const auto show_progress = [&](const pb::Erasure& erasure) {
        print_progress(context, erasure.obstacles().empty() ? "erasing on " + client::list_unerased_members(erasure)
                                                            : "waiting: " + erasure.obstacles(0).message());
    };

    TRY(info, client::await_erasure(connection.client, request, context.timeout, show_progress));
    const pb::Erasure& erasure = info.erasure();
    if (erasure.state() == pb::Erasure::DONE) return ErasureOutcome{.done = erasure};

    ErasureOutcome outcome{view::obstacles_to_json(erasure), client::unfinished_erasure_error(erasure)};
    if (!erasure.obstacles().empty() && erasure.obstacles(0).kind() == proto::kObstacleHold)
        outcome.failure->hint = format_hold_hint(erasure.obstacles(0).subject(), context.timeout);
    if (info.erasable_before() != 0 && info.erasable_before() <= info.last_lsn() + 1)
        outcome.trim_needed_before = Lsn{info.erasable_before()};
    return outcome;
}

void note_remnants(const Context& context, Report& report, const pb::Erasure& erasure) {
    for (const pb::Erasure::Obstacle& remnant : erasure.remnants()) {
        const std::string text = remnant.message() + "; " + add_cluster_flag(context, remnant.hint());
        // A value in a topic that used to lose its values is the greatest surprise.
        if (remnant.kind() == proto::kObstacleCompactionOff)
            print_important_warning(text);
        else
            report.note(text, Formats::all);
    }
}

Error remaining_partitions_error(const std::vector<std::string>& partitions, const std::string& hint) {
    return error(
        Errc::conflict,
        fmt::format("cannot erase a topic without its partitions {}; nothing was done", format_short_list(partitions)),
        hint);
}

Result<void> check_may_erase(Client& client) {
    const auto retention = client.retention();
    if (retention || retention.error().code != Errc::denied) return {};
    return wrap_error(retention.error(), Errc::denied, "cannot erase: " + retention.error().message,
                      "omit --erase, or use a credential that was created with --permissions admin");
}

}  // namespace raftd::cli
