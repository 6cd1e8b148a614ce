#include "io/asio/listen_wait.h"

#include <algorithm>

#include "io/asio/process.h"
#include "io/asio/resolver.h"
#include "io/lookups.h"

namespace raftd::io::asio {
namespace {

struct EventBuffer final : Handler {
    void handle(Event& event) override {
        if (std::holds_alternative<Stop>(event.payload)) is_stopping = true;
        events.push_back(std::move(event));
    }
    void end_turn(Instant) override {}

    std::vector<Event> events;
    bool is_stopping = false;
};

/// Blocks until a socket can be bound to `address`. Returns false if the process was asked to stop.
bool wait_for_listen_address(Loop& loop, EventBuffer& buffer, const std::string& text, const Address& address) {
    World& world = loop.world();
    for (std::string logged; !buffer.is_stopping;) {
        const Resolution resolution = resolve_blocking(address, kListenRetryInterval);
        const auto own = std::ranges::find_if(resolution.addresses, is_own_address);
        const bool has_own = own != resolution.addresses.end();
        const auto shown = has_own ? own : resolution.addresses.begin();
        const std::optional<std::string> delay_reason =
            reason_to_delay_listen({.name = address.host,
                                    .address = resolution.addresses.empty() ? "" : host_of(*shown),
                                    .lookup_error = resolution.error,
                                    .is_own_address = has_own});

        if (!delay_reason) {
            if (has_own && is_loopback_alias(address, *own))
                LogLine(world.log, LogLevel::warn, "listen_loopback")("address", text)(
                    "message", address.host + " resolves to the loopback address " + host_of(*own) +
                                   ", so other machines cannot connect")("hint", "raftctl doctor");
            return true;
        }

        // Report each cause only once, instead of with every attempt.
        if (logged != *delay_reason) {
            logged = *delay_reason;
            LogLine(world.log, LogLevel::warn, "listen_waiting")("address", text)("message", *delay_reason)(
                "hint",
                "startup will continue as soon as the address is available; if it is wrong, correct it and "
                "restart");
            notify_service_manager("STATUS=waiting to listen on " + text + ": " + *delay_reason);
        }

        const Instant retry_at = world.clock.now() + kListenRetryInterval;
        while (!buffer.is_stopping && world.clock.now() < retry_at) loop.turn(buffer, retry_at);
    }
    return false;
}

}  // namespace

std::optional<std::vector<Event>> wait_for_listen_addresses(Loop& loop, const std::vector<std::string>& addresses) {
    EventBuffer buffer;
    for (const std::string& text : addresses) {
        Address address;
        if (!parse_address(text, address) || address.is_unix) continue;
        if (!wait_for_listen_address(loop, buffer, text, address)) return std::nullopt;
    }
    return std::move(buffer.events);
}

}  // namespace raftd::io::asio
