#include "view/gateways.h"

#include <algorithm>
#include <filesystem>
#include <set>

#include "base/alarm.h"
#include "base/format.h"
#include "conf/gateway.h"
#include "conf/listeners.h"
#include "conf/units.h"
#include "proto/gateways.h"
#include "view/cluster.h"
#include "view/limits.h"

namespace raftd::view {
namespace {

using State = GatewayView::State;

bool has_current_leader(const ClusterView& view) {
    return view.leader != nullptr && view.leader->status->has_committed_in_term() &&
           view.refusal() != Reason::no_majority;
}

/// Returns why the gateway cannot serve according to the table and its own report, or an empty string if it can.
std::string describe_registration(const GatewayView& gateway) {
    if (gateway.row.id() == 0) return "it has never registered with the leader";
    switch (gateway.row.state()) {
        case pb::GatewayInfo::LIVE: break;
        case pb::GatewayInfo::STOPPED: return "it was stopped";
        case pb::GatewayInfo::DISCONNECTED: return "it lost its connection to the leader";
        default: return "it sends no heartbeats to the leader";
    }

    const bool has_lease =
        !gateway.health || gateway.health->registration.empty() || gateway.health->registration == kRegistrationLive;
    return has_lease ? "" : "it has no lease from the leader";
}

/// Returns true if a gateway's `alarm` has the name of a client, so that a health check does not report it.
bool names_client(std::string_view alarm) {
    const AlarmParts parts = split_alarm(alarm);
    const bool is_about_share = is_limit_alarm(alarm) && !split_alarm(parts.detail).detail.empty();
    return is_about_share || parts.name == alarm_name(AlarmKind::client_delays_others);
}

/// Sets the state of `gateway` from its row. A failed health check is more recent and more specific than the row, and a
/// successful one is more recent than a stale table.
void apply_row(GatewayView& gateway, bool is_stale, bool is_configured) {
    if (gateway.row.state() == pb::GatewayInfo::LIVE && gateway.row.id() != 0) gateway.url = gateway.row.url();
    for (const std::string& alarm : gateway.row.alarms())
        if (!gateway.health || names_client(alarm)) gateway.alarms.push_back(alarm);

    const bool ignores_registration = is_stale && (gateway.health || gateway.row.id() == 0);
    if (gateway.state == State::down || ignores_registration) return;
    gateway.failure = describe_registration(gateway);
    gateway.state = gateway.failure.empty() ? State::up : State::down;

    // The row of a gateway that was turned off remains until its member is removed.
    if (!is_configured && gateway.row.state() == pb::GatewayInfo::STOPPED) gateway.state = State::unknown;
}

void merge_table(ClusterView& view, const pb::GatewayTable& table, const std::vector<std::string>& disabled) {
    const size_t configured_count = view.gateways.size();
    for (const pb::GatewayInfo& row : table.gateways()) {
        if (!row.is_standalone()) {
            // During a replacement, two members have the same name. As in the metrics, the old member counts.
            const MemberView* member = view.find(row.name());
            if (member == nullptr || (member->id != row.id() && row.state() != pb::GatewayInfo::LIVE)) continue;
            if (row.state() != pb::GatewayInfo::LIVE && std::ranges::count(disabled, row.name()) != 0) continue;
        }

        auto gateway = std::ranges::find_if(view.gateways, [&](const GatewayView& other) {
            return !row.is_standalone() && other.member == row.name() && other.row.id() == 0;
        });
        if (gateway == view.gateways.end()) gateway = view.gateways.insert(gateway, {row.name(), row.url()});
        gateway->row = row;
        gateway->is_coordinator = row.id() == table.coordinator();
    }

    for (size_t i = 0; i < view.gateways.size(); ++i)
        apply_row(view.gateways[i], view.are_gateways_stale, i < configured_count);
}

bool is_multi_machine(const ClusterView& view) {
    std::set<std::string> hosts;
    for (const MemberView& member : view.members)
        if (!conf::is_loopback(member.peer)) hosts.insert(member.peer.substr(0, member.peer.rfind(':')));
    return hosts.size() > 1;
}

/// Explains why some consumer groups have no coordinator. Returns std::nullopt if all have one, or if no gateway with a
/// Kafka listener is live, which is reported for each gateway.
std::optional<KafkaProblem> check_coordinator(const ClusterView& view) {
    bool has_listener = false, has_broker = false, can_append = false;
    for (const GatewayView& gateway : view.gateways) {
        has_listener |= gateway.row.state() == pb::GatewayInfo::LIVE && !gateway.row.listeners().empty();
        has_broker |= proto::is_live_broker(gateway.row);
        can_append |= proto::is_live_broker(gateway.row) && gateway.row.can_append();
    }

    const auto coordinator = std::ranges::find_if(view.gateways, &GatewayView::is_coordinator);
    std::vector<std::string> missing;
    for (const auto& [name, addresses] : list_brokers(view))
        if (coordinator == view.gateways.end() || proto::find_listener(coordinator->row, name) == nullptr)
            missing.push_back(name);
    if (!has_listener || (has_broker && missing.empty())) return std::nullopt;

    const char* const same_names = "give all gateways the same listener names, and restart those that change";
    if (coordinator != view.gateways.end())
        return KafkaProblem{
            .cause = "coordinator_lacks_listener",
            .member = coordinator->member,
            .message = fmt::format("consumer groups do not work on the Kafka listener {}, which the coordinator, "
                                   "{}, does not have",
                                   fmt::join(missing, ", "), coordinator->subject()),
            .hint = same_names,
            .degrades_cluster = true};

    const auto none = [](const std::string& why, const char* hint) {
        return KafkaProblem{.cause = "no_coordinator",
                            .member = "",
                            .message = "Kafka consumer groups have no coordinator: " + why,
                            .hint = hint,
                            .degrades_cluster = true};
    };
    if (!has_broker)
        return none("no live gateway is a broker",
                    "give a standalone gateway a broker ID: raftgate --broker-id 1000000");
    if (!can_append)
        return none("no broker has the append and read permissions",
                    "raftctl tls gateway MEMBER --permissions append+read, and restart the gateway");
    return none(fmt::format("no broker that can append has all of the listeners {}", fmt::join(missing, ", ")),
                same_names);
}

/// Adds a warning for each address of a broker that may lead clients to a different broker or to none.
void check_addresses(const ClusterView& view, const GatewayView& broker, std::vector<KafkaProblem>& problems) {
    const auto is_loopback = [](const pb::KafkaListener& own) { return conf::is_loopback(format_address(own)); };
    const bool is_local_only = std::ranges::all_of(broker.row.listeners(), is_loopback);
    for (const pb::KafkaListener& listener : broker.row.listeners()) {
        const std::string address = format_address(listener);
        const std::string claim = fmt::format("{} advertises {} to Kafka clients", broker.subject(), address);

        const auto twin = std::ranges::find_if(view.gateways, [&](const GatewayView& other) {
            const pb::KafkaListener* same = proto::find_listener(other.row, listener.name());
            return proto::is_live_broker(other.row) && same != nullptr && format_address(*same) == address;
        });

        // An additional listener with a loopback address is how a port mapping to the clients' machine looks.
        const bool may_be_port_mapping = !is_local_only && listener.name() != conf::kDefaultListener;
        if (is_loopback(listener) && is_multi_machine(view) && !may_be_port_mapping)
            problems.push_back({"kafka_loopback", broker.member, claim + ", which other machines cannot reach",
                                "use the machine's own address: raftctl member set MEMBER --kafka HOST:PORT, or set "
                                "`advertise` in gateway.toml"});
        else if (twin != view.gateways.end() && &*twin != &broker)
            problems.push_back({"kafka_address_shared", broker.member, claim + ", and so does " + twin->subject(),
                                "give each gateway its own `advertise` address in gateway.toml"});
    }
}

KafkaView examine_kafka(const ClusterView& view) {
    KafkaView kafka;
    const std::optional<KafkaProblem> problem = check_coordinator(view);
    if (problem) kafka.problems.push_back(*problem);
    for (const GatewayView& gateway : view.gateways) {
        if (!proto::is_live_broker(gateway.row)) continue;
        ++kafka.broker_count;
        check_addresses(view, gateway, kafka.problems);
    }
    kafka.can_coordinate = kafka.broker_count > 0 && !problem;
    return kafka;
}

Json kafka_json(const GatewayView& gateway) {
    Json listeners = Json::array();
    for (const pb::KafkaListener& listener : gateway.row.listeners())
        listeners.add(Json::object().add("name", listener.name()).add("address", format_address(listener)));
    const uint64_t id = gateway.row.id();
    return Json::object()
        .add("broker_id", id <= INT32_MAX ? std::optional(id) : std::nullopt)
        .add("coordinator", gateway.is_coordinator)
        .add("listeners", listeners);
}

}  // namespace

void GatewayView::set_result(GatewayHealth result) {
    state = result.failure.empty() ? State::up : State::down;
    failure = result.failure;
    alarms = result.alarms;
    health = std::move(result);
}

std::string GatewayView::subject() const {
    return row.is_standalone() ? "the standalone gateway " + member : member + "'s gateway";
}

std::optional<ListenerAddress> locate_listener(const conf::MemberSpec& member, const std::string& configured,
                                               const std::string& directory) {
    std::optional<conf::HostPort> address = conf::parse_host_port(configured);
    if (!address) return std::nullopt;
    address->host = conf::reachable_host(configured, {}, &member);
    if (address->host.empty()) return std::nullopt;

    std::error_code ignored;
    const bool is_local =
        conf::is_loopback(member.peer) ||
        (!member.data.empty() && is_directory(std::filesystem::path(directory) / member.data, ignored));
    return ListenerAddress{*address, is_local, is_local || !conf::is_loopback(conf::format_host_port(*address))};
}

ConfiguredGateways list_gateways(const conf::ClusterSpec& spec, const std::string& directory, bool uses_tls) {
    ConfiguredGateways configured;
    for (const conf::MemberSpec& member : spec.members) {
        configured.has_kafka |= conf::has_kafka_listener(member);
        // This machine's file may not know the gateway of a member on another machine.
        if (member.http == conf::kListenerOff || (member.http.empty() && !member.data.empty()))
            configured.disabled.push_back(member.name);

        const std::optional<ListenerAddress> http = locate_listener(member, member.http, directory);
        if (!http) continue;
        const std::string address = conf::format_host_port(http->address);
        configured.gateways.push_back({member.name, (uses_tls ? "https://" : "http://") + address,
                                       http->is_reachable ? address : "", http->is_local});
    }
    return configured;
}

const pb::GatewayTable* find_gateway_table(const ClusterView& view) {
    if (has_current_leader(view))
        return view.leader->status->has_gateways() ? &view.leader->status->gateways() : nullptr;

    const pb::GatewayTable* newest = nullptr;
    for (const MemberView& member : view.members) {
        if (!member.status || !member.status->has_gateways()) continue;
        const pb::GatewayTable& table = member.status->gateways();
        if (newest == nullptr || table.version() > newest->version()) newest = &table;
    }
    return newest;
}

void add_gateways(ClusterView& view, ConfiguredGateways configured) {
    std::erase_if(configured.gateways, [&](const GatewayView& gateway) {
        return std::ranges::find(view.members, gateway.member, &MemberView::name) == view.members.end();
    });
    view.gateways = std::move(configured.gateways);

    const pb::GatewayTable* table = find_gateway_table(view);
    view.are_gateways_stale = table != nullptr && !table->gateways().empty() && !has_current_leader(view);
    if (table != nullptr && (view.are_gateways_stale || has_current_leader(view)))
        merge_table(view, *table, configured.disabled);

    const bool has_kafka = configured.has_kafka || std::ranges::any_of(view.gateways, [](const GatewayView& gateway) {
                               return !gateway.row.listeners().empty() && gateway.state != State::unknown;
                           });
    view.kafka = has_kafka && has_current_leader(view) ? std::optional(examine_kafka(view)) : std::nullopt;

    update_state(view);
}

std::string format_address(const pb::KafkaListener& listener) {
    return conf::format_host_port({listener.host(), static_cast<uint16_t>(listener.port())});
}

std::map<std::string, std::vector<std::string>> list_brokers(const ClusterView& view) {
    std::map<std::string, std::vector<std::string>> brokers;
    for (const GatewayView& gateway : view.gateways)
        for (const pb::KafkaListener& listener : gateway.row.listeners())
            if (proto::is_live_broker(gateway.row)) brokers[listener.name()].push_back(format_address(listener));
    return brokers;
}

std::vector<const GatewayView*> failed_gateways(const ClusterView& view) {
    std::vector<const GatewayView*> failed;
    for (const GatewayView& gateway : view.gateways) {
        const MemberView* member = view.find(gateway.member);
        const bool should_run = gateway.row.is_standalone() || (member != nullptr && member->status);
        if (gateway.state == State::down && should_run) failed.push_back(&gateway);
    }
    return failed;
}

Json to_json(const std::vector<GatewayView>& gateways) {
    constexpr const char* kGatewayStates[] = {"unknown", "up", "down"};
    Json list = Json::array();
    for (const GatewayView& gateway : gateways) {
        Json json = Json::object()
                        .add("member", gateway.member)
                        .add("url", gateway.url)
                        .add("state", kGatewayStates[static_cast<size_t>(gateway.state)])
                        .add("alarms", Json::string_array(gateway.alarms))
                        .add("error", null_if_empty(gateway.failure))
                        .add("standalone", gateway.row.is_standalone())
                        .add("version", null_if_empty(gateway.row.version()));
        if (!gateway.row.listeners().empty()) json.add("kafka", kafka_json(gateway));
        list.add(json);
    }
    return list;
}

}  // namespace raftd::view
