#include "daemon/requests/disk_admission.h"

#include <algorithm>

#include "proto/control.pb.h"
#include "raft/quorum.h"

namespace raftd::daemon {
namespace {

using proto::DiskUse;

/// Returns true if `command` would remove something from `state`, or release records that a hold keeps.
bool frees_space(const state::State& state, const pb::Request& command) {
    const state::CursorTable& cursors = state.retention().cursors();
    if (command.has_change_cursor()) {
        const pb::CursorChange& change = command.change_cursor();
        const state::Cursor* cursor = cursors.find(TopicId{change.topic()}, change.name());
        if (cursor == nullptr) return false;
        return change.op() == pb::CursorChange::REMOVE || (cursor->hold && Position{change.lsn()} > cursor->position);
    }

    if (command.has_commit_offsets()) {
        const pb::CommitOffsets& commit = command.commit_offsets();
        const auto removes_offset = [&](const pb::CommitOffsets::Cursor& change) {
            return change.lsn() == 0 && cursors.find(TopicId{change.topic()}, commit.name()) != nullptr;
        };
        return state.can_commit(commit) && std::ranges::all_of(commit.cursors(), removes_offset);
    }

    if (command.has_trim_topic()) {
        const std::optional<state::NamedTopic> topic = state.topics().describe(TopicId{command.trim_topic().topic()});
        return topic && Position{command.trim_topic().before()} > state::floor_of(*topic, state.trim_point()).position;
    }

    return command.has_delete_topics();  // the leader has dropped the topics that do not exist
}

/// Returns true if `command` moves a hold or takes it off its cursor, other than by the progress of its consumer.
bool overrides_hold(const state::State& state, const pb::Request& command) {
    const pb::CursorChange& change = command.change_cursor();
    const state::Cursor* cursor = state.retention().cursors().find(TopicId{change.topic()}, change.name());
    return cursor != nullptr && cursor->hold && change.op() == pb::CursorChange::SET;
}

/// Returns how far `command` may fill the disks. Others than administrators must prove that a command frees space, and
/// even then cannot have all of it, because a trim can free one record at a time.
DiskUse find_disk_use(const state::State& state, const pb::Request& command, bool is_from_administrator) {
    const DiskUse use = proto::properties_of(command).disk_use;
    if (use == DiskUse::growth) return use;
    if (is_from_administrator && (use == DiskUse::recovery || overrides_hold(state, command))) return DiskUse::recovery;
    return frees_space(state, command) ? DiskUse::cleanup : DiskUse::progress;
}

}  // namespace

std::optional<Error> DiskAdmission::check(const ClientConn& conn, const Requester& from, const pb::Request& command,
                                          uint64_t proposed_bytes) const {
    // A gateway that names no caller passes on the request of an unknown client, so it does not count as an
    // administrator.
    const bool is_administrator =
        conn.caller->permissions.admin && from.permissions().admin && !from.caller->is_gateway;
    const DiskUse use = find_disk_use(state_, command, is_administrator);

    // A command with which an operator recovers is never refused. Any other needs room on the leader and on a majority.
    if (use == DiskUse::recovery) return std::nullopt;
    if (disk_.capacity(use) <= proposed_bytes) return disk_.refusal();
    if (!is_majority_short_of(use)) return std::nullopt;
    return error(Errc::unavailable, Reason::disk_full, "too many members are low on disk space");
}

/// Returns true if every connected majority includes a follower that has no room for `use`.
bool DiskAdmission::is_majority_short_of(DiskUse use) const {
    bool is_any_short = false;
    const auto has_room = [&](NodeId id) -> uint64_t {
        if (id == context_.dir.identity.id) return 1;
        if (!peers_.is_connected(id)) return 0;
        const auto& trailer = peers_.trailer(id);
        const bool is_short = trailer && (trailer->flags & shortage_flag_of(use)) != 0;
        is_any_short |= is_short;
        return is_short ? 0 : 1;
    };

    // A majority that is missing only because of lost connections is not a problem of disk space.
    const bool has_majority = raft::quorum_value(replica_.config_history().active().membership, has_room) != 0;
    return !has_majority && is_any_short;
}

}  // namespace raftd::daemon
