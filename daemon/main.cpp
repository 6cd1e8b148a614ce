// raftd: one member in the foreground. Builds the real world and a Node, and runs turns until the node has
// stopped. Never makes a data directory: `raftctl init` and its kin do. Exit codes: lib/base/check.h,
// `raftctl help exit-codes`.
#include <fcntl.h>
#include <unistd.h>

#include <algorithm>
#include <cstdio>
#include <cstdlib>
#include <filesystem>
#include <optional>

#include "base/check.h"
#include "base/printable.h"
#include "conf/argument_parser.h"
#include "conf/load.h"
#include "conf/settings_table.h"
#include "conf/units.h"
#include "daemon/node.h"
#include "daemon/peers/handshake.h"
#include "daemon/state/config_history.h"
#include "io/asio/listen_wait.h"
#include "io/asio/log_file.h"
#include "io/asio/loop.h"
#include "io/asio/process.h"
#include "io/asio/tls.h"
#include "snapshot/state/leveldb_store.h"

namespace raftd {
namespace {

/// Connections above the limit that still reach the node, so that it can tell them why it refuses them.
constexpr uint32_t kOverflowConnections = 64;

struct Arguments {
    std::string config, log_file, log_format, peer, client;
};

/// What the hooks need while the process dies; they get no argument of their own.
struct CrashContext {
    io::asio::LogFile* log = nullptr;
    daemon::Node* node = nullptr;
    std::string member_dir, name;  // of the member
} crash_context;

int print_error(const std::string& message, const std::string& hint, ExitCode code) {
    std::fprintf(stderr, "raftd: %s\n", message.c_str());
    if (!hint.empty()) std::fprintf(stderr, "hint: %s\n", hint.c_str());
    return static_cast<int>(code);
}

/// Returns false if there is nothing to run because the help or the version was printed.
Result<bool> parse_arguments(int argc, char** argv, Arguments& arguments) {
    conf::ArgumentParser parser(
        "raftd", RAFTD_VERSION,
        "usage: raftd --config FILE [--log-file FILE] [--log-format text|json]\n\n"
        "Runs one cluster member in the foreground. To start all local members, use `raftctl start`.\n",
        "SIGTERM shuts down gracefully, and a second SIGTERM exits immediately.\n"
        "SIGHUP reloads the settings and reopens the log file.\n");
    parser.add_string("--config FILE", arguments.config, "the member's settings file (raftd.toml)");
    parser.add_string("--log-file FILE", arguments.log_file,
                      "write the log to FILE (default: standard error)");
    parser.add_string("--log-format FORMAT", arguments.log_format,
                      "text or json (default: from the settings)");
    parser.add_string("--peer HOST:PORT", arguments.peer,
                      "peer address to listen on until the member joins (`raftctl member replace`)");
    parser.add_string("--client HOST:PORT", arguments.client,
                      "client address to listen on until the member joins");
    TRY(should_run, parser.parse(argc, argv));
    if (!should_run) return false;
    if (arguments.config.empty())
        return error(Errc::bad_input, "--config FILE is missing", "raftd --config NODE/raftd.toml");
    if (!arguments.log_format.empty() && arguments.log_format != "text" && arguments.log_format != "json")
        return error(Errc::bad_input, "--log-format is text or json, not " + arguments.log_format);
    for (const std::string* address : {&arguments.peer, &arguments.client})
        if (!address->empty() && !conf::parse_host_port(*address))
            return error(Errc::bad_input, *address + " is not HOST:PORT", "raftd --help");
    if (arguments.peer.empty() != arguments.client.empty())
        return error(Errc::bad_input, "--peer and --client go together", "raftd --help");
    return true;
}

ExitCode exit_code_of(Errc code) {
    switch (code) {
        case Errc::damaged: return ExitCode::damaged;
        case Errc::conflict:
        case Errc::denied:
        case Errc::not_found: return ExitCode::directory_in_use;
        case Errc::too_new: return ExitCode::too_new;
        case Errc::io: return ExitCode::sync_failed;
        default: return ExitCode::usage;
    }
}

/// For an end that names no way of its own, and that another start wouldn't get past.
std::string default_hint(ExitCode code) {
    if (code == ExitCode::damaged)
        return "raftctl member replace NAME --local; if there are no other members: raftctl snapshot restore "
               "FILE DIR makes a new cluster from a backup";
    if (code == ExitCode::sync_failed)
        return "raftctl doctor looks at its disk; if that has lost data: raftctl member replace NAME --local";
    if (code == ExitCode::too_new)
        return "install the version that the other members run, then start this one again";
    return {};
}

/// One line: what another member said may be in it, and each further line would be an order to the manager.
void notify_status(std::string_view status) {
    std::string line = "STATUS=" + std::string(status);
    std::ranges::replace(line, '\n', ' ');
    io::asio::notify_service_manager(line);
}

int report_failure(LogSink& log, std::string_view event, const Error& err) {
    ExitCode code = exit_code_of(err.code);
    const std::string hint =
        substitute_member_name(err.hint.empty() ? default_hint(code) : err.hint, crash_context.name);
    LogLine(log, LogLevel::error, event)("why", err.message)("hint", hint)("exit", static_cast<int>(code));
    notify_status(err.message);
    return static_cast<int>(code);
}

/// A failed check: the events that led here go beside the log; `raftsim --replay` runs them again.
void write_black_box(std::string_view message) {
    if (crash_context.log != nullptr)
        LogLine(*crash_context.log, LogLevel::error, "check_failed")("what", message);
    // What is said there next would wait for a reader that stands still.
    if (!io::asio::is_writable(STDERR_FILENO))
        if (const int null_fd = ::open("/dev/null", O_WRONLY | O_CLOEXEC); null_fd >= 0)
            ::dup2(null_fd, STDERR_FILENO);
    if (crash_context.node == nullptr) return;
    std::vector<std::byte> recording = crash_context.node->black_box();
    std::string path = crash_context.member_dir + "/blackbox-" + std::to_string(::time(nullptr)) + ".bin";
    io::asio::write_file_best_effort(path, as_text(recording));
    if (crash_context.log != nullptr)
        LogLine(*crash_context.log, LogLevel::error, "black_box_written")("path", path);
}

/// May run on the disk thread: says why, and ends the process without running destructors.
[[noreturn]] void exit_on_fatal(ExitCode code, std::string_view reason, std::string_view given_hint) {
    const std::string hint = given_hint.empty()
                                 ? substitute_member_name(default_hint(code), crash_context.name)
                                 : std::string(given_hint);
    if (crash_context.log != nullptr)
        LogLine(*crash_context.log, LogLevel::error, "fatal")("why", reason)("hint", hint)(
            "exit", static_cast<int>(code));
    else
        print_error(format_fatal(reason, given_hint), {}, code);
    notify_status(format_fatal(reason, given_hint));
    ::_exit(static_cast<int>(code));
}

io::asio::LogFileOptions log_options(const Arguments& arguments, const conf::LoggingSettings& settings,
                                     const std::string& dir) {
    io::asio::LogFileOptions options;
    std::string default_path = dir + "/raftd.log";
    // Started by raftctl: standard error is the member's log already, and only its size matters.
    options.redirect_stderr = arguments.log_file.empty() && io::asio::is_stderr_file(default_path);
    options.path = options.redirect_stderr ? default_path : arguments.log_file;
    options.json = (arguments.log_format.empty() ? settings.format : arguments.log_format) == "json";
    options.bytes_max = settings.file_bytes_max;
    io::asio::parse_log_level(settings.level, options.level);
    return options;
}

/// Settings that will fail in an emergency only.
void log_setting_warnings(const conf::NodeSettings& settings, LogSink& log) {
    for (const std::string& warning : conf::find_warnings(settings))
        LogLine(log, LogLevel::warn, "settings_doubtful")("why", warning);
}

std::string join_or_none(const std::vector<std::string>& words) {
    std::string text;
    for (const std::string& word : words) text += (text.empty() ? "" : ",") + word;
    return text.empty() ? "none" : text;
}

/// Nothing when the settings name no folder. Dates are checked only in a running member: a wrong clock after
/// a power cut must not keep a member from starting.
Result<std::shared_ptr<const io::asio::TlsKeys>> load_tls(const conf::NodeSettings& settings,
                                                          bool check_dates) {
    if (settings.tls.folder.empty()) return std::shared_ptr<const io::asio::TlsKeys>();
    TRY(keys, io::asio::TlsKeys::load(io::asio::member_tls_files(settings.tls.folder)));
    TRY_VOID(keys->check_trusted(check_dates));
    return keys;
}

/// The first end among the certificates of the member and of the gate beside it, if that has one: nobody else
/// here would raise an alarm.
int64_t earliest_expiry_s(const io::asio::TlsKeys& keys, const conf::NodeSettings& settings) {
    const auto gateway = io::asio::TlsKeys::load(io::asio::gateway_tls_files(settings.tls.folder));
    return gateway ? std::min(keys.expiry_s(), (*gateway)->expiry_s()) : keys.expiry_s();
}

/// Of its certificate: the gate finds it by itself, and has no alarms either. Empty: there is none.
Error check_gateway_certificate(const conf::NodeSettings& settings) {
    if (settings.tls.folder.empty()) return {};
    const auto gateway = io::asio::TlsKeys::load(io::asio::gateway_tls_files(settings.tls.folder));
    return gateway || gateway.error().code == Errc::not_found ? Error() : gateway.error();
}

/// As the files are now: whether a reload took others.
std::string read_certificates(const conf::NodeSettings& settings) {
    const io::asio::TlsFiles files = io::asio::member_tls_files(settings.tls.folder);
    std::string all;
    for (const std::string& path : {files.certificate, files.members_ca, files.clients_ca})
        if (auto text = conf::read_text_file(path)) all += *text;
    return all;
}

/// The node, and what the process itself does on events.
class Process final : public io::Handler {
public:
    Process(const Arguments& arguments, io::asio::Loop& loop, daemon::Node& node, io::asio::LogFile& log)
        : arguments_(arguments), loop_(loop), node_(node), log_(log) {}
    void handle(io::Event& event) override {
        if (std::holds_alternative<io::Reload>(event.payload)) reload();
        if (std::holds_alternative<io::Stop>(event.payload)) io::asio::notify_service_manager("STOPPING=1");
        node_.handle(event);
    }
    void end_turn(Instant now) override {
        node_.end_turn(now);
        if (now < log_check_at_) return;
        log_check_at_ = now + seconds(1);
        log_.flush_dropped_count();
    }

private:
    /// Settings with an error change nothing, and neither does a certificate that is refused. Neither of the
    /// two holds up the other.
    void reload() {
        log_.reopen();
        const auto new_settings = conf::load_node_settings(arguments_.config);
        const auto renewed = reload_certificates();
        std::vector<std::string> errors;
        for (const Error& err :
             {new_settings ? Error() : new_settings.error(), renewed ? Error() : renewed.error(),
              check_gateway_certificate(node_.settings())}) {
            if (err.message.empty()) continue;
            LogLine(log_, LogLevel::error, "reload_failed")("why", err.message)("hint", err.hint);
            errors.push_back(err.message);
        }
        node_.set_reload_errors(std::move(errors));
        conf::ReloadResult reloaded = new_settings ? node_.reload(*new_settings) : conf::ReloadResult();
        if (renewed && *renewed) reloaded.applied.emplace_back("certificate");
        if (!new_settings && reloaded.applied.empty()) return;
        auto options = log_options(arguments_, node_.settings().logging, crash_context.member_dir);
        log_.configure(options.level, options.json, options.bytes_max);
        LogLine(log_, LogLevel::info, "reloaded")("taken", join_or_none(reloaded.applied))(
            "at_next_start", join_or_none(reloaded.needs_restart));
        log_setting_warnings(node_.settings(), log_);
    }

    /// The folder stays the one that this process began with. A certificate that the others would refuse
    /// isn't taken: the one in use still works. True: one of the files was another one.
    Result<bool> reload_certificates() {
        TRY(tls, load_tls(node_.settings(), true));
        if (tls == nullptr) return false;
        TRY_VOID(node_.set_certificate(tls->principal(), earliest_expiry_s(*tls, node_.settings())));
        loop_.set_tls_keys(std::move(tls));
        const std::string before = std::exchange(certificates_, read_certificates(node_.settings()));
        return certificates_ != before;
    }

    const Arguments& arguments_;
    io::asio::Loop& loop_;
    daemon::Node& node_;
    io::asio::LogFile& log_;
    std::string certificates_ = read_certificates(node_.settings());
    Instant log_check_at_{};
};

/// What `systemctl status` shows.
std::string status_line(const daemon::Node& node) {
    const raft::Core& core = node.core();
    const std::string term = "term " + std::to_string(raw(core.term()));
    if (core.role() == raft::Role::leader) return "leads " + term;
    const auto& members = node.config_history().active().infos;
    const auto leader = members.find(core.leader());
    return leader == members.end() ? "knows no leader in " + term
                                   : "follows " + leader->second.name + " in " + term;
}

int run_until_stopped(const Arguments& arguments, io::asio::Loop& loop, daemon::Node& node,
                      io::asio::LogFile& log, io::asio::DirectoryLock& lock) {
    const auto addresses = node.listen_addresses();
    if (!addresses) return report_failure(log, "start_failed", addresses.error());
    auto early_events = io::asio::wait_for_listen_addresses(loop, *addresses);
    if (!early_events) {
        LogLine(log, LogLevel::info, "stopped")("turns", 0);
        return 0;
    }
    if (auto started = node.start(); !started) return report_failure(log, "start_failed", started.error());
    lock.keep();
    const bool supervised =
        io::asio::notify_service_manager("READY=1\nMAINPID=" + std::to_string(::getpid()));
    Process process(arguments, loop, node, log);
    for (io::Event& event : *early_events) process.handle(event);
    if (!early_events->empty()) {
        process.end_turn(loop.world().clock.now());
        loop.turn(process, Instant{});  // sends the queued messages before the first wait
    }
    // The watchdog hears from the one thread that does all of a member's work, between its turns. A disk that
    // hangs isn't its business: a new process would wait for it, too, and the others go on without this one.
    Instant report_at = supervised ? Instant{} : kNever;
    while (!node.is_stopped()) {
        loop.turn(process, report_at);
        const Instant now = loop.world().clock.now();
        if (now < report_at) continue;
        io::asio::notify_service_manager("WATCHDOG=1\nSTATUS=" + status_line(node));
        report_at = now + seconds(1);
    }
    io::asio::LoopCounters stats = loop.counters();
    LogLine(log, LogLevel::info, "stopped")("turns", stats.turns)("events", stats.events)(
        "recv_calls", stats.recv_calls)("send_calls", stats.send_calls)("write_calls", stats.write_calls)(
        "syncs", stats.syncs)("sync_us_mean", stats.syncs == 0 ? 0 : stats.sync_ns / stats.syncs / 1000)(
        "queue_wakeups", stats.queue_wakeups);
    return 0;
}

/// If there is a cluster.toml beside the settings, the data directory must belong to that cluster. The folder
/// that this was started in doesn't matter; links are followed as the system does.
Result<void> read_cluster_file(const Arguments& arguments, daemon::NodeOptions& options) {
    std::error_code ignored;
    const std::string file =
        (std::filesystem::path(arguments.config).parent_path() / options.settings.cluster).string();
    options.peer = arguments.peer;
    options.client = arguments.client;
    if (!std::filesystem::exists(file, ignored)) return {};
    TRY(spec, conf::load_cluster_spec(file));
    options.cluster_spec = std::move(spec);
    return {};
}

int run(const Arguments& arguments) {
    io::asio::configure_malloc();
    auto settings = conf::load_node_settings(arguments.config);
    if (!settings) return print_error(settings.error().message, settings.error().hint, ExitCode::usage);
    std::error_code ignored;
    crash_context.name = settings->name.empty() ? "NAME" : settings->name;
    crash_context.member_dir = std::filesystem::absolute(arguments.config, ignored).parent_path().string();

    io::asio::LogFile log(log_options(arguments, settings->logging, crash_context.member_dir));
    if (int err = log.open_or_use_stderr(); err != 0)
        return print_error(
            "can't open the log file " + arguments.log_file + ": " + std::generic_category().message(err), {},
            ExitCode::usage);
    crash_context.log = &log;
    set_check_hook(write_black_box);
    set_fatal_hook(exit_on_fatal);
    if (auto files = io::asio::raise_descriptor_limit(); !files)
        return report_failure(log, "start_failed", files.error());

    auto lock = io::asio::DirectoryLock::acquire(settings->data_dir);
    if (!lock) return report_failure(log, "start_failed", lock.error());
    // `raftctl init` or a restore may have been killed before it synced the names of these directories.
    for (const std::string& directory : {settings->data_dir, crash_context.member_dir})
        io::asio::sync_path_to(directory);
    io::asio::PidFile pid_file(crash_context.member_dir + "/raftd.pid");

    io::asio::LoopOptions options;
    options.data_dir = settings->data_dir;
    options.connections_max = settings->limits.connections_max + kOverflowConnections;
    options.signals = options.trims_heap = true;
    auto tls = load_tls(*settings, false);
    if (!tls) return report_failure(log, "start_failed", tls.error());
    options.tls = std::move(*tls);
    options.tls_mismatch_frame = daemon::encode_tls_mismatch(options.tls != nullptr);
    snapshot::LevelDbFactory store(settings->data_dir + "/state");  // jobs of the loop's threads use it
    io::asio::Loop loop(options, log);

    daemon::NodeOptions node_options;
    node_options.settings = *settings;
    if (auto read = read_cluster_file(arguments, node_options); !read)
        return report_failure(log, "start_failed", read.error());
    node_options.version = RAFTD_VERSION;
    node_options.store_factory = &store;
    node_options.pid = static_cast<uint64_t>(::getpid());
    if (options.tls) node_options.principal = options.tls->principal();
    if (options.tls) node_options.certificates_expiry_s = earliest_expiry_s(*options.tls, *settings);
    auto node = daemon::Node::open(loop.world(), node_options);
    if (!node) return report_failure(log, "start_failed", node.error());
    crash_context.node = node->get();
    log_setting_warnings(*settings, log);
    int code = run_until_stopped(arguments, loop, **node, log, *lock);
    crash_context.node = nullptr;
    return code;
}

}  // namespace
}  // namespace raftd

int main(int argc, char** argv) {
    raftd::Arguments arguments;
    const auto should_run = raftd::parse_arguments(argc, argv, arguments);
    if (!should_run)
        return raftd::print_error(should_run.error().message, should_run.error().hint,
                                  raftd::ExitCode::usage);
    const int code = *should_run ? raftd::run(arguments) : 0;
    raftd::crash_context.log = nullptr;
    return code;
}
