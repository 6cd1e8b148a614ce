// The faults that affect a member's disk or occur at one of its disk calls.
#include <cerrno>

#include "sim/actors/fault_injector.h"
#include "wal/format.h"

namespace raftd::sim {

/// The stored replicated state is a cache: whatever happens to it, the member gets the state again.
void FaultInjector::inject_store_fault(uint32_t member) {
    coverage_.hit(CoveragePoint::store_spoiled);
    SimStoreDisk& store = cluster_.store(member);
    switch (random_.below(5)) {
        case 4: record("store_read_only", member), store.fail_at(1, true); break;
        case 0: record("store_deleted", member), store.delete_all(); break;
        case 1: record("store_old", member), store.roll_back(1 + random_.below(8)); break;
        case 2: record("store_rot", member), store.corrupt(); break;
        default: {
            uint32_t other = random_member();
            if (other == member) break;
            record("store_foreign", member);
            store.copy_from(cluster_.store(other));
        }
    }
}

/// The power goes at one of the next calls of this member's disk.
void FaultInjector::arm_power_loss(uint32_t member) {
    SimStorage& storage = cluster_.storage(member);
    uint64_t at = storage.call_count() + 1 + random_.below(random_.chance(0.5) ? 12 : 200);
    storage.fault_hook = [at](uint64_t number, const DiskCall&) { return DiskFault{0, number >= at}; };
}

/// Kills the process at one of its next disk calls, most of which belong to background jobs. The most
/// dangerous moment is between a rename and the sync of its directory.
void FaultInjector::arm_kill(uint32_t member) {
    const bool is_at_sync = random_.chance(0.6);
    cluster_.storage(member).fault_hook = [is_at_sync, left = random_.below(is_at_sync ? 6 : 200)](
                                              uint64_t, const DiskCall& call) mutable {
        if (is_at_sync && (call.op != DiskOp::sync_dir || !call.path.ends_with("/snapshot")))
            return DiskFault{};
        return DiskFault{.kill = left-- == 0};
    };
}

/// The preallocated next segment holds no data, so an unreadable sector in it must not prevent a start.
void FaultInjector::break_spare_segment(uint32_t member) {
    SimStorage& storage = cluster_.storage(member);
    const std::string path = storage.paths().back();
    if (!path.ends_with(".wal") || storage.size_of(path) < wal::kFirstGroupOffset) return;
    if (!wal::is_all_zero(ByteView(storage.visible_bytes(path)).first(wal::kBlockBytes))) return;
    record("spare_unreadable", member);
    storage.make_unreadable(path, random_.below(storage.size_of(path)), 1);
}

void FaultInjector::inject_disk_fault() {
    uint32_t member = random_member();
    DiskModel& model = cluster_.disk(member);
    SimStorage& storage = cluster_.storage(member);
    if (random_.chance(0.2)) return fail_file_writes(member);
    switch (random_.below(5)) {
        case 0:
            record("disk_slow", member);
            model.sync_latency = milliseconds(static_cast<int64_t>(random_.between(1, 150)));
            break;
        case 1:
            model.hung_until = kernel_.now() + random_duration();
            record("disk_hung", member);
            coverage_.hit(CoveragePoint::disk_hung);
            return;
        case 2:
            record("disk_full", member);
            coverage_.hit(CoveragePoint::disk_full);
            storage.set_free_bytes(random_.below(96u << 10));
            break;
        case 3:
            record("sync_fails", member);
            cluster_.expect_sync_failure(member);
            storage.fault_hook = [op = random_.chance(0.5) ? DiskOp::sync : DiskOp::sync_dir, done = false](
                                     uint64_t, const DiskCall& call) mutable {
                if (done || call.op != op) return DiskFault{};
                done = true;
                return DiskFault{EIO};
            };
            break;
        default:
            record("disk_tail", member);
            model.tail_chance = 0.3;
            model.tail_max = milliseconds(static_cast<int64_t>(random_.between(10, 800)));
    }
    kernel_.schedule_in(random_duration(), actor_, end_disk_fault, member);
}

/// Those that write one kind of file, once or until it is relieved; all the rest of the disk is well. What
/// can't be removed stays until the next start, so removing works.
void FaultInjector::fail_file_writes(uint32_t member) {
    static constexpr std::string_view kFiles[] = {"/boots", "/wal/", "/state-", "/manifest-", "/snapshot/"};
    const std::string_view pattern = kFiles[random_.below(std::size(kFiles))];
    const bool once = random_.chance(0.5);
    SimStorage& storage = cluster_.storage(member);
    record("calls_fail", member);
    cluster_.expect_sync_failure(member);
    storage.set_free_bytes(1u << 30);  // until that is taken back
    storage.fault_hook = [=, this, &storage, life = cluster_.start_count(member), done = false](
                             uint64_t, const DiskCall& call) mutable {
        const bool writes =
            call.creates || call.op == DiskOp::write || call.op == DiskOp::fill || call.op == DiskOp::rename;
        if (done || !writes || !storage.has_capacity_limit() || cluster_.start_count(member) != life ||
            call.path.find(pattern) == std::string_view::npos)
            return DiskFault{};
        done = once;
        return DiskFault{EIO};
    };
    kernel_.schedule_in(random_duration(), actor_, end_disk_fault, member);
}

void FaultInjector::clear_disk_fault(uint32_t member) {
    if (history_ != nullptr) history_->on_disk_healed(kernel_.now(), member);
    Instant hung = cluster_.disk(member).hung_until;
    cluster_.reset_disk(member);
    cluster_.disk(member).hung_until = hung;
}

}  // namespace raftd::sim
