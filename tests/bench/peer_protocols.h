// The client protocols of the systems that `scripts/bench --peers` compares with raftd, and of raftd's HTTP gateway.
// Each implements only what a pipelined append needs, without a library, so that the load generator costs little CPU
// time and needs no extra package. The classes perform no I/O; see load.cpp.
#pragma once

#include <cstdint>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

namespace raftd::bench {

struct Response {
    uint64_t number = 0;  // as passed to PeerProtocol::encode()
    std::string error;    // empty if the append was acknowledged
};

/// The protocol state of one connection. Each function adds the bytes that must be sent to `out`.
class PeerProtocol {
public:
    virtual ~PeerProtocol() = default;
    /// Returns false if flow control does not allow another record of this size yet.
    virtual bool can_send(size_t /*record_bytes*/) const { return true; }
    /// Encodes the request that appends `record`.
    virtual void encode(uint64_t number, std::string_view record, std::string& out) = 0;
    /// Decodes the first message in `in`, and adds it to `responses` if it is the outcome of an append. Returns the
    /// size of the message, or 0 if the message is incomplete.
    virtual size_t decode(std::string_view in, std::vector<Response>& responses, std::string& out) = 0;
};

/// Creates the protocol `name` and adds its handshake to `out`. `id` must differ between all connections that are ever
/// made to a cluster. Returns null unless `name` is "etcd", "nats" or "http".
std::unique_ptr<PeerProtocol> make_peer_protocol(std::string_view name, uint64_t id, std::string& out);

}  // namespace raftd::bench
