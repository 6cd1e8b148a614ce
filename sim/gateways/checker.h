// Checks what the clients of gateways observe against the committed log. GatewayCheck lists the checks.
//
// Every record has a unique value. Every OffsetCommit includes a partition of the topic kMarkTopic, whose offset is the
// commit's serial number. A commit can thus be followed from its client to the members' state.
#pragma once

#include <set>

#include "sim/gateways/fleet.h"
#include "sim/gateways/workload.h"

namespace raftd::sim {

/// A property of runs with gateways. A failure's message starts with the name of the check.
enum class GatewayCheck : uint8_t {
    lost_record,         // an acknowledged record is stored at the acknowledged offset
    duplicate_record,    // a record of an idempotent producer is stored once per topic, unless it was evicted
    record_order,        // the acknowledged records of an idempotent producer are in order; an upload has no gap
    refused_record,      // a record that HTTP reported as not committed is never stored
    wrong_record,        // a reader receives the stored records
    skipped_record,      // a reader or a group skips only trimmed records
    recreated_topic,     // no connection or commit continues in a newer topic with the same name
    lost_commit,         // an acknowledged commit is in the log
    lost_change,         // later responses reflect an acknowledged change by an admin client
    commit_after_close,  // a gateway does not forward a commit once it can see that the client has gone
    commit_epoch,        // a commit is applied only under an epoch that is current and began before the commit was read
    commit_order,        // the commits of a group are applied in the order in which they were forwarded
    shared_partition,    // two members of a group own a partition only if one has timed out or lost its token
    revoked_token,       // a token stops working within a lease period
    valid_token,         // a valid token never gets an authentication error
    protocol,            // responses are well formed and in order
    progress,            // after a healing, and during the outage of one gateway, all clients make progress
    election,            // an ordinary election neither moves the coordinator nor causes a rebalance
    rolling_restart,     // a group processes no record twice while the gateways are restarted in turn
    leaked_memory,       // the resources that are charged to callers return to zero
    idle_write,          // gateways without clients write nothing to the log
};
/// Returns the check with the name `text`, or std::nullopt if there is none.
std::optional<GatewayCheck> parse_gateway_check(std::string_view text);

inline constexpr char kMarkTopic[] = "marks";

/// Follows the committed log and the members' state. The on_*() functions throw Violation if a check fails.
class GatewayChecker {
public:
    /// Requires that InvariantChecker::topics is set and that no member has started. The slowest clock runs at a rate
    /// of 1 - `rate_spread`.
    GatewayChecker(SimContext& context, Cluster& cluster, double rate_spread, std::set<std::string> skipped);
    ~GatewayChecker();

    /// Throws Violation, unless `check` is skipped.
    template <class... Args>
    void fail(GatewayCheck check, fmt::format_string<Args...> format, Args&&... args) const {
        report(check, fmt::format(format, std::forward<Args>(args)...));
    }

    // Records. A partition is given as the name of its topic in the log, such as `t:1`.

    /// Returns the value of a new record of `client`.
    std::string create_record(uint32_t client, bool is_idempotent, uint64_t padding_bytes);
    /// Checks an acknowledgment. `offset` is negative if the response has none.
    void on_acked(const std::string& partition, int64_t offset, const std::vector<std::string>& values);
    /// Records that `value` may be stored only after `previous`, which precedes it in the body of an upload.
    void on_follows(const std::string& value, const std::string& previous) { records_.at(value).previous = previous; }
    /// Records that `value` must never be stored.
    void on_refused(const std::string& value);
    /// Checks that a reader received the stored record, and returns the ID of the record's topic. If several topics
    /// with this name match, prefers `expected`.
    TopicId on_read(const std::string& partition, int64_t offset, const std::string& value, TopicId expected) const;
    /// Checks that a member of `group` has processed the untrimmed records before `offset`.
    void on_processed(const std::string& group, TopicId topic, int64_t offset);
    /// Returns how often a group has processed a record again.
    uint64_t repeated_count() const { return repeated_count_; }
    bool is_trimmed(TopicId topic, int64_t offset) const;
    Instant created_at(const std::string& value) const { return records_.at(value).created_at; }

    /// Returns the ID that the topic `name` has in the committed log, or kNoTopic.
    TopicId find_topic(const std::string& name) const;

    // Tokens

    /// Returns true if the replicated state has the token.
    bool is_valid(const std::string& secret) const;
    /// Returns the highest feature level that a member has applied.
    uint32_t feature_level() const { return feature_level_; }
    /// Checks whether a gateway may accept or refuse a token for work that began at `began_at`. Ignores an empty
    /// secret.
    void on_token_used(const std::string& secret, uint32_t gateway, Instant began_at, bool is_accepted) const;

    // Groups

    /// Returns the serial number for a commit that a client is about to send.
    int64_t create_commit();
    /// Records that the commit is the last request that was sent on `connection`.
    void on_commit_sent(int64_t serial, std::shared_ptr<const GatewayConnection> connection);
    void on_commit_acked(int64_t serial) const;
    /// Returns the current epoch of the coordinator, or 0 if there is no coordinator.
    uint64_t epoch() const { return epoch_; }
    /// Returns the gateway that coordinates, or 0.
    uint32_t coordinator() const { return coordinator_; }

private:
    struct Location {
        TopicId topic;
        int64_t offset;
        uint64_t producer;
    };
    struct Record {
        uint32_t client;
        uint64_t serial;
        Instant created_at;
        bool is_idempotent, is_refused = false;
        std::vector<Location> copies = {};
        std::string previous = {};  // see on_follows()
    };
    struct Token {
        bool is_valid = false;
        Instant changed_at{};
        bool is_previous = false;
    };
    struct Commit {
        std::shared_ptr<const GatewayConnection> connection = {};
        uint64_t end_offset = 0;     // of the request in the connection's data
        uint64_t forward_order = 0;  // counts from 1 in the order in which gateways first forwarded commits
        uint64_t epoch = 0;          // of the latest copy in the log
        bool is_after_close = false;
    };
    void report(GatewayCheck check, const std::string& message) const;
    const Location* locate(const std::string& value, const std::string& partition, int64_t offset,
                           TopicId expected) const;
    void on_committed(const EntryHeader& header, ByteView body);
    void on_stored(const std::string& value, const Location& location);
    void track_tokens(const pb::TokenTable& table);
    Commit* find_commit(const pb::CommitOffsets& request);
    void on_forwarded(ByteView payload);
    void on_applied(const state::State& state);
    void check_applied_commit(const std::string& cursor, uint64_t serial, uint64_t previous);

    Kernel& kernel_;
    Coverage& coverage_;
    InvariantChecker& log_;
    const ClusterId cluster_id_;
    const Duration token_delay_max_;
    const std::set<std::string> skipped_;
    std::map<std::string, Record> records_;                                      // by value
    std::map<std::pair<uint32_t, TopicId>, std::map<uint64_t, int64_t>> acked_;  // offsets by client, topic and serial
    std::set<uint64_t> evicted_;                                                 // IDs of producers
    std::map<std::pair<std::string, TopicId>, int64_t> processed_ends_;          // by group and topic
    std::vector<Commit> commits_{1};                                             // by serial
    uint64_t repeated_count_ = 0, forwarded_commits_ = 0;
    std::map<std::string, uint64_t> applied_commits_;  // the serial of the latest commit, by the name of the cursor
    Index applied_{};
    std::map<std::string, Token> tokens_;  // by hash
    uint64_t tokens_version_ = 0, epoch_ = 0;
    uint32_t coordinator_ = 0, feature_level_ = 0;
    std::map<uint64_t, Instant> epoch_starts_;
};

}  // namespace raftd::sim
