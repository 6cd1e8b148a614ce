// The simulated counterpart of raftctl's connection to a cluster.
#pragma once

#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "client/session/session.h"
#include "sim/world/machine.h"
#include "sim/world/network.h"

namespace raftd::sim {

/// A simulated process that sends one control request at a time to the leader through client::Session. The
/// request is retried until a response arrives or restart() is called.
class ControlClient {
public:
    /// Creates a client on network host `host`, which no other client may use. Call restart() before send().
    ControlClient(Kernel& kernel, SimNetwork& network, uint32_t host)
        : kernel_(kernel), network_(network), host_(host), random_(kernel.random.next()) {}

    /// Starts a new process that connects to the client addresses `endpoints`. Drops any pending request.
    void restart(std::vector<std::string> endpoints);
    /// Like restart(), but the session has `options`, except for their endpoints and seed.
    void restart(std::vector<std::string> endpoints, client::SessionOptions options);
    /// Starts sending `request` to the leader. Use take_response() to poll for the response.
    void send(const pb::Request& request);
    /// Returns true if a request was sent and its response has not arrived.
    bool is_pending() const { return session_->leader_call().is_active() && !session_->leader_call().has_response(); }
    /// Returns the response, or std::nullopt if none has arrived. An `unavailable` error is never returned,
    /// because it causes a retry.
    std::optional<pb::Response> take_response();
    /// Returns the member that sent the response most recently returned by take_response().
    NodeId responder() const { return responder_; }
    /// Returns the session for other calls, and schedules a turn in which the session acts on them.
    client::Session& session();

private:
    Kernel& kernel_;
    SimNetwork& network_;
    uint32_t host_;
    Random random_;
    SimStorage storage_;
    DiskModel disk_;
    ClockModel clock_;
    std::unique_ptr<Machine> machine_;
    std::unique_ptr<client::Session> session_;  // uses the network of machine_
    NodeId responder_{};
};

}  // namespace raftd::sim
