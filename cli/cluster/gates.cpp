#include "cli/cluster/gates.h"

#include <algorithm>
#include <array>

#include "cli/cluster/launch.h"
#include "cli/cluster/stop_members.h"
#include "cli/files/ports.h"
#include "cli/files/tls_files.h"
#include "cli/text/deadline.h"
#include "conf/units.h"
#include "view/events.h"

namespace raftd::cli {
namespace {

constexpr Duration kGateStartTime = seconds(5), kGateInterval = milliseconds(10);
constexpr size_t kGateLogLines = 5;

LocalMember gate_beside(const LocalMember& member) {
    LocalMember gate = member;
    gate.program = "raftgate";
    gate.data_dir = member.folder;
    gate.spec.name = "the gate of " + member.spec.name;
    return gate;
}

/// With a certificate it speaks HTTPS, and one that listens everywhere is asked by a name that this is for.
std::string url_of(const LocalMember& member) {
    const auto gate = gate_in(member.folder + "/tls");
    if (!gate) return "http://" + member.spec.http;
    auto address = conf::parse_host_port(member.spec.http);
    if (address && (address->host == "0.0.0.0" || address->host == "::") && !gate->hosts.empty())
        address->host = gate->hosts.front();
    return "https://" + (address ? conf::text_of(*address) : member.spec.http);
}

/// It runs, and where cluster.toml says by now.
bool serves(const LocalMember& gate) {
    const pid_t process = running_process(gate);
    return process < 0 || (process > 0 && listener_among(std::array{process}, gate.spec.http) != 0);
}

/// systemd starts the gate of a service once the member is ready.
bool comes_by_itself(const LocalMember& gate) {
    const auto service = service_of(gate);
    if (!service || !*service) return false;
    for (const Deadline deadline(kGateStartTime); !deadline.over() && pause_for(kGateInterval);)
        if (serves(gate)) return true;
    return false;
}

/// Returns once it listens.
Result<void> start_gate(const Context& context, const LocatedCluster& found, const std::string& program,
                        const LocalMember& gate) {
    std::vector<std::string> words{program, "--config", gate.config_file()};
    if (!found.tls.empty()) words.insert(words.end(), {"--credentials", found.tls});
    TRY(launched, launch(context, std::move(words), gate));
    const Deadline deadline(kGateStartTime);
    while (true) {
        look_after(launched);
        const std::vector<std::string> lines = its_log(launched, kGateLogLines);
        const bool started = std::ranges::any_of(
            lines, [](const std::string& line) { return event_name(parse_log_event(line)) == "started"; });
        if ((launched.service ? serves(gate) : started) && !launched.exit) return {};
        if (launched.exit || deadline.over()) {
            std::string text = launched.exit ? "ended at once" : "doesn't listen yet";
            for (const std::string& line : lines) text += "\n    " + printable(line);
            return error(Errc::failed, text);
        }
        if (!pause_for(kGateInterval)) return error(Errc::failed, "interrupted");
    }
}

}  // namespace

Gates start_gates(const Context& context, const LocatedCluster& found,
                  const std::vector<std::string>& names) {
    Gates gates;
    const auto members = local_members(found, names);
    for (const LocalMember& member : members ? *members : std::vector<LocalMember>{}) {
        if (member.spec.http.empty()) continue;
        const LocalMember gate = gate_beside(member);
        if (!serves(gate) && !comes_by_itself(gate)) {
            const auto program = find_program(gate.program);
            auto started = program ? Result<void>() : program.error();
            if (const auto stopped = stop_members(context, {gate}); !stopped) started = stopped.error();
            if (started) started = start_gate(context, found, *program, gate);
            if (!started) {
                note(context, "warning: " + gate.spec.name + ": " + started.error().what);
                continue;
            }
        }
        gates.push_back(url_of(member));
        note(context, "also over HTTP: " + gates.back());
        if (!found.tls.empty() && gates.back().starts_with("http:"))
            note(context,
                 "warning: it lets in everybody on this machine; raftctl tls init gives it a certificate");
    }
    return gates;
}

Result<std::vector<std::string>> stop_gates(const Context& context, const std::vector<LocalMember>& members,
                                            bool kill) {
    std::vector<LocalMember> gates;
    for (const LocalMember& member : members) gates.push_back(gate_beside(member));
    return stop_members(context, gates, kill);
}

void settle_gates(const Context& context, const LocatedCluster& found) {
    std::vector<std::string> to_start;
    const auto members = found.spec ? local_members(found, {}) : std::vector<LocalMember>{};
    for (const LocalMember& member : members ? *members : std::vector<LocalMember>{}) {
        if (running_process(member) == 0) continue;
        const LocalMember gate = gate_beside(member);
        if (!member.spec.http.empty() && !serves(gate)) to_start.push_back(member.spec.name);
        if (!member.spec.http.empty() || running_process(gate) == 0) continue;
        if (const auto stopped = stop_gates(context, {member}); stopped)
            note(context, gate.spec.name + " is stopped: cluster.toml has no http for it");
        else
            note(context, "warning: " + gate.spec.name + ": " + stopped.error().what);
    }
    if (!to_start.empty()) start_gates(context, found, to_start);
}

Gates running_gates(const LocatedCluster& found) {
    Gates gates;
    const auto members = found.spec ? local_members(found, {}) : std::vector<LocalMember>{};
    for (const LocalMember& member : members ? *members : std::vector<LocalMember>{})
        if (!member.spec.http.empty() && serves(gate_beside(member))) gates.push_back(url_of(member));
    return gates;
}

}  // namespace raftd::cli
