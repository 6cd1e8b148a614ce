#include "cli/local/stop_members.h"

#include <signal.h>

#include <cerrno>

#include "base/format.h"
#include "cli/files/files.h"
#include "cli/framework/deadline.h"
#include "cli/local/supervision.h"
#include "cli/local/systemd.h"

namespace raftd::cli {
namespace {

struct StopTarget {
    LocalMember member;
    pid_t pid;
    std::optional<SystemdUnit> unit{};
    bool is_stopped = false;
};

Result<std::vector<StopTarget>> find_stop_targets(const std::vector<LocalMember>& members) {
    TRY_VOID(check_accessible(members));
    std::vector<StopTarget> targets;
    for (const LocalMember& member : members) {
        if (is_supervised(member.dir) && is_generated(member.config_file()))
            return environment_decides_error("stop " + member.spec.name);
        pid_t pid = running_pid(member);
        if (pid < 0)
            return error(Errc::denied, member.spec.name + " is running, but its process is not visible from here",
                         "run the command as the user or in the container that runs the process");
        TRY_VOID(check_process_matches(member, pid));
        TRY(unit, find_unit(member));
        const bool needs_signal = !unit && pid > 0;
        if (needs_signal && ::kill(pid, 0) != 0 && errno == EPERM)  // fail before stopping any member
            return os_error(Errc::denied, fmt::format("cannot signal {} (pid {})", member.spec.name, pid), EPERM,
                            "run the command as the user that owns the process");
        const bool will_restart = unit && unit->is_restarting;  // systemd is about to restart it after a crash
        if (pid > 0 || will_restart) targets.push_back({member, pid, unit});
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
        if (target.pid != 0 && running_pid(target.member) != target.pid) continue;
        if (target.unit) {  // systemd would restart a member that was signaled directly
            TRY_VOID(stop_unit(context, *target.unit, kill));
            continue;
        }
        if (::kill(target.pid, signal_number) != 0 && errno != ESRCH)
            return os_error(Errc::denied, fmt::format("cannot signal {} (pid {})", target.member.spec.name, target.pid),
                            errno);
        ::kill(target.pid, SIGCONT);  // a suspended process cannot handle SIGTERM
    }
    return {};
}

bool poll_all_stopped(std::vector<StopTarget>& targets) {
    bool all_stopped = true;
    for (StopTarget& target : targets) {
        const bool is_gone = target.pid == 0 ? running_pid(target.member) == 0 : has_exited(target.pid);
        if (!target.is_stopped && is_gone) {
            target.is_stopped = true;
            (void)remove_file(target.member.pid_file());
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
            if (!target.is_stopped) names += (names.empty() ? "" : ", ") + target.member.spec.name;
        return error(Errc::unavailable, Reason::stop_timeout,
                     fmt::format("{} did not stop within {}", names, format_duration(context.timeout)),
                     "raftctl stop --kill stops members immediately; no acknowledged records will be lost");
    }
    return {};
}

}  // namespace

Result<std::vector<std::string>> stop_members(const Context& context, const std::vector<LocalMember>& members,
                                              bool kill) {
    TRY(targets, find_stop_targets(members));
    TRY_VOID(signal_all(context, targets, kill));
    TRY_VOID(wait_until_stopped(context, targets));
    for (const StopTarget& target : targets) wait_for_closed_files(target.pid);  // the disk may be unmounted next
    std::vector<std::string> names;
    for (const StopTarget& target : targets) names.push_back(target.member.spec.name);
    return names;
}

}  // namespace raftd::cli
