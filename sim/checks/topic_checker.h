// An independent model of the topics in the committed log (P11). Each committed batch must continue its topic without a
// gap and must precede the topic's deletion. ClientOracle and TopicReader compare what clients observe with this model.
// From feature level 7 on, only a request for partitions may add a name that ends in `:NUMBER`.
#pragma once

#include <functional>
#include <map>
#include <string>
#include <vector>

#include "base/entry.h"
#include "base/features.h"
#include "state/topic_table.h"

namespace raftd::pb {
class CreateTopics;
}

namespace raftd::sim {

/// The extent of the committed log when a request began. A linearizable request must see at least this state.
struct CommitMark {
    Index index{};
    Lsn first_lsn{1}, lsn_end{1}, gapless_lsn{1};
};

/// Tracks every topic that has ever existed. Throws Violation if the committed log breaks a rule of topics.
class TopicChecker {
public:
    struct Topic {
        std::string name;
        Index deleted_at{};
        std::vector<Lsn> lsns{};  // LSN of each record, in order of position
        std::vector<uint64_t> times_ms{};

        /// Returns false if the entry `at` or an earlier one has deleted the topic.
        bool exists_at(Index at) const { return deleted_at == Index{} || deleted_at > at; }
        Position next_position() const { return Position{lsns.size() + 1}; }
        /// Returns the first position whose LSN is at least `lsn`, or next_position() if no record matches.
        Position position_at(Lsn lsn) const;
        /// Returns the first position whose timestamp is at least `time_ms`, or next_position() if no record matches.
        Position position_at_time(uint64_t time_ms) const;
    };
    /// The topic and position of a record. Both are 0 if the record has no topic.
    struct TopicPosition {
        TopicId topic = kNoTopic;
        Position position{};
        bool operator==(const TopicPosition&) const = default;
    };

    /// `feature_level` is that of the genesis.
    explicit TopicChecker(uint64_t topics_max, uint32_t feature_level = feature_level_max())
        : topics_max_(topics_max), feature_level_(feature_level) {}

    /// If set, is called with each committed command and each committed batch that has a topic.
    std::function<void(const EntryHeader& header, ByteView body)> on_entry;

    /// Remembers an encoded entry that a leader has created. Call on_committed() if the entry is committed.
    void on_created(ByteView entry);
    /// Applies the entry with the chain value `chain`. Entries must be committed in log order.
    void on_committed(uint64_t chain);
    /// Deletes the existing topic `id` as of the entry `index`. A restore does so without a command.
    void remove(TopicId id, Index index);

    /// Returns the topic with `id`, even if it was deleted. Throws Violation if no committed command created it.
    const Topic& at(TopicId id) const;
    /// Returns the ID of the topic that currently has `name`, or kNoTopic if the name is unused.
    TopicId find(const std::string& name) const;
    /// Returns all topics, including the deleted ones.
    const std::map<TopicId, Topic>& all() const { return topics_; }
    /// Returns the IDs of the topics that are not deleted, by name.
    const std::map<std::string, TopicId>& existing() const { return ids_; }
    TopicPosition locate(Lsn lsn) const {
        return raw(lsn) < locations_.size() ? locations_[raw(lsn)] : TopicPosition{};
    }
    /// Throws Violation unless a request that began at `since` may fail with `no_topic`. `id` is kNoTopic if the
    /// request failed while looking up `name`.
    void check_missing(const std::string& name, TopicId id, const CommitMark& since) const;
    /// Returns true if only requests for partitions can add names that end in `:NUMBER`.
    bool reserves_partition_names() const;
    /// Returns true if a request that began at `since`, and is no request for partitions, may be refused because it
    /// would create `name`.
    bool may_refuse_name(const std::string& name, const CommitMark& since) const;
    /// Throws Violation unless `table`, which must reflect the entire committed log, matches the model.
    void check_table(const state::TopicTable& table) const;

private:
    void apply_batch(const EntryHeader& header);
    void apply_command(Index index, const std::string& body);
    bool may_add(const pb::CreateTopics& request, const std::string& name) const;

    uint64_t topics_max_;
    uint32_t feature_level_;
    std::map<uint64_t, std::pair<EntryHeader, std::string>> uncommitted_;  // by chain value, with the body
    std::map<TopicId, Topic> topics_;
    std::map<std::string, TopicId> ids_;    // IDs of the topics that are not deleted
    std::vector<TopicPosition> locations_;  // by LSN
};

}  // namespace raftd::sim
