#include "snapshot/topic_rows.h"

#include <algorithm>

namespace raftd::snapshot {

std::span<const TopicRow> TopicQuery::select(std::span<const TopicRow> sorted) const {
    const auto first = std::partition_point(sorted.begin(), sorted.end(), [this](auto& row) { return is_after(row); });
    return {first, std::partition_point(first, sorted.end(), [this](auto& row) { return row.topic == topic; })};
}

std::vector<TimedRow> make_topic_rows(ByteView entries) {
    std::vector<TimedRow> batches, rows;
    EntryCursor cursor(entries);
    while (const EntryHeader* header = cursor.next())
        if (header->topic != kNoTopic)
            batches.push_back({TopicRow::of(*header), find_record_time_max(*header, cursor.body())});
    std::sort(batches.begin(), batches.end());
    for (const TimedRow& batch : batches)
        if (!rows.empty() && rows.back().topic == batch.topic &&
            rows.back().position + rows.back().record_count == batch.position &&
            rows.back().record_count <= UINT32_MAX - batch.record_count) {
            rows.back().extend(batch);
            rows.back().time_max_ms = std::max(rows.back().time_max_ms, batch.time_max_ms);
        } else {
            rows.push_back(batch);
        }
    return rows;
}

}  // namespace raftd::snapshot
