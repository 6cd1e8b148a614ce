#include "daemon/clients/revocations.h"

#include "base/check.h"
#include "daemon/peers/handshake.h"
#include "proto/gateways.h"

namespace raftd::daemon {

Revocations::Revocations(Context& context, const state::State& state, Clients& clients)
    : Component(context),
      state_(state),
      clients_(clients),
      applied_before_start_(context.dir.boots.durable_end->commit) {}

bool Revocations::is_revoked(uint64_t key_id) const {
    return proto::is_key_revoked(state_.gateways().contents(context_.dir.identity.cluster_id).tokens(), key_id);
}

void Revocations::admit(const io::Opened& opened) {
    const uint64_t key_id = opened.principal ? opened.principal->key_id : 0;
    // A connection without a revocable key needs no check.
    if (key_id == 0) return clients_.on_opened(opened);

    const auto refuse = [&](HandshakeError::Code code, const char* message) {
        clients_.send(opened.conn, encode_hello_reject(context_, {code, message, ""}));
        context_.world.network.close(opened.conn);
    };
    // The state may lack revocations that this member had enforced before its restart.
    if (state_.applied() < applied_before_start_)
        return refuse(HandshakeError::Code::busy, "is replaying its log, and cannot check certificates yet");
    if (is_revoked(key_id))
        return refuse(HandshakeError::Code::certificate_revoked,
                      "rejected our certificate: it was revoked (see raftctl tls revoke --help for a new one)");

    clients_.on_opened(opened);
    if (clients_.owns(opened.conn)) key_ids_[opened.conn] = key_id;
}

void Revocations::end_turn() {
    const Index version{state_.gateways().contents(context_.dir.identity.cluster_id).tokens().version()};
    if (enforced_version_ == version) return;

    enforced_version_ = version;
    for (const auto& [id, key_id] : std::map(key_ids_)) {  // closing changes the original
        const ClientConn* conn = clients_.find(id);
        if (conn == nullptr || !is_revoked(key_id)) continue;
        context_.log(LogLevel::warn, "client_denied")("client", conn->principal->name)("address", conn->peer)(
            "message", "the certificate was revoked");
        clients_.close(id);
    }
}

bool Revocations::check_invariants() const {
    if (!key_ids_.empty()) CHECK(!is_revoked(key_ids_.rbegin()->second));
    if (!context_.options.simulated) return true;
    for (const auto& [id, key_id] : key_ids_) CHECK(clients_.owns(id) && !is_revoked(key_id));
    return true;
}

}  // namespace raftd::daemon
