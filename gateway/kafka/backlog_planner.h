// Decides which partitions a connection's Backlog reads, and when the Backlog is replaced
// (docs/internals/design.md#topic-sets). The decisions affect only the order and the cost of reading, because every new
// Backlog starts at the positions that the client requests next. Single-threaded.
//
// Read next: fetch_requests.cpp, which applies the decisions.
#pragma once

#include "base/kafka_numbers.h"
#include "gateway/backend/tail_fanout.h"
#include "gateway/kafka/backlog.h"
#include "gateway/kafka/compression.h"

namespace raftd::gateway::kafka {

/// A connection's position in a partition that it fetches.
struct PartitionReader {
    std::optional<TopicId> topic = {};  // empty until the partition has been looked up
    Position next{};                    // the position that the next fetch is expected to request
    Position end{};                     // all earlier positions are committed
    int64_t log_start_offset = kNoOffset;
    Compression compression = Compression::none;  // the topic's setting at the last lookup
    uint64_t policies_changed = 0;                // from the same lookup; the gateway's lease reports later changes
    std::shared_ptr<TailFanout::Channel> channel = {};
    uint64_t bytes_max = 0;  // the limit on the partition's batch in the last fetch that requested it
    /// The BacklogPlanner::fetch_number() of the last fetch that returned records, and of the last that requested them.
    uint64_t served_in = 0, requested_in = 0;
    Instant requested_at{};
    Instant verified_at{};        // when the reader was last looked up or had read all records of `channel`
    uint64_t passed_over = 0;     // how many fetches have returned only other records since this reader fell behind
    bool is_left_behind = false;  // No backlog includes the partition until the client requests it again.

    /// Returns true if the shared tail can serve the next record.
    bool is_shared() const { return channel && channel->can_serve(next); }
    /// Returns true if the next record is in the buffer of the shared tail.
    bool has_shared_record() const { return is_shared() && channel->has_record(next); }
    /// Returns true if a lookup must confirm that the records in the buffer of the shared tail still exist.
    bool may_be_stale(Instant now) const { return has_shared_record() && now >= verified_at + kStaleTimeMax; }
    /// Returns true if the next record is known to be committed.
    bool is_behind() const { return topic && next < end; }
    /// Returns true if the next record has to come from the connection's Backlog.
    bool needs_backlog() const { return is_behind() && !is_shared(); }
};
using PartitionReaders = std::map<std::string, PartitionReader>;  // by the name of the raftd topic

/// Plans the backlogs of one connection. The lifetime of one backlog is a turn.
class BacklogPlanner {
public:
    /// `readers` must outlive the planner.
    explicit BacklogPlanner(PartitionReaders& readers) : readers_(readers) {}

    /// Starts the next fetch, which has no partitions yet.
    void start_fetch() { ++fetch_number_; }
    uint64_t fetch_number() const { return fetch_number_; }
    /// Adds `reader` to the current fetch. Returns false if the fetch already has that reader.
    bool add_to_fetch(PartitionReader& reader);
    /// Applies the limits of the current fetch to the backlog of an earlier one. Returns false if that backlog must be
    /// closed.
    bool can_keep(Backlog& backlog, Instant now);
    /// Returns the partitions for a new backlog. These include omitted partitions only if `can_read_ahead` is true.
    /// Requires that the current fetch is waiting for a reader that needs a backlog.
    std::vector<Backlog::Partition> start_turn(bool can_read_ahead);
    /// Returns true if a backlog that has no records for the current fetch and cannot be filled further should be
    /// replaced. Otherwise the fetch returns without its records. `has_records` tells whether the fetch has others.
    bool should_replace(Backlog& backlog, bool has_records);
    /// Returns true if the client will probably request an omitted partition that needs the backlog in its next
    /// fetches.
    bool expects_omitted_partition() const { return !list(Demand::buffered).empty(); }
    /// Records the outcome of the current fetch.
    void end_fetch(bool has_records, Instant now);

private:
    /// What the client wants from the backlog for one reader.
    enum class Demand : uint8_t {
        none,      // The reader needs no backlog, has been left behind, or has been served in the current fetch.
        waiting,   // The current fetch requests the records.
        buffered,  // The client has omitted the partition, and may still be processing its previous records.
        paused,    // The client has omitted the partition for another reason.
    };
    /// Which of the readers with a demand the current backlog was opened for.
    enum class Turn : uint8_t { all, as_many_as_fit, starved };
    using Readers = std::vector<const PartitionReader*>;

    Demand demand_of(const PartitionReader& reader) const;
    Readers list(Demand demand) const;
    Readers list_starved() const;
    bool has_outsider(Backlog& backlog) const;
    uint64_t count_bytes(Backlog& backlog, Demand demand) const;
    void leave_paused_behind();
    bool can_stall() const;

    PartitionReaders& readers_;
    uint64_t fetch_number_ = 0;
    uint64_t processed_in_ = 0;  // This is the latest fetch that served a partition which was requested again.
    uint64_t stall_excess_ = 0;  // Each stall adds 1, and each response with records subtracts 1.
    Turn turn_ = Turn::all;
    uint64_t turn_started_in_ = 0;  // This is a fetch number.
    Instant turn_started_at_{};     // That fetch ended at this time.
};

}  // namespace raftd::gateway::kafka
