// The history of evicted producers, which is part of the replicated state (state/producer_registry.h).
// Not thread-safe.
#pragma once

#include <map>
#include <optional>
#include <string>
#include <string_view>
#include <unordered_map>

#include "state/dropped_names.h"
#include "state/owners.h"
#include "state/store.h"

namespace raftd::state {

struct StateHeader;

/// The stored result of one producer batch, kept so that a retry receives the original response.
struct BatchResultRecord {
    uint64_t index, lsn_first, term, timestamp_ms, body_checksum;
    uint32_t record_count;
    uint32_t sequence_low;  // low 32 bits of the sequence number
};
static_assert(sizeof(BatchResultRecord) == 48);

/// Replaces the record count of a name whose records a restore has cut off. As a part of the count, the mark survives
/// appends and evictions at every feature level. A member that does not know the mark reports more records than any
/// input has, so resuming fails there too.
inline constexpr uint64_t kLostCount = uint64_t{1} << 62;

/// The summary that is kept for a named producer after its eviction.
struct EvictedProducerRecord {
    uint64_t name_hash;               // XXH3-64
    uint64_t last_sequence, records;  // copied from the ProducerRecord
    BatchResultRecord last_result;    // result of batch last_sequence; all zeros if unknown
};
static_assert(sizeof(EvictedProducerRecord) == 72);

using EvictedProducer = EvictedProducerRecord;

/// Remembers named producers that were evicted or closed, so that a producer can resume when its name is
/// opened again. Keeps the name's hash, the last sequence number and its result, and the record count, for
/// up to `names_max` removed producers. An owner that exceeds its share loses its own oldest name. If the table is
/// full, the owner with the most names does. For that purpose, all unlimited clients count as the owner 0.
/// A name that is lost in this way is *dropped*. From kDroppedNamesLevel on, a filter tells it from most new names.
class EvictedProducers {
public:
    struct Key {
        uint64_t owner, number;
        auto operator<=>(const Key&) const = default;
    };

    /// What is known about the names that an owner has lost.
    enum class Loss : uint8_t {
        unrecorded,  // some were dropped below kDroppedNamesLevel, so any name may be one of them
        filtered,    // the filter has all of them
    };
    /// The decoded values of the state store. They have not been checked against each other.
    struct Stored {
        std::map<Key, EvictedProducer> names{};
        std::map<uint64_t, Loss> losses{};                // by owner
        std::map<uint64_t, std::string> filter_blocks{};  // by number
    };

    explicit EvictedProducers(uint64_t names_max) : names_max_(names_max), dropped_(names_max) {}

    /// Remembers a removed producer. `newest` is the result of its last batch and may be null.
    void add(uint64_t owner, std::string_view name, uint64_t last_sequence, uint64_t records,
             const BatchResultRecord* newest);
    void remove(std::string_view name);
    /// Drops the names that exceed a share or the limit. Call this only after an entry is completely applied,
    /// because the entry may also reopen one of the names.
    void enforce_limit(uint32_t feature_level);
    /// Gives kLostCount to every name whose last batch is not known to be at or before `last`.
    void cut_off(Index last);
    /// Returns the history of producer `name`, or nullptr if there is none. Unless may_have_dropped() is true,
    /// nullptr means that no removed producer with this name appended any records.
    const EvictedProducer* find(std::string_view name) const;
    /// Returns false only if the stored name `name` of `owner` has never been dropped.
    bool may_have_dropped(uint64_t owner, std::string_view name) const;
    const Tally& tally() const { return tally_; }
    size_t size() const { return names_.size(); }
    uint64_t memory_bytes() const;  // estimated
    /// Returns an upper bound on memory_bytes() for `names_max` names.
    static uint64_t memory_bytes_max(uint64_t names_max);

    /// Writes the limit and the counters to the state store's header.
    void encode_into(StateHeader& header) const;
    /// Adds one key and value per remembered producer to `content`, and the filter. Returns the cost in the unit of
    /// ApplyResult::work.
    uint64_t encode_into(StoreBatch& content) const;
    /// Restores the contents from the state store. Returns false if the values are inconsistent.
    bool load(const StateHeader& header, Stored stored);

private:
    std::optional<uint64_t> find_owner_to_drop() const;
    void note_loss(uint64_t owner, uint64_t name_hash, uint32_t feature_level);
    void drop(Key key);

    uint64_t names_max_;
    uint64_t last_number_ = 0;         // the last number assigned; numbers order the names by age
    bool incomplete_ = false;          // every owner counts as having a Loss::unrecorded
    std::map<uint64_t, Loss> losses_;  // by owner
    DroppedNames dropped_;
    std::map<Key, EvictedProducer> names_;
    std::unordered_map<uint64_t, Key> by_hash_;  // by the hash of the name
    Tally tally_;
};

}  // namespace raftd::state
