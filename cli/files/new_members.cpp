#include "cli/files/new_members.h"

#include "cli/files/ports.h"
#include "conf/units.h"

namespace raftd::cli {
namespace {

constexpr uint32_t kVotersMax = 9, kMembersMax = 16;

}  // namespace

Result<void> add_local_members(const NewMembers& wanted, conf::ClusterSpec& spec) {
    uint32_t count = wanted.voters + wanted.learners;
    if (wanted.voters == 0 || wanted.voters > kVotersMax)
        return error(Errc::bad_input,
                     "--nodes " + std::to_string(wanted.voters) + ": a cluster has 1 to 9 voters",
                     "3 survive the loss of one, 5 of two");
    if (count > kMembersMax)
        return error(Errc::bad_input, std::to_string(count) + " members: a cluster has at most 16");
    PortAllocator ports(wanted.host, wanted.parent_directory, wanted.replaced);
    uint32_t peer = wanted.base_port, client = wanted.base_port + kClientsAbovePeers;
    for (uint32_t i = 1; i <= count; ++i) {
        TRY(peer_port, ports.allocate(peer));
        TRY(client_port, ports.allocate(client));
        peer = peer_port + 1u, client = client_port + 1u;
        conf::MemberSpec member;
        member.id = NodeId{i};
        member.name = member.data = "n" + std::to_string(i);
        member.peer = conf::text_of(conf::HostPort{wanted.host, peer_port});
        member.client = conf::text_of(conf::HostPort{wanted.host, client_port});
        member.learner = i > wanted.voters;
        if (i == 1 && wanted.http) {
            TRY(http_port, ports.allocate(wanted.base_port + 2 * kClientsAbovePeers));
            member.http = conf::text_of(conf::HostPort{wanted.host, http_port});
        }
        spec.members.push_back(std::move(member));
    }
    return {};
}

}  // namespace raftd::cli
