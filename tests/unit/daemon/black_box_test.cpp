#include "daemon/log/black_box.h"

#include <gtest/gtest.h>

#include "base/check.h"

#include "daemon/log/replica.h"
#include "raft/recording.h"

namespace raftd::daemon {
namespace {

// A member that is alone: it elects itself, and every write is durable at once.
class LoneReplica {
public:
    LoneReplica() : replica_(make_core(), LogPoint{}, ConfigHistory({ClusterConfig{}}), 4096, true) {}

    void run(int steps) {
        raft::Output output;
        for (int i = 0; i < steps; ++i) {
            now_ = now_ + milliseconds(20);
            replica_.step(now_, raft::ev::Tick{});
            replica_.collect(output);
            if (output.proposal) {
                EntryHeader draft = make_batch_header(0, {});
                draft.kind = output.proposal->kind;
                replica_.propose(now_, draft, {}, LogTime{1});
            } else if (replica_.core().accepts_proposals() && i % 3 == 0) {
                std::array<std::byte, 4> body{};
                replica_.propose(now_, make_batch_header(1, body), body, LogTime{1});
            }
            if (output.write) replica_.step(now_, raft::ev::Durable{output.write->id});
        }
    }
    Replica& replica() { return replica_; }
    Instant now() const { return now_; }

private:
    static raft::Core make_core() {
        static const std::vector<ConfigEntry> configs{{Index{0}, Configuration{{{NodeId{1}}}, {}, false}}};
        raft::RecoveredState restart{
            .hard = {}, .base = {}, .runs = {}, .last = {}, .configs = configs, .health = {}, .boot = 1};
        return {raft::Options{}, NodeId{1}, restart, 7, Instant{0}};
    }
    Replica replica_;
    Instant now_{0};
};

TEST(BlackBox, ReplaysToTheSameState) {
    LoneReplica node;
    node.run(3000);
    ASSERT_GT(node.replica().core().commit(), Index{100});
    std::vector<std::string> lines;
    auto replayed =
        replay(node.replica().black_box().bytes(), [&](const std::string& line) { lines.push_back(line); });
    ASSERT_TRUE(replayed) << replayed.error().message;
    EXPECT_GT(lines.size(), 1000u);
    EXPECT_GE(*replayed, lines.size());
}

// Without a bound the box would eat the memory of a member that runs for months.
TEST(BlackBox, KeepsABoundedPartAndStillReplays) {
    LoneReplica node;
    node.run(60'000);
    std::vector<std::byte> box = node.replica().black_box().bytes();
    EXPECT_LT(box.size(), 32u << 20);
    auto replayed = replay(box, [](const std::string&) {});
    ASSERT_TRUE(replayed) << replayed.error().message;
    EXPECT_LE(*replayed, 3 * 8192u);
}

// Few events can be large ones: a leader proposes thousands of entries at once.
TEST(BlackBox, IsBoundedInBytesToo) {
    LoneReplica node;
    BlackBox box(true);
    const std::vector<raft::EntryMeta> entries(10'000, {{Term{1}, Index{1}}, 96, nullptr});
    const raft::Event event{node.now(), raft::ev::Propose{entries}};
    const size_t event_bytes = raft::encode_event(event).size();
    for (size_t total_bytes = 0; total_bytes < 18u << 20; total_bytes += event_bytes)
        box.record_step(node.replica().core(), event);
    EXPECT_LT(box.bytes().size(), 17u << 20);
}

// A check may fail before the first event, and then there is nothing to replay.
TEST(BlackBox, IsEmptyWhenItIsOffOrHasSeenNothing) {
    for (const bool on : {false, true}) EXPECT_TRUE(BlackBox(on).bytes().empty());
}

TEST(BlackBox, ADamagedEventIsRefused) {
    LoneReplica node;
    node.replica().step(node.now(), raft::ev::Tick{});
    std::vector<std::byte> box = node.replica().black_box().bytes();
    box.back() ^= std::byte{1};
    const auto replayed = replay(box, [](const std::string&) {});
    ASSERT_FALSE(replayed);
    EXPECT_EQ(replayed.error().message, "the black box holds an event that can't be read");
}

Replica* failing_replica = nullptr;
void replay_on_check_failure(std::string_view) {
    set_check_hook(nullptr);  // the check fails once more in the replay, and ends the process there
    auto replayed = replay(failing_replica->black_box().bytes(), [](const std::string&) {});
    std::fprintf(stderr, "the replay ended without a failure: %d\n", replayed.has_value());
}
void trigger_check_failure() {
    LoneReplica node;
    node.run(500);
    failing_replica = &node.replica();
    set_check_hook(replay_on_check_failure);
    raft::EntryMeta invalid{{Term{1}, Index{1}}, 96, nullptr};
    node.replica().step(node.now(), raft::ev::Propose{{&invalid, 1}});
}

// The point of it: what failed once fails again, in the same check.
TEST(BlackBoxDeathTest, AFailedCheckFailsAgainInTheReplay) {
    EXPECT_DEATH(trigger_check_failure(), "^[^\n]*check failed: raw.entry.id.index.[^\n]*\n$");
}

TEST(BlackBox, DamagedOnesAreRefused) {
    LoneReplica node;
    node.run(200);
    std::vector<std::byte> box = node.replica().black_box().bytes();
    for (size_t length = 0; length < box.size(); length += 1 + length / 50) {
        auto truncated = replay(ByteView(box).first(length), [](const std::string&) {});
        EXPECT_TRUE(!truncated || length > 16);  // cut between two events: a shorter box
    }
    box[20] ^= std::byte{1};
    EXPECT_FALSE(replay(box, [](const std::string&) {}));
    EXPECT_FALSE(replay(as_bytes("no black box"), [](const std::string&) {}));
}

}  // namespace
}  // namespace raftd::daemon
