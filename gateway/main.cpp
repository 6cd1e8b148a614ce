// raftgate: runs the gateway in the foreground on the real network. It listens on addresses other than
// loopback only with TLS, which lets it authenticate callers.
#include <unistd.h>

#include <cstdio>
#include <filesystem>
#include <optional>

#include "base/format.h"
#include "conf/argument_parser.h"
#include "conf/gateway.h"
#include "conf/http_address.h"
#include "conf/load.h"
#include "conf/units.h"
#include "gateway/credential_reloader.h"
#include "gateway/gateway.h"
#include "gateway/member_files.h"
#include "io/asio/health_probe.h"
#include "io/asio/http_server.h"
#include "io/asio/listen_wait.h"
#include "io/asio/log_file.h"
#include "io/asio/loop.h"
#include "io/asio/process.h"
#include "io/asio/tls.h"
#include "view/errors.h"

namespace raftd::gateway {
namespace {

constexpr Duration kDrainTimeout = seconds(1), kLockCheckInterval = milliseconds(100);

int report_fatal(const Error& cause) {
    std::fprintf(stderr, "raftgate: %s\n", cause.message.c_str());
    if (!cause.hint.empty()) std::fprintf(stderr, "hint: %s\n", cause.hint.c_str());
    return static_cast<int>(view::to_exit_code(cause.code));
}

struct Arguments {
    std::string config, cluster, endpoints, listen, kafka, credentials;
    std::string member_dir;            // the directory of the --config file
    std::string member_name = "NAME";  // the member that --config describes
    std::string tls_dir;               // contains the gateway's certificate; empty without TLS
    std::vector<std::string> hosts;
    std::string settings;
    bool shares_files = false;
    bool is_done = false;      // the help or the version was printed
    bool is_disabled = false;  // the member is configured without a gateway
};

/// Completes `arguments` from the member's raftd.toml and from cluster.toml.
Result<Arguments> apply_member_config(Arguments arguments) {
    TRY(settings, conf::load_node_settings(arguments.config));
    std::error_code ignored;
    const std::filesystem::path member_dir = std::filesystem::absolute(arguments.config, ignored).parent_path();
    arguments.member_dir = member_dir.string();
    arguments.member_name = settings.name;
    arguments.tls_dir = settings.tls.folder.empty() ? arguments.credentials : settings.tls.folder;
    arguments.cluster = (member_dir / settings.cluster).lexically_normal().string();
    if (!arguments.listen.empty() || arguments.shares_files) return arguments;
    TRY(spec, conf::load_cluster_spec(arguments.cluster));
    const conf::MemberSpec* member = conf::find_member(spec, settings.name);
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
    if (arguments.kafka.empty() && conf::has_kafka_listener(*member)) arguments.kafka = member->kafka;
    return arguments;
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
                      "its directory, and exit if that directory is removed");
    parser.add_string("--cluster PATH", arguments.cluster, "a cluster.toml file or its directory");
    parser.add_string("--endpoint ADDRESS", arguments.endpoints, "comma-separated client addresses of members");
    parser.add_string("--listen HOST:PORT", arguments.listen,
                      "address to listen on, which must be a loopback address unless the gateway\n"
                      "has a certificate (gate.pem); port 0 selects a free port");
    parser.add_string("--kafka HOST:PORT", arguments.kafka,
                      "also accept Kafka clients on this address, with the same rules as --listen\n"
                      "(docs/kafka.md); with --config, the default is the member's `kafka` address");
    parser.add_string("--settings FILE", arguments.settings,
                      "limits, allowed hosts and origins, and a certificate (docs/gateway.md);\n"
                      "with --config, the default is gateway.toml next to that file, if it exists");
    parser.add_option("--host NAME", "also accept requests with this Host header; may be repeated",
                      [&](const std::string& host) {
                          arguments.hosts.push_back(host);
                          return true;
                      });
    parser.add_string("--credentials DIR", arguments.credentials,
                      "for a cluster with TLS: a directory created by `raftctl tls gate`. The\ngateway then "
                      "serves HTTPS and requires a certificate or a token");
    parser.add_flag("--share-files", arguments.shares_files,
                    "with --config: let the member's group read the gateway's files, and exit");
    TRY(should_run, parser.parse(argc, argv));
    arguments.is_done = !should_run;
    if (arguments.is_done) return arguments;
    const int source_count = !arguments.config.empty() + !arguments.cluster.empty() + !arguments.endpoints.empty();
    if (source_count != 1)
        return error(Errc::bad_input, "exactly one of --config, --cluster and --endpoint is required",
                     "raftgate --help");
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

/// Returns the path of the token file. All gateways that know the cluster's directory share one file.
std::string tokens_file(const Arguments& arguments) {
    if (arguments.cluster.empty()) return arguments.tls_dir + "/tokens";
    return (cluster_directory(arguments) / "tls/tokens").string();
}

/// Loads the certificate that the gateway presents to members and callers, and sets `requires_auth` if there
/// is a certificate. Returns null for a cluster without TLS. In a cluster with TLS, a missing certificate is
/// an error.
Result<std::shared_ptr<const io::asio::TlsKeys>> load_keys(const Arguments& arguments, bool& requires_auth) {
    requires_auth = !arguments.tls_dir.empty();
    if (!requires_auth) {
        if (arguments.cluster.empty() ||
            ::access((cluster_directory(arguments) / "tls/members-ca.pem").c_str(), F_OK) != 0)
            return std::shared_ptr<const io::asio::TlsKeys>();
        return error(Errc::denied, "the cluster uses TLS, so the gateway needs a certificate of its own",
                     arguments.config.empty() ? "raftctl tls gate NAME --host HOST, then pass --credentials NAME-tls"
                                              : "raftctl tls init");
    }
    auto keys = io::asio::TlsKeys::load(io::asio::gateway_tls_files(arguments.tls_dir));
    if (keys || keys.error().code != Errc::not_found) return keys;
    return wrap_error(keys.error(), Errc::denied, "the gateway needs a certificate of its own: " + keys.error().message,
                      fmt::format("raftctl tls gate {} --host HOST", arguments.member_name));
}

Result<void> check_listen(const Arguments& arguments, std::string_view flag, const std::string& address,
                          bool requires_auth) {
    const size_t colon = address.rfind(':');
    const bool any_port = colon != std::string::npos && address.substr(colon) == ":0";
    if (!any_port && !conf::parse_host_port(address))
        return error(Errc::bad_input, fmt::format("{}: `{}` is not a valid HOST:PORT address", flag, address),
                     fmt::format("{} 127.0.0.1:{}", flag, flag == "--kafka" ? 7351 : 7301));
    if (requires_auth || conf::is_loopback(any_port ? address.substr(0, colon) + ":1" : address)) return {};
    return error(Errc::denied,
                 fmt::format("cannot listen on {}: it is reachable from other machines, and the gateway "
                             "needs its own certificate to authenticate callers",
                             address),
                 fmt::format("raftctl tls init && raftctl tls gate {} --host HOST", arguments.member_name));
}

/// Returns the options for checking the other gateways in `file`, which is read again for each round.
MonitorOptions monitor_options(const Arguments& arguments, const std::string& file) {
    const bool uses_tls = !arguments.tls_dir.empty();
    auto list = [=, directory = cluster_directory(arguments).string()] {
        const auto spec = conf::load_cluster_spec(file);
        if (!spec) return std::vector<view::GatewayView>();
        std::vector<view::GatewayView> gateways = view::list_gateways(*spec, directory, uses_tls);
        for (view::GatewayView& gateway : gateways)
            if (gateway.member == arguments.member_name &&
                conf::find_member(*spec, gateway.member)->http == arguments.listen)
                gateway.set_result({});
        return gateways;
    };
    return {list, [uses_tls](const view::GatewayView& gateway) -> GatewayCheck {
                return [probe = std::make_shared<io::asio::HealthProbe>(gateway.address, uses_tls)] {
                    const std::optional<std::string> failure = probe->poll();
                    return failure ? std::optional(view::GatewayHealth{*failure, probe->alarms()}) : std::nullopt;
                };
            }};
}

std::string cluster_file(const Arguments& arguments) {
    std::error_code ignored;
    return std::filesystem::is_directory(arguments.cluster, ignored) ? arguments.cluster + "/cluster.toml"
                                                                     : arguments.cluster;
}

/// Binds the Kafka port, and adds the address that clients are told to `self`.
Result<kafka::ListenerOptions> bind_kafka(const Arguments& arguments, io::asio::HttpServer& server,
                                          const GatewayOptions& options, pb::GatewayInfo& self) {
    TRY(bound, server.streams().bind(arguments.kafka));
    conf::HostPort address = conf::parse_host_port(arguments.kafka).value_or(*conf::parse_host_port(bound));
    const conf::MemberSpec* member = self.is_standalone() ? nullptr : conf::find_member(*options.spec, self.name());
    if (member != nullptr && member->kafka == arguments.kafka)
        address = view::locate_listener(*member, member->kafka, cluster_directory(arguments).string())->address;
    if (conf::is_wildcard_host(address.host) && arguments.hosts.empty())
        return error(
            Errc::bad_input,
            fmt::format("--kafka {}: Kafka clients must be told a host name at which they can reach the gateway",
                        arguments.kafka),
            "add --host NAME");
    pb::KafkaListener& listener = *self.add_listeners();
    listener.set_name("default");
    listener.set_host(conf::is_wildcard_host(address.host) ? arguments.hosts.front() : address.host);
    listener.set_port(address.port);
    return kafka::ListenerOptions{&server.streams(), {listener.name()}, server.address()};
}

Result<conf::GatewaySettings> load_settings(const Arguments& arguments) {
    if (!arguments.settings.empty()) return conf::load_gateway_settings(arguments.settings);
    if (arguments.member_dir.empty()) return conf::GatewaySettings();
    auto settings = conf::load_gateway_settings(arguments.member_dir + "/gateway.toml");
    if (!settings && settings.error().code == Errc::not_found) return conf::GatewaySettings();
    return settings;
}

io::asio::HttpOptions http_options(const conf::GatewaySettings& settings) {
    const Error plaintext_error = error(Errc::bad_input, "this port requires TLS", "use https:// instead of http://");
    return {.connections_max = static_cast<uint32_t>(settings.connections_max),
            .body_timeout = settings.body_timeout,
            .tls_required_body = format_error_body({400, plaintext_error})};
}

Result<GatewayOptions> make_gateway_options(const Arguments& arguments) {
    GatewayOptions options;
    options.has_background_polls = true;
    TRY(settings, load_settings(arguments));
    if (!settings.signing_secret_file.empty()) TRY_VOID(conf::read_signing_secret(settings.signing_secret_file));
    options.settings = std::move(settings);
    options.settings.has_kafka_listener = !arguments.kafka.empty();
    for (const std::string& host : arguments.hosts) options.settings.hosts.push_back(host);
    options.session.seed = static_cast<uint64_t>(::getpid());
    options.session.starts_at_random_endpoint = arguments.config.empty();
    if (!arguments.cluster.empty()) {
        TRY(spec, conf::load_cluster_spec(cluster_file(arguments)));
        std::vector<std::string>& endpoints = options.session.endpoints;
        // A member's gateway tries that member first, so that reads stay on the machine.
        for (const conf::MemberSpec& member : spec.members)
            endpoints.insert(member.name == arguments.member_name ? endpoints.begin() : endpoints.end(), member.client);
        if (spec.id != ClusterId{}) options.session.cluster = spec.id;
        options.spec = std::move(spec);
        options.monitor = monitor_options(arguments, cluster_file(arguments));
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

Result<void> start_listening(const Arguments& arguments, io::asio::HttpServer& server, GatewayOptions& options) {
    TRY_VOID(server.listen(arguments.listen));
    pb::GatewayInfo& self = options.self.emplace();
    self.set_is_standalone(arguments.config.empty());
    self.set_name(self.is_standalone() ? server.address() : arguments.member_name);
    if (const conf::MemberSpec* member = self.is_standalone() ? nullptr : conf::find_member(*options.spec, self.name()))
        self.set_id(raw(member->id));
    self.set_version(RAFTD_VERSION);
    self.set_url((options.principal ? "https://" : "http://") + server.address());
    if (arguments.kafka.empty()) return {};
    TRY(kafka, bind_kafka(arguments, server, options, self));
    options.kafka = std::move(kafka);
    return {};
}

void log_start(LogSink& log, const pb::GatewayInfo& self) {
    LogLine line(log, LogLevel::info, "started");
    line("version", RAFTD_VERSION)("url", self.url())("pid", ::getpid());
    for (const pb::KafkaListener& listener : self.listeners())
        line("kafka", conf::format_host_port({listener.host(), static_cast<uint16_t>(listener.port())}));
}

/// Serves requests until the gateway is stopped or its member's directory is removed.
void serve(io::asio::Loop& loop, io::asio::HttpServer& http, Gateway& gateway, CredentialReloader& credentials,
           CertificateReloader& certificate, const std::optional<GatewayLock>& lock) {
    io::Clock& clock = loop.world().clock;
    credentials.end_turn(clock.now());
    loop.turn(credentials, Instant{});  // starts connecting to the members
    bool is_listening = true;
    Instant check_lock_at{};
    while (!gateway.is_stopped(clock.now())) {
        if (!http.has_events()) loop.turn(credentials, clock.now() + kFilePollInterval);
        credentials.poll(clock.now());
        certificate.poll(clock.now());
        // The limit lets the checks below run even if requests never stop arriving.
        for (int turns = 0; turns < 16 && http.has_events(); ++turns) {
            credentials.end_turn(clock.now());
            loop.turn(credentials, Instant{});  // sends the output that end_turn() queued
        }
        if (gateway.is_cluster_replaced() && !gateway.is_stopping()) gateway.stop();
        if (lock && clock.now() >= check_lock_at) {
            check_lock_at = clock.now() + kLockCheckInterval;
            if (lock->is_lost() && !gateway.is_stopping()) gateway.stop();
        }
        if (gateway.is_stopping() && std::exchange(is_listening, false)) http.stop_listening();
    }
    gateway.close_producers();
    loop.turn(credentials, Instant{});
    for (const Instant deadline = clock.now() + kDrainTimeout; !http.is_idle() && clock.now() < deadline;)
        loop.turn(credentials, deadline);
}

int run(const Arguments& arguments) {
    io::asio::configure_malloc();
    bool requires_auth = false;
    auto keys = load_keys(arguments, requires_auth);
    if (!keys) return report_fatal(keys.error());
    auto checked = check_listen(arguments, "--listen", arguments.listen, requires_auth);
    if (checked && !arguments.kafka.empty())
        checked = check_listen(arguments, "--kafka", arguments.kafka, requires_auth);
    if (!checked) return report_fatal(checked.error());
    auto options = make_gateway_options(arguments);
    if (!options) return report_fatal(options.error());
    if (auto files = io::asio::raise_descriptor_limit(); !files) return report_fatal(files.error());
    io::asio::LogFileOptions log_options;
    // A gateway that runs as its own user cannot write to the member's directory and logs to the journal.
    log_options.redirect_stderr = !arguments.member_dir.empty() && ::access(arguments.member_dir.c_str(), W_OK) == 0;
    if (log_options.redirect_stderr) log_options.path = arguments.member_dir + "/raftgate.log";
    io::asio::LogFile log(log_options);
    if (const int error_number = log.open_or_use_stderr(); error_number != 0)
        return report_fatal(error(Errc::io, fmt::format("cannot open {}: {}", log_options.path,
                                                        std::generic_category().message(error_number))));
    std::optional<GatewayLock> lock;
    if (!arguments.member_dir.empty()) {
        auto acquired = GatewayLock::acquire(arguments.member_dir);
        if (!acquired) return report_fatal(acquired.error());
        lock.emplace(std::move(*acquired));
    }
    io::asio::LoopOptions loop_options;
    loop_options.signals = loop_options.trims_heap = true;
    loop_options.tls = *keys;
    io::asio::Loop loop(loop_options, log);
    io::asio::HttpServer http(loop, http_options(options->settings));
    CertificateReloader certificate(http, options->settings, log);
    if (auto started = certificate.start(requires_auth); !started) return report_fatal(started.error());
    if (requires_auth) {
        http.set_tls_keys(*keys);
        options->principal = (*keys)->principal();
    }
    // The only other early event is SIGHUP, which the gateway ignores.
    if (!io::asio::wait_for_listen_addresses(
            loop, {arguments.listen, arguments.kafka.empty() ? arguments.listen : arguments.kafka}))
        return 0;
    if (auto listening = start_listening(arguments, http, *options); !listening) return report_fatal(listening.error());
    options->session.seed = loop.world().seed;
    options->log = &log;
    Gateway gateway(loop.world().network, loop.world().clock, http, *options);
    CredentialReloader credentials(
        loop, http, gateway, log, arguments.tls_dir, tokens_file(arguments),
        "raftctl tls gate " + arguments.member_name + (arguments.config.empty() ? " --host HOST" : ""));
    log_start(log, *options->self);
    io::asio::notify_service_manager("READY=1");
    serve(loop, http, gateway, credentials, certificate, lock);
    if (gateway.failure()) return report_fatal(*gateway.failure());
    if (gateway.is_cluster_replaced()) {
        LogLine(log, LogLevel::error, "cluster_replaced")("why",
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
    auto arguments = gateway::parse_arguments(count, args);
    if (!arguments) return gateway::report_fatal(arguments.error());
    if (arguments->is_done || arguments->is_disabled) return 0;
    if (arguments->shares_files) {
        const auto shared = gateway::share_files(arguments->config);
        return shared ? 0 : gateway::report_fatal(shared.error());
    }
    return gateway::run(*arguments);
}
