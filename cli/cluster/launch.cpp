#include "cli/cluster/launch.h"

#include <fcntl.h>
#include <poll.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <csignal>
#include <cstdio>
#include <cstdlib>
#include <cstring>
#include <deque>
#include <filesystem>
#include <fstream>
#include <iterator>

#include "cli/files/files.h"
#include "cli/text/deadline.h"
#include "conf/units.h"

namespace raftd::cli {
namespace {

constexpr const char* kConfigFlag = "--config";

Error system_error(const std::string& doing) { return os_error(Errc::io, "can't " + doing, errno); }

/// Root runs a daemon as the owner of its folder: they decide by raftd.toml what it opens, and need its
/// files.
Error cant_run(const std::string& daemon, const LocalMember& member, const std::optional<User>& user,
               int number) {
    const std::string what = "can't run " + daemon;
    if (!user) return os_error(Errc::io, what, number);
    return os_error(Errc::io, what + " as " + user->name + ", who owns " + member.folder, number,
                    user->reaches
                        ? "install it where " + user->name + " may run it"
                        : "they can't reach " + user->from.string() + ": move it, or give it to root");
}

/// The daemon's arguments and environment. If it runs as another user, it gets only root's variables for
/// language, time zone, programs and the service manager: that user may read them.
class Call {
public:
    Call(std::vector<std::string> words, bool as_other) : words_(std::move(words)) {
        for (std::string& word : words_) arguments_.push_back(word.data());
        arguments_.push_back(nullptr);
        for (char** variable = environ; *variable != nullptr; ++variable) {
            const std::string_view text = *variable;
            const auto is_for_all = [&](std::string_view name) { return text.starts_with(name); };
            static constexpr std::string_view kForAll[] = {
                "PATH=", "LANG=", "LC_", "TZ=", "RAFTD_", "NOTIFY_SOCKET=", "WATCHDOG_", "INVOCATION_ID="};
            if (!as_other || std::any_of(std::begin(kForAll), std::end(kForAll), is_for_all))
                variables_.push_back(*variable);
        }
        variables_.push_back(nullptr);
    }
    /// Keeps the program from acting as the main process of a service in which raftctl runs.
    void hide_service_manager() {
        std::erase_if(variables_, [](const char* variable) {
            const std::string_view text = variable == nullptr ? "" : variable;
            return text.starts_with("NOTIFY_SOCKET=") || text.starts_with("WATCHDOG_") ||
                   text.starts_with("INVOCATION_ID=");
        });
    }
    /// Returns only when it fails.
    void run() const { ::execve(arguments_[0], arguments_.data(), variables_.data()); }

private:
    std::vector<std::string> words_;
    std::vector<char*> arguments_, variables_;
};

/// Between fork and exec: only calls that are safe there. Reports errno through the pipe when it fails.
[[noreturn]] void run_child(const Call& call, const char* folder, const User* user, int log, int report) {
    ::setsid();
    int null = ::open("/dev/null", O_RDONLY);
    ::dup2(null, STDIN_FILENO);
    ::dup2(log, STDOUT_FILENO);
    ::dup2(log, STDERR_FILENO);
    // A daemon that kept the script's files open would hold its locks, and its pipes would never end.
    ::close_range(STDERR_FILENO + 1, ~0u, CLOSE_RANGE_CLOEXEC);
    struct sigaction usual {};
    usual.sa_handler = SIG_DFL;
    for (int number : {SIGINT, SIGTERM, SIGPIPE, SIGHUP}) ::sigaction(number, &usual, nullptr);
    if ((user == nullptr || become_user(*user)) && ::chdir(folder) == 0) call.run();
    int number = errno;
    [[maybe_unused]] ssize_t written = ::write(report, &number, sizeof number);
    ::_exit(127);
}

std::vector<std::string> daemon_words(const std::string& daemon, const LocalMember& member) {
    return {daemon, kConfigFlag, member.config_file()};
}

uint64_t size_of(const std::string& path) {
    std::error_code fault;
    const uintmax_t bytes = std::filesystem::file_size(path, fault);
    return fault ? 0 : bytes;
}

Result<Launched> run_by_hand(std::vector<std::string> words, const LocalMember& member) {
    const std::string program = words.front();
    std::string log_file = member.log_file();
    const std::optional<User> user = owner_of_way(member.folder);
    TRY(log, open_to_write(log_file, WriteFrom::end));
    Launched launched{member, 0, {}, static_cast<uint64_t>(std::max<off_t>(::lseek(log, 0, SEEK_END), 0))};
    int report[2];
    if (::pipe2(report, O_CLOEXEC) != 0) {
        ::close(log);
        return system_error("make a pipe");
    }
    Call call(std::move(words), user.has_value());
    call.hide_service_manager();
    launched.process = ::fork();
    if (launched.process == 0)
        run_child(call, member.folder.c_str(), user ? &*user : nullptr, log, report[1]);
    int failure = launched.process < 0 ? errno : 0;
    ::close(log);
    ::close(report[1]);
    int number = 0;
    if (failure == 0 && ::read(report[0], &number, sizeof number) == sizeof number) failure = number;
    ::close(report[0]);
    if (failure != 0) return cant_run(program, member, user, failure);
    // A note for people: what counts is the lock on the data directory.
    if (auto pid = open_to_write(member.pid_file(), WriteFrom::beginning)) {
        ::dprintf(*pid, "%d\n", launched.process);
        ::close(*pid);
    }
    return launched;
}

int exit_in(int status) { return WIFEXITED(status) ? WEXITSTATUS(status) : 128 + WTERMSIG(status); }

/// Arranges for SIGTERM when `parent` exits. Returns false if it has already exited.
bool stop_with_parent(pid_t parent) {
    return ::prctl(PR_SET_PDEATHSIG, SIGTERM) == 0 && ::getppid() == parent;
}

/// Runs in a forked child, so it makes only async-signal-safe calls.
[[noreturn]] void supervise(const Call& call, const User* user, pid_t parent) {
    constexpr int kRestartDelayMs = 1000;
    ::close_range(STDERR_FILENO + 1, ~0u, 0);  // among them the lock on the cluster's directory
    for (int number : {SIGINT, SIGTERM, SIGHUP}) ::signal(number, SIG_DFL);
    if ((user != nullptr && !become_user(*user)) || !stop_with_parent(parent)) ::_exit(1);
    for (const pid_t self = ::getpid();; ::poll(nullptr, 0, kRestartDelayMs)) {
        const pid_t child = ::fork();
        if (child == 0 && stop_with_parent(self)) call.run();
        if (child == 0) ::_exit(2);
        int status = 0;
        if (child < 0 || ::waitpid(child, &status, 0) != child) continue;
        // A restart is pointless after a requested stop, a configuration error, or a conflict with another
        // process.
        for (const int final_code : {0, 2, 6, 7, 9})
            if (exit_in(status) == final_code) ::_exit(0);
    }
}

}  // namespace

Result<Launched> launch(const Context& context, const std::string& daemon, const LocalMember& member) {
    return launch(context, daemon_words(daemon, member), member);
}

Result<Launched> launch(const Context& context, std::vector<std::string> words, const LocalMember& member) {
    TRY(service, service_of(member));
    if (!service) return run_by_hand(std::move(words), member);
    Launched launched{member, 0, {}, size_of(service->log_file), service};
    TRY_VOID(start_service(context, *service));
    return launched;
}

Result<Launched> launch_new(const std::string& daemon, const LocalMember& member) {
    std::vector<std::string> words = daemon_words(daemon, member);
    words.insert(words.end(), {"--peer", member.spec.peer, "--client", member.spec.client});
    return run_by_hand(std::move(words), member);
}

void look_after(Launched& launched) {
    int status = 0;
    if (launched.service && !launched.exit) {
        const ServiceState state = state_of(*launched.service);
        launched.process = state.process;
        launched.exit = state.exit;
    }
    if (launched.service || launched.exit ||
        ::waitpid(launched.process, &status, WNOHANG) != launched.process)
        return;
    launched.exit = exit_in(status);
    remove_file(launched.member.pid_file());
}

std::vector<std::string> its_log(const Launched& launched, size_t lines) {
    if (launched.service && launched.service->log_file.empty()) return last_words(launched.member, lines);
    std::ifstream file(launched.service ? launched.service->log_file : launched.member.log_file(),
                       std::ios::binary);
    file.seekg(static_cast<std::streamoff>(launched.log_from));
    std::deque<std::string> last;
    for (std::string line; std::getline(file, line);) {
        last.push_back(std::move(line));
        if (last.size() > lines) last.pop_front();
    }
    return {last.begin(), last.end()};
}

Result<void> launch_supervised(std::vector<std::string> words, const LocalMember& member) {
    const std::optional<User> user = owner_of_way(member.folder);
    Call call(std::move(words), user.has_value());
    call.hide_service_manager();
    const pid_t parent = ::getpid(), child = ::fork();
    if (child == 0) supervise(call, user ? &*user : nullptr, parent);
    if (child < 0) return system_error("start " + member.spec.name);
    return {};
}

Error become(const std::string& daemon, const LocalMember& member) {
    const std::optional<User> user = owner_of_way(member.folder);
    const Call call(daemon_words(daemon, member), user.has_value());
    if (!user || become_user(*user)) call.run();
    return cant_run(daemon, member, user, errno);
}

Result<Said> run_program(std::vector<std::string> words, Duration patience) {
    int output[2];
    if (::pipe2(output, O_CLOEXEC) != 0) return system_error("make a pipe");
    const std::string program = words.front();
    const Call call(std::move(words), false);
    const pid_t child = ::fork();
    if (child == 0) run_child(call, "/", nullptr, output[1], -1);
    ::close(output[1]);
    Said said;
    const Deadline deadline(patience);
    bool ended = child < 0;
    while (!ended && !deadline.over() && !interrupted()) {
        pollfd events[] = {{output[0], POLLIN, 0}, {interrupt_fd(), POLLIN, 0}};
        if (::poll(events, std::size(events), deadline.left_ms()) <= 0 || events[0].revents == 0) continue;
        char bytes[4096];
        const ssize_t count = ::read(output[0], bytes, sizeof bytes);
        ended = count <= 0;
        if (!ended) said.text.append(bytes, static_cast<size_t>(count));
    }
    ::close(output[0]);
    if (child < 0) return system_error("run " + program);
    if (!ended) ::kill(child, SIGKILL);
    int status = 0;
    ::waitpid(child, &status, 0);
    said.exit = exit_in(status);
    if (ended) return said;
    return error(
        Errc::unavailable,
        program + (interrupted() ? " was interrupted" : " didn't end within " + text_of_duration(patience)));
}

}  // namespace raftd::cli
