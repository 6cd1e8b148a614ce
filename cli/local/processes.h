// Inspects processes through /proc, and waits for members and gateways that have lost their directory.
// These stop by themselves (lib/io/asio/directory.h), but keep their ports for a moment. All calls block.
#pragma once

#include <sys/types.h>

#include <filesystem>
#include <optional>
#include <string>
#include <vector>

#include "conf/settings.h"

namespace raftd::cli {

/// Returns the IDs of all processes that are visible in /proc.
std::vector<pid_t> list_processes();
/// Returns the name of the program that `pid` runs, or "process" if it is unknown.
std::string process_name(pid_t pid);
/// Returns the absolute path of FILE if the process `pid` was started as `PROGRAM --config FILE`, or as raftd
/// with that flag. Returns an empty string if the process has other arguments, has exited or is not visible.
std::string process_config_file(pid_t pid);
/// Reads `config`, the result of process_config_file(). Returns std::nullopt if it is unreadable or invalid. Any user
/// can choose that file, so it is also refused if it is large or refers to a descriptor of this process.
std::optional<conf::NodeSettings> load_process_settings(const std::string& config);
/// Returns true if the process `pid` no longer exists or is a zombie.
bool has_exited(pid_t pid);
/// Waits a few seconds at most until the exited process `pid` has closed its files. They stay open until its last
/// thread is gone, and a thread that waits for a hung disk may never go.
void wait_for_closed_files(pid_t pid);
/// Returns true if the process `pid` is suspended by a signal such as SIGSTOP.
bool is_paused(pid_t pid);
/// Returns false if this user may not see the files and sockets of the process `pid`.
bool can_inspect(pid_t pid);
/// Returns false if /proc does not list the process `pid` for this user.
bool is_process_visible(pid_t pid);
/// Returns true if the real user of the process `pid` is `user`.
bool is_run_by_user(pid_t pid, uid_t user);
/// Returns false only if the process `pid` was certainly not started by systemd.
bool can_be_systemd_child(pid_t pid);
/// Returns the absolute path that the process `pid` was given with --log-file, if any.
std::optional<std::string> process_log_file(pid_t pid);
/// Returns the file to which the standard error of `pid` is redirected, or an empty string if there is none.
std::string process_stderr_file(pid_t pid);
/// Returns how many files the process `pid` may open, or std::nullopt if that is unknown.
std::optional<uint64_t> process_open_file_limit(pid_t pid);

/// Returns true if `pid` is a member or gateway whose directory was deleted, moved or replaced, or that has not opened
/// its directory yet.
bool has_lost_directory(pid_t pid);
/// Waits a few seconds at most for the processes that were started in or below `dir` and have lost their directory.
void wait_for_orphans(const std::filesystem::path& dir);

}  // namespace raftd::cli
