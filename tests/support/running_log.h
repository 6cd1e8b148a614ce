// A long log in a running process, for tests that damage it there, and that hold up its jobs while something
// else happens.
#pragma once

#include "tests/support/group_places.h"
#include "tests/support/repair_rig.h"
#include "wal/recovery.h"

namespace raftd::wal {

/// Changes a group's header so that its checksum is right all the same, as that of a block from another time
/// is.
inline void sign_group_again(sim::SimStorage& storage, const std::string& path, uint64_t offset,
                             const std::function<void(GroupHeader&)>& change) {
    const std::vector<std::byte> bytes = storage.visible_bytes(path);
    SegmentHeader segment;
    GroupHeader group;
    std::memcpy(&segment, bytes.data(), sizeof segment);
    std::memcpy(&group, bytes.data() + offset, sizeof group);
    change(group);
    sign(group, {segment.segment_id, segment.salt});
    storage.overwrite(path, offset, {reinterpret_cast<const std::byte*>(&group), sizeof group});
}

class RunningLog : public WalRig {
public:
    RunningLog() : WalRig(3) {
        make_long_log(*this);
        places = group_places(storage);
        EXPECT_TRUE(start_unchecked()) << why();
        model.asked = {{model.acked, found.hard, {}, model.log()}};
        world->machine().log().level_max = static_cast<int>(LogLevel::error);
        world->machine().log().out = [this](std::string_view line) { errors += std::string(line) + "\n"; };
        world->on_event([this](io::Event& event) {
            const auto* done = std::get_if<io::Completed>(&event.what);
            if (holding && done != nullptr && done->job) return held.push_back(std::move(event));
            take(event);
        });
        until_quiet();
    }

    std::vector<GroupPlace> places;
    std::string errors;    // that were logged
    bool holding = false;  // the log doesn't hear that a step of a job is done
    std::vector<io::Event> held;

    /// Calls the log, and lets all happen that follows.
    void does(const std::function<void()>& call) {
        world->machine().run(call);
        until_quiet();
    }
    void release() {
        holding = false;
        does([this] {
            for (io::Event& event : std::exchange(held, {})) take(event);
        });
    }
    void scan(Index index) {
        does([&] { wal->scan_damage(index); });
    }
    void rot(const GroupPlace& place) { EXPECT_TRUE(storage.flip_bit(place.path, place.offset + 40, 1)); }
    /// Requires: all other holes lie before it.
    Hole hole_at(const GroupPlace& place) {
        rot(place);
        scan(place.first);
        EXPECT_FALSE(wal->holes().empty());
        return wal->holes().empty() ? Hole{} : wal->holes().back();
    }
    void begin_repair(const Hole& hole) {
        does([&] { wal->repair(hole, entries_of(*this, hole)); });
    }
    /// Of the repair that has ended; empty: there was none.
    std::string failure() {
        const std::optional<Repaired> done = wal->take_repaired_hole();
        return done ? done->failure : "no repair has ended";
    }
    /// The last group of the segment with this number, from 0.
    const GroupPlace& last_of(int segment) const {
        size_t at = 0;
        while (places.at(at + 1).path == places[at].path || segment-- > 0) ++at;
        return places[at];
    }
    void drop_upto(Index index) {
        does([&] { wal->drop_below(options.base = model.at(raw(index))); });
    }
    void roll_over(uint64_t segments) {
        for (const uint64_t until = wal->counters().rolls + segments; wal->counters().rolls < until;)
            ASSERT_TRUE(until_durable(append(10, 3000)));
        until_quiet();
    }
    bool has(const std::string& path) const { return std::ranges::count(storage.paths(), path) != 0; }
    /// All entries are there, also after a power cut.
    void expect_whole() {
        storage.fault = nullptr;
        for (const std::string& path : storage.paths()) EXPECT_FALSE(path.ends_with(kRepairSuffix)) << path;
        check_content();
        crash();
        ASSERT_TRUE(start()) << why();
        EXPECT_TRUE(wal->holes().empty());
    }
};

}  // namespace raftd::wal
