// The faults that affect a member's disk or occur at one of its disk calls.
#include <cerrno>

#include "sim/actors/faults.h"
#include "wal/format.h"

namespace raftd::sim {

/// The stored replicated state is a cache: whatever happens to it, the member gets the state again.
void Faults::spoil_store(uint32_t member) {
    reached_.hit(Reach::store_spoiled);
    SimStoreDisk& store = cluster_.store(member);
    switch (random_.below(5)) {
        case 4: note("store_read_only", member), store.fail_at(1, true); break;
        case 0: note("store_deleted", member), store.delete_all(); break;
        case 1: note("store_old", member), store.roll_back(1 + random_.below(8)); break;
        case 2: note("store_rot", member), store.damage(); break;
        default: {
            uint32_t other = any_member();
            if (other == member) break;
            note("store_foreign", member);
            store.copy_from(cluster_.store(other));
        }
    }
}

/// The power goes at one of the next calls of this member's disk.
void Faults::plant_bomb(uint32_t member) {
    SimStorage& storage = cluster_.storage(member);
    uint64_t at = storage.calls() + 1 + random_.below(random_.chance(0.5) ? 12 : 200);
    storage.fault = [at](uint64_t number, const DiskCall&) { return Verdict{0, number >= at}; };
}

/// Kills the process at one of its next disk calls, most of which belong to background jobs. The most
/// dangerous moment is between a rename and the sync of its directory.
void Faults::plant_kill(uint32_t member) {
    const bool is_at_sync = random_.chance(0.6);
    cluster_.storage(member).fault = [is_at_sync, left = random_.below(is_at_sync ? 6 : 200)](
                                         uint64_t, const DiskCall& call) mutable {
        if (is_at_sync && (call.op != DiskOp::sync_dir || !call.path.ends_with("/snapshot")))
            return Verdict{};
        return Verdict{.kill = left-- == 0};
    };
}

/// The preallocated next segment holds no data, so an unreadable sector in it must not prevent a start.
void Faults::break_spare_segment(uint32_t member) {
    SimStorage& storage = cluster_.storage(member);
    const std::string path = storage.paths().back();
    if (!path.ends_with(".wal") || storage.size_of(path) < wal::kFirstGroupAt) return;
    if (!wal::all_zero(ByteView(storage.visible_bytes(path)).first(wal::kBlockBytes))) return;
    note("spare_unreadable", member);
    storage.make_unreadable(path, random_.below(storage.size_of(path)), 1);
}

void Faults::hit_disk() {
    uint32_t member = any_member();
    DiskModel& model = cluster_.disk(member);
    SimStorage& storage = cluster_.storage(member);
    if (random_.chance(0.2)) return fail_calls(member);
    switch (random_.below(5)) {
        case 0:
            note("disk_slow", member);
            model.sync = milliseconds(static_cast<int64_t>(random_.between(1, 150)));
            break;
        case 1:
            model.hung_until = kernel_.now() + some_time();
            note("disk_hung", member);
            reached_.hit(Reach::disk_hung);
            return;
        case 2:
            note("disk_full", member);
            reached_.hit(Reach::disk_full);
            storage.set_room(random_.below(96u << 10));
            break;
        case 3:
            note("sync_fails", member);
            cluster_.expect_sync_failure(member);
            storage.fault = [op = random_.chance(0.5) ? DiskOp::sync : DiskOp::sync_dir, done = false](
                                uint64_t, const DiskCall& call) mutable {
                if (done || call.op != op) return Verdict{};
                done = true;
                return Verdict{EIO};
            };
            break;
        default:
            note("disk_tail", member);
            model.tail = 0.3;
            model.tail_max = milliseconds(static_cast<int64_t>(random_.between(10, 800)));
    }
    kernel_.schedule_in(some_time(), actor_, relieve, member);
}

/// Those that write one kind of file, once or until it is relieved; all the rest of the disk is well. What
/// can't be removed stays until the next start, so removing works.
void Faults::fail_calls(uint32_t member) {
    static constexpr std::string_view kFiles[] = {"/boots", "/wal/", "/state-", "/manifest-", "/snapshot/"};
    const std::string_view which = kFiles[random_.below(std::size(kFiles))];
    const bool once = random_.chance(0.5);
    SimStorage& storage = cluster_.storage(member);
    note("calls_fail", member);
    cluster_.expect_sync_failure(member);
    storage.set_room(1u << 30);  // until that is taken back
    storage.fault = [=, this, &storage, life = cluster_.life(member), done = false](
                        uint64_t, const DiskCall& call) mutable {
        const bool writes =
            call.makes || call.op == DiskOp::write || call.op == DiskOp::fill || call.op == DiskOp::rename;
        if (done || !writes || !storage.limited() || cluster_.life(member) != life ||
            call.path.find(which) == std::string_view::npos)
            return Verdict{};
        done = once;
        return Verdict{EIO};
    };
    kernel_.schedule_in(some_time(), actor_, relieve, member);
}

void Faults::relieve_disk(uint32_t member) {
    if (history_ != nullptr) history_->disk_is_good(kernel_.now(), member);
    Instant hung = cluster_.disk(member).hung_until;
    cluster_.reset_disk(member);
    cluster_.disk(member).hung_until = hung;
}

}  // namespace raftd::sim
