// How a leader stands with one follower. Lasts as long as the leadership.
//   probe: one message at a time looks for the last entry that both have;
//   stream: entries go out ahead of the answers, as far as the byte window allows;
//   snapshot: what it needs is no longer in the log.
// Diagram: raft/README.md.
#pragma once

#include "raft/core.h"
#include "raft/ring.h"

namespace raftd::raft {

/// Append messages sent and not yet answered, by their last entry.
class Inflights {
public:
    static constexpr size_t kMessagesMax = 1024;

    void push(Index last, uint64_t bytes) {
        messages_.push_back({last, bytes});
        bytes_ += bytes;
    }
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

struct Progress {
    /// Entries that were read for this follower and wait to be sent.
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
    Index match{};  // durable there and equal to mine
    Index next{};   // next to be sent. Invariant: match < next <= last + 1
    Inflights inflights;
    Instant last_contact;        // last answer in this term
    Instant unacked_since;       // meaningful while `owes`
    Instant paused_until;        // no entries before this (no room there, or nothing to send here)
    Instant remove_at = kNever;  // no longer in the configuration: is told so until then
    uint64_t round = 0;          // newest confirmation round it echoed
    uint64_t match_round = 0;    // my round when match last moved
    uint64_t fetch_id = 0;       // id of the fetch under way; 0: none
    FetchedRange fetched;        // first 0: none
    Index commit_sent{};
    Index blocked_at{};        // it refused this entry: stay in probe until it takes it
    bool has_unacked = false;  // entries were sent that it hasn't acknowledged
    bool is_send_due = true;   // a message is owed even if it is empty
    bool probe_sent = false;   // a probe is on its way
    bool readers_waiting = false;
    bool regressed = false;           // reported less than it had acknowledged in this term (H2)
    bool has_chain_mismatch = false;  // holds other bytes than my log (H15)
    uint32_t caught_up_rounds = 0;    // heartbeats in a row at which it answered and had nearly all

    void become_probe(Index next_index);
    void become_stream();
    void become_snapshot();
    /// Takes an acknowledgement up to `durable_there`. True when match moved.
    bool on_ack(Index acked, uint64_t leader_round, Instant now);
    /// Entries up to `last` were handed out.
    void on_sent(Index last, uint64_t bytes, Instant now);

    template <class Archive>
    void serialize(Archive& archive) {
        archive(id, mode, match, next, inflights, last_contact, unacked_since, paused_until, remove_at, round,
                match_round, fetch_id, fetched, commit_sent, blocked_at, has_unacked, is_send_due, probe_sent,
                readers_waiting, regressed, has_chain_mismatch, caught_up_rounds);
    }
};

}  // namespace raftd::raft
