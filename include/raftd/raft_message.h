// The messages that Raft members exchange. Entries are passed separately from AppendEntries: as EntryMeta to
// the core, and as encoded bytes on the wire. Except for pre-vote requests and grants, every message carries
// the sender's current term and is sent only once that term is durable (OutgoingMessage::after_write).
#pragma once

#include <variant>

#include "raftd/types.h"

namespace raftd::raft::msg {

/// The reason why a follower rejected AppendEntries.
enum class RejectReason : uint8_t {
    conflict,    // the log does not contain `prev`; retry from AppendReject::hint
    disk_full,   // the follower's disk is full; pause, then resend
    repairing,   // the follower must first repair a hole in its log
    stale_term,  // the request's term is older than AppendReject::term
};

/// Replicates the entries in (prev.index, last] (thesis 3.5). A message without entries serves as a
/// heartbeat, a probe or a commit notification.
struct AppendEntries {
    Term term;
    EntryId prev;
    Index last;
    Index commit;
    uint64_t round;  // echoed in the response; confirms reads that began before this round (thesis 6.4)
};
/// A successful response to AppendEntries. The follower's log matches the leader's up to `match` and is
/// durable up to that index.
struct AppendAck {
    Term term;
    Index match;
    uint64_t round;
    bool readers_waiting;  // asks the leader to send the next commit index immediately
    /// Since its last response, the follower has received or synced a part of the entries after `match`.
    bool is_advancing = false;
};
/// A negative response to AppendEntries. After a conflict, `hint` is the follower's last entry that may still
/// match: the last one before prev.index whose term is at most prev.term. The leader can thus skip a whole
/// term per round trip. `last` is the follower's last index.
struct AppendReject {
    Term term;
    EntryId hint;
    Index last;
    uint64_t round;
    RejectReason reason;
};
/// Requests a vote (thesis 3.4) or a pre-vote (thesis 9.6). `last` is the candidate's last entry. In a
/// pre-vote, `term` is the term in which the sender would campaign.
struct RequestVote {
    Term term;
    EntryId last;
    bool pre_vote;
    bool transfer;  // part of a leadership transfer; overrides leader stickiness (thesis 3.10, 4.2.3)
};
/// The response to RequestVote. `term` is the voter's current term, except that a granted pre-vote echoes the
/// term of the request.
struct VoteResponse {
    Term term;
    bool granted;
    bool pre_vote;
    Index removed_at;  // index of a committed configuration that excludes the candidate, or 0
};
/// Tells a follower that the entries it needs were dropped and that it must download a snapshot that
/// includes `last_included`. Unlike the RPC in the Raft paper, this message carries no data.
struct InstallSnapshot {
    Term term;
    EntryId last_included;
};
/// Tells the target of a leadership transfer to start an election immediately (thesis 3.10).
struct TimeoutNow {
    Term term;
};
/// Requests a read index from the leader for a linearizable read on a follower (thesis 6.4).
struct ReadIndex {
    Term term;
    ReadId id;
};
/// The response to ReadIndex. If `ok` is true, the read can be served once `index` is applied.
struct ReadIndexResponse {
    Term term;
    ReadId id;
    Index index;
    bool ok;
};

/// Any Raft message.
using Any = std::variant<AppendEntries, AppendAck, AppendReject, RequestVote, VoteResponse, InstallSnapshot, TimeoutNow,
                         ReadIndex, ReadIndexResponse>;

}  // namespace raftd::raft::msg
