#include "cli/backup/suspended_retention.h"

#include <algorithm>

#include "base/format.h"
#include "base/text.h"
#include "cli/backup/topic_losses.h"
#include "cli/framework/command.h"
#include "conf/units.h"

namespace raftd::cli {

constexpr const char* kResumeRulesCommand = "raftctl retention set --resume";

std::string format_retention_command(const state::RetentionPolicy& policy) {
    // The API accepts larger values than the flags do. Such values are never reached.
    constexpr uint64_t kBytesMax = INT64_MAX, kAgeMsMax = Duration{INT64_MAX}.ms(),
                       kRecordsMax = 999'999'999'999'999'999;
    const Duration age = milliseconds(static_cast<int64_t>(std::min(policy.age_ms, kAgeMsMax)));

    std::string flags;
    if (policy.bytes != 0) flags += " --bytes " + conf::format_bytes(std::min(policy.bytes, kBytesMax));
    if (policy.age_ms != 0) flags += " --age " + conf::format_age(age);
    if (policy.records != 0) flags += fmt::format(" --records {}", std::min(policy.records, kRecordsMax));
    return flags.empty() ? "" : "raftctl retention set" + flags;
}

Json add_retention_json(Json json, const SuspendedRetention& retention) {
    Json holds = Json::array();
    for (const auto& [name, hold] : retention.dropped_holds)
        holds.add(Json::object()
                      .add("name", name)
                      .add("lsn", raw(hold.held_from()))
                      .add("hold_max_bytes", null_if_empty(hold.hold_bytes_max)));

    Json cursors = Json::array();
    for (const backup::SourceCursor& cursor : retention.dropped_cursors)
        cursors.add(Json::object()
                        .add("name", cursor.name)
                        .add("topic", null_if_empty(cursor.topic))
                        .add("position", raw(cursor.position)));

    json.add("dropped_cursors", cursors);
    json.add("resume_retention", null_if_empty(retention.resume_command)).add("dropped_holds", holds);
    json.add("resume_rules", null_if_empty(std::string(retention.has_paused_rules ? kResumeRulesCommand : "")));
    return add_topic_losses(std::move(json), retention.topic_losses);
}

std::vector<std::string> describe_suspended_retention(const SuspendedRetention& retention) {
    std::vector<std::string> holds;
    for (const auto& [name, hold] : retention.dropped_holds)
        holds.push_back(
            fmt::format("{} (LSN {}{})", name, hold.held_from(),
                        hold.hold_bytes_max == 0 ? "" : " with --hold-max " + conf::format_bytes(hold.hold_bytes_max)));

    std::vector<std::string> warnings;
    if (!holds.empty())
        warnings.push_back(
            fmt::format("the new cluster lacks {}: {}. Before you delete records, protect "
                        "them again with raftctl cursor set NAME LSN --hold",
                        format_count(holds.size(), "hold"), escape_unprintable(format_short_list(holds))));
    if (!retention.resume_command.empty())
        warnings.push_back(
            "the retention policy is off in the new cluster, so that no restored record is deleted. To "
            "resume retention, run this command in the new cluster: " +
            retention.resume_command);
    if (retention.has_paused_rules)
        warnings.push_back(
            fmt::format("the retention rules are paused in the new cluster, so that no restored "
                        "record expires. To resume them, run this command in the new cluster: {}",
                        kResumeRulesCommand));
    return warnings;
}

std::string format_dropped_cursors(const SuspendedRetention& retention) {
    if (retention.dropped_cursors.empty()) return {};

    std::string text = "the backup has no cursors for this point; at its end, they were here:\n";
    for (const backup::SourceCursor& cursor : retention.dropped_cursors)
        text += fmt::format("  {} at {}{}\n", escape_unprintable(cursor.name), cursor.position,
                            cursor.topic.empty() ? "" : " in " + escape_unprintable(cursor.topic));
    return text + "before you start a consumer, tell it where to continue with raftctl cursor set\n";
}

std::string describe_restore_loss(const SuspendedRetention& retention) {
    std::vector<std::string> losses;
    if (!retention.dropped_cursors.empty())
        losses.push_back("drop " + format_count(retention.dropped_cursors.size(), "cursor"));
    if (!retention.topic_losses.empty()) losses.emplace_back("omit the data named above");
    if (retention.is_time_unreliable) losses.emplace_back("risk ending at the wrong record");
    if (retention.ends_early) losses.emplace_back("end before the LSN in --to");
    return fmt::format("{}", fmt::join(losses, " and "));
}

}  // namespace raftd::cli
