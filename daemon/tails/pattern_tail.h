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
class PatternTail : public FilteredTail {
public:
    /// A loss whose stamp is at most `accepted_loss` is not an error. `as_of` is the entry at which the client's read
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

protected:
    // These are the steps that a KeyTail replaces.

    /// Returns true unless a deletion has overtaken the tail, in which case the tail ends.
    virtual bool check_deletions();
    /// Handles a tail that has reached `stop_`.
    virtual void finish(uint64_t& budget);
    /// Searches or reads the applied entries from `next_` on.
    virtual void read_next(uint64_t& budget);
    /// Adds a batch with a live requested record to `frame`. Returns false if the tail has ended.
    virtual bool take_batch(const EntryHeader& header, ByteView entry, proto::PatternBatch description, Frame& frame);
    /// Sends a frame without entries if the client should learn the tail's position.
    virtual void report_progress();
    /// Returns the LSN that the client is told is the last one.
    virtual Lsn last_lsn() const { return state_.point().lsn_next - 1; }
    void on_unreadable() override;
    void send(const Frame& frame) override;

    bool is_finished() const { return next_lsn_ >= stop_; }
    /// Calls `visitor` for each existing topic that the tail reads.
    void visit_topics(uint64_t& budget, const std::function<void(const state::NamedTopic&)>& visitor) const;
    /// Brings extent_ up to date. Visits the topics only if a floor may have changed.
    void update_extent(uint64_t& budget);
    /// Accepts all losses of the topics so far, and brings extent_ up to date.
    void accept_losses(uint64_t& budget);
    /// Starts again with the records in `lsns`, and accepts all losses until the first of them is sent.
    void restart(const state::LsnRange& lsns);
    /// Prepares for a scan after `next_lsn_` has moved ahead of `next_`.
    void resume_scan();
    /// Moves `next_` to the start time or to `next_lsn_`, unless only a read of files can find that entry.
    void locate_in_memory();
    bool revalidate() override;
    bool filter(const LogPoint& before, const std::vector<Slice>& entries, Frame& frame) override;

    const Pattern pattern_;
    const proto::TailFrom from_;
    const uint64_t from_value_;      // An LSN, a time or a number of records, depending on from_.
    const Lsn to_;                   // This is the last requested record, or 0 for no limit.
    TopicId only_topic_ = kNoTopic;  // If this is set, the tail reads no other topic that matches.
    bool sees_dead_records_ = true;  // The tail reads every batch of its topics, and thus notices a loss by itself.

    Lsn next_lsn_{};            // All earlier records have been handled.
    Lsn stop_{UINT64_MAX};      // No record at or after this LSN is sent.
    uint64_t time_ms_ = 0;      // Earlier entries are not suitable. This is 0 once the tail has reached that time.
    Lsn start_min_{1};          // All earlier records precede the requested start.
    bool is_counting_ = false;  // The tail reads up to `stop_` only to find its start, and sends no records.

    Lsn accepted_loss_;
    Index as_of_;  // Deletions up to this entry are not losses.
    PatternExtent extent_{};
    Instant report_at_{};  // Progress alone is not reported before this time.

private:
    void extend_past_compaction(uint64_t& budget);
    bool has_unaccepted_loss() const { return extent_.loss.stops_reader(next_lsn_, accepted_loss_); }
    bool lacks_stamps() const;
    bool check_losses(uint64_t& budget);
    void skip_to_extent(uint64_t& budget);
    void advance(const LogPoint& point);
    void advance_past_files();

    bool should_search() const;
    void find_ranges(uint64_t& budget);
    void list_topics(uint64_t& budget);
    void search(std::function<void()> on_done);

    Lsn last_requested_lsn() const override { return stop_ - 1; }
    void read_range_from_files(Index last) override;
    bool add_batch(const EntryHeader& header, uint64_t previous_chain, ByteView entry, Frame& frame);
    bool selects(TopicId topic) const override {
        if (only_topic_ != kNoTopic) return topic == only_topic_;
        return topic != kNoTopic && pattern_.covers(state_.topics().name_of(topic));
    }

    bool is_start_open_ = false;  // The tail starts at the first suitable record, and accepts all losses until then.
    Lsn clipped_end_{};           // The losses that the tail has accepted by itself end before this LSN.
    bool is_in_extent_ = false;   // skip_to_extent() has been called.
    bool is_located_ = false;     // Files have been searched for the start.

    bool is_scanning_ = true;                          // `found_` does not come from the index.
    Index scan_upto_{};                                // The index is not used for the entries up to this one.
    uint64_t examined_bytes_ = 0, matched_bytes_ = 0;  // These count the entries that filter() has seen and selected.
    /// In order of ID, the matching topics that may have a batch from `next_` to `listed_upto_`.
    std::vector<TopicId> topics_;
    Index listed_upto_{};

    Index deletions_checked_{};               // No deletion up to this entry has overtaken the tail.
    std::pair<Index, Lsn> extent_version_{};  // extent_ is valid for this floors_changed() and trim_point().

    Lsn reported_lsn_{};          // The latest frame had this value of next_lsn_.
    bool was_caught_up_ = false;  // The latest frame had this status.
};

}  // namespace raftd::daemon
