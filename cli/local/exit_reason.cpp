#include "cli/local/exit_reason.h"

#include "cli/framework/command.h"
#include "view/events.h"

namespace raftd::cli {
namespace {

/// `... start_failed why="no data directory" hint="..." exit=23`.
ExitReason parse_exit_event(const std::string& event) {
    ExitReason exit_reason;
    std::string exit;
    for (const auto& [key, value] : parse_event_fields(event)) {
        if (key == "why") exit_reason.message = escape_unprintable(value);
        if (key == "hint") exit_reason.hint = escape_unprintable(value);
        if (key == "exit") exit = value;
    }
    if (exit_reason.message.empty())
        return {escape_unprintable(event), ""};  // a failed check has other fields, all useful
    if (!exit.empty()) exit_reason.message += " (exit code " + exit + ")";
    return exit_reason;
}

}  // namespace

ExitReason find_exit_reason(const std::vector<std::string>& lines) {
    for (auto line = lines.rbegin(); line != lines.rend(); ++line) {
        const std::string event = parse_log_event(*line);
        const std::string_view name = event_name(event);
        if (name == "fatal" || name == "start_failed" || name == "check_failed")
            return parse_exit_event(event);
        // Either the member stopped on request, or the preceding lines belong to an earlier run.
        if (name == "stopped" || name == "recovered") return {};
    }
    return {};
}

ExitReason find_peer_refusal(const std::vector<std::string>& lines) {
    for (auto line = lines.rbegin(); line != lines.rend(); ++line) {
        const std::string event = parse_log_event(*line);
        const std::string_view name = event_name(event);
        if (name == "peer_linked") return {};
        if (name == "refused_by_peer" || name == "peer_refused") return parse_exit_event(event);
    }
    return {};
}

}  // namespace raftd::cli
