// A simulated client process that reads patterns, with and without a cursor.
#pragma once

#include <map>

#include "sim/actors/cluster.h"
#include "sim/actors/control_client.h"
#include "sim/checks/client_oracle.h"

namespace raftd::sim {

/// Runs one tail of a pattern at a time. Throws Violation if a tail leaves log order, returns a dead record, fails
/// without a loss, or passes a record whose loss the tail has not accepted, unless the record's topic was deleted
/// before the tail began and before its cursor existed. From feature level 7 on, an accepted loss must have happened
/// before the reader was told the number with which it accepts that loss.
class PatternReader : public SimActor {
public:
    /// Starts reading from random positions and members. Requires a cluster with a RetentionChecker. If
    /// `expects_corruption` is true, a tail may fail with Errc::damaged.
    PatternReader(SimContext& context, Cluster& cluster, ClientOracle& oracle, uint32_t host, bool expects_corruption);

    /// Ends the random reads. Starts to read all topics from `member`, and retries until the read succeeds.
    void read_all(uint32_t member);
    /// Returns true once the latest read_all() has succeeded.
    bool has_read_all() const { return full_read_member_ != 0 && phase_ == Phase::idle; }
    void fire(uint32_t kind, uint64_t data) override;

private:
    enum class Phase : uint8_t { idle, load_cursor, read, store_cursor };
    /// The only process that can serve the tail, as of when the tail was opened.
    struct Server {
        uint32_t member;
        uint64_t start_count;
        Index applied;
    };
    void begin();
    void open_random_tail();
    void on_cursor_loaded(const pb::Response& response);
    void open(client::TailRequest options);
    std::optional<Server> find_server() const;
    void poll();
    void check_record(const client::TailStream& tail, const client::StreamRecord& record);
    void pass(const client::TailStream& tail, Lsn end);
    void note_acceptance(Lsn accepted_loss);
    bool has_accepted_next(Lsn accepted_loss) const;
    bool may_omit_deleted(const TopicChecker::Topic& topic) const;
    Index find_applied() const;
    bool may_have_lost(const client::TailStream& tail, TopicId id) const;
    void check_end(const client::TailStream& tail);
    void store_cursor(const client::TailStream& tail);
    bool matches(const std::string& name) const;
    void require(bool holds, std::string_view problem) const;

    Cluster& cluster_;
    ClientOracle& oracle_;
    const RetentionChecker& model_;
    ControlClient client_;
    Random random_;
    const bool expects_corruption_;
    const std::string cursor_name_, cursor_pattern_;
    std::set<std::pair<uint64_t, uint64_t>> stored_;  // the LSNs and accepted losses that were sent for the cursor
    Lsn stored_upto_{}, stored_loss_max_{};           // the highest numbers in `stored_`
    /// For each accepted loss that a member has reported, an entry by which the reader first knew that number.
    std::map<Lsn, Index> accepted_at_;
    std::optional<Index> stamped_since_;  // an entry by which the cluster had begun to stamp losses
    /// Entries by which the cursor is known to have existed, and the tail to have begun.
    std::optional<Index> cursor_since_, tail_since_;
    bool has_resumed_ = false;  // the tail started at the stored cursor
    uint32_t full_read_member_ = 0;
    Phase phase_ = Phase::idle;
    Instant deadline_{};
    bool has_cursor_ = false;  // the tail belongs to the cursor
    client::TailId tail_{};
    client::TailRequest options_;
    CommitMark opened_at_, visible_;  // the tail must reflect at least `visible_`
    std::optional<Server> server_;
    uint64_t opened_ms_ = 0;
    ReplayedTable table_;
    Lsn next_{};  // the records before this LSN are checked or not requested; 0 if unknown
};

}  // namespace raftd::sim
