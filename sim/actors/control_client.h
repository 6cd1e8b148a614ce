// One control request at a time to the leader, sent again until it is answered or dropped: what raftctl does
// by the same client::Session, as a process of the simulator.
#pragma once

#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "client/session.h"
#include "sim/world/machine.h"
#include "sim/world/network.h"

namespace raftd::sim {

class ControlClient {
public:
    /// `host` in the network, beside those of clients.
    ControlClient(Kernel& kernel, SimNetwork& network, uint32_t host)
        : kernel_(kernel), network_(network), host_(host), random_(kernel.random.next()) {}

    /// A new process that knows these client addresses; the old request is forgotten.
    void restart(std::vector<std::string> endpoints);
    void send(const pb::Request& request);
    bool is_pending() const {
        return session_->leader_call().is_active() && !session_->leader_call().has_response();
    }
    /// The answer, once it is there. Never an unavailable one: then the request is sent again.
    std::optional<pb::Response> take_response();
    /// Who answered last.
    NodeId responder() const { return responder_; }

private:
    Kernel& kernel_;
    SimNetwork& network_;
    uint32_t host_;
    Random random_;
    SimStorage storage_;
    DiskModel disk_;
    ClockModel clock_;
    std::unique_ptr<Machine> machine_;
    std::unique_ptr<client::Session> session_;  // its network is the machine's
    NodeId responder_{};
};

}  // namespace raftd::sim
