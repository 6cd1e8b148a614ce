// The replicated state machine: a pure function of the committed log, of bounded size, and byte-for-byte identical on
// all members at the same applied index. It performs no I/O and is not thread-safe. A command reaches it in four steps:
//  1. A service on the leader (daemon/requests/) validates a request and proposes it as a command (state/command.h).
//  2. Raft commits the entry. On every member, the Applier (daemon/log/applier.h) passes it to State::apply().
//  3. apply() hands the command to the part that owns its subject: ProducerRegistry, TopicTable, RetentionState,
//     TopicRetention, ClockHistory or GatewayRegistry. An invalid command has no effect and never fails a CHECK.
//  4. The Applier passes the ApplyResult to its listeners, and the leader's service responds to the client.
//
// The copy on disk is only a cache (state/store.h). The offline tools use the same code: they load a State, and
// `recover` applies the log to it. Only a restore changes a state without an entry (state/state_restore.cpp).
#pragma once

#include <map>
#include <optional>
#include <set>
#include <string>
#include <string_view>
#include <vector>

#include "base/entry.h"
#include "base/result.h"
#include "state/archive_bounds.h"
#include "state/cleaning.h"
#include "state/clock_history.h"
#include "state/cluster_config.h"
#include "state/command.h"
#include "state/gateway_registry.h"
#include "state/history_id.h"
#include "state/later_entries.h"
#include "state/owners.h"
#include "state/producer_registry.h"
#include "state/retention.h"
#include "state/setting_texts.h"
#include "state/store.h"
#include "state/topic_retention.h"

namespace raftd::pb {
class Clean;
class CommitOffsets;
class CreateTopics;
class DeleteTopics;
}  // namespace raftd::pb

namespace raftd::state {

struct StateHeader;

/// Limits on topics. They must be identical on all members.
struct TopicLimits {
    uint64_t topics_max = 100'000;
    uint64_t name_bytes_max = 8u << 20;  // for all names together
    bool operator==(const TopicLimits&) const = default;
};

/// Limits on the replicated state. They must be identical on all members, so they are constants of a feature
/// level and not settings. Only tests and the simulator use smaller values, for a whole cluster.
struct StateLimits {
    uint64_t producers_max = 10'000;
    uint64_t results_each_max = 1024;  // batch results retained per producer
    /// The number of batch results retained in total, in addition to the latest result of each producer.
    uint64_t results_total_max = 512u << 10;
    /// How long a producer must be idle before it may be evicted. Clients retry appends this
    /// long.
    uint64_t producer_idle_ms = 10'000;
    ArchiveLimits archive{};
    RetentionLimits retention{};
    uint64_t evicted_max = 50'000;  // the number of evicted producers to remember
    TopicLimits topics{};
    uint64_t proxied_max = 100'000;      // proxied producers, which do not count toward `producers_max`
    uint64_t proxied_idle_ms = 300'000;  // replaces `producer_idle_ms` for proxied producers
    TopicRetentionLimits topic_retention{};
    ProducerLimits producer_limits() const {
        return {producers_max, proxied_max, results_each_max, results_total_max, evicted_max};
    }
    bool operator==(const StateLimits&) const = default;
};

/// How much of a SharedTable an owner holds, and how much it may hold.
struct Holding {
    uint64_t used = 0, share = 0;
};

/// The effects of applying an entry, used to respond to the waiting request and to log events.
struct ApplyResult {
    ProducerResult producer;
    std::optional<uint32_t> feature_level;                // the new level, if the entry raised it
    bool ends_archive = false;                            // the entry is the last of an archive
    std::optional<RetentionResult> retention;             // set if the entry could affect retention
    std::optional<TopicRetentionResult> topic_retention;  // set if the entry could affect retention per topic
    bool has_new_plan = false;
    std::vector<TopicId> deleted_topics;  // sorted
    bool has_invalid_position = false;    // the batch does not continue its topic; a leader never appends one
    bool follows_torn_append = false;     // the atomic append before this entry lacks its last batches
    /// The cost of the entry for the state and the listeners, in random memory accesses of about 0.1 microseconds. Any
    /// step that loops over a table must add to it, because the applier limits its turns by this count.
    uint64_t work = 0;
};

/// A partly encoded state. See State::encode_step().
struct StateEncoding {
    enum class Part : uint8_t {
        header,
        retention,
        cursors,
        evicted,
        setting_texts,
        topics,
        topic_details,
        plan,
        producers,
        proxied,
        none
    };
    StoreBatch content;
    Part next_part = Part::header;
    std::string next_cursor;     // see CursorTable::encode()
    uint64_t next_producer = 0;  // the lowest ID that may remain to be encoded
    bool is_complete() const { return next_part == Part::none; }
};

/// The replicated state machine: producers, topics, recent configurations, archive boundaries, retention and gateways.
///
/// Invariants: the open archive ends at point(), and no trim point or configuration lies beyond it. The parts keep
/// their own invariants.
class State {
public:
    /// Creates the initial state for a log that starts after `base`, with the members in `genesis` and the default
    /// retention policy `policy`.
    State(const StateLimits& limits, const LogPoint& base, uint32_t feature_level, const ClusterConfig& genesis = {},
          const RetentionPolicy& policy = {});
    State(State&&) = default;
    State& operator=(State&&) = default;
    /// Loads the state from `store`. Fails with Errc::not_found if the store is empty, Errc::damaged if it
    /// has invalid values or was written with different limits, or Errc::io.
    static Result<State> load(const StateLimits& limits, const Store& store);
    /// Loads the state like load(), but with the limits that `store` records. This is for tools that are not members.
    static Result<State> load(const Store& store);

    /// Applies the next committed entry and returns its effects. The entry must directly follow point(), and
    /// its body must have been verified. The body of a batch is ignored and may be empty.
    ApplyResult apply(const EntryHeader& header, ByteView body);

    // These operations turn the state of a backup into the initial state of a new cluster.

    /// Ends the log at `later.start()`, which must not precede the gapless points, and returns what the topics have
    /// lost since. `later` must have all entries from there to point(). The policy, rules, settings and floors stay, so
    /// nothing that has died is live again. Later topics and checkpoints are dropped, and so are all producers and
    /// cursors, because their earlier positions are not recorded. Fails with Errc::damaged if the state contradicts the
    /// entries, in which case it must be discarded. `archive_count` is the number of archives since the genesis,
    /// including the one that ends at the point.
    Result<TopicLosses> cut_off(const LaterEntries& later, uint64_t archive_count);
    /// Turns the retention policy off and pauses the rules, so that no record is deleted until an operator resumes
    /// them.
    void pause_retention();
    /// Revokes the revoked keys of `table` in the new cluster with the ID `cluster`. No entry of the old cluster may be
    /// applied afterward.
    void keep_revocations(const pb::TokenTable& table, ClusterId cluster);
    /// Makes `config` the only configuration, as of the last applied entry. The IDs of former members stay used.
    void replace_members(const ClusterConfig& config);

    bool check_invariants() const;
    /// Returns the index of the last applied entry.
    Index applied() const { return point_.index; }
    const LogPoint& point() const { return point_; }  // the log point after the last applied entry
    uint32_t feature_level() const { return feature_level_; }
    const StateLimits& limits() const { return limits_; }
    const HistoryId& history_id() const { return history_id_; }

    /// Returns the idempotent producers and the history of evicted ones.
    const ProducerRegistry& producers() const { return producers_; }
    /// Returns true if the coordinator of `commit` has not been fenced. Otherwise applying
    /// the commit leaves ApplyResult::retention empty.
    bool can_commit(const pb::CommitOffsets& commit) const;
    const TopicTable& topics() const { return topics_; }
    /// Returns true if `topic` can no longer exist. Returns false for kNoTopic.
    bool is_deleted(TopicId topic) const {
        return topic != kNoTopic && creation_index(topic) <= applied() && topics_.find(topic) == nullptr;
    }
    /// Returns the use and the share of `table` for `owner`, whose credential has this Permissions::topics_max.
    Holding holding_of(SharedTable table, uint64_t owner, uint32_t topics_max = 0) const;
    /// Returns the owners that have come close to a share.
    const std::map<uint64_t, OwnerInfo>& owner_infos() const { return owner_infos_; }
    /// Returns the distinct names in `params` that do not exist yet, in order of name. Fails with `bad_input` if the
    /// request is invalid (see state/partition_names.h), with `denied` if it would add a partition that it must not,
    /// and with `conflict` if a limit would be exceeded or the request is exclusive and a name or the next partition
    /// exists.
    Result<std::vector<std::string_view>> plan_creation(const pb::CreateTopics& params) const;
    const SettingTexts& setting_texts() const { return texts_; }
    /// Returns the set of texts that the topic has after `change`. Fails if the topic does not exist, if it is a
    /// partition that cannot have texts, or as SettingTexts::plan_change() does.
    Result<std::string> plan_texts(const pb::ChangeSettings& change) const;
    /// Returns every member ID that has appeared in a configuration. These IDs must not be reused.
    const std::set<NodeId>& used_ids() const { return used_ids_; }
    /// Returns the bodies of the last kConfigsKept membership entries, keyed by index.
    const std::map<Index, std::string>& configs() const { return configs_; }
    static constexpr size_t kConfigsKept = 8;
    /// Returns the archive boundaries and the totals of the open archive.
    const ArchiveBounds& archives() const { return archives_; }
    /// Returns the trim point, retention policy, cursors and checkpoints.
    const RetentionState& retention() const { return retention_; }
    /// Returns the retention rules and the topics' policies.
    const TopicRetention& topic_retention() const { return topic_retention_; }
    /// Returns what `topic` has lost in a log with the given trim point. Takes logarithmic time.
    Loss loss_of(const NamedTopic& topic, Lsn trim_point) const;
    /// Returns the plan for the members' cleaners and the progress of erasure.
    const CleaningState& cleaning() const { return cleaning_; }
    bool has_plan() const { return cleaning_.plan() != nullptr; }
    /// Returns the periods in which log time did not follow a steady clock.
    const ClockHistory& clock_history() const { return clock_history_; }
    /// Returns the gateways, their tokens and their consumer groups.
    const GatewayRegistry& gateways() const { return gateways_; }
    /// Returns the floor of the records that follow the default. Reads of the entire log start there.
    Lsn trim_point() const { return retention_.trim_point(); }
    /// Returns the LSN from which on the log is complete. Without a plan, this is trim_point().
    Lsn gapless_lsn() const { return retention_.gapless_lsn(); }
    /// Returns the entry from which on the log is complete. Of earlier entries, only live batches can be read.
    Index gapless_index() const { return retention_.gapless_index(archives_); }
    /// Returns the last known archive boundary at or before gapless_index().
    Boundary gapless_boundary() const;
    /// Returns an entry such that a snapshot may omit the archives before it without reading them. Once there is a
    /// plan, the result no longer changes, because only the cleaner removes later archives.
    Index first_needed_index() const { return has_plan() ? cleaning_.record().origin : gapless_index(); }
    /// Calls `visitor` for kNoTopic and then for each topic in order of ID, unless all its records are certainly dead.
    void visit_floors(const std::function<void(const TopicFloor&, const TopicPolicy&)>& visitor) const;
    /// Returns the size of `topic`. See TopicRetention::estimate_live_bytes().
    uint64_t estimate_live_bytes(const NamedTopic& topic) const {
        return topic_retention_.estimate_live_bytes(topic, trim_point());
    }
    /// Returns the floors that visit_floors() visits.
    Floors collect_floors() const;
    /// Returns the highest LSN to which the log can be trimmed, and the cursor that sets this limit, if any.
    TrimLimit trim_limit() const { return retention_.trim_limit(archives_, point_.lsn_next); }
    /// Returns the estimated memory usage in bytes. Apart from used_ids(), it never exceeds
    /// memory_bytes_max(). It omits the tallies, which take up to 640 bytes for each limited credential.
    uint64_t memory_bytes() const;
    static uint64_t memory_bytes_max(const StateLimits& limits);

    /// Encodes the complete state as keys and values for the store. The caller must fill in the cluster ID
    /// and incarnation of the marker.
    StoreBatch encode() const;
    /// Adds the next part of encode()'s result to `encoding`, and returns the cost in the unit of ApplyResult::work.
    /// The state must not change until the encoding is complete.
    uint64_t encode_step(StateEncoding& encoding) const;
    /// Returns a checksum of the encoded state, for comparing members at the same applied index.
    uint64_t digest() const { return encode().digest(); }

private:
    class Loader;
    void apply_batch(const EntryHeader& header, ApplyResult& effects);
    void apply_membership(const EntryHeader& header, ByteView body);
    void apply_command(const EntryHeader& header, const pb::Command& command, ApplyResult& effects);
    void describe_owner(const pb::Command& command, ApplyResult& effects);
    bool holds_half_a_share(uint64_t owner, const OwnerInfo& info) const;
    void create_topics(const EntryHeader& header, const pb::Command& command, ApplyResult& effects);
    TopicRetentionResult change_settings(Index at, const pb::Command& command);
    void delete_topics(const EntryHeader& header, const pb::DeleteTopics& params, ApplyResult& effects);
    void add_topic_batch(const EntryHeader& batch, ApplyResult& effects);
    void apply_topic_retention(const EntryHeader& header, const pb::Command& command, ApplyResult& effects);
    void apply_clean(const EntryHeader& header, const pb::Clean& step, ApplyResult& effects);
    void apply_retention(const EntryHeader& header, const pb::Command& command, ApplyResult& effects);
    void note_topic_retention(const EntryHeader& header, const TopicRetentionResult& result);
    uint64_t pass_earlier_losses();
    uint64_t stamp_losses(std::span<const RaisedFloor> floors, Lsn floor_max);
    uint64_t stamp_log_trim(Lsn previous);
    std::vector<DeletedTopic> stamp_deletion(std::span<const TopicId> ids, Index at);
    void note_dirty(const EntryHeader& header, Lsn end);
    void note_death(const EntryHeader& header);
    void limit_marks();
    bool is_plan_behind_gapless_points() const;
    StateHeader header() const;
    uint64_t encode_producer_step(StateEncoding& encoding) const;

    LogPoint point_;
    StateLimits limits_;
    uint32_t feature_level_;
    ArchiveBounds archives_;
    RetentionState retention_;
    TopicTable topics_;
    SettingTexts texts_;
    TopicRetention topic_retention_;
    CleaningState cleaning_;
    ClockHistory clock_history_;
    HistoryId history_id_;
    GatewayRegistry gateways_;
    ProducerRegistry producers_;
    std::map<uint64_t, OwnerInfo> owner_infos_;
    std::set<NodeId> used_ids_;
    std::map<Index, std::string> configs_;
};

}  // namespace raftd::state
