#include "view/advice.h"

#include <utility>

#include "base/format.h"

namespace raftd::view {

Finding with_restart_hint(Finding finding, std::vector<std::string> members) {
    finding.hint = "raftctl restart";
    for (const std::string& member : members) finding.hint += " " + member;
    finding.members_to_restart = std::move(members);
    return finding;
}

std::string access_denied_hint(Reason reason) {
    if (reason == Reason::certificate_expired || reason == Reason::peer_certificate_expired)
        return "raftctl tls show explains how to renew the members' certificates; a client needs a new certificate "
               "from its CA, which for the cluster's own CA is raftctl tls client NAME --permissions append+read";
    if (reason == Reason::tls_unsupported)
        return "the members are running without TLS, so omit --credentials; if they received certificates "
               "after they started, run raftctl restart";
    return "create a certificate with raftctl tls client NAME --permissions append+read on the machine that has "
           "the cluster's CA, then pass it with --credentials DIR; with another CA, list the certificate's name in "
           "`clients` under [tls], and connect to a name that is in the member's certificate";
}

Finding diagnose_running_member(const MemberView& member, const LocalProcessInfo& process) {
    const std::string &name = member.name, &failure = member.failure;
    if (!process.client_address.empty() && process.client_address != member.client)
        return {
            "other_address", name,
            fmt::format("{} is listening on {}, but cluster.toml has {}", name, process.client_address, member.client),
            fmt::format("set client = \"{}\" in cluster.toml; then, to change the address, run raftctl "
                        "member set {} --client {}",
                        process.client_address, name, member.client)};
    // A refused connection means that the port is closed. Only a timeout suggests that the
    // process is hung.
    const bool refused = is_stopped(member);
    if (refused && process.client_address.empty())
        return {
            "member_silent", name,
            fmt::format("{} is running but not listening on {} yet: it is still reading its log", name, member.client),
            fmt::format("raftctl logs {} shows the startup progress", name)};
    if (refused)
        return with_restart_hint(
            {"member_silent",
             name,
             fmt::format("{} is running but not listening on {}: its address was changed after it started", name,
                         member.client),
             {}},
            {name});
    return with_restart_hint({"member_silent",
                              name,
                              fmt::format("{} is running but not responding: {}; the process may be "
                                          "suspended or hung, or its machine may be overloaded",
                                          name, failure),
                              {}},
                             {name});
}

}  // namespace raftd::view
