// raftd: one member in the foreground. Builds the real world and a Node, and runs turns until the node has
// stopped. Never makes a data directory: `raftctl init` and its kin do. Exit codes: base/check.h, `raftctl
// help exit-codes`.
#include <fcntl.h>
#include <unistd.h>

#include <algorithm>
#include <cstdio>
#include <cstdlib>
#include <filesystem>
#include <optional>

#include "base/check.h"
#include "base/printable.h"
#include "conf/load.h"
#include "conf/table.h"
#include "conf/units.h"
#include "daemon/node.h"
#include "daemon/peers/handshake.h"
#include "daemon/state/members.h"
#include "io/asio/listen_wait.h"
#include "io/asio/log_file.h"
#include "io/asio/loop.h"
#include "io/asio/process.h"
#include "io/asio/tls.h"
#include "snapshot/leveldb_store.h"

namespace raftd {
namespace {

constexpr const char* kUsage =
    "usage: raftd --config FILE [--log-file FILE] [--log-format text|json]\n"
    "\n"
    "Runs one member of a cluster in the foreground. `raftctl start` does so for all members on this "
    "machine.\n"
    "\n"
    "  --config FILE       the member's settings (raftd.toml)\n"
    "  --log-file FILE     where log lines go; default: standard error\n"
    "  --log-format F      text or json; default: as in the settings\n"
    "  --peer HOST:PORT, --client HOST:PORT\n"
    "                      where it listens while the cluster doesn't have it yet (`raftctl member "
    "replace`)\n"
    "  --version, --help\n"
    "\n"
    "SIGTERM stops gracefully, a second one at once; SIGHUP reloads settings and reopens the log file.\n";

/// Connections above the limit that still reach the node, so that it can tell them why it refuses them.
constexpr uint32_t kRefusedWithWords = 64;

struct Arguments {
    std::string config, log_file, log_format, peer, client;
};

/// What the hooks need while the process dies; they get no argument of their own.
struct Dying {
    io::asio::LogFile* log = nullptr;
    daemon::Node* node = nullptr;
    std::string folder, name;  // of the member
} dying;

int refuse(const std::string& what, const std::string& hint, ExitCode code) {
    std::fprintf(stderr, "raftd: %s\n", what.c_str());
    if (!hint.empty()) std::fprintf(stderr, "hint: %s\n", hint.c_str());
    return static_cast<int>(code);
}

/// Sets `exit` when there is nothing to run.
Arguments parse_arguments(int argc, char** argv, std::optional<int>& exit) {
    Arguments arguments;
    for (int i = 1; i < argc && !exit; ++i) {
        std::string name = argv[i], value;
        if (size_t equals = name.find('='); equals != std::string::npos) {
            value = name.substr(equals + 1);
            name.resize(equals);
        }
        if (name == "--help" || name == "-h") {
            std::fputs(kUsage, stdout);
            exit = 0;
        } else if (name == "--version" || name == "-V") {
            std::puts("raftd " RAFTD_VERSION);
            exit = 0;
        } else {
            std::string* into = name == "--config"       ? &arguments.config
                                : name == "--log-file"   ? &arguments.log_file
                                : name == "--log-format" ? &arguments.log_format
                                : name == "--peer"       ? &arguments.peer
                                : name == "--client"     ? &arguments.client
                                                         : nullptr;
            bool separate = std::string_view(argv[i]).find('=') == std::string_view::npos;
            if (into == nullptr)
                exit = refuse("unknown argument " + name, "raftd --help", ExitCode::usage);
            else if (separate && i + 1 == argc)
                exit = refuse(name + " needs a value", "raftd --help", ExitCode::usage);
            else
                *into = separate ? argv[++i] : value;
        }
    }
    if (!exit && arguments.config.empty())
        exit = refuse("--config FILE is missing", "raftd --config NODE/raftd.toml", ExitCode::usage);
    if (!exit && !arguments.log_format.empty() && arguments.log_format != "text" &&
        arguments.log_format != "json")
        exit = refuse("--log-format is text or json, not " + arguments.log_format, {}, ExitCode::usage);
    for (const std::string* address : {&arguments.peer, &arguments.client})
        if (!exit && !address->empty() && !conf::parse_host_port(*address))
            exit = refuse(*address + " is not HOST:PORT", "raftd --help", ExitCode::usage);
    if (!exit && arguments.peer.empty() != arguments.client.empty())
        exit = refuse("--peer and --client go together", "raftd --help", ExitCode::usage);
    return arguments;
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
std::string way_out(ExitCode code) {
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
void tell_status(std::string_view what) {
    std::string line = "STATUS=" + std::string(what);
    std::ranges::replace(line, '\n', ' ');
    io::asio::notify_service_manager(line);
}

int give_up(LogSink& log, std::string_view event, const Error& why) {
    ExitCode code = exit_code_of(why.code);
    const std::string hint = with_name(why.hint.empty() ? way_out(code) : why.hint, dying.name);
    LogLine(log, LogLevel::error, event)("why", why.what)("hint", hint)("exit", static_cast<int>(code));
    tell_status(why.what);
    return static_cast<int>(code);
}

/// A failed check: the events that led here go beside the log; `raftsim --replay` runs them again.
void write_black_box(std::string_view message) {
    if (dying.log != nullptr) LogLine(*dying.log, LogLevel::error, "check_failed")("what", message);
    // What is said there next would wait for a reader that stands still.
    if (!io::asio::has_room(STDERR_FILENO))
        if (const int nowhere = ::open("/dev/null", O_WRONLY | O_CLOEXEC); nowhere >= 0)
            ::dup2(nowhere, STDERR_FILENO);
    if (dying.node == nullptr) return;
    std::vector<std::byte> box = dying.node->black_box();
    std::string path = dying.folder + "/blackbox-" + std::to_string(::time(nullptr)) + ".bin";
    io::asio::write_last_words(path, as_text(box));
    if (dying.log != nullptr) LogLine(*dying.log, LogLevel::error, "black_box_written")("path", path);
}

/// May run on the disk thread: says why, and ends the process without running destructors.
[[noreturn]] void end_process(ExitCode code, std::string_view why, std::string_view given_hint) {
    const std::string hint =
        given_hint.empty() ? with_name(way_out(code), dying.name) : std::string(given_hint);
    if (dying.log != nullptr)
        LogLine(*dying.log, LogLevel::error, "fatal")("why", why)("hint", hint)("exit",
                                                                                static_cast<int>(code));
    else
        refuse(format_fatal(why, given_hint), {}, code);
    tell_status(format_fatal(why, given_hint));
    ::_exit(static_cast<int>(code));
}

io::asio::LogFileOptions log_options(const Arguments& arguments, const conf::LoggingSettings& settings,
                                     const std::string& folder) {
    io::asio::LogFileOptions options;
    std::string usual = folder + "/raftd.log";
    // Started by raftctl: standard error is the member's log already, and only its size matters.
    options.take_stderr = arguments.log_file.empty() && io::asio::stderr_is(usual);
    options.path = options.take_stderr ? usual : arguments.log_file;
    options.json = (arguments.log_format.empty() ? settings.format : arguments.log_format) == "json";
    options.bytes_max = settings.file_bytes_max;
    io::asio::parse_log_level(settings.level, options.level);
    return options;
}

/// Settings that will fail in an emergency only.
void warn_of(const conf::NodeSettings& settings, LogSink& log) {
    for (const std::string& doubt : conf::doubts(settings))
        LogLine(log, LogLevel::warn, "settings_doubtful")("why", doubt);
}

std::string joined(const std::vector<std::string>& words) {
    std::string text;
    for (const std::string& word : words) text += (text.empty() ? "" : ",") + word;
    return text.empty() ? "none" : text;
}

/// Nothing when the settings name no folder. Dates are checked only in a running member: a wrong clock after
/// a power cut must not keep a member from starting.
Result<std::shared_ptr<const io::asio::TlsKeys>> load_tls(const conf::NodeSettings& settings, bool runs) {
    if (settings.tls.folder.empty()) return std::shared_ptr<const io::asio::TlsKeys>();
    TRY(keys, io::asio::TlsKeys::load(io::asio::tls_files_of_member(settings.tls.folder)));
    TRY_VOID(keys->check_trusted(runs));
    return keys;
}

/// The first end among the certificates of the member and of the gate beside it, if that has one: nobody else
/// here would raise an alarm.
int64_t certificates_end_s(const io::asio::TlsKeys& keys, const conf::NodeSettings& settings) {
    const auto gate = io::asio::TlsKeys::load(io::asio::tls_files_of_gate(settings.tls.folder));
    return gate ? std::min(keys.expires_s(), (*gate)->expires_s()) : keys.expires_s();
}

/// Of its certificate: the gate finds it by itself, and has no alarms either. Empty: there is none.
Error gate_fault(const conf::NodeSettings& settings) {
    if (settings.tls.folder.empty()) return {};
    const auto gate = io::asio::TlsKeys::load(io::asio::tls_files_of_gate(settings.tls.folder));
    return gate || gate.error().code == Errc::not_found ? Error() : gate.error();
}

/// As the files are now: whether a reload took others.
std::string certificates_in(const conf::NodeSettings& settings) {
    const io::asio::TlsFiles files = io::asio::tls_files_of_member(settings.tls.folder);
    std::string all;
    for (const std::string& path : {files.certificate, files.members_ca, files.clients_ca})
        if (auto text = conf::read_text(path)) all += *text;
    return all;
}

/// The node, and what the process itself does on events.
class Process final : public io::Handler {
public:
    Process(const Arguments& arguments, io::asio::Loop& loop, daemon::Node& node, io::asio::LogFile& log)
        : arguments_(arguments), loop_(loop), node_(node), log_(log) {}
    void handle(io::Event& event) override {
        if (std::holds_alternative<io::Reload>(event.what)) reload();
        if (std::holds_alternative<io::Stop>(event.what)) io::asio::notify_service_manager("STOPPING=1");
        node_.handle(event);
    }
    void end_turn(Instant now) override {
        node_.end_turn(now);
        if (now < log_at_) return;
        log_at_ = now + seconds(1);
        log_.catch_up();
    }

private:
    /// Settings with an error change nothing, and neither does a certificate that is refused. Neither of the
    /// two holds up the other.
    void reload() {
        log_.reopen();
        const auto fresh = conf::load_node_settings(arguments_.config);
        const auto renewed = renew_certificates();
        std::vector<std::string> failed;
        for (const Error& why : {fresh ? Error() : fresh.error(), renewed ? Error() : renewed.error(),
                                 gate_fault(node_.settings())}) {
            if (why.what.empty()) continue;
            LogLine(log_, LogLevel::error, "reload_failed")("why", why.what)("hint", why.hint);
            failed.push_back(why.what);
        }
        node_.reload_failed(std::move(failed));
        conf::Reloaded done = fresh ? node_.reload(*fresh) : conf::Reloaded();
        if (renewed && *renewed) done.taken.emplace_back("certificate");
        if (!fresh && done.taken.empty()) return;
        auto options = log_options(arguments_, node_.settings().logging, dying.folder);
        log_.set(options.level, options.json, options.bytes_max);
        LogLine(log_, LogLevel::info, "reloaded")("taken", joined(done.taken))("at_next_start",
                                                                               joined(done.kept));
        warn_of(node_.settings(), log_);
    }

    /// The folder stays the one that this process began with. A certificate that the others would refuse
    /// isn't taken: the one in use still works. True: one of the files was another one.
    Result<bool> renew_certificates() {
        TRY(tls, load_tls(node_.settings(), true));
        if (tls == nullptr) return false;
        TRY_VOID(node_.take_certificate(tls->self(), certificates_end_s(*tls, node_.settings())));
        loop_.renew(std::move(tls));
        const std::string before = std::exchange(certificates_, certificates_in(node_.settings()));
        return certificates_ != before;
    }

    const Arguments& arguments_;
    io::asio::Loop& loop_;
    daemon::Node& node_;
    io::asio::LogFile& log_;
    std::string certificates_ = certificates_in(node_.settings());
    Instant log_at_{};
};

/// What `systemctl status` shows.
std::string in_words(const daemon::Node& node) {
    const raft::Core& core = node.core();
    const std::string term = "term " + std::to_string(raw(core.term()));
    if (core.role() == raft::Role::leader) return "leads " + term;
    const auto& members = node.members().in_force().infos;
    const auto leader = members.find(core.leader());
    return leader == members.end() ? "knows no leader in " + term
                                   : "follows " + leader->second.name + " in " + term;
}

int turn_until_stopped(const Arguments& arguments, io::asio::Loop& loop, daemon::Node& node,
                       io::asio::LogFile& log, io::asio::DirectoryLock& lock) {
    const auto addresses = node.listen_addresses();
    if (!addresses) return give_up(log, "start_failed", addresses.error());
    auto early_events = io::asio::wait_for_listen_addresses(loop, *addresses);
    if (!early_events) {
        LogLine(log, LogLevel::info, "stopped")("turns", 0);
        return 0;
    }
    if (auto started = node.start(); !started) return give_up(log, "start_failed", started.error());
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
    while (!node.stopped()) {
        loop.turn(process, report_at);
        const Instant now = loop.world().clock.now();
        if (now < report_at) continue;
        io::asio::notify_service_manager("WATCHDOG=1\nSTATUS=" + in_words(node));
        report_at = now + seconds(1);
    }
    io::asio::LoopCounters did = loop.counters();
    LogLine(log, LogLevel::info, "stopped")("turns", did.turns)("events", did.events)(
        "recv_calls", did.recv_calls)("send_calls", did.send_calls)("write_calls", did.write_calls)(
        "syncs", did.syncs)("sync_us_mean", did.syncs == 0 ? 0 : did.sync_ns / did.syncs / 1000)(
        "queue_wakeups", did.queue_wakeups);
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
    options.file = std::move(spec);
    return {};
}

int run(const Arguments& arguments) {
    io::asio::bound_heap();
    auto settings = conf::load_node_settings(arguments.config);
    if (!settings) return refuse(settings.error().what, settings.error().hint, ExitCode::usage);
    std::error_code ignored;
    dying.name = settings->name.empty() ? "NAME" : settings->name;
    dying.folder = std::filesystem::absolute(arguments.config, ignored).parent_path().string();

    io::asio::LogFile log(log_options(arguments, settings->logging, dying.folder));
    if (int why = log.open_or_use_stderr(); why != 0)
        return refuse(
            "can't open the log file " + arguments.log_file + ": " + std::generic_category().message(why), {},
            ExitCode::usage);
    dying.log = &log;
    set_check_hook(write_black_box);
    set_fatal_hook(end_process);
    if (auto files = io::asio::raise_descriptor_limit(); !files)
        return give_up(log, "start_failed", files.error());

    auto lock = io::asio::DirectoryLock::take(settings->data_dir);
    if (!lock) return give_up(log, "start_failed", lock.error());
    // `raftctl init` or a restore may have been killed before it synced the names of these directories.
    for (const std::string& directory : {settings->data_dir, dying.folder}) io::asio::sync_path_to(directory);
    io::asio::PidFile pid_file(dying.folder + "/raftd.pid");

    io::asio::LoopOptions options;
    options.data_dir = settings->data_dir;
    options.connections_max = settings->limits.connections_max + kRefusedWithWords;
    options.signals = options.trims_heap = true;
    auto tls = load_tls(*settings, false);
    if (!tls) return give_up(log, "start_failed", tls.error());
    options.tls = std::move(*tls);
    options.farewell = daemon::encode_farewell(options.tls != nullptr);
    snapshot::LevelDbMaker store(settings->data_dir + "/state");  // jobs of the loop's threads use it
    io::asio::Loop loop(options, log);

    daemon::NodeOptions node_options;
    node_options.settings = *settings;
    if (auto read = read_cluster_file(arguments, node_options); !read)
        return give_up(log, "start_failed", read.error());
    node_options.version = RAFTD_VERSION;
    node_options.store = &store;
    node_options.pid = static_cast<uint64_t>(::getpid());
    if (options.tls) node_options.certified = options.tls->self();
    if (options.tls) node_options.certificates_end_s = certificates_end_s(*options.tls, *settings);
    auto node = daemon::Node::open(loop.world(), node_options);
    if (!node) return give_up(log, "start_failed", node.error());
    dying.node = node->get();
    warn_of(*settings, log);
    int code = turn_until_stopped(arguments, loop, **node, log, *lock);
    dying.node = nullptr;
    return code;
}

}  // namespace
}  // namespace raftd

int main(int argc, char** argv) {
    std::optional<int> exit;
    raftd::Arguments arguments = raftd::parse_arguments(argc, argv, exit);
    int code = exit ? *exit : raftd::run(arguments);
    raftd::dying.log = nullptr;
    return code;
}
