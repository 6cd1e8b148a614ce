// Commits the cursor of `raftctl tail --cursor` as its output is consumed.
#pragma once

#include <deque>
#include <optional>
#include <string>

#include "cli/records/topic_scope.h"

namespace raftd::cli {

/// Advances a cursor past the records that the downstream process has read from standard output. A record counts
/// as consumed when it leaves the pipe, so a downstream process that crashes loses the records that it has read but
/// not processed. See cli/records/exec_consumer.h for at-least-once processing.
class CursorCommitter {
public:
    /// Tracks the cursor `name` in `scope`. If `should_commit` is true, commit() advances the cursor and creates it
    /// if necessary. Otherwise the cursor is only read.
    CursorCommitter(client::Client& client, TopicScope scope, std::string name, bool should_commit)
        : client_(client), scope_(std::move(scope)), name_(std::move(name)), should_commit_(should_commit) {}

    /// Returns the cursor's log sequence number (LSN). If the cursor does not exist, returns 0 when committing is
    /// enabled, and otherwise a `not_found` error. Also returns errors from the client.
    Result<Lsn> load_position();
    /// Notes that the records through `last` were written to standard output, adding `bytes` bytes of output.
    void on_written(Lsn last, uint64_t bytes);
    /// Advances the cursor past the consumed records, at most once per second unless `force` is true. Does
    /// nothing if committing is disabled or the position has not changed. Returns errors from the client,
    /// except that a position outside the log (for example, one that was trimmed) counts as success.
    Result<void> commit(bool force);
    /// Returns true if written records are still in the pipe and the reading end is still open.
    bool has_unconsumed_output();

private:
    client::Client& client_;
    TopicScope scope_;
    std::string name_;
    bool should_commit_;
    void advance_consumed();

    struct PendingOutput {
        uint64_t end_offset;  // the total bytes written, including this chunk
        Lsn next;             // the cursor position once this chunk is consumed
    };
    std::deque<PendingOutput> in_pipe_;
    uint64_t bytes_ = 0;
    Lsn next_{}, committed_{};
    Instant committed_at_{};
};

}  // namespace raftd::cli
