#include "daemon/peers/handshake.h"

#include <algorithm>

#include "base/features.h"
#include "base/format.h"
#include "base/uuid.h"
#include "conf/units.h"
#include "proto/client.h"
#include "proto/control.pb.h"
#include "proto/frame.h"
#include "proto/serialize.h"

namespace raftd::daemon {
namespace {

/// Sets the fields that identify this member in a Hello or HelloAccept message.
template <class Message>
void encode_identity(const Context& context, bool to_member, Message& hello) {
    proto::set_id(*hello.mutable_cluster_id(), context.dir.identity.cluster_id);
    hello.set_genesis(context.genesis);
    hello.set_node_id(raw(context.dir.identity.id));
    proto::set_id(*hello.mutable_incarnation(), context.dir.identity.incarnation);
    hello.set_boot(context.dir.boots.own.number);
    hello.set_features(feature_level_max());
    if (to_member) {  // without TLS, anyone who knows the nonces can impersonate this member
        hello.set_boot_nonce(context.dir.boots.own.nonce);
        for (uint64_t nonce : context.dir.boots.previous_nonces) hello.add_boots_before(nonce);
    }
}

/// Returns the fields that identify the sender of a Hello or HelloAccept message, except for the cluster ID.
template <class Message>
HelloInfo decode_identity(const Message& hello) {
    HelloInfo remote;
    remote.genesis = hello.genesis();
    remote.id = NodeId{hello.node_id()};
    remote.incarnation = proto::get_id(hello.incarnation());
    remote.boot = {hello.boot(), hello.boot_nonce()};
    remote.feature_level = static_cast<uint32_t>(std::min<uint64_t>(hello.features(), UINT32_MAX));
    remote.previous_boots = {hello.boots_before().begin(), hello.boots_before().end()};
    return remote;
}

const std::string& own_peer_address(const Context& context) {
    const auto self = context.members.find(context.dir.identity.id);
    return self != context.members.end() ? self->second.peer : context.self_info.peer;
}

void announce_member(NodeId id, const MemberInfo& member, pb::HelloAccept& hello) {
    pb::MemberInfo* info = hello.add_members();
    info->set_id(raw(id));
    info->set_name(member.name);
    info->set_peer(member.peer);
    info->set_client(member.client);
    info->set_voter(!member.learner);
    info->set_priority(member.priority);
}

std::string name_of(const Context& context, NodeId id) {
    auto found = context.members.find(id);
    return found != context.members.end() ? found->second.name : fmt::format("member {}", id);
}

}  // namespace

std::optional<HelloInfo> decode_hello(ByteView payload) {
    pb::Hello hello;
    if (!proto::decode_payload(payload, hello) || hello.magic() != kHelloMagic) return std::nullopt;

    HelloInfo remote = decode_identity(hello);
    remote.version_min = hello.version_min();
    remote.version_max = hello.version_max();
    if (hello.has_cluster_id()) remote.cluster_id = proto::get_id(hello.cluster_id());
    remote.expected_id = NodeId{hello.expect_node_id()};
    remote.probe = hello.probe();
    remote.bulk = hello.bulk();
    remote.accepts_progress = hello.accepts_progress();
    remote.reports_writers = hello.reports_writers();
    remote.address = hello.peer();
    return remote;
}

std::optional<HelloInfo> decode_hello_accept(ByteView payload) {
    pb::HelloAccept hello;
    if (!proto::decode_payload(payload, hello)) return std::nullopt;
    HelloInfo remote = decode_identity(hello);
    remote.version_min = remote.version_max = hello.version();
    remote.cluster_id = proto::get_id(hello.cluster_id());
    return remote;
}

std::optional<HandshakeError> decode_hello_reject(ByteView payload) {
    pb::HelloReject reject;
    if (!proto::decode_payload(payload, reject)) return std::nullopt;

    using Code = HandshakeError::Code;
    const bool is_known = pb::HelloReject::Code_IsValid(reject.code());
    return HandshakeError{.code = is_known ? static_cast<Code>(reject.code()) : Code::other,
                          .message = reject.message(),
                          .hint = reject.hint(),
                          .nonce = reject.boot_nonce(),
                          .cluster_id = proto::get_id(reject.cluster_id()),
                          .address = reject.peer()};
}

Slice encode_hello(const Context& context, NodeId expected, DialPurpose purpose) {
    pb::Hello hello;
    hello.set_magic(kHelloMagic);
    hello.set_version_min(proto::kProtocolVersion);
    hello.set_version_max(proto::kProtocolVersion);
    encode_identity(context, true, hello);
    hello.set_expect_node_id(raw(expected));
    hello.set_probe(purpose == DialPurpose::probe);
    hello.set_bulk(purpose == DialPurpose::bulk);
    // Advertise this member's address, because the peer's configuration may be too old to include it.
    hello.set_peer(own_peer_address(context));
    return proto::encode_frame(proto::FrameType::hello, hello);
}

Slice encode_hello_accept(const Context& context, NodeId leader, bool to_member) {
    pb::HelloAccept hello;
    hello.set_version(proto::kProtocolVersion);
    encode_identity(context, to_member, hello);
    hello.set_name(context.dir.identity.name);
    hello.set_cluster_name(context.dir.identity.cluster_name);

    hello.set_leader(raw(leader));
    if (leader == context.leader) hello.set_leader_term(raw(context.leader_term));
    hello.set_election_timeout_ms(static_cast<uint64_t>(context.options.settings.raft.election_timeout.ms()));
    hello.set_config_index(raw(context.config_index));

    for (const auto& [id, member] : context.members) announce_member(id, member, hello);
    // An edit of cluster.toml does not move another member until it restarts, so it may use either address.
    for (const auto& [id, member] : context.configured_members)
        if (id != context.dir.identity.id && member.client != context.members.at(id).client)
            announce_member(id, member, hello);

    // The limits let a client or a gateway size its batches and its send windows.
    hello.set_record_bytes_max(context.options.settings.log.record_bytes_max);
    hello.set_append_queue_bytes_max(context.options.settings.limits.append_queue_bytes_max);
    hello.set_batch_bytes_max(std::min(context.options.settings.raft.batch_bytes_max,
                                       context.options.settings.limits.append_queue_bytes_max));
    return proto::encode_frame(proto::FrameType::hello_accept, hello);
}

Slice encode_hello_reject(const Context& context, const HandshakeError& refusal) {
    pb::HelloReject reject;
    reject.set_code(static_cast<pb::HelloReject::Code>(refusal.code));
    reject.set_message(refusal.message);
    reject.set_hint(refusal.hint);
    reject.set_version(proto::kProtocolVersion);
    proto::set_id(*reject.mutable_cluster_id(), context.dir.identity.cluster_id);

    // The receiver may stop because of these rejections, so it gets the nonce or the address to check them.
    if (refusal.rejects_directory()) reject.set_boot_nonce(context.dir.boots.own.nonce);
    if (refusal.code == HandshakeError::Code::cluster_replaced) reject.set_peer(own_peer_address(context));
    return proto::encode_frame(proto::FrameType::hello_reject, reject);
}

Slice encode_tls_mismatch(bool has_certificate) {
    pb::HelloReject reject;
    if (!has_certificate) {
        reject.set_message("has no certificate and does not accept TLS connections");
        return proto::encode_frame(proto::FrameType::hello_reject, reject);
    }

    reject.set_code(pb::HelloReject::TLS_REQUIRED);
    reject.set_message("requires TLS with a client certificate");
    reject.set_hint(
        "pass a certificate with --credentials DIR; unless the cluster uses another CA, create it with raftctl tls "
        "client NAME --permissions append+read");
    return proto::encode_frame(proto::FrameType::hello_reject, reject);
}

namespace {

/// Returns the nonce that the remote member reports for its boot `number`, or std::nullopt if its boot
/// history does not reach back that far.
std::optional<uint64_t> nonce_of(const HelloInfo& remote, uint64_t number) {
    const uint64_t back = remote.boot.number - number;
    if (back == 0) return remote.boot.nonce;
    if (back > remote.previous_boots.size()) return std::nullopt;
    return remote.previous_boots[back - 1];
}

/// Returns an error if the peer's data directory was recreated, rolled back or copied since this member last saw it.
/// Each start of a member is a boot, which has a number and a nonce.
std::optional<HandshakeError> validate_boot(const Context& context, const HelloInfo& remote) {
    using Code = HandshakeError::Code;
    auto found = context.dir.boots.peers.find(remote.id);
    if (found == context.dir.boots.peers.end()) return std::nullopt;

    // The remote directory must continue the history that this member has seen (H6). A rollback shows in the boot
    // number, or in the nonce of that boot if restarts have raised the number again.
    const snapshot::BootId& seen = found->second;
    const std::string name = name_of(context, remote.id);
    if (!seen.is_same_directory(remote.boot.nonce))
        return HandshakeError{
            Code::other_incarnation,
            fmt::format("the data directory for {} has been recreated since it last connected", name),
            fmt::format("restore the member's original data directory, or run: raftctl member replace {} "
                        "--local; if you recreated the whole cluster, recreate it on every machine",
                        name)};
    if (remote.boot.number < seen.number)
        return HandshakeError{
            Code::stale_boot,
            fmt::format("{} reports boot number {}, but boot number {} has already been seen: its data "
                        "directory was rolled back or is an old copy",
                        name, remote.boot.number, seen.number),
            fmt::format("restore the member's latest data directory, because an older copy may lack "
                        "acknowledged writes; if it is lost, run: raftctl member replace {} --local",
                        name)};
    if (nonce_of(remote, seen.number).value_or(seen.nonce) != seen.nonce)
        return HandshakeError{
            Code::copied_boot,
            fmt::format("{} reports boot number {}, but its history does not match that of the previously "
                        "seen boot number {}: its data directory was copied or rolled back",
                        name, remote.boot.number, seen.number),
            fmt::format("keep the data directory that was used last and remove the other copy; if it is "
                        "lost, run: raftctl member replace {} --local",
                        name)};
    return std::nullopt;
}

HandshakeError wrong_owner(const Context& context, NodeId claimed_id, const std::string& owner) {
    return {HandshakeError::Code::other,
            fmt::format("is not {}: it presented the certificate of {}",
                        claimed_id == NodeId{} ? "a client" : name_of(context, claimed_id), owner),
            "give each member and client the certificate that was issued for it"};
}

/// Authenticates a certificate from another CA, which the TLS layer has found in the list for its port. The local
/// configuration may lack a new member or a new address (H7), so only the host of another member proves a false claim.
std::optional<HandshakeError> authenticate_host(const Context& context, NodeId claimed_id, const Principal& principal) {
    const auto claimed = context.members.find(claimed_id);
    if (claimed == context.members.end() || is_issued_for_member(principal, claimed->second)) return std::nullopt;
    for (const auto& [id, member] : context.members)
        if (is_issued_for_member(principal, member)) return wrong_owner(context, claimed_id, member.name);
    return std::nullopt;
}

}  // namespace

bool is_issued_for_member(const Principal& principal, const MemberInfo& member) {
    const std::optional<conf::HostPort> address = conf::parse_host_port(member.peer);
    return address && is_issued_for(principal, address->host);
}

std::optional<HandshakeError> authenticate(const Context& context, NodeId claimed_id,
                                           const std::optional<Principal>& principal) {
    using Code = HandshakeError::Code;
    const ClusterId& own_cluster = context.dir.identity.cluster_id;
    // Only a certificate from another CA lists hosts. One from the cluster's own CA names its cluster and its member.
    if (principal && !principal->hosts.empty()) return authenticate_host(context, claimed_id, *principal);
    if (!principal || (principal->cluster == own_cluster && principal->member == claimed_id)) return std::nullopt;

    if (principal->cluster != own_cluster)
        return HandshakeError{Code::other_cluster,
                              fmt::format("presented a certificate for cluster {}, but this is cluster {}",
                                          to_hex(principal->cluster), to_hex(own_cluster)),
                              "use a certificate signed by this cluster's certificate authority"};
    const std::string owner =
        principal->member == NodeId{} ? "client " + principal->name : name_of(context, principal->member);
    return wrong_owner(context, claimed_id, owner);
}

namespace {

/// Orders the two members by ID, so that both sides of the connection report the same message.
HandshakeError genesis_mismatch(const Context& context, const HelloInfo& remote) {
    std::string first = fmt::format("{} (genesis {})", name_of(context, remote.id), to_hex(remote.genesis));
    std::string second = fmt::format("{} (genesis {})", context.dir.identity.name, to_hex(context.genesis));
    if (context.dir.identity.id < remote.id) std::swap(first, second);
    return {HandshakeError::Code::other_incarnation,
            fmt::format("{} and {} have the same cluster ID but were created with different data or settings", first,
                        second),
            "recreate the mismatched data directory with the same backup, --to and cluster.toml as the other "
            "members"};
}

}  // namespace

std::optional<HandshakeError> validate_hello(const Context& context, const HelloInfo& remote,
                                             const std::optional<Principal>& principal) {
    using Code = HandshakeError::Code;
    const auto& self = context.dir.identity;

    if (remote.version_max < proto::kProtocolVersion || remote.version_min > proto::kProtocolVersion)
        return HandshakeError{
            Code::version,
            fmt::format("supports protocol versions {} to {}, but this member supports only version {}",
                        remote.version_min, remote.version_max, proto::kProtocolVersion),
            "upgrade the side that runs the older version"};

    // The sender must belong to this cluster, and must be who it claims to be.
    if (remote.cluster_id && *remote.cluster_id != self.cluster_id)
        return HandshakeError{Code::other_cluster,
                              fmt::format("{} cluster {}, but this is cluster {}",
                                          remote.id == NodeId{} ? "received a request for" : "belongs to",
                                          to_hex(*remote.cluster_id), to_hex(self.cluster_id)),
                              "compare the addresses in cluster.toml with those of the other cluster"};
    if (auto refusal = authenticate(context, remote.id, principal)) return refusal;
    if (remote.id != NodeId{} && remote.genesis != context.genesis) return genesis_mismatch(context, remote);

    // The sender must have reached the member that it meant. A refusal without a hint needs no action by the operator.
    if (remote.expected_id != NodeId{} && remote.expected_id != self.id) {
        const std::string expected_name = name_of(context, remote.expected_id);
        if (expected_name == self.name)  // the peer will soon learn of the replacement
            return HandshakeError{
                Code::other_node,
                fmt::format("expected to reach the previous incarnation of {}, which has been replaced", expected_name),
                ""};
        if (remote.id != NodeId{} && remote.expected_id < self.id && !context.members.contains(remote.expected_id))
            return HandshakeError{Code::other_node,  // a member that has just joined replays old configurations
                                  fmt::format("expected to reach {}, which has left the cluster", expected_name), ""};
        return HandshakeError{Code::other_node, fmt::format("expected {} but reached {}", expected_name, self.name),
                              "check the addresses in cluster.toml"};
    }

    // Only a member has a data directory to check.
    if (remote.id == NodeId{}) return std::nullopt;  // a client
    if (!remote.cluster_id) return HandshakeError{Code::other, "a member's handshake must include a cluster ID", ""};
    if (remote.id == self.id)
        return HandshakeError{
            Code::copied_boot,
            fmt::format("claims to be {}, but that member is running here; the peer's data directory is a copy",
                        self.name),
            "stop one of the two processes and remove the copy"};

    // A member that is not in the local configuration is accepted, because that configuration may be outdated (H7).
    auto it = context.members.find(remote.id);
    if (it != context.members.end() && it->second.incarnation != remote.incarnation)
        return HandshakeError{
            Code::other_incarnation,
            fmt::format("{} has incarnation {}, but the cluster expects {}: it is using the wrong data directory",
                        it->second.name, to_hex(remote.incarnation), to_hex(it->second.incarnation)),
            "restore the member's original data directory"};
    return validate_boot(context, remote);
}

std::optional<HandshakeError> check_feature_level(const Context& context, NodeId peer, FeatureLevels levels) {
    const uint32_t required = required_feature_level(levels.applied);
    if (levels.supported >= required) return std::nullopt;

    // Both sides show this text, so it names the outdated one.
    const std::string name = name_of(context, peer);
    return HandshakeError{
        HandshakeError::Code::version,
        fmt::format("the raftd of {} supports only the feature levels up to {}, and the cluster needs level {}", name,
                    levels.supported, required),
        fmt::format("upgrade {} to the version that the other members run, and restart it", name)};
}

bool is_new_boot(const Context& context, const HelloInfo& remote) {
    if (remote.id == NodeId{}) return false;
    auto seen = context.dir.boots.peers.find(remote.id);
    return seen == context.dir.boots.peers.end() || seen->second.number < remote.boot.number;
}

}  // namespace raftd::daemon
