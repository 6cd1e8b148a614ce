// A tail of a pattern sends the live records of the existing topics that match. It counts in LSNs, and reports its
// progress even while nothing matches. It scans the log while much of the log matches. Otherwise it reads only the
// ranges that the topic index has for those topics, which include their dead records.
//
// The tail fails if it would pass a lost record that the client has not accepted. From the gapless point on, it
// sees every dead record. Before that point, files may omit dead records, so it relies on the topics' loss ends. The
// records of a matching topic are also lost if the topic is deleted after the read has begun, possibly on another
// member, and before the tail has sent them. Loop thread only.
#pragma once

#include "daemon/tails/filtered_tail.h"

namespace raftd::daemon {

/// Streams the live records of the topics that match a pattern.
///
/// Invariants:
/// - The client is never told an LSN that the tail has not reached.
/// - Once the tail streams, the deletions up to the start of the read count as checked.
/// - The tail uses the index only after it has reached its start time.
class PatternTail final : public FilteredTail {
public:
    /// The loss of records before `accepted_loss` is not an error. `as_of` is the entry at which the client's read
    /// began, or 0 if it begins with this tail.
    PatternTail(TailContext& shared, const TailRequest& request, Pattern pattern, Lsn accepted_loss, Index as_of);

    void seek(uint64_t& budget) override;
    TurnBudget& select_budget(TurnBudgets& budgets) const override { return budgets.patterns; }
    bool serve(uint64_t& budget) override;
    Instant deadline() const override;
    std::optional<TailWait> find_wait() const override;
    void skip_to(const LogPoint& point) override;
    bool has_unreported_progress() const override { return reported_lsn_ != next_lsn_; }
    void expedite_report() override { report_at_ = context_.now; }
    bool check_invariants() const override;

private:
    bool is_finished() const { return next_lsn_ >= stop_; }
    void update_extent(uint64_t& budget);
    void extend_past_compaction(uint64_t& budget);
    bool has_unaccepted_loss() const { return extent_.loss_end > std::max(next_lsn_, accepted_loss_); }
    bool check_deletions();
    bool check_losses(uint64_t& budget);
    void skip_to_extent(uint64_t& budget);
    void advance(const LogPoint& point);
    void advance_past_files();

    bool should_search() const;
    bool should_end_scan() const;
    void find_ranges(uint64_t& budget);
    void list_topics(uint64_t& budget);
    void search(std::function<void()> on_done);

    Lsn last_requested_lsn() const override { return stop_ - 1; }
    void read_range_from_files(Index last) override;
    void on_unreadable() override;
    bool revalidate() override;
    bool filter(const LogPoint& before, const std::vector<Slice>& entries, Frame& frame) override;
    bool add_batch(const EntryHeader& header, uint64_t previous_chain, ByteView entry, Frame& frame);
    bool selects(TopicId topic) const override {
        return topic != kNoTopic && pattern_.covers(state_.topics().name_of(topic));
    }
    void report_progress();
    void send(const Frame& frame) override;

    const Pattern pattern_;
    const proto::TailFrom from_;
    const uint64_t from_value_;  // An LSN or a time, depending on from_.
    const Lsn to_;               // This is the last requested record, or 0 for no limit.

    Lsn next_lsn_{};              // All earlier records have been handled.
    Lsn stop_{UINT64_MAX};        // No record at or after this LSN is sent.
    bool is_start_open_ = false;  // The tail starts at the first suitable record, and accepts all losses until then.
    uint64_t time_ms_ = 0;        // Earlier entries are not suitable. This is 0 once the tail has reached that time.
    Lsn start_min_{1};            // All earlier records precede the requested time.
    bool is_located_ = false;     // Files have been searched for the start.

    bool is_scanning_ = true;                          // `found_` does not come from the index.
    Index scan_upto_{};                                // The index is not used for the entries up to this one.
    uint64_t examined_bytes_ = 0, matched_bytes_ = 0;  // These count the entries that filter() has seen and selected.
    /// In order of ID, the matching topics that may have a batch from `next_` to `listed_upto_`.
    std::vector<TopicId> topics_;
    Index listed_upto_{};

    Lsn accepted_loss_;
    Index as_of_;                // Deletions up to this entry are not losses.
    Index deletions_checked_{};  // No deletion up to this entry has overtaken the tail.
    PatternExtent extent_{};
    std::pair<Index, Lsn> extent_version_{};  // extent_ is valid for this floors_changed() and trim_point().

    Lsn reported_lsn_{};          // The latest frame had this value of next_lsn_.
    bool was_caught_up_ = false;  // The latest frame had this status.
    Instant report_at_{};         // Progress alone is not reported before this time.
};

}  // namespace raftd::daemon
