// Controls members and gateways that run as systemd services. Whether a daemon is a service is determined by
// querying systemd and never from a name or path alone: a daemon in /var/lib/raftd may have been started
// manually, and a unit can have any name. All calls block, and none is thread-safe.
#pragma once

#include <optional>
#include <string>
#include <vector>

#include "cli/framework/command.h"
#include "cli/local/survey.h"

namespace raftd::cli {

/// A systemd service that runs a member or a gateway.
struct SystemdUnit {
    std::string name;             // for example, raftd@demo-n1.service
    bool is_user_unit = false;    // managed with `systemctl --user`
    pid_t pid = 0;                // the main process, or 0 if the unit is not running
    bool is_restarting = false;   // systemd is about to restart the unit after a crash
    std::string program, config;  // from `PROGRAM --config FILE` in ExecStart; empty if absent
    std::string log_file;         // empty if the unit logs to the journal
};

/// Returns the unit whose main process runs `program`. For a stopped program, returns a unit that is enabled,
/// has failed or was stopped by this process. Returns std::nullopt if the program is run manually, if its
/// process is not visible or belongs to an unexpected user, or if systemd is not available. Fails with
/// unavailable if systemctl times out.
Result<std::optional<SystemdUnit>> find_unit(const MemberProgram& program);

/// Prints and runs `systemctl start` without waiting for the unit to start. First resets the unit's failed
/// state, so that the start limit does not apply. Errors: denied, with a hint to use sudo; failed.
Result<void> start_unit(const Context& context, const SystemdUnit& unit);
/// Prints and runs `systemctl stop` without waiting for the unit to stop. Also sends SIGKILL if `kill` is
/// true. Errors: denied, with a hint to use sudo; failed.
Result<void> stop_unit(const Context& context, const SystemdUnit& unit, bool kill);

/// Prints the command that disables the unit of a removed member, if that unit is stopped but still enabled.
void print_disable_unit_hint(const Context& context, const LocalMember& member);
/// Prints the commands that move a newly added member under systemd, if `others` or the member's predecessor
/// run as services. `previous_unit` is the unit that previously ran the member's directory, if any.
void print_enable_unit_hint(const Context& context, const LocalMember& member, const std::vector<LocalMember>& others,
                            const std::optional<SystemdUnit>& previous_unit);

/// The state of a unit after a start was requested.
struct UnitState {
    pid_t pid = 0;                 // 0 if no process is running
    std::optional<int> exit_code;  // set after a failure: the exit code, or 128 + the signal number
};
/// Queries systemd for the state of `unit`. Returns a default UnitState if the query fails.
UnitState query_unit_state(const SystemdUnit& unit);

/// Reads a unit's log lines incrementally from the systemd journal.
class JournalReader {
public:
    explicit JournalReader(const SystemdUnit& unit) : unit_(unit) {}
    /// Returns up to the last `count` lines on the first call, and all new lines on later calls. Fails with
    /// denied if journalctl reports an error.
    Result<std::vector<std::string>> read(size_t count);

private:
    SystemdUnit unit_;
    std::string cursor_;
};

/// Returns up to the last `count` lines of the program's log, from its log file or from the journal.
std::vector<std::string> read_log_tail(const MemberProgram& program, size_t count);
/// Returns where the program logs, for use in messages: a file path or `the journal of UNIT`.
std::string log_location(const MemberProgram& program);

}  // namespace raftd::cli
