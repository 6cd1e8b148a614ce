#include "cli/files/shell.h"

#include <fcntl.h>
#include <signal.h>
#include <spawn.h>
#include <sys/wait.h>
#include <unistd.h>

#include <cerrno>

#include "cli/framework/deadline.h"

namespace raftd::cli {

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
        // Check for the exit before reading, so that the last read sees everything that the command has printed.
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
    // The command has its own process group, so this also kills the processes that it has started.
    if (!output) ::kill(-pid, SIGKILL);
    ::waitpid(pid, nullptr, 0);
    return output;
}

}  // namespace raftd::cli
