#include "cli/cluster/ending.h"

#include "cli/text/command.h"
#include "view/events.h"

namespace raftd::cli {
namespace {

/// `... start_failed why="no data directory" hint="..." exit=23`.
Ending ending_in(const std::string& event) {
    Ending ending;
    std::string exit;
    for (const auto& [key, value] : event_fields(event)) {
        if (key == "why") ending.why = printable(value);
        if (key == "hint") ending.hint = printable(value);
        if (key == "exit") exit = value;
    }
    if (ending.why.empty()) return {printable(event), ""};  // a failed check has other fields, all useful
    if (!exit.empty()) ending.why += " (exit code " + exit + ")";
    return ending;
}

}  // namespace

Ending ending_of(const std::vector<std::string>& lines) {
    for (auto line = lines.rbegin(); line != lines.rend(); ++line) {
        const std::string event = parse_log_event(*line);
        const std::string_view name = event_name(event);
        if (name == "fatal" || name == "start_failed" || name == "check_failed") return ending_in(event);
        // Either the member stopped on request, or the preceding lines belong to an earlier run.
        if (name == "stopped" || name == "recovered") return {};
    }
    return {};
}

Ending refusal_in(const std::vector<std::string>& lines) {
    for (auto line = lines.rbegin(); line != lines.rend(); ++line) {
        const std::string event = parse_log_event(*line);
        const std::string_view name = event_name(event);
        if (name == "peer_linked") return {};
        if (name == "refused_by_peer" || name == "peer_refused") return ending_in(event);
    }
    return {};
}

}  // namespace raftd::cli
