#include "cli/records/shell_command.h"

#include <signal.h>
#include <sys/mman.h>
#include <sys/wait.h>
#include <unistd.h>

#include <algorithm>
#include <cstring>
#include <vector>

#include "base/format.h"
#include "cli/files/shell.h"
#include "cli/records/read_options.h"
#include "io/asio/posix.h"

namespace raftd::cli {
namespace {

constexpr std::string_view kRecordVariables[] = {"RAFTD_LSN", "RAFTD_TIMESTAMP_MS", "RAFTD_TOPIC",   "RAFTD_POSITION",
                                                 "RAFTD_KEY", "RAFTD_KEY_BASE64",   "RAFTD_HEADERS", "RAFTD_TOMBSTONE"};

Error shell_command_error(const std::string& label, int error_number) {
    return os_error(Errc::failed, fmt::format("cannot run the command for {}", label), error_number);
}

/// Returns the environment of this process with the variables that describe `record`.
std::vector<std::string> record_environment(const Record& record) {
    std::vector<std::string> variables{fmt::format("RAFTD_LSN={}", record.lsn),
                                       fmt::format("RAFTD_TIMESTAMP_MS={}", record.time.time_since_epoch().count())};
    if (record.position) {
        variables.push_back(fmt::format("RAFTD_TOPIC={}", record.topic));
        variables.push_back(fmt::format("RAFTD_POSITION={}", *record.position));
    }
    if (record.key && record.key->find('\0') == std::string_view::npos)
        variables.push_back(fmt::format("RAFTD_KEY={}", *record.key));
    if (record.key) variables.push_back("RAFTD_KEY_BASE64=" + encode_base64(as_bytes(*record.key)));
    if (!record.headers.empty()) variables.push_back("RAFTD_HEADERS=" + headers_to_json(record));
    if (record.is_tombstone) variables.emplace_back("RAFTD_TOMBSTONE=1");

    // Linux cannot start a program with a variable of 128 KiB, so such a record would block the consumer forever.
    std::erase_if(variables, [](const std::string& variable) { return variable.size() >= (128u << 10); });

    // Inherit the rest of the environment. An inherited variable must not pass for a field that this record lacks.
    for (char** entry = environ; *entry != nullptr; ++entry) {
        const std::string_view variable = *entry;
        const std::string_view name = variable.substr(0, variable.find('='));
        if (std::ranges::count(kRecordVariables, name) == 0) variables.emplace_back(variable);
    }
    return variables;
}

Result<pid_t> start_shell_command(const std::string& command, const Record& record, const std::string& label) {
    // With an in-memory file instead of a pipe, raftctl cannot block on a command that does not read its input, and
    // the command cannot receive a partial record if raftctl is killed.
    const int input = ::memfd_create("record", MFD_CLOEXEC);
    if (input < 0) return shell_command_error(label, errno);

    pid_t pid = 0;
    int code = io::asio::posix::write_at(input, 0, as_bytes(record.data)).error;
    if (code == 0) code = spawn_shell(command, record_environment(record), {input, 1, 2}, 0, pid);
    ::close(input);
    if (code != 0) return shell_command_error(label, code);
    return pid;
}

}  // namespace

Result<void> run_shell_command(const std::string& command, const Record& record, const std::string& label,
                               const std::function<void()>& on_wait) {
    // If the parent process left SIGCHLD ignored, the kernel would discard the exit status. The signal is blocked so
    // that it stays pending for sigtimedwait().
    ::signal(SIGCHLD, SIG_DFL);
    sigset_t child_exit;
    ::sigemptyset(&child_exit);
    ::sigaddset(&child_exit, SIGCHLD);
    ::sigprocmask(SIG_BLOCK, &child_exit, nullptr);

    TRY(pid, start_shell_command(command, record, label));
    int status = 0;
    for (pid_t exited = 0; exited != pid;) {
        constexpr timespec kWaitInterval{0, 100'000'000};
        if (::sigtimedwait(&child_exit, nullptr, &kWaitInterval) < 0 && errno == EAGAIN) on_wait();
        exited = ::waitpid(pid, &status, WNOHANG);
        if (exited < 0) return shell_command_error(label, errno);
    }

    if (WIFSIGNALED(status))
        return error(Errc::failed, fmt::format("the command for {} was killed by signal {}", label, WTERMSIG(status)));
    if (WEXITSTATUS(status) == 0) return {};
    return error(Errc::failed, fmt::format("the command for {} failed with exit code {}", label, WEXITSTATUS(status)));
}

}  // namespace raftd::cli
