// The decisions about deletion that Client, raftctl and the gateway share, so that every interface gives the same
// result: a trim that removes less than it was asked to is an error, and an absent limit means forever.
// Only request_trim() performs I/O. Read next: client/operations.h, which sends the requests.
#pragma once

#include <string>

#include "raftd/client.h"

namespace raftd::pb {
class RetentionInfo;
}

namespace raftd::client {

/// The leader's response to a trim. Only a caller whose user has accepted a partial trim may skip check_trim().
struct TrimOutcome {
    TrimResult result;
    std::string held_by;  // the cursor whose hold has limited the trim, if any
};

/// Like Client::trim(), but returns the outcome even if a hold has stopped the trim.
Result<TrimOutcome> request_trim(Client& client, Location before, const Scope& topic = {});
/// Returns the outcome in the `response` to a trim before the LSN `before`, which is 0 for the trim of a topic.
TrimOutcome decode_trim(const pb::RetentionInfo& response, Lsn before);
/// Returns the result in `outcome`. Fails with `conflict` and Reason::held if a hold has stopped the trim, although the
/// records before the hold are trimmed.
Result<TrimResult> check_trim(TrimOutcome outcome);

/// Returns the value of pb::RuleChange::tombstone_ms for a rule that compacts. Without an `age`, tombstones stay
/// forever, which is stored as the largest age, because 0 means that a rule does not compact.
uint64_t encode_tombstone_age(std::optional<std::chrono::milliseconds> age);

}  // namespace raftd::client
