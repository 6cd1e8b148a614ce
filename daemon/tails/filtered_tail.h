// The common part of the tails that send only some batches. The serve() of such a tail repeats three steps:
//   1. It finds the ranges of entries that may have its batches, and stores them in `found_`.
//   2. read_ranges() takes those entries from memory or from any file, including kept files, which have gaps.
//   3. filter() selects the batches, and send() copies them into one frame.
// In the batches that are sent, batches_after() tells only whether the tail has a later batch of the same append.
// Only applied entries are read, so the state always tells which records exist. Loop thread only.
// Read next: daemon/tails/pattern_tail.h and daemon/tails/indexed_tail.h.
#pragma once

#include <functional>

#include "daemon/tails/tail.h"

namespace raftd::daemon {

/// Streams the batches that a subclass selects among the applied entries.
///
/// Invariant: between turns, the tail has no view of a read's result, which no longer exists then.
class FilteredTail : public Tail {
public:
    Index last_readable() const final { return state_.applied(); }
    bool waits_for_commit() const final { return follows_; }
    void check_parked() const override { CHECK(!shared_.has_later_files()); }
    bool check_invariants() const override;

protected:
    /// The batches for one frame. The views point into `owners`.
    struct Frame {
        Position position{};            // For one topic, the first record to deliver has this position.
        ByteWriter descriptions{};      // Each batch has its previous chain or a proto::PatternBatch here.
        std::vector<TopicId> topics{};  // Except for one topic, this has the topic of each batch.
        std::vector<ByteView> batches{};
        std::vector<Slice> owners{};
        uint64_t bytes = 0;
        uint64_t bytes_max = UINT64_MAX;  // The batch that reaches this size is the last.
    };

    FilteredTail(TailContext& shared, const TailRequest& request) : Tail(shared, request), caller_(request.caller) {}

    /// Adds the requested batches among `entries` to `frame` and advances the tail. The entries follow `before` and may
    /// include gaps. Returns false if no more batches may be added to the frame.
    virtual bool filter(const LogPoint& before, const std::vector<Slice>& entries, Frame& frame) = 0;
    /// Returns true if the tail sends the live records of `topic`, which may be kNoTopic.
    virtual bool selects(TopicId topic) const = 0;
    /// Encodes and sends `frame`.
    virtual void send(const Frame& frame) = 0;
    /// Takes account of the entries that were applied during a read of files. Returns false if the tail has ended.
    virtual bool revalidate() = 0;
    /// Returns the size limit of a frame whose entries come from files.
    virtual uint64_t file_frame_bytes_max() const { return credit_; }
    /// Returns the LSN after which a read of files may stop, or 0 for no limit.
    virtual Lsn last_requested_lsn() const { return {}; }
    /// Starts reading the entries from `next_` to `last` from files, and the later ranges that are in the same file.
    virtual void read_range_from_files(Index last);

    /// Makes all remaining applied entries the one range to read.
    void select_all_entries() { found_ = {{{next_, state_.applied()}}, state_.applied()}; }
    /// Searches the index for `queries`, which start at `next_`, in the entries up to `last`. The tail is in the phase
    /// `reading` until the result is in `found_`, which may be immediately. Then calls `on_done`, if set, even if the
    /// tail no longer exists.
    void search_index(const TopicIndex::Queries& queries, Index last, std::function<void()> on_done = {});
    /// Waits in the phase `reading` until no other tail searches files for many topics, and then calls `start` in the
    /// phase `streaming`, unless the tail has been closed. `start` returns true if it has called search_index() with
    /// the callback that it was given.
    void queue_file_search(std::function<bool(std::function<void()> on_done)> start);
    /// Sends one frame from the ranges that are in memory, or starts reading the next range from files. If no range
    /// remains, advances the tail past `found_`.
    void read_ranges(uint64_t& budget);
    /// Starts a read. If it finds no entries, the tail continues at `after_empty_read`.
    void read_any_files(const wal::ReadRequest& request, Index after_empty_read);
    void on_read(const wal::ReadResult& result) override;
    /// Sends the requested batches among the first `bytes` of `result`.
    void filter_runs(const wal::ReadResult& result, uint32_t bytes);
    /// Returns true if the entry `index` cannot be taken from memory.
    bool is_only_in_files(Index index) const;
    /// Sends a tail_data frame that consists of `fixed` and the batches of `frame`.
    void send_batches(ByteView fixed, const Frame& frame);
    /// Returns the chain that the client is told precedes a batch.
    ///
    /// The chain is a hash of all earlier entries, with which a limited client could confirm a guess at the records of
    /// other clients. Each batch for such a client therefore starts a chain of its own.
    uint64_t visible_chain(uint64_t previous_chain) const;

    const std::shared_ptr<const Principal> caller_;
    TopicRanges found_;

private:
    /// The result of the read of files that the tail is filtering.
    struct Lookahead {
        ByteView entries;
        Index complete_upto;  // The selected entries up to this one are in `entries`, or precede them.
    };

    bool advance_to_range();
    bool filter_into(const LogPoint& before, const std::vector<Slice>& entries, Frame& frame);
    Index next_candidate(Index index) const;
    void read_whole_append(IndexRange append);
    bool would_send(const EntryHeader& header) const;
    bool has_later_batch(const EntryHeader& batch, std::span<const ByteView> later) const;

    Index after_empty_read_{};
    bool is_reading_append_ = false;  // The latest read of files is that of read_whole_append().
    std::optional<Lookahead> lookahead_;
};

}  // namespace raftd::daemon
