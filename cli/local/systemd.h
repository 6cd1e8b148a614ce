// Members and gates that systemd runs. What it says itself decides, never a name or a path alone: a daemon
// that somebody started by hand in /var/lib/raftd is no service, and a unit may have any name. Who starts or
// ends a daemon (launch.cpp, stop_members.cpp) asks here first. Blocking; one thread.
#pragma once

#include <optional>
#include <string>
#include <vector>

#include "cli/framework/command.h"
#include "cli/local/local_member.h"

namespace raftd::cli {

struct SystemdUnit {
    std::string name;             // raftd@demo-n1.service
    bool is_user_unit = false;    // this user's own systemd runs it: systemctl --user
    pid_t pid = 0;                // its main one; 0: it is down
    bool is_restarting = false;   // after a crash: systemd starts it again in a moment
    std::string program, config;  // raftd --config FILE, as the unit has it; empty: it calls something else
    std::string log_file;         // where the lines of a member go; empty: to the journal
};

/// The unit whose main process runs this member. If nothing runs: the one that would after a reboot, that
/// gave up, or that this raftctl has stopped. Nothing: it is run by hand, or there is no systemd. Errors:
/// unavailable (systemctl hangs).
Result<std::optional<SystemdUnit>> find_unit(const LocalMember& member);

/// `systemctl start`, or `stop`; says so, and doesn't wait until it is done. A unit that gave up after some
/// crashes may try again. Errors: denied (with the way to the right), failed.
Result<void> start_unit(const Context& context, const SystemdUnit& unit);
Result<void> stop_unit(const Context& context, const SystemdUnit& unit, bool kill);

/// A member that goes for good: names the command that keeps its unit from starting it with the machine.
void print_disable_unit_hint(const Context& context, const LocalMember& member);
/// One that was just made here, and runs by hand since it isn't in cluster.toml yet: what gives it to
/// systemd, as the `others` of this machine are. `own`: the unit that ran its folder before.
void print_enable_unit_hint(const Context& context, const LocalMember& member,
                            const std::vector<LocalMember>& others,
                            const std::optional<SystemdUnit>& previous_unit);

/// How it does after a start.
struct UnitState {
    pid_t pid = 0;                 // 0: none runs
    std::optional<int> exit_code;  // it has ended since: exit code, or 128 + signal
};
UnitState query_unit_state(const SystemdUnit& unit);

/// What a unit says that sends its lines to the journal.
class JournalReader {
public:
    explicit JournalReader(const SystemdUnit& unit) : unit_(unit) {}
    /// The last lines, at most so many; from the second call on, all that came since. Errors: denied.
    Result<std::vector<std::string>> read(size_t count);

private:
    SystemdUnit unit_;
    std::string cursor_;
};

/// The last lines of a member, wherever they go.
std::vector<std::string> read_log_tail(const LocalMember& member, size_t count);
/// As a person would look for them: a path, or `the journal of UNIT`.
std::string log_location(const LocalMember& member);

}  // namespace raftd::cli
