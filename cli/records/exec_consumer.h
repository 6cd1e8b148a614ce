// `raftctl tail --cursor NAME --exec COMMAND`, which is Client::consume() with a shell command as the handler.
#pragma once

#include <optional>
#include <string>

#include "cli/cluster/connect.h"
#include "cli/records/topic_scope.h"

namespace raftd::cli {

/// Settings for run_exec_consumer().
struct ExecConsumerOptions {
    Scope scope;
    std::string cursor;
    Cursor stored;                // the result of prepare_cursor()
    std::string command;          // a shell command line
    bool follow = false;          // wait for new records at the end of the log
    bool skip_trimmed = false;    // continue at the oldest available record if the next one was trimmed
    bool allow_gaps = false;      // skip the LSNs of the entire log that have no record
    std::optional<Location> to;   // the last record or timestamp to process
    uint64_t count = UINT64_MAX;  // the maximum number of records to process
};

/// Returns the cursor `name`. Writes an existing cursor without moving it, so that no command runs if this client
/// cannot record its progress. For a missing cursor, prints and returns where it starts, and creates it if `scope` is a
/// topic. Can be repeated after any failure.
Result<Cursor> prepare_cursor(const Context& context, Client& client, const Scope& scope, const std::string& name);

/// Runs the command for each record in order, starting at the cursor. Creates a missing cursor at the oldest available
/// record, or at LSN 1 for a pattern. After an interrupt, waits for the running command. Reports any error and returns
/// the exit code.
ExitCode run_exec_consumer(const Context& context, ClusterConnection& connection, const ExecConsumerOptions& options);

/// Returns the hint for an error that names the oldest available record, because a cursor's next one was trimmed.
std::string skip_trimmed_hint(const Scope& scope);

/// The hint for a cursor of the entire log that has met a gap.
inline constexpr const char* kAllowGapsHint =
    "add --allow-gaps to skip deleted records; a cursor with a hold (`raftctl cursor set --hold`) prevents future gaps";
/// Returns the warning that a read of the entire log prints once, when it has skipped the LSN `first`.
std::string gap_warning(Lsn first);

}  // namespace raftd::cli
