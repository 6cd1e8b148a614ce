// Tells readers where a topic starts after an expiry or a trim of the log, both of which raise only the LSN of its
// floor (docs/internals/design.md#position-marks). The marks are part of the replicated state from feature level 5 on.
// They decide only whether a reader has lost records, never which records are live. Performs no I/O. Not thread-safe.
#pragma once

#include <functional>
#include <map>
#include <set>
#include <vector>

#include "state/topic_table.h"

namespace raftd::state {

/// The start of a run, which is a range of a topic's positions whose LSNs are consecutive.
struct PositionMark {
    Lsn previous_end{};  // the records at earlier positions precede this LSN
    Lsn lsn{};           // the record at `position` has at least this LSN
    Position position{};
    LogTime time_ms{};  // of that record
};
static_assert(sizeof(PositionMark) == 32);

/// What is known about the first live position of a topic. The two bounds are equal unless a mark is missing.
struct StartBounds {
    Position first_min{};  // the earlier positions are dead
    Position first_max{};  // this position and the later ones are live
    Lsn loss_end{};        // the topic has lost no record at or after this LSN; 0 if it has lost nothing
};

/// The marks of the topics whose live records are not a single run.
///
/// Invariants: a topic has at most kTopicMarksMax marks, in log order, and all topics have at most kMarksMax.
class PositionMarks {
public:
    /// The mark that a topic gives up leaves a span of at most about 1/64 of the time that its marks cover.
    static constexpr size_t kTopicMarksMax = 128;
    static constexpr size_t kMarksMax = 65'536;

    /// Returns the marks of `topic`, which are valid until the next change.
    std::span<const PositionMark> of(TopicId topic) const;
    /// Adds the newest mark of `topic`, and drops those that the LSN `floor` has made useless. If there are too many
    /// marks, the topic with the most gives up one.
    void add(TopicId topic, const PositionMark& mark, Lsn floor);
    /// Removes all marks of `topic`.
    void remove(TopicId topic);
    /// Keeps only the marks of the records in `topics`, which a restore has shortened.
    void cut_off(const TopicTable& topics);

    bool check_invariants() const;
    uint64_t memory_bytes() const;  // estimated
    static uint64_t memory_bytes_max();

    /// Passes the marks to `store` as keys and values for the state store.
    void encode(const std::function<void(std::string key, std::string value)>& store) const;
    /// Adds the block `value`, which was stored under the ID `first`. Returns false if the block is invalid.
    bool decode_block(TopicId first, std::string_view value);
    /// Returns true if the marks are in order, and within the existing topics of `topics`.
    bool is_consistent(const TopicTable& topics) const;

private:
    using Marks = std::vector<PositionMark>;
    void recount(TopicId topic, Marks& marks, size_t previous_count);

    std::map<TopicId, Marks> topics_;                // none is empty
    std::set<std::pair<size_t, TopicId>> by_count_;  // one element for each topic
    size_t count_ = 0;
};

}  // namespace raftd::state
