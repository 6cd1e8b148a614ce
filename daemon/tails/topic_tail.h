// A tail of one topic starts at a position, a time or either end of the topic, and can follow new batches. Its frames
// count in positions, and tell where the topic ends. Loop thread only.
// Read next: daemon/tails/indexed_tail.h, which decides about each batch.
#pragma once

#include "daemon/tails/indexed_tail.h"

namespace raftd::daemon {

/// Streams the live records of one topic.
///
/// Invariants:
/// - A start time applies only while the start is open.
/// - Only a tail without `follow` and without a last position moves its end with compaction.
class TopicTail final : public IndexedTail {
public:
    /// `options` are those of proto::TailOpenWithOptions.
    TopicTail(TailContext& shared, const TailRequest& request, TopicId topic, uint64_t options);

    bool names_unknown_topic() const override { return creation_index(read_.id) > state_.applied(); }
    void seek(uint64_t& budget) override;
    bool serve(uint64_t& budget) override;
    std::optional<TailWait> find_wait() const override;
    void skip_to(const LogPoint& point) override;
    void check_parked() const override;
    bool check_invariants() const override;

private:
    bool end_if_partitioned(const state::NamedTopic& topic);
    void wait_or_end(const state::TopicRecord& topic);
    void skip_last_positions(const state::TopicRecord& topic);
    void find_ranges();
    void on_unreadable() override { skip_unreadable({&read_, 1}); }
    bool revalidate() override { return refresh(read_).has_value(); }
    bool filter(const LogPoint& before, const std::vector<Slice>& entries, Frame& frame) override;
    bool selects(TopicId topic) const override { return topic == read_.id; }
    void send(const Frame& frame) override;
    void end_for(const TopicRead&, proto::TailCode code, Position position) override { end_at(code, position); }

    const proto::TailFrom from_;
    const uint64_t from_value_;  // a position, a count or a time, depending on from_
    const Position to_;          // the last requested record, or 0 for no limit
    const bool is_bare_name_;    // see proto::kTailBareName
    TopicRead read_;
    Position initial_end_{1};  // the position after the last record at the time of the seek
    Lsn initial_log_end_{1};   // the log's next LSN at the time of the seek
    Position reported_{};      // the latest frame has accounted for the positions before this one
};

}  // namespace raftd::daemon
