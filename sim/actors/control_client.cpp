#include "sim/actors/control_client.h"

namespace raftd::sim {

void ControlClient::restart(std::vector<std::string> endpoints) {
    restart(std::move(endpoints), {.timeout = seconds(6)});  // each attempt gets half of this
}

void ControlClient::restart(std::vector<std::string> endpoints, client::SessionOptions options) {
    session_.reset();
    machine_.reset();
    machine_ = std::make_unique<Machine>(kernel_, storage_, disk_, clock_, network_, host_, random_.next());
    options.endpoints = std::move(endpoints);
    options.seed = random_.next();
    session_ = std::make_unique<client::Session>(machine_->io().network, machine_->io().clock, options);
    machine_->set_handler(session_.get());
}

client::Session& ControlClient::session() {
    machine_->io().clock.wake_at(machine_->io().clock.now());
    return *session_;
}

void ControlClient::send(const pb::Request& request) {
    session().leader_call().start(request.SerializeAsString(), true);
}

std::optional<pb::Response> ControlClient::take_response() {
    auto response = session_->leader_call().take_response();
    if (!response) return std::nullopt;
    responder_ = response->responder;
    return *response->message;
}

}  // namespace raftd::sim
