#include "cli/local/systemd.h"

#include <unistd.h>

#include <algorithm>
#include <cctype>
#include <cstdio>
#include <cstdlib>
#include <filesystem>
#include <iterator>
#include <sstream>

#include "base/format.h"
#include "cli/local/launch.h"

namespace raftd::cli {
namespace fs = std::filesystem;
namespace {

constexpr Duration kSystemctlTimeout = seconds(5);

/// Runs systemctl with `args`. Errors: not_found if systemctl is not installed; any error of run_program().
Result<ProcessOutput> run_systemctl(bool is_user_unit, std::vector<std::string> args) {
    TRY(program, find_program("systemctl"));
    args.insert(args.begin(), {program, is_user_unit ? "--user" : "--system", "--no-ask-password"});
    return run_program(std::move(args), kSystemctlTimeout);
}

/// Returns the value after `marker` in an ExecStart property. Values may contain unquoted spaces:
/// `{ path=/usr/bin/raftd ; argv[]=/usr/bin/raftd --config FILE --log-file LOG ; ignore_errors=no ; ... }`
std::string argument_after(const std::string& line, const std::string& marker) {
    const size_t pos = line.find(marker);
    if (pos == std::string::npos) return "";
    const size_t begin = pos + marker.size();
    return line.substr(begin, std::min(line.find(" --", begin), line.find(" ; ", begin)) - begin);
}

/// Returns the services that systemd has loaded, which include running, failed and enabled units. Finds no
/// services if systemd is not available.
Result<std::vector<SystemdUnit>> list_loaded_units(bool is_user_unit) {
    auto output =
        run_systemctl(is_user_unit, {"show", "--all", "--property=Id,MainPID,SubState,ExecStart", "*.service"});
    if (!output && output.error().code == Errc::not_found) return std::vector<SystemdUnit>();
    if (!output) return output.error();

    // The output has one block of properties for each unit, and an empty line between blocks.
    std::vector<SystemdUnit> units(1);
    std::istringstream lines(output->exit_code == 0 ? output->text : "");
    for (std::string line; std::getline(lines, line);) {
        SystemdUnit& unit = units.back();
        if (line.empty()) units.emplace_back();
        if (line.starts_with("Id=")) unit.name = line.substr(3);
        if (line.starts_with("MainPID=")) unit.pid = std::atoi(line.c_str() + 8);
        if (line.starts_with("SubState=auto-restart")) unit.is_restarting = true;
        if (!line.starts_with("ExecStart=")) continue;
        unit.program = fs::path(argument_after(line, "path=")).filename().string();
        unit.config = argument_after(line, " --config ");
        unit.log_file = argument_after(line, " --log-file ");
    }

    for (SystemdUnit& unit : units) unit.is_user_unit = is_user_unit;
    return units;
}

bool is_unit_for(const SystemdUnit& unit, const MemberProgram& program) {
    const std::string config = program.member.config_file();
    std::error_code ec;
    return !unit.config.empty() && unit.program == program.executable() &&
           (unit.config == config || fs::equivalent(unit.config, config, ec));
}

/// Escapes `path` for use in a unit name, where a dash stands for a slash.
std::string escape_unit_name(const std::string& path) {
    std::string text;
    for (const char c : path) {
        const bool is_safe = std::isalnum(static_cast<unsigned char>(c)) != 0 || c == '_' || c == '.';
        char code[8];
        std::snprintf(code, sizeof code, "\\x%02x", static_cast<unsigned char>(c));
        if (is_safe)
            text += c;
        else
            text += c == '/' ? "-" : code;
    }
    return text;
}

/// Builds an error from the first line of systemctl's output. Suggests sudo if permission is likely missing.
Error systemctl_error(const Context& context, const SystemdUnit& unit, const ProcessOutput& output) {
    const std::string reason = escape_unprintable(output.text.substr(0, output.text.find('\n')));
    const bool lacks_permission = ::geteuid() != 0 && !unit.is_user_unit;
    return error(lacks_permission ? Errc::denied : Errc::failed, "systemctl: " + reason,
                 lacks_permission ? "sudo " + command_line(context) : "systemctl status " + shell_quote(unit.name));
}

Result<void> send_unit_command(const Context& context, const SystemdUnit& unit, const std::string& verb) {
    print_note(context,
               fmt::format("systemctl {}{} {}", unit.is_user_unit ? "--user " : "", verb, shell_quote(unit.name)));
    TRY(output, run_systemctl(unit.is_user_unit, {"--no-block", verb, unit.name}));
    if (output.exit_code != 0) return systemctl_error(context, unit, output);
    return {};
}

}  // namespace

Result<std::optional<SystemdUnit>> find_unit(const MemberProgram& program) {
    // systemd unloads a disabled unit as soon as it stops, so remember units for a later start.
    static std::vector<SystemdUnit> known_units;
    static bool has_queried[2] = {};

    const ProcessState state = find_process(program);
    const std::optional<pid_t> pid = visible_pid(state);
    if (is_hidden(state) || (pid && !can_be_systemd_child(*pid))) return std::optional<SystemdUnit>();

    const auto matches = [&](const SystemdUnit& unit) { return pid ? unit.pid == *pid : is_unit_for(unit, program); };
    // A running program is identified by its process ID, and a stopped one by the command line of a unit.
    if (!pid) {
        if (const auto it = std::ranges::find_if(known_units, matches); it != known_units.end()) {
            it->pid = 0;
            return std::optional(*it);
        }
    }

    for (const bool is_user_unit : {false, true}) {
        if (is_user_unit && (::geteuid() == 0 || std::getenv("XDG_RUNTIME_DIR") == nullptr)) continue;
        if (!pid && has_queried[is_user_unit]) continue;

        TRY(units, list_loaded_units(is_user_unit));
        has_queried[is_user_unit] = true;
        std::ranges::copy_if(units, std::back_inserter(known_units),
                             [](const SystemdUnit& unit) { return !unit.config.empty(); });

        const auto match = std::ranges::find_if(units, matches);
        if (match == units.end()) continue;
        if (pid) {  // the unit may start the daemon through a wrapper script
            match->program = program.executable();
            match->config = program.member.config_file();
            if (match->log_file.empty()) match->log_file = process_stderr_file(*pid);
            known_units.insert(known_units.begin(), *match);
        }
        return std::optional(*match);
    }
    return std::optional<SystemdUnit>();
}

Result<void> start_unit(const Context& context, const SystemdUnit& unit) {
    (void)run_systemctl(unit.is_user_unit, {"reset-failed", unit.name});  // an error here is harmless
    return send_unit_command(context, unit, "start");
}

Result<void> stop_unit(const Context& context, const SystemdUnit& unit, bool kill) {
    // Request the stop before killing. Otherwise, systemd would see a crash and restart the unit.
    TRY_VOID(send_unit_command(context, unit, "stop"));
    if (kill) (void)run_systemctl(unit.is_user_unit, {"--signal=SIGKILL", "kill", unit.name});
    return {};
}

void print_disable_unit_hint(const Context& context, const LocalMember& member) {
    const auto unit = find_unit(daemon_of(member));
    if (!unit || !*unit || (*unit)->pid != 0) return;

    const auto output = run_systemctl((*unit)->is_user_unit, {"is-enabled", (*unit)->name});
    if (output && output->text.starts_with("enabled"))
        print_hint(context, fmt::format("systemctl {}disable {}", (*unit)->is_user_unit ? "--user " : "",
                                        shell_quote((*unit)->name)));
}

void print_enable_unit_hint(const Context& context, const LocalMember& member, const std::vector<LocalMember>& others,
                            const std::optional<SystemdUnit>& previous_unit) {
    // Derive the unit name from another member: if raftd@demo-n1 runs demo/n1, raftd@demo-n4 runs demo/n4.
    std::string enable_command;
    for (const LocalMember& other : others) {
        if (previous_unit || other.spec.data == member.spec.data) continue;
        const auto unit = find_unit(daemon_of(other));
        const std::string suffix = "-" + escape_unit_name(other.spec.data) + ".service";
        if (!unit || !*unit || !(*unit)->name.ends_with(suffix)) continue;
        const std::string& name = (*unit)->name;
        enable_command = fmt::format(
            "systemctl {}enable {} && ", (*unit)->is_user_unit ? "--user " : "",
            shell_quote(name.substr(0, name.size() - suffix.size()) + "-" + escape_unit_name(member.spec.data)));
        break;
    }

    if (!previous_unit && enable_command.empty()) return;
    print_note(context, member.spec.name + " is not managed by systemd yet");
    print_hint(context, enable_command + "raftctl restart " + member.spec.name);
}

UnitState query_unit_state(const SystemdUnit& unit) {
    UnitState state;
    const auto output =
        run_systemctl(unit.is_user_unit,
                      {"show", "--property=MainPID,Job,ActiveState,SubState,ExecMainCode,ExecMainStatus", unit.name});
    if (!output || output->exit_code != 0) return state;

    const std::string text = "\n" + output->text;
    const auto contains = [&](const char* line) { return text.find(line) != std::string::npos; };
    const auto read_number = [&](const char* name) {
        const size_t pos = text.find(name);
        return pos == std::string::npos ? 0 : std::atoi(text.c_str() + pos + std::string_view(name).size());
    };

    state.pid = read_number("\nMainPID=");

    // While a start job is pending, the exit status still describes the previous run.
    const bool is_down = contains("\nActiveState=failed\n") || contains("\nSubState=auto-restart\n");
    constexpr int kExited = 1;  // CLD_EXITED; other codes mean a signal
    if (is_down && read_number("\nJob=") == 0)
        state.exit_code = read_number("\nExecMainStatus=") + (read_number("\nExecMainCode=") == kExited ? 0 : 128);
    return state;
}

Result<std::vector<std::string>> JournalReader::read(size_t count) {
    TRY(program, find_program("journalctl"));
    TRY(output, run_program({program, "--quiet", "--no-pager", "--output=cat", "--show-cursor",
                             cursor_.empty() ? "--lines=" + std::to_string(count) : "--after-cursor=" + cursor_,
                             (unit_.is_user_unit ? "_SYSTEMD_USER_UNIT=" : "_SYSTEMD_UNIT=") + unit_.name},
                            kSystemctlTimeout));
    if (output.exit_code != 0)
        return error(Errc::denied, "journalctl: " + escape_unprintable(output.text.substr(0, output.text.find('\n'))));

    constexpr std::string_view kCursor = "-- cursor: ";
    std::vector<std::string> result;
    std::istringstream lines(output.text);
    for (std::string line; std::getline(lines, line);) {
        if (line.starts_with(kCursor))
            cursor_ = line.substr(kCursor.size());
        else
            result.push_back(std::move(line));
    }
    return result;
}

std::vector<std::string> read_log_tail(const MemberProgram& program, size_t count) {
    const auto unit = find_unit(program);
    if (!unit || !*unit) return read_last_lines(current_log_file(program), count);
    if (!(*unit)->log_file.empty()) return read_last_lines((*unit)->log_file, count);
    auto lines = JournalReader(**unit).read(count);
    return lines ? *lines : std::vector<std::string>();
}

std::string log_location(const MemberProgram& program) {
    const auto unit = find_unit(program);
    if (!unit || !*unit) return current_log_file(program);
    return (*unit)->log_file.empty() ? "the journal of " + (*unit)->name : (*unit)->log_file;
}

}  // namespace raftd::cli
