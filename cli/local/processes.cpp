#include "cli/local/processes.h"

#include <signal.h>

#include <algorithm>
#include <cerrno>
#include <charconv>
#include <cstdlib>
#include <fstream>
#include <iterator>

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
    // The state follows the program's name in parentheses, and the name may itself contain ") ".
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

bool is_process_visible(pid_t pid) {
    return conf::read_text_file("/proc/" + std::to_string(pid) + "/comm").has_value();
}

bool is_run_by_user(pid_t pid, uid_t user) {
    std::ifstream file("/proc/" + std::to_string(pid) + "/status");
    for (std::string line; std::getline(file, line);)
        if (line.starts_with("Uid:")) return std::strtoul(line.c_str() + 4, nullptr, 10) == user;
    return false;
}

bool can_be_systemd_child(pid_t pid) {
    // systemd sets INVOCATION_ID for every service, but child processes may inherit the variable.
    std::ifstream file("/proc/" + std::to_string(pid) + "/environ", std::ios::binary);
    const std::string variables{std::istreambuf_iterator<char>(file), {}};
    return variables.empty() || ('\0' + variables).find(std::string("\0INVOCATION_ID=", 15)) != std::string::npos;
}

std::optional<std::string> process_log_file(pid_t pid) {
    const fs::path proc_dir = "/proc/" + std::to_string(pid);
    std::ifstream file(proc_dir / "cmdline", std::ios::binary);
    std::error_code ec;
    for (std::string previous, argument; std::getline(file, argument, '\0'); previous = argument)
        if (previous == "--log-file") return (fs::read_symlink(proc_dir / "cwd", ec) / argument).string();
    return std::nullopt;
}

std::string process_stderr_file(pid_t pid) {
    std::error_code ec;
    const fs::path link = fs::read_symlink("/proc/" + std::to_string(pid) + "/fd/2", ec);
    return fs::is_regular_file(link, ec) ? link.string() : "";
}

std::optional<uint64_t> process_open_file_limit(pid_t pid) {
    constexpr std::string_view kLabel = "Max open files";
    std::ifstream file("/proc/" + std::to_string(pid) + "/limits");
    for (std::string line; std::getline(file, line);)
        if (line.starts_with(kLabel)) return std::strtoull(line.c_str() + kLabel.size(), nullptr, 10);
    return std::nullopt;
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

}  // namespace raftd::cli
