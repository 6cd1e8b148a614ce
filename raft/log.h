// The core's view of the log: terms (run-length encoded), configurations, and the sizes of recent entries.
// Payloads are not stored.
#pragma once

#include <algorithm>
#include <span>
#include <vector>

#include "raft/ring.h"
#include "raftd/configuration.h"
#include "raftd/raft_step.h"

namespace raftd::raft {

/// The sizes of the most recent entries. They are stored as prefix sums, so the size of a range takes
/// constant time.
class EntrySizes {
public:
    /// Tracks at most kEntriesMax entries with a total size of at most `bytes_max`. The newest entry is
    /// tracked even if it is larger.
    explicit EntrySizes(uint64_t bytes_max) : bytes_max_(bytes_max) {}
    static constexpr size_t kEntriesMax = size_t{1} << 17;

    /// Records the size of the next entry, and evicts the oldest entries if a limit is exceeded.
    void push(const EntryMeta& entry);
    /// Removes the entries after `keep_upto`.
    void truncate_after(Index keep_upto);
    void clear() {
        end_offsets_.clear();
        is_continued_.clear();
    }
    bool contains(Index index) const {
        return !end_offsets_.empty() && index >= first_ && index - first_ < end_offsets_.size();
    }
    /// Returns the total size of the entries in [first, last]. Both must be tracked.
    uint64_t bytes(Index first, Index last) const { return end_offset(last) - start_offset(first); }
    /// Returns the greatest index in [first, last] at which a message from `first` can end within `bytes_max`, or
    /// first - 1 if there is none. A message can end at `last`, and at any entry that is not continued. Both bounds
    /// must be tracked.
    Index last_within(Index first, Index last, uint64_t bytes_max) const;
    /// Returns the least index in [first, last] at which a message can end. Both bounds must be tracked.
    Index first_end(Index first, Index last) const;
    /// Returns the index of the oldest tracked entry.
    Index first() const { return first_; }
    size_t count() const { return end_offsets_.size(); }
    uint64_t total_bytes() const { return end_offsets_.empty() ? 0 : end_offsets_.back() - base_offset_; }

    template <class Archive>
    void serialize(Archive& archive) {
        archive(bytes_max_, base_offset_, first_, end_offsets_, is_continued_);
    }

private:
    uint64_t end_offset(Index index) const { return end_offsets_[index - first_]; }
    uint64_t start_offset(Index index) const {
        return index == first_ ? base_offset_ : end_offsets_[index - first_ - 1];
    }

    uint64_t bytes_max_;
    uint64_t base_offset_ = 0;  // prefix sum before the oldest tracked entry
    Index first_{};
    Ring<uint64_t> end_offsets_;
    Ring<uint8_t> is_continued_;  // EntryMeta::is_continued, for the same entries
};

/// The metadata of the entries in (base, last]. The base is the genesis or the last dropped entry, of which
/// only the term and index are known.
class Log {
public:
    explicit Log(uint64_t sizes_bytes_max) : sizes_(sizes_bytes_max) {}
    /// Builds the log from `recovered`, whose runs must increase in term and index and whose configurations
    /// must include that of the base. `sizes_bytes_max` is the limit for EntrySizes.
    Log(const RecoveredState& recovered, uint64_t sizes_bytes_max);

    EntryId base() const { return base_; }
    Index last() const { return last_; }
    EntryId last_id() const { return {term_at(last_), last_}; }
    /// Returns the term of the entry at `index`, or 0 if `index` is before the base or after the last entry.
    Term term_at(Index index) const;
    /// Returns true if `at` is the base or an entry in this log.
    bool matches(EntryId at) const {
        return at.index >= base_.index && at.index <= last_ && term_at(at.index) == at.term;
    }
    /// Returns the last entry whose index is at most `at.index` and whose term is at most `at.term`, or the
    /// base if there is no such entry.
    EntryId find_conflict_by_term(EntryId at) const;

    /// Appends `entries`, which must directly follow the last entry.
    void append(std::span<const EntryMeta> entries);
    /// Removes the entries after `keep_upto`, which must not be before the base.
    void truncate_after(Index keep_upto);
    /// Replaces the assumed terms and configurations of the repaired entries in [first, last] with the actual
    /// ones. The range must be within (base, last()]. `runs` must cover the range and may start before it.
    void replace_metadata(Index first, Index last, std::span<const TermRun> runs, std::span<const ConfigEntry> configs);
    /// Advances the base to `upto` and keeps the later entries. Has no effect if `upto` is not after the
    /// base; otherwise matches(upto) must be true.
    void drop_through(EntryId upto);
    /// Discards all entries and restarts the log at `base` with the configuration `members`.
    void reset(EntryId base, const Configuration& members);
    /// Replaces the configuration at the base with `members`, which comes from a snapshot.
    void set_base_config(const Configuration& members);

    /// Returns the latest configuration, whether or not it is committed (thesis 4.1).
    const ConfigEntry& active_config() const { return configs_.back(); }
    /// Returns the latest configuration at or before `index`, or the oldest known configuration if there is
    /// none.
    const ConfigEntry& config_at(Index index) const;
    /// Returns the highest member ID ever seen. Truncation does not lower this value.
    NodeId max_member_id() const { return max_member_id_; }
    void raise_max_member_id(NodeId upto) { max_member_id_ = std::max(max_member_id_, upto); }
    /// Returns a counter that increases whenever the active configuration may have changed.
    uint64_t config_version() const { return config_version_; }
    const EntrySizes& sizes() const { return sizes_; }
    std::span<const TermRun> runs() const { return runs_; }
    std::span<const ConfigEntry> configs() const { return configs_; }

    template <class Archive>
    void serialize(Archive& archive) {
        archive(base_, last_, runs_, configs_, config_version_, max_member_id_, sizes_);
    }

private:
    EntryId base_;
    Index last_{};
    std::vector<TermRun> runs_;         // all start after the base; terms and indexes increase
    std::vector<ConfigEntry> configs_;  // sorted and never empty; the first is at or before the base
    uint64_t config_version_ = 1;
    NodeId max_member_id_{};
    EntrySizes sizes_;

    void raise_max_member_id(const Configuration& members);
};

}  // namespace raftd::raft
