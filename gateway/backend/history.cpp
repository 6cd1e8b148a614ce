#include "gateway/backend/history.h"

namespace raftd::gateway {

void History::record(const view::ClusterView& cluster, Instant polled_at, int64_t wall_ms) {
    if (polled_at < due_at_) return;
    due_at_ = polled_at + kInterval;

    std::optional<std::string> leader;
    std::optional<uint64_t> term, commit_lsn;
    if (cluster.leader != nullptr) {
        const pb::Status& status = *cluster.leader->status;
        leader = cluster.leader->name;
        term = status.term();
        if (view::has_known_commit(status)) commit_lsn = status.commit_lsn();
    }

    view::Json members = view::Json::array();
    for (const view::MemberView& member : cluster.members)
        members.add(view::Json::object().add("name", member.name).add("lag_records", member.lag_records));

    samples_.push_back({polled_at, view::Json::object()
                                       .add("time_ms", wall_ms)
                                       .add("leader", leader)
                                       .add("term", term)
                                       .add("commit_lsn", commit_lsn)
                                       .add("members", members)});

    while (samples_.front().polled_at + kLength < polled_at) samples_.pop_front();
}

view::Json History::to_json(int64_t wall_ms) const {
    view::Json samples = view::Json::array();
    for (const Sample& sample : samples_) samples.add(sample.json);
    return view::Json::object().add("time_ms", wall_ms).add("samples", samples);
}

}  // namespace raftd::gateway
