#include "cli/local/launch.h"

#include <fcntl.h>
#include <poll.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <csignal>
#include <cstdio>
#include <deque>
#include <filesystem>
#include <fstream>
#include <iterator>

#include "base/format.h"
#include "cli/files/files.h"
#include "cli/framework/deadline.h"
#include "conf/units.h"

namespace raftd::cli {
namespace {

constexpr const char* kConfigFlag = "--config";

Error launch_errno_error(const std::string& action) { return os_error(Errc::io, "cannot " + action, errno); }

/// Describes a failed exec. Root runs a daemon as `user`, the owner of the member's directory, because that
/// user controls raftd.toml and needs access to the daemon's files.
Error exec_error(const std::string& daemon, const LocalMember& member, const std::optional<User>& user, int err) {
    const std::string message = "cannot run " + daemon;
    if (!user) return os_error(Errc::io, message, err);
    return os_error(Errc::io, fmt::format("{} as {}, who owns {}", message, user->name, member.dir), err,
                    user->can_reach_root ? fmt::format("install the program where {} can execute it", user->name)
                                         : fmt::format("{} cannot access {}: move the directory or chown it to root",
                                                       user->name, user->owned_root.string()));
}

/// The arguments and environment for execve(). Another user could read the environment, so a program that
/// runs as another user inherits only PATH and the locale, time zone, raftd and service manager variables.
class ExecArgs {
public:
    ExecArgs(std::vector<std::string> args, bool is_other_user) : args_(std::move(args)) {
        for (std::string& arg : args_) argv_.push_back(arg.data());
        argv_.push_back(nullptr);
        for (char** variable = environ; *variable != nullptr; ++variable) {
            const std::string_view text = *variable;
            const auto has_prefix = [&](std::string_view name) { return text.starts_with(name); };
            static constexpr std::string_view kInheritedPrefixes[] = {
                "PATH=", "LANG=", "LC_", "TZ=", "RAFTD_", "NOTIFY_SOCKET=", "WATCHDOG_", "INVOCATION_ID="};
            if (!is_other_user || std::ranges::any_of(kInheritedPrefixes, has_prefix)) envp_.push_back(*variable);
        }
        envp_.push_back(nullptr);
    }
    /// Keeps the program from acting as the main process of a service in which raftctl runs.
    void hide_service_manager() {
        std::erase_if(envp_, [](const char* variable) {
            const std::string_view text = variable == nullptr ? "" : variable;
            return text.starts_with("NOTIFY_SOCKET=") || text.starts_with("WATCHDOG_") ||
                   text.starts_with("INVOCATION_ID=");
        });
    }
    /// Replaces the current process. Returns only on failure.
    void exec() const { ::execve(argv_[0], argv_.data(), envp_.data()); }

private:
    std::vector<std::string> args_;
    std::vector<char*> argv_, envp_;
};

/// Runs between fork and exec, so it makes only async-signal-safe calls. On failure, writes errno to the pipe
/// `report`.
[[noreturn]] void exec_in_child(const ExecArgs& exec_args, const char* dir, const User* user, int log_fd, int report) {
    ::setsid();
    int null = ::open("/dev/null", O_RDONLY);
    ::dup2(null, STDIN_FILENO);
    ::dup2(log_fd, STDOUT_FILENO);
    ::dup2(log_fd, STDERR_FILENO);
    // Inherited descriptors would make the daemon hold a calling script's locks and keep its pipes open.
    ::close_range(STDERR_FILENO + 1, ~0u, CLOSE_RANGE_CLOEXEC);
    struct sigaction default_action {};
    default_action.sa_handler = SIG_DFL;
    for (int code : {SIGINT, SIGTERM, SIGPIPE, SIGHUP}) ::sigaction(code, &default_action, nullptr);
    if ((user == nullptr || become_user(*user)) && ::chdir(dir) == 0) exec_args.exec();
    int code = errno;
    [[maybe_unused]] ssize_t written = ::write(report, &code, sizeof code);
    ::_exit(127);
}

std::vector<std::string> daemon_command_line(const std::string& daemon, const LocalMember& member) {
    return {daemon, kConfigFlag, member.config_file()};
}

uint64_t file_size_or_zero(const std::string& path) {
    std::error_code ec;
    const uintmax_t bytes = std::filesystem::file_size(path, ec);
    return ec ? 0 : bytes;
}

Result<LaunchedProcess> spawn_detached(std::vector<std::string> args, const LocalMember& member) {
    const std::string program = args.front();
    std::string log_file = member.log_file();
    const std::optional<User> user = find_path_owner(member.dir);
    TRY(log_fd, open_for_writing(log_file, WriteMode::append));
    LaunchedProcess launched{member, 0, {}, static_cast<uint64_t>(std::max<off_t>(::lseek(log_fd, 0, SEEK_END), 0))};
    int report[2];
    if (::pipe2(report, O_CLOEXEC) != 0) {
        ::close(log_fd);
        return launch_errno_error("create a pipe");
    }
    ExecArgs exec_args(std::move(args), user.has_value());
    exec_args.hide_service_manager();
    launched.pid = ::fork();
    if (launched.pid == 0) exec_in_child(exec_args, member.dir.c_str(), user ? &*user : nullptr, log_fd, report[1]);
    int err = launched.pid < 0 ? errno : 0;
    ::close(log_fd);
    ::close(report[1]);
    int child_errno = 0;
    if (err == 0 && ::read(report[0], &child_errno, sizeof child_errno) == sizeof child_errno) err = child_errno;
    ::close(report[0]);
    if (err != 0) return exec_error(program, member, user, err);
    // The PID file is only informational. The lock on the data directory is authoritative.
    if (auto pid = open_for_writing(member.pid_file(), WriteMode::truncate)) {
        ::dprintf(*pid, "%d\n", launched.pid);
        ::close(*pid);
    }
    return launched;
}

int exit_code_of(int status) { return WIFEXITED(status) ? WEXITSTATUS(status) : 128 + WTERMSIG(status); }

/// Arranges for SIGTERM when `parent` exits. Returns false if it has already exited.
bool stop_with_parent(pid_t parent) { return ::prctl(PR_SET_PDEATHSIG, SIGTERM) == 0 && ::getppid() == parent; }

/// Runs in a forked child, so it makes only async-signal-safe calls.
[[noreturn]] void supervise(const ExecArgs& exec_args, const User* user, pid_t parent) {
    constexpr int kRestartDelayMs = 1000;
    ::close_range(STDERR_FILENO + 1, ~0u, 0);  // including the lock on the cluster directory
    for (int code : {SIGINT, SIGTERM, SIGHUP}) ::signal(code, SIG_DFL);
    if ((user != nullptr && !become_user(*user)) || !stop_with_parent(parent)) ::_exit(1);
    for (const pid_t self = ::getpid();; ::poll(nullptr, 0, kRestartDelayMs)) {
        const pid_t child = ::fork();
        if (child == 0 && stop_with_parent(self)) exec_args.exec();
        if (child == 0) ::_exit(2);
        int status = 0;
        if (child < 0 || ::waitpid(child, &status, 0) != child) continue;
        // A restart is pointless after a requested stop, a configuration error, or a conflict with another
        // process.
        for (const int final_code : {0, 2, 6, 7, 9})
            if (exit_code_of(status) == final_code) ::_exit(0);
    }
}

}  // namespace

Result<LaunchedProcess> launch(const Context& context, const std::string& daemon, const LocalMember& member) {
    return launch(context, daemon_command_line(daemon, member), member);
}

Result<LaunchedProcess> launch(const Context& context, std::vector<std::string> args, const LocalMember& member) {
    TRY(unit, find_unit(member));
    if (!unit) return spawn_detached(std::move(args), member);
    LaunchedProcess launched{member, 0, {}, file_size_or_zero(unit->log_file), unit};
    TRY_VOID(start_unit(context, *unit));
    return launched;
}

Result<LaunchedProcess> launch_joining_member(const std::string& daemon, const LocalMember& member) {
    std::vector<std::string> args = daemon_command_line(daemon, member);
    args.insert(args.end(), {"--peer", member.spec.peer, "--client", member.spec.client});
    return spawn_detached(std::move(args), member);
}

void poll_exit(LaunchedProcess& launched) {
    int status = 0;
    if (launched.unit && !launched.exit_code) {
        const UnitState state = query_unit_state(*launched.unit);
        launched.pid = state.pid;
        launched.exit_code = state.exit_code;
    }
    if (launched.unit || launched.exit_code || ::waitpid(launched.pid, &status, WNOHANG) != launched.pid) return;
    launched.exit_code = exit_code_of(status);
    remove_file(launched.member.pid_file());
}

std::vector<std::string> read_log_since_launch(const LaunchedProcess& launched, size_t count) {
    if (launched.unit && launched.unit->log_file.empty()) return read_log_tail(launched.member, count);
    std::ifstream file(launched.unit ? launched.unit->log_file : launched.member.log_file(), std::ios::binary);
    file.seekg(static_cast<std::streamoff>(launched.log_offset));
    std::deque<std::string> last;
    for (std::string line; std::getline(file, line);) {
        last.push_back(std::move(line));
        if (last.size() > count) last.pop_front();
    }
    return {last.begin(), last.end()};
}

Result<void> launch_supervised(std::vector<std::string> args, const LocalMember& member) {
    const std::optional<User> user = find_path_owner(member.dir);
    ExecArgs exec_args(std::move(args), user.has_value());
    exec_args.hide_service_manager();
    const pid_t parent = ::getpid(), child = ::fork();
    if (child == 0) supervise(exec_args, user ? &*user : nullptr, parent);
    if (child < 0) return launch_errno_error("start " + member.spec.name);
    return {};
}

Error exec_daemon(const std::string& daemon, const LocalMember& member) {
    const std::optional<User> user = find_path_owner(member.dir);
    const ExecArgs exec_args(daemon_command_line(daemon, member), user.has_value());
    if (!user || become_user(*user)) exec_args.exec();
    return exec_error(daemon, member, user, errno);
}

Result<ProcessOutput> run_program(std::vector<std::string> args, Duration timeout) {
    int output[2];
    if (::pipe2(output, O_CLOEXEC) != 0) return launch_errno_error("create a pipe");
    const std::string program = args.front();
    const ExecArgs exec_args(std::move(args), false);
    const pid_t child = ::fork();
    if (child == 0) exec_in_child(exec_args, "/", nullptr, output[1], -1);
    ::close(output[1]);
    ProcessOutput result;
    const Deadline deadline(timeout);
    bool is_eof = child < 0;
    while (!is_eof && !deadline.has_expired() && !is_interrupted()) {
        pollfd events[] = {{output[0], POLLIN, 0}, {interrupt_fd(), POLLIN, 0}};
        if (::poll(events, std::size(events), deadline.remaining_ms()) <= 0 || events[0].revents == 0) continue;
        char bytes[4096];
        const ssize_t count = ::read(output[0], bytes, sizeof bytes);
        is_eof = count <= 0;
        if (!is_eof) result.text.append(bytes, static_cast<size_t>(count));
    }
    ::close(output[0]);
    if (child < 0) return launch_errno_error("run " + program);
    if (!is_eof) ::kill(child, SIGKILL);
    int status = 0;
    ::waitpid(child, &status, 0);
    result.exit_code = exit_code_of(status);
    if (is_eof) return result;
    return error(Errc::unavailable, is_interrupted()
                                        ? program + " was interrupted"
                                        : fmt::format("{} timed out after {}", program, format_duration(timeout)));
}

}  // namespace raftd::cli
