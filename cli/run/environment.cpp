#include "cli/run/environment.h"

#include <unistd.h>

#include <algorithm>
#include <filesystem>
#include <set>
#include <sstream>

#include "backup/bucket.h"
#include "base/format.h"
#include "base/layout.h"
#include "base/principal.h"
#include "base/uuid.h"
#include "cli/cluster/retention_rules.h"
#include "cli/local/initial_members.h"
#include "cli/local/supervision.h"
#include "conf/gateway.h"
#include "conf/listeners.h"
#include "conf/settings_table.h"
#include "conf/units.h"

namespace raftd::cli {
namespace {

constexpr uint16_t kDefaultPeerPort = 7101, kExternalKafkaPort = 9094;
constexpr size_t kInitialMembersMax = 9;  // the limit on voters
constexpr const char* kExposureHint =
    "set RAFTD_TLS_DIR; or, on a trusted network, set RAFTD_LISTEN_EXPOSURE=unencrypted";

Error variable_error(std::string_view variable, std::string_view problem, std::string hint = {}) {
    return error(Errc::bad_input, fmt::format("{}: {}", variable, problem), std::move(hint));
}

/// Returns the variable for a setting, such as RAFTD_LOGGING_LEVEL for `logging.level`.
std::string variable_for(std::string path) {
    for (char& c : path) c = c == '.' ? '_' : static_cast<char>(std::toupper(c));
    return "RAFTD_" + path;
}

std::vector<std::string> split_variable(const std::string& value) {
    std::vector<std::string> items;
    std::istringstream stream(value);
    for (std::string item; std::getline(stream >> std::ws, item, ',');)
        items.push_back(item.substr(0, item.find_last_not_of(" \n") + 1));
    return items;
}

Result<void> check_dns_label(std::string_view variable, const std::string& name) {
    if (name == "tls") return variable_error(variable, "the name `tls` is reserved for the directory of certificates");
    if (conf::is_valid_name(name) && name.find('.') == std::string::npos) return {};
    return variable_error(variable, fmt::format("`{}` is not a member name; use letters, digits, '_' and '-'", name));
}

/// The text of a settings file with one setting per line, which traces each problem back to a variable.
class GeneratedToml {
public:
    void add(const std::string& variable, std::string_view key, conf::ValueType type, const std::string& value) {
        std::string literal = conf::toml_quote(value);
        const bool is_bare = value == "true" || value == "false" || value.find_first_not_of("0123456789") == value.npos;
        if (type == conf::ValueType::bare && is_bare) literal = value;
        if (type == conf::ValueType::path) literal = conf::toml_quote(std::filesystem::absolute(value).string());
        if (type == conf::ValueType::list) {
            literal = "[";
            for (const std::string& item : split_variable(value)) literal += conf::toml_quote(item) + ", ";
            literal += "]";
        }

        text_ += fmt::format("{} = {}\n", key, literal);
        variables_[fmt::format(":{}:", std::ranges::count(text_, '\n'))] = variable;
    }
    const std::string& text() const { return text_; }
    /// Returns the first of `problems` as an error. A missing key has no line, and is attributed to `fallback`.
    Result<void> check(const std::vector<conf::Problem>& problems, std::string_view fallback) const {
        if (problems.empty()) return {};

        const std::string& location = problems.front().location;  // PATH:LINE:COLUMN
        const size_t end = location.rfind(':'), begin = location.rfind(':', end - 1);
        const auto found = variables_.find(location.substr(begin, end + 1 - begin));
        return variable_error(found == variables_.end() ? fallback : found->second, problems.front().message);
    }

private:
    std::string text_ = std::string(kGeneratedHeader) + "format = 1\n";
    std::map<std::string, std::string> variables_;  // by ":LINE:"
};

class EnvironmentParser {
public:
    explicit EnvironmentParser(Environment environment) : unread_(std::move(environment)) {}

    Result<RunSettings> parse(const std::string& host_name, const std::string& cluster_dir) {
        TRY_VOID(parse_initial_members());
        TRY_VOID(parse_self(host_name));
        TRY_VOID(parse_cluster());
        TRY_VOID(parse_restore());
        TRY_VOID(parse_initial_retention());
        TRY_VOID(choose_bind_host());

        const std::string member_dir = cluster_dir + "/" + settings_.self.name;
        TRY_VOID(parse_node_settings(member_dir));
        TRY_VOID(parse_listeners());
        TRY_VOID(parse_gateway_settings(member_dir));

        for (const auto& [variable, value] : unread_) settings_.warnings.push_back(variable + " is not a setting");
        return std::move(settings_);
    }

private:
    /// Returns the value of `variable`, or `fallback` if it is unset. Each variable can be read once.
    std::string read(const std::string& variable, const std::string& fallback = {}) {
        const auto entry = unread_.extract(variable);
        return entry ? entry.mapped() : fallback;
    }

    /// Returns the member `name` at `address` or, if that is empty, at its default address.
    Result<conf::MemberSpec> make_member(std::string_view variable, const std::string& name, std::string address) {
        if (address.empty())
            address = fmt::format("{}{}{}:{}", name, domain_.empty() ? "" : ".", domain_, kDefaultPeerPort);
        const std::optional<conf::HostPort> peer = conf::parse_host_port(address);
        if (!peer || peer->port > UINT16_MAX - 2 * kClientPortOffset)
            return variable_error(variable, fmt::format("`{}` is not HOST:PORT with a port up to 65335", address));
        return conf::MemberSpec{
            .name = name, .peer = address, .client = conf::default_client_address(*peer), .data = {}};
    }

    Result<void> parse_initial_members() {
        constexpr const char* kVariable = "RAFTD_INITIAL_MEMBERS";
        domain_ = read("RAFTD_DOMAIN");
        if (domain_.starts_with('.') || domain_.ends_with("..") || !conf::parse_host_port("a." + domain_ + ":1"))
            return variable_error("RAFTD_DOMAIN", fmt::format("`{}` is not a domain name", domain_));

        const bool is_set = unread_.contains(kVariable);
        for (const std::string& item : split_variable(read(kVariable))) {
            const size_t equals = item.find('=');
            const std::string name = item.substr(0, equals);
            TRY_VOID(check_dns_label(kVariable, name));
            TRY(member, make_member(kVariable, name, equals == item.npos ? "" : item.substr(equals + 1)));
            TRY_VOID(check_new_member(kVariable, member));
            settings_.initial_members.push_back(std::move(member));
        }

        if (is_set && (settings_.initial_members.empty() || settings_.initial_members.size() > kInitialMembersMax))
            return variable_error(kVariable, fmt::format("expected 1 to {} members", kInitialMembersMax));
        return {};
    }

    /// Checks that `member` can be in one cluster with the initial members that have been parsed.
    Result<void> check_new_member(std::string_view variable, const conf::MemberSpec& member) const {
        std::vector<conf::MemberSpec> all = settings_.initial_members;
        for (const conf::MemberSpec& other : all) {
            std::set<std::string> addresses;
            for (const std::string& address : {other.peer, other.client, member.peer, member.client})
                addresses.insert(conf::canonical_address(address));
            if (other.name == member.name || addresses.size() < 4)
                return variable_error(variable,
                                      fmt::format("{} and {} have the same name or address", other.name, member.name));
        }

        all.push_back(member);
        const Result<void> checked = check_member_addresses(all);
        return checked ? checked : variable_error(variable, checked.error().message);
    }

    /// Determines this member's name and addresses from RAFTD_NAME and RAFTD_ADDRESS, or from their defaults.
    Result<void> parse_self(const std::string& host_name) {
        const std::vector<conf::MemberSpec>& initial = settings_.initial_members;
        const std::string name = read("RAFTD_NAME", initial.empty() ? "n1" : host_name.substr(0, host_name.find('.')));
        TRY_VOID(check_dns_label("RAFTD_NAME", name));

        // The default address is the one in the list of initial members. Without a list and a domain, it is on
        // loopback.
        const auto listed = std::ranges::find(initial, name, &conf::MemberSpec::name);
        std::string fallback = listed != initial.end() ? listed->peer : "";
        if (initial.empty() && domain_.empty()) fallback = conf::format_host_port({"127.0.0.1", kDefaultPeerPort});

        const auto is_local = [](const conf::MemberSpec& member) { return conf::is_loopback(member.peer); };
        const bool lacks_address = fallback.empty() && !unread_.contains("RAFTD_ADDRESS");
        if (lacks_address && !initial.empty() && std::ranges::all_of(initial, is_local))
            return variable_error("RAFTD_NAME", name + " is not in RAFTD_INITIAL_MEMBERS",
                                  fmt::format("set RAFTD_NAME, or name the member as in raftctl run {}; an additional "
                                              "member needs a loopback address in RAFTD_ADDRESS",
                                              initial.front().name));

        TRY(self, make_member("RAFTD_ADDRESS", name, read("RAFTD_ADDRESS", fallback)));
        if (listed == initial.end()) TRY_VOID(check_new_member("RAFTD_ADDRESS", self));
        if (listed != initial.end() && !conf::is_same_address(listed->peer, self.peer))
            return variable_error("RAFTD_ADDRESS", fmt::format("RAFTD_INITIAL_MEMBERS puts {} at {}, not at {}", name,
                                                               listed->peer, self.peer));

        is_alone_ = initial.empty() || (initial.size() == 1 && listed != initial.end());
        peer_ = *conf::parse_host_port(self.peer);
        settings_.self = std::move(self);
        settings_.self.data = name;
        return {};
    }

    /// Parses the cluster's name and ID, and RAFTD_RECOVER. The latter names the survivor, whose data a recovery uses.
    Result<void> parse_cluster() {
        settings_.cluster_name = read("RAFTD_CLUSTER_NAME", "raftd");
        if (!conf::is_valid_name(settings_.cluster_name))
            return variable_error("RAFTD_CLUSTER_NAME", "use up to 63 letters, digits, '.', '_' and '-'");

        const std::string id = read("RAFTD_CLUSTER_ID"), recover = read("RAFTD_RECOVER");
        settings_.cluster_id = parse_uuid(id);
        if (!id.empty() && !settings_.cluster_id)
            return variable_error("RAFTD_CLUSTER_ID", "expected 32 lowercase hex digits", "raftctl status -o json");

        if (recover.empty()) return {};
        const std::string name = recover.substr(0, recover.find(':'));
        const auto old_id = parse_uuid(recover.substr(std::min(name.size() + 1, recover.size())));
        if (!old_id || !conf::is_valid_name(name))
            return variable_error("RAFTD_RECOVER", "expected NAME:OLD_CLUSTER_ID",
                                  "raftctl status on a surviving member prints the value");

        const auto at_default = make_member("RAFTD_RECOVER", name, {});
        const bool is_initial = std::ranges::count(settings_.initial_members, name, &conf::MemberSpec::name) != 0;
        conf::MemberSpec survivor;
        survivor.name = name;
        if (at_default && !is_initial) survivor.peer = at_default->peer;
        settings_.survivor = std::move(survivor);
        // The survivor recovers from the old cluster. Every other member must refuse to run on a volume of that
        // cluster.
        if (name == settings_.self.name)
            settings_.recover_from = old_id;
        else
            settings_.abandoned = old_id;

        if (old_id != settings_.cluster_id) return {};
        return variable_error(
            "RAFTD_RECOVER", "a recovery changes the cluster's ID, which RAFTD_CLUSTER_ID forbids",
            "set RAFTD_CLUSTER_ID on all members to the ID that the new cluster gets: openssl rand -hex 16");
    }

    Result<void> parse_restore() {
        const std::string from = read("RAFTD_RESTORE");
        settings_.restore_from =
            from.empty() || backup::is_bucket_location(from) ? from : std::filesystem::absolute(from).string();
        settings_.restore_to = read("RAFTD_RESTORE_TO");
        settings_.restore_unless_saved = read("RAFTD_RESTORE_UNLESS_SAVED");
        if (!from.empty() || (settings_.restore_to.empty() && settings_.restore_unless_saved.empty())) return {};
        return variable_error(settings_.restore_to.empty() ? "RAFTD_RESTORE_UNLESS_SAVED" : "RAFTD_RESTORE_TO",
                              "RAFTD_RESTORE is not set");
    }

    Result<void> parse_initial_retention() {
        constexpr const char* kVariable = "RAFTD_INITIAL_RETENTION";
        constexpr const char* kHint = "use one or more of these limits: age=7d,bytes=5GiB,records=1000000";
        LimitTexts limits;
        std::map<std::string, std::string*> unset{
            {"age=", &limits.age}, {"bytes=", &limits.bytes}, {"records=", &limits.records}};

        for (const std::string& item : split_variable(read(kVariable))) {
            const std::string prefix = item.substr(0, item.find('=') + 1), value = item.substr(prefix.size());
            const auto limit = unset.extract(prefix);
            if (!limit)
                return variable_error(kVariable, fmt::format("`{}` is an unknown or repeated limit", item), kHint);
            *limit.mapped() = value;

            if (const Result<void> clear = conf::check_age_unit(limits.age); !clear)
                return variable_error(kVariable, clear.error().message, kHint);
            const auto parsed = parse_retention_change(limits);
            if (!parsed || value.empty())
                return variable_error(kVariable, fmt::format("`{}` has an invalid value", item), kHint);
            settings_.initial_retention = {.bytes = parsed->bytes.value_or(0),
                                           .age_ms = parsed->age_ms.value_or(0),
                                           .records = parsed->records.value_or(0)};
        }
        return {};
    }

    Result<void> choose_bind_host() {
        const auto exposure = unread_.find("RAFTD_LISTEN_EXPOSURE");
        is_exposed_ =
            unread_.contains("RAFTD_TLS_DIR") || (exposure != unread_.end() && exposure->second != "loopback");

        const bool is_loopback = conf::is_loopback(settings_.self.peer);
        bind_host_ = peer_.host;
        if (is_exposed_ && (is_alone_ || !is_loopback)) bind_host_ = "::";  // includes IPv4

        if (!is_exposed_ && is_alone_)
            settings_.warnings.push_back(fmt::format(
                "listening only on loopback, which is unreachable from outside a container; {}", kExposureHint));
        return check_exposure("RAFTD_LISTEN_EXPOSURE", settings_.self.peer);
    }

    Result<void> check_exposure(std::string_view variable, const std::string& address) const {
        if (is_exposed_ || address.empty() || conf::is_loopback(address)) return {};
        return variable_error(
            variable,
            fmt::format("cannot listen on {} without TLS, because anyone could read and append records", address),
            kExposureHint);
    }

    std::string bind_address(int port) const {
        return conf::format_host_port({bind_host_, static_cast<uint16_t>(port)});
    }

    /// Returns the domain's wildcard and the initial members' hosts outside it.
    std::string default_tls_members() const {
        const std::string wildcard = domain_.empty() ? "" : "*." + domain_;
        std::set<std::string> names{wildcard};
        for (const conf::MemberSpec& member : is_alone_ ? std::vector{settings_.self} : settings_.initial_members)
            if (const std::string host = conf::parse_host_port(member.peer)->host; !matches_host(wildcard, host))
                names.insert(host);
        names.erase("");
        return fmt::to_string(fmt::join(names, ","));
    }

    void add_node_defaults() {
        // A volume that raftctl init created may still have the certificates of the cluster's own CA.
        std::error_code ec;
        if (const auto tls = unread_.find("RAFTD_TLS_DIR");
            tls != unread_.end() && !exists(std::filesystem::path(tls->second) / "member.pem", ec))
            unread_.try_emplace("RAFTD_TLS_MEMBERS", default_tls_members());

        if (conf::is_wildcard_host(bind_host_)) {
            unread_.try_emplace("RAFTD_LISTEN_PEER", bind_address(peer_.port));
            unread_.try_emplace("RAFTD_LISTEN_CLIENT", bind_address(peer_.port + kClientPortOffset));
        }
    }

    Result<void> parse_node_settings(const std::string& member_dir) {
        add_node_defaults();
        GeneratedToml toml;
        toml.add({}, "cluster", conf::ValueType::text, layout::kClusterFileFromMember);
        toml.add({}, "name", conf::ValueType::text, settings_.self.name);
        toml.add({}, "data_dir", conf::ValueType::text, "data");

        for (const conf::Setting& setting : conf::settings_table()) {
            const std::string path = conf::setting_path(setting), variable = variable_for(path);
            if (!setting.section.empty() && unread_.contains(variable))
                toml.add(variable, path, conf::value_type_of(setting), read(variable));
        }

        std::vector<conf::Problem> problems;
        settings_.node_toml = toml.text();
        settings_.node = conf::parse_node_settings(toml.text(), layout::settings_file(member_dir), problems);
        TRY_VOID(toml.check(problems, "RAFTD_*"));
        TRY_VOID(check_exposure("RAFTD_LISTEN_PEER", settings_.node.listen_peer));
        return check_exposure("RAFTD_LISTEN_CLIENT", settings_.node.listen_client);
    }

    /// Reserves the port of `address` for the listener that `variable` configures.
    Result<void> add_port(std::string_view variable, const std::string& address) {
        const uint16_t port = conf::parse_host_port(address)->port;
        if (ports_.insert(port).second) return check_exposure(variable, address);
        return variable_error(variable, fmt::format("another listener of this member uses port {}", port));
    }

    Result<std::string> parse_listener(const std::string& variable, const std::string& fallback) {
        const std::string value = read(variable, fallback);
        if (value == conf::kListenerOff) return value;

        const std::string any_port = bind_address(0);
        // A bare port replaces the 0 at the end of `any_port`.
        const std::string address =
            value.find(':') == std::string::npos ? any_port.substr(0, any_port.size() - 1) + value : value;
        if (!conf::parse_host_port(address))
            return variable_error(variable, fmt::format("`{}` is not PORT, HOST:PORT or off", value));

        TRY_VOID(add_port(variable, address));
        return address;
    }

    Result<void> parse_listeners() {
        ports_ = {peer_.port, peer_.port + kClientPortOffset};
        TRY(http, parse_listener("RAFTD_HTTP", std::to_string(peer_.port + 2 * kClientPortOffset)));
        TRY(kafka, parse_listener("RAFTD_KAFKA", conf::kListenerOff));
        settings_.self.http = std::move(http);
        settings_.self.kafka = std::move(kafka);

        if (conf::has_gateway(settings_.self)) return {};
        if (!conf::has_kafka_listener(settings_.self) && !unread_.contains("RAFTD_KAFKA_EXTERNAL")) return {};
        return variable_error("RAFTD_HTTP", "cannot be off, because the gateway also serves Kafka clients",
                              "set RAFTD_KAFKA=off and unset RAFTD_KAFKA_EXTERNAL, or unset RAFTD_HTTP");
    }

    Result<void> add_kafka_listeners(GeneratedToml& toml) {
        constexpr const char *kAdvertise = "RAFTD_KAFKA_ADVERTISE", *kExternal = "RAFTD_KAFKA_EXTERNAL";
        const std::optional<conf::HostPort> kafka = conf::parse_host_port(settings_.self.kafka);
        if (!kafka && unread_.contains(kAdvertise)) return variable_error(kAdvertise, "requires RAFTD_KAFKA");
        const bool serves_loopback = kafka && (kafka->host == bind_host_ || conf::is_wildcard_host(kafka->host));
        if (serves_loopback && is_alone_ && peer_.host == "127.0.0.1")
            unread_.try_emplace(kAdvertise, conf::format_host_port({"localhost", kafka->port}));

        if (unread_.contains(kAdvertise))
            toml.add(kAdvertise, "kafka.default.advertise", conf::ValueType::text, read(kAdvertise));

        if (!unread_.contains(kExternal)) return {};
        const std::string prefix = settings_.self.name + "=";
        std::vector<std::string> own = split_variable(read(kExternal));
        std::erase_if(own, [&](const std::string& item) { return !item.starts_with(prefix); });
        if (own.size() != 1) return variable_error(kExternal, fmt::format("expected one entry {}HOST:PORT", prefix));

        toml.add(kExternal, "kafka.external.listen", conf::ValueType::text, bind_address(kExternalKafkaPort));
        toml.add(kExternal, "kafka.external.advertise", conf::ValueType::text, own.front().substr(prefix.size()));
        return add_port(kExternal, bind_address(kExternalKafkaPort));
    }

    Result<void> parse_gateway_settings(const std::string& member_dir) {
        if (unread_.contains("RAFTD_GATEWAY_BROKER_ID"))
            return variable_error("RAFTD_GATEWAY_BROKER_ID", "a member's gateway has the member's ID");

        GeneratedToml toml;
        for (const conf::GatewayKey& key : conf::gateway_keys()) {
            const std::string variable = variable_for(fmt::format("gateway.{}", key.name));
            if (!unread_.contains(variable)) continue;
            toml.add(variable, key.name, key.type, read(variable));
            // This is not an error, because the chart always sets some of these variables.
            if (!conf::has_gateway(settings_.self))
                settings_.warnings.push_back(variable + " has no effect, because RAFTD_HTTP is off");
        }
        TRY_VOID(add_kafka_listeners(toml));

        std::vector<conf::Problem> problems;
        settings_.gateway_toml = toml.text();
        settings_.gateway =
            conf::parse_gateway_settings(toml.text(), layout::gateway_settings_file(member_dir), problems);
        return toml.check(problems, "RAFTD_GATEWAY_CERTIFICATE and RAFTD_GATEWAY_KEY");
    }

    Environment unread_;
    RunSettings settings_;
    std::string domain_, bind_host_;
    conf::HostPort peer_;
    bool is_alone_ = false;    // no other initial member exists
    bool is_exposed_ = false;  // listeners may use addresses other than loopback
    std::set<int> ports_;
};

}  // namespace

Environment read_environment() {
    Environment environment;
    for (char** entry = environ; *entry != nullptr; ++entry) {
        const std::string text = *entry, name = text.substr(0, text.find('='));
        const bool is_service_link = (name + "_").find("_PORT_") != name.npos || name.ends_with("_SERVICE_HOST");
        if (name.starts_with("RAFTD_") && text.size() > name.size() + 1 && !is_service_link)
            environment.emplace(name, text.substr(name.size() + 1));
    }
    return environment;
}

Result<RunSettings> parse_environment(Environment environment, const std::string& host_name,
                                      const std::string& cluster_dir) {
    return EnvironmentParser(std::move(environment)).parse(host_name, cluster_dir);
}

}  // namespace raftd::cli
