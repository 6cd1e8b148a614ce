#include "view/advice.h"

#include <utility>

namespace raftd::view {

Finding with_restart_hint(Finding finding, std::vector<std::string> members) {
    finding.hint = "raftctl restart";
    for (const std::string& member : members) finding.hint += " " + member;
    finding.members_to_restart = std::move(members);
    return finding;
}

std::string access_denied_hint(Reason reason) {
    if (reason == Reason::certificate_expired || reason == Reason::peer_certificate_expired)
        return "raftctl tls renew makes new certificates, and says how members that run load them; one for a "
               "user: raftctl tls client NAME --rights append+read, where the cluster's authority is";
    if (reason == Reason::tls_unsupported)
        return "the members run without certificates: leave out --credentials; or, if they were given some "
               "since they started: raftctl restart";
    return "raftctl tls client NAME --rights append+read makes a certificate, where the cluster's authority "
           "is; pass it with --credentials DIR";
}

Finding diagnose_running_member(const MemberView& member, const LocalProcessInfo& process) {
    const std::string &name = member.name, &failure = member.failure;
    if (!process.client_address.empty() && process.client_address != member.client)
        return {"other_address", name,
                name + " runs at " + process.client_address + ", and not at " + member.client +
                    " as cluster.toml has it",
                "write client = \"" + process.client_address +
                    "\" into cluster.toml; then raftctl member set " + name + " --client " + member.client +
                    " moves it"};
    // A refusal comes from the machine: the process hangs only if nothing comes.
    const bool refused = is_stopped(member);
    if (refused && process.client_address.empty())
        return {"member_silent", name,
                name + " runs, and doesn't listen at " + member.client + " yet: it reads its log",
                "raftctl logs " + name + " shows how far its start is"};
    if (refused)
        return with_restart_hint({"member_silent",
                                  name,
                                  name + " runs, and doesn't listen at " + member.client +
                                      ": that address is new since it started",
                                  {}},
                                 {name});
    return with_restart_hint({"member_silent",
                              name,
                              name + " runs, but doesn't answer: " + failure +
                                  "; it is stopped by a signal, hangs, or its machine is overloaded",
                              {}},
                             {name});
}

}  // namespace raftd::view
