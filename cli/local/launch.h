// Starts daemons and helper programs. A daemon is started through its systemd unit if it has one (systemd.h).
// Otherwise, it is detached into its own session and appends its output to the log file in the member's
// directory.
#pragma once

#include <optional>

#include "cli/local/systemd.h"

namespace raftd::cli {

/// A daemon that this process started and can poll for its exit status.
struct LaunchedProcess {
    MemberProgram program;
    pid_t pid = 0;
    std::optional<int> exit_code;       // set after exit: the exit code, or 128 + the signal number
    uint64_t log_offset = 0;            // byte offset in the log file at which this run's output begins
    std::optional<SystemdUnit> unit{};  // set if systemd runs the daemon; `pid` is 0 until it has started
};

/// Starts the executable `daemon` for `member` and returns without waiting for it to be ready. Uses the
/// member's systemd unit if there is one. Otherwise, spawns a detached process and writes its PID file; root
/// runs the process as the owner of the member's directory. Errors: io; any error of start_unit().
Result<LaunchedProcess> launch(const Context& context, const std::string& daemon, const LocalMember& member);
/// Starts `program` through its systemd unit or as a detached process.
/// `args` holds the executable's path and arguments. Errors: io; any error of start_unit().
Result<LaunchedProcess> launch(const Context& context, std::vector<std::string> args, const MemberProgram& program);
/// Starts a joining member as a detached process, passing its addresses on the command line. A systemd unit
/// cannot run the member yet, because cluster.toml does not list these addresses. Errors: io.
Result<LaunchedProcess> launch_joining_member(const std::string& daemon, const LocalMember& member);
/// Sets `launched.exit_code` if the process has exited. Does not wait for the exit.
void poll_exit(LaunchedProcess& launched);
/// Returns up to the last `count` lines that the daemon has logged since it was launched. If the daemon logs
/// to the journal, the result may include earlier lines.
std::vector<std::string> read_log_since_launch(const LaunchedProcess& launched, size_t count);
/// The descriptors through which a child reports to its parent.
struct ChildChannels {
    int output_fd = -1;  // for standard output and standard error
    int notify_fd = -1;  // a connected datagram socket for io::asio::notify_service_manager()
};
/// Starts a program for `member` as a child that is killed when this process exits, and returns its process ID.
/// `args` holds the executable's path and arguments. Errors: io.
Result<pid_t> launch_attached(std::vector<std::string> args, const LocalMember& member, ChildChannels channels);
/// Converts a status from waitpid() to the exit code, or to 128 + the signal number.
int exit_code_of(int status);

/// The exit status and output of a program that has finished.
struct ProcessOutput {
    int exit_code = 0;  // 128 + the signal number if killed by a signal
    std::string text;   // standard output and standard error, combined
};
/// Runs a program to completion and captures its output. `args` holds the executable's path and arguments. A
/// nonzero exit code is not an error, and is 127 if the program could not be executed. Errors: unavailable if
/// the program was killed because of `timeout` or an interrupt; io.
Result<ProcessOutput> run_program(std::vector<std::string> args, Duration timeout);

}  // namespace raftd::cli
