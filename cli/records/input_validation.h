// Validates the input of `raftctl append` before anything is appended, as far as it can be read twice. A user who
// corrects a mistake can then repeat the command without duplicating the records before the mistake.
#pragma once

#include "cli/records/append_flags.h"
#include "raftd/client.h"

namespace raftd::cli {

/// Returns the first error that `decoder`, which must be unused, would find in the arguments or in a regular file,
/// including one on standard input. Does not consume input, and reads no pipe. Returns success after an interrupt.
/// Also fails if the cluster of `client` would refuse the topic of a JSON line (input_topics.h).
Result<void> validate_input(const AppendFlags& options, RecordDecoder decoder, Client& client);

}  // namespace raftd::cli
