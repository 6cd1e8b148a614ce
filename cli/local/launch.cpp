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
#include "cli/local/supervision.h"
#include "conf/units.h"
#include "io/asio/process.h"

namespace raftd::cli {
namespace {

constexpr const char* kConfigFlag = "--config";

Error launch_errno_error(const std::string& action) { return os_error(Errc::io, "cannot " + action, errno); }

/// Describes a failed exec. Root runs a daemon as `user`, the owner of the member's directory, because that
/// user controls raftd.toml and needs access to the daemon's files.
Error exec_error(const std::string& daemon, const LocalMember& member, const std::optional<User>& user, int err) {
    const std::string message = "cannot run " + daemon;
    if (!user || err == EAGAIN || err == ENOMEM) return os_error(Errc::io, message, err);
    return os_error(Errc::io, fmt::format("{} as {}, who owns {}", message, user->name, member.dir), err,
                    user->can_reach_root ? fmt::format("install the program where {} can execute it", user->name)
                                         : fmt::format("{} cannot access {}: move the directory or chown it to root",
                                                       user->name, user->owned_root.string()));
}

/// The arguments and environment for execve(). Another user could read the environment, so a program that
/// runs as another user inherits only PATH and the locale, time zone and raftd variables.
class ExecArgs {
public:
    ExecArgs(std::vector<std::string> args, bool is_other_user) : args_(std::move(args)) {
        for (std::string& arg : args_) argv_.push_back(arg.data());
        argv_.push_back(nullptr);

        for (char** variable = environ; *variable != nullptr; ++variable) {
            const std::string_view text = *variable;
            const auto has_prefix = [&](std::string_view name) { return text.starts_with(name); };
            static constexpr std::string_view kInheritedPrefixes[] = {"PATH=", "LANG=", "LC_", "TZ=", "RAFTD_"};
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
    /// Adds `assignment`, which has the form NAME=VALUE, to the environment.
    void add_variable(std::string assignment) {
        envp_.insert(envp_.begin(), added_variables_.emplace_back(std::move(assignment)).data());
    }
    /// Replaces the current process. Returns only on failure.
    void exec() const { ::execve(argv_[0], argv_.data(), envp_.data()); }

private:
    std::vector<std::string> args_;
    std::deque<std::string> added_variables_;
    std::vector<char*> argv_, envp_;
};

/// Ties a program to the process that supervises it.
struct Supervision {
    pid_t parent = 0;  // The program is killed when this process exits.
    int notify_fd = -1;
};

/// Runs between fork and exec, so it makes only async-signal-safe calls. On failure, writes errno to the pipe
/// `report`.
[[noreturn]] void exec_in_child(const ExecArgs& exec_args, const char* dir, const User* user, int log_fd, int report,
                                const std::optional<Supervision>& supervision = {}) {
    ::setsid();
    const int input = supervision ? supervision->notify_fd : ::open("/dev/null", O_RDONLY);
    ::dup2(input, STDIN_FILENO);
    ::dup2(log_fd, STDOUT_FILENO);
    ::dup2(log_fd, STDERR_FILENO);
    // Inherited descriptors would make the daemon hold a calling script's locks and keep its pipes open.
    constexpr int kReport = STDERR_FILENO + 1;
    if (report != kReport) ::dup3(report, kReport, O_CLOEXEC);
    ::closefrom(kReport + 1);

    // An ignored signal would stay ignored after the exec. init_process() has already unblocked all signals.
    struct sigaction default_action {};
    default_action.sa_handler = SIG_DFL;
    for (int code = 1; code < NSIG; ++code) ::sigaction(code, &default_action, nullptr);
    // The parent may forward a SIGHUP before the program has installed its handler.
    if (supervision) ::signal(SIGHUP, SIG_IGN);

    // Changing the user would clear the signal for the parent's death, so it comes first.
    const bool is_prepared = (user == nullptr || become_user(*user)) && ::chdir(dir) == 0;
    const auto tie_to_parent = [&] {
        // If the parent has exited before the prctl(), no signal will come.
        return ::prctl(PR_SET_PDEATHSIG, SIGKILL) == 0 && ::getppid() == supervision->parent;
    };
    if (is_prepared && (!supervision || tie_to_parent())) exec_args.exec();
    int code = errno;
    [[maybe_unused]] ssize_t written = ::write(kReport, &code, sizeof code);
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

/// Starts a program in the member's directory and returns its process ID.
Result<pid_t> spawn(std::vector<std::string> args, const LocalMember& member, int log_fd,
                    const std::optional<Supervision>& supervision) {
    const std::string program = args.front();
    const std::optional<User> user = find_path_owner(member.dir);
    int report[2];
    if (::pipe2(report, O_CLOEXEC) != 0) return launch_errno_error("create a pipe");

    ExecArgs exec_args(std::move(args), user.has_value());
    exec_args.hide_service_manager();
    if (supervision) exec_args.add_variable(fmt::format("NOTIFY_SOCKET={}", io::asio::kNotifyThroughStdin));

    const pid_t pid = ::fork();
    if (pid == 0) exec_in_child(exec_args, member.dir.c_str(), user ? &*user : nullptr, log_fd, report[1], supervision);
    int err = pid < 0 ? errno : 0;
    ::close(report[1]);

    // A successful exec closes the pipe without a write, so data in the pipe is the errno of a failure.
    int child_errno = 0;
    if (err == 0 && ::read(report[0], &child_errno, sizeof child_errno) == sizeof child_errno) err = child_errno;
    ::close(report[0]);
    if (err != 0) return exec_error(program, member, user, err);
    return pid;
}

Result<LaunchedProcess> spawn_detached(std::vector<std::string> args, const MemberProgram& program) {
    if (is_supervised(program.member.dir)) return error(Errc::conflict, "raftctl run supervises " + program.subject());

    TRY(log_fd, open_for_writing(program.log_file(), WriteMode::append));
    const auto log_offset = static_cast<uint64_t>(std::max<off_t>(::lseek(log_fd, 0, SEEK_END), 0));
    const Result<pid_t> spawned = spawn(std::move(args), program.member, log_fd, std::nullopt);
    ::close(log_fd);
    if (!spawned) return spawned.error();

    LaunchedProcess launched{program, *spawned, {}, log_offset};

    // The PID file is only informational. The lock on the data directory is authoritative.
    if (auto pid = open_for_writing(program.pid_file(), WriteMode::truncate)) {
        ::dprintf(*pid, "%d\n", launched.pid);
        ::close(*pid);
    }
    return launched;
}

}  // namespace

Result<LaunchedProcess> launch(const Context& context, const std::string& daemon, const LocalMember& member) {
    return launch(context, daemon_command_line(daemon, member), daemon_of(member));
}

Result<LaunchedProcess> launch(const Context& context, std::vector<std::string> args, const MemberProgram& program) {
    TRY(unit, find_unit(program));
    if (!unit) return spawn_detached(std::move(args), program);

    LaunchedProcess launched{program, 0, {}, file_size_or_zero(unit->log_file), unit};
    TRY_VOID(start_unit(context, *unit));
    return launched;
}

Result<LaunchedProcess> launch_joining_member(const std::string& daemon, const LocalMember& member) {
    std::vector<std::string> args = daemon_command_line(daemon, member);
    args.insert(args.end(), {"--peer", member.spec.peer, "--client", member.spec.client});
    return spawn_detached(std::move(args), daemon_of(member));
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
    (void)remove_file(launched.program.pid_file());
}

std::vector<std::string> read_log_since_launch(const LaunchedProcess& launched, size_t count) {
    if (launched.unit && launched.unit->log_file.empty()) return read_log_tail(launched.program, count);

    std::ifstream file(launched.unit ? launched.unit->log_file : launched.program.log_file(), std::ios::binary);
    file.seekg(static_cast<std::streamoff>(launched.log_offset));
    std::deque<std::string> last;
    for (std::string line; std::getline(file, line);) {
        last.push_back(std::move(line));
        if (last.size() > count) last.pop_front();
    }
    return {last.begin(), last.end()};
}

Result<pid_t> launch_attached(std::vector<std::string> args, const LocalMember& member, ChildChannels channels) {
    return spawn(std::move(args), member, channels.output_fd, Supervision{::getpid(), channels.notify_fd});
}

int exit_code_of(int status) { return WIFEXITED(status) ? WEXITSTATUS(status) : 128 + WTERMSIG(status); }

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
