// A tail of the entire log sends every committed entry in its log format and without gaps, so that the client can
// verify the chain. It starts at an LSN, an index, a time or either end of the log. Recent entries come from the log
// buffer without being copied, and older ones from segments and archives. Loop thread only.
//
// Before the gapless point, the files may omit dead records. The tail then ends, and the client reads that part with a
// SparseLogTail (daemon/tails/sparse_log_tail.h). A client that wants no deleted records is sent there for as much of
// the log as may have any.
// Read next: daemon/tails/filtered_tail.h.
#pragma once

#include "daemon/tails/tail.h"

namespace raftd::daemon {

/// Streams all committed entries.
///
/// Invariants:
/// - A tail that follows the log has no last entry.
/// - Only a tail that follows the log from an LSN or a time waits for its start.
class LogTail final : public Tail {
public:
    /// `options` are those of proto::TailOpenWithOptions.
    LogTail(TailContext& shared, const TailRequest& request, uint64_t options);

    Index last_readable() const override;
    void seek(uint64_t&) override { find_start(); }
    bool serve(uint64_t& budget) override;
    bool waits_for_commit() const override;
    std::optional<TailWait> find_wait() const override;
    void check_parked() const override;
    bool check_invariants() const override;

private:
    static constexpr Index kNoEnd{UINT64_MAX};

    bool starts_in_future() const;
    void wait_for_start();
    void find_start();
    Lsn find_omitted_end() const;
    /// Returns the LSN before which the client needs a sparse tail.
    Lsn gapless_lsn() const { return std::max(shared_.gapless_lsn(), omitted_end_); }
    void start_at_lsn(Lsn lsn);
    void start_at_time();
    bool may_start_earlier(const LogPoint& before) const;
    void start_at_first();
    void locate(wal::ReadRequest::By by, uint64_t value);

    void announce_if_at_end();
    Index last_to_send() const;
    bool send_from_memory(uint64_t& budget);
    void read_next(uint64_t budget);
    void read_log_files(wal::ReadRequest request);
    void on_read(const wal::ReadResult& result) override;
    void send(const LogPoint& before, const LogPoint& after, const std::vector<Slice>& entries);
    bool add_topic_names(const std::vector<Slice>& entries, ByteWriter& out);
    void on_overtaken(const LogPoint& before);
    void end_before_gapless(std::optional<Lsn> next = {});
    Lsn last_committed_lsn() const { return shared_.committed.lsn_next - 1; }

    proto::TailFrom from_;
    const uint64_t from_value_;  // an LSN, an index, a count or a time, depending on from_
    const Lsn to_;               // the last requested record, or 0 for no limit
    const bool wants_names_;
    const bool omits_deleted_;  // see proto::kTailOmitDeleted
    Lsn omitted_end_{};         // find_omitted_end() at the time of the seek
    Index stop_at_ = kNoEnd;    // the last entry to send
    Lsn initial_end_{1};        // the LSN after the last record at the time of the seek
    Index awaited_creation_{};  // no entries are sent until this entry, which names a topic, is applied
};

}  // namespace raftd::daemon
