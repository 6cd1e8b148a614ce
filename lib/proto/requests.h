// The properties of each kind of control request that the client library and the members act on. requests.cpp has one
// row for each request in control.proto, and does not compile if a row is missing. Thread-safe.
//
// Read next: daemon/requests/request_router.cpp, which assigns each request its handler and its permission.
#pragma once

#include "base/principal.h"
#include "base/result.h"

namespace raftd::pb {
class Request;
}

namespace raftd::proto {

/// How far a command may fill the disks (H19). Each use may fill them further than the one before it.
enum class DiskUse : uint8_t {
    growth,    // adds data, and stops together with appends
    progress,  // records the progress of consumers, and stops at `disk_free_reserve`
    cleanup,   // may use half of the reserve; only the leader assigns this use, if a command will free space
    recovery,  // frees space or removes an offender; has no limit if the leader or an administrator sends it
};

/// How a control request is sent and admitted.
struct RequestProperties {
    /// The request can be the body of a command entry in the log.
    bool is_command = false;
    /// The command may be as large as a batch. Other commands are limited to 4 KiB.
    bool may_be_large = false;
    /// Has no default, so that the compiler reports a command that does not choose.
    DiskUse disk_use;
    /// A delayed copy of the request must not take effect after a later change, so the client adds a precondition.
    bool needs_precondition = false;
    /// The request replaces a value, so a retry could undo the change of another client.
    bool is_overwrite = false;
    /// The request creates topics, and succeeds for those that exist unless it is exclusive.
    bool is_creation = false;
    /// The request has reached its goal if its target does not exist.
    bool is_removal = false;
    /// The command changes nothing that a client can read, so a lost attempt leaves no doubt.
    bool is_read_only = false;
};

/// Returns the properties of `request`. All of them are false if the request is empty or unknown to this version.
RequestProperties properties_of(const pb::Request& request);

/// Returns the `unknown` error for a change that may have taken effect although it has failed with `cause`. Callers
/// take a reason for proof of a refusal, so only the reasons remain that a lookup can settle: `cursor_moved` and
/// `topic_exists`.
Error unknown_outcome(const Error& cause);

/// Makes the member handle `request` on behalf of a gateway's client `caller`.
void set_caller(pb::Request& request, const Principal& caller);

/// Returns true if a request or tail may be charged to `name`: it has 1 to kCallerNameBytesMax printable ASCII
/// characters.
bool is_account_name(std::string_view name);

/// Returns the name under which members account for a gateway's `caller`. Unless `caller` is empty, the result
/// satisfies is_account_name(). It equals `caller` if that does.
std::string account_name(std::string_view caller);

/// Returns the `conflict` error for using the cursor `name` with other topics than its own. `pattern` is the cursor's
/// pattern, or empty if the cursor belongs to the entire log.
Error other_pattern_error(std::string_view name, std::string_view pattern);

/// Fails with `bad_input` if `name` is not a valid name for checkpoints. Fails with Reason::other_checkpoint if
/// `series`, the name that the cluster's checkpoints have, is neither empty nor `name`.
Result<void> check_checkpoint_name(std::string_view name, std::string_view series = {});

}  // namespace raftd::proto
