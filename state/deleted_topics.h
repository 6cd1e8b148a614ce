// The latest deletions of topics that had records. A reader of a pattern omits deleted topics, so only this part of the
// replicated state can tell it that a deletion has overtaken it (docs/internals/design.md#deleted-topics).
// Performs no I/O. Not thread-safe. Read next: daemon/tails/pattern_tail.h.
#pragma once

#include <deque>
#include <map>
#include <string>
#include <string_view>

#include "base/pattern.h"
#include "base/topic.h"
#include "state/loss_stamps.h"

namespace raftd::state {

/// A topic that had records when it was deleted.
struct DeletedTopic {
    std::string name;
    Lsn begin{}, end{};  // all of its records are within [begin, end)
    Index deleted_at{};
    Lsn stamp{};  // of the loss; DeletedTopics::add() raises it to `end`
    Loss loss() const { return {end, stamp}; }
};

/// Keeps the last kCountMax deletions. Each earlier one is part of a summary, which stands for all names with a prefix.
/// The prefixes are as long as possible, so that the deletions of one team do not affect the readers of another.
class DeletedTopics {
public:
    static constexpr size_t kCountMax = 2048;  // two of the largest commands
    static constexpr size_t kSummariesMax = 128;

    /// The LSNs in [next, stop) that a reader has yet to receive, the last entry whose deletions it disregards, and the
    /// last stamp that it has accepted.
    struct Reader {
        Lsn next{}, stop{};
        Index as_of{};
        Lsn accepted_loss{};
    };

    /// Records a deletion, which must not precede the ones that were recorded before. Returns the approximate number
    /// of names that were compared.
    size_t add(DeletedTopic topic);
    /// Returns what `reader` of `pattern` has lost through deletions, which is all zeros unless the reader must fail. A
    /// summary counts as a topic of every pattern that it overlaps. Takes time for each deletion after Reader::as_of.
    Loss find_loss(const Pattern& pattern, const Reader& reader) const;

    /// Returns the entry of the latest deletion, or 0 if there is none.
    Index last_index() const { return topics_.empty() ? Index{} : topics_.back().deleted_at; }

    uint64_t memory_bytes() const { return (topics_.size() + summaries_.size()) * kTopicBytes; }  // an upper bound
    static uint64_t memory_bytes_max() { return (kCountMax + kSummariesMax) * kTopicBytes; }

    /// Returns the value for the state store, which is empty if no deletion was recorded.
    std::string encode() const;
    /// Loads the result of encode() into an empty object. Returns false if `value` is invalid.
    bool decode(std::string_view value);

private:
    static constexpr uint64_t kTopicBytes = sizeof(DeletedTopic) + kTopicNameBytesMax + 17;
    struct Summary {
        Index deleted_at{};  // the latest of the deletions
        Loss loss{};
    };
    void summarize(const std::string& prefix, Summary summary);
    std::string find_longest_common_prefix() const;

    std::map<std::string, Summary> summaries_;  // Invariant: no prefix starts with another one.
    std::deque<DeletedTopic> topics_;           // Invariant: in order of deletion, and none precedes a summary.
};

}  // namespace raftd::state
