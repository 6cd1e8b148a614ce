// A Stage with short ways to see what its member says and whom it dials, and to hold up one of its jobs.
#pragma once

#include <gtest/gtest.h>

#include <algorithm>

#include "tests/support/stage.h"

namespace raftd::sim {

struct WatchedStage : Stage {
    using Stage::Stage;

    bool leads() const { return node().core().role() == raft::Role::leader; }
    bool has_alarm(const std::string& beginning) const {
        return node().dump().find("alarm=" + beginning) != std::string::npos;
    }
    uint64_t counter(const std::string& name) const {
        const std::string text = node().dump();
        return std::stoull(text.substr(text.find(name + "=") + name.size() + 1));
    }
    /// How many of its events begin like this.
    int events(const std::string& beginning) {
        pb::Request request;
        request.mutable_events();
        const pb::Answer answer = asked(request);
        int count = 0;
        for (const pb::MemberEvent& event : answer.events().events())
            count += event.line().starts_with(beginning);
        return count;
    }
    static bool got(const Peer& peer, proto::FrameType type) {
        return std::ranges::count(peer.got, type) != 0;
    }
    bool has_file(const std::string& path) const { return std::ranges::count(storage.paths(), path) != 0; }

    void append_records(int count, const std::string& record = "record") {
        for (int i = 0; i < count; ++i)
            ASSERT_EQ(appended(Draft::of({record})).code, proto::AppendCode::committed);
    }
    /// Of all that is in the log; waits until it is in force.
    void take_snapshot() {
        pb::Request take;
        take.mutable_take_snapshot();
        const Index last = node().core().last();
        ASSERT_TRUE(asked(take).has_snapshot_begun());
        ASSERT_TRUE(
            until([&] { return node().snapshot() != nullptr && node().snapshot()->at.index > last; }));
    }
    /// Waits until the member dials this address once more.
    io::ConnId next_dial(const std::string& address) {
        const auto found = [&] { return std::ranges::find(dialed, address, &Dialed::address); };
        std::erase_if(dialed, [&](const Dialed& old) { return closed.contains(old.conn); });
        EXPECT_TRUE(until([&] { return found() != dialed.end(); })) << address;
        if (found() == dialed.end()) return io::kNoConn;
        const io::ConnId conn = found()->conn;
        dialed.erase(found());
        return conn;
    }

    /// The next job that opens a file with this in its path stands still there while `meanwhile` runs, as a
    /// thread may. The member and its other jobs go on. With an `error`, the job can't open the file then.
    /// Requires: ENOENT if the file is removed meanwhile, since the disk has looked it up before.
    void before_opening(std::string part, std::function<void()> meanwhile, int error = 0) {
        held_up_ = HeldUp{std::move(part), std::move(meanwhile), error};
        if (storage.fault) return;  // it may be running
        storage.fault = [this](uint64_t, const DiskCall& call) {
            if (!held_up_ || call.op != DiskOp::open || call.makes ||
                call.path.find(held_up_->part) == std::string_view::npos)
                return Verdict{};
            const HeldUp job = *std::exchange(held_up_, std::nullopt);
            job.meanwhile();
            return Verdict{job.error};
        };
    }
    bool was_opened() const { return !held_up_; }

private:
    struct HeldUp {
        std::string part;
        std::function<void()> meanwhile;
        int error;
    };
    std::optional<HeldUp> held_up_;
};

}  // namespace raftd::sim
