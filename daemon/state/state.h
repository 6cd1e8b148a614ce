// The replicated state: a pure function of the committed prefix, a bounded value in memory. `apply` is total:
// nothing that a client sent may fail a CHECK, and an entry that makes no sense changes nothing. Equal on
// every member at the same applied index, byte for byte (digest()). Its copy on disk is a cache:
// snapshot/state/store.h. Loop thread only. Read next: daemon/log/applier.h, daemon/state/producer_table.h.
#pragma once

#include <deque>
#include <map>
#include <optional>
#include <set>
#include <string>
#include <string_view>
#include <unordered_map>
#include <vector>

#include "base/entry.h"
#include "base/result.h"
#include "daemon/state/archive_bounds.h"
#include "daemon/state/command.h"
#include "daemon/state/config_history.h"
#include "daemon/state/evicted_producers.h"
#include "daemon/state/retention.h"
#include "snapshot/state/state_format.h"
#include "snapshot/state/store.h"

namespace raftd::pb {
class CloseProducer;
}

namespace raftd::daemon {

/// Bounds of the state. Equal on every member, so they are constants of a feature level, not settings; only
/// tests and the simulator draw smaller ones, for a whole cluster at once.
struct StateLimits {
    uint64_t producers_max = 10'000;
    uint64_t results_each_max = 1024;  // the last ones of each producer
    /// Of all producers together; the newest one of each comes on top and is never forgotten.
    uint64_t results_total_max = 512u << 10;
    /// How long in log time until it may be forgotten for another: clients retry an append for as long.
    uint64_t producer_idle_ms = 10'000;
    ArchiveLimits archive{};
    RetentionLimits retention{};
    uint64_t evicted_max = 50'000;  // of forgotten producers
    bool operator==(const StateLimits&) const = default;
};

/// A client may have this many producers, however few there may be in all, without giving one up for others.
inline constexpr uint64_t kProducerQuotaMin = 16;

using BatchResult = snapshot::BatchResultRecord;

struct Producer {
    uint64_t id = 0;             // index of the entry that registered it; never reused
    uint32_t epoch = 1;          // raised each time it is opened again
    uint64_t last_sequence = 0;  // newest sequence in the log; the next one is last + 1
    uint64_t records = 0;        // appended by it in all: where a resumed input goes on
    uint64_t opened_index = 0;   // entry that gave it its present epoch
    uint64_t last_used_ms = 0;   // log time of its newest entry
    std::string name;
    bool history_unknown = false;     // some names are no longer remembered: this may be one of them
    std::deque<BatchResult> results;  // oldest first; the last one is that of `last`
    /// The answer of a sequence, or nothing when it is forgotten or not there yet. Good until the state
    /// applies the next entry.
    const BatchResult* result_of(uint64_t sequence) const {
        const uint64_t back = last_sequence - sequence;  // huge when it is above `last`
        return sequence != 0 && back < results.size() ? &results[results.size() - 1 - back] : nullptr;
    }
};

/// What an entry did, for the request that waits for it and for events.
struct ApplyResult {
    // unknown: no such producer, or not that epoch or sequence; the entry changed nothing of it. A leader
    // never makes such a batch.
    enum class ProducerChange : uint8_t { none, opened, closed, full, unknown };
    ProducerChange producer = ProducerChange::none;
    uint64_t producer_id = 0;
    std::vector<uint64_t> evicted;
    std::optional<uint32_t> feature_level;     // raised to
    bool ends_archive = false;                 // it is the last entry of an archive
    std::optional<RetentionResult> retention;  // on what stays of the log
};

class State {
public:
    /// As of the genesis at `base`, which names these members.
    State(const StateLimits& limits, const LogPoint& base, uint32_t feature_level,
          const ClusterConfig& genesis = {});
    State(State&&) = default;
    State& operator=(State&&) = default;
    /// From a store's content. Errors: damaged (a value that can't be right, or of other limits; nothing of
    /// it is kept), not_found (the store is empty), io.
    static Result<State> load(const StateLimits& limits, const snapshot::Store& store);

    /// Requires: header.index == applied + 1 and the header follows point(); the body was checked. The body
    /// of a batch isn't looked at and may be empty.
    ApplyResult apply(const EntryHeader& header, ByteView body);

    Index applied() const { return point_.index; }
    const LogPoint& point() const { return point_; }  // the log's point after the last applied entry
    uint32_t feature_level() const { return feature_level_; }
    const StateLimits& limits() const { return limits_; }

    const Producer* find(uint64_t id) const;
    const Producer* find(std::string_view name) const;
    size_t producer_count() const { return producers_.size(); }
    const EvictedProducers& evicted_producers() const { return evicted_; }
    uint64_t result_count() const { return result_count_; }  // remembered by all together
    /// All of them, in order of id.
    const std::map<uint64_t, Producer>& all_producers() const { return producers_; }
    /// Up to `count` producers that may be forgotten at log time `now_ms`, longest idle first, unnamed ones
    /// before named ones.
    std::vector<uint64_t> idle_producers(uint64_t now_ms, size_t count) const;
    /// Before this log time idle() finds none.
    uint64_t earliest_idle_ms() const;
    const std::set<NodeId>& used_ids() const { return used_ids_; }
    /// The newest configurations, oldest first: body of the entry by its index. At most kConfigsKept.
    const std::map<Index, std::string>& configs() const { return configs_; }
    static constexpr size_t kConfigsKept = 8;
    /// Where archives end, and what stands in the open one.
    const ArchiveBounds& archives() const { return archives_; }
    /// What stays: trim point, policy, cursors, checkpoints.
    const RetentionState& retention() const { return retention_; }
    /// Readers below get TRIMMED.
    Lsn first_lsn() const { return retention_.first_lsn(); }
    /// Files with nothing but entries below may go.
    Index first_index() const { return retention_.first_index(archives_); }
    /// How far a trim may come now, and what keeps it from more.
    TrimFloor trim_floor() const { return retention_.trim_floor(archives_, point_.lsn_next); }
    /// Bytes of memory it takes, estimated; never above bytes_max, used ids not counted.
    uint64_t memory_bytes() const;
    static uint64_t memory_bytes_max(const StateLimits& limits);

    /// All of it as keys and values for the store. Whose state it is, the caller adds to the mark.
    snapshot::StoreBatch encode() const;
    uint64_t digest() const { return encode().digest(); }

private:
    class Loader;
    void apply_batch(const EntryHeader& header, ApplyResult& effects);
    void apply_membership(const EntryHeader& header, ByteView body);
    void apply_command(const EntryHeader& header, const pb::Command& command, ApplyResult& effects);
    void open_producer(const EntryHeader& header, const pb::Command& command, ApplyResult& effects);
    void close_producer(const pb::CloseProducer& params, ApplyResult& effects);
    Producer* find_mutable(uint64_t id);
    void add_producer(Producer&& producer);
    bool remove_producer(uint64_t id);
    void add_result(Producer& producer, const BatchResult& result);
    void prune_results();
    snapshot::StateHeader header() const;

    LogPoint point_;
    StateLimits limits_;
    uint32_t feature_level_;
    ArchiveBounds archives_;
    RetentionState retention_;
    std::map<uint64_t, Producer> producers_;
    std::unordered_map<uint64_t, Producer*> by_id_;
    std::map<std::string_view, Producer*> by_name_;
    uint64_t result_count_ = 0;
    EvictedProducers evicted_;
    Producer* last_found_ = nullptr;  // the last one looked up: the next entry is mostly of the same one
    std::set<NodeId> used_ids_;
    std::map<Index, std::string> configs_;
};

}  // namespace raftd::daemon
