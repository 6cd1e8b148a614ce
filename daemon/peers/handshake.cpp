#include "daemon/peers/handshake.h"

#include <algorithm>

#include "base/features.h"
#include "base/uuid.h"
#include "proto/control.pb.h"
#include "proto/frame.h"

namespace raftd::daemon {
namespace {

void set_id(pb::Id128* to, Uuid id) {
    to->set_high(id.high);
    to->set_low(id.low);
}
Uuid get_id(const pb::Id128& id) { return {id.high(), id.low()}; }

template <class Message>
bool parse(ByteView payload, Message& message) {
    ByteView bytes = proto::extract_message(payload);
    return message.ParseFromArray(bytes.data(), static_cast<int>(bytes.size()));
}

Slice frame_of(proto::FrameType type, const google::protobuf::MessageLite& message) {
    std::string bytes = message.SerializeAsString();
    return proto::make_message_frame(type, 0, as_bytes(bytes));
}

/// A program from before feature levels says nothing: it has the first.
uint32_t feature_level_of(uint64_t advertised) {
    return static_cast<uint32_t>(std::clamp<uint64_t>(advertised, 1, UINT32_MAX));
}

std::string name_of(const Context& context, NodeId id) {
    auto found = context.members.find(id);
    return found != context.members.end() ? found->second.name : "member " + std::to_string(raw(id));
}

}  // namespace

std::optional<HelloInfo> decode_hello(ByteView payload) {
    pb::Hello hello;
    if (!parse(payload, hello) || hello.magic() != kHelloMagic) return std::nullopt;
    HelloInfo remote;
    remote.version_min = hello.version_min();
    remote.version_max = hello.version_max();
    if (hello.has_cluster_id()) remote.cluster_id = get_id(hello.cluster_id());
    remote.genesis = hello.genesis();
    remote.id = NodeId{hello.node_id()};
    remote.incarnation = get_id(hello.incarnation());
    remote.boot = {hello.boot(), hello.boot_nonce()};
    remote.feature_level = feature_level_of(hello.features());
    remote.previous_boots = {hello.boots_before().begin(), hello.boots_before().end()};
    remote.expected_id = NodeId{hello.expect_node_id()};
    remote.probe = hello.probe();
    remote.bulk = hello.bulk();
    remote.address = hello.peer();
    return remote;
}

std::optional<HelloInfo> decode_hello_accept(ByteView payload) {
    pb::HelloAccept hello;
    if (!parse(payload, hello)) return std::nullopt;
    HelloInfo remote;
    remote.version_min = remote.version_max = hello.version();
    remote.cluster_id = get_id(hello.cluster_id());
    remote.genesis = hello.genesis();
    remote.id = NodeId{hello.node_id()};
    remote.incarnation = get_id(hello.incarnation());
    remote.boot = {hello.boot(), hello.boot_nonce()};
    remote.feature_level = feature_level_of(hello.features());
    remote.previous_boots = {hello.boots_before().begin(), hello.boots_before().end()};
    return remote;
}

std::optional<HandshakeError> decode_hello_reject(ByteView payload) {
    pb::HelloReject reject;
    if (!parse(payload, reject)) return std::nullopt;
    auto code =
        reject.code() <= 7 ? static_cast<HandshakeError::Code>(reject.code()) : HandshakeError::Code::other;
    return HandshakeError{code, reject.message(), reject.hint(), reject.boot_nonce()};
}

Slice encode_hello(const Context& context, NodeId expected, DialPurpose purpose) {
    pb::Hello hello;
    hello.set_magic(kHelloMagic);
    hello.set_version_min(kProtocolVersion);
    hello.set_version_max(kProtocolVersion);
    set_id(hello.mutable_cluster_id(), context.dir.identity.cluster_id);
    hello.set_genesis(context.genesis);
    hello.set_node_id(raw(context.dir.identity.id));
    set_id(hello.mutable_incarnation(), context.dir.identity.incarnation);
    hello.set_boot(context.dir.boots.own.number);
    hello.set_features(feature_level_max());
    hello.set_boot_nonce(context.dir.boots.own.nonce);
    for (uint64_t nonce : context.dir.boots.previous_nonces) hello.add_boots_before(nonce);
    hello.set_expect_node_id(raw(expected));
    hello.set_probe(purpose == DialPurpose::probe);
    hello.set_bulk(purpose == DialPurpose::bulk);
    // A member that was added after the other's configuration was made has no known address there.
    auto self = context.members.find(context.dir.identity.id);
    hello.set_peer(self != context.members.end() ? self->second.peer : context.self_info.peer);
    return frame_of(proto::FrameType::hello, hello);
}

Slice encode_hello_accept(const Context& context, NodeId leader, bool to_member) {
    pb::HelloAccept hello;
    hello.set_version(kProtocolVersion);
    set_id(hello.mutable_cluster_id(), context.dir.identity.cluster_id);
    hello.set_genesis(context.genesis);
    hello.set_node_id(raw(context.dir.identity.id));
    set_id(hello.mutable_incarnation(), context.dir.identity.incarnation);
    hello.set_boot(context.dir.boots.own.number);
    hello.set_features(feature_level_max());
    if (to_member) {  // without TLS, anyone who knows the nonces can speak for this member
        hello.set_boot_nonce(context.dir.boots.own.nonce);
        for (uint64_t nonce : context.dir.boots.previous_nonces) hello.add_boots_before(nonce);
    }
    hello.set_name(context.dir.identity.name);
    hello.set_cluster_name(context.dir.identity.cluster_name);
    hello.set_leader(raw(leader));
    if (leader == context.leader) hello.set_leader_term(raw(context.leader_term));
    hello.set_election_timeout_ms(
        static_cast<uint64_t>(context.options.settings.raft.election_timeout.ns / 1'000'000));
    hello.set_config_index(raw(context.config_index));
    for (const auto& [id, member] : context.members) {
        pb::MemberInfo* info = hello.add_members();
        info->set_id(raw(id));
        info->set_name(member.name);
        info->set_peer(member.peer);
        info->set_client(member.client);
        info->set_voter(!member.learner);
        info->set_priority(member.priority);
    }
    hello.set_record_bytes_max(context.options.settings.log.record_bytes_max);
    hello.set_batch_bytes_max(std::min(context.options.settings.raft.batch_bytes_max,
                                       context.options.settings.limits.append_queue_bytes_max));
    return frame_of(proto::FrameType::hello_accept, hello);
}

Slice encode_hello_reject(const Context& context, const HandshakeError& refusal) {
    pb::HelloReject reject;
    reject.set_code(static_cast<pb::HelloReject::Code>(refusal.code));
    reject.set_message(refusal.message);
    reject.set_hint(refusal.hint);
    set_id(reject.mutable_cluster_id(), context.dir.identity.cluster_id);
    if (refusal.rejects_directory()) reject.set_boot_nonce(context.dir.boots.own.nonce);
    return frame_of(proto::FrameType::hello_reject, reject);
}

Slice encode_tls_mismatch(bool has_certificate) {
    pb::HelloReject reject;
    if (!has_certificate) {
        reject.set_message("has no certificate, and doesn't speak TLS");
        return frame_of(proto::FrameType::hello_reject, reject);
    }
    reject.set_code(pb::HelloReject::TLS_REQUIRED);
    reject.set_message("lets in only who shows a certificate, over TLS");
    reject.set_hint("raftctl tls client NAME --rights append+read makes one; pass it with --credentials DIR");
    return frame_of(proto::FrameType::hello_reject, reject);
}

namespace {

/// The nonce that the greeter's start `number` had, as its directory remembers it; nothing when it doesn't
/// reach back so far.
std::optional<uint64_t> nonce_of(const HelloInfo& remote, uint64_t number) {
    const uint64_t back = remote.boot.number - number;
    if (back == 0) return remote.boot.nonce;
    if (back > remote.previous_boots.size()) return std::nullopt;
    return remote.previous_boots[back - 1];
}

std::optional<HandshakeError> validate_boot(const Context& context, const HelloInfo& remote) {
    using Code = HandshakeError::Code;
    auto found = context.dir.boots.peers.find(remote.id);
    if (found == context.dir.boots.peers.end()) return std::nullopt;
    const snapshot::BootId& seen = found->second;
    if (!seen.is_same_directory(remote.boot.nonce))
        return HandshakeError{
            Code::other_incarnation,
            name_of(context, remote.id) +
                " comes with a data directory that was made again, and its former one was seen",
            "give the member its own data directory back, or put a new one in its place: raftctl "
            "member replace " +
                name_of(context, remote.id) +
                " --local; if the whole cluster was made again, make it again on all machines"};
    if (remote.boot.number < seen.number)
        return HandshakeError{
            Code::stale_boot,
            name_of(context, remote.id) + " comes with start number " + std::to_string(remote.boot.number) +
                ", but its start " + std::to_string(seen.number) +
                " was seen: its data directory was rolled back, or is an old copy",
            "bring back the newest data directory of this member; an older one may have lost what "
            "it promised. If that one is lost: raftctl member replace " +
                name_of(context, remote.id) + " --local"};
    if (nonce_of(remote, seen.number).value_or(seen.nonce) != seen.nonce)
        return HandshakeError{
            Code::copied_boot,
            name_of(context, remote.id) + " comes with start number " + std::to_string(remote.boot.number) +
                ", but its start " + std::to_string(seen.number) +
                " was made by another process than its data directory remembers: the directory "
                "was copied or rolled back",
            "keep only the directory that ran last, and remove the other; if that one is lost: "
            "raftctl member replace " +
                name_of(context, remote.id) + " --local"};
    return std::nullopt;
}

}  // namespace

std::optional<HandshakeError> authenticate(const Context& context, NodeId claimed_id,
                                           const std::optional<Principal>& principal) {
    using Code = HandshakeError::Code;
    const ClusterId& own_cluster = context.dir.identity.cluster_id;
    if (!principal || (principal->cluster == own_cluster && principal->member == claimed_id))
        return std::nullopt;
    if (principal->cluster != own_cluster)
        return HandshakeError{Code::other_cluster,
                              "shows a certificate of cluster " + to_hex(principal->cluster) + ", this is " +
                                  to_hex(own_cluster),
                              "give it one that this cluster's authorities have signed"};
    const std::string owner =
        principal->member == NodeId{} ? "client " + principal->name : name_of(context, principal->member);
    return HandshakeError{Code::other,
                          "isn't " + (claimed_id == NodeId{} ? "a client" : name_of(context, claimed_id)) +
                              ": it shows the certificate of " + owner,
                          "give each member and each client the certificate that was made for it"};
}

namespace {

/// The same words whichever of the two finds it.
HandshakeError genesis_mismatch(const Context& context, const HelloInfo& remote) {
    std::string first = name_of(context, remote.id) + " (genesis " + to_hex(remote.genesis) + ")";
    std::string second = context.dir.identity.name + " (genesis " + to_hex(context.genesis) + ")";
    if (context.dir.identity.id < remote.id) std::swap(first, second);
    return {
        HandshakeError::Code::other_incarnation,
        first + " and " + second + " began with different data or settings under one cluster id",
        "make the data directory of the one that differs again, from the same backup, --to and cluster.toml "
        "as the others'"};
}

}  // namespace

std::optional<HandshakeError> validate_hello(const Context& context, const HelloInfo& remote,
                                             const std::optional<Principal>& principal) {
    using Code = HandshakeError::Code;
    const auto& self = context.dir.identity;
    if (remote.version_min > kProtocolVersion || remote.version_max < kProtocolVersion)
        return HandshakeError{Code::version,
                              "speaks protocol versions " + std::to_string(remote.version_min) + " to " +
                                  std::to_string(remote.version_max) + ", this member only " +
                                  std::to_string(kProtocolVersion),
                              "upgrade the older one"};
    if (remote.cluster_id && *remote.cluster_id != self.cluster_id)
        return HandshakeError{Code::other_cluster,
                              (remote.id == NodeId{} ? "was asked for" : "belongs to") +
                                  (" cluster " + to_hex(*remote.cluster_id)) + ", this is " +
                                  to_hex(self.cluster_id),
                              "compare the addresses in cluster.toml with those of the other cluster"};
    if (auto refusal = authenticate(context, remote.id, principal)) return refusal;
    if (remote.id != NodeId{} && remote.genesis != context.genesis) return genesis_mismatch(context, remote);
    if (remote.expected_id != NodeId{} && remote.expected_id != self.id) {
        const std::string expected_name = name_of(context, remote.expected_id);
        if (expected_name == self.name)  // the news reaches the other end soon
            return HandshakeError{Code::other_node,
                                  "looked for the former " + expected_name + ", which was replaced", ""};
        return HandshakeError{Code::other_node, "looked for " + expected_name + " and reached " + self.name,
                              "check the addresses in cluster.toml"};
    }
    if (remote.id == NodeId{}) return std::nullopt;  // a client
    if (!remote.cluster_id) return HandshakeError{Code::other, "a member must name its cluster", ""};
    if (remote.id == self.id)
        return HandshakeError{
            Code::copied_boot,
            "claims to be " + self.name + ", which is running here: its data directory is a copy",
            "stop one of the two, and remove the copy"};
    auto it = context.members.find(remote.id);
    if (it != context.members.end() && it->second.incarnation != remote.incarnation)
        return HandshakeError{Code::other_incarnation,
                              it->second.name + " comes with incarnation " + to_hex(remote.incarnation) +
                                  ", the cluster knows " + to_hex(it->second.incarnation) +
                                  ": its data directory isn't the one that was made for it",
                              "give the member its own data directory back"};
    return validate_boot(context, remote);
}

bool is_new_boot(const Context& context, const HelloInfo& remote) {
    if (remote.id == NodeId{}) return false;
    auto seen = context.dir.boots.peers.find(remote.id);
    return seen == context.dir.boots.peers.end() || seen->second.number < remote.boot.number;
}

}  // namespace raftd::daemon
