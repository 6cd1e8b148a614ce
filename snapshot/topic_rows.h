// The rows of the topic index, which tells a reader of one topic which parts of the log to read. An archive has one
// row for each topic in each frame (snapshot/archive.h). The daemon keeps similar rows in memory for the entries that
// are not archived yet (daemon/log/topic_index.h). Performs no I/O.
#pragma once

#include <span>
#include <vector>

#include "base/compacted_batch.h"
#include "base/topic.h"

namespace raftd::snapshot {

/// States that a range of entries contains consecutive records of a topic. The range starts and ends with a batch of
/// that topic. Rows sort by topic and then by position.
struct TopicRow {
    TopicId topic = kNoTopic;
    Position position{};  // position of the first record
    Index first{};
    uint32_t record_count = 0;
    uint32_t entry_count = 0;  // including the entries of other topics

    /// Returns the row for a single batch that has a topic. The row includes the positions that compaction has emptied.
    static TopicRow of(const EntryHeader& batch) {
        const auto count = static_cast<uint32_t>(batch.position - first_covered(batch) + batch.record_count);
        return {batch.topic, first_covered(batch), Index{batch.index}, count, 1};
    }
    Index last() const { return first + entry_count - 1; }
    /// Extends this row to the end of `next`, which must have the topic's next records.
    void extend(const TopicRow& next) {
        record_count += next.record_count;
        entry_count = static_cast<uint32_t>(next.last() - first) + 1;
    }
    auto operator<=>(const TopicRow&) const = default;
};
static_assert(sizeof(TopicRow) == 32);

/// A row with the greatest record time among its records (see find_record_time_max()).
struct TimedRow : TopicRow {
    uint64_t time_max_ms = UINT64_MAX;  // UINT64_MAX if unknown
};
static_assert(sizeof(TimedRow) == 40);

/// Selects the records of `topic` that are at or after both `position` and the entry `from`.
struct TopicQuery {
    TopicId topic = kNoTopic;
    Position position{};
    Index from{};
    uint64_t time_min_ms = 0;  // a search may omit the rows that have only earlier record times

    /// Returns true if the query starts after `row`, in sort order.
    bool is_after(const TopicRow& row) const {
        if (row.topic != topic) return row.topic < topic;
        return row.position + row.record_count <= position || row.last() < from;
    }
    /// Returns the rows of `sorted` that have selected records.
    std::span<const TopicRow> select(std::span<const TopicRow> sorted) const;
};

/// Returns one row for each topic in the encoded `entries`, in sort order.
std::vector<TimedRow> make_topic_rows(ByteView entries);

}  // namespace raftd::snapshot
