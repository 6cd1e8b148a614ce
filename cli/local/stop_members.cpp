#include "cli/local/stop_members.h"

#include <signal.h>

#include <cerrno>

#include "base/format.h"
#include "cli/files/files.h"
#include "cli/framework/deadline.h"
#include "cli/local/plans.h"
#include "cli/local/supervision.h"
#include "cli/local/systemd.h"

namespace raftd::cli {
namespace {

struct StopTarget {
    MemberProgram program;
    std::optional<pid_t> pid;  // not set while systemd waits to restart the program
    std::optional<SystemdUnit> unit{};
    bool is_stopped = false;
};

/// Returns the programs that need to be stopped. Fails if one of them cannot be, so that none is stopped then.
Result<std::vector<StopTarget>> find_stop_targets(const std::vector<MemberProgram>& programs) {
    for (const MemberProgram& program : programs) TRY_VOID(check_accessible(program));

    std::vector<StopTarget> targets;
    for (const MemberProgram& program : programs) {
        if (is_supervised(program.member.dir) && is_generated(program.member.config_file()))
            return environment_decides_error("stop " + program.subject());

        const ProcessState state = find_process(program);
        if (is_hidden(state))
            return error(Errc::denied, program.subject() + " is running, but its process is not visible from here",
                         "run the command as the user or in the container that runs the process");
        TRY_VOID(check_process_matches(program, state));

        TRY(unit, find_unit(program));
        const std::optional<pid_t> pid = visible_pid(state);
        const bool needs_signal = !unit && pid;
        if (needs_signal && ::kill(*pid, 0) != 0 && errno == EPERM)
            return os_error(Errc::denied, fmt::format("cannot signal {} (pid {})", program.subject(), *pid), EPERM,
                            "run the command as the user that owns the process");

        const bool will_restart = unit && unit->is_restarting;  // systemd is about to restart it after a crash
        if (pid || will_restart) targets.push_back({program, pid, unit});
    }
    return targets;
}

Result<void> signal_all(const Context& context, std::vector<StopTarget>& targets, bool kill) {
    const int signal_number = kill ? SIGKILL : SIGTERM;

    // Stop services first, so that no member has been stopped yet if systemd refuses.
    std::vector<StopTarget*> order;
    for (const bool by_systemd : {true, false})
        for (StopTarget& target : targets)
            if (target.unit.has_value() == by_systemd) order.push_back(&target);

    for (const StopTarget* next : order) {
        const StopTarget& target = *next;
        // Check again just before signaling, because the PID may have been reused.
        if (target.pid && visible_pid(find_process(target.program)) != target.pid) continue;

        if (target.unit) {  // systemd would restart a member that was signaled directly
            TRY_VOID(stop_unit(context, *target.unit, kill));
            continue;
        }
        if (::kill(*target.pid, signal_number) != 0 && errno != ESRCH)
            return os_error(Errc::denied,
                            fmt::format("cannot signal {} (pid {})", target.program.subject(), *target.pid), errno);
        ::kill(*target.pid, SIGCONT);  // a suspended process cannot handle SIGTERM
    }
    return {};
}

bool poll_all_stopped(std::vector<StopTarget>& targets) {
    bool all_stopped = true;
    for (StopTarget& target : targets) {
        const bool is_gone = target.pid ? has_exited(*target.pid) : !has_process(find_process(target.program));
        if (!target.is_stopped && is_gone) {
            target.is_stopped = true;
            (void)remove_file(target.program.pid_file());
        }
        all_stopped = all_stopped && target.is_stopped;
    }
    return all_stopped;
}

Result<void> wait_until_stopped(const Context& context, std::vector<StopTarget>& targets) {
    Deadline deadline(context.timeout);
    while (!poll_all_stopped(targets)) {
        if (deadline.wait_to_poll(milliseconds(10))) continue;
        if (is_interrupted()) return error(Errc::failed, "interrupted; the members are still stopping");

        std::string names;
        for (const StopTarget& target : targets)
            if (!target.is_stopped) names += (names.empty() ? "" : ", ") + target.program.subject();
        return error(Errc::unavailable, Reason::stop_timeout,
                     fmt::format("{} did not stop within {}", names, format_duration(context.timeout)),
                     "raftctl stop --kill stops members immediately; no acknowledged records will be lost");
    }
    return {};
}

}  // namespace

Result<std::vector<std::string>> stop_programs(const Context& context, const std::vector<MemberProgram>& programs,
                                               bool kill) {
    TRY(targets, find_stop_targets(programs));
    TRY_VOID(signal_all(context, targets, kill));
    TRY_VOID(wait_until_stopped(context, targets));
    for (const StopTarget& target : targets)
        if (target.pid) wait_for_closed_files(*target.pid);  // the disk may be unmounted next

    std::vector<std::string> names;
    for (const StopTarget& target : targets) names.push_back(target.program.subject());
    return names;
}

Result<std::vector<std::string>> stop_members(const Context& context, const std::vector<LocalMember>& members,
                                              bool kill) {
    std::vector<MemberProgram> daemons;
    for (const LocalMember& member : members) daemons.push_back(daemon_of(member));
    return stop_programs(context, daemons, kill);
}

}  // namespace raftd::cli
