// Who is at the other end. The only place that builds and reads the handshake's protobuf messages; the rules
// of identity (H6, H7) are here as pure functions, so that they can be tested without a network.
#pragma once

#include <optional>
#include <string>
#include <vector>

#include "daemon/context.h"

namespace raftd::daemon {

inline constexpr uint32_t kHelloMagic = 0x52414654;
inline constexpr uint32_t kProtocolVersion = 1;

/// A refusal, as in HelloNo.
struct HandshakeError {
    enum class Code : uint8_t {
        other,
        version,
        other_cluster,
        other_node,
        other_incarnation,
        stale_boot,
        copied_boot,
        busy,
        tls_required,
    };
    Code code = Code::other;
    std::string message, hint;
    uint64_t nonce = 0;  // of a member that refuses this directory: of its present start
    /// It says that the directory must not run: another start of it was seen, or it isn't the member's.
    bool rejects_directory() const {
        return code == Code::other_incarnation || code == Code::stale_boot || code == Code::copied_boot;
    }
};

/// What both HelloOk and a member's Hello say of the sender.
struct HelloInfo {
    uint32_t version_min = 0, version_max = 0;
    std::optional<ClusterId> cluster_id;
    uint64_t genesis = 0;  // of a member: hash of what its cluster began with
    NodeId id{};           // 0: a client
    Incarnation incarnation;
    uint32_t feature_level = 1;  // newest feature level that it supports
    snapshot::BootId boot;
    std::vector<uint64_t> previous_boots;  // nonces of the starts before, newest first
    NodeId expected_id{};                  // whom the dialer means to reach; 0: any
    bool probe = false;                    // only asks who answers
    bool bulk = false;                     // will ask for files
    std::string address;                   // where a member that dialed is reached; empty: not told
};
/// What a member's connection is for.
enum class DialPurpose : uint8_t { messages, probe, bulk };

std::optional<HelloInfo> decode_hello(ByteView payload);
std::optional<HelloInfo> decode_hello_accept(ByteView payload);
std::optional<HandshakeError> decode_hello_reject(ByteView payload);
Slice encode_hello(const Context& context, NodeId expected, DialPurpose purpose);
/// `leader`: believed to lead, 0 when not known. Members are told of earlier starts besides.
Slice encode_hello_accept(const Context& context, NodeId leader, bool to_member);
Slice encode_hello_reject(const Context& context, const HandshakeError& refusal);
/// What a member sends unencrypted before it hangs up: with certificates to a peer without TLS, and the other
/// way round.
Slice encode_tls_mismatch(bool has_certificate);

/// Whether a greeting is accepted. It needs the right protocol version and cluster, and must be meant for me.
/// For a member, its cluster began with the same data, its identity is the known one and its start follows on
/// the newest one seen: of the same directory, not older than that, and its directory remembers that very
/// start. A directory that was rolled back and then started often enough has a higher number again, but not
/// that nonce in its place. `shown`: the certificate of the greeter, which must be the greeter's own.
std::optional<HandshakeError> validate_hello(const Context& context, const HelloInfo& remote,
                                             const std::optional<Principal>& principal);
/// Whether the certificate is this member's, in this cluster; 0: a client's. Without one there is no refusal.
std::optional<HandshakeError> authenticate(const Context& context, NodeId claimed_id,
                                           const std::optional<Principal>& principal);
/// True when this start of the peer is newer than all seen: it must be on disk before the answer.
bool is_new_boot(const Context& context, const HelloInfo& remote);

}  // namespace raftd::daemon
