// The raftd executable, which runs one member in the foreground. Sets up the Asio event loop and a Node, and
// runs turns until the node stops. raftd never creates a data directory; raftctl commands such as `init` do.
// The exit codes are listed in lib/base/check.h and `raftctl help exit-codes`.
#include <fcntl.h>
#include <fmt/ranges.h>
#include <sys/file.h>
#include <unistd.h>

#include <algorithm>
#include <cstdio>
#include <cstdlib>
#include <filesystem>
#include <optional>

#include "base/check.h"
#include "base/format.h"
#include "base/layout.h"
#include "base/os_error.h"
#include "base/printable.h"
#include "conf/address_file.h"
#include "conf/argument_parser.h"
#include "conf/config_index.h"
#include "conf/load.h"
#include "conf/settings_table.h"
#include "conf/units.h"
#include "daemon/bootstrap/member_keys.h"
#include "daemon/config_history.h"
#include "daemon/node.h"
#include "daemon/peers/handshake.h"
#include "io/asio/directory.h"
#include "io/asio/file_watcher.h"
#include "io/asio/files.h"
#include "io/asio/listen_wait.h"
#include "io/asio/log_file.h"
#include "io/asio/loop.h"
#include "io/asio/process.h"
#include "io/asio/resources.h"
#include "io/asio/tls.h"
#include "snapshot/leveldb_store.h"

namespace raftd {
namespace {

/// Extra connections accepted above the limit, so that the node can reject them with an error message.
constexpr uint32_t kOverflowConnections = 64;

struct Arguments {
    std::string config, log_file, log_format, peer, client;
    bool accepts_joins = false;
};

/// Global state for the check and fatal hooks, which take no context argument.
struct CrashContext {
    io::asio::LogFile* log = nullptr;
    daemon::Node* node = nullptr;
    std::shared_ptr<const io::asio::Directory> member_dir;
    std::string name = "NAME";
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
        "On SIGTERM, the member shuts down gracefully. A second SIGTERM makes it exit immediately.\n"
        "On SIGHUP, the member reloads its settings and reopens its log file.\n"
        "Changed certificates are reloaded without a signal.\n");
    parser.add_string("--config FILE", arguments.config, "the member's settings file (raftd.toml)");
    parser.add_string("--log-file FILE", arguments.log_file, "write the log to FILE (default: standard error)");
    parser.add_string("--log-format FORMAT", arguments.log_format, "text or json (default: from the settings)");
    parser.add_string("--peer HOST:PORT", arguments.peer,
                      "peer address to listen on until the member joins the cluster (`raftctl member replace`)");
    parser.add_string("--client HOST:PORT", arguments.client,
                      "client address to listen on until the member joins the cluster");
    parser.add_flag("--accept-joins", arguments.accepts_joins,
                    "let members with blank volumes join or replace others (`raftctl run`)");

    TRY(should_run, parser.parse(argc, argv));
    if (!should_run) return false;

    if (arguments.config.empty())
        return error(Errc::bad_input, "--config FILE is required", "raftd --config MEMBER/raftd.toml");
    if (!arguments.log_format.empty() && arguments.log_format != "text" && arguments.log_format != "json")
        return error(Errc::bad_input,
                     fmt::format("invalid --log-format {}: expected text or json", arguments.log_format));
    for (const std::string* address : {&arguments.peer, &arguments.client})
        if (!address->empty() && !conf::parse_host_port(*address))
            return error(Errc::bad_input, fmt::format("invalid address {}: expected HOST:PORT", *address),
                         "raftd --help");
    if (arguments.peer.empty() != arguments.client.empty())
        return error(Errc::bad_input, "--peer and --client must be used together", "raftd --help");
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

/// Returns the hint for a failure that has no hint of its own and that a restart would not fix.
std::string default_hint(ExitCode code) {
    if (code == ExitCode::damaged)
        return "raftctl member replace NAME --local; if there are no other members, create a new cluster "
               "from a backup: raftctl snapshot restore FILE DIR";
    if (code == ExitCode::sync_failed)
        return "check the disk with raftctl doctor; if the disk has lost data, run: raftctl member replace "
               "NAME --local";
    if (code == ExitCode::too_new) return "install the version that the other members run, then restart this member";
    return {};
}

/// Sends `status` to the service manager. Newlines are removed because the text may come from another member,
/// and the service manager would interpret each additional line as a command.
void notify_status(std::string_view status) {
    std::string line = "STATUS=" + std::string(status);
    std::ranges::replace(line, '\n', ' ');
    io::asio::notify_service_manager(line);
}

int report_failure(LogSink& log, std::string_view event, const Error& err) {
    ExitCode code = exit_code_of(err.code);
    std::string hint = err.hint.empty() ? member_remedy(err.error_number) : err.hint;
    // Hints say NAME where the member's name belongs.
    hint = substitute_member_name(hint.empty() ? default_hint(code) : hint, crash_context.name);
    LogLine(log, LogLevel::error, event)("message", err.message)("hint", hint)("exit", static_cast<int>(code));
    notify_status(err.message);
    return static_cast<int>(code);
}

/// Handles a failed check by writing the black box to the member's directory for `raftsim --replay`.
void write_black_box(std::string_view message) {
    if (crash_context.log != nullptr) LogLine(*crash_context.log, LogLevel::error, "check_failed")("message", message);

    // Redirect standard error if its reader has stalled, because the next write would block.
    if (!io::asio::is_writable(STDERR_FILENO))
        if (const int null_fd = ::open("/dev/null", O_WRONLY | O_CLOEXEC); null_fd >= 0) ::dup2(null_fd, STDERR_FILENO);

    // There is nothing to record before the node has been opened.
    if (crash_context.node == nullptr) return;
    std::vector<std::byte> recording = crash_context.node->black_box();
    std::string path = fmt::format("{}/blackbox-{}.bin", crash_context.member_dir->path(), ::time(nullptr));
    io::asio::write_file_best_effort(crash_context.member_dir->locate(path), as_text(recording));
    if (crash_context.log != nullptr) LogLine(*crash_context.log, LogLevel::error, "black_box_written")("path", path);
}

/// Logs the reason and exits without running destructors. May be called on the disk thread.
[[noreturn]] void exit_on_fatal(ExitCode code, std::string_view reason, std::string_view given_hint) {
    const std::string hint =
        substitute_member_name(given_hint.empty() ? default_hint(code) : std::string(given_hint), crash_context.name);
    if (crash_context.log != nullptr)
        LogLine(*crash_context.log, LogLevel::error, "fatal")("message", reason)("hint", hint)("exit",
                                                                                               static_cast<int>(code));
    else
        print_error(format_fatal(reason, given_hint.empty() ? given_hint : hint), {}, code);

    notify_status(format_fatal(reason, given_hint.empty() ? given_hint : hint));
    ::_exit(static_cast<int>(code));
}

/// Exits as in a crash. A graceful shutdown would need the directory, and would keep the ports from its successor.
void exit_without_directory(const Error& cause) {
    fatal(ExitCode::directory_in_use, cause.message,
          "if its disk was unmounted, mount it, or if its data was moved, move it back; then run raftctl start NAME, "
          "which also rebuilds a deleted state/ or keys/; if the whole cluster was moved, run raftctl start at its "
          "new location; if only this member has lost its data, run: raftctl member replace NAME --local");
}

io::asio::LogFileOptions log_options(const Arguments& arguments, const conf::LoggingSettings& settings) {
    io::asio::LogFileOptions options;
    options.member_dir = crash_context.member_dir;
    std::string default_path = layout::join(options.member_dir->path(), layout::kDaemonLogFile);

    // When raftctl starts the member, standard error is already the log file and only needs rotation.
    options.redirect_stderr = arguments.log_file.empty() && io::asio::is_stderr_file(default_path);
    options.path = options.redirect_stderr ? default_path : arguments.log_file;

    options.json = (arguments.log_format.empty() ? settings.format : arguments.log_format) == "json";
    options.bytes_max = settings.file_bytes_max;
    io::asio::parse_log_level(settings.level, options.level);
    return options;
}

/// Warns about settings that are valid but would cause problems during a failure.
void log_setting_warnings(const conf::NodeSettings& settings, LogSink& log) {
    for (const std::string& warning : conf::find_warnings(settings))
        LogLine(log, LogLevel::warn, "settings_warning")("message", warning);
}

std::string join_or_none(const std::vector<std::string>& words) {
    return words.empty() ? "none" : fmt::to_string(fmt::join(words, ","));
}

/// Returns the validity of the local gateway's own certificate, which is unlimited if there is none. The gateway
/// reloads that certificate itself, but cannot raise an alarm.
Result<io::asio::Validity> load_gateway_validity(const conf::NodeSettings& settings) {
    const io::asio::TlsFiles files = io::asio::gateway_tls_files(settings.tls.dir);
    if (files.access) return io::asio::Validity();  // the gateway uses the member's certificate
    const auto gateway = io::asio::TlsKeys::load(files);
    if (gateway) return (*gateway)->validity();
    if (gateway.error().code == Errc::not_found) return io::asio::Validity();
    return gateway.error();
}

io::asio::Validity earliest_validity(const io::asio::TlsKeys& keys, const Result<io::asio::Validity>& gateway) {
    io::asio::Validity validity = keys.validity();
    if (gateway) validity.merge(*gateway);
    return validity;
}

/// The keys that are in use, and the files from which they are reloaded.
struct Credentials {
    std::shared_ptr<const io::asio::TlsKeys> keys;  // null without TLS
    io::asio::FileReloader files;
};

Result<Credentials> load_credentials(const conf::NodeSettings& settings) {
    if (settings.tls.dir.empty()) return Credentials{nullptr, io::asio::FileReloader({})};
    TRY_VOID(io::asio::measure_tls_memory());

    // The reloader is created before the keys are loaded, so that it notices a change in between.
    std::vector<std::string> paths = io::asio::member_tls_files(settings.tls.dir).paths();
    for (const std::string& path : io::asio::gateway_tls_files(settings.tls.dir).paths()) paths.push_back(path);
    io::asio::FileReloader files(std::move(paths));
    TRY(keys, daemon::load_member_keys(settings, false));
    return Credentials{std::move(keys), std::move(files)};
}

/// Loads the keys with which this member stops the members of the clusters that a recovery has replaced. Unusable files
/// cause only a warning, because they must not keep the new cluster from starting.
io::asio::ReplacedKeys load_replaced_keys(const std::string& tls_dir, ClusterId own_cluster, LogSink& log) {
    io::asio::ReplacedKeys replaced;
    std::error_code ec;
    for (const auto& entry : std::filesystem::directory_iterator(tls_dir + "/" + layout::kReplacedTlsDir, ec)) {
        const std::optional<ClusterId> cluster = parse_uuid(entry.path().filename().string());
        if (!cluster || *cluster == own_cluster) continue;

        if (auto keys = io::asio::TlsKeys::load_replaced(entry.path(), *cluster))
            replaced.push_back(std::move(*keys));
        else
            LogLine(log, LogLevel::warn, "settings_warning")(
                "message", "cannot stop the members of a replaced cluster: " + keys.error().message);
    }
    return replaced;
}

/// Forwards events to the node, and handles reloads and service manager notifications.
class Process final : public io::Handler {
public:
    Process(const Arguments& arguments, io::asio::Loop& loop, daemon::Node& node, io::asio::LogFile& log,
            io::asio::DirectoryWatch& watch, Credentials credentials)
        : arguments_(arguments),
          loop_(loop),
          node_(node),
          log_(log),
          watch_(watch),
          credentials_(std::move(credentials)) {}
    void handle(io::Event& event) override {
        if (std::holds_alternative<io::Reload>(event.payload)) reload();
        if (std::holds_alternative<io::Stop>(event.payload)) io::asio::notify_service_manager("STOPPING=1");
        node_.handle(event);
    }
    void end_turn(Instant now) override {
        node_.end_turn(now);

        // A log that has dropped lines reports their number even if no further line is written.
        if (now < log_check_at_) return;
        log_check_at_ = now + seconds(1);
        log_.flush_dropped_count();
    }
    /// Reloads the certificates if their files have changed. Returns when to call this function again.
    Instant poll_certificates(Instant now) {
        if (credentials_.keys == nullptr) return kNever;

        std::vector<std::string> applied;
        if (const auto failure = credentials_.files.poll(now, [&] { return reload_certificates(applied); }))
            set_error(certificate_error_, *failure);
        if (!applied.empty()) log_reloaded({applied, {}});
        return credentials_.files.poll_at();
    }

private:
    /// Reloads the settings and the certificates independently. Whichever is invalid keeps its old value.
    void reload() {
        watch_.check();
        log_.reopen();

        const auto new_settings = conf::load_node_settings(arguments_.config);
        set_error(settings_error_, new_settings ? Error() : new_settings.error());
        conf::ReloadResult reloaded = new_settings ? node_.reload(*new_settings) : conf::ReloadResult();

        const auto renewed = credentials_.files.load_now([&] { return reload_certificates(reloaded.applied); });
        if (!renewed) set_error(certificate_error_, renewed.error());

        // If the settings are invalid and the certificate is unchanged, nothing was reloaded.
        if (!new_settings && reloaded.applied.empty()) return;
        auto options = log_options(arguments_, node_.settings().logging);
        log_.configure(options.level, options.json, options.bytes_max);
        log_reloaded(reloaded);
        log_setting_warnings(node_.settings(), log_);
    }

    /// Reloads the certificates from the directory configured at startup, and extends `applied` if they have changed.
    /// Fails and keeps the current certificate if the other members would reject the new certificate.
    Result<void> reload_certificates(std::vector<std::string>& applied) {
        watch_.check();
        TRY(keys, daemon::load_member_keys(node_.settings(), true));
        if (keys == nullptr) return {};

        // The node checks the identity in the new certificate before any connection uses it.
        const Result<io::asio::Validity> gateway = load_gateway_validity(node_.settings());
        const io::asio::Validity validity = earliest_validity(*keys, gateway);
        TRY_VOID(node_.set_certificate(keys->principal(), validity.expiry_s, validity.warning_s));
        if (!keys->has_same_certificate(*credentials_.keys) || !keys->has_same_trust(*credentials_.keys))
            applied.emplace_back("certificate");
        loop_.set_tls_keys(credentials_.keys = keys);

        // A bad certificate of the gateway is reported, but does not hold back the member's own.
        if (!gateway) return gateway.error();
        set_error(certificate_error_, {});
        return {};
    }

    /// Stores the outcome of a reload in `slot` and updates the alarms. An empty `failure` means success.
    void set_error(std::string& slot, const Error& failure) {
        slot = failure.message;
        if (!slot.empty()) LogLine(log_, LogLevel::error, "reload_failed")("message", slot)("hint", failure.hint);
        std::vector<std::string> errors{settings_error_, certificate_error_};
        std::erase(errors, "");
        node_.set_reload_errors(std::move(errors));
    }

    void log_reloaded(const conf::ReloadResult& reloaded) {
        LogLine(log_, LogLevel::info, "reloaded")("applied", join_or_none(reloaded.applied))(
            "at_next_start", join_or_none(reloaded.needs_restart));
    }

    const Arguments& arguments_;
    io::asio::Loop& loop_;
    daemon::Node& node_;
    io::asio::LogFile& log_;
    io::asio::DirectoryWatch& watch_;  // settings and certificates are read by path
    Credentials credentials_;
    std::string settings_error_, certificate_error_;  // empty if the last reload succeeded
    Instant log_check_at_{};
};

/// Returns the status text for `systemctl status`.
std::string status_line(const daemon::Node& node) {
    const raft::Core& core = node.core();
    if (core.role() == raft::Role::leader) return fmt::format("leader (term {})", core.term());
    const auto& members = node.config_history().active().infos;
    const auto leader = members.find(core.leader());
    return leader == members.end() ? fmt::format("no known leader (term {})", core.term())
                                   : fmt::format("following {} (term {})", leader->second.name, core.term());
}

io::asio::posix::Location locate_member_file(const char* name) {
    return crash_context.member_dir->locate(crash_context.member_dir->path() + "/" + name);
}

/// Updates layout::kAddressFile. If the file is not needed, removes it, so that it cannot become outdated.
void record_addresses(const daemon::MemberInfo& self, bool is_needed) {
    const io::asio::posix::Location file = locate_member_file(layout::kAddressFile);
    if (is_needed)
        io::asio::write_file_best_effort(file, conf::render_addresses({self.id, self.peer, self.client}));
    else
        io::asio::posix::unlink_file(file);
}

/// Starts `node`, runs the event loop until the node has stopped, and returns the exit code.
int run_until_stopped(const Arguments& arguments, io::asio::Loop& loop, daemon::Node& node, io::asio::LogFile& log,
                      io::asio::DirectoryWatch& watch, Credentials credentials, bool records_addresses) {
    // The member's host name may not resolve to this machine yet. A request to stop ends the wait.
    const auto addresses = node.listen_addresses();
    if (!addresses) return report_failure(log, "start_failed", addresses.error());
    auto early_events = io::asio::wait_for_listen_addresses(loop, *addresses);
    if (!early_events) {
        LogLine(log, LogLevel::info, "stopped")("turns", 0);
        return 0;
    }

    if (auto started = node.start(); !started) return report_failure(log, "start_failed", started.error());
    record_addresses(node.self(), records_addresses);

    const bool supervised = io::asio::notify_service_manager(fmt::format("READY=1\nMAINPID={}", ::getpid()));
    Process process(arguments, loop, node, log, watch, std::move(credentials));

    // Deliver the events that arrived during the wait for the addresses.
    for (io::Event& event : *early_events) process.handle(event);
    if (!early_events->empty()) {
        process.end_turn(loop.world().clock.now());
        loop.turn(process, Instant{});  // sends the queued messages before the first wait
    }

    // The loop thread notifies the watchdog between turns. A hung disk deliberately does not trigger the
    // watchdog: a restarted process would hang too, and the other members continue without this member.
    Instant report_at = supervised ? Instant{} : kNever;
    for (Instant now{}; !node.is_stopped();) {
        loop.turn(process, std::min(report_at, process.poll_certificates(now)));
        now = loop.world().clock.now();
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

/// Returns true if a running raftctl is moving this member. Removes a layout::kMoveFile that a killed one has left.
bool is_being_moved(LogSink& log) {
    const io::asio::posix::Location file = locate_member_file(layout::kMoveFile);
    int ignored = 0;
    const int descriptor = io::asio::posix::open_file(file, O_RDONLY | O_NONBLOCK, ignored);
    if (descriptor < 0) return false;

    // raftctl holds an exclusive lock on the file while it runs, so a shared lock succeeds only if that process is
    // gone.
    const bool is_abandoned = ::flock(descriptor, LOCK_SH | LOCK_NB) == 0;
    ::close(descriptor);
    if (!is_abandoned) return true;

    io::asio::posix::unlink_file(file);
    LogLine(log, LogLevel::warn, "move_abandoned")("message", "the command that was moving this member was killed")(
        "hint", "run that command again");
    return false;
}

/// Loads the cluster.toml that the settings refer to, if it exists. The data directory must then belong to
/// that cluster. The path is relative to the settings file, and the OS resolves any symbolic links.
Result<void> read_cluster_file(const Arguments& arguments, LogSink& log, daemon::NodeOptions& options) {
    std::error_code ignored;
    const std::string file =
        (std::filesystem::path(arguments.config).parent_path() / options.settings.cluster).string();
    options.peer = arguments.peer;
    options.client = arguments.client;

    if (!std::filesystem::exists(file, ignored)) return {};
    std::vector<conf::Problem> warnings;
    TRY(spec, conf::load_cluster_spec(file, &warnings));
    for (const conf::Problem& warning : warnings)
        LogLine(log, LogLevel::warn, "settings_warning")("message", warning.location + ": " + warning.message);
    options.cluster_spec = std::move(spec);
    return {};
}

void describe_certificate(const io::asio::TlsKeys& keys, daemon::NodeOptions& options) {
    const io::asio::Validity validity = earliest_validity(keys, load_gateway_validity(options.settings));
    options.principal = keys.principal();
    options.certificates_expiry_s = validity.expiry_s;
    options.certificates_warning_s = validity.warning_s;
}

Result<std::shared_ptr<const io::asio::Directory>> open_data_dir(const std::string& path) {
    auto directory = io::asio::Directory::open(path);
    if (directory || directory.error().code != Errc::not_found) return directory;
    return error(Errc::not_found, "data directory " + path + " does not exist",
                 "check that its disk is mounted and that data_dir in raftd.toml is correct; if the data is lost, "
                 "raftctl member replace NAME --local rebuilds the member from the others");
}

snapshot::LevelDbFactory make_store_factory(const io::asio::Directory& data_dir) {
    const std::string path = data_dir.path() + "/state";
    const auto hold = [&data_dir, path] {
        io::asio::FileTable table;
        (void)io::asio::PosixFiles(table, nullptr, &data_dir).create_dir(path);  // LevelDB reports a failure
        return io::asio::locate_directory(&data_dir, path).path_through_descriptor();
    };
    return {path, hold};
}

/// Returns who may connect without a certificate.
io::asio::AccessRules load_access(const Arguments& arguments, const conf::NodeSettings& settings, LogSink& log) {
    if (!settings.tls.dir.empty()) return {};
    for (const Error& unknown : io::asio::find_unknown_users(settings.listen_users, arguments.config))
        LogLine(log, LogLevel::warn, "settings_warning")("message", unknown.message)("hint", unknown.hint);
    return io::asio::load_access_rules(settings.listen_users, arguments.config, settings.is_exposed());
}

/// Fails if `node` has no valid addresses, or could not tell its users from strangers there.
Result<void> check_listeners(const daemon::Node& node, const io::asio::LoopOptions& options) {
    TRY(addresses, node.listen_addresses());
    return options.tls ? Result<void>() : io::asio::check_enforceable(options.access, addresses);
}

/// Locks the data directory, sets up the event loop and the node, runs them, and returns the exit code.
int run_member(const Arguments& arguments, const conf::NodeSettings& settings, io::asio::LogFile& log) {
    // Claim the data directory before anything in it is read or written.
    const io::asio::Directory& member_dir = *crash_context.member_dir;
    const auto data_dir = open_data_dir(settings.data_dir);
    if (!data_dir) return report_failure(log, "start_failed", data_dir.error());
    const auto lock = io::asio::DirectoryLock::acquire(*data_dir);
    if (!lock) return report_failure(log, "start_failed", lock.error());
    io::asio::DirectoryWatch watch({crash_context.member_dir, *data_dir}, exit_without_directory);

    // `raftctl init` or a restore may have been killed before it synced the names of these directories.
    for (const std::string& directory : {settings.data_dir, member_dir.path()}) io::asio::sync_path_to(directory);
    io::asio::PidFile pid_file(locate_member_file(layout::kDaemonPidFile));

    io::asio::LoopOptions options;
    options.data_dir = *data_dir;
    options.connections_max = settings.limits.connections_max + kOverflowConnections;
    options.signals = options.trims_heap = true;

    auto credentials = load_credentials(settings);
    if (!credentials) return report_failure(log, "start_failed", credentials.error());
    options.tls = credentials->keys;
    if (options.tls) options.replaced_tls = load_replaced_keys(settings.tls.dir, options.tls->principal().cluster, log);
    options.tls_mismatch_frame = daemon::encode_tls_mismatch(options.tls != nullptr);
    options.access = load_access(arguments, settings, log);

    snapshot::LevelDbFactory store = make_store_factory(**data_dir);  // must outlive the loop's workers
    io::asio::Loop loop(options, log);

    daemon::NodeOptions node_options;
    node_options.settings = settings;
    if (auto read = read_cluster_file(arguments, log, node_options); !read)
        return report_failure(log, "start_failed", read.error());

    // A cluster.toml without `config_index` may be outdated. The member then records its actual addresses for the
    // gateway and raftctl, and only layout::kMoveFile can move it.
    const bool lacks_base = node_options.cluster_spec && !conf::has_config_index(*node_options.cluster_spec);
    if (is_being_moved(log)) {
        auto moved = conf::load_cluster_spec(locate_member_file(layout::kMoveFile).path);
        if (!moved) return report_failure(log, "start_failed", moved.error());
        node_options.cluster_spec = std::move(*moved);
    }

    node_options.accepts_joins = arguments.accepts_joins;
    node_options.key_entropy = {io::asio::random_seed(), io::asio::random_seed()};
    node_options.disk_check_interval = seconds(1);
    node_options.wal_idle_time = seconds(20);
    node_options.version = RAFTD_VERSION;
    node_options.store_factory = &store;
    if (options.tls) describe_certificate(*options.tls, node_options);

    auto node = daemon::Node::open(loop.world(), node_options);
    if (!node) return report_failure(log, "start_failed", node.error());
    if (auto checked = check_listeners(**node, options); !checked)
        return report_failure(log, "start_failed", checked.error());

    crash_context.node = node->get();
    log_setting_warnings(settings, log);
    int code = run_until_stopped(arguments, loop, **node, log, watch, std::move(*credentials), lacks_base);
    crash_context.node = nullptr;
    return code;
}

int run(const Arguments& arguments) {
    io::asio::configure_malloc();
    // The directory is opened first, so that the watch notices if the settings came from its replacement.
    const auto member_dir = io::asio::Directory::open(conf::resolve_relative_to_file(arguments.config, "."));
    const auto settings = conf::load_node_settings(arguments.config);
    if (!settings) return print_error(settings.error().message, settings.error().hint, ExitCode::usage);
    if (!member_dir) return print_error(member_dir.error().message, {}, ExitCode::usage);

    crash_context.name = settings->name.empty() ? "NAME" : settings->name;
    crash_context.member_dir = *member_dir;

    io::asio::LogFile log(log_options(arguments, settings->logging));
    if (int err = log.open_or_use_stderr(); err != 0)
        return print_error(
            fmt::format("cannot open the log file {}: {}", arguments.log_file, std::generic_category().message(err)),
            std::string(errno_remedy(err)), ExitCode::usage);

    // From here on, failures go to the log.
    crash_context.log = &log;
    set_check_hook(write_black_box);
    set_fatal_hook(exit_on_fatal);

    if (auto files = io::asio::raise_descriptor_limit(); !files)
        return report_failure(log, "start_failed", files.error());
    return run_member(arguments, *settings, log);
}

}  // namespace
}  // namespace raftd

int main(int argc, char** argv) {
    raftd::io::asio::handle_resource_limits([](const raftd::Error& refused) -> int {
        raftd::exit_on_fatal(raftd::ExitCode::no_resources, refused.message,
                             refused.hint + ", then run raftctl start NAME");
    });

    raftd::Arguments arguments;
    const auto should_run = raftd::parse_arguments(argc, argv, arguments);
    if (!should_run) {
        const raftd::Error& failure = should_run.error();
        const bool is_write_error = failure.code == raftd::Errc::io;
        return raftd::print_error(failure.message, failure.hint,
                                  is_write_error ? raftd::ExitCode::no_resources : raftd::ExitCode::usage);
    }

    const int code = *should_run ? raftd::run(arguments) : 0;
    raftd::crash_context.log = nullptr;
    return code;
}
