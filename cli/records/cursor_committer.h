// Moves a cursor past the records that a tail has printed and the other end has taken out of the pipe: at
// most once a second, and at the end. After a crash a reader sees the last ones again but misses none, as far
// as a program can know what another one has done with them.
#pragma once

#include <deque>
#include <optional>
#include <string>

#include "client/client.h"

namespace raftd::cli {

class CursorCommitter {
public:
    /// `commit`: the cursor moves, and is made if it isn't there.
    CursorCommitter(client::Client& client, std::string name, bool should_commit)
        : client_(client), name_(std::move(name)), should_commit_(should_commit) {}

    /// Where to begin; 0: at the first record there is. Errors: not_found, and those of the cluster.
    Result<Lsn> load_position();
    /// Records up to `last` have been written to standard output, in `bytes` bytes.
    void on_written(Lsn last, uint64_t bytes);
    /// Moves the cursor if that is due; with `now`, whenever there are new records. Errors: those of the
    /// cluster.
    Result<void> commit(bool force);
    /// Written records are still in the pipe, and its reader may still take them.
    bool has_unconsumed_output();

private:
    client::Client& client_;
    std::string name_;
    bool should_commit_;
    void advance_consumed();

    struct PendingOutput {
        uint64_t end_offset;  // bytes
        Lsn next;
    };
    std::deque<PendingOutput> in_pipe_;
    uint64_t bytes_ = 0;
    Lsn next_{}, committed_{};
    Instant committed_at_{};
};

}  // namespace raftd::cli
