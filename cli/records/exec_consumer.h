// The at-least-once consumer loop of `raftctl tail --cursor NAME --exec COMMAND`.
#pragma once

#include <string>

#include "cli/cluster/connect.h"
#include "cli/records/topic_scope.h"

namespace raftd::cli {

/// Settings for run_exec_consumer().
struct ExecConsumerOptions {
    TopicScope scope;
    std::string cursor;
    std::string command;          // a shell command line
    bool follow = false;          // wait for new records at the end of the log
    bool skip_trimmed = false;    // continue at the oldest available record if the next one was trimmed
    Lsn to{UINT64_MAX};           // the last LSN or position to process
    uint64_t to_ms = UINT64_MAX;  // the last timestamp to process
    uint64_t count = UINT64_MAX;  // the maximum number of records to process
};

/// Runs the command for each record in order, starting at the cursor. Creates the cursor at start_new_cursor() if
/// necessary. Advances the cursor only past records whose command succeeded: every 100 records or once per second,
/// whenever no further record is available, and before returning.
///
/// Stops if a command fails, another process moves the cursor or the next record was trimmed. After an interrupt,
/// waits for the running command. Reports any error and returns the exit code.
ExitCode run_exec_consumer(const Context& context, ClusterConnection& connection, const ExecConsumerOptions& options);

/// Returns the oldest available record, at which a consumer starts if `cursor` does not exist. Tells the user, because
/// earlier records may have been trimmed, and because a cursor that was deleted or lost in a restore causes all records
/// to be delivered again. Fails like client::find_new_cursor_start().
Result<Lsn> start_new_cursor(const Context& context, client::Client& client, const TopicScope& scope,
                             const std::string& cursor);

/// Returns the error for a consumer whose unread records were trimmed. `first` is the oldest available record.
Error trimmed_cursor_error(const TopicScope& scope, const std::string& cursor, Lsn first);

}  // namespace raftd::cli
