// The part of the replicated state (state/state.h) that deduplicates retried batches: the idempotent producers, the
// results of their latest batches, and the history of evicted names. The leader decides whom to evict, and records
// that in the command. Performs no I/O. Not thread-safe. Read next: daemon/requests/producer_table.h, which adds the
// entries that are not applied yet.
#pragma once

#include <algorithm>
#include <array>
#include <functional>
#include <map>
#include <optional>
#include <set>
#include <string>
#include <string_view>
#include <unordered_map>
#include <vector>

#include "base/atomic_append.h"
#include "base/entry.h"
#include "state/evicted_producers.h"
#include "state/owners.h"
#include "state/store.h"

namespace raftd::pb {
class CloseProducer;
class Command;
}  // namespace raftd::pb

namespace raftd::state {

/// The fields of StateLimits that concern producers.
struct ProducerLimits {
    uint64_t producers_max, proxied_max;
    uint64_t results_each_max, results_total_max;
    uint64_t evicted_max;
};

/// The minimum per-client quota of producers. The producers of a client within its quota are evicted only
/// when they are idle.
inline constexpr uint64_t kProducerQuotaMin = 16;

/// From this feature level on, a named producer has an EpochHistory, and results expire only if there are many.
inline constexpr uint32_t kEpochEndsLevel = 6;
inline constexpr size_t kEpochEndsMax = 64;

/// The facts with which the clients of a named producer tell their own batches and epochs from those of others.
struct EpochHistory {
    uint32_t holder = 0;           // the first epoch of the client that has opened the current one; 0 if unknown
    std::vector<uint64_t> ends{};  // the final last_sequence of the latest ended epochs, oldest first
};

/// The result of a producer's batch or atomic append. `body_checksum` holds the AppendSummary::fingerprint.
struct BatchResult : BatchResultRecord {
    Position position{};  // the first record's position; 0 if unknown or if the batch has no topic
};

/// The results of a producer's latest batches, oldest first, in a ring buffer.
class BatchResults {
public:
    /// Returns the capacity to which a full buffer grows in order to hold `size` results. The step is small, because
    /// the results are the largest part of the state.
    static constexpr uint64_t capacity_for(uint64_t size) { return size + size / 16; }

    size_t size() const { return size_; }
    bool empty() const { return size_ == 0; }
    size_t capacity() const { return slots_.size(); }
    const BatchResult& operator[](size_t at) const { return slots_[slot_of(at)]; }
    void push_back(const BatchResult& result);
    /// Removes the oldest result without freeing memory. Requires !empty().
    void pop_front();
    void shrink_to_fit() { reallocate(size_); }

private:
    size_t slot_of(size_t at) const { return first_ + at - (first_ + at < capacity() ? 0 : capacity()); }
    void reallocate(size_t new_capacity);

    std::vector<BatchResult> slots_;
    uint32_t first_ = 0, size_ = 0;
};

/// The replicated state of an idempotent producer, used to deduplicate its retried batches.
struct Producer {
    uint64_t id = 0;             // index of the entry that registered it; never reused
    uint32_t epoch = 1;          // incremented on each reopen, which fences the previous owner
    uint64_t last_sequence = 0;  // the sequence number of the latest batch
    uint64_t records = 0;        // the total number of records appended; used to resume an input; see kLostCount
    uint64_t opened_index = 0;   // the entry that started the current epoch
    LogTime last_used_ms{};      // the log time of the producer's latest entry
    std::string name;
    bool history_unknown = false;  // the name may have had a history that is no longer retained
    bool is_gateway_only = false;  // only gateways and admins may use the producer
    /// The producer stands for a gateway's client that numbers its own records (proto/proxied_producer.h). Such
    /// producers have their own names and slots, and nothing is remembered about them after their removal.
    bool is_proxied = false;
    BatchResults results{};  // ending with that of last_sequence
    uint64_t owner = 0;      // see state/owners.h; no other limited client may use the producer
    EpochHistory epochs{};   // empty unless the producer is named and not proxied
    /// Returns the last sequence number that was committed in `ended` or before it, or std::nullopt if that epoch has
    /// not ended or is no longer remembered.
    std::optional<uint64_t> end_of(uint32_t ended) const {
        if (ended >= epoch || epoch - ended > epochs.ends.size()) return std::nullopt;
        return epochs.ends[epochs.ends.size() - (epoch - ended)];
    }
    /// Returns the result of batch `sequence`, or nullptr if the batch has not been applied or its result is
    /// no longer retained. The pointer is valid until the next entry is applied.
    const BatchResult* result_of(uint64_t sequence) const {
        const uint64_t back = last_sequence - sequence;  // wraps around if sequence > last_sequence
        return sequence != 0 && back < results.size() ? &results[results.size() - 1 - back] : nullptr;
    }
    /// Returns the index of the producer's latest entry. The result of the latest batch is always retained.
    Index last_used_index() const {
        return Index{std::max(opened_index, results.empty() ? uint64_t{0} : results[results.size() - 1].index)};
    }
};

/// Tells which producers are idle. See AgeClock::idle_limit().
struct IdleLimit {
    LogTime before{};  // a producer is idle if it was last used before this time,
    Index upto{};      // or no later than in this entry, which is 0 unless log time stands still
    bool covers(const Producer& producer) const {
        return producer.last_used_ms < before || (upto != Index{} && producer.last_used_index() <= upto);
    }
};

/// What an entry did to a producer. `full` means that the producer limit was reached. `unknown` means that the ID,
/// epoch or sequence number was invalid and the producer is unchanged. A leader never appends such a batch.
enum class ProducerChange : uint8_t { none, opened, closed, full, unknown };

/// The effect of a log entry on the producers.
struct ProducerResult {
    ProducerChange change = ProducerChange::none;
    uint64_t id = 0;  // the producer that was opened or closed, or that has appended the batch
    std::vector<uint64_t> evicted{};
};

/// The decoded values of the state store that concern producers. They have not been checked against each other.
struct StoredProducers {
    std::map<uint64_t, Producer> producers;                // by ID, without their results
    std::map<uint64_t, std::vector<BatchResult>> results;  // by the ID of their producer
    std::map<uint64_t, EpochHistory> epochs;               // by the ID of their producer
    EvictedProducers::Stored evicted;
};

/// Holds the ordinary and the proxied producers. Updates are deterministic. All costs are in the unit of
/// ApplyResult::work.
///
/// Invariants: the indexes and counters agree with the producers, which are within their limits.
class ProducerRegistry {
public:
    explicit ProducerRegistry(const ProducerLimits& limits) : limits_(limits), evicted_(limits.evicted_max) {}
    ProducerRegistry(ProducerRegistry&&) = default;
    ProducerRegistry& operator=(ProducerRegistry&&) = default;

    /// Notes the next entry of the log, and returns the result of AppendTracker::add(). Call this first for every
    /// entry.
    bool track_entry(const EntryHeader& header) { return appends_.add(header); }
    /// Records one result for the append that ends with `header`, a batch that has a producer. Returns the cost.
    uint64_t apply_batch(const EntryHeader& header, ProducerResult& result);
    /// Evicts the producers that `command` lists, and then opens or closes a producer. Requires such a command.
    ProducerResult apply_command(const EntryHeader& header, const pb::Command& command, uint32_t feature_level);
    /// Keeps the batch results within their limits, and returns the cost. Call this at the end of every entry, with the
    /// result_count() from before that entry.
    uint64_t finish_entry(Index index, uint64_t results_before, uint32_t feature_level);
    /// Removes all producers, for a restore that keeps the log up to `last`. A name keeps its history if that ends at
    /// or before `last`, and otherwise gets kLostCount.
    void cut_off(Index last, uint32_t feature_level);

    /// Returns the producer with this ID, or nullptr if there is none.
    const Producer* find(uint64_t id) const;
    /// Returns the producer with this name, or nullptr if there is none.
    const Producer* find(std::string_view name, bool is_proxied = false) const;
    /// Returns the number of ordinary or of proxied producers.
    size_t count(bool is_proxied = false) const { return producers_[is_proxied].size(); }
    /// Returns the limit on count().
    uint64_t count_max(bool is_proxied) const { return is_proxied ? limits_.proxied_max : limits_.producers_max; }
    /// Returns an idle proxied producer that `is_eligible` accepts, or 0 if there is none. Prefers the earliest
    /// timestamp.
    uint64_t find_idle_proxied(const IdleLimit& idle, const std::function<bool(uint64_t id)>& is_eligible) const;
    /// Returns the number of proxied producers that may not be idle. The cost is proportional to the seconds in
    /// which they were last used, or to the number of all proxied producers if `idle.upto` is set.
    uint64_t count_active_proxied(const IdleLimit& idle) const;
    const EvictedProducers& evicted() const { return evicted_; }
    const AppendTracker& appends() const { return appends_; }
    uint64_t result_count() const { return result_count_; }  // batch results of ordinary producers
    /// Returns all producers except the proxied ones, keyed by ID.
    const std::map<uint64_t, Producer>& all() const { return producers_[false]; }
    /// Returns the IDs of the idle ordinary or proxied producers of `owner`, longest idle last. Visits all producers.
    std::vector<uint64_t> find_idle_of(uint64_t owner, bool is_proxied, const IdleLimit& idle) const;
    /// Returns the IDs of up to `ids_max` idle ordinary producers. Unnamed producers come first, and each group is
    /// ordered by longest idle time.
    std::vector<uint64_t> find_idle(const IdleLimit& idle, size_t ids_max) const;
    /// Returns the earliest last use of an ordinary producer, or kEndOfTime if there is none.
    LogTime earliest_use() const;
    /// Returns how many ordinary or proxied producers each owner has.
    const Tally& tally(bool is_proxied) const { return tallies_[is_proxied]; }

    bool check_invariants() const;
    uint64_t memory_bytes() const;  // estimated
    /// Returns an upper bound on memory_bytes() under `limits`.
    static uint64_t memory_bytes_max(const ProducerLimits& limits);

    /// The result of encode_next().
    struct EncodedProducer {
        uint64_t work = 0;
        std::optional<uint64_t> next_id{};  // absent if no producer of that kind follows
    };
    /// Adds the first ordinary or proxied producer whose ID is at least `id_min` to `content`, if there is one.
    EncodedProducer encode_next(StoreBatch& content, bool is_proxied, uint64_t id_min) const;
    /// Fills an empty registry from the state store, whose last entry is `applied`. Returns false if the values are
    /// inconsistent, in which case the registry must be discarded.
    bool load(StoredProducers stored, const StateHeader& header, Index applied);

private:
    ProducerResult open(const EntryHeader& header, const pb::Command& command, uint32_t feature_level);
    void restore_history(Producer& added);
    ProducerResult close(const pb::CloseProducer& params);
    Producer* find_mutable(uint64_t id);
    void add(Producer&& producer);
    bool remove(uint64_t id);
    void remember_name(const Producer& producer);
    void add_result(Producer& producer, const BatchResult& result);
    void mark_used(Producer& producer, LogTime time);
    void forget_use(const Producer& producer);
    void prune_results(Index applied);
    uint64_t limit_result_slots();

    ProducerLimits limits_;
    std::array<std::map<uint64_t, Producer>, 2> producers_;  // by Producer::is_proxied, and then by ID
    std::unordered_map<uint64_t, Producer*> by_id_;
    std::array<std::map<std::string_view, Producer*>, 2> by_name_;  // by Producer::is_proxied
    std::map<uint64_t, std::set<uint64_t>> proxied_by_use_;  // IDs by the second of their last use; none is empty
    uint64_t result_count_ = 0, name_bytes_ = 0;             // results of ordinary producers; all names
    uint64_t result_slots_ = 0;                              // the total capacity for the results of ordinary producers
    uint64_t epoch_end_slots_ = 0;                           // the total capacity of all EpochHistory::ends
    std::array<Tally, 2> tallies_;                           // by Producer::is_proxied
    EvictedProducers evicted_;
    AppendTracker appends_;           // never stored, because a state is stored only at the end of an append
    Producer* last_found_ = nullptr;  // lookup cache: consecutive entries often share a producer
};

}  // namespace raftd::state
