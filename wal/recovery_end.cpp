// Compares a recovered log with the recorded durable end (lib/base/durable_end.h).
#include <algorithm>

#include "base/format.h"
#include "wal/group_scanner.h"
#include "wal/recovery.h"

namespace raftd::wal {
namespace {

std::string describe_log_end(const LogPoint& last) {
    return fmt::format("entry {} (LSN {})", last.index, raw(last.lsn_next) - 1);
}

}  // namespace

Result<std::string> check_durable_end(const Options& options, bool has_base, bool is_vote_from_torn_group,
                                      RecoveredFiles& log_files) {
    if (!options.durable_end) return std::string();

    const DurableEnd& synced = *options.durable_end;
    const Segment& active = log_files.segments.back();

    // The header of a torn group proves only that the groups before it were synced.
    const uint64_t newest_complete = log_files.hard.number - (is_vote_from_torn_group ? 1 : 0);
    // Missing headers are harmless if they changed nothing, as closing markers do.
    const bool is_complete =
        newest_complete >= synced.header_number || (active.end == synced.last && log_files.hard.state == synced.hard);
    const bool has_snapshot_end = has_base || options.was_installing;
    if (is_complete && has_snapshot_end) {
        // Later headers must not reuse the numbers of the missing ones.
        log_files.hard.number = std::max(log_files.hard.number, synced.header_number);
        return std::string();
    }

    // Something that was synced is missing. Only disaster recovery may continue without it.
    const std::string expected =
        is_complete ? fmt::format("the snapshot ends at {}", describe_log_end(options.base))
                    : fmt::format("it was synced up to {} in term {}", describe_log_end(synced.last), synced.hard.term);
    Error loss_error =
        corruption_error(segment_path(options.dir, active.key.id), active.end_offset,
                         fmt::format("the log ends at {} in term {}, but {}; the end of the log is corrupt, "
                                     "or an older copy was restored",
                                     describe_log_end(active.end), log_files.hard.state.term, expected));
    loss_error.hint = kLostEndHint;
    if (!options.allow_lost_end) return loss_error;
    if (!has_snapshot_end) return wrap_error(loss_error, Errc::not_found, loss_error.message);
    return loss_error.message;
}

}  // namespace raftd::wal
