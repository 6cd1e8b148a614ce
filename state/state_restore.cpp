// The operations that turn the state of a backup into the initial state of a new cluster. Their results depend only on
// their inputs, so each machine can restore independently. Read next: backup/restored_state.h.
#include "base/check.h"
#include "proto/control.pb.h"
#include "state/state.h"

namespace raftd::state {

Result<TopicLosses> State::cut_off(const LaterEntries& later, uint64_t archive_count) {
    const LogPoint& at = later.start();
    // Before the gapless points, the files may already omit records that were live at the restore point.
    if (at.index < gapless_index()) return error(Errc::damaged, "the restore point precedes the complete log");
    if (!archives_.cut_off(at, later.bytes(), archive_count))
        return error(Errc::damaged, "the archive boundaries do not match the log");

    // Shorten the topics that existed at the point. Their losses must be found before the old table is replaced.
    std::vector<NamedTopic> restored;
    topics_.visit({}, [&](const NamedTopic& topic) {
        if (creation_index(topic.record.id) > at.index) return;
        restored.push_back(later.cut_topic(topic));
        restored.back().owner = topic.owner;
    });
    TopicLosses losses = later.find_losses(topics_, restored, trim_point(), gapless_lsn());

    // Cut off each part. Cursors and producers are dropped, because the state does not record where they were at the
    // point.
    topic_retention_.cut_off();
    cleaning_.cut_off(at);
    TopicTable topics;
    topics.add(restored);
    topics_ = std::move(topics);  // invalidates the names in `restored`
    topic_retention_.marks().cut_off(topics_);
    topic_retention_.sizes().cut_off(topics_);
    retention_.cut_off(at.index);
    producers_.cut_off(at.index, feature_level_);
    configs_.erase(configs_.upper_bound(at.index), configs_.end());
    point_ = at;
    pass_earlier_losses();

    // The backup is external input, so a contradiction is an error and not a bug.
    if (!texts_.recount(topics_)) return error(Errc::damaged, "the settings of a topic are missing");
    if (!topic_retention_.is_consistent(topics_))
        return error(Errc::damaged, "the retention rules do not match the log");
    if (!retention_.is_consistent(at, archives_.bytes_total(), topics_) || !is_plan_behind_gapless_points())
        return error(Errc::damaged, "the trim point or the checkpoints do not match the log");
    DCHECK(check_invariants());
    return losses;
}

void State::pause_retention() {
    retention_.turn_policy_off();
    topic_retention_.pause_expiry(topics_);
}

void State::keep_revocations(const pb::TokenTable& table, ClusterId cluster) {
    if (!table.revoked_keys().empty()) gateways_.apply(applied(), make_revocation_command(table, cluster));
}

void State::replace_members(const ClusterConfig& config) {
    for (const auto& [id, info] : config.infos) used_ids_.insert(id);
    configs_.clear();
    configs_[applied()] = as_text(encode_cluster_config(config.membership, config.infos));
}

}  // namespace raftd::state
