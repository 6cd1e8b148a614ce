// The log as the core knows it: which term each entry has (as runs), where configurations are, and how large
// the newest entries are. No payloads, nothing per entry but a size in a bounded ring. Indexes run from
// base + 1 to last; the base itself is known by term and index only (genesis or snapshot).
#pragma once

#include <algorithm>
#include <span>
#include <vector>

#include "base/configuration.h"
#include "raft/ring.h"
#include "raft/step.h"

namespace raftd::raft {

/// Sizes of the newest entries, as running sums, so that a range costs one subtraction.
class EntrySizes {
public:
    /// Keeps at most `bytes_max` bytes' worth of entries (but always one) and at most kEntriesMax of them.
    explicit EntrySizes(uint64_t bytes_max) : bytes_max_(bytes_max) {}
    static constexpr size_t kEntriesMax = size_t{1} << 17;

    void push(Index index, uint32_t bytes);
    void truncate_after(Index keep_upto);
    void clear() { end_offsets_.clear(); }
    bool contains(Index index) const {
        return !end_offsets_.empty() && index >= first_ && index - first_ < end_offsets_.size();
    }
    /// Bytes of [first, last]. Requires: holds both.
    uint64_t bytes(Index first, Index last) const { return end_offset(last) - start_offset(first); }
    /// The greatest index in [first, last] with [first, index] within bytes_max; first - 1 when not even one
    /// fits.
    Index last_within(Index first, Index last, uint64_t bytes_max) const;
    Index first() const { return first_; }
    size_t count() const { return end_offsets_.size(); }
    uint64_t total_bytes() const { return end_offsets_.empty() ? 0 : end_offsets_.back() - base_offset_; }

    template <class Archive>
    void serialize(Archive& archive) {
        archive(bytes_max_, base_offset_, first_, end_offsets_);
    }

private:
    uint64_t end_offset(Index index) const { return end_offsets_[index - first_]; }
    uint64_t start_offset(Index index) const {
        return index == first_ ? base_offset_ : end_offsets_[index - first_ - 1];
    }

    uint64_t bytes_max_;
    uint64_t base_offset_ = 0;  // sum before the first entry that is kept
    Index first_{};
    Ring<uint64_t> end_offsets_;
};

class Log {
public:
    explicit Log(uint64_t sizes_bytes_max) : sizes_(sizes_bytes_max) {}
    /// Requires: runs rise in term and index; configs has at least the base's.
    Log(const RecoveredState& recovered, uint64_t sizes_bytes_max);

    EntryId base() const { return base_; }
    Index last() const { return last_; }
    EntryId last_id() const { return {term_at(last_), last_}; }
    /// 0 when unknown (below the base, after the end).
    Term term_at(Index index) const;
    bool matches(EntryId at) const {
        return at.index >= base_.index && at.index <= last_ && term_at(at.index) == at.term;
    }
    /// The greatest index <= `at.index` here whose term is <= `at.term`; the base's when none above it is.
    EntryId find_conflict_by_term(EntryId at) const;

    /// Requires: entries follow the end.
    void append(std::span<const EntryMeta> entries);
    /// Requires: base <= keep.
    void truncate_after(Index keep_upto);
    /// The runs and configurations of [first, last], which had been damaged, replace what the log assumed
    /// there. Requires: base < first, last <= last(); `runs` cover all of it, and maybe what lies before it.
    void replace_metadata(Index first, Index last, std::span<const TermRun> runs,
                          std::span<const ConfigEntry> configs);
    /// The base moves up; entries after it stay. Requires: matches(upto).
    void compact(EntryId upto);
    /// Nothing is left but the base and its configuration.
    void reset(EntryId base, const Configuration& members);
    /// The configuration at the base is replaced by what a snapshot says it is.
    void set_base_config(const Configuration& members);

    /// The configuration in force: the newest in the log, else the base's.
    const ConfigEntry& active_config() const { return configs_.back(); }
    /// The newest at or below `index`.
    const ConfigEntry& config_at(Index index) const;
    /// The highest id of any member that was ever seen; doesn't fall with a truncation.
    NodeId max_member_id() const { return max_member_id_; }
    void raise_max_member_id(NodeId upto) { max_member_id_ = std::max(max_member_id_, upto); }
    /// Rises whenever the configuration in force may have changed.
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
    std::vector<TermRun> runs_;         // Invariant: first > base, rising in term and first
    std::vector<ConfigEntry> configs_;  // Invariant: not empty, rising; [0] is at or below the base
    uint64_t config_version_ = 1;
    NodeId max_member_id_{};
    EntrySizes sizes_;

    void raise_max_member_id(const Configuration& members);
};

}  // namespace raftd::raft
