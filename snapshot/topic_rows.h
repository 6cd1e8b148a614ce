// The rows of the topic index, which tells a reader of one topic which parts of the log to read. An archive has one
// row for each topic in each frame (snapshot/archive.h). The daemon keeps similar rows in memory for the entries that
// are not archived yet (daemon/log/topic_index.h). Performs no I/O.
#pragma once

#include <span>
#include <vector>

#include "base/compacted_batch.h"
#include "base/topic.h"

namespace raftd::snapshot {

/// States that a range of entries contains the records of a topic at the positions in [position, end). The range starts
/// and ends with a batch of that topic. Positions in between have no record only if the topic is compacted, or if it is
/// kNoTopic, whose positions are LSNs. Rows sort by topic and then by position.
struct TopicRow {
    TopicId topic = kNoTopic;
    Position position{};  // position of the first batch
    Position end{};       // the position after the last batch
    Index first{};
    uint32_t entry_count = 0;   // including the entries of other topics
    uint32_t record_count = 0;  // the records that are present
    uint64_t bytes = 0;         // the encoded size of the topic's batches

    /// Returns the row for a single ordinary or compacted batch.
    static TopicRow of(const EntryHeader& batch) {
        const Position position = batch.topic != kNoTopic ? batch.position : as_position(Lsn{batch.lsn_first});
        return {batch.topic,         position, position + batch.record_count,
                Index{batch.index},  1,        count_present(batch),
                encoded_bytes(batch)};
    }
    Index last() const { return first + entry_count - 1; }
    /// Extends this row to the end of `next`, which must have the topic's next records.
    void extend(const TopicRow& next) {
        end = next.end;
        entry_count = static_cast<uint32_t>(next.last() - first) + 1;
        record_count += next.record_count;
        bytes += next.bytes;
    }
    auto operator<=>(const TopicRow&) const = default;
};
static_assert(sizeof(TopicRow) == 48);

/// A row as a file stores it, with the greatest record time among its records (see find_record_time_max()).
struct TimedRow : TopicRow {
    uint64_t time_max_ms = UINT64_MAX;  // UINT64_MAX if unknown
    Lsn first_lsn{};                    // of the first record that is present
};
static_assert(sizeof(TimedRow) == 64);

/// Selects the records of `topic` that are at or after both `position` and the entry `from`.
struct TopicQuery {
    TopicId topic = kNoTopic;
    Position position{};
    Index from{};
    uint64_t time_min_ms = 0;   // a search may omit the rows that have only earlier record times
    Position stop{UINT64_MAX};  // a search may end with the row that reaches this position

    /// Returns true if the query starts after `row`, in sort order.
    bool is_after(const TopicRow& row) const {
        if (row.topic != topic) return row.topic < topic;
        return row.end <= position || row.last() < from;
    }
    /// Returns the rows of `sorted` that have selected records.
    std::span<const TopicRow> select(std::span<const TopicRow> sorted) const;
};

/// Returns one row for each topic, including kNoTopic, in the encoded `entries`, in sort order.
std::vector<TimedRow> make_topic_rows(ByteView entries);

}  // namespace raftd::snapshot
