// Orders the losses of records in time, so that a reader of a pattern can accept the losses so far and no later one.
//
// Such a reader accepts losses with one number. The LSN after the lost records cannot be that number, because another
// topic may lose older records later. Each loss therefore has a *stamp*, which is a logical clock in the unit of LSNs:
// it follows the lost records, and exceeds the stamps of all losses that earlier entries have caused. Below
// kLossStampsLevel, a stamp is only the LSN after the lost records. Performs no I/O. Not thread-safe.
// Read next: state/state_losses.cpp, which finds the losses of an entry.
#pragma once

#include <algorithm>
#include <span>
#include <string_view>
#include <vector>

#include "base/topic.h"
#include "state/store.h"

namespace raftd::state {

/// The lowest feature level at which stamps order the losses in time.
inline constexpr uint32_t kLossStampsLevel = 7;

/// The records that one or more topics have lost. All zeros if there are none.
struct Loss {
    Lsn end{};    // no lost record has this LSN or a higher one
    Lsn stamp{};  // of the latest loss; at least `end`

    /// Returns true if a reader must fail that continues at `next` and has accepted the stamps up to `accepted`.
    bool stops_reader(Lsn next, Lsn accepted) const { return end > next && stamp > accepted; }
    /// Grows to include `other`.
    void extend(const Loss& other) { *this = {std::max(end, other.end), std::max(stamp, other.stamp)}; }
    bool operator==(const Loss&) const = default;
};

/// Holds the latest stamp, and the stamps of those existing topics for which the end of the loss was too low.
class LossStamps {
public:
    /// Returns a number that no stamp so far exceeds.
    Lsn latest() const { return latest_; }
    /// Returns the loss of `topic`, whose lost records end before `end`.
    Loss find(TopicId topic, Lsn end) const;

    /// Makes all later stamps exceed `lsn`.
    void pass(Lsn lsn) { latest_ = std::max(latest_, lsn); }
    /// Gives one new stamp to `topics`, which must be distinct.
    void stamp(std::vector<TopicId> topics);
    /// Forgets the stamps of `topics`, which must be sorted. Returns the cost in the unit of ApplyResult::work.
    uint64_t remove(std::span<const TopicId> topics);
    /// Forgets the stamps of the topics that were created after the entry `last`.
    void cut_off(Index last);

    uint64_t memory_bytes() const { return memory_bytes_max(rows_.size()); }
    /// Returns an upper bound on memory_bytes() in a cluster with up to `topics_max` topics.
    static uint64_t memory_bytes_max(uint64_t topics_max) { return topics_max * sizeof(Row); }

    /// Adds the stamps to `content` as keys and values for the state store. Adds nothing if latest() is 0.
    void encode_into(StoreBatch& content) const;
    /// Returns true if `key` is a state store key that decode_entry() handles.
    static bool owns_key(std::string_view key);
    /// Loads one key and value. Keys must be passed in order. Returns false if the value is invalid.
    bool decode_entry(std::string_view key, std::string_view value);

private:
    struct Row {
        TopicId topic = kNoTopic;
        Lsn stamp{};
    };

    Lsn latest_{};
    std::vector<Row> rows_;  // Invariant: in order of ID, and no stamp exceeds `latest_`.
};

}  // namespace raftd::state
