// raftgate: runs the gateway in the foreground on the real network. It listens on addresses other than
// loopback only with TLS, which lets it authenticate callers, or if the operator has chosen the unencrypted exposure.
#include <unistd.h>

#include <charconv>
#include <cstdio>
#include <filesystem>
#include <optional>
#include <sstream>

#include "base/format.h"
#include "base/layout.h"
#include "base/os_error.h"
#include "conf/address_file.h"
#include "conf/argument_parser.h"
#include "conf/gateway.h"
#include "conf/listeners.h"
#include "conf/load.h"
#include "conf/tls.h"
#include "conf/units.h"
#include "gateway/credential_reloader.h"
#include "gateway/gateway.h"
#include "gateway/member_files.h"
#include "io/asio/directory.h"
#include "io/asio/http_server.h"
#include "io/asio/listen_wait.h"
#include "io/asio/log_file.h"
#include "io/asio/loop.h"
#include "io/asio/process.h"
#include "io/asio/resources.h"
#include "io/asio/tls.h"
#include "view/errors.h"
#include "view/gateways.h"

namespace raftd::gateway {
namespace {

constexpr Duration kDrainTimeout = seconds(1);

int report_fatal(const Error& cause) {
    std::fprintf(stderr, "raftgate: %s\n", cause.message.c_str());
    const std::string hint = cause.hint.empty() ? std::string(errno_remedy(cause.error_number)) : cause.hint;
    if (!hint.empty()) std::fprintf(stderr, "hint: %s\n", hint.c_str());
    return static_cast<int>(view::to_exit_code(cause.code));
}

struct Arguments {
    std::string config, cluster, endpoints, listen, credentials;
    std::string member_dir;            // the directory of the --config file
    std::string data_dir;              // that member's data directory
    std::string member_name = "NAME";  // the member that --config describes
    std::string tls_dir;               // contains the gateway's certificate; empty without TLS
    AccessList access;                 // who may call the gateway with a certificate from another CA
    std::string clients;
    std::vector<std::string> hosts;
    std::string settings;
    std::vector<std::string> kafka, advertise;  // [NAME=]HOST:PORT
    uint64_t broker_id = 0;
    std::optional<conf::MemberSpec> member;  // set with --config
    std::string exposure;
    std::vector<std::string> users;  // see conf::NodeSettings::listen_users
    bool shares_files = false, logs_to_stderr = false;
    bool is_done = false;      // the help or the version was printed
    bool is_disabled = false;  // the member is configured without a gateway
};

/// Completes `arguments` from the member's raftd.toml and from cluster.toml.
Result<Arguments> apply_member_config(Arguments arguments) {
    TRY(settings, conf::load_node_settings(arguments.config));
    const std::filesystem::path member_dir = conf::resolve_relative_to_file(arguments.config, ".");
    arguments.member_dir = member_dir.string();
    arguments.data_dir = settings.data_dir;
    arguments.member_name = settings.name;
    arguments.tls_dir = settings.tls.dir.empty() ? arguments.credentials : settings.tls.dir;
    TRY(access, conf::parse_access_list(settings.tls));
    arguments.access = std::move(access);
    arguments.cluster = (member_dir / settings.cluster).lexically_normal().string();
    if (arguments.exposure.empty()) arguments.exposure = settings.listen_exposure;
    arguments.users.insert(arguments.users.end(), settings.listen_users.begin(), settings.listen_users.end());
    if (arguments.shares_files) return arguments;

    TRY(spec, conf::load_cluster_spec(arguments.cluster));
    const conf::MemberSpec* member = conf::find_member(spec, settings.name);
    arguments.member = member != nullptr ? *member : conf::MemberSpec();
    arguments.member->name = settings.name;
    if (!arguments.listen.empty()) {  // replaces both addresses in cluster.toml
        arguments.member->http = arguments.listen;
        arguments.member->kafka.clear();
        return arguments;
    }

    // Every member's systemd unit starts the gateway's unit, so a missing `http` is not a failure under
    // systemd.
    arguments.is_disabled = member != nullptr && !conf::has_gateway(*member) &&
                            io::asio::notify_service_manager("READY=1\nSTATUS=no `http` address in cluster.toml");
    if (arguments.is_disabled) return arguments;
    if (member == nullptr || !conf::has_gateway(*member))
        return error(Errc::bad_input,
                     fmt::format("member {} has no `http` address in {}", settings.name, arguments.cluster),
                     fmt::format("raftctl member set {} --http HOST:PORT", settings.name));

    arguments.listen = member->http;
    return arguments;
}

void add_listener_options(conf::ArgumentParser& parser, Arguments& arguments) {
    const auto add_to = [](std::vector<std::string>& values) {
        return [&values](const std::string& value) {
            values.push_back(value);
            return true;
        };
    };

    parser.add_string("--listen HOST:PORT", arguments.listen,
                      "address to listen on, which must be a loopback address unless the gateway\n"
                      "has a certificate (gate.pem) or --exposure; port 0 selects a free port");
    parser.add_option("--kafka ADDRESS",
                      "also accept Kafka clients on [NAME=]HOST:PORT, with the same rules as --listen\n"
                      "(docs/guides/kafka.md); may be repeated. Without a name, this is the listener\n"
                      "`default`, which with --config has the member's `kafka` address",
                      add_to(arguments.kafka));
    parser.add_option("--advertise ADDRESS",
                      "tell the Kafka clients of a listener to connect to [NAME=]HOST:PORT, for\n"
                      "example behind a port mapping; may be repeated",
                      add_to(arguments.advertise));

    const std::string broker_ids = fmt::format("from {} to {}", kStandaloneBrokerIdMin, INT32_MAX);
    parser.add_option(
        "--broker-id N", "without --config: be the Kafka broker N, " + broker_ids,
        [&arguments](const std::string& text) {
            int32_t id = 0;
            const char* end = std::from_chars(text.data(), text.data() + text.size(), id).ptr;
            arguments.broker_id = static_cast<uint64_t>(std::max(id, 0));
            return *end == '\0' && arguments.broker_id >= kStandaloneBrokerIdMin;
        },
        "a number " + broker_ids);

    parser.add_option("--exposure MODE",
                      "`unencrypted` allows any address without TLS, so anyone who can reach it can\n"
                      "read and append records; default: `loopback`, or the setting in raftd.toml",
                      [&arguments](const std::string& mode) {
                          arguments.exposure = mode;
                          return mode == "unencrypted" || mode == "loopback";
                      });
    parser.add_option("--users LIST",
                      "without TLS: also serve these local users on loopback addresses, with all\n"
                      "permissions: comma-separated names or IDs, or `*` for everyone",
                      [&arguments](const std::string& list) {
                          std::istringstream names(list);
                          for (std::string name; std::getline(names, name, ',');) arguments.users.push_back(name);
                          return true;
                      });
    parser.add_option("--host NAME", "also accept requests with this Host header; may be repeated",
                      add_to(arguments.hosts));
}

Result<Arguments> parse_arguments(int argc, char** argv) {
    Arguments arguments;
    conf::ArgumentParser parser(
        "raftgate", RAFTD_VERSION,
        "usage: raftgate --config FILE\n"
        "       raftgate --cluster PATH --listen HOST:PORT\n"
        "       raftgate --endpoint HOST:PORT[,HOST:PORT...] --listen HOST:PORT\n\n"
        "Serves the log over HTTP and, optionally, the Kafka protocol. `raftctl start` runs it for\n"
        "members with `http` in cluster.toml.\n",
        "On SIGTERM, the gateway waits for in-flight appends to complete and then shuts down.\n"
        "A second SIGTERM makes it exit immediately.\n");

    parser.add_string("--config FILE", arguments.config,
                      "serve the member configured by this raftd.toml: listen on its `http` address,\nlog to "
                      "its directory, and exit if that directory is deleted or moved");
    parser.add_string("--cluster PATH", arguments.cluster, "a cluster.toml file or its directory");
    parser.add_string("--endpoint ADDRESS", arguments.endpoints, "comma-separated client addresses of members");
    add_listener_options(parser, arguments);

    parser.add_string("--settings FILE", arguments.settings,
                      "limits, listeners, allowed hosts and origins, and a certificate (docs/guides/gateway.md);\n"
                      "with --config, the default is gateway.toml next to that file, if it exists");
    parser.add_string("--credentials DIR", arguments.credentials,
                      "for a cluster with TLS: a directory created by `raftctl tls gateway`, or with\n"
                      "tls.crt, tls.key and ca.crt. The gateway then serves HTTPS and requires a\n"
                      "certificate or a token");
    parser.add_string("--clients LIST", arguments.clients,
                      "with tls.crt and without --config: accept the client certificates of\n"
                      "NAME=PERMISSIONS,...; default: only tokens");
    parser.add_flag("--log-stderr", arguments.logs_to_stderr, "with --config: log to standard error, not to a file");
    parser.add_flag("--share-files", arguments.shares_files,
                    "with --config: let the member's group read the gateway's files, and exit");

    TRY(should_run, parser.parse(argc, argv));
    arguments.is_done = !should_run;
    if (arguments.is_done) return arguments;

    const int source_count = !arguments.config.empty() + !arguments.cluster.empty() + !arguments.endpoints.empty();
    if (source_count != 1)
        return error(Errc::bad_input, "exactly one of --config, --cluster and --endpoint is required",
                     "raftgate --help");
    if (!arguments.clients.empty() &&
        (!arguments.config.empty() || !io::asio::has_external_certificate(arguments.credentials)))
        return error(Errc::bad_input, "--clients is only for a standalone gateway with a certificate from another CA",
                     "a member's gateway uses `clients` under [tls] in raftd.toml");
    if (const auto added = arguments.access.add(AccessList::Role::client, arguments.clients); !added)
        return error(Errc::bad_input, "--clients: " + added.error().message);

    if (!arguments.config.empty()) return apply_member_config(std::move(arguments));
    if (arguments.shares_files) return error(Errc::bad_input, "--share-files needs --config", "raftgate --help");
    arguments.tls_dir = arguments.credentials;
    if (arguments.listen.empty())
        return error(Errc::bad_input, "--listen is missing", "raftgate --listen 127.0.0.1:7301 ...");
    return arguments;
}

/// Returns the directory of cluster.toml. Requires --config or --cluster.
std::filesystem::path cluster_directory(const Arguments& arguments) {
    std::error_code ignored;
    const std::filesystem::path path = std::filesystem::absolute(arguments.cluster, ignored);
    return std::filesystem::is_directory(path, ignored) ? path : path.parent_path();
}

using Keys = std::shared_ptr<const io::asio::TlsKeys>;

/// Loads a certificate from another CA. A member's gateway updates `arguments.access` from raftd.toml, but an error in
/// that file must not prevent a renewal.
Result<Keys> load_external_keys(Arguments& arguments, io::asio::TlsFiles files, bool checks_dates) {
    if (arguments.member) {
        const auto settings = conf::load_node_settings(arguments.config);
        if (settings) arguments.access = conf::parse_access_list(settings->tls).value();
        return io::asio::TlsKeys::load_member(arguments.tls_dir, arguments.access, checks_dates);
    }

    files.access = arguments.access;
    TRY(keys, io::asio::TlsKeys::load(files));
    TRY_VOID(keys->check_trusted(checks_dates));
    return keys;
}

KeySource make_key_source(const Arguments& arguments) {
    if (arguments.tls_dir.empty()) return {{}, io::asio::FileReloader({}), nullptr};
    const io::asio::TlsFiles files = io::asio::gateway_tls_files(arguments.tls_dir);
    std::vector<std::string> paths = files.paths();

    if (!files.access)
        return {files, io::asio::FileReloader(paths), [files] { return io::asio::TlsKeys::load(files); }};
    // With a certificate from another CA, the access list comes from raftd.toml, so that file is watched too.
    paths.push_back(arguments.config);
    // As in a member, a wrong clock must not prevent the first load.
    return {files, io::asio::FileReloader(paths), [current = arguments, files, is_reload = false]() mutable {
                return load_external_keys(current, files, std::exchange(is_reload, true));
            }};
}

/// Loads the certificate that the gateway presents to members and callers. Returns null for a cluster without TLS. In a
/// cluster with TLS, a missing certificate is an error.
Result<Keys> load_keys(const Arguments& arguments, const KeySource& source) {
    if (arguments.tls_dir.empty()) {
        // Without a certificate, the gateway may run only if the cluster's directory shows no sign of TLS.
        if (arguments.cluster.empty()) return Keys();
        const io::asio::TlsFiles files = io::asio::client_tls_files((cluster_directory(arguments) / "tls").string());
        if (::access(files.members_ca.c_str(), F_OK) != 0) return Keys();
        const char* hint = arguments.config.empty()
                               ? "raftctl tls gateway NAME --host HOST, then pass --credentials NAME-tls"
                               : "raftctl tls init";
        return error(Errc::denied, "the cluster uses TLS, so the gateway needs a certificate of its own",
                     files.access ? "pass --credentials DIR with tls.crt, tls.key and ca.crt" : hint);
    }

    TRY_VOID(io::asio::measure_tls_memory());
    auto keys = source.load();
    if (keys || keys.error().code != Errc::not_found || source.files.access) return keys;
    return wrap_error(keys.error(), Errc::denied, "the gateway needs a certificate of its own: " + keys.error().message,
                      fmt::format("raftctl tls gateway {} --host HOST", arguments.member_name));
}

std::string cluster_file(const Arguments& arguments) {
    std::error_code ignored;
    return std::filesystem::is_directory(arguments.cluster, ignored) ? layout::cluster_file(arguments.cluster)
                                                                     : arguments.cluster;
}

const conf::MemberSpec* member_of(const Arguments& arguments) {
    return arguments.member ? &*arguments.member : nullptr;
}

Result<conf::GatewaySettings> read_settings_file(const Arguments& arguments) {
    if (!arguments.settings.empty()) return conf::load_gateway_settings(arguments.settings);
    if (arguments.member_dir.empty()) return conf::GatewaySettings();
    auto settings = conf::load_gateway_settings(layout::gateway_settings_file(arguments.member_dir));
    if (!settings && settings.error().code == Errc::not_found) return conf::GatewaySettings();
    return settings;
}

/// Splits [NAME=]ADDRESS.
std::pair<std::string, std::string> split_listener(const std::string& text) {
    const size_t equals = text.find('=');
    if (equals == std::string::npos) return {conf::kDefaultListener, text};
    return {text.substr(0, equals), text.substr(equals + 1)};
}

Result<void> check_listen_flag(std::string_view flag, const std::string& address) {
    if (conf::parse_listen_address(address)) return {};
    return error(Errc::bad_input, fmt::format("{}: `{}` is not a valid HOST:PORT address", flag, address),
                 fmt::format("{} 127.0.0.1:{}", flag, flag == "--kafka" ? 7351 : 7301));
}

/// Combines gateway.toml, cluster.toml and the command line, which takes precedence.
Result<conf::GatewaySettings> load_settings(const Arguments& arguments) {
    TRY_VOID(check_listen_flag("--listen", arguments.listen));
    TRY(settings, read_settings_file(arguments));
    for (const std::string& host : arguments.hosts) settings.hosts.push_back(host);
    if (arguments.broker_id != 0) settings.broker_id = arguments.broker_id;

    if (arguments.member && conf::has_kafka_listener(*arguments.member))
        settings.listener(conf::kDefaultListener).listen = arguments.member->kafka;
    for (const std::string& text : arguments.kafka) {
        const auto [name, address] = split_listener(text);
        TRY_VOID(check_listen_flag("--kafka", address));
        settings.listener(name).listen = address;
    }

    for (const std::string& text : arguments.advertise) {
        const auto [name, address] = split_listener(text);
        const Result<conf::HostPort> parsed = conf::parse_advertised_address(address);
        if (!parsed) return error(Errc::bad_input, "--advertise: " + parsed.error().message);
        if (settings.listener(name).listen.empty())
            return error(Errc::bad_input, fmt::format("--advertise: there is no Kafka listener `{}`", name),
                         "add --kafka " + name + "=HOST:PORT");
        settings.listener(name).advertised = *parsed;
    }

    TRY_VOID(conf::resolve_listeners(settings, member_of(arguments)));
    settings.is_exposed = arguments.exposure == "unencrypted";
    return settings;
}

/// Returns all addresses to listen on, or an error if one of them would expose plaintext without permission.
Result<std::vector<std::string>> listen_addresses(const Arguments& arguments, const conf::GatewaySettings& settings) {
    std::vector<std::string> addresses{arguments.listen};
    for (const conf::KafkaListenerSettings& listener : settings.kafka) addresses.push_back(listener.listen);
    if (arguments.tls_dir.empty() && !settings.is_exposed)
        for (const std::string& address : addresses) TRY_VOID(conf::require_loopback(address, member_of(arguments)));
    return addresses;
}

/// Returns who may call the gateway without a credential. The members see only the gateway's own user, so they cannot
/// refuse a stranger who comes through the gateway.
Result<io::asio::AccessRules> load_access(const Arguments& arguments, const conf::GatewaySettings& settings,
                                          const std::vector<std::string>& addresses) {
    if (!arguments.tls_dir.empty()) return io::asio::AccessRules();
    io::asio::AccessRules rules = io::asio::load_access_rules(arguments.users, arguments.config, settings.is_exposed);
    io::asio::admit_owner_of(arguments.data_dir, rules);  // the member's user, who need not own raftd.toml
    TRY_VOID(io::asio::check_enforceable(rules, addresses));
    return rules;
}

void log_unknown_users(const Arguments& arguments, LogSink& log) {
    if (!arguments.tls_dir.empty()) return;
    for (const Error& unknown : io::asio::find_unknown_users(arguments.users, arguments.config))
        LogLine(log, LogLevel::warn, "settings_warning")("message", unknown.message)("hint", unknown.hint);
}

/// Lowers the limits on connections to what the limit on open files allows. Otherwise the quotas would let streams take
/// the last descriptor, and no new connection could be accepted, not even for an error or a health check.
void fit_connection_limits(conf::GatewaySettings& settings, LogSink& log) {
    constexpr uint32_t kReservedDescriptors = 128;  // several connections to each member, listeners and files
    const uint64_t possible = io::asio::fit_to_descriptor_limit(settings.connections_max, kReservedDescriptors);
    if (possible == settings.connections_max) return;

    LogLine(log, LogLevel::warn, "connections_limited")("connections_max", possible)(
        "hint", fmt::format("raise the limit on open files to {}", settings.connections_max + kReservedDescriptors));
    for (uint64_t* limit : {&settings.caller_connections_max, &settings.caller_streams_max})
        *limit = std::max<uint64_t>(*limit * possible / settings.connections_max, 1);
    settings.connections_max = possible;
}

io::asio::HttpOptions http_options(const conf::GatewaySettings& settings, const io::asio::AccessRules& access) {
    const Error plaintext_error = error(Errc::bad_input, "this port requires TLS", "use https:// instead of http://");
    return {.connections_max = static_cast<uint32_t>(settings.connections_max),
            .body_timeout = settings.body_timeout,
            .tls_required_body = format_error_body({400, plaintext_error}),
            .access = access};
}

/// Returns the ID of the member that cluster.toml now places in the gateway's directory, or 0 if there is none.
/// If that file has no ID, uses the member's own record, because a member and its replacement have the same name.
uint64_t load_member_id(const Arguments& arguments) {
    const auto spec = conf::load_cluster_spec(cluster_file(arguments));
    const conf::MemberSpec* member = spec ? conf::find_member(*spec, arguments.member_name) : nullptr;
    std::error_code ignored;
    const bool is_here = member != nullptr && !member->data.empty() &&
                         equivalent(cluster_directory(arguments) / member->data, arguments.member_dir, ignored);
    if (!is_here) return 0;

    const auto recorded = member->id == NodeId{} ? conf::read_addresses(arguments.member_dir) : std::nullopt;
    return raw(recorded ? recorded->id : member->id);
}

/// Returns the client addresses of the members. A member's gateway tries that member first, so that reads stay on the
/// machine.
std::vector<std::string> list_member_endpoints(const Arguments& arguments, const conf::ClusterSpec& spec) {
    // The member's own record is better than cluster.toml, all of whose addresses may be outdated.
    const auto recorded = arguments.member ? conf::read_addresses(arguments.member_dir) : std::nullopt;
    std::vector<std::string> endpoints;
    for (const conf::MemberSpec& member : spec.members)
        endpoints.insert(member.name == arguments.member_name ? endpoints.begin() : endpoints.end(), member.client);
    if (!recorded) return endpoints;

    std::erase(endpoints, recorded->client);
    endpoints.insert(endpoints.begin(), recorded->client);
    return endpoints;
}

/// Loads the gateway's settings, and takes the members' addresses from the cluster file or else from --endpoint.
Result<GatewayOptions> make_gateway_options(const Arguments& arguments) {
    GatewayOptions options;
    options.has_background_polls = true;
    TRY(settings, load_settings(arguments));

    if (!settings.signing_secret_file.empty()) TRY_VOID(conf::read_signing_secret(settings.signing_secret_file));
    if (settings.signing_secret_file.empty() && io::asio::has_external_certificate(arguments.tls_dir))
        return error(Errc::bad_input, "with a certificate from another CA, the gateway needs a signing secret",
                     "create a file with openssl rand -hex 32, and set signing_secret_file to the same secret in the "
                     "gateway.toml of every gateway");

    options.settings = std::move(settings);
    options.session.seed = static_cast<uint64_t>(::getpid());
    options.session.starts_at_random_endpoint = arguments.config.empty();

    if (!arguments.cluster.empty()) {
        TRY(spec, conf::load_cluster_spec(cluster_file(arguments)));
        options.session.endpoints = list_member_endpoints(arguments, spec);
        if (spec.id != ClusterId{}) options.session.cluster = spec.id;
        options.spec = std::move(spec);
        if (arguments.member) options.load_member_id = [arguments] { return load_member_id(arguments); };
        options.load_configured_gateways = [arguments] {
            const auto current = conf::load_cluster_spec(cluster_file(arguments));
            if (!current) return view::ConfiguredGateways();
            return view::list_gateways(*current, cluster_directory(arguments).string(), !arguments.tls_dir.empty());
        };
        return options;
    }

    std::string_view rest = arguments.endpoints;
    while (!rest.empty()) {
        const size_t comma = std::min(rest.find(','), rest.size());
        const std::string_view endpoint = rest.substr(0, comma);
        // A member's admin socket would give every caller all permissions, even in a cluster with TLS.
        if (endpoint.starts_with("unix:") || !conf::parse_host_port(endpoint))
            return error(Errc::bad_input, fmt::format("--endpoint: `{}` is not a valid HOST:PORT address", endpoint),
                         "--endpoint 127.0.0.1:7201");
        options.session.endpoints.emplace_back(endpoint);
        rest.remove_prefix(std::min(comma + 1, rest.size()));
    }
    return options;
}

/// Returns the address at which others reach the HTTP listener, which is bound to `bound`.
conf::HostPort public_http_address(const Arguments& arguments, const conf::GatewaySettings& settings,
                                   const std::string& bound) {
    std::string host = conf::reachable_host(arguments.listen, settings, member_of(arguments));
    if (host.empty() && !settings.kafka.empty()) host = settings.kafka.front().advertised.host;
    if (char name[256] = {}; host.empty() && ::gethostname(name, sizeof name - 1) == 0) host = name;
    return {host, conf::parse_host_port(bound)->port};
}

/// Opens the HTTP port, reserves the Kafka ports, and describes the gateway in `options.self`.
Result<void> start_listening(const Arguments& arguments, io::asio::HttpServer& server, GatewayOptions& options) {
    TRY_VOID(server.listen(arguments.listen));
    conf::GatewaySettings& settings = options.settings;
    const conf::HostPort http = public_http_address(arguments, settings, server.address());
    settings.own_hosts = {http.host};

    pb::GatewayInfo& self = options.self.emplace();
    self.set_is_standalone(!arguments.member);
    self.set_name(arguments.member ? arguments.member->name : conf::format_host_port(http));
    self.set_id(arguments.member ? raw(arguments.member->id) : settings.broker_id);
    if (arguments.member && self.id() == 0) self.set_id(load_member_id(arguments));
    self.set_version(RAFTD_VERSION);
    self.set_url((options.principal ? "https://" : "http://") + conf::format_host_port(http));

    if (settings.kafka.empty()) return {};
    options.kafka = kafka::ListenerOptions{&server.streams(), server.address()};
    for (const auto& [name, listen, advertised] : settings.kafka) {
        TRY(bound, server.streams().bind(listen));
        settings.own_hosts.push_back(advertised.host);
        pb::KafkaListener& listener = *self.add_listeners();
        listener.set_name(name);
        listener.set_host(advertised.host);
        listener.set_port(advertised.port != 0 ? advertised.port : conf::parse_host_port(bound)->port);
    }
    return {};
}

void log_start(LogSink& log, const pb::GatewayInfo& self) {
    if (self.is_standalone() && self.id() == 0 && !self.listeners().empty())
        LogLine(log, LogLevel::warn, "not_a_broker")(
            "message", "without a broker ID, this gateway only refers Kafka clients to the brokers")(
            "hint", "pass --broker-id N, with a unique N of at least 1000000");

    LogLine line(log, LogLevel::info, "started");
    line("version", RAFTD_VERSION)("url", self.url())("pid", ::getpid());
    for (const pb::KafkaListener& listener : self.listeners())
        line(listener.name() == conf::kDefaultListener ? "kafka" : "kafka." + listener.name(),
             view::format_address(listener));
}

/// Serves requests until the gateway is stopped.
void serve(io::asio::Loop& loop, io::asio::HttpServer& http, Gateway& gateway, CredentialReloader& credentials,
           CertificateReloader& certificate) {
    io::Clock& clock = loop.world().clock;
    credentials.end_turn(clock.now());
    loop.turn(credentials, Instant{});  // starts connecting to the members

    bool is_listening = true;
    Instant notify_at{};

    while (!gateway.is_stopped(clock.now())) {
        if (clock.now() >= notify_at) {
            io::asio::notify_service_manager("WATCHDOG=1");
            notify_at = clock.now() + seconds(1);
        }

        if (!http.has_events()) loop.turn(credentials, clock.now() + io::asio::kFilePollInterval);
        credentials.poll(clock.now());
        certificate.poll(clock.now());

        // The limit lets the checks below run even if requests never stop arriving.
        for (int turns = 0; turns < 16 && http.has_events(); ++turns) {
            credentials.end_turn(clock.now());
            loop.turn(credentials, Instant{});  // sends the output that end_turn() queued
        }

        if (gateway.is_cluster_replaced() && !gateway.is_stopping()) gateway.stop();
        if (gateway.is_stopping() && is_listening) {
            is_listening = false;
            http.streams().stop_listening();
        }
    }

    // Send the requests that close the producers, and give the remaining responses a short time to leave.
    gateway.close_producers();
    loop.turn(credentials, Instant{});
    for (const Instant deadline = clock.now() + kDrainTimeout; !http.streams().is_idle() && clock.now() < deadline;)
        loop.turn(credentials, deadline);
}

using Directories = std::vector<std::shared_ptr<const io::asio::Directory>>;

/// Opens the member's directory and, if it exists, its data directory. Returns none for a standalone gateway.
Result<Directories> open_member_dirs(const Arguments& arguments) {
    if (arguments.member_dir.empty()) return Directories();
    TRY(member_dir, io::asio::Directory::open(arguments.member_dir));
    Directories directories{member_dir};
    if (const auto data_dir = io::asio::Directory::open(arguments.data_dir)) directories.push_back(*data_dir);
    return directories;
}

io::asio::LogFileOptions gateway_log_options(const Arguments& arguments, const Directories& directories) {
    io::asio::LogFileOptions options;
    // A gateway that runs as its own user cannot write to the member's directory and logs to the journal.
    options.redirect_stderr =
        !arguments.logs_to_stderr && !directories.empty() && ::access(arguments.member_dir.c_str(), W_OK) == 0;
    if (!options.redirect_stderr) return options;
    options.path = layout::join(arguments.member_dir, layout::kGatewayLogFile);
    options.member_dir = directories.front();
    return options;
}

/// Exits without draining, as the member does, so that the ports are free for a successor.
void exit_without_directory(LogSink& log, const Error& cause) {
    const int code = static_cast<int>(view::to_exit_code(cause.code));
    LogLine(log, LogLevel::error, "fatal")("message", cause.message)(
        "hint", "raftctl start starts the gateway together with its member")("exit", code);
    ::_exit(code);
}

int run(const Arguments& arguments, const Directories& directories) {
    io::asio::configure_malloc();
    const bool requires_auth = !arguments.tls_dir.empty();
    KeySource source = make_key_source(arguments);
    auto keys = load_keys(arguments, source);
    if (!keys) return report_fatal(keys.error());
    auto options = make_gateway_options(arguments);
    if (!options) return report_fatal(options.error());
    const auto addresses = listen_addresses(arguments, options->settings);
    if (!addresses) return report_fatal(addresses.error());
    const auto access = load_access(arguments, options->settings, *addresses);
    if (!access) return report_fatal(access.error());
    if (auto files = io::asio::raise_descriptor_limit(); !files) return report_fatal(files.error());

    const io::asio::LogFileOptions log_options = gateway_log_options(arguments, directories);
    io::asio::LogFile log(log_options);
    if (const int error_number = log.open_or_use_stderr(); error_number != 0)
        return report_fatal(os_error(Errc::io, "cannot open " + log_options.path, error_number));

    std::optional<io::asio::DirectoryWatch> watch;
    if (!directories.empty()) {
        if (auto locked = io::asio::lock_for_gateway(*directories.front()); !locked)
            return report_fatal(locked.error());
        watch.emplace(directories, [&log](const Error& cause) { exit_without_directory(log, cause); });
    }

    io::asio::LoopOptions loop_options;
    loop_options.signals = loop_options.trims_heap = true;
    loop_options.tls = *keys;
    loop_options.access = *access;
    io::asio::Loop loop(loop_options, log);
    fit_connection_limits(options->settings, log);
    log_unknown_users(arguments, log);
    io::asio::HttpServer http(loop, http_options(options->settings, *access));
    CertificateReloader certificate(http, options->settings, log);
    if (auto started = certificate.start(requires_auth); !started) return report_fatal(started.error());
    if (requires_auth) {
        http.streams().set_tls_keys(*keys);
        options->principal = (*keys)->principal();
    }

    // The only other early event is SIGHUP, which the gateway ignores.
    if (!io::asio::wait_for_listen_addresses(loop, *addresses)) return 0;
    if (auto listening = start_listening(arguments, http, *options); !listening) return report_fatal(listening.error());

    options->session.seed = loop.world().seed;
    options->log = &log;
    Gateway gateway(loop.world().network, loop.world().clock, http, *options);
    http.streams().set_revocation_check([&gateway](uint64_t key_id) { return gateway.is_revoked(key_id); });
    CredentialReloader credentials(
        loop, http, gateway, log, std::move(source),
        "raftctl tls gateway " + arguments.member_name + (arguments.config.empty() ? " --host HOST" : ""));
    if (auto loaded = credentials.load_secret(); !loaded) return report_fatal(loaded.error());
    log_start(log, *options->self);
    io::asio::notify_service_manager("READY=1");

    serve(loop, http, gateway, credentials, certificate);

    if (gateway.failure()) return report_fatal(*gateway.failure());
    if (gateway.is_cluster_replaced()) {
        LogLine(log, LogLevel::error, "cluster_replaced")("message",
                                                          "the member addresses now belong to a different cluster")(
            "hint", "restart the gateway to serve the new cluster");
        return 1;
    }
    LogLine(log, LogLevel::info, "stopped");
    return 0;
}

}  // namespace
}  // namespace raftd::gateway

int main(int count, char** args) {
    using namespace raftd;
    io::asio::handle_resource_limits(gateway::report_fatal);
    auto arguments = gateway::parse_arguments(count, args);
    if (!arguments) return gateway::report_fatal(arguments.error());
    if (arguments->is_done || arguments->is_disabled) return 0;

    if (arguments->shares_files) {
        const auto shared = gateway::share_files(arguments->config);
        return shared ? 0 : gateway::report_fatal(shared.error());
    }

    const auto directories = gateway::open_member_dirs(*arguments);
    return directories ? gateway::run(*arguments, *directories) : gateway::report_fatal(directories.error());
}
