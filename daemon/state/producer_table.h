// Deduplication of appends: the last batches of each producer, committed or not. That is the applied state,
// and on top of it every later entry of this leader's log (H8). Only a leader keeps it; it admits nothing
// before the table is complete. Pure. No allocation for a batch of a producer seen before in this term. Loop
// thread only. Read next: daemon/clients/append_service.cpp.
#pragma once

#include <map>
#include <string>
#include <unordered_map>
#include <vector>

#include "daemon/state/state.h"
#include "raft/ring.h"

namespace raftd::pb {
class OpenProducer;
}

namespace raftd::daemon {

/// What a leader is to do with a batch of a producer.
struct DedupResult {
    enum class Kind : uint8_t {
        next,             // exactly last + 1: append it
        duplicate,        // committed before: `answer`, or nothing when it is forgotten
        pending,          // is at `index` of the log and not committed yet: wait for it
        fenced,           // a newer epoch was opened; `value`: that epoch
        expired,          // no producer has this id
        out_of_order,     // `value`: the newest sequence
        sequence_reused,  // the sequence stands for other bytes
    };
    Kind kind;
    Index index{};  // pending: where it stands; a refusal: the newest entry it rests on
    const BatchResult* result = nullptr;
    uint64_t value = 0;
};

class ProducerTable {
public:
    explicit ProducerTable(const State& state) : state_(state) { reset(); }

    /// Begins again from the applied state: at the start of a term.
    void reset();
    /// The next entry of the log, in order from state.applied() + 1 on; `body` only of a command.
    void push(const EntryHeader& header, ByteView body);
    /// The state has applied up to `upto`: those entries are looked up in it from now on.
    void on_applied(Index upto);
    /// The last entry it knows of. The table is complete when this is the log's last.
    Index last_index() const { return applied_ + tail_.size(); }

    DedupResult look_up(uint64_t producer, uint32_t epoch, uint64_t sequence, uint64_t body_checksum) const;
    size_t producer_count() const { return count_; }  // registered, the tail included
    /// This would register one more.
    bool would_register(const pb::OpenProducer& params) const;
    /// The last number of a forgotten producer with this name; 0: none is known.
    uint64_t evicted_last_sequence(const std::string& name) const;
    /// An entry that isn't applied yet concerns this producer: it must not be forgotten.
    bool has_unapplied_entry(uint64_t producer) const;

private:
    /// A producer that some entry of this term's tail touched, as of the log's end.
    struct ProducerView {
        uint64_t last_sequence = 0;
        Index last_batch{};     // its newest batch in the tail; Invariant: at or below from_ when it has none
        Index opened_index{};   // entry of its epoch
        Index touched_index{};  // newest entry that concerns it; of one that is gone: the one that removed it
        uint32_t epoch = 0;
        bool exists = false;
        std::string name;
    };
    /// One entry of the tail, as far as it concerns producers.
    struct TailEntry {
        uint64_t producer = 0, sequence = 0, checksum = 0;
        Index previous{};  // the same producer's previous batch, in the tail
        uint32_t epoch = 0;
    };

    void project(Index index, TailEntry& entry);
    void project(Index index, const pb::Command& command);
    void remove(uint64_t id, Index removed_at);
    ProducerView* find(uint64_t id);  // copies it from the state; nullptr: there is none
    bool resolve_name(const std::string& name, uint64_t& id) const;
    const TailEntry& entry_at(Index index) const { return tail_[index - applied_ - 1]; }
    DedupResult look_up_older(uint64_t producer, const ProducerView* view, uint64_t sequence,
                              uint64_t checksum) const;

    const State& state_;
    Index applied_{};  // the state has applied up to here
    raft::Ring<TailEntry> tail_;
    std::unordered_map<uint64_t, ProducerView> views_;
    struct NameBinding {
        uint64_t id;  // 0: gone
        Index touched_index;
        uint64_t last_sequence = 0;  // gone: its last number
    };
    std::map<std::string, NameBinding, std::less<>> names_;  // those that an entry of the tail changed
    raft::Ring<uint64_t> removed_;                           // lines of producers removed, in order
    size_t count_ = 0;
};

}  // namespace raftd::daemon
