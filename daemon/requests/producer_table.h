// Deduplication for idempotent producers (H8). Only the leader maintains the table, and it admits no producer
// batches until the table is complete. A batch from a producer already seen in this term needs no allocation.
// Performs no I/O. Loop thread only. See also daemon/requests/append_service.cpp.
#pragma once

#include <map>
#include <string>
#include <unordered_map>
#include <vector>

#include "raft/ring.h"
#include "state/state.h"

namespace raftd::pb {
class OpenProducer;
}

namespace raftd::daemon {

/// The result of checking a producer's batch against its earlier batches.
struct DedupResult {
    enum class Kind : uint8_t {
        next,             // has the next sequence number and should be appended
        duplicate,        // already committed; `result` is null if it is no longer retained
        pending,          // already in the log at `index`, but not yet applied
        fenced,           // the epoch is not the current epoch, which is in `value`
        expired,          // no producer has this ID
        out_of_order,     // invalid sequence number; `value` is the last one accepted
        sequence_reused,  // the sequence number was used for different contents
    };
    Kind kind;
    Index index{};  // the pending entry, or the latest entry on which a rejection depends
    const state::BatchResult* result = nullptr;
    uint64_t value = 0;
};

/// The leader's view of all producers at the end of its log: the applied state, overlaid with the entries
/// that are not yet applied (the tail). Detects retried batches.
class ProducerTable {
public:
    explicit ProducerTable(const state::State& state) : state_(state) { reset(); }

    /// Discards the unapplied entries and restarts from the applied state. Call this at the start of a term.
    void reset();
    /// Adds the unapplied log entry at last_index() + 1 to the table. `body` is needed only for command
    /// entries.
    void push(const EntryHeader& header, ByteView body);
    /// Drops the entries up to `upto` from the table, after they have been applied to the state. Resets the
    /// table if `upto` is beyond last_index().
    void on_applied(Index upto);
    /// Returns the index of the last entry in the table. The table is complete when this is the end of the
    /// log.
    Index last_index() const { return applied_ + tail_.size(); }

    /// Classifies a producer's batch as new, a retry or invalid. The arguments are the fields of its header and its
    /// batch_fingerprint().
    DedupResult look_up(uint64_t producer, uint32_t epoch, uint64_t sequence, uint64_t checksum) const;
    /// Returns the number of ordinary or of proxied producers, including the effects of the tail.
    size_t producer_count(bool is_proxied = false) const { return counts_[is_proxied]; }
    /// The fields of a Producer that restrict its use.
    struct Access {
        bool is_gateway_only;
        uint64_t owner;
        bool is_proxied = false;
    };
    /// Returns who may use `producer`, or std::nullopt if the producer is unknown.
    std::optional<Access> access_to(uint64_t producer) const;
    /// Returns true if `params` would register a new producer instead of reopening an existing producer.
    bool would_register(const pb::OpenProducer& params) const;
    /// Returns the last sequence number of the removed producer `name`, or 0 if it is unknown.
    uint64_t evicted_last_sequence(const std::string& name) const;
    /// Returns true if an unapplied entry refers to `producer`. Such a producer must not be evicted.
    bool has_unapplied_entry(uint64_t producer) const;

private:
    /// The state, at the end of the log, of a producer that an entry in this term's tail referred to.
    struct ProducerView {
        uint64_t last_sequence = 0;
        Index last_batch{};     // the latest batch; at most applied_ if the tail has none
        Index opened_index{};   // the entry that started the current epoch
        Index touched_index{};  // the latest entry that used or removed the producer
        uint32_t epoch = 0;
        bool exists = false;
        bool is_gateway_only = false, is_proxied = false;
        std::string name;
        uint64_t owner = 0;
    };
    /// The producer fields of an entry in the tail.
    struct TailEntry {
        uint64_t producer = 0, sequence = 0, checksum = 0;
        Index previous{};  // the same producer's previous batch, in the tail
        uint32_t epoch = 0;
    };

    void project(Index index, TailEntry& entry);
    void project(Index index, const pb::Command& command);
    void remove(uint64_t id, Index removed_at);
    ProducerView* find(uint64_t id);  // creates the view on demand; nullptr if the producer is unknown
    bool resolve_name(const pb::OpenProducer& params, uint64_t& id) const;
    const TailEntry& entry_at(Index index) const { return tail_[index - applied_ - 1]; }
    DedupResult look_up_older(uint64_t producer, const ProducerView* view, uint64_t sequence, uint64_t checksum) const;

    const state::State& state_;
    Index applied_{};  // the last index applied to the state
    raft::Ring<TailEntry> tail_;
    AppendTracker appends_;  // at the end of the tail
    std::unordered_map<uint64_t, ProducerView> views_;
    struct NameBinding {
        uint64_t id;  // 0 if the producer was removed
        Index touched_index;
        uint64_t last_sequence = 0;  // set if the producer was removed
    };
    /// The names that entries of this term have changed, by Producer::is_proxied.
    std::array<std::map<std::string, NameBinding, std::less<>>, 2> names_;
    raft::Ring<uint64_t> removed_;    // IDs of removed producers, in log order
    std::array<size_t, 2> counts_{};  // by Producer::is_proxied
};

}  // namespace raftd::daemon
