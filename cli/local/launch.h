// Starts programs. A daemon becomes a detached process (own session, no terminal) that appends its output to
// NODE/raftd.log; one that systemd runs is started by that (systemd.h).
#pragma once

#include <optional>

#include "cli/local/systemd.h"

namespace raftd::cli {

/// A daemon that this process started, so that it can learn how it ended.
struct LaunchedProcess {
    LocalMember member;
    pid_t pid = 0;
    std::optional<int> exit_code;       // once it has ended: exit code, or 128 + signal
    uint64_t log_offset = 0;            // where in raftd.log its lines begin
    std::optional<SystemdUnit> unit{};  // that runs it; `process` is 0 until it does
};

/// If root starts it, it runs as the owner of its folder. Writes NODE/raftd.pid. Errors: io; those of
/// start_unit().
Result<LaunchedProcess> launch(const Context& context, const std::string& daemon, const LocalMember& member);
/// The same of another program of ours: `words` are its path and arguments.
Result<LaunchedProcess> launch(const Context& context, std::vector<std::string> args,
                               const LocalMember& member);
/// One that joins: cluster.toml doesn't have its addresses yet, so no unit can run it. Errors: io.
Result<LaunchedProcess> launch_joining_member(const std::string& daemon, const LocalMember& member);
/// Sets `exit` when the process has ended.
void poll_exit(LaunchedProcess& launched);
/// The last log lines of a daemon that ended at once.
std::vector<std::string> read_log_since_launch(const LaunchedProcess& launched, size_t count);
/// Runs a program from a child process that restarts it after a crash, and stops it when this process exits.
/// The supervision continues after become(). `words` are the program's path and arguments.
Result<void> launch_supervised(std::vector<std::string> args, const LocalMember& member);
/// Replaces this process by the daemon; returns only when that fails.
Error exec_daemon(const std::string& daemon, const LocalMember& member);

/// What another program said, on both of its outputs, and how it ended.
struct ProcessOutput {
    int exit_code = 0;  // or 128 + signal
    std::string text;
};
/// Runs it to its end; `words` are its path and arguments. Errors: io, unavailable (it was ended after
/// `patience`, or by an interrupt).
Result<ProcessOutput> run_program(std::vector<std::string> args, Duration timeout);

}  // namespace raftd::cli
