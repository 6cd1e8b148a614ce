#include "sim/gateways/client.h"

namespace raftd::sim {

GatewayClient::GatewayClient(ClientContext& context, uint32_t number, std::string_view kind)
    : SimActor(context.sim),
      context_(context),
      checker_(context.checker),
      number_(number),
      name_(fmt::format("{}{}", kind, number)),
      random_(kernel_.random.next()),
      request_timeout_(random_time(seconds(1), seconds(6))) {
    kernel_.schedule_in(random_time({}, seconds(1)), actor_, 0, 0);
}

void GatewayClient::fire(uint32_t, uint64_t) {
    if (now() >= resume_at_) run();
    kernel_.schedule_in(random_time(milliseconds(20), milliseconds(100)), actor_, 0, 0);
}

void GatewayClient::restart(Duration downtime) {
    trace("restarts");
    reset();
    pause(downtime);
}

std::string GatewayClient::describe_stall(Instant since) const {
    for (const auto& [activity, began_at] : progress_)
        if (began_at < since) return fmt::format("{} cannot {}; its last error is {}", name_, activity, last_error_);
    return {};
}

std::shared_ptr<GatewayConnection> GatewayClient::connect(const std::string& gateway) {
    return context_.fleet.connect(host(), gateway, [this] {
        if (now() >= resume_at_) run();
    });
}

std::string GatewayClient::bootstrap_gateway() {
    const std::vector<uint32_t> gateways = context_.fleet.numbers();
    return GatewayFleet::name_of(gateways[(number_ + bootstrap_count_++) % gateways.size()]);
}

const std::string& GatewayClient::token() {
    if (token_.empty() && !context_.secrets.empty()) token_ = context_.secrets.at(number_);
    return token_;
}

void GatewayClient::on_token_refused(const std::string& secret, uint32_t gateway, Instant sent_at) {
    checker_.on_token_used(secret, gateway, sent_at, false);
    if (!context_.is_erratic || random_.chance(0.1)) token_.clear();
}

std::string GatewayClient::create_record(bool is_idempotent) {
    return checker_.create_record(number_, is_idempotent, random_.chance(0.01) ? random_.below(12'000) : 0);
}

void GatewayClient::on_error(std::string description) { trace(last_error_ = std::move(description)); }

}  // namespace raftd::sim
