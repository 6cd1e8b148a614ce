// The table of topics, which is part of the replicated state (state/state.h). The rows and names are stored in flat
// arrays, so that 100,000 topics take a few megabytes and can be encoded on the event loop. Adding or removing a topic
// takes logarithmic amortized time. Performs no I/O. Not thread-safe.
#pragma once

#include <functional>
#include <map>
#include <optional>
#include <span>
#include <string>
#include <vector>

#include "base/time_types.h"
#include "base/topic.h"
#include "state/owners.h"

namespace raftd::state {

/// The replicated state of one topic, apart from its name.
struct TopicRecord {
    TopicId id = kNoTopic;
    Position next_position{1};
    /// No batch of the topic has a higher index. This is the index of the newest batch, except after a point-in-time
    /// restore. It is 0 if the topic has never had a batch.
    Index last_index{};
    bool operator==(const TopicRecord&) const = default;
};
static_assert(sizeof(TopicRecord) == 24);

/// A topic's own settings (pb::TopicSettings). Each field is 0 if it is not set.
struct TopicSettings {
    enum class Cleanup : uint64_t { unset, delete_only, compact, compact_and_delete, none };
    uint64_t retention_ms = 0;  // UINT64_MAX keeps records forever
    uint64_t tombstone_ms = 0;
    uint64_t lag_ms = 0;  // newer records are not compacted
    Cleanup cleanup = Cleanup::unset;
    uint64_t retention_bytes = 0;  // per partition; UINT64_MAX for no limit
    bool operator==(const TopicSettings&) const = default;
};

/// How long a topic's records are kept. All zeros if the topic only follows the default.
struct TopicPolicy {
    uint64_t age_ms = 0;        // 0 if the default applies; UINT64_MAX keeps records forever
    uint64_t bytes_max = 0;     // 0 for no limit
    uint64_t tombstone_ms = 0;  // 0 unless the topic is compacted
    uint64_t lag_ms = 0;        // newer records are not compacted
    bool has_age_limit() const { return age_ms != 0 && age_ms != UINT64_MAX; }
    bool is_compacted() const { return tombstone_ms != 0; }
    bool operator==(const TopicPolicy&) const = default;
};

/// The extent and the retention of a topic. See state/topic_retention.h for the functions that interpret it.
struct TopicDetails {
    Lsn begin_lsn{}, end_lsn{};  // all live records of the topic are within [begin_lsn, end_lsn)
    uint64_t bytes = 0;          // encoded size of the batches that were appended to the topic
    LogTime last_write_ms{};     // log time of the latest of those batches
    Position first_position{};   // the records at earlier positions are dead; only rises
    Lsn first_lsn{};             // the records before this LSN are dead; only rises, and only if a record may have died
    uint16_t rule = 0;           // Pattern::specificity() of the most specific rule that covers the topic, or 0
    uint16_t texts = 0;          // see SettingTexts
    uint8_t has_gaps = 0;        // 1 if the topic is or was compacted
    uint8_t replication_factor = 0;  // see pb::CreateTopics
    uint16_t has_unknown_start = 0;  // 1 if `first_lsn` may have passed the record at `first_position`
    TopicPolicy policy{};            // follows from the rule and the settings; see TopicRetention::policy_of()
    TopicSettings settings{};
    /// Returns true if neither the default nor a trim of the log deletes the topic's records.
    bool has_own_age() const { return policy.age_ms != 0; }
    bool operator==(const TopicDetails&) const = default;
};
static_assert(sizeof(TopicDetails) == 128);

/// A topic and its name, which points into the table or into the caller's memory.
struct NamedTopic {
    TopicRecord record;
    std::string_view name;
    TopicDetails details{};
    uint64_t owner = 0;  // see state/owners.h
};

/// Finds topics by ID or by name. Adding or removing topics invalidates all pointers and views into the table.
///
/// Invariants: each row has its details and its name, the name index has as many pages as the topics need, and removed
/// topics take no more memory than memory_bytes_max() allows. The age index, if there is one, has each age limit.
class TopicTable {
public:
    size_t size() const { return size_; }
    /// Returns the total size of all names.
    uint64_t name_bytes() const { return name_bytes_; }
    /// Return the number of topics, and the size of their names, for each owner other than 0.
    const Tally& count_tally() const { return count_tally_; }
    const Tally& name_tally() const { return name_tally_; }
    uint64_t memory_bytes() const { return rows_.size() * kRowBytes + names_.size(); }  // estimated
    /// Returns the part of memory_bytes() that the details take.
    uint64_t details_bytes() const { return details_.size() * sizeof(TopicDetails); }
    /// Returns an upper bound on memory_bytes() for `count` topics whose names have `name_bytes` bytes in total. A
    /// sixteenth is added for the rows of removed topics.
    static uint64_t memory_bytes_max(uint64_t count, uint64_t name_bytes) {
        return (count * kRowBytes + name_bytes) * 17 / 16;
    }

    /// Returns the topic with this ID, or nullptr if the topic does not exist.
    const TopicRecord* find(TopicId id) const;
    /// Returns the topic with this name, or nullptr if the topic does not exist.
    const TopicRecord* find(std::string_view name) const;
    /// Returns true if the topic `name` is partition 0 of several (base/bare_name.h).
    bool has_partitions(std::string_view name) const;
    /// Returns a copy of the topic with this ID, or std::nullopt if the topic does not exist.
    std::optional<NamedTopic> describe(TopicId id) const;
    /// Returns the details of the topic for modification, or nullptr if the topic does not exist. After a change of the
    /// age limit, the caller must call edit(), which discards the age index.
    TopicDetails* find_details(TopicId id);
    /// Calls `visitor` for each topic whose name starts with `prefix`, in order of name. If `prefix` is empty, the
    /// topics are in order of ID instead. Returns the cost, as add() does.
    uint64_t visit(std::string_view prefix, const std::function<void(const NamedTopic&)>& visitor) const;
    /// Visits topics like visit(), and stores the changes that `editor` makes to their details.
    uint64_t edit(std::string_view prefix, const std::function<void(NamedTopic&)>& editor);
    /// Calls `expire` for each topic whose age limit is at most `age_ms`, in no particular order. May skip a topic that
    /// an earlier call has covered with the same or a higher `before`, which must not exceed the end of the log.
    /// Returns the cost, as add() does.
    uint64_t expire_aged(uint64_t age_ms, Lsn before, const std::function<void(TopicId, TopicDetails&)>& expire);
    /// Returns the name of the topic, or an empty view if no topic has this ID.
    std::string_view name_of(TopicId id) const;
    /// Returns the number of topics whose names sort before `name`.
    size_t rank_of(std::string_view name) const;
    /// Returns the topic at `rank` in order of name. Requires rank < size().
    NamedTopic at_rank(size_t rank) const;

    /// Adds topics. Their names must be new and distinct, and their IDs must ascend and exceed all existing IDs.
    /// Returns the cost as a number of random accesses to rows.
    uint64_t add(std::span<const NamedTopic> topics);
    /// Removes the topics with the given IDs, and ignores unknown IDs. Returns the cost, as add() does.
    uint64_t remove(std::span<const TopicId> ids);
    /// Records that the entry at `index` added `count` records at `position`. Returns false and changes nothing unless
    /// the topic exists and `position` is its next position.
    bool add_batch(TopicId id, Position position, uint32_t count, Index index);

    /// Passes the table to `store` as keys and values for the state store. A value is a block of topics in order of
    /// ID, each encoded as a TopicRecord, a u32 length and the name. See also encode_details().
    void encode_blocks(const std::function<void(std::string key, std::string value)>& store) const;
    /// Passes the details of each block to `store` under a separate key. Omits the blocks whose details are all zeros.
    void encode_details(const std::function<void(std::string key, std::string value)>& store) const;
    /// Passes the IDs of each owner's topics to `store`.
    void encode_owners(const std::function<void(std::string key, std::string value)>& store) const;
    /// Gives the topics in `value`, which comes from encode_owners(), to `owner`. Call this after decoding all blocks.
    /// Returns false if a topic does not exist or already has an owner.
    bool decode_owned(uint64_t owner, std::string_view value);
    /// Adds the block `value`, which was stored under the ID `first`. Blocks must be passed in key order. Returns false
    /// if the block is invalid, in which case the table must be discarded.
    bool decode_block(TopicId first, std::string_view value);
    /// Adds the details `value` for the block that starts with the topic `first`. Call this after decoding all blocks.
    /// Returns false if the details are invalid.
    bool decode_details(TopicId first, std::string_view value);
    /// Returns true if the names are distinct and no topic refers to an entry after `applied`. Call this after decoding
    /// all blocks.
    bool is_consistent(Index applied) const;
    bool check_invariants() const;

private:
    struct Row {
        TopicRecord record;
        uint32_t name_size, name_offset;
        uint64_t owner = 0;
        bool is_removed() const { return record.next_position == Position{}; }
    };
    static constexpr uint64_t kRowBytes = sizeof(Row) + sizeof(TopicDetails) + sizeof(uint32_t);
    /// A position in by_name_.
    struct Slot {
        size_t page, offset;
    };
    /// The topics that have one age limit.
    struct AgeGroup {
        std::vector<uint32_t> rows;  // includes removed topics
        Lsn expired_before{};        // none of the topics has an earlier live record
    };
    std::string_view name_at(size_t row) const {
        return {names_.data() + rows_[row].name_offset, rows_[row].name_size};
    }
    NamedTopic topic_at(size_t row) const { return {rows_[row].record, name_at(row), details_[row], rows_[row].owner}; }
    uint64_t for_each_row(std::string_view prefix, const std::function<void(size_t row)>& action) const;
    template <typename Append, typename Finish>
    void for_each_block(Append append, Finish finish) const;
    size_t row_of(TopicId id) const;
    Slot slot_of(std::string_view name) const;
    void set_owner(Row& row, uint64_t owner);
    void index_age(size_t row);
    void compact();

    std::vector<Row> rows_;              // in order of ID; a removed topic keeps its row until compact()
    std::vector<TopicDetails> details_;  // one for each row
    std::string names_;                  // concatenated in the order of rows_
    /// The row numbers of the existing topics in order of name, divided into pages so that a change moves only a few
    /// of them. Invariant: no page is empty.
    std::vector<std::vector<uint32_t>> by_name_;
    /// The age index is not stored. edit() and compact() discard it, and expire_aged() builds it again.
    std::optional<std::map<uint64_t, AgeGroup>> by_age_;
    size_t size_ = 0;
    uint64_t name_bytes_ = 0;
    Tally count_tally_, name_tally_;
};

}  // namespace raftd::state
