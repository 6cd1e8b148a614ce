#include "cli/membership/gateway_keys.h"

#include "base/format.h"
#include "cli/cluster/token_table.h"
#include "cli/tls/tls_files.h"
#include "client/asio_runner.h"
#include "proto/gateways.h"

namespace raftd::cli {
namespace {

/// Returns the key of the gateway of `member`, or 0 if this machine has no certificate in the member's directory.
uint64_t read_local_gateway_key(const LocatedCluster& cluster, const conf::MemberSpec& member) {
    if (member.data.empty()) return 0;
    return read_gateway_key_id(std::filesystem::path(cluster.dir) / member.data / "tls");
}

}  // namespace

GatewayKeys find_leaving_gateway_keys(const LocatedCluster& cluster, const pb::MemberList& list,
                                      const MemberEdit& edit) {
    GatewayKeys keys;
    if (!cluster.spec) return keys;
    for (const pb::MemberInfo& member : list.members()) {
        if (!edit.removals.contains(NodeId{member.id()})) continue;

        // Files are found by name. If the name stays in use, they may belong to the member that remains.
        const std::string& name = member.name();
        const bool is_kept = std::ranges::any_of(list.members(), [&](const pb::MemberInfo& other) {
            return other.name() == name && !edit.removals.contains(NodeId{other.id()});
        });
        if (is_kept) continue;
        const auto successor = std::ranges::find(edit.upserts, name, &conf::MemberSpec::name);
        if (successor == edit.upserts.end()) keys[read_gateway_key_id(gateway_copy_dir(cluster.dir, name))] = name;
        if (const conf::MemberSpec* listed = conf::find_member(*cluster.spec, name))
            keys[read_local_gateway_key(cluster, *listed)] = name;
    }
    keys.erase(0);
    return keys;
}

Result<void> revoke_gateway_keys(const Context& context, const LocatedCluster& cluster, const MemberEdit& edit,
                                 GatewayKeys keys) {
    for (const conf::MemberSpec& member : edit.upserts) keys.erase(read_local_gateway_key(cluster, member));
    if (keys.empty()) return {};

    const WallTime now = client::make_asio_runner({})->clock().wall();
    const auto changed = change_tokens(context, cluster, [&](const pb::TokenTable& table) -> Result<pb::ChangeTokens> {
        pb::ChangeTokens change;
        for (const auto& [id, name] : keys) proto::add_revocation(change, table, id, name, raw(now));
        return change;
    });
    if (changed) return {};

    return wrap_error(
        changed.error(), Errc::failed,
        "the membership was changed, but the key of a removed gateway may still be valid: " + changed.error().message,
        "unless raftctl tls revoked lists the member, replace the client CA as certificates.md describes");
}

}  // namespace raftd::cli
