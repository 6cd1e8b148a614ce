#include "cli/backup/cluster_origin.h"

#include <algorithm>

#include "base/format.h"
#include "base/text.h"
#include "cli/cluster/observe.h"
#include "cli/cluster/snapshots.h"
#include "client/operations.h"
#include "proto/errors.h"

namespace raftd::cli {

constexpr Duration kBusyMemberRetryTime = milliseconds(500);

Result<pb::LogEntries> ClusterOrigin::read_entries(Index after) {
    Result<pb::LogEntries> log = query_entries(after);
    if (log) return log;

    // Remember a failure that no retry can cure, so that check_settings() ends the saver.
    const Error& failure = log.error();
    if (failure.code == Errc::denied || failure.code == Errc::too_new || failure.reason == Reason::unknown_member)
        settings_ = failure;
    return log;
}

Result<pb::LogEntries> ClusterOrigin::query_entries(Index after) {
    if (!reader_) TRY_VOID(connect());
    Result<pb::Response> response = query_member(*reader_, backup::make_entries_request(after));
    if (!response || !response->log_entries().is_leader()) reader_.reset();  // the next read looks for the leader
    if (!response) return response.error();
    if (!response->has_log_entries()) return decode_error(response->error());

    gapless_lsn_ = Lsn{response->log_entries().gapless_lsn()};
    return std::move(*response->mutable_log_entries());
}

Result<Index> ClusterOrigin::take_snapshot() {
    TRY(index, begin_snapshot(context_, cluster_));
    requested_snapshot_ = Index{index};
    return requested_snapshot_;
}

Result<pb::BackupStarted> ClusterOrigin::begin_backup(Index index_min, uint64_t finished_min) {
    pb::BeginBackup params;
    params.set_index_min(raw(index_min));
    params.set_finished_min(finished_min);
    params.set_accepts_pruned(true);

    // No entries are uploaded meanwhile, so only a snapshot that is still being taken is worth a long wait.
    const Duration retry_time = index_min == requested_snapshot_ ? context_.timeout : kBusyMemberRetryTime;
    TRY(session, begin_backup_on_any(context_, cluster_, params, options_.node, retry_time));
    TRY_VOID(record_tls_usage(session.connection, *this));
    return session_.emplace(std::move(session)).info;
}

Result<void> ClusterOrigin::download(client::BackupFetcher& fetcher) {
    Result<void> result = download_backup(context_, session_->connection, fetcher);
    session_.reset();
    return result;
}

Result<Duration> ClusterOrigin::find_longest_uptime() {
    TRY_VOID(connect());
    return longest_uptime_;
}

/// Tells the user and the cluster about `progress`, and moves the backup's hold, if it has one. Fails only if the hold
/// cannot be moved.
Result<void> ClusterOrigin::report(const backup::SaverProgress& progress) {
    if (is_ending()) return {};

    pb::EndBackup report;
    report.set_saver(saver_id_);
    report.set_hold(options_.hold);
    report.set_location(options_.full_location);
    report.set_has_gap(progress.has_gap);
    if (progress.restorable) {
        report.mutable_followed()->set_index(raw(progress.restorable->end().index));
        report.mutable_followed()->set_term(raw(progress.restorable->end().term));
        report.mutable_followed()->set_lsn(raw(progress.restorable->end().lsn_next) - 1);
        report.mutable_followed()->set_time_ms(progress.complete_until_ms);
        report.set_evidence_age_ms(static_cast<uint64_t>(progress.evidence_age.ms()));
        report.set_is_stored(true);
    }
    if (progress.problem) {
        report.set_problem(escape_unprintable(progress.problem->message));
        report.set_hint(escape_unprintable(progress.problem->hint));
    }

    if (progress.has_gap && !had_gap_)
        warn("retention has removed records before they were saved; the backup continues from a new snapshot");
    had_gap_ = progress.has_gap;
    if (report.has_followed() && printed_lsn_ != report.followed().lsn()) print_restorable(report.followed());

    if (may_report_) send_report(report);
    // The members do not learn of this saver's problems, so only the age of the last backup can reveal them.
    if (!may_report_ && progress.restorable && !progress.problem) report_stored(*progress.restorable);

    if (options_.hold.empty() || !progress.saved_lsn_next) return {};
    const Result<void> held = keep_hold(progress);
    if (held) return {};

    Error failure = held.error();
    failure.message = "cannot move the hold: " + failure.message;
    if (failure.code == Errc::bad_input) settings_ = failure;
    return failure;
}

void ClusterOrigin::report_stored(const backup::PointEvidence&) {
    pb::EndBackup report;
    report.set_is_stored(true);
    tell_members(report);
}

bool ClusterOrigin::is_ending() const { return is_interrupted() || !settings_; }

void ClusterOrigin::send_report(const pb::EndBackup& report) {
    for (const MemberResponse& reply : tell_members(report)) {
        if (!reply.response || !reply.response->has_error()) continue;
        const Error failure = decode_error(reply.response->error());
        if (failure.code != Errc::denied) continue;

        may_report_ = false;
        return warn("raftctl status and the alerts will not show this saver: " + failure.message +
                    "; to monitor the saver, restart it with a certificate that has the admin permission");
    }
}

std::vector<MemberResponse> ClusterOrigin::tell_members(const pb::EndBackup& report) {
    pb::Request request;
    *request.mutable_end_backup() = report;
    return query_each(cluster_.endpoints, request, kFirstBackupTimeout, known_cluster_id(cluster_));
}

void ClusterOrigin::warn(const std::string& warning) {
    if (warning != warning_ && !is_ending()) print_important_warning(warning);
    warning_ = warning;
}

Result<void> ClusterOrigin::connect() {
    const ClusterView view = observe(cluster_, std::min(context_.timeout, kFirstBackupTimeout));
    TRY_VOID(check_status_allowed());

    const MemberView* best = view.leader;
    for (const MemberView& member : view.members) {
        if (view.leader || !member.status) continue;
        if (!best || member.status->commit_index() > best->status->commit_index()) best = &member;
    }
    if (!options_.node.empty()) best = view.find(options_.node);
    if (best == nullptr && !options_.node.empty() && view.count_up() != 0)
        return unknown_member_error(view, options_.node);

    if (best == nullptr || !best->status) {
        // A view without members lacks the cause, such as a rejected certificate or another cluster.
        if (view.members.empty())
            TRY_VOID(connect_to_member(cluster_.endpoints.front(), known_cluster_id(cluster_), kFirstBackupTimeout));
        const Errc code = cluster_error_code(view);
        const bool is_fatal = code == Errc::denied || code == Errc::conflict;
        return error(is_fatal ? code : Errc::unreachable,
                     best ? best->name + ": " + best->failure : format_summary(view), next_step_hint(view, cluster_));
    }

    uint64_t uptime_ms = best->status->uptime_ms();
    for (const MemberView& member : view.members)
        if (member.status && member.is_connected) uptime_ms = std::max(uptime_ms, member.status->uptime_ms());
    longest_uptime_ = milliseconds(static_cast<int64_t>(uptime_ms));

    // Another cluster may take over the address of a removed member, and must not get the reports or the hold.
    if (!cluster_.spec && view.id) cluster_.spec = conf::ClusterSpec{view.name, *view.id, 0, {}};

    // Snapshots come from the address in the specification, but the member may have moved.
    if (cluster_.spec)
        for (conf::MemberSpec& member : cluster_.spec->members)
            if (member.name == options_.node) member.client = best->client;

    // Keeps the given endpoints, which may be the only ones that this machine can reach.
    std::vector<std::string>& endpoints = cluster_.endpoints;
    for (const MemberView& member : view.members)
        if (member.status && std::ranges::count(endpoints, member.client) == 0) endpoints.push_back(member.client);
    std::stable_partition(endpoints.begin(), endpoints.end(),
                          [&](const std::string& each) { return each == best->client; });

    // The timeout covers an entire response, which can have a batch of 16 MiB.
    TRY(connection, connect_to_member(endpoints.front(), known_cluster_id(cluster_), context_.timeout));
    reader_.emplace(std::move(connection));
    return {};
}

Result<void> ClusterOrigin::keep_hold(const backup::SaverProgress& progress) {
    if (held_lsn_ == Lsn{}) TRY_VOID(check_existing_cursor(progress));
    TRY_VOID(move_hold(*progress.saved_lsn_next));
    if (progress.problem) warn_of_lost_hold(*progress.saved_lsn_next);
    return {};
}

Result<void> ClusterOrigin::check_existing_cursor(const backup::SaverProgress& progress) {
    TRY(cursor, query_hold());
    if (!cursor) return {};

    if (!cursor->hold())
        return error(Errc::conflict,
                     fmt::format("cursor {} exists without a hold, so it may belong to a consumer", options_.hold),
                     "restart the saver with another name for --hold, or delete the cursor if nothing uses it");

    // A cursor has no owner. It may be the hold of this backup's predecessor, for example after a restore.
    if (!progress.restorable)
        warn(
            fmt::format("taking over cursor {}, which was at LSN {}; it no longer protects the records of a consumer "
                        "or of a saver with another location",
                        options_.hold, cursor->lsn()));
    return {};
}

// The hold is not set again, because an operator may have removed it to free the disks.
void ClusterOrigin::warn_of_lost_hold(Lsn saved_lsn_next) {
    const Result<std::optional<pb::CursorInfo>> found = query_hold();
    if (!found) return;

    const std::optional<pb::CursorInfo>& cursor = *found;
    if (cursor && cursor->hold() && Lsn{cursor->lsn()} <= std::max(saved_lsn_next, held_lsn_)) return;
    warn(fmt::format("cursor {} was changed or deleted, and no longer holds the records that this saver has not saved",
                     options_.hold));
}

Result<std::optional<pb::CursorInfo>> ClusterOrigin::query_hold() {
    pb::Request request;
    request.mutable_cursors()->set_name(options_.hold);
    TRY(response, call_leader(request));
    if (response.retained().cursors().empty()) return std::optional<pb::CursorInfo>();
    return std::optional(response.retained().cursors(0));
}

Result<pb::Response> ClusterOrigin::call_leader(const pb::Request& request) {
    TRY(response, send_to_leader(cluster_.endpoints, request, kFirstBackupTimeout, known_cluster_id(cluster_),
                                 [] { return false; }));
    if (response.has_error()) return decode_error(response.error());
    return response;
}

Result<void> ClusterOrigin::move_hold(Lsn saved_lsn_next) {
    last_record_held_.restart_on_progress(raw(saved_lsn_next));
    const Lsn lsn = std::max(last_record_held_.has_expired() ? saved_lsn_next : saved_lsn_next - 1, gapless_lsn_);
    if (lsn == held_lsn_) return {};

    const client::CursorMove move{.hold = true, .hold_bytes_max = options_.hold_bytes_max};
    TRY_VOID(call_leader(client::make_cursor_change({}, options_.hold, as_position(lsn), move)));
    held_lsn_ = lsn;
    return {};
}

void ClusterOrigin::print_restorable(const pb::BackupPoint& point) {
    printed_lsn_ = point.lsn();
    warning_.clear();
    if (context_.output == Output::text)
        write_summary(context_, fmt::format("{}: restorable up to LSN {}\n", location_, point.lsn()));
    else
        print_json(Json::object().add("file", location_).add("index", point.index()).add("lsn", point.lsn()));
}

}  // namespace raftd::cli
