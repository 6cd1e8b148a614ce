// A tail of a set of topics (design.md#topic-sets) reads the union of its topics' ranges once, and treats
// each topic like a tail of that topic alone. It reads from a given position of each topic to the end that the topic
// has at the time of the seek, or to a later end if compaction passes that one, and never follows. The first topic that
// fails ends the tail. Loop thread only.
// Read next: daemon/tails/indexed_tail.h, which decides about each batch.
#pragma once

#include <algorithm>

#include "daemon/tails/indexed_tail.h"

namespace raftd::daemon {

/// Streams the live records of several topics in log order.
///
/// Invariants, which are checked at both ends of the set:
/// - The topics are in order of ID.
/// - While the tail streams, every topic in the set has records left to send.
class TopicSetTail final : public IndexedTail {
public:
    /// `reads` has the ID and the first position of each topic, in order of ID.
    TopicSetTail(TailContext& shared, const TailRequest& request, std::vector<TopicRead> reads)
        : IndexedTail(shared, request), reads_(std::move(reads)) {}

    bool is_expensive_to_start() const override { return true; }
    void seek(uint64_t& budget) override;
    TurnBudget& select_budget(TurnBudgets& budgets) const override { return budgets.sets; }
    bool serve(uint64_t& budget) override;
    bool check_invariants() const override;

private:
    bool check_topics();
    bool can_use_index() const;
    void find_ranges(uint64_t& budget);
    bool start_file_search(std::function<void()> on_done);
    void on_unreadable() override { skip_unreadable(reads_); }
    bool revalidate() override;
    /// A set overdraws its credit by up to one read, because the entries that it left out would be read again.
    uint64_t file_frame_bytes_max() const override { return UINT64_MAX; }
    bool filter(const LogPoint& before, const std::vector<Slice>& entries, Frame& frame) override;
    bool selects(TopicId topic) const override { return std::ranges::binary_search(reads_, topic, {}, &TopicRead::id); }
    void send(const Frame& frame) override;
    void finish_in_gap(const TopicRead& read);
    void report_gaps();
    void drop_finished_topics();
    void end_for(const TopicRead& read, proto::TailCode code, Position position) override;

    std::vector<TopicRead> reads_;
    std::vector<proto::TopicStart> unreported_ends_;  // of the finished topics whose last positions have no record
};

}  // namespace raftd::daemon
