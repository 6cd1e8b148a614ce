// Reads the records of the partitions that a consumer is catching up on, in one pass over the log, and sorts them into
// a record batch per partition (design.md#topic-sets). The batches are filled between fetches as well, so
// that encoding overlaps with the consumer's work. gateway/kafka/backlog_planner.h chooses the partitions.
// Single-threaded.
#pragma once

#include <array>

#include "gateway/backend/caller_requests.h"
#include "gateway/kafka/backlog_pacer.h"
#include "gateway/kafka/record_batch.h"

namespace raftd::gateway::kafka {

/// A response has more record bytes than this only if its first record is larger.
inline constexpr uint64_t kFetchBytesMax = 1u << 20;

/// A tail that a connection reads one record at a time.
class Lookahead {
public:
    /// Opens a tail for the caller of `usage`.
    Lookahead(client::Session& session, const Quotas::Usage& usage, client::TailRequest options)
        : session_(session), id_(open_caller_tail(session, usage, std::move(options))) {}
    ~Lookahead() { session_.close_tail(id_); }
    Lookahead(const Lookahead&) = delete;
    Lookahead& operator=(const Lookahead&) = delete;

    /// Returns the next record without consuming it, or nullptr if no record is available.
    const client::StreamRecord* peek();
    /// Consumes the record that peek() has returned.
    void pop() { ++next_; }
    const client::TailStream& stream() const { return session_.tail(id_); }

private:
    client::Session& session_;
    const client::TailId id_;
    std::array<client::StreamRecord, 64> records_;
    size_t next_ = 0, count_ = 0;
};

/// A tail of several partitions up to their ends, and the batches that have been encoded from it but not taken yet.
///
/// Invariants, which check_invariants() asserts:
/// - The partitions are in order of topic, and `bytes_` is the total size of their batches.
/// - A partition's batch spans the positions from `first` up to but excluding `next`.
class Backlog {
public:
    struct Partition {
        TopicId topic;       // kNoTopic for the entire log
        Position first;      // the first position that has not been taken
        uint64_t bytes_max;  // the limit on the size of `batch`, unless it has only one record
        Position next = first;
        RecordBatchWriter batch = {};
    };

    /// Opens a tail of `partitions`. These must be either the entire log or 1 to proto::kTopicSetSizeMax topics.
    Backlog(client::Session& session, const Quotas::Usage& usage, std::vector<Partition> partitions,
            uint64_t window_bytes);

    /// Returns the partition, or nullptr if it is not part of the backlog. The pointer is valid until remove().
    Partition* find(TopicId topic);
    size_t size() const { return partitions_.size(); }
    /// Encodes the received records, in log order, until one would exceed the limit of its partition or make the total
    /// exceed `bytes_max`. A record always fits if all batches are empty. Returns true if no further record can be
    /// added before a batch is taken, or if the tail has ended.
    bool fill(uint64_t bytes_max);
    /// Returns the partition's batch, and starts a new one.
    RecordBatchWriter take(Partition& partition);
    /// Returns a position before which all positions of the partition are committed.
    Position end_of(const Partition& partition) const;
    /// Discards the further records of a partition whose batch has just been taken.
    void remove(const Partition& partition);
    bool has_records() const { return bytes_ != 0; }
    const BacklogExtent& extent() const { return extent_; }
    /// Returns true if fill() has encoded everything that the tail will ever deliver.
    bool has_ended() const { return has_ended_; }
    const client::TailStream& stream() const { return tail_.stream(); }

private:
    const client::TopicProgress* find_progress(const Partition& partition) const;
    bool add(Partition& partition, const client::StreamRecord& record, uint64_t bytes_max);
    void skip_to_end(Partition& partition);
    /// Aborts if an invariant is violated. Otherwise returns true, so that the call can be the argument of DCHECK.
    bool check_invariants() const;

    std::vector<Partition> partitions_;
    Lookahead tail_;
    uint64_t bytes_ = 0;
    BacklogExtent extent_;
    bool has_ended_ = false;
};

}  // namespace raftd::gateway::kafka
