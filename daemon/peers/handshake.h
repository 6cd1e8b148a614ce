// The connection handshake: encodes and decodes its protobuf messages, and authenticates the remote side. The
// identity rules (H6, H7) are pure functions so that they can be tested without a network.
#pragma once

#include <optional>
#include <string>
#include <vector>

#include "daemon/context.h"

namespace raftd::daemon {

inline constexpr uint32_t kHelloMagic = 0x52414654;

/// The reason for rejecting a handshake, as sent in a HelloReject message.
struct HandshakeError {
    /// The kind of rejection. The values match pb::HelloReject::Code.
    enum class Code : uint8_t {
        other,
        version,            // no common protocol version, or an outdated feature level
        other_cluster,      // the cluster IDs differ
        other_node,         // the connection reached a different member than intended
        other_incarnation,  // the data directory was recreated or has a different genesis
        stale_boot,         // the data directory was rolled back
        copied_boot,        // the data directory is a copy
        busy,               // a temporary condition; retry later
        tls_required,
        cluster_replaced,  // a recovery has replaced the sender's cluster with the rejecting member's
        certificate_revoked,
        user_denied,
    };
    Code code = Code::other;
    std::string message, hint;
    uint64_t nonce = 0;  // if rejects_directory(), the boot nonce of the rejecting member
    // Set only by decode_hello_reject():
    ClusterId cluster_id{};  // the cluster of the rejecting member
    std::string address{};   // for cluster_replaced, the peer address of the rejecting member
    /// Returns true if the rejection means that the data directory must not be used, because it is stale, a
    /// copy, or not the member's own.
    bool rejects_directory() const {
        return code == Code::other_incarnation || code == Code::stale_boot || code == Code::copied_boot;
    }
};

/// The identity of the remote side, decoded from a Hello or HelloAccept message.
struct HelloInfo {
    uint32_t version_min = 0, version_max = 0;
    std::optional<ClusterId> cluster_id;
    uint64_t genesis = 0;  // members only: hash of the cluster's initial state
    NodeId id{};           // 0 for a client
    Incarnation incarnation;
    uint32_t feature_level = 0;  // the highest feature level that the sender supports
    snapshot::BootId boot;
    std::vector<uint64_t> previous_boots;  // nonces of earlier boots, newest first
    NodeId expected_id{};                  // the member that the sender wants to reach; 0 for any
    bool probe = false;                    // the sender only wants to identify this member
    bool bulk = false;                     // the connection is for file transfers
    bool accepts_progress = false;         // the client understands proto::FrameType::progress
    bool reports_writers = false;          // the client claims to be a gateway that says whose appends it sends
    std::string address;                   // the sender's advertised peer address; may be empty
};
/// The purpose of an outgoing peer connection: Raft messages, an identity probe, or file transfers.
enum class DialPurpose : uint8_t { messages, probe, bulk };

/// Decodes the payload of a Hello frame. Returns std::nullopt if the payload is malformed.
std::optional<HelloInfo> decode_hello(ByteView payload);
/// Decodes the payload of a HelloAccept frame. Returns std::nullopt if the payload is malformed.
std::optional<HelloInfo> decode_hello_accept(ByteView payload);
/// Decodes the payload of a HelloReject frame. Returns std::nullopt if the payload is malformed.
std::optional<HandshakeError> decode_hello_reject(ByteView payload);
/// Returns the Hello frame that opens a connection to member `expected`.
Slice encode_hello(const Context& context, NodeId expected, DialPurpose purpose);
/// Returns the HelloAccept frame that completes a handshake. `leader` is the known leader, or 0. The boot
/// nonces are included only if `to_member` is true.
Slice encode_hello_accept(const Context& context, NodeId leader, bool to_member);
/// Returns the HelloReject frame that reports `refusal` to the remote side.
Slice encode_hello_reject(const Context& context, const HandshakeError& refusal);
/// Returns the plaintext HelloReject frame that is sent before closing a connection on which only one side
/// uses TLS. `has_certificate` is true if this member is the side that uses TLS.
Slice encode_tls_mismatch(bool has_certificate);

/// Validates a handshake. Returns the reason for rejecting it, or std::nullopt if it is acceptable. The
/// protocol version, cluster and intended recipient must match, and the certificate (`principal`) must belong
/// to the sender.
///
/// A member must also have the same genesis and the expected incarnation, and its boot history must include
/// the latest boot seen from it. Comparing nonces detects a rolled-back data directory even after enough
/// restarts to raise its boot number again.
std::optional<HandshakeError> validate_hello(const Context& context, const HelloInfo& remote,
                                             const std::optional<Principal>& principal);
/// The highest feature level that a peer supports, and the level that this member has applied.
struct FeatureLevels {
    uint32_t supported, applied;
};
/// Returns the reason for rejecting the member `peer` if it is too old for the cluster. Such a member would store and
/// replicate entries that it does not understand, and could split an atomic append (H31).
std::optional<HandshakeError> check_feature_level(const Context& context, NodeId peer, FeatureLevels levels);
/// Returns true if `principal` is from another CA and is valid for the host of the peer address of `member`.
bool is_issued_for_member(const Principal& principal, const MemberInfo& member);
/// Checks that the certificate (`principal`) belongs to this cluster and to member `claimed_id`, or to a
/// client if `claimed_id` is 0. Returns the error, or std::nullopt on success or if there is no certificate.
std::optional<HandshakeError> authenticate(const Context& context, NodeId claimed_id,
                                           const std::optional<Principal>& principal);
/// Returns true if `remote` is a member whose boot (process start) is newer than any recorded for it, or that
/// has no recorded boot. Returns false for a client.
bool is_new_boot(const Context& context, const HelloInfo& remote);

}  // namespace raftd::daemon
