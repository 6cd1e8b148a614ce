// Computes consumer lag. The lag in time needs the timestamp of the record at the cursor. If that record is no
// longer in memory, the timestamp is read from disk in the background and reported by later requests, so a
// request never waits for the disk. For the cursor of a topic, the same read reveals whether the record was trimmed.
// For the cursor of a pattern, a background scan looks for the dead record at which its reader would fail.
// Loop thread only.
#pragma once

#include <deque>
#include <map>
#include <string>

#include "daemon/log/topic_index.h"

namespace raftd::pb {
class CursorInfo;
class Status;
}  // namespace raftd::pb

namespace raftd::daemon {

/// Identifies a cursor. `topic` is kNoTopic for a cursor of the entire log.
struct CursorId {
    TopicId topic = kNoTopic;
    std::string name;
    Scope scope() const { return Scope(topic); }
    auto operator<=>(const CursorId&) const = default;
};

/// Describes cursors and their lag for responses. Runs at most one disk read at a time.
///
/// Invariant: a lookup waits in the queue only while another one runs, or while the member stops.
class CursorLag {
public:
    CursorLag(Context& context, const Replica& replica, const state::State& state, LogReader& reader,
              TopicIndex& topic_index)
        : context_(context), replica_(replica), state_(state), reader_(reader), topic_index_(topic_index) {}

    /// Fills `info` with the cursor and its lag. Leaves `lag_ms` unset if the age of the record is unknown.
    void describe(const CursorId& id, const state::Cursor& cursor, pb::CursorInfo& info) const;
    /// Looks up the record that describe() needs for the cursor, or schedules a read. Does nothing if the record is
    /// known, if it was requested within the last second, or if too many lookups are pending.
    void refresh(const CursorId& id, const state::Cursor& cursor);
    /// Like refresh(), but only if the cursor may precede swept tombstones at the end of its topic.
    void refresh_final_gap(const CursorId& id, const state::Cursor& cursor);
    /// Adds the 100 cursors with the most lag to `status` in order of lag, and up to 20 cursors that have lost unread
    /// records, whatever their lag. If there are more cursors than RetentionLimits::cursors_max, the choice and the
    /// order may be five seconds old. A loss that only a lookup reveals can take several calls to appear.
    void add_cursors(pb::Status& status);

private:
    /// The result of the latest read for a cursor.
    struct Sample {
        Position at{};     // the cursor's position; 0 if no read has succeeded
        Position found{};  // the first position from `at` on that a batch covers; 0 if there is none
        Lsn record_lsn{};  // the LSN of `found`; 0 if the log no longer contains that record
        uint64_t timestamp_ms = 0;
        Lsn lsn_min{};       // if `at` was certainly live, it has at least this LSN; otherwise 0
        Position end{};      // the topic's next position at the time
        uint64_t round = 0;  // the round of cleaning that the files had finished before the read
        Instant read_at = kDistantPast, requested_at = kDistantPast;
    };
    /// A pattern, and the last stamp that its reader has accepted.
    using LossKey = std::pair<std::string, Lsn>;
    /// The latest known PatternExtent::loss of a pattern, and the end of its records at that time.
    struct Loss {
        state::Loss unaccepted{};
        Lsn records_end{};
        bool has_few_topics = false;  // so few that each response can visit them again
        Instant found_at = kDistantPast;
    };
    /// The search for a dead record after the cursor of a pattern. The end of a loss is only an upper bound, and
    /// while the log after the cursor is complete, a reader fails only if it finds such a record.
    struct Scan {
        std::string pattern;
        Lsn accepted_loss{};
        Lsn dead{};            // the dead record that was found; 0 if there is none
        Lsn begin{}, clear{};  // the pattern has no records, whether live or dead, in [begin, clear)
        Lsn next{}, end{};     // the LSNs that remain to be read; the scan is running while there are some
        Instant started_at = kDistantPast, due_at = kDistantPast;
        TopicId dead_topic{};  // the topic of `dead`

        bool is_running() const { return next < end; }
        /// Returns true if the scan was made for the pattern and the accepted loss of `cursor`.
        bool is_for(const state::Cursor& cursor) const {
            return pattern == cursor.read().pattern && accepted_loss == cursor.read().accepted_loss;
        }
    };
    /// The cursors that the status reports.
    struct Survey {
        std::vector<CursorId> slowest, trimmed;
        uint64_t trimmed_count = 0;  // includes those that `trimmed` has no room for
    };
    struct Candidate;

    state::TopicFloor floor_of(TopicId topic) const;
    state::StartBounds start_of(TopicId topic) const;
    bool is_trimmed(const CursorId& id, const state::Cursor& cursor) const;
    bool has_lost_record(TopicId id, const Sample& sample) const;
    bool is_current(TopicId topic, const Sample& sample, Position at) const;
    bool needs_lookup(TopicId topic, const Sample& sample, Position at) const;
    bool may_end_with_gap(TopicId topic) const;
    bool is_in_final_gap(const CursorId& id, const state::Cursor& cursor) const;
    uint64_t lag_of(TopicId topic, const state::Cursor& cursor) const;
    uint64_t reported_lag_of(const CursorId& id, const state::Cursor& cursor) const;
    const Sample* find_sample(const CursorId& id, Position at) const;
    bool needs_sample(TopicId topic, const state::Cursor& cursor) const;
    static LossKey loss_key_of(const state::Cursor& cursor);
    void refresh_loss(const state::Cursor& cursor);
    bool is_before_loss_end(const state::Cursor& cursor) const;
    void refresh_scan(const CursorId& id, const state::Cursor& cursor);
    void read_scan(const CursorId& id, const Scan& scan);
    void scan_entries(Scan& scan, ByteView entries) const;
    void continue_scan(const CursorId& id, Scan& scan);
    std::optional<Instant> find_doubt(const CursorId& id, const state::Cursor& cursor) const;
    std::vector<Candidate> find_trimmed(const std::vector<Candidate>& all);
    Survey survey_cursors();
    void read_next();
    void search_topic(const CursorId& id, snapshot::TopicQuery query);
    void read_range(const CursorId& id, const snapshot::TopicQuery& query, IndexRange range);
    bool sample_batch(const CursorId& id, Position at, ByteView entries);
    void store_sample(const CursorId& id, Sample sample);
    void finish_read();
    bool check_invariants() const;

    Context& context_;
    const Replica& replica_;
    const state::State& state_;
    LogReader& reader_;
    TopicIndex& topic_index_;
    std::map<CursorId, Sample> samples_;
    std::map<LossKey, Loss> losses_;
    std::map<CursorId, Scan> scans_;
    std::deque<CursorId> queue_;  // cursors that are waiting for a read
    Survey survey_;
    Instant surveyed_at_ = kDistantPast;
    bool is_reading_ = false;
    Lsn lsn_min_{};             // Sample::lsn_min of the current read
    uint64_t round_ = 0;        // Sample::round of the current read
    bool is_draining_ = false;  // read_next() is running
    uint64_t lookup_turn_ = 0;  // the latest turn in which refresh() started a lookup
    size_t lookups_in_turn_ = 0;
};

}  // namespace raftd::daemon
