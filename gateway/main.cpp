// raftgate: the gate in the foreground, over the real network. Beyond loopback it listens only with TLS,
// where it can tell who asks.
#include <sys/stat.h>
#include <unistd.h>

#include <cstdio>
#include <filesystem>
#include <optional>

#include "conf/gateway.h"
#include "conf/http_address.h"
#include "conf/load.h"
#include "conf/units.h"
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

constexpr const char* kUsage =
    "usage: raftgate --config FILE\n"
    "       raftgate --cluster PATH --listen HOST:PORT\n"
    "       raftgate --endpoint HOST:PORT[,HOST:PORT...] --listen HOST:PORT\n"
    "\n"
    "Serves the log over HTTP. `raftctl start` runs it for members with `http` in cluster.toml.\n"
    "\n"
    "  --config FILE        settings (raftd.toml) of the member beside which it runs, as `http` in "
    "cluster.toml says;\n"
    "                       its log is there, too, and it ends once that folder is gone\n"
    "  --cluster PATH       a cluster.toml, or its folder\n"
    "  --endpoint ADDRESS   members to ask, by their client addresses\n"
    "  --listen HOST:PORT   a loopback address, or with gate.pem any; port 0: any free one\n"
    "  --settings FILE      limits, allowed hosts and origins, and a certificate (docs/gateway.md);\n"
    "                       with --config, the default is gateway.toml next to that file, if it exists\n"
    "  --host NAME          also accept requests with this Host header; may be repeated\n"
    "  --credentials DIR    for a cluster with TLS: a directory that `raftctl tls gate` created. The\n"
    "                       gateway then serves HTTPS and requires a certificate or a token\n"
    "  --share-files        with --config: let the member's group read the gateway's files, and exit\n"
    "  --version, --help\n"
    "\n"
    "SIGTERM stops once appends under way are answered, a second one at once.\n";

constexpr Duration kDrainTimeout = seconds(1), kFilePollInterval = seconds(2);

int report_fatal(const Error& cause) {
    std::fprintf(stderr, "raftgate: %s\n", cause.message.c_str());
    if (!cause.hint.empty()) std::fprintf(stderr, "hint: %s\n", cause.hint.c_str());
    return static_cast<int>(view::to_exit_code(cause.code));
}

struct Arguments {
    std::string config, cluster, endpoints, listen, credentials;
    std::string member_dir;            // of the settings
    std::string member_name = "NAME";  // of the member beside which it runs
    std::string tls_dir;               // where its own certificate is, if it has one
    std::vector<std::string> hosts;
    std::string settings;
    bool help = false, version = false, shares_files = false;
    bool is_disabled = false;  // the member isn't to have a gate
};

/// What wasn't given, out of the files of the member.
Result<Arguments> apply_member_config(Arguments arguments) {
    TRY(settings, conf::load_node_settings(arguments.config));
    std::error_code ignored;
    const std::filesystem::path member_dir =
        std::filesystem::absolute(arguments.config, ignored).parent_path();
    arguments.member_dir = member_dir.string();
    arguments.member_name = settings.name;
    arguments.tls_dir = settings.tls.folder.empty() ? arguments.credentials : settings.tls.folder;
    arguments.cluster = (member_dir / settings.cluster).lexically_normal().string();
    if (!arguments.listen.empty() || arguments.shares_files) return arguments;
    TRY(spec, conf::load_cluster_spec(arguments.cluster));
    const conf::MemberSpec* member = conf::find_member(spec, settings.name);
    // The unit of every member wants a gate, and this is no failure of it.
    arguments.is_disabled = member != nullptr && !conf::has_gateway(*member) &&
                            io::asio::notify_service_manager("READY=1\nSTATUS=no `http` in cluster.toml");
    if (arguments.is_disabled) return arguments;
    if (member == nullptr || !conf::has_gateway(*member))
        return error(Errc::bad_input, settings.name + " has no `http` in " + arguments.cluster,
                     "raftctl member set " + settings.name + " --http HOST:PORT");
    arguments.listen = member->http;
    return arguments;
}

Result<Arguments> parse_arguments(std::vector<std::string> args) {
    Arguments arguments;
    for (size_t i = 0; i < args.size(); ++i) {
        std::string name = args[i], value;
        const size_t equals = name.find('=');
        if (equals != std::string::npos) value = name.substr(equals + 1), name.resize(equals);
        if (name == "--help" || name == "-h") arguments.help = true;
        if (name == "--version" || name == "-V") arguments.version = true;
        if (arguments.help || arguments.version) return arguments;
        arguments.shares_files |= name == "--share-files";
        if (name == "--share-files") continue;
        std::string host;
        std::string* target = name == "--cluster"       ? &arguments.cluster
                              : name == "--endpoint"    ? &arguments.endpoints
                              : name == "--listen"      ? &arguments.listen
                              : name == "--settings"    ? &arguments.settings
                              : name == "--host"        ? &host
                              : name == "--credentials" ? &arguments.credentials
                              : name == "--config"      ? &arguments.config
                                                        : nullptr;
        if (target == nullptr) return error(Errc::bad_input, "unknown argument " + name, "raftgate --help");
        if (equals == std::string::npos && i + 1 == args.size())
            return error(Errc::bad_input, name + " needs a value", "raftgate --help");
        *target = equals == std::string::npos ? args[++i] : value;
        if (target == &host) arguments.hosts.push_back(host);
    }
    const int source_count =
        !arguments.config.empty() + !arguments.cluster.empty() + !arguments.endpoints.empty();
    if (source_count != 1)
        return error(Errc::bad_input, "one of --config, --cluster and --endpoint says which cluster it is",
                     "raftgate --help");
    if (!arguments.config.empty()) return apply_member_config(std::move(arguments));
    if (arguments.shares_files)
        return error(Errc::bad_input, "--share-files needs --config", "raftgate --help");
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

/// Where the cluster's folder is known, all gates of it have the same tokens.
std::string tokens_file(const Arguments& arguments) {
    if (arguments.cluster.empty()) return arguments.tls_dir + "/tokens";
    return (cluster_directory(arguments) / "tls/tokens").string();
}

/// Loads the certificate that the gateway presents to members and callers, and sets `guarded` if there is
/// one. Returns null for a cluster without TLS. In a cluster with TLS, a missing certificate is an error.
Result<std::shared_ptr<const io::asio::TlsKeys>> load_keys(const Arguments& arguments, bool& requires_auth) {
    requires_auth = !arguments.tls_dir.empty();
    if (!requires_auth) {
        if (arguments.cluster.empty() ||
            ::access((cluster_directory(arguments) / "tls/members-ca.pem").c_str(), F_OK) != 0)
            return std::shared_ptr<const io::asio::TlsKeys>();
        return error(Errc::denied, "the cluster uses TLS, so the gateway needs a certificate of its own",
                     arguments.config.empty()
                         ? "raftctl tls gate NAME --host HOST, then pass --credentials NAME-tls"
                         : "raftctl tls init");
    }
    auto keys = io::asio::TlsKeys::load(io::asio::gateway_tls_files(arguments.tls_dir));
    if (keys || keys.error().code != Errc::not_found) return keys;
    return wrap_error(keys.error(), Errc::denied,
                      "the gateway needs a certificate of its own: " + keys.error().message,
                      "raftctl tls gate " + arguments.member_name + " --host HOST");
}

Result<void> check_listen(const Arguments& arguments, bool requires_auth) {
    const std::string& address = arguments.listen;
    const size_t colon = address.rfind(':');
    const bool any_port = colon != std::string::npos && address.substr(colon) == ":0";
    if (!any_port && !conf::parse_host_port(address))
        return error(Errc::bad_input, "--listen: `" + address + "` is not HOST:PORT",
                     "--listen 127.0.0.1:7301");
    if (requires_auth || conf::is_loopback(any_port ? address.substr(0, colon) + ":1" : address)) return {};
    return error(Errc::denied,
                 address +
                     " can be reached from other machines, and without a certificate of its own this "
                     "gate can't tell who asks from there",
                 "raftctl tls init && raftctl tls gate " + arguments.member_name + " --host HOST");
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
                gateway.set_result("");
        return gateways;
    };
    return {list, [uses_tls](const view::GatewayView& gateway) -> HealthCheck {
                return [probe = std::make_shared<io::asio::HealthProbe>(gateway.address, uses_tls)] {
                    return probe->poll();
                };
            }};
}

Result<conf::GatewaySettings> load_settings(const Arguments& arguments) {
    if (!arguments.settings.empty()) return conf::load_gateway_settings(arguments.settings);
    if (arguments.member_dir.empty()) return conf::GatewaySettings();
    auto settings = conf::load_gateway_settings(arguments.member_dir + "/gateway.toml");
    if (!settings && settings.error().code == Errc::not_found) return conf::GatewaySettings();
    return settings;
}

io::asio::HttpOptions http_options(const conf::GatewaySettings& settings) {
    const Error plaintext_error =
        error(Errc::bad_input, "this port speaks TLS", "ask for https:// and not http://");
    return {.connections_max = static_cast<uint32_t>(settings.connections_max),
            .unread_bytes_max = MemoryBudget(settings).unread_response_bytes,
            .body_timeout = settings.body_timeout,
            .tls_required_body = format_error_body({400, plaintext_error})};
}

Result<GatewayOptions> make_gateway_options(const Arguments& arguments) {
    GatewayOptions options;
    TRY(settings, load_settings(arguments));
    options.settings = std::move(settings);
    for (const std::string& host : arguments.hosts) options.settings.hosts.push_back(host);
    if (!arguments.cluster.empty()) {
        std::error_code ignored;
        std::filesystem::path file = arguments.cluster;
        if (std::filesystem::is_directory(file, ignored)) file /= "cluster.toml";
        TRY(spec, conf::load_cluster_spec(file.string()));
        for (const conf::MemberSpec& member : spec.members)
            options.session.endpoints.push_back(member.client);
        if (spec.id != ClusterId{}) options.session.cluster = spec.id;
        options.spec = std::move(spec);
        options.monitor = monitor_options(arguments, file.string());
        return options;
    }
    std::string_view rest = arguments.endpoints;
    while (!rest.empty()) {
        const size_t comma = std::min(rest.find(','), rest.size());
        const std::string_view endpoint = rest.substr(0, comma);
        // A member's admin socket would give every caller all permissions, even in a cluster with TLS.
        if (endpoint.starts_with("unix:") || !conf::parse_host_port(endpoint))
            return error(Errc::bad_input, "--endpoint: `" + std::string(endpoint) + "` is not HOST:PORT",
                         "--endpoint 127.0.0.1:7201");
        options.session.endpoints.emplace_back(endpoint);
        rest.remove_prefix(std::min(comma + 1, rest.size()));
    }
    return options;
}

/// Files that others replace while this process runs.
class FileWatcher {
public:
    explicit FileWatcher(std::vector<std::string> paths) : paths_(std::move(paths)) { poll_changed(); }
    /// Since the last call.
    bool poll_changed() {
        std::vector<int64_t> fingerprint;
        for (const std::string& path : paths_) {
            struct stat status {};
            if (::stat(path.c_str(), &status) != 0) status = {};
            for (const int64_t value :
                 {static_cast<int64_t>(status.st_ino), static_cast<int64_t>(status.st_size),
                  static_cast<int64_t>(status.st_ctim.tv_sec), static_cast<int64_t>(status.st_ctim.tv_nsec)})
                fingerprint.push_back(value);
        }
        return std::exchange(fingerprint_, fingerprint) != fingerprint;
    }

private:
    std::vector<std::string> paths_;
    std::vector<int64_t> fingerprint_;
};

/// Presents the certificate that gateway.toml names, and reloads the certificate when its files change.
class CertificateReloader {
public:
    CertificateReloader(io::asio::HttpServer& http, const conf::GatewaySettings& settings, LogSink& log)
        : http_(http), log_(log), chain_(settings.certificate), key_(settings.key), files_({chain_, key_}) {}

    Result<void> start(bool has_authentication) {
        if (chain_.empty()) return {};
        if (has_authentication) return load();
        return error(Errc::bad_input,
                     "cannot present " + chain_ + ": HTTPS needs a cluster with TLS to authenticate callers",
                     "raftctl tls init");
    }

    /// Keeps the previous certificate if the new files are invalid. Logs only the second failure in a row,
    /// because the two files do not match for a moment while they are replaced.
    void poll(Instant now) {
        if (chain_.empty() || now < poll_at_) return;
        poll_at_ = now + kFilePollInterval;
        if (files_.poll_changed())
            failures_ = 0;
        else if (failures_ == 0)
            return;
        const auto loaded = load();
        failures_ = loaded ? 0 : failures_ + 1;
        if (loaded) LogLine(log_, LogLevel::info, "reloaded")("taken", chain_);
        if (failures_ == 2)
            LogLine(log_, LogLevel::error, "reload_failed")("why", loaded.error().message)(
                "hint", loaded.error().hint);
    }

private:
    Result<void> load() {
        TRY(certificate, io::asio::ServerCertificate::load(chain_, key_));
        http_.set_certificate(std::move(certificate));
        return {};
    }

    io::asio::HttpServer& http_;
    LogSink& log_;
    const std::string chain_, key_;
    FileWatcher files_;
    uint32_t failures_ = 0;
    Instant poll_at_{};
};

/// The gate, and before each of its turns a look at who may come in by now.
class CredentialReloader final : public io::Handler {
public:
    CredentialReloader(io::asio::Loop& loop, io::asio::HttpServer& http, Gateway& gateway,
                       io::asio::LogFile& log, const Arguments& arguments, bool requires_auth)
        : loop_(loop),
          http_(http),
          gateway_(gateway),
          log_(log),
          files_(io::asio::gateway_tls_files(arguments.tls_dir)),
          tokens_file_(tokens_file(arguments)),
          reissue_command_("raftctl tls gate " + arguments.member_name +
                           (arguments.config.empty() ? " --host HOST" : "")),
          certificate_watcher_(arguments.tls_dir.empty() ? std::vector<std::string>()
                                                         : std::vector{files_.certificate, files_.key,
                                                                       files_.members_ca, files_.clients_ca}),
          tokens_watcher_({tokens_file_}),
          requires_auth_(requires_auth) {
        if (!requires_auth_) return;
        reload_tokens();
        gateway_.set_signing_secret(load_signing_secret(files_.key, reissue_command_, log_));
    }
    void handle(io::Event& event) override { gateway_.handle(event); }
    void end_turn(Instant now) override {
        poll(now);
        gateway_.end_turn(now);
    }
    /// Also when nothing happens: a revoked token ends what is read by it.
    void poll(Instant now) {
        if (now >= poll_at_) {
            poll_at_ = now + kFilePollInterval;
            if (certificate_watcher_.poll_changed())
                failures_ = 0, reload_certificate();
            else if (failures_ > 0)
                reload_certificate();
            if (tokens_unreadable_) reload_tokens();
        }
        if (requires_auth_ && tokens_watcher_.poll_changed()) tokens_unreadable_ = false, reload_tokens();
    }

private:
    /// What can't be used changes nothing, and is tried again. While files are replaced one by one they don't
    /// fit each other, so it is said only if that is still so at the next look.
    void reload_certificate() {
        auto keys = io::asio::TlsKeys::load(files_);
        if (!keys) {
            if (++failures_ == 2)
                LogLine(log_, LogLevel::error, "reload_failed")("why", keys.error().message)(
                    "hint", keys.error().hint);
            return;
        }
        failures_ = 0;
        gateway_.set_principal((*keys)->principal());
        gateway_.set_signing_secret(load_signing_secret(files_.key, reissue_command_, log_));
        http_.set_tls_keys(*keys);
        loop_.set_tls_keys(std::move(*keys));
        LogLine(log_, LogLevel::info, "reloaded")("taken", "certificate");
    }

    void reload_tokens() {
        auto text = conf::read_text_file(tokens_file_);
        const bool is_missing = !text && text.error().code == Errc::not_found;
        Result<conf::Tokens> tokens = is_missing ? conf::Tokens()
                                      : text     ? conf::parse_tokens(*text)
                                                 : Result<conf::Tokens>(text.error());
        if (!std::exchange(tokens_unreadable_, !tokens) && !tokens)
            LogLine(log_, LogLevel::error, "reload_failed")(
                "why", (text ? tokens_file_ + ": " : "") + tokens.error().message)(
                "hint", "until then nobody new gets in by a token");
        gateway_.set_tokens(std::move(tokens));
    }

    io::asio::Loop& loop_;
    io::asio::HttpServer& http_;
    Gateway& gateway_;
    io::asio::LogFile& log_;
    const io::asio::TlsFiles files_;
    const std::string tokens_file_, reissue_command_;
    FileWatcher certificate_watcher_, tokens_watcher_;
    const bool requires_auth_;        // visitors have to say who they are
    uint32_t failures_ = 0;           // in a row, to use the certificate
    bool tokens_unreadable_ = false;  // the tokens couldn't be read at the last look
    Instant poll_at_{};
};

/// Serves requests until the gateway is stopped or its member's directory is removed.
void serve(io::asio::Loop& loop, io::asio::HttpServer& http, Gateway& gateway,
           CredentialReloader& credentials, CertificateReloader& certificate,
           const std::optional<GatewayLock>& lock) {
    io::Clock& clock = loop.world().clock;
    credentials.end_turn(clock.now());
    loop.turn(credentials, Instant{});  // begins to connect
    bool is_listening = true;
    while (!gateway.is_stopped(clock.now())) {
        if (!http.has_events()) loop.turn(credentials, clock.now() + kFilePollInterval);
        credentials.poll(clock.now());
        certificate.poll(clock.now());
        // The limit lets the checks below run even if requests never stop arriving.
        for (int turns = 0; turns < 16 && http.has_events(); ++turns) {
            credentials.end_turn(clock.now());
            loop.turn(credentials, Instant{});  // sends what that has queued
        }
        if (gateway.is_cluster_replaced() && !gateway.is_stopping()) gateway.stop();
        if (lock && lock->is_lost() && !gateway.is_stopping()) gateway.stop();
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
    if (auto checked = check_listen(arguments, requires_auth); !checked) return report_fatal(checked.error());
    auto options = make_gateway_options(arguments);
    if (!options) return report_fatal(options.error());
    if (auto files = io::asio::raise_descriptor_limit(); !files) return report_fatal(files.error());
    io::asio::LogFileOptions log_options;
    // A gateway that runs as its own user cannot write to the member's directory and logs to the journal.
    log_options.redirect_stderr =
        !arguments.member_dir.empty() && ::access(arguments.member_dir.c_str(), W_OK) == 0;
    if (log_options.redirect_stderr) log_options.path = arguments.member_dir + "/raftgate.log";
    io::asio::LogFile log(log_options);
    if (const int error_number = log.open_or_use_stderr(); error_number != 0)
        return report_fatal(error(Errc::io, "can't open " + log_options.path + ": " +
                                                std::generic_category().message(error_number)));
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
    if (!io::asio::wait_for_listen_addresses(loop, {arguments.listen})) return 0;
    if (auto listening = http.listen(arguments.listen); !listening) return report_fatal(listening.error());
    options->session.seed = loop.world().seed;
    options->log = &log;
    Gateway gateway(loop.world().network, loop.world().clock, http, *options);
    CredentialReloader credentials(loop, http, gateway, log, arguments, requires_auth);
    LogLine(log, LogLevel::info, "started")("version", RAFTD_VERSION)(
        "url", (requires_auth ? "https://" : "http://") + http.address())("pid", ::getpid());
    io::asio::notify_service_manager("READY=1");
    serve(loop, http, gateway, credentials, certificate, lock);
    if (gateway.is_cluster_replaced()) {
        LogLine(log, LogLevel::error, "cluster_replaced")("why", "another cluster answers at its addresses")(
            "hint", "start this gate again, and it serves that one");
        return 1;
    }
    LogLine(log, LogLevel::info, "stopped");
    return 0;
}

}  // namespace
}  // namespace raftd::gateway

int main(int count, char** args) {
    using namespace raftd;
    auto arguments = gateway::parse_arguments({args + 1, args + count});
    if (!arguments) return gateway::report_fatal(arguments.error());
    if (arguments->help) return std::fputs(gateway::kUsage, stdout) < 0;
    if (arguments->version) return std::puts("raftgate " RAFTD_VERSION) < 0;
    if (arguments->is_disabled) return 0;
    if (arguments->shares_files) {
        const auto shared = gateway::share_files(arguments->config);
        return shared ? 0 : gateway::report_fatal(shared.error());
    }
    return gateway::run(*arguments);
}
