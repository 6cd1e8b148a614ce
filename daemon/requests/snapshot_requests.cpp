#include "daemon/requests/snapshot_requests.h"

#include <algorithm>

#include "proto/control.pb.h"

namespace raftd::daemon {

void SnapshotRequests::handle_take(const Requester& from, const pb::Request& request) {
    const Index covers{request.take_snapshot().covers()};
    pending_.read(from, [this, covers](const Requester& to, Index committed) {
        waiting_.push_back({to, covers == Index{} ? committed : std::min(covers, committed)});
    });
}

void SnapshotRequests::handle_list(const Requester& from, const pb::Request& request) {
    pb::Response response;
    fill(*response.mutable_snapshots(), request.snapshots());
    send_response(clients_, from, response);
}

void SnapshotRequests::end_turn() {
    proposed_ = false;
    if (waiting_.empty()) return;
    std::erase_if(waiting_, [this](const PendingSnapshot& pending) { return try_respond(pending); });
    if (!waiting_.empty() && !boundary_.is_in_flight()) propose_boundary();
}

/// Responds to `pending` and returns true, or returns false if the request must wait for an archive boundary.
bool SnapshotRequests::try_respond(const PendingSnapshot& pending) {
    const raft::Core& core = replica_.core();
    if (core.role() != raft::Role::leader || !core.accepts_proposals()) {
        send_error(
            clients_, pending.from,
            error(Errc::unavailable, "the leader has stepped down, is transferring leadership or has a stalled disk",
                  "run raftctl snapshot take again"),
            core.leader());
        return true;
    }

    const state::State& state = applier_.state();
    const state::ArchiveBounds& archives = state.archives();
    pb::Response response;
    pb::SnapshotStarted& begun = *response.mutable_snapshot_started();

    // An existing boundary is sufficient if it includes the requested entry, or if the entries after it change nothing.
    // Otherwise the request waits for a new boundary, unless the rate limit requires the client to come back later.
    const Index end = archives.open_first() - 1;
    if (end >= pending.covers || archives.open().changes == 0) {
        begun.set_index(raw(end));
    } else {
        const uint64_t wait_ms = ages_.boundary_wait_ms();
        if (wait_ms == 0 || boundary_.is_in_flight()) return false;
        begun.set_covers(raw(pending.covers));
        begun.set_wait_ms(wait_ms);
    }

    send_response(clients_, pending.from, response);
    return true;
}

void SnapshotRequests::propose_boundary() {
    pb::Command command;
    command.mutable_request()->mutable_take_snapshot();
    const EntryHeader entry = replica_.propose(context_, command);
    boundary_.record(entry);
    proposed_ = true;
    context_.log(LogLevel::info, "snapshot_requested")("index", entry.index);
}

/// Describes the newest snapshot, and lists one page of its archives, or of its kept files if `request` asks for those.
void SnapshotRequests::fill(pb::Snapshots& snapshots, const pb::SnapshotsRequest& request) const {
    snapshots.set_name(context_.dir.identity.name);
    snapshots.set_last_error(snapshotter_.last_error());
    snapshots.set_written_bytes(context_.counters.archived_bytes + context_.counters.kept_bytes_written);
    const LogPoint begin = reader_.base();
    snapshots.set_first_lsn(raw(begin.lsn_next));

    const auto& newest = files_.current();
    if (!newest) return;
    snapshots.set_index(raw(newest->at.index));
    snapshots.set_lsn(raw(newest->at.lsn_next) - 1);
    snapshots.set_state_bytes(newest->state.bytes);
    snapshots.set_finished_round(newest->cleaning.finished);
    snapshots.set_kept_digest(newest->cleaning.digest);
    snapshots.set_kept_files(newest->kept.size());
    snapshots.set_kept_file_bytes(newest->kept_file_bytes);

    const auto& archives = request.kept() ? newest->kept : newest->archives;
    const Index from{request.from()};
    auto next = std::ranges::partition_point(archives, [from](const auto& archive) { return archive.last() < from; });
    for (size_t count = 0; count < kArchivesPerResponse && next != archives.end(); ++count, ++next) {
        const snapshot::ArchiveInfo& archive = *next;
        pb::Archive& to = *snapshots.add_archives();
        to.set_first(raw(archive.first()));
        to.set_last(raw(archive.last()));
        to.set_lsn_first(raw(archive.before.lsn_next));
        to.set_lsn_next(raw(archive.end.lsn_next));
        to.set_bytes(archive.content_bytes);
        to.set_file_bytes(archive.file_bytes);
        to.set_hash(snapshot::to_hex(archive.hash));
    }
}

}  // namespace raftd::daemon
