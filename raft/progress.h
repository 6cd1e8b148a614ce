// The leader's replication state for each follower. raft/README.md has a diagram of the modes.
//   probe:    sends one message at a time to find the last entry that both logs share
//   stream:   pipelines entries up to the in-flight limit
//   snapshot: waits for the follower to install a snapshot, because the entries it needs were dropped
#pragma once

#include <vector>

#include "raft/ring.h"
#include "raftd/raft.h"

namespace raftd::raft {

/// The unacknowledged AppendEntries messages to one follower, used for flow control.
class Inflights {
public:
    static constexpr size_t kMessagesMax = 1024;

    /// Records a sent message that ends at index `last` and carries `bytes` bytes of entries.
    void push(Index last, uint64_t bytes) {
        messages_.push_back({last, bytes});
        bytes_ += bytes;
    }
    /// Removes the messages that end at or before `match`.
    void release_upto(Index match) {
        while (!messages_.empty() && messages_.front().last <= match) {
            bytes_ -= messages_.front().bytes;
            messages_.pop_front();
        }
    }
    void clear() {
        messages_.clear();
        bytes_ = 0;
    }
    bool empty() const { return messages_.empty(); }
    bool is_full() const { return messages_.size() >= kMessagesMax; }
    uint64_t bytes() const { return bytes_; }

    template <class Archive>
    void serialize(Archive& archive) {
        archive(bytes_, messages_);
    }

private:
    struct Message {
        Index last;
        uint64_t bytes;
        template <class Archive>
        void serialize(Archive& archive) {
            archive(last, bytes);
        }
    };
    uint64_t bytes_ = 0;
    Ring<Message> messages_;
};

/// Measures the lag of a follower in time: how long ago the oldest committed entry that it lacks was committed. Neither
/// entries nor bytes say how long a follower will take, because links and disks differ by orders of magnitude.
class LagMeter {
public:
    /// Records that the follower lacks committed entries up to `commit`. Commits within `precision` share one time.
    void on_commit(Index commit, Instant now, Duration precision);
    /// Records that the follower has the entries up to `match`.
    void on_match(Index match);
    /// Returns the lag, or 0 if the follower has all committed entries. The result can be too high by the precision of
    /// on_commit(), and by a sixteenth for a follower that has been behind for long.
    Duration lag(Instant now) const { return commits_.empty() ? Duration{} : now - commits_.front().at; }

    template <class Archive>
    void serialize(Archive& archive) {
        archive(commits_);
    }

private:
    /// The entries after those of the previous element and up to `last` were committed at `at` or slightly later.
    struct Commit {
        Index last;
        Instant at;
        template <class Archive>
        void serialize(Archive& archive) {
            archive(last, at);
        }
    };
    void merge_old_commits(Instant now);

    std::vector<Commit> commits_;  // in log order
};

/// The leader's replication state for one follower. It is discarded when the leader steps down.
struct Progress {
    /// Entries that were fetched for this follower but not sent yet.
    struct FetchedRange {
        Index first{}, last{};
        uint64_t bytes = 0;
        template <class Archive>
        void serialize(Archive& archive) {
            archive(first, last, bytes);
        }
    };

    NodeId id{};
    FollowerMode mode = FollowerMode::probe;
    Index match{};  // matchIndex: the follower's log is durable and matches up to here
    Index next{};   // nextIndex; invariant: match < next <= last + 1
    Inflights inflights;
    LagMeter lag_meter;
    uint64_t window_bytes = UINT64_MAX;  // see ev::SendWindow
    Instant last_contact;                // time of the last response in this term
    Instant unacked_since;               // when the sent entries last made progress; valid only if has_unacked
    Instant paused_until;                // send no entries until then (after a rejection or a failed fetch)
    Instant remove_at = kNever;          // when to stop replicating to a removed member
    uint64_t round = 0;                  // the latest round that the follower echoed
    uint64_t match_round = 0;            // the leader's round when `match` last advanced
    uint64_t fetch_id = 0;               // ID of the fetch in progress, or 0
    FetchedRange fetched;                // empty if fetched.first is 0
    Index commit_sent{};
    Index blocked_at{};          // the follower could not store this entry; probe until it does
    Index missed_transfer_at{};  // the end of the log when a requested transfer to this follower last timed out
    bool has_unacked = false;    // some sent entries are not acknowledged yet
    bool is_send_due = true;     // send a message even if there are no entries
    bool probe_sent = false;     // a probe is in flight
    bool readers_waiting = false;
    bool regressed = false;           // reported a shorter log than it acknowledged in this term (H2)
    bool has_chain_mismatch = false;  // the follower's chain differs from the leader's (H15)
    uint32_t caught_up_rounds = 0;    // consecutive heartbeats at which it was responsive and caught up

    /// Enters probe mode at `next_index`, or at match + 1 if that is greater. Forgets in-flight messages and
    /// fetches.
    void become_probe(Index next_index);
    void become_stream();
    void become_snapshot();
    /// Records an acknowledgment up to index `acked`. Returns true if `match` advanced.
    bool on_ack(Index acked, uint64_t leader_round, Instant now);
    /// Records that entries up to index `last`, with a total size of `bytes`, were sent.
    void on_sent(Index last, uint64_t bytes, Instant now);

    template <class Archive>
    void serialize(Archive& archive) {
        archive(id, mode, match, next, inflights, window_bytes, last_contact, unacked_since, paused_until, remove_at,
                round, match_round, fetch_id, fetched, commit_sent, blocked_at, has_unacked, is_send_due, probe_sent,
                readers_waiting, regressed, has_chain_mismatch, caught_up_rounds, lag_meter, missed_transfer_at);
    }
};

}  // namespace raftd::raft
