#include "sim/monitors/erasure_waiter.h"

#include <algorithm>

#include "proto/erasure.h"
#include "sim/monitors/run_checker.h"

namespace raftd::sim {
namespace {

constexpr Duration kErasurePollInterval = milliseconds(100);
constexpr Duration kErasureRestartAfter = seconds(5);  // the members may have changed

}  // namespace

void ErasureWaiter::start(const pb::EraseRequest& request) {
    request_ = request;
    erasure_.Clear();
    client_.restart(cluster_.committed_addresses());
    send();

    ++generation_;
    kernel_.schedule_in(kErasurePollInterval, actor_, 0, generation_);
}

void ErasureWaiter::send() {
    pb::Request request;
    *request.mutable_erase() = request_;
    if (erasure_.has_ticket()) *request.mutable_erase()->mutable_ticket() = erasure_.ticket();
    client_.send(request);
    sent_at_ = kernel_.now();
}

void ErasureWaiter::fire(uint32_t, uint64_t generation) {
    if (generation != generation_) return;

    if (!client_.is_pending()) {
        const std::optional<pb::Response> response = client_.take_response();
        if (response && static_cast<Errc>(response->error().code()) == Errc::bad_input)
            fail_run("a valid request for erasure was refused: {}", response->error().message());
        if (response && !response->has_error()) erasure_ = response->retained().erasure();

        if (erasure_.state() == pb::Erasure::DONE) {
            coverage_.hit(CoveragePoint::erasure_done);
            return check_done();
        }
        send();
    } else if (kernel_.now() - sent_at_ > kErasureRestartAfter) {
        client_.restart(cluster_.committed_addresses());
        send();
    }

    kernel_.schedule_in(kErasurePollInterval, actor_, 0, generation_);
}

/// Takes only the entry from the ticket, so that a ticket that covers too little is a violation too.
void ErasureWaiter::check_done() const {
    const RetentionChecker& model = *cluster_.checker().retention;
    const Index at{erasure_.ticket().index()};
    const auto is_covered = [&](Lsn lsn) { return model.is_covered(lsn, request_, at); };

    // The erasure must be complete on every member. A member that a fault has corrupted or made diverge is exempt,
    // because the model does not describe its files.
    for (const auto& [id, info] : cluster_.checker().configs.committed_config().infos) {
        const auto member = static_cast<uint32_t>(raw(id));
        if (cluster_.is_corrupt_or_stale(member) || cluster_.checker().is_divergent(member)) continue;
        std::string problem = files_.find_record(member, is_covered, FileChecker::Unreadable::skip);
        if (problem.empty()) problem = find_key_row(cluster_.storage(member), model, is_covered);
        if (!problem.empty())
            fail_run("P14: the erasure {} of entry {} is done, but n{} {}", request_.ShortDebugString(), at, member,
                     problem);
    }
}

std::string ErasureWaiter::find_problem(const std::set<uint32_t>& running) const {
    const auto is_true = [&](const pb::Erasure::Obstacle& obstacle) { return exists(obstacle, running); };
    const bool is_blocked = !erasure_.obstacles().empty() && std::ranges::all_of(erasure_.obstacles(), is_true);
    if (erasure_.state() == pb::Erasure::DONE || is_blocked) return {};
    return "is in a cluster whose erasure is neither done nor blocked: " + erasure_.ShortDebugString();
}

bool ErasureWaiter::exists(const pb::Erasure::Obstacle& obstacle, const std::set<uint32_t>& running) const {
    const RetentionChecker& model = *cluster_.checker().retention;
    const state::RetentionState& retention = model.replayed().retention();
    const std::string &kind = obstacle.kind(), &subject = obstacle.subject();

    if (kind == proto::kObstacleHold)
        return retention.cursors().of_log().contains(subject) && retention.cursors().of_log().at(subject).hold;
    if (kind == proto::kObstacleCheckpoint || kind == proto::kObstacleUpload)
        return std::ranges::any_of(retention.checkpoints().all(),
                                   [&](const auto& item) { return std::to_string(raw(item.second.upto)) == subject; });
    if (kind == proto::kObstacleSharedArchive) {
        const RetentionChecker::Points& points = model.points(model.committed());
        return !points.has_plan && points.trimmed_archives_end < points.trim_point;
    }
    if (kind == proto::kObstacleMemberDown)
        return std::ranges::any_of(cluster_.checker().configs.committed_config().infos, [&](const auto& item) {
            return item.second.name == subject && !running.contains(static_cast<uint32_t>(raw(item.first)));
        });

    const TopicId topic = model.topics().find(subject);
    if (topic == kNoTopic) return false;
    const Demands demands = model.demands_of(topic);
    if (kind == proto::kObstaclePausedRules) return demands.is_compacted() && model.is_paused();
    return kind == proto::kObstacleCompactionLag && demands.is_compacted() && demands.lag_ms != 0;
}

}  // namespace raftd::sim
