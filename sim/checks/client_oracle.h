// Checks the responses that clients received against the contents of the log:
// - An acknowledged append appears exactly once, at its log sequence numbers (LSNs), on every member.
// - A refused append never appears.
// - Each LSN has exactly one record. A read of the log omits only dead and superseded records, and never silently.
// - An append that was acknowledged before another append was sent has the lower LSN.
// - A linearizable read sees every append that was acknowledged before the read began (checked by SimClient).
// - In a run with topics, each record has the topic, the expected position and the metadata that it was sent with.
//   Positions are unique, so at most one of two appends that expect the same position is committed.
// - The records of an atomic append are one append in the log, before which all of its conditions held.
//
// Each record contains its client and sequence number, so a record that is read identifies its append.
#pragma once

#include <set>
#include <string>
#include <vector>

#include "client/batch.h"
#include "client/types.h"
#include "sim/checks/invariant_checker.h"

namespace raftd::sim {

/// Identifies a test record by the client that sent it and its sequence number, which starts at 1.
struct RecordId {
    uint32_t client = 0;
    uint64_t seq = 0;
};

/// The arguments of client::EncodedBatch::join(). Only the parts without records have conditions.
struct AtomicSubmission {
    std::vector<client::EncodedBatch> parts;
    Lsn expected_lsn{};
    bool has_keys = false;  // see ClientOracle::on_submitted()
};

/// Tracks the outcome and the LSN of every record that simulated clients send. The on_*() functions throw
/// Violation if an observation contradicts an earlier one.
class ClientOracle {
public:
    static constexpr uint32_t kRecordBytesMin = 16;

    ClientOracle(const InvariantChecker& checker, Coverage& coverage) : checker_(checker), coverage_(coverage) {}

    /// Registers the records of a restored backup as acknowledged, starting at LSN 1. Any further record from
    /// the source cluster's clients is a violation.
    void add_restored_records(const std::vector<RecordId>& records);
    /// Fills `into`, which must have at least kRecordBytesMin bytes, with `id` and a payload derived from
    /// `id`.
    static void encode(RecordId id, MutableBytes into, bool is_incompressible = false);
    /// Returns the metadata of the record `id` in a batch with keys. Some keys are frequent, some records are
    /// tombstones, and a few have no key. Unlike a real tombstone, the record keeps its bytes, which identify it.
    static std::string encode_key(RecordId id);
    /// Extracts the ID from a record. Returns false if `record` is not an intact result of encode().
    static bool decode(ByteView record, RecordId& id);

    /// If not empty, records that start with this text come from other clients and are checked elsewhere.
    std::string_view foreign_prefix;
    /// If true, the records of a KeyedAppend are also checked elsewhere.
    bool has_keyed_appends = false;
    /// The records that compaction has removed from every disk, and that no tail may return any longer.
    std::set<Lsn> removed;

    /// Returns the LSN after the highest acknowledged record. An append sent now must get at least this LSN.
    Lsn acked_end() const { return acked_end_; }
    /// Records that `count` records starting with `first` were acknowledged at `lsn`. `lsn_min` is the value
    /// that acked_end() had when the append was sent.
    void on_acked(RecordId first, uint32_t count, Lsn lsn, Lsn lsn_min);
    /// Records an append that was acknowledged as committed at LSNs that the cluster no longer remembers.
    /// check_complete() requires that a reader has seen its records, unless the log was trimmed.
    void on_acked_without_lsn(RecordId first, uint32_t count);
    /// Records that the cluster refused an append. Its records must never appear in the log.
    void on_refused(RecordId first, uint32_t count);
    /// Records that the outcome of an append is unknown. Its records may or may not appear in the log.
    void on_unknown(RecordId first, uint32_t count);
    /// Records that a reader received `record` at `lsn`, and checks the record against earlier observations.
    void on_delivered(Lsn lsn, ByteView record);
    /// Like on_delivered() for the record's LSN and data, but also checks its topic, position, topic name and metadata.
    void on_delivered(const client::StreamRecord& record);
    /// Records the topic, the condition and the metadata flag of a batch. A record's metadata must be from
    /// encode_key() if `has_keys` is true, and otherwise its first kRecordBytesMin bytes. Requires a run with topics.
    void on_submitted(RecordId first, const client::EncodedBatch& batch, bool has_keys);
    /// Like on_submitted() for a batch, but does not require a run with topics.
    void on_submitted(RecordId first, const AtomicSubmission& append);
    /// Checks the position or the refusal in the result of an append that was passed to on_submitted().
    void check_topic_result(RecordId first, const client::AppendReceipt& result);
    const TopicChecker& topics() const { return *checker_.topics; }
    /// Returns the model of live records, or nullptr if the run has none.
    const RetentionChecker* retention() const { return checker_.retention ? &*checker_.retention : nullptr; }
    /// Returns the first LSN from `lsn` on that a read of the entire log must not omit.
    Lsn skip_gap(Lsn lsn) const;
    /// Throws Violation unless `reader`, which reads the entire log, may return the record `found` when its next LSN is
    /// `next`.
    void check_next(std::string_view reader, Lsn next, Lsn found, bool allows_gaps) const;
    /// Like check_next(), for a read with TailRequest::omits_deleted that began after the entry `opened_at`. If that
    /// read is linearizable, `found` must not be a record that was deleted by then, unless a hold precedes it.
    void check_next_live(Lsn next, Lsn found, Index opened_at, bool is_linearizable) const;
    /// Throws Violation unless a read of the entire log whose next LSN is `next` may end with `failure`, which says
    /// that records were trimmed.
    void check_trimmed(std::string_view reader, Lsn next, const Error& failure, bool allows_gaps) const;
    /// Returns the first position of the topic that is available in a log with the extent `mark`.
    Position first_position(TopicId id, const CommitMark& mark) const {
        return checker_.retention ? checker_.retention->first_position(id, mark.index)
                                  : topics().at(id).position_at(mark.first_lsn);
    }
    /// Returns the LSN of each record whose first kRecordBytesMin bytes occur anywhere in `bytes`. Omits a record if
    /// no client has learned its LSN.
    std::vector<Lsn> find_records(ByteView bytes) const;
    CommitMark commit_mark() const { return checker_.commit_mark(); }
    uint64_t committed_time_ms() const { return checker_.committed_time_ms(); }
    uint64_t records_acked() const { return acked_; }
    /// Returns the trim point, at which reads of the entire log start.
    Lsn first_lsn() const { return checker_.first_lsn(); }
    /// Throws Violation unless every record below `end` that a read of the log must return is known, and every
    /// acknowledged record is in the log. Records that were acknowledged without an LSN are checked only if the log is
    /// complete. Call at the end of a run.
    void check_complete(Lsn end) const;

private:
    enum class AppendStatus : uint8_t { pending, acked, refused, unknown };
    struct RecordState {
        AppendStatus status = AppendStatus::pending;
        uint32_t submission = 0;  // index into submissions_
        uint64_t lsn = 0;
    };
    struct Submission {
        std::string topic{};
        uint64_t first_seq = 0;
        Position expected_position{};
        bool has_metadata = false, has_keys = false;
        CommitMark sent_at;
        size_t atomic = 0;  // index into atomics_, or 0 for an ordinary batch
    };
    struct Atomic {
        uint64_t first_seq = 0;
        uint32_t record_count = 0, batch_count = 0;
        std::map<std::string, Position> conditions{};
        Lsn expected_lsn{};
        bool is_allowed = true;  // by the feature level that a leader had applied when the append was sent
    };
    void check_atomic(RecordId id, Lsn lsn, const Atomic& sent) const;
    void check_atomic_refusal(RecordId first, const Submission& sent, const client::AppendReceipt& result);
    void check_failed_condition(RecordId first, const Submission& sent, TopicId id, Position observed);
    void check_location(RecordId id, const RecordState& state) const;
    std::string describe_lsn(Lsn lsn) const;
    RecordState& state_of(RecordId id);
    void assign_lsn(RecordId id, uint64_t lsn, const char* verb);
    static std::string describe(RecordId id);

    const InvariantChecker& checker_;
    Coverage& coverage_;
    std::vector<std::vector<RecordState>> records_by_client_;  // [client][seq]
    std::vector<RecordId> records_by_lsn_;                     // client 0 means not yet known
    uint32_t first_source_client_ = UINT32_MAX;                // clients from this number up used the source cluster
    std::vector<Submission> submissions_{1};                   // the first one stands for all plain appends
    std::vector<Atomic> atomics_{1};                           // the first one is unused
    Lsn acked_end_{1};
    uint64_t acked_ = 0;
};

}  // namespace raftd::sim
