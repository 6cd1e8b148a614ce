// The history of a cluster: leaders, commits and faults. The simulator fills it in from the Raft cores that
// it runs (sim/history/history.h), and page.h renders it.
#pragma once

#include <cstdint>
#include <deque>
#include <string>
#include <vector>

#include "raftd/instant.h"
#include "raftd/types.h"

namespace raftd::view {

/// The recorded history of a simulated run. Nodes are numbered from 1.
struct Timeline {
    /// The type of an event. The order must match kKinds in page.html.
    enum class Kind : uint8_t {
        started,           // a member's process started or restarted
        exited,            // a process exited or was killed
        paused,            // a process was suspended, as by SIGSTOP or heavy swapping
        resumed,           // a paused process continued
        pre_vote_started,  // a follower timed out and started a pre-vote
        election_started,  // a candidate requested votes in a new term
        elected,           // a candidate became leader
        stepped_down,      // a leader lost leadership but is still running
        log_truncated,     // a member discarded uncommitted entries
        snapshot,          // a member installed a snapshot
        config_changed,    // a configuration was appended or committed
        link_changed,      // network links were partitioned or healed
        fault,             // any other fault on a member
        read,
        note,        // a scenario's comment, or a minor event
        run_failed,  // the simulated run failed at this point
    };

    /// An entry in the page's event list.
    struct Event {
        Instant at{};
        Kind kind{};
        uint32_t node = 0;  // 0 if the event concerns no particular member
        uint64_t term = 0;
        std::string text;             // human-readable description
        std::string cause{};          // empty if unknown
        std::string raw{};            // the trace line (raft/text.h)
        std::string scenario_line{};  // the equivalent scenario command (tests/simulated/scenarios/raft/README.md)
    };
    /// A member's Raft role, extended with states that Raft does not model, such as `down` and `paused`.
    enum class Role : uint8_t { down, paused, non_member, learner, follower, pre_candidate, candidate, leader };
    /// A member's role and term from time `at` until its next MemberState.
    struct MemberState {
        Instant at{};
        uint32_t node = 0;
        Role role{};
        uint64_t term = 0;
        uint32_t leader = 0;  // the leader known to this member, or 0
        bool operator==(const MemberState&) const = default;
    };
    /// A member's last, durable and commit indexes from time `at` onward.
    struct LogExtent {
        Instant at{};
        uint32_t node = 0;
        uint64_t last = 0, durable = 0, commit = 0;
    };
    /// The terms of the entries in a member's log from time `at` onward.
    struct LogTerms {
        Instant at{};
        uint32_t node = 0;
        uint64_t base = 0;
        std::vector<TermRun> runs;
    };
    /// Records that a leader advanced its commit index, committing the entries in (previous, last].
    struct Commit {
        Instant at{};
        uint32_t leader = 0;
        uint64_t previous = 0, last = 0;
        uint64_t records = 0;       // total number of records up to `last`; 0 if unknown
        uint64_t replica_mask = 0;  // bit n is set if member n has the entries on disk
        uint32_t voters = 0;
    };
    /// A fault that lasts for an interval: a broken link from `node` to `peer`, or a problem on `node` alone
    /// if `peer` is 0.
    struct Fault {
        Instant from{}, until = kNever;
        uint32_t node = 0, peer = 0;
        std::string text{};
    };
    /// A Raft message between two members.
    struct Message {
        Instant sent_at{}, received_at = kNever;  // kNever if the message was lost or is in flight
        uint32_t from = 0, to = 0;
        std::string text;  // in the format of raft/text.h
    };
    enum class Outcome : uint8_t { pending, committed, refused, unknown };
    /// A client's append of `count` records, from submission until the client learned the outcome.
    struct Append {
        Instant from{}, until = kNever;
        uint32_t client = 0, count = 0;
        Outcome outcome{};
        uint64_t first_lsn = 0;  // set once the append is committed
    };
    /// A line of a scenario file that starts executing at time `at`.
    struct Command {
        Instant at{};
        uint32_t line = 0;
        std::string text;
    };

    /// Each list is sorted by time, except possibly `faults`. A list stays empty if the source has no such
    /// data, and the page omits it.
    std::deque<Event> events;
    std::deque<MemberState> member_states;
    std::deque<LogExtent> extents;
    std::deque<LogTerms> terms;
    std::deque<Commit> commits;
    std::deque<Fault> faults;
    std::deque<Message> messages;
    std::deque<Append> appends;
    std::deque<Command> commands;
    std::vector<std::string> names;  // names[0] is the name of node 1
    /// True for scenarios, which have no clock. Each step then counts as one millisecond.
    bool uses_step_time = false;
    std::string genesis;            // the initial configuration
    Instant end{};                  // the end of the observed period
    uint64_t dropped_messages = 0;  // the number of old messages that were discarded
};

}  // namespace raftd::view
