#include "conf/gateway.h"

#include "base/format.h"
#include "base/gateway_limits.h"
#include "base/layout.h"
#include "base/topic.h"
#include "conf/listeners.h"
#include "conf/member_address.h"
#include "conf/origin.h"
#include "conf/settings_table.h"
#include "conf/tokens.h"
#include "conf/toml_reader.h"

namespace raftd::conf {
namespace {

constexpr uint64_t kGatewayCountMax = 1'000'000;
/// Connections must leave this much memory for the minimums and the margin of gateway::MemoryBudget.
constexpr uint64_t kOtherBytesMin = 104u << 20;
constexpr uint64_t kMemoryBytesMin = 128u << 20;
constexpr size_t kListenerNameBytesMax = 32;
constexpr std::string_view kSigningSecretLabel = "raftgate signing secret: ";

bool is_host_name(std::string_view text) { return !text.empty() && text.find_first_of("/*@ ") == text.npos; }

bool is_origin(std::string_view text) { return canonical_origin(text).has_value(); }

std::vector<std::string> read_list(const toml::table& root, TableReader& reader, std::string_view key,
                                   bool (*is_valid)(std::string_view), const std::string& example) {
    std::vector<std::string> values;
    const toml::array* array = root[key].as_array();
    if (array != nullptr)
        for (const toml::node& node : *array) values.push_back(node.value_or(std::string()));

    if (root.contains(key) && (array == nullptr || !std::ranges::all_of(values, is_valid)))
        reader.report_error(key,
                            fmt::format("expected a list like [{}], without paths or wildcards", toml_quote(example)));
    return values;
}

/// Reads the limits on memory, connections and upload time. Several defaults follow from the limits read before them.
void read_limits(const toml::table& root, TableReader& reader, GatewaySettings& settings) {
    const auto read_bytes = [&](std::string_view key, uint64_t minimum, uint64_t& out) {
        if (!root.contains(key)) return;
        const auto bytes = parse_bytes(root[key].value_or(std::string()));
        if (bytes && *bytes >= minimum && *bytes <= uint64_t{1} << 40)
            out = *bytes;
        else
            reader.report_error(
                key, fmt::format("expected a size in quotes, from \"{}\" to \"1TiB\"", format_bytes(minimum)));
    };

    read_bytes("memory_bytes_max", kMemoryBytesMin, settings.memory_bytes_max);
    read_bytes("caller_buffer_bytes_max", 1u << 20, settings.caller_buffer_bytes_max);

    // By default, connections get up to 3/8 of the memory. They never get more than half.
    const uint64_t memory = settings.memory_bytes_max;
    settings.connections_max =
        reader.read_number("connections_max", 16, kGatewayCountMax,
                           std::min(memory * 3 / 8, memory - kOtherBytesMin) / kGatewayConnectionBytes);
    const uint64_t connection_bytes = settings.connections_max * kGatewayConnectionBytes;
    if (const uint64_t needed = connection_bytes + std::max(connection_bytes, kOtherBytesMin); needed > memory)
        reader.report_error("connections_max",
                            fmt::format("requires memory_bytes_max to be at least {}", format_bytes(needed)));

    settings.caller_connections_max =
        reader.read_number("caller_connections_max", 1, kGatewayCountMax, settings.connections_max * 3 / 4);
    settings.caller_streams_max = reader.read_number("caller_streams_max", 1, kGatewayCountMax,
                                                     std::max<uint64_t>(settings.caller_connections_max * 8 / 9, 1));

    if (!root.contains("body_timeout")) return;
    const auto timeout = parse_duration(root["body_timeout"].value_or(std::string()));
    if (timeout && *timeout >= seconds(1) && *timeout <= seconds(86'400))
        settings.body_timeout = *timeout;
    else
        reader.report_error("body_timeout", "expected a duration in quotes, from \"1s\" to \"1d\"");
}

bool is_listener_name(std::string_view name) {
    return !name.empty() && name.size() <= kListenerNameBytesMax &&
           name.find_first_not_of("abcdefghijklmnopqrstuvwxyz0123456789_-") == name.npos;
}

constexpr const char* kListenerNameRule = "a listener's name has 1 to 32 lowercase letters, digits, - or _";

void read_listener(const toml::table& table, ProblemReport& report, KafkaListenerSettings& listener) {
    const std::string prefix = "kafka." + listener.name + ".";
    report.add_unknown_keys(table, prefix, {"listen", "advertise"});
    TableReader reader(table, prefix, report);

    if (listener.name != kDefaultListener)
        listener.listen = reader.read_address("listen", true);
    else if (table.contains("listen"))
        reader.report_error("listen", "the default listener gets this address from `kafka` in cluster.toml or --kafka");
    if (listener.name != kDefaultListener && table["listen"] == "") reader.report_error("listen", "must not be empty");

    const std::string advertise = reader.read_string("advertise", false);
    if (!table["advertise"].is_string()) return;
    if (const Result<HostPort> address = parse_advertised_address(advertise))
        listener.advertised = *address;
    else
        reader.report_error("advertise", address.error().message);
}

void read_listeners(const toml::node& node, ProblemReport& report, GatewaySettings& settings) {
    constexpr const char* kExpected = "expected a table like [kafka.external] with the keys listen and advertise";
    if (!node.is_table()) return report.add_at(node.source(), "kafka", kExpected);

    for (const auto& [name, value] : *node.as_table()) {
        const std::string key = "kafka." + std::string(name.str());
        if (!value.is_table())
            report.add_at(value.source(), key, kExpected);
        else if (!is_listener_name(name.str()))
            report.add_at(value.source(), key, kListenerNameRule);
        else
            read_listener(*value.as_table(), report, settings.listener(name.str()));
    }

    if (settings.kafka.size() > kKafkaListenersMax)
        report.add_at(node.source(), "kafka", fmt::format("a gateway can have {} listeners", kKafkaListenersMax));
}

}  // namespace

KafkaListenerSettings& GatewaySettings::listener(std::string_view name) {
    const auto found = std::ranges::find(kafka, name, &KafkaListenerSettings::name);
    if (found != kafka.end()) return *found;
    return *kafka.insert(name == kDefaultListener ? kafka.begin() : kafka.end(), {std::string(name)});
}

std::optional<HostPort> parse_listen_address(const std::string& text) {
    if (!text.ends_with(":0")) return parse_host_port(text);
    // parse_host_port() rejects port 0, so the host is parsed with another port.
    std::optional<HostPort> address = parse_host_port(text.substr(0, text.size() - 1) + "1");
    if (address) address->port = 0;
    return address;
}

Result<HostPort> parse_advertised_address(const std::string& text) {
    const std::optional<HostPort> address = parse_host_port(text);
    if (!address) return error(Errc::bad_input, toml_quote(text) + " is not an address like \"log.example.org:9092\"");
    if (!check_member_address("", text))
        return error(Errc::bad_input,
                     fmt::format("clients cannot connect to {}; use a machine's name or address", text));
    return *address;
}

std::string reachable_host(const std::string& listen, const GatewaySettings& settings, const MemberSpec* member) {
    const std::string host = parse_listen_address(listen).value_or(HostPort()).host;
    // Only an address to which others can connect passes this check. The port is arbitrary.
    if (check_member_address("", format_host_port({host, 1}))) return host;
    if (member != nullptr) return parse_host_port(member->client).value_or(HostPort()).host;
    if (settings.hosts.empty()) return {};

    const std::string& name = settings.hosts.front();  // may have a port or brackets
    return parse_host_port(name).value_or(parse_host_port(name + ":1").value_or(HostPort{name, 0})).host;
}

Result<void> resolve_listeners(GatewaySettings& settings, const MemberSpec* member) {
    if (member != nullptr && settings.broker_id != 0)
        return error(Errc::bad_input,
                     "broker_id is only for standalone gateways; a member's gateway has the member's ID",
                     "remove broker_id");

    std::erase_if(settings.kafka, [&](const KafkaListenerSettings& listener) {
        return member != nullptr && listener.name == kDefaultListener && listener.listen.empty();
    });
    if (settings.kafka.size() > kKafkaListenersMax)
        return error(Errc::bad_input, fmt::format("a gateway can have {} Kafka listeners", kKafkaListenersMax));

    for (KafkaListenerSettings& listener : settings.kafka) {
        const auto fail = [&](std::string_view problem, std::string hint = {}) {
            return error(Errc::bad_input, fmt::format("Kafka listener `{}`: {}", listener.name, problem), hint);
        };

        const std::string& listen = listener.listen;
        if (!is_listener_name(listener.name)) return fail(kListenerNameRule);
        if (listen.empty()) return fail("no address to listen on", "add --kafka " + listener.name + "=HOST:PORT");
        const bool is_shared = std::ranges::count(settings.kafka, listen, &KafkaListenerSettings::listen) > 1 ||
                               (member != nullptr && listen == member->http);
        if (is_shared && !listen.ends_with(":0")) return fail("another listener also uses " + listen);

        if (listener.advertised.host.empty()) listener.advertised.host = reachable_host(listen, settings, member);
        if (listener.advertised.host.empty())
            return fail("clients must be told an address at which they can reach " + listen,
                        "add --advertise " + listener.name + "=HOST:PORT");
    }
    return {};
}

Result<GatewaySettings> load_member_gateway(const std::string& member_dir, const MemberSpec& member) {
    Result<GatewaySettings> settings = load_gateway_settings(layout::gateway_settings_file(member_dir));
    if (!settings && settings.error().code == Errc::not_found) settings = GatewaySettings();
    if (!settings) return settings;
    if (has_kafka_listener(member)) settings->listener(kDefaultListener).listen = member.kafka;
    TRY_VOID(resolve_listeners(*settings, &member));
    return settings;
}

Result<void> require_loopback(const std::string& address, const MemberSpec* member) {
    if (is_loopback(address)) return {};
    return error(Errc::denied,
                 fmt::format("the gateway cannot listen on {}: it is reachable from other machines, and without TLS "
                             "the gateway cannot authenticate callers",
                             address),
                 fmt::format("raftctl tls init && raftctl tls gateway {} --host HOST; or, on a trusted network, {}",
                             member != nullptr ? member->name : "NAME",
                             member != nullptr ? "set exposure = \"unencrypted\" under [listen] in raftd.toml"
                                               : "pass --exposure unencrypted"));
}

GatewaySettings parse_gateway_settings(const std::string& text, const std::string& path,
                                       std::vector<Problem>& problems) {
    ProblemReport report(text, path, problems);
    const std::optional<toml::table> root = parse_toml(text, path, report);
    GatewaySettings settings;
    if (root) {
        check_format(*root, report);
        std::vector<std::string_view> known{"format", "kafka"};
        for (const GatewayKey& key : gateway_keys()) known.push_back(key.name);
        report.add_unknown_keys(*root, "", known);

        TableReader reader(*root, "", report);
        settings.hosts = read_list(*root, reader, "hosts", is_host_name, "log.example.org");
        settings.origins = read_list(*root, reader, "origins", is_origin, "https://app.example.org");
        for (std::string& origin : settings.origins) origin = canonical_origin(origin).value_or(origin);
        settings.certificate = reader.read_string("certificate", root->contains("key"));
        settings.key = reader.read_string("key", root->contains("certificate"));
        settings.signing_secret_file = reader.read_string("signing_secret_file", false);
        for (std::string* file : {&settings.certificate, &settings.key, &settings.signing_secret_file})
            if (!file->empty()) *file = resolve_relative_to_file(path, *file);

        settings.kafka_partitions = reader.read_number("kafka_partitions", 1, kTopicsPerCommandMax, 1);
        if (const toml::node* flag = root->get("kafka_auto_create_topics")) {
            if (!flag->is_boolean()) reader.report_error("kafka_auto_create_topics", "expected true or false");
            settings.kafka_auto_create_topics = flag->value_or(true);
        }

        settings.broker_id = reader.read_number("broker_id", kStandaloneBrokerIdMin, INT32_MAX, 0);
        if (const toml::node* listeners = root->get("kafka")) read_listeners(*listeners, report, settings);
        read_limits(*root, reader, settings);
    }

    report.sort();
    return settings;
}

Result<GatewaySettings> load_gateway_settings(const std::string& path) {
    return load_file<GatewaySettings>(path, parse_gateway_settings);
}

std::string make_signing_secret_line(const std::string& ca_key) {
    const std::string label(kSigningSecretLabel);
    // A copy of the key with other line endings must yield the same secret.
    std::string input = label + ca_key;
    std::erase(input, '\r');
    return label + hash_token(input) + "\n";
}

std::string find_signing_secret(std::string_view key_file) {
    const size_t label = key_file.find(kSigningSecretLabel);
    if (label == key_file.npos) return {};
    key_file.remove_prefix(label + kSigningSecretLabel.size());
    return std::string(key_file.substr(0, key_file.find_first_of("\r\n")));
}

Result<std::string> read_signing_secret(const std::string& path) {
    constexpr size_t kSecretBytesMin = 32;
    TRY(text, read_text_file(path));

    std::string secret = find_signing_secret(text);
    // The first line of a PEM file is public.
    if (secret.empty() && !text.starts_with("-----")) secret = text.substr(0, text.find_first_of("\r\n"));
    if (secret.size() >= kSecretBytesMin) return secret;
    return error(Errc::bad_input, fmt::format("{} has no signing secret of at least {} bytes", path, kSecretBytesMin),
                 "create one with openssl rand -hex 32, and give the same file to all gateways");
}

}  // namespace raftd::conf
