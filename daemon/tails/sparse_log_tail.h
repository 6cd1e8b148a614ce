// The first phase of a read of the entire log. Before the gapless point, the files may omit dead records, so a LogTail
// cannot serve that part. This tail sends the live records of all topics and those without a topic, from the trim point
// at the earliest up to a given LSN. It omits dead records whichever files still have them. Each frame names the LSNs
// that it covers, so the client sees every gap and decides whether that is an error. Loop thread only.
// Read next: client/session/tail_gaps.cpp, which changes between the two phases.
#pragma once

#include "daemon/tails/filtered_tail.h"

namespace raftd::daemon {

/// Streams the live records of the entire log in a range of LSNs.
///
/// Invariants:
/// - The next frame starts at or before the LSN that the tail has reached.
/// - No frame is sent while the tail has not reached its start time, unless the range ends first.
class SparseLogTail final : public FilteredTail {
public:
    /// If `wants_names` is true, each frame has the names of the topics of its entries.
    SparseLogTail(TailContext& shared, const TailRequest& request, bool wants_names);

    void seek(uint64_t& budget) override;
    bool serve(uint64_t& budget) override;
    bool check_invariants() const override;

private:
    bool is_finished() const { return next_lsn_ >= stop_; }
    bool revalidate() override;
    void skip_omitted_entries();
    void advance(const LogPoint& point);
    void read_range_from_files(Index last) override;
    bool filter(const LogPoint& before, const std::vector<Slice>& entries, Frame& frame) override;
    void add_batch(const EntryHeader& header, uint64_t previous_chain, ByteView entry, Frame& frame) const;
    uint32_t count_dead(const EntryHeader& batch) const;
    bool selects(TopicId) const override { return true; }
    void send(const Frame& frame) override;

    const proto::TailFrom from_;
    const uint64_t from_value_;  // an LSN, a count or a time, depending on from_
    const Lsn stop_;             // no record at or after this LSN is sent
    const bool wants_names_;

    Lsn frame_start_{};        // the next frame covers the LSNs from this one on
    Lsn next_lsn_{};           // all earlier records have been handled
    uint64_t time_ms_ = 0;     // earlier entries are not requested; 0 once the tail has reached that time
    bool is_located_ = false;  // files have been searched for the start
    Instant report_at_{};      // progress alone is not reported before this time
};

}  // namespace raftd::daemon
