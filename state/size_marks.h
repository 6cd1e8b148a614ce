// Tells how many of the bytes that were appended to a topic belong to its later positions, which is the topic's size
// once the earlier ones are dead. A mark divides records of different sizes, and the records between two marks count
// as equal. A topic whose records are similar has no marks. The marks are part of the replicated state from feature
// level 7 on, and serve only estimates. Performs no I/O. Not thread-safe. Read next: state/topic_retention.h.
#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <string>
#include <string_view>
#include <vector>

#include "state/topic_table.h"

namespace raftd::state {

/// The feature level from which batches add size marks.
inline constexpr uint32_t kSizeMarksLevel = 7;

/// A point in a topic between two batches.
struct SizeMark {
    Position position{1};
    uint64_t bytes_before = 0;  // the encoded size of the batches before `position`
};
static_assert(sizeof(SizeMark) == 16);

/// The marks of the topics whose records differ in size.
///
/// Invariants: at most kTopicsMax topics have marks. Each has 1 to kTopicMarksMax, whose positions ascend.
class SizeMarks {
public:
    static constexpr size_t kTopicMarksMax = 16;
    static constexpr size_t kTopicsMax = 8192;

    /// Estimates the encoded size of the records of `topic` from the position `first` on. Takes logarithmic time.
    [[nodiscard]] uint64_t bytes_from(const NamedTopic& topic, Position first) const;

    /// Adds a mark at `start`, where the batch that ends at `end` begins, if the batch's records differ in size from
    /// the earlier ones. `find_first` returns a position before which the topic has no live record.
    void add_batch(TopicId topic, SizeMark start, SizeMark end, const std::function<Position()>& find_first);
    /// Removes all marks of `topic`.
    void remove(TopicId topic) { topics_.erase(topic); }
    /// Keeps only the marks of the records in `topics`, which a restore has shortened.
    void cut_off(const TopicTable& topics);

    [[nodiscard]] uint64_t memory_bytes() const { return topics_.size() * kTopicBytes; }  // estimated
    static uint64_t memory_bytes_max() { return kTopicsMax * kTopicBytes; }

    /// Returns the stored form, which is empty if there are no marks.
    [[nodiscard]] std::string encode() const;
    /// Loads the result of encode(). Returns false if `value` is invalid.
    bool decode(std::string_view value);
    /// Returns true if the marks are in order, and within the existing topics of `topics`.
    [[nodiscard]] bool is_consistent(const TopicTable& topics) const;

private:
    using Marks = std::vector<SizeMark>;
    static constexpr uint64_t kTopicBytes = 96 + (kTopicMarksMax * sizeof(SizeMark));  // with a tree node

    std::map<TopicId, Marks> topics_;
};

}  // namespace raftd::state
