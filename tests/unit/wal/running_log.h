// A long log in a running process, for tests that damage it there, and that hold up its jobs while something
// else happens.
#pragma once

#include "tests/support/group_locations.h"
#include "tests/support/wal_repair.h"
#include "wal/recovery.h"

namespace raftd::wal {

/// Changes a group's header so that its checksum is right all the same, as that of a block from another time
/// is.
inline void rewrite_group_header(sim::SimStorage& storage, const std::string& path, uint64_t offset,
                                 const std::function<void(GroupHeader&)>& change) {
    const std::vector<std::byte> bytes = storage.visible_bytes(path);
    SegmentHeader segment;
    GroupHeader group;
    std::memcpy(&segment, bytes.data(), sizeof segment);
    std::memcpy(&group, bytes.data() + offset, sizeof group);
    change(group);
    set_checksum(group, {segment.segment_id, segment.salt});
    storage.overwrite(path, offset, {reinterpret_cast<const std::byte*>(&group), sizeof group});
}

class RunningLog : public WalRig {
public:
    RunningLog() : WalRig(3) {
        make_long_log(*this);
        groups = group_locations(storage);
        EXPECT_TRUE(start_unchecked()) << failure_message();
        model.writes = {{model.acked, recovered.hard_state, {}, model.log()}};
        world->machine().log().level_max = static_cast<int>(LogLevel::error);
        world->machine().log().out = [this](std::string_view line) { errors += std::string(line) + "\n"; };
        world->on_event([this](io::Event& event) {
            const auto* done = std::get_if<io::Completed>(&event.payload);
            if (holds_jobs && done != nullptr && done->job) return held.push_back(std::move(event));
            on_event(event);
        });
        run_until_idle();
    }

    std::vector<GroupLocation> groups;
    std::string errors;       // that were logged
    bool holds_jobs = false;  // the log doesn't hear that a step of a job is done
    std::vector<io::Event> held;

    /// Calls the log, and lets all happen that follows.
    void run_and_settle(const std::function<void()>& call) {
        world->machine().run(call);
        run_until_idle();
    }
    void release() {
        holds_jobs = false;
        run_and_settle([this] {
            for (io::Event& event : std::exchange(held, {})) on_event(event);
        });
    }
    void scan(Index index) {
        run_and_settle([&] { wal->scan_for_corruption(index); });
    }
    void corrupt_group(const GroupLocation& location) {
        EXPECT_TRUE(storage.flip_bit(location.path, location.offset + 40, 1));
    }
    /// Requires: all other holes lie before it.
    Hole make_hole_at(const GroupLocation& location) {
        corrupt_group(location);
        scan(location.first);
        EXPECT_FALSE(wal->holes().empty());
        return wal->holes().empty() ? Hole{} : wal->holes().back();
    }
    void begin_repair(const Hole& hole) {
        run_and_settle([&] { wal->repair(hole, entries_of(*this, hole)); });
    }
    /// Of the repair that has ended; empty: there was none.
    std::string repair_failure() {
        const std::optional<RepairResult> done = wal->take_repair_result();
        return done ? done->error_message : "no repair has ended";
    }
    /// The last group of the segment with this number, from 0.
    const GroupLocation& last_group_of(int segment) const {
        size_t at = 0;
        while (groups.at(at + 1).path == groups[at].path || segment-- > 0) ++at;
        return groups[at];
    }
    void drop_upto(Index index) {
        run_and_settle([&] { wal->drop_below(options.base = model.at(raw(index))); });
    }
    void roll_over(uint64_t segments) {
        for (const uint64_t until = wal->counters().rolls + segments; wal->counters().rolls < until;)
            ASSERT_TRUE(run_until_durable(append(10, 3000)));
        run_until_idle();
    }
    bool has_file(const std::string& path) const { return std::ranges::count(storage.paths(), path) != 0; }
    /// All entries are there, also after a power cut.
    void expect_intact() {
        storage.fault_hook = nullptr;
        for (const std::string& path : storage.paths()) EXPECT_FALSE(path.ends_with(kRepairSuffix)) << path;
        check_content();
        crash();
        ASSERT_TRUE(start()) << failure_message();
        EXPECT_TRUE(wal->holes().empty());
    }
};

}  // namespace raftd::wal
