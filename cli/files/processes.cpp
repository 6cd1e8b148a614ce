#include "cli/files/processes.h"

#include <fcntl.h>
#include <signal.h>
#include <spawn.h>
#include <sys/wait.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <charconv>
#include <cstdlib>
#include <fstream>

#include "cli/framework/deadline.h"
#include "conf/load.h"
#include "io/asio/directory.h"

namespace raftd::cli {
namespace fs = std::filesystem;
namespace {

constexpr Duration kOrphanExitTimeout = seconds(3), kOrphanPollInterval = milliseconds(10);
constexpr uintmax_t kLinksOfSingleThread = 3;  // /proc/PID/task has two links, and one more for each thread

/// Returns the state letter from proc(5), such as R, S, T or Z, or '\0' if it is unknown.
char process_state(pid_t pid) {
    std::ifstream stat("/proc/" + std::to_string(pid) + "/stat");
    std::string line;
    std::getline(stat, line);
    const size_t name_end = line.rfind(") ");
    return name_end == std::string::npos || name_end + 2 >= line.size() ? '\0' : line[name_end + 2];
}

bool is_member_or_gateway(pid_t pid) {
    const std::string name = process_name(pid);
    return name == "raftd" || name == "raftgate";
}

/// Returns true if the settings file or the working directory of `pid` is below `dir`. The former is the path at the
/// start, and the latter follows a move.
bool is_process_below(pid_t pid, const fs::path& dir) {
    std::error_code ec;
    const std::string prefix = (dir / "").string();
    return process_config_file(pid).starts_with(prefix) ||
           fs::read_symlink("/proc/" + std::to_string(pid) + "/cwd", ec).string().starts_with(prefix);
}

/// Returns true if `pid` has begun to exit, and thereby lost its command line, but a thread may still hold its sockets.
bool is_closing_files(pid_t pid) {
    const fs::path proc_dir = "/proc/" + std::to_string(pid);
    std::error_code ec;
    (void)fs::read_symlink(proc_dir / "exe", ec);
    if (ec != std::errc::no_such_file_or_directory) return false;
    const uintmax_t links = fs::hard_link_count(proc_dir / "task", ec);
    return !ec && (!has_exited(pid) || links > kLinksOfSingleThread);
}

}  // namespace

std::vector<pid_t> list_processes() {
    std::vector<pid_t> processes;
    std::error_code ec;
    for (const auto& entry : fs::directory_iterator("/proc", ec)) {
        const std::string name = entry.path().filename();
        pid_t pid = 0;
        const auto [end, parse_ec] = std::from_chars(name.data(), name.data() + name.size(), pid);
        if (parse_ec == std::errc{} && end == name.data() + name.size()) processes.push_back(pid);
    }
    return processes;
}

std::string process_name(pid_t pid) {
    const auto name = conf::read_text_file("/proc/" + std::to_string(pid) + "/comm");
    return name ? name->substr(0, name->find('\n')) : "process";
}

/// Returns the last --config in `command_line`, which has the format of /proc/PID/cmdline. Except for raftd, the
/// flag must come first, because some commands of raftctl also have it.
static std::string find_config_argument(std::istream& command_line) {
    std::string program, config;
    std::getline(command_line, program, '\0');
    const bool is_daemon = fs::path(program).filename().string().starts_with("raftd");
    for (std::string argument; std::getline(command_line, argument, '\0');) {
        if (argument == "--config") std::getline(command_line, config, '\0');
        if (!is_daemon) break;
        if (argument.starts_with("--config=")) config = argument.substr(argument.find('=') + 1);
    }
    return config;
}

std::string process_config_file(pid_t pid) {
    const fs::path proc_dir = "/proc/" + std::to_string(pid);
    std::ifstream command_line(proc_dir / "cmdline", std::ios::binary);
    const std::string config = find_config_argument(command_line);
    if (config.empty()) return "";
    std::error_code ec;
    const fs::path path = fs::read_symlink(proc_dir / "cwd", ec) / config;
    return conf::is_own_descriptor(path) ? "" : path.string();
}

std::optional<conf::NodeSettings> load_process_settings(const std::string& config) {
    const auto settings = conf::load_node_settings(config);
    if (!settings || conf::is_own_descriptor(conf::resolve_relative_to_file(config, settings->cluster)))
        return std::nullopt;
    return *settings;
}

bool has_exited(pid_t pid) { return (::kill(pid, 0) != 0 && errno == ESRCH) || process_state(pid) == 'Z'; }

void wait_for_closed_files(pid_t pid) {
    for (const Deadline deadline(kOrphanExitTimeout); is_closing_files(pid);)
        if (!deadline.wait_to_poll(kOrphanPollInterval)) return;
}

bool is_paused(pid_t pid) { return process_state(pid) == 'T'; }

bool can_inspect(pid_t pid) {
    std::error_code ec;
    (void)fs::read_symlink("/proc/" + std::to_string(pid) + "/exe", ec);
    return ec != std::errc::permission_denied;
}

bool has_lost_directory(pid_t pid) {
    const std::string config = is_member_or_gateway(pid) ? process_config_file(pid) : "";
    if (config.empty()) return false;
    const auto lacks = [pid](const std::string& dir) {
        const auto descriptors = io::asio::find_descriptors(pid, dir);
        return descriptors && descriptors->empty();
    };
    if (lacks(fs::path(config).parent_path().string())) return true;
    const auto settings = load_process_settings(config);
    return settings && process_name(pid) == "raftd" && lacks(settings->data_dir);
}

void wait_for_orphans(const fs::path& dir) {
    const Deadline deadline(kOrphanExitTimeout);
    for (const pid_t pid : list_processes()) {
        if (!is_member_or_gateway(pid)) continue;
        const bool is_relevant = is_process_below(pid, dir);
        const auto is_about_to_exit = [&] { return is_relevant && !is_paused(pid) && has_lost_directory(pid); };
        while (is_about_to_exit() || is_closing_files(pid))
            if (!deadline.wait_to_poll(kOrphanPollInterval)) return;
    }
}

int spawn_shell(const std::string& command, std::vector<std::string> variables, std::array<int, 3> streams, short flags,
                pid_t& pid) {
    std::vector<std::string> words{"sh", "-c", "--", command};
    std::vector<char*> argv, envp;
    for (std::string& word : words) argv.push_back(word.data());
    for (std::string& variable : variables) envp.push_back(variable.data());
    argv.push_back(nullptr);
    envp.push_back(nullptr);

    posix_spawn_file_actions_t actions;
    ::posix_spawn_file_actions_init(&actions);
    int code = 0;
    for (size_t fd = 0; fd < 3 && code == 0; ++fd)
        code = ::posix_spawn_file_actions_adddup2(&actions, streams[fd], static_cast<int>(fd));
    // The command must not inherit the connections to the cluster.
    if (code == 0) code = ::posix_spawn_file_actions_addclosefrom_np(&actions, STDERR_FILENO + 1);

    // raftctl blocks SIGCHLD and ignores SIGPIPE, and both settings would survive the exec.
    posix_spawnattr_t attributes;
    ::posix_spawnattr_init(&attributes);
    sigset_t signals;
    ::sigemptyset(&signals);
    ::posix_spawnattr_setsigmask(&attributes, &signals);
    ::sigaddset(&signals, SIGPIPE);
    ::posix_spawnattr_setsigdefault(&attributes, &signals);
    ::posix_spawnattr_setflags(&attributes, static_cast<short>(flags | POSIX_SPAWN_SETSIGMASK | POSIX_SPAWN_SETSIGDEF));

    if (code == 0) code = ::posix_spawn(&pid, "/bin/sh", &actions, &attributes, argv.data(), envp.data());
    ::posix_spawnattr_destroy(&attributes);
    ::posix_spawn_file_actions_destroy(&actions);
    return code;
}

/// Reads the pipe `fd` until `pid` exits, without reaping it. A daemon that `pid` starts may keep the pipe open.
static Result<std::string> collect_shell_output(pid_t pid, int fd, Duration timeout) {
    ::fcntl(fd, F_SETFL, O_NONBLOCK);
    std::string output((64 << 10) + 1, '\0');
    size_t size = 0;
    for (const Deadline deadline(timeout); deadline.wait_to_poll(milliseconds(10));) {
        siginfo_t child{};
        ::waitid(P_PID, static_cast<id_t>(pid), &child, WEXITED | WNOHANG | WNOWAIT);
        const ssize_t count = ::read(fd, output.data() + size, output.size() - size);
        if (count > 0) size += static_cast<size_t>(count);
        if (size == output.size()) return error(Errc::failed, "the command printed more than 64 KiB");
        if (child.si_pid == 0) continue;
        if (child.si_status == 0) return output.substr(0, size);
        const char* how = child.si_code == CLD_EXITED ? "failed with exit code " : "was killed by signal ";
        return error(Errc::failed, std::string("the command ") + how + std::to_string(child.si_status));
    }
    return error(Errc::failed, "the command did not finish in time");
}

Result<std::string> read_shell_output(const std::string& command, Duration timeout) {
    ::signal(SIGCHLD, SIG_DFL);  // If the signal is ignored, the kernel discards the exit status.
    std::vector<std::string> variables;
    for (char** entry = environ; *entry != nullptr; ++entry) variables.emplace_back(*entry);
    int ends[2];
    if (::pipe2(ends, O_CLOEXEC) != 0) return os_error(Errc::failed, "cannot create a pipe", errno);
    const int null = ::open("/dev/null", O_RDWR | O_CLOEXEC);
    pid_t pid = 0;
    const int code = spawn_shell(command, std::move(variables), {null, ends[1], null}, POSIX_SPAWN_SETSID, pid);
    const Result<std::string> output =
        code == 0 ? collect_shell_output(pid, ends[0], timeout) : os_error(Errc::failed, "cannot run /bin/sh", code);
    for (const int fd : {null, ends[0], ends[1]}) ::close(fd);
    if (code != 0) return output;
    if (!output) ::kill(-pid, SIGKILL);
    ::waitpid(pid, nullptr, 0);
    return output;
}

}  // namespace raftd::cli
