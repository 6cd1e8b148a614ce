// One core, member 1, whose peers and disk the test plays event by event. For what a scenario can't say:
// several events in one turn, and events that the cluster of tests/support/raft_cluster.h never makes.
#pragma once

#include <gtest/gtest.h>

#include "raft/core.h"
#include "raft/quorum.h"

namespace raftd::raft::test {

inline Membership members_named(std::initializer_list<uint64_t> voters,
                                std::initializer_list<uint64_t> learners = {}) {
    Membership made;
    for (uint64_t id : voters) made.now.push_back({NodeId{id}});
    for (uint64_t id : learners) made.now.push_back({NodeId{id}, true});
    std::ranges::sort(made.now, {}, &Member::id);
    return made;
}

/// What the core finds at its start.
struct CoreStart {
    Membership members = members_named({1, 2, 3});
    Options options{};
    Term term{1};
    EntryId base{};
    std::vector<TermRun> runs{};
    Index last{};
    Health health{};
    Index commit{};
};

struct OneCore {
    explicit OneCore(const CoreStart& start = {}) : core(started(start)) { core.check_invariants(true); }

    Core::Taken step(decltype(Event::what) what) { return core.step({now, std::move(what)}); }
    Core::Taken from(uint64_t id, const msg::Any& message, std::span<const EntryMeta> entries = {}) {
        return step(ev::Message{NodeId{id}, message, entries});
    }
    /// This follower has the whole log.
    void acknowledges(uint64_t id) { from(id, msg::AppendOk{core.term(), core.last(), 1, false}); }
    Core::Taken propose(const Membership* members = nullptr) {
        const EntryMeta entry{core.next_id(), 100, members};
        return step(ev::Propose{{&entry, 1}});
    }
    /// Collects, and proposes what the core wants. `output` is that of the last round.
    void turn() {
        for (;;) {
            core.collect(output);
            if (output.write) written = output.write->id;
            if (!output.want) return;
            propose(output.want->kind == EntryKind::membership ? &output.want->membership : nullptr);
        }
    }
    void turn_and_sync() {
        turn();
        step(ev::Durable{written});
    }
    void tick_after(Duration wait) {
        now = now + wait;
        step(ev::Tick{});
    }
    /// Wins the next term. Its no-op is durable here, and no follower has answered yet.
    void lead() {
        tick_after(seconds(1));
        for (const bool pre : {true, false}) {
            const msg::VoteOk granted{core.term() + (pre ? 1 : 0), true, pre, {}};
            for (NodeId id : voters_of(core.view().membership.members)) from(raw(id), granted);
            turn_and_sync();
        }
        EXPECT_EQ(core.role(), Role::leader);
    }
    /// The messages of one kind that `output` has for a member.
    template <class Message>
    std::vector<Message> sent_to(uint64_t id) const {
        std::vector<Message> found;
        for (const Send& send : output.send)
            if (send.to == NodeId{id} && std::holds_alternative<Message>(send.message))
                found.push_back(std::get<Message>(send.message));
        return found;
    }

    Instant now{1};
    Core core;
    Output output;
    WriteId written{};

private:
    static Core started(const CoreStart& start) {
        const ConfigAt genesis{Index{}, start.members};
        const Restart restart{.hard = {start.term, NodeId{}},
                              .base = start.base,
                              .runs = start.runs,
                              .last = start.last,
                              .configs = {&genesis, 1},
                              .health = start.health,
                              .boot = 1,
                              .commit = start.commit};
        return Core(start.options, NodeId{1}, restart, 7, Instant{1});
    }
};

}  // namespace raftd::raft::test
