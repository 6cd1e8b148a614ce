// An independent model of the keys in the committed log (P17). The model replays the log and never uses the key index.
// RetentionChecker decides which records are live.
//
// Read next: key_checker.h (appends), key_read.h (reads) and sim/monitors/run_checker.h (the files of the index), which
// compare what they observe with this model.
#pragma once

#include "sim/checks/retention_checker.h"

namespace raftd::sim {

/// Knows the key, the stored ID and the append of every committed record.
class KeyHistory {
public:
    struct Record {
        std::optional<std::string> key{};
        std::string stored_id{};  // StoredId::id, if the record has that header
        Lsn append_first{};       // the first record of the append that contains this one
    };

    explicit KeyHistory(const RetentionChecker& retention) : retention_(retention) {}

    /// Adds a committed entry, which `retention` has already applied.
    void on_entry(const EntryHeader& header, ByteView body);

    const RetentionChecker& retention() const { return retention_; }
    Lsn lsn_end() const { return Lsn{records_.size()}; }
    /// Returns the record `lsn`, which must be committed.
    const Record& at(Lsn lsn) const { return records_.at(raw(lsn)); }
    /// Returns all records that the key has ever had in the topic, in order.
    std::span<const Lsn> records_of(TopicId topic, const std::string& key) const;
    /// Returns the key's newest record before `end`, or 0 if there is none or it is dead as of the entry `at`.
    Lsn newest(TopicId topic, const std::string& key, Lsn end, Index at) const;
    bool is_tombstone(Lsn lsn) const { return lsn != Lsn{} && retention_.compaction().at(lsn).is_tombstone; }
    /// Returns the version of a key whose newest live record is `lsn`.
    Lsn version_of(Lsn lsn) const { return is_tombstone(lsn) ? Lsn{} : lsn; }
    /// Returns the key's version after the last committed entry. `topic` is a name.
    Lsn version(const std::string& topic, const std::string& key) const;
    /// Returns true if the topic was compacted at the entry `at` or earlier.
    bool was_compacted(TopicId topic, Index at) const;
    /// Returns true if the feature level allowed key conditions and IDs as of the entry `at`.
    bool is_enabled(Index at) const { return enabled_at_ && *enabled_at_ <= at; }

private:
    void add_batch(const EntryHeader& header, ByteView body);

    const RetentionChecker& retention_;
    std::vector<Record> records_{1};  // by LSN
    std::map<std::pair<TopicId, std::string>, std::vector<Lsn>> keys_;
    std::map<TopicId, Index> compacted_at_;
    std::optional<Index> enabled_at_;
    Lsn open_append_{};  // the first record of an atomic append whose last batch is still to come
};

}  // namespace raftd::sim
