#include "view/gateways.h"

#include <algorithm>
#include <filesystem>

#include "conf/http_address.h"
#include "conf/units.h"
#include "view/cluster.h"

namespace raftd::view {

void GatewayView::set_result(GatewayHealth result) {
    state = result.failure.empty() ? State::up : State::down;
    failure = std::move(result.failure);
    alarms = std::move(result.alarms);
}

std::optional<ListenerAddress> locate_listener(const conf::MemberSpec& member, const std::string& configured,
                                               const std::string& directory) {
    std::optional<conf::HostPort> address = conf::parse_host_port(configured);
    const std::optional<conf::HostPort> client = conf::parse_host_port(member.client);
    if (!address || !client) return std::nullopt;
    if (conf::is_wildcard_host(address->host)) address->host = client->host;
    std::error_code ignored;
    const bool is_local =
        conf::is_loopback(member.peer) ||
        (!member.data.empty() && is_directory(std::filesystem::path(directory) / member.data, ignored));
    return ListenerAddress{*address, is_local || !conf::is_loopback(conf::format_host_port(*address))};
}

std::vector<GatewayView> list_gateways(const conf::ClusterSpec& spec, const std::string& directory, bool uses_tls) {
    std::vector<GatewayView> gateways;
    for (const conf::MemberSpec& member : spec.members) {
        const std::optional<ListenerAddress> http = locate_listener(member, member.http, directory);
        if (!http) continue;
        const std::string address = conf::format_host_port(http->address);
        gateways.push_back(
            {member.name, (uses_tls ? "https://" : "http://") + address, http->is_reachable ? address : ""});
    }
    return gateways;
}

void add_gateways(ClusterView& view, std::vector<GatewayView> gateways) {
    std::erase_if(gateways, [&](const GatewayView& gateway) {
        return std::ranges::find(view.members, gateway.member, &MemberView::name) == view.members.end();
    });
    view.gateways = std::move(gateways);
    update_state(view);
}

std::vector<const GatewayView*> failed_gateways(const ClusterView& view) {
    std::vector<const GatewayView*> failed;
    for (const GatewayView& gateway : view.gateways)
        if (gateway.state == GatewayView::State::down && view.find(gateway.member)->status) failed.push_back(&gateway);
    return failed;
}

Json to_json(const std::vector<GatewayView>& gateways) {
    constexpr const char* kGatewayStates[] = {"unknown", "up", "down"};
    Json list = Json::array();
    for (const GatewayView& gateway : gateways)
        list.add(Json::object()
                     .add("member", gateway.member)
                     .add("url", gateway.url)
                     .add("state", kGatewayStates[static_cast<size_t>(gateway.state)])
                     .add("alarms", Json::string_array(gateway.alarms))
                     .add("error", null_if_empty(gateway.failure)));
    return list;
}

}  // namespace raftd::view
