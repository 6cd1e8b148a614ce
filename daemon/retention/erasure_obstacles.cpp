#include "daemon/retention/erasure_obstacles.h"

#include <algorithm>

#include "base/format.h"
#include "base/printable.h"
#include "base/shell_quote.h"
#include "proto/erasure.h"

namespace raftd::daemon {
namespace {

ObstacleText describe_checkpoint(const state::State& state, const state::Checkpoint& checkpoint) {
    const std::string upto = std::to_string(raw(checkpoint.upto));
    std::vector<std::string> words{"raftctl", "checkpoint", "delete", upto};
    if (const std::string& name = state.retention().checkpoints().name(); !name.empty())
        words.insert(words.end(), {"--name", name});
    const std::string deletion = shell_join(words);

    if (!checkpoint.is_complete())
        return {proto::kObstacleUpload, upto,
                fmt::format("the incomplete upload for LSN {} keeps deleted records on disk", upto), deletion};

    // Without a plan, a newer checkpoint does not release the archives of an older one.
    const bool is_at_end = checkpoint.upto + 1 >= state.point().lsn_next;
    const std::string replacement = is_at_end ? "append any record and then store a checkpoint for it"
                                              : "store a checkpoint for the end of the log";
    return {proto::kObstacleCheckpoint, upto,
            fmt::format("the checkpoint for LSN {} keeps deleted records on disk", upto),
            state.has_plan() ? replacement + ", or run " + deletion : deletion};
}

ObstacleText describe_hold(const std::string& cursor) {
    const std::string name = escape_unprintable(cursor);
    return {proto::kObstacleHold, name, fmt::format("the hold of cursor {} keeps deleted records on disk", name),
            "let the cursor's consumer catch up, or run raftctl cursor delete " + shell_quote(name)};
}

ObstacleText describe_shared_archive(Lsn end) {
    return {proto::kObstacleSharedArchive, std::to_string(raw(end)),
            fmt::format("some trimmed records share an archive with later records, so they stay on disk until the log "
                        "is trimmed before LSN {}",
                        end),
            fmt::format("raftctl trim --before {} --erase, if no record before that LSN is needed", end)};
}

/// Returns the LSN before which a plan with the lags of `step` compacts a topic with the lag `lag_ms`.
Lsn find_lag_end(const pb::Clean& step, uint64_t lag_ms) {
    if (lag_ms == 0) return Lsn{UINT64_MAX};

    // The leader lists the longest lag first, and a plan uses the shortest one that is long enough.
    const auto is_long_enough = [&](const pb::Clean::Lag& lag) { return lag.lag_ms() >= lag_ms; };
    const auto shorter = std::ranges::partition_point(step.lags(), is_long_enough);
    return shorter != step.lags().begin() ? Lsn{std::prev(shorter)->before()} : Lsn{};
}

/// Adds the reason why the next plan would not compact `topic` up to the LSN `before`, if there is one, and returns how
/// long it is expected to last.
uint64_t add_topic_obstacle(const state::State& state, const state::NamedTopic& topic, Lsn before,
                            const pb::Clean& step, LogTime now_ms, pb::Erasure& erasure) {
    const std::string name(topic.name);
    const state::TopicPolicy& policy = topic.details.policy;
    if (!policy.is_compacted()) {
        add_obstacle(erasure, {proto::kObstacleCompactionOff, name,
                               fmt::format("topic {} is no longer compacted, and may keep superseded records", name),
                               "run raftctl trim --erase, which does not cover these records"});
        return proto::kWaitForOperatorMs;
    }
    if (state.topic_retention().is_paused()) {
        add_obstacle(
            erasure,
            {proto::kObstaclePausedRules, name,
             fmt::format("the rules are paused since the restore, so topic {} keeps its superseded records", name),
             "raftctl retention set --resume"});
        return proto::kWaitForOperatorMs;
    }

    if (find_lag_end(step, policy.lag_ms) >= std::min(before, topic.details.end_lsn)) return 0;

    add_obstacle(
        erasure,
        {proto::kObstacleCompactionLag, name,
         fmt::format("topic {} keeps superseded records until their successors reach its compaction lag", name),
         "wait for longer than the topic's min.compaction.lag.ms, or lower that setting"});

    // The lag is over at the latest when the topic's newest record has reached it.
    if (policy.lag_ms == state::kForeverMs) return proto::kWaitForOperatorMs;
    const uint64_t age_ms = raw(now_ms) - std::min(raw(now_ms), raw(topic.details.last_write_ms));
    return policy.lag_ms - std::min(policy.lag_ms, age_ms);
}

}  // namespace

bool UncompactedTopic::keeps_records_of(const pb::ErasureTicket& ticket, Index policies_changed) const {
    // Records that are appended after compaction has ended do not extend a ticket, so its LSN says nothing here.
    const bool is_named = TopicId{ticket.topic()} == id;
    if (is_named && !is_compacted) return true;

    const bool is_selected = ticket.topic() == 0 || is_named;
    const bool was_compacted = is_compacted || policies_changed > Index{ticket.index()};
    return is_selected && was_compacted && from < Lsn{ticket.before()};
}

std::vector<UncompactedTopic> find_uncompacted_topics(const state::State& state) {
    std::vector<UncompactedTopic> topics;
    if (!state.has_plan()) return topics;

    state.visit_floors([&](const state::TopicFloor& floor, const state::TopicPolicy& policy) {
        if (!floor.has_gaps) return;
        const state::PlanRow* row = state.cleaning().plan()->find(floor.topic);
        const Lsn from = std::max(floor.lsn, row != nullptr ? row->compact_before : Lsn{});
        if (from < floor.end_lsn) topics.push_back({floor.topic, from, policy.is_compacted()});
    });
    return topics;
}

LogObstacles find_log_obstacles(const state::State& state, Lsn before) {
    LogObstacles found;
    if (before <= state.gapless_boundary().lsn) return found;

    // The archive with the last record must go. If that archive is open, it will end after all existing entries, and
    // only a hold among the records themselves is certain to be in the way.
    const auto& marks = state.archives().marks();
    const auto after = std::ranges::lower_bound(marks, before, {}, &state::ArchiveMark::lsn_first);
    const bool is_open = after == marks.end();
    const state::Boundary end = is_open ? state::Boundary{state.applied() + 1, before} : after->boundary();

    const state::RetentionState& retention = state.retention();
    for (const auto& [id, checkpoint] : retention.checkpoints().all())
        if (state.has_plan() ? retention.checkpoints().is_in_the_way(id, end) : Index{id} < end.first)
            found.checkpoints.push_back(id);

    if (state.has_plan()) {
        const state::TrimLimit held = retention.trim_limit(state.archives(), end.lsn);
        if (held.lsn < end.lsn) found.hold = held.cursor;
    } else {
        const Lsn archive_end = is_open ? state.point().lsn_next : end.lsn;
        if (archive_end > state.trim_point()) found.archive_end = archive_end;
    }
    return found;
}

uint64_t add_log_obstacles(const state::State& state, Lsn before, pb::Erasure& erasure) {
    const LogObstacles log = find_log_obstacles(state, before);
    for (const uint64_t id : log.checkpoints)
        add_obstacle(erasure, describe_checkpoint(state, state.retention().checkpoints().all().at(id)));
    if (!log.hold.empty()) add_obstacle(erasure, describe_hold(log.hold));
    if (log.archive_end != Lsn{}) add_obstacle(erasure, describe_shared_archive(log.archive_end));

    // A hold can move at any time.
    return !log.checkpoints.empty() || log.archive_end != Lsn{} ? proto::kWaitForOperatorMs : 0;
}

uint64_t add_topic_obstacles(const state::State& state, const pb::ErasureTicket& ticket, const pb::Clean& step,
                             LogTime now_ms, pb::Erasure& erasure) {
    const Lsn before{ticket.before()};
    uint64_t wait_ms = 0;
    const int count_max = erasure.obstacles_size() + kTopicObstaclesMax;
    for (const UncompactedTopic& topic : find_uncompacted_topics(state)) {
        if (erasure.obstacles_size() == count_max) break;
        if (!topic.keeps_records_of(ticket, state.topic_retention().record().policies_changed)) continue;
        const state::NamedTopic named = *state.topics().describe(topic.id);
        wait_ms = std::max(wait_ms, add_topic_obstacle(state, named, before, step, now_ms, erasure));
    }
    return wait_ms;
}

void add_obstacle(pb::Erasure& erasure, const ObstacleText& text) {
    pb::Erasure::Obstacle& obstacle = *erasure.add_obstacles();
    obstacle.set_kind(text.kind);
    obstacle.set_subject(text.subject);
    obstacle.set_message(text.message);
    obstacle.set_hint(text.hint);
}

}  // namespace raftd::daemon
