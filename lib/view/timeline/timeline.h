// What happened in a cluster, as data: who led, what was committed, what went wrong. The simulator fills it
// in from the cores that it runs (sim/history/history.h), incident.h from the events of real members, which
// know less. page.h draws it.
#pragma once

#include <cstdint>
#include <deque>
#include <string>
#include <vector>

#include "base/instant.h"
#include "base/types.h"

namespace raftd::view {

struct Timeline {
    enum class Kind : uint8_t {
        started,           // a member's process, or a process again
        exited,            // killed, or by itself
        paused,            // stands still, as a stopped process or a swapped-out machine does
        resumed,           // after a pause
        pre_vote_started,  // a follower hears no leader, and asks whether it would be elected
        election_started,  // for votes, in a new term
        elected,           // has won the term
        stepped_down,      // leads no more, and is still up
        log_truncated,     // cuts entries off its log, which were never committed
        snapshot,          // gets a snapshot in place of entries
        config_changed,    // a configuration is appended, or committed
        link_changed,      // links are cut or healed
        fault,             // anything else that is done to a member
        read,
        note,        // a word of the scenario to its reader, or what a member did in passing
        run_failed,  // the run, here
    };
    static constexpr size_t kKindCount = static_cast<size_t>(Kind::run_failed) + 1;

    struct Event {
        Instant at{};
        Kind kind{};
        uint32_t node = 0;  // a member; 0: nobody in particular
        uint64_t term = 0;
        std::string text;             // in plain words
        std::string cause{};          // what brought it about, if that is known
        std::string raw{};            // in the words of raft/text.h, or of a log
        std::string scenario_line{};  // of a scenario, which does the same (tests/scenarios/raft/README.md)
    };
    /// What a member is from here on. `role` also has what isn't one to the algorithm.
    enum class Role : uint8_t {
        down,
        paused,
        non_member,
        learner,
        follower,
        pre_candidate,
        candidate,
        leader
    };
    struct MemberState {
        Instant at{};
        uint32_t node = 0;
        Role role{};
        uint64_t term = 0;
        uint32_t leader = 0;  // that it knows
        bool operator==(const MemberState&) const = default;
    };
    /// How far a member's log reaches from here on, how far it is on disk, and known to be committed.
    struct LogExtent {
        Instant at{};
        uint32_t node = 0;
        uint64_t last = 0, durable = 0, commit = 0;
    };
    /// The terms of a member's log from here on.
    struct LogTerms {
        Instant at{};
        uint32_t node = 0;
        uint64_t base = 0;
        std::vector<TermRun> runs;
    };
    /// A leader saw that a majority holds everything up to `last`, which makes (before, last] safe.
    struct Commit {
        Instant at{};
        uint32_t leader = 0;
        uint64_t previous = 0, last = 0;
        uint64_t records = 0;       // of the whole log up to here; 0: not known
        uint64_t replica_mask = 0;  // bit n: member n has it on disk
        uint32_t voters = 0;
    };
    /// Something that lasts: a cut link from `who` to `other`, or what is wrong with `who` alone (`other` 0).
    struct Fault {
        Instant from{}, until = kNever;
        uint32_t node = 0, peer = 0;
        std::string text{};
    };
    struct Message {
        Instant sent_at{}, received_at = kNever;  // kNever: it was lost, or is still under way
        uint32_t from = 0, to = 0;
        std::string text;  // as raft/text.h says it
    };
    enum class Outcome : uint8_t { pending, committed, refused, unknown };
    struct Append {
        Instant from{}, until = kNever;
        uint32_t client = 0, count = 0;
        Outcome outcome{};
        uint64_t first_lsn = 0;  // LSN, once committed
    };
    /// The scenario does this from here on.
    struct Command {
        Instant at{};
        uint32_t line = 0;
        std::string text;
    };

    /// Each in order of time. What a cluster can't tell stays empty, and the page doesn't speak of it.
    std::deque<Event> events;
    std::deque<MemberState> member_states;
    std::deque<LogExtent> extents;
    std::deque<LogTerms> terms;
    std::deque<Commit> commits;
    std::deque<Fault> faults;
    std::deque<Message> messages;
    std::deque<Append> appends;
    std::deque<Command> commands;
    std::vector<std::string> names;  // of member 1, 2, ...
    /// Time is counted in steps of a millisecond each: a scenario has none of its own.
    bool uses_step_time = false;
    int64_t begin_ms = 0;           // the wall time of instant 0; 0: of a simulated cluster, which has none
    std::string genesis;            // the first configuration
    Instant end{};                  // of what was seen
    uint64_t dropped_messages = 0;  // older ones, which weren't kept
};

}  // namespace raftd::view
