#include "cli/cluster/services.h"

#include <unistd.h>

#include <algorithm>
#include <cctype>
#include <cstdio>
#include <cstdlib>
#include <filesystem>
#include <fstream>
#include <iterator>
#include <sstream>

#include "cli/cluster/launch.h"

namespace raftd::cli {
namespace fs = std::filesystem;
namespace {

constexpr Duration kServiceAnswerTime = seconds(5);

/// Errors: not_found (there is no systemctl); those of run_program().
Result<Said> systemctl(bool of_user, std::vector<std::string> words) {
    TRY(program, find_program("systemctl"));
    words.insert(words.begin(), {program, of_user ? "--user" : "--system", "--no-ask-password"});
    return run_program(std::move(words), kServiceAnswerTime);
}

/// Of `{ path=/usr/bin/raftd ; argv[]=/usr/bin/raftd --config FILE --log-file LOG ; ignore_errors=no ; ...
/// }`, where names with spaces aren't quoted.
std::string word_behind(const std::string& line, const std::string& mark) {
    const size_t at = line.find(mark);
    if (at == std::string::npos) return "";
    const size_t begin = at + mark.size();
    return line.substr(begin, std::min(line.find(" --", begin), line.find(" ; ", begin)) - begin);
}

/// All units that this systemd has in memory: those that run or gave up, and those that it would start with
/// the machine. Empty where there is no systemd.
Result<std::vector<Service>> loaded_services(bool of_user) {
    auto said =
        systemctl(of_user, {"show", "--all", "--property=Id,MainPID,SubState,ExecStart", "*.service"});
    if (!said && said.error().code == Errc::not_found) return std::vector<Service>();
    if (!said) return said.error();
    std::vector<Service> services(1);
    std::istringstream lines(said->exit == 0 ? said->text : "");
    for (std::string line; std::getline(lines, line);) {
        Service& service = services.back();
        if (line.empty()) services.emplace_back();
        if (line.starts_with("Id=")) service.name = line.substr(3);
        if (line.starts_with("MainPID=")) service.process = std::atoi(line.c_str() + 8);
        if (line.starts_with("SubState=auto-restart")) service.restarts = true;
        if (!line.starts_with("ExecStart=")) continue;
        service.program = fs::path(word_behind(line, "path=")).filename().string();
        service.config = word_behind(line, " --config ");
        service.log_file = word_behind(line, " --log-file ");
    }
    for (Service& service : services) service.of_user = of_user;
    return services;
}

/// systemd tells each process that it starts; its children may have heard it, too. True also if we can't
/// know.
bool may_be_service(pid_t process) {
    std::ifstream file("/proc/" + std::to_string(process) + "/environ", std::ios::binary);
    const std::string variables{std::istreambuf_iterator<char>(file), {}};
    return variables.empty() ||
           ('\0' + variables).find(std::string("\0INVOCATION_ID=", 15)) != std::string::npos;
}

/// Where its standard error leads, if to a file.
std::string error_file_of(pid_t process) {
    std::error_code fault;
    const fs::path link = fs::read_symlink("/proc/" + std::to_string(process) + "/fd/2", fault);
    return fs::is_regular_file(link, fault) ? link.string() : "";
}

bool would_run(const Service& service, const LocalMember& member) {
    std::error_code fault;
    return !service.config.empty() && service.program == member.program &&
           (service.config == member.config_file() ||
            fs::equivalent(service.config, member.config_file(), fault));
}

/// As systemd writes it in the name of a unit, where a dash stands for a slash.
std::string escaped(const std::string& path) {
    std::string text;
    for (const char c : path) {
        const bool plain = std::isalnum(static_cast<unsigned char>(c)) != 0 || c == '_' || c == '.';
        char code[8];
        std::snprintf(code, sizeof code, "\\x%02x", static_cast<unsigned char>(c));
        text += plain ? std::string(1, c) : c == '/' ? "-" : code;
    }
    return text;
}

/// The first line of what systemctl said, with the way to the right that was missing.
Error refusal_by(const Context& context, const Service& service, const Said& said) {
    const std::string why = printable(said.text.substr(0, said.text.find('\n')));
    const bool lacks_right = ::geteuid() != 0 && !service.of_user;
    return error(lacks_right ? Errc::denied : Errc::failed, "systemctl: " + why,
                 lacks_right ? "sudo " + context.typed : "systemctl status " + shell_word(service.name));
}

Result<void> tell(const Context& context, const Service& service, const std::string& what) {
    note(context, std::string("systemctl ") + (service.of_user ? "--user " : "") + what + " " + service.name);
    TRY(said, systemctl(service.of_user, {"--no-block", what, service.name}));
    if (said.exit != 0) return refusal_by(context, service, said);
    return {};
}

}  // namespace

Result<std::optional<Service>> service_of(const LocalMember& member) {
    // systemd forgets a unit that isn't enabled as soon as it has stopped, and then a restart needs it.
    static std::vector<Service> known;
    static bool asked[2] = {};
    const pid_t process = running_process(member);
    if (process < 0 || (process > 0 && !may_be_service(process))) return std::optional<Service>();
    const auto is_it = [&](const Service& one) {
        return process > 0 ? one.process == process : would_run(one, member);
    };
    if (process == 0) {
        if (const auto it = std::ranges::find_if(known, is_it); it != known.end()) {
            it->process = 0;
            return std::optional(*it);
        }
    }
    for (const bool of_user : {false, true}) {
        if (of_user && (::geteuid() == 0 || std::getenv("XDG_RUNTIME_DIR") == nullptr)) continue;
        if (process == 0 && asked[of_user]) continue;
        TRY(services, loaded_services(of_user));
        asked[of_user] = true;
        std::ranges::copy_if(services, std::back_inserter(known),
                             [](const Service& one) { return !one.config.empty(); });
        const auto found = std::ranges::find_if(services, is_it);
        if (found == services.end()) continue;
        if (process > 0) {  // perhaps a script of its own led there
            found->program = member.program;
            found->config = member.config_file();
            if (found->log_file.empty()) found->log_file = error_file_of(process);
            known.insert(known.begin(), *found);
        }
        return std::optional(*found);
    }
    return std::optional<Service>();
}

Result<void> start_service(const Context& context, const Service& service) {
    (void)systemctl(service.of_user, {"reset-failed", service.name});  // fails if it didn't
    return tell(context, service, "start");
}

Result<void> stop_service(const Context& context, const Service& service, bool kill) {
    TRY_VOID(tell(context, service, "stop"));  // before the signal: it would start again after a crash
    if (kill) (void)systemctl(service.of_user, {"--signal=SIGKILL", "kill", service.name});
    return {};
}

void say_enabled(const Context& context, const LocalMember& member) {
    const auto service = service_of(member);
    if (!service || !*service || (*service)->process != 0) return;
    const auto said = systemctl((*service)->of_user, {"is-enabled", (*service)->name});
    if (said && said->text.starts_with("enabled"))
        note_hint(context, std::string("systemctl ") + ((*service)->of_user ? "--user " : "") + "disable " +
                               shell_word((*service)->name));
}

void say_by_hand(const Context& context, const LocalMember& member, const std::vector<LocalMember>& others,
                 const std::optional<Service>& own) {
    std::string first;  // raftd@demo-n1.service runs demo/n1, so raftd@demo-n4.service runs demo/n4
    for (const LocalMember& other : others) {
        if (own || other.spec.data == member.spec.data) continue;
        const auto service = service_of(other);
        const std::string end = "-" + escaped(other.spec.data) + ".service";
        if (!service || !*service || !(*service)->name.ends_with(end)) continue;
        const std::string& name = (*service)->name;
        first = std::string("systemctl ") + ((*service)->of_user ? "--user " : "") + "enable " +
                shell_word(name.substr(0, name.size() - end.size()) + "-" + escaped(member.spec.data)) +
                " && ";
        break;
    }
    if (!own && first.empty()) return;
    note(context, member.spec.name + " runs without a unit for now");
    note_hint(context, first + "raftctl restart " + member.spec.name);
}

ServiceState state_of(const Service& service) {
    ServiceState state;
    const auto said = systemctl(
        service.of_user,
        {"show", "--property=MainPID,Job,ActiveState,SubState,ExecMainCode,ExecMainStatus", service.name});
    if (!said || said->exit != 0) return state;
    const std::string text = "\n" + said->text;
    const auto is = [&](const char* line) { return text.find(line) != std::string::npos; };
    const auto number = [&](const char* name) {
        const size_t at = text.find(name);
        return at == std::string::npos ? 0 : std::atoi(text.c_str() + at + std::string_view(name).size());
    };
    state.process = number("\nMainPID=");
    // While it waits for another start, what it says is of the one before.
    const bool ended = is("\nActiveState=failed\n") || is("\nSubState=auto-restart\n");
    constexpr int kExited = 1;  // CLD_EXITED; else a signal
    if (ended && number("\nJob=") == 0)
        state.exit = number("\nExecMainStatus=") + (number("\nExecMainCode=") == kExited ? 0 : 128);
    return state;
}

Result<std::vector<std::string>> JournalReader::read(size_t count) {
    TRY(program, find_program("journalctl"));
    TRY(said, run_program({program, "--quiet", "--no-pager", "--output=cat", "--show-cursor",
                           cursor_.empty() ? "--lines=" + std::to_string(count) : "--after-cursor=" + cursor_,
                           (service_.of_user ? "_SYSTEMD_USER_UNIT=" : "_SYSTEMD_UNIT=") + service_.name},
                          kServiceAnswerTime));
    if (said.exit != 0)
        return error(Errc::denied, "journalctl: " + printable(said.text.substr(0, said.text.find('\n'))));
    constexpr std::string_view kCursor = "-- cursor: ";
    std::vector<std::string> found;
    std::istringstream lines(said.text);
    for (std::string line; std::getline(lines, line);) {
        if (line.starts_with(kCursor))
            cursor_ = line.substr(kCursor.size());
        else
            found.push_back(std::move(line));
    }
    return found;
}

std::vector<std::string> last_words(const LocalMember& member, size_t count) {
    const auto service = service_of(member);
    if (!service || !*service) return last_lines(member.log_file(), count);
    if (!(*service)->log_file.empty()) return last_lines((*service)->log_file, count);
    auto lines = JournalReader(**service).read(count);
    return lines ? *lines : std::vector<std::string>();
}

std::string place_of_log(const LocalMember& member) {
    const auto service = service_of(member);
    if (!service || !*service) return member.log_file();
    return (*service)->log_file.empty() ? "the journal of " + (*service)->name : (*service)->log_file;
}

}  // namespace raftd::cli
