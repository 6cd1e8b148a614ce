#include "cli/local/exit_reason.h"

#include "base/format.h"
#include "base/log.h"
#include "cli/framework/command.h"
#include "view/events.h"

namespace raftd::cli {
namespace {

/// Converts a log record such as `start_failed message="no data directory" hint="..." exit=23`.
ExitReason to_exit_reason(const LogRecord& record) {
    ExitReason exit_reason{escape_unprintable(record.field("message")), escape_unprintable(record.field("hint"))};
    if (exit_reason.message.empty() || record.event == "check_failed")
        return {escape_unprintable(record.event_text()), ""};  // keep all fields of a failed check

    exit_reason.is_fatal = record.event == "fatal";
    const std::string exit = escape_unprintable(record.field("exit"));
    if (!exit.empty()) exit_reason.message += fmt::format(" (exit code {})", exit);
    return exit_reason;
}

}  // namespace

ExitReason find_exit_reason(const std::vector<std::string>& lines) {
    for (auto line = lines.rbegin(); line != lines.rend(); ++line) {
        const LogRecord record = LogRecord::parse(*line);
        const std::string_view name = record.event;
        if (name == "fatal" || name == "start_failed" || name == "check_failed") return to_exit_reason(record);
        // Either the member stopped on request, or the preceding lines belong to an earlier run.
        if (name == "stopped" || name == "recovered") return {};
    }
    return {};
}

ExitReason find_peer_refusal(const std::vector<std::string>& lines) {
    for (auto line = lines.rbegin(); line != lines.rend(); ++line) {
        const LogRecord record = LogRecord::parse(*line);
        const std::string_view name = record.event;
        if (name == "peer_connected") return {};
        if (name == "refused_by_peer" || name == "peer_refused") return to_exit_reason(record);
    }
    return {};
}

}  // namespace raftd::cli
