// The table of topics, which is part of the replicated state (daemon/state/state.h). A point-in-time restore edits the
// table as well. The rows and names are stored in flat arrays, so that 100,000 topics take a few megabytes and can be
// encoded on the event loop. Adding or removing a topic takes logarithmic amortized time. Performs no I/O. Not
// thread-safe.
#pragma once

#include <functional>
#include <span>
#include <string>
#include <vector>

#include "base/topic.h"

namespace raftd::snapshot {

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

/// A topic and its name, which points into the table or into the caller's memory.
struct NamedTopic {
    TopicRecord record;
    std::string_view name;
};

/// Finds topics by ID or by name. Adding or removing topics invalidates all pointers and views into the table.
class TopicTable {
public:
    size_t size() const { return size_; }
    /// Returns the total size of all names.
    uint64_t name_bytes() const { return name_bytes_; }
    uint64_t memory_bytes() const { return rows_.size() * kRowBytes + names_.size(); }  // estimated
    /// Returns an upper bound on memory_bytes() for `count` topics whose names have `name_bytes` bytes in total. A
    /// sixteenth is added for the rows of removed topics.
    static uint64_t memory_bytes_max(uint64_t count, uint64_t name_bytes) {
        return (count * kRowBytes + name_bytes) * 17 / 16;
    }

    /// Returns the topic with this ID, or nullptr if the topic does not exist.
    const TopicRecord* find(TopicId id) const;
    /// Returns the topic with this name, or nullptr if the topic does not exist.
    const TopicRecord* find(std::string_view name) const;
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
    /// ID, each encoded as a TopicRecord, a u32 length and the name.
    void encode(const std::function<void(std::string key, std::string value)>& store) const;
    /// Adds the block `value`, which was stored under the ID `first`. Blocks must be passed in key order. Returns false
    /// if the block is invalid, in which case the table must be discarded.
    bool decode_block(TopicId first, std::string_view value);
    /// Returns true if the names are distinct and no topic refers to an entry after `applied`. Call this after decoding
    /// all blocks.
    bool is_consistent(Index applied) const;

private:
    struct Row {
        TopicRecord record;
        uint32_t name_size, name_offset;
        bool is_removed() const { return record.next_position == Position{}; }
    };
    static constexpr uint64_t kRowBytes = sizeof(Row) + sizeof(uint32_t);
    /// A position in by_name_.
    struct Slot {
        size_t page, offset;
    };
    std::string_view name_at(size_t row) const {
        return {names_.data() + rows_[row].name_offset, rows_[row].name_size};
    }
    size_t row_of(TopicId id) const;
    Slot slot_of(std::string_view name) const;
    void compact();

    std::vector<Row> rows_;  // in order of ID; a removed topic keeps its row until compact()
    std::string names_;      // concatenated in the order of rows_
    /// The row numbers of the existing topics in order of name, divided into pages so that a change moves only a few
    /// of them. Invariant: no page is empty.
    std::vector<std::vector<uint32_t>> by_name_;
    size_t size_ = 0;
    uint64_t name_bytes_ = 0;
};

}  // namespace raftd::snapshot
