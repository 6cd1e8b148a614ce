#include "cli/cluster/stop_members.h"

#include <signal.h>

#include <cerrno>
#include <cstring>

#include "cli/cluster/services.h"
#include "cli/files/files.h"
#include "cli/text/deadline.h"

namespace raftd::cli {
namespace {

struct Stopping {
    LocalMember member;
    pid_t process;
    std::optional<Service> service{};
    bool ended = false;
};

Result<std::vector<Stopping>> running_targets(const std::vector<LocalMember>& members) {
    TRY_VOID(check_visible(members));
    std::vector<Stopping> targets;
    for (const LocalMember& member : members) {
        pid_t process = running_process(member);
        if (process < 0)
            return error(Errc::denied, member.spec.name + " runs, but its process can't be seen from here",
                         "stop it as the user, or in the container, that runs it");
        TRY_VOID(check_own(member, process));
        TRY(service, service_of(member));
        if (!service && process > 0 && ::kill(process, 0) != 0 &&
            errno == EPERM)  // before the first one is stopped
            return os_error(Errc::denied,
                            "can't signal " + member.spec.name + " (pid " + std::to_string(process) + ")",
                            EPERM, "stop it as the user that runs it");
        const bool comes_back = service && service->restarts;  // after a crash, in a moment
        if (process > 0 || comes_back) targets.push_back({member, process, service});
    }
    return targets;
}

Result<void> signal_all(const Context& context, std::vector<Stopping>& targets, bool kill) {
    const int number = kill ? SIGKILL : SIGTERM;
    // Services first: systemd may refuse, and then nothing has stopped yet.
    std::vector<Stopping*> order;
    for (const bool by_systemd : {true, false})
        for (Stopping& target : targets)
            if (target.service.has_value() == by_systemd) order.push_back(&target);
    for (const Stopping* one : order) {
        const Stopping& target = *one;
        // Checked again right before: another process could have the number by now.
        if (target.process != 0 && running_process(target.member) != target.process) continue;
        if (target.service) {  // it would start a member again that ended without its order
            TRY_VOID(stop_service(context, *target.service, kill));
            continue;
        }
        if (::kill(target.process, number) != 0 && errno != ESRCH)
            return os_error(
                Errc::denied,
                "can't signal " + target.member.spec.name + " (pid " + std::to_string(target.process) + ")",
                errno);
        ::kill(target.process, SIGCONT);  // a paused one (SIGSTOP) wouldn't react
    }
    return {};
}

bool all_ended(std::vector<Stopping>& targets) {
    bool all = true;
    for (Stopping& target : targets) {
        const bool ended =
            target.process == 0 ? running_process(target.member) == 0 : process_ended(target.process);
        if (!target.ended && ended) {
            target.ended = true;
            remove_file(target.member.pid_file());
        }
        all = all && target.ended;
    }
    return all;
}

Result<void> wait_ended(const Context& context, std::vector<Stopping>& targets) {
    Deadline deadline(context.timeout);
    while (!all_ended(targets)) {
        if (deadline.over()) {
            std::string names;
            for (const Stopping& target : targets)
                if (!target.ended) names += (names.empty() ? "" : ", ") + target.member.spec.name;
            return error(Errc::unavailable, Reason::stop_timeout,
                         names + " didn't stop within " + text_of_duration(context.timeout),
                         "raftctl stop --kill ends it at once; nothing acknowledged is lost");
        }
        if (!pause_for(milliseconds(10)))
            return error(Errc::failed, "interrupted; the members are still stopping");
    }
    return {};
}

}  // namespace

Result<std::vector<std::string>> stop_members(const Context& context, const std::vector<LocalMember>& members,
                                              bool kill) {
    TRY(targets, running_targets(members));
    TRY_VOID(signal_all(context, targets, kill));
    TRY_VOID(wait_ended(context, targets));
    std::vector<std::string> names;
    for (const Stopping& target : targets) names.push_back(target.member.spec.name);
    return names;
}

}  // namespace raftd::cli
