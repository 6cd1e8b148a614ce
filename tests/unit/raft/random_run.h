// A deterministic, seeded random run over a cluster of cores. The run loses, duplicates and reorders
// messages, crashes members with unsynced writes, partitions links, transfers leadership, takes snapshots and
// makes arbitrary membership changes, during which removed members keep running. Invariants are checked after
// every step. Finally, all faults are healed and the members must converge. Failures throw Violation.
#pragma once

#include "base/random.h"
#include "raft/quorum.h"
#include "raft/text.h"
#include "tests/support/raft_cluster.h"

namespace raftd::raft::test {

struct Knobs {
    size_t members = 3, learners = 0;
    double loss = 0.05, duplicate = 0.1, reorder = 0.2, crash = 0.002, partition = 0.004, pre_vote_off = 0;
    bool snapshots = false, changes = false, priorities = false;
};

inline Knobs random_knobs(Random& random) {
    Knobs knobs;
    knobs.members = random.chance(0.5) ? 3 : random.between(1, 5);
    knobs.learners = random.chance(0.2) ? 1 : 0;
    knobs.loss = random.chance(0.5) ? 0 : 0.2 * random.chance(0.5) + 0.02;
    knobs.duplicate = random.chance(0.5) ? 0 : 0.2;
    knobs.reorder = random.chance(0.5) ? 0 : 0.4;
    knobs.crash = random.chance(0.3) ? 0 : 0.004;
    knobs.partition = random.chance(0.4) ? 0 : 0.01;
    knobs.pre_vote_off = random.chance(0.2) ? 0.5 : 0;
    knobs.snapshots = random.chance(0.4);
    knobs.changes = random.chance(0.6);
    knobs.priorities = random.chance(0.2);
    return knobs;
}

class RandomRun {
public:
    explicit RandomRun(uint64_t seed)
        : random_(seed),
          knobs_(random_knobs(random_)),
          cluster_(members(), options(), seed, knobs_.changes ? kSpares : 0) {
        const auto ids = cluster_.ids();
        for (size_t at = 0; at < ids.size(); ++at) {
            cluster_.member(ids[at]).options.pre_vote = !random_.chance(knobs_.pre_vote_off);
            if (at < knobs_.members + knobs_.learners) start(ids[at]);
        }
    }
    uint64_t changes() const { return cluster_.changes_committed; }
    /// Returns the status of every member, one per line.
    std::string describe() {
        std::string out;
        for (NodeId id : cluster_.ids()) {
            const auto& core = cluster_.member(id).core;
            out += to_text(id) + " " + (core ? to_text(core->status()) : "down") + "\n";
        }
        return out;
    }

    void run(size_t steps) {
        for (size_t step = 0; step < steps; ++step) {
            random_step();
            if (step % 200 == 0) cluster_.check_log_matching();
        }
        heal();
    }

private:
    std::vector<Member> members() {
        std::vector<Member> out;
        for (uint64_t id = 1; id <= knobs_.members + knobs_.learners; ++id)
            out.push_back({NodeId{id}, id > knobs_.members, false, priority()});
        return out;
    }
    static Options options() {
        Options options;
        options.batch_bytes_max = 1000;
        options.in_flight_bytes_max = 4000;
        return options;
    }
    void start(NodeId id) {
        cluster_.start(id);
        started_.push_back(id);
    }
    /// Returns a random member among those that have been started at least once.
    NodeId random_member() { return started_[random_.below(started_.size())]; }
    void random_step() {
        const double roll = static_cast<double>(random_.below(1000)) / 1000;
        if (roll < 0.60) return deliver();
        if (roll < 0.75) return void(cluster_.persist(random_member(), random_.between(1, 3)));
        if (roll < 0.85) {
            const uint64_t step_max = random_.chance(0.1) ? 400 : 10;
            return cluster_.advance(cluster_.now + milliseconds(static_cast<int64_t>(random_.between(1, step_max))));
        }
        if (roll < 0.93) return propose();
        if (roll < 0.95) return read();
        if (roll < 0.975) return change();
        inject_fault();
    }
    void deliver() {
        std::vector<std::pair<NodeId, NodeId>> busy;
        for (NodeId from : started_)
            for (NodeId to : started_)
                if (!cluster_.link(from, to).empty()) busy.emplace_back(from, to);
        if (busy.empty()) return;
        const auto [from, to] = busy[random_.below(busy.size())];
        auto& packets = cluster_.link(from, to);
        if (random_.chance(knobs_.loss)) return cluster_.drop(from, to, 0);
        const size_t position = random_.chance(knobs_.reorder) ? random_.below(packets.size()) : 0;
        cluster_.deliver(from, to, position, random_.chance(knobs_.duplicate));
    }
    void propose() {
        const auto leader = random_.chance(0.9) ? cluster_.leader() : random_member();
        if (!leader) return;
        cluster_.propose(*leader, random_.between(1, 5), static_cast<uint32_t>(random_.between(97, 1500)));
        if (random_.chance(0.7)) cluster_.turn(*leader);
    }
    void read() {
        const NodeId id = random_member();
        if (!cluster_.member(id).core) return;
        cluster_.read(id, ReadId{++reads_});
        cluster_.turn(id);
    }
    uint8_t priority() { return static_cast<uint8_t>(knobs_.priorities ? random_.below(3) : 0); }
    /// Proposes a random membership change. Each member may be removed, demoted or promoted. New members join
    /// as learners, most of them marked for promotion. Occasionally the learners replace all voters.
    void change() {
        const auto leader = random_.chance(0.9) ? cluster_.leader() : random_member();
        if (!knobs_.changes || !leader || !cluster_.member(*leader).core) return;
        const Core& core = *cluster_.member(*leader).core;
        const bool replace_all = random_.chance(0.2);
        Configuration target;
        for (Member member : core.status().membership.members.current) {
            const bool was_learner = member.learner;
            if (replace_all ? !was_learner : random_.chance(0.15)) continue;
            if (replace_all || random_.chance(0.2)) member.learner = !was_learner;
            member.promote = member.learner && random_.chance(0.3);
            if (random_.chance(0.1)) member.priority = priority();
            target.current.push_back(member);
        }
        for (uint64_t to_add = random_.chance(0.5) ? random_.between(1, 3) : 0; to_add > 0; --to_add) {
            const NodeId id = core.max_member_id() + 1 + (target.current.empty() ? 0 : new_id_count(core, target));
            if (raw(id) > cluster_.ids().size() || target.current.size() >= 7) break;
            target.current.push_back({id, true, random_.chance(0.8), priority()});
            if (random_.chance(0.9) && !was_started(id)) start(id);  // the others stay down for now
        }
        if (!core.check_change(target)) cluster_.step(*leader, {}, {cluster_.now, ev::ProposeMembership{target}});
        cluster_.turn(*leader);
    }
    static uint64_t new_id_count(const Core& core, const Configuration& target) {
        return target.current.back().id > core.max_member_id() ? target.current.back().id - core.max_member_id() : 0;
    }
    bool was_started(NodeId id) const { return std::find(started_.begin(), started_.end(), id) != started_.end(); }
    void inject_fault() {
        const NodeId id = random_member(), other = random_member();
        TestNode& member = cluster_.member(id);
        if (!member.core) {
            if (random_.chance(0.5)) cluster_.start(id);
            return;
        }
        if (random_.chance(knobs_.crash * 25)) {
            cluster_.crash(id, random_.below(member.writes.size() + 1));
            return;
        }
        if (random_.chance(knobs_.partition * 25)) {
            cluster_.blocked_links.insert({id, other});
            if (random_.chance(0.5)) cluster_.blocked_links.insert({other, id});
        }
        if (random_.chance(0.3) && !cluster_.blocked_links.empty())
            cluster_.blocked_links.erase(cluster_.blocked_links.begin());
        if (random_.chance(0.1)) cluster_.step(id, {}, {cluster_.now, ev::TransferLeadership{other}});
        if (random_.chance(0.1)) cluster_.step(id, {}, {cluster_.now, ev::LinkChanged{other, false}});
        if (random_.chance(0.2)) cluster_.step(id, {}, {cluster_.now, ev::ReadersWaiting{random_.chance(0.5)}});
        if (random_.chance(0.1)) cluster_.step(id, {}, {cluster_.now, ev::Receiving{NodeId{random_.between(1, 5)}}});
        if (random_.chance(0.1)) cluster_.step(id, {}, {cluster_.now, ev::PeerHealth{other, random_.chance(0.7)}});
        if (knobs_.snapshots && random_.chance(0.2)) cluster_.take_snapshot(id);
        cluster_.turn(id);
    }
    void heal() {
        cluster_.blocked_links.clear();
        for (NodeId id : cluster_.ids()) {
            if (!was_started(id)) start(id);
            if (!cluster_.member(id).core) cluster_.start(id);
            for (NodeId peer : cluster_.ids()) cluster_.step(id, {}, {cluster_.now, ev::PeerHealth{peer, true}});
            cluster_.turn(id);
        }
        cluster_.settle(seconds(10));
        require(cluster_.leader().has_value(), "no leader 10 election timeouts after healing");
        if (knobs_.priorities) cluster_.settle(seconds(15));
        const NodeId leader = cluster_.leader().value();
        require(cluster_.propose(leader, 3, 200), "the leader rejected a proposal");
        cluster_.turn(leader);
        cluster_.settle(seconds(2));
        cluster_.check_log_matching();
        check_agreement(cluster_.member(leader));
        const Term term = cluster_.member(leader).core->term();
        cluster_.settle(seconds(20));
        require(cluster_.member(leader).core->term() == term, "an election occurred without a fault");
    }
    void check_agreement(const TestNode& first) {
        require(first.core->role() == Role::leader, "a healthy leader was deposed");
        const Status view = first.core->status();
        const Configuration& members = view.membership.members;
        require(!members.is_joint(), "the cluster is stuck in a joint configuration");
        require(is_voter(members, first.id), "the leader is not a voter");
        for (const Member& member : members.current) require(!member.promote, "a caught-up learner was not promoted");
        for (NodeId id : cluster_.ids()) {
            const TestNode& member = cluster_.member(id);
            require(member.reads_pending.empty(), "a read never completed");
            require(!member.diverged, "a member reported divergence");
            if (!is_member(members, id)) continue;  // no longer receives entries
            require(member.core->last() == first.core->last(), "a member's log did not catch up");
            require(member.core->commit() == first.core->last(), "a member's commit index did not catch up");
        }
    }
    static void require(bool condition, const char* message) {
        if (!condition) throw Violation(message);
    }

    static constexpr size_t kSpares = 10;
    Random random_;
    Knobs knobs_;
    Cluster cluster_;
    std::vector<NodeId> started_;
    uint64_t reads_ = 0;
};

}  // namespace raftd::raft::test
