// What members say to each other, one struct per message. The entries of an append travel beside it (as
// EntryMeta to the core, as encoded bytes on the wire). Every message but a pre-vote carries the sender's
// own term, and leaves only once that term is durable (OutgoingMessage::after_write). Numbers in brackets:
// Raft thesis.
#pragma once

#include <variant>

#include "base/types.h"

namespace raftd::raft::msg {

/// Why an append was not accepted.
enum class RejectReason : uint8_t {
    conflict,    // prev doesn't match; `hint` says where to try
    disk_full,   // my disk is full: pause, then try the same again
    repairing,   // below a hole that is being repaired
    stale_term,  // the sender's term is over; mine is in `term`
};

/// Entries, or none: then a heartbeat, a probe, or a commit notice (3.5). `last` is the index of the last
/// entry carried (prev.index when none). `round` rises with each confirmation round of the leader and is
/// echoed, so that a read is confirmed only by answers to messages sent after it began (6.4).
struct AppendEntries {
    Term term;
    EntryId prev;
    Index last;
    Index commit;
    uint64_t round;
};
/// All up to `match` is equal to the leader's log *and durable here*.
struct AppendAck {
    Term term;
    Index match;
    uint64_t round;
    bool readers_waiting;  // send me the next commit at once: a reader waits for it
};
/// `hint`: the last entry of mine that may still match: the end of the greatest term run with term <= prev's
/// that begins at or below prev (back-off by runs, not by entries). `last`: end of my log.
struct AppendReject {
    Term term;
    EntryId hint;
    Index last;
    uint64_t round;
    RejectReason reason;
};
/// Asks for a vote (3.4), or whether one would be given (pre: 9.6; then `term` is the term it would campaign
/// in).
struct RequestVote {
    Term term;
    EntryId last;
    bool pre_vote;
    bool transfer;  // the leader asked for this campaign: stickiness doesn't apply (3.10)
};
/// `term`: the voter's own, except that a granted pre-vote echoes the one in the request.
struct VoteResponse {
    Term term;
    bool granted;
    bool pre_vote;
    Index removed_at;  // 0: not known to be removed
};
struct InstallSnapshot {
    Term term;
    EntryId last_included;
};
struct TimeoutNow {
    Term term;
};
/// A follower asks the leader for a read index on behalf of its own reader.
struct ReadIndex {
    Term term;
    ReadId id;
};
struct ReadIndexResponse {
    Term term;
    ReadId id;
    Index index;
    bool ok;
};

using Any = std::variant<AppendEntries, AppendAck, AppendReject, RequestVote, VoteResponse, InstallSnapshot,
                         TimeoutNow, ReadIndex, ReadIndexResponse>;

}  // namespace raftd::raft::msg
