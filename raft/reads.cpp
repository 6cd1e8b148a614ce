// Linearizable reads with ReadIndex (thesis 6.4; H26). The leader records its commit index and then confirms
// its leadership with a round of heartbeats that starts after the request.
#include "base/check.h"
#include "raft/state.h"

namespace raftd::raft {

namespace {
constexpr size_t kReadsMax = 1u << 14;  // limit on pending reads; further reads fail and can be retried
}

void Core::State::on(const ev::Read& event) {
    if (auto* leader = as<Leader>()) return add_read(*leader, event.id, NodeId{});

    // A follower asks the leader for a read index. forward_reads() sends one request for all reads of this turn.
    if (this->leader() == NodeId{} || forwarded_reads.size() >= kReadsMax)
        reads_failed.push_back(event.id);
    else
        forwarded_reads.push_back({event.id, ReadId{}, now + options.election_timeout});
}

void Core::State::on_read_index(NodeId from, const msg::ReadIndex& request) {
    if (auto* leader = as<Leader>()) return add_read(*leader, request.id, from);
    send_when_durable(from, msg::ReadIndexResponse{.term = hard.term, .id = request.id, .index = Index{}, .ok = false});
}

void Core::State::add_read(Leader& leader, ReadId id, NodeId from) {
    if (leader.reads.size() < kReadsMax)
        leader.reads.push_back({id, from, Index{}, 0, now + options.election_timeout});
    else if (from == NodeId{})
        reads_failed.push_back(id);
    else
        send_when_durable(from, msg::ReadIndexResponse{.term = hard.term, .id = id, .index = Index{}, .ok = false});
}

// Reads wait until an entry of this term is committed. Until then, the commit index may be lower than one
// that a previous leader acknowledged.
void Core::State::start_reads(Leader& leader) {
    if (leader.reads.empty() || leader.reads.back().round != 0 || log.term_at(commit) != hard.term) return;

    // Only a response to a message sent after the read arrived proves that no newer leader existed at that time, so the
    // reads get a new round, which is sent to every follower now (thesis 6.4; H26).
    ++leader.round;
    for (PendingRead& read : leader.reads) {
        if (read.round != 0) continue;
        read.index = commit;
        read.round = leader.round;
    }
    for (Progress& progress : leader.followers) progress.is_send_due = true;
}

void Core::State::finish_reads(Leader& leader) {
    if (leader.reads.empty() || leader.reads.front().round == 0) return;

    const uint64_t confirmed = quorum_value(
        membership(), [&](NodeId id) -> uint64_t { return id == self ? leader.round : leader.progress_of(id).round; });

    size_t done = 0;  // the queue is sorted by round
    for (; done < leader.reads.size(); ++done) {
        const PendingRead& read = leader.reads[done];
        if (read.round == 0 || read.round > confirmed) break;
        if (read.from == NodeId{})
            reads_done.emplace_back(read.id, read.index);
        else
            send_now(read.from,
                     msg::ReadIndexResponse{.term = hard.term, .id = read.id, .index = read.index, .ok = true});
    }
    leader.reads.erase(leader.reads.begin(), leader.reads.begin() + static_cast<std::ptrdiff_t>(done));
}

// One ReadIndex request covers all reads that began before it is sent. Request IDs are never reused, even
// after a restart, so a delayed response cannot confirm a later read.
void Core::State::forward_reads() {
    if (forwarded_reads.empty() || forwarded_reads.back().request_id != ReadId{}) return;
    const NodeId leader_id = leader();
    if (leader_id == NodeId{}) return fail_forwarded_reads();

    const ReadId request_id{(boot << 32) + ++read_counter};
    for (size_t end = forwarded_reads.size(); end > 0 && forwarded_reads[end - 1].request_id == ReadId{}; --end)
        forwarded_reads[end - 1].request_id = request_id;
    send_when_durable(leader_id, msg::ReadIndex{hard.term, request_id});
}

void Core::State::on_read_index_response(NodeId from, const msg::ReadIndexResponse& response) {
    if (is_leader() || from != leader()) return;

    // Rotate once through the queue: finish the reads that this response covers, and put the others back in order.
    for (size_t left = forwarded_reads.size(); left > 0; --left) {
        const ForwardedRead read = forwarded_reads.front();
        forwarded_reads.pop_front();
        if (read.request_id != response.id || read.request_id == ReadId{})
            forwarded_reads.push_back(read);
        else if (response.ok)
            reads_done.emplace_back(read.id, response.index);
        else
            reads_failed.push_back(read.id);
    }
}

void Core::State::fail_forwarded_reads() {
    for (; !forwarded_reads.empty(); forwarded_reads.pop_front()) reads_failed.push_back(forwarded_reads.front().id);
}

void Core::State::expire_reads() {
    for (; !forwarded_reads.empty() && forwarded_reads.front().deadline <= now; forwarded_reads.pop_front())
        reads_failed.push_back(forwarded_reads.front().id);

    auto* leader = as<Leader>();
    if (leader == nullptr) return;
    // Once its reads can start, a leader does not time them out, because a round may wait behind entries on a slow
    // link. If the round never completes, CheckQuorum makes the leader step down, which fails the reads.
    if (options.check_quorum && log.term_at(commit) == hard.term) return;

    size_t done = 0;
    for (; done < leader->reads.size() && leader->reads[done].deadline <= now; ++done) {
        const PendingRead& read = leader->reads[done];
        if (read.from == NodeId{})
            reads_failed.push_back(read.id);
        else
            send_when_durable(read.from,
                              msg::ReadIndexResponse{.term = hard.term, .id = read.id, .index = Index{}, .ok = false});
    }
    leader->reads.erase(leader->reads.begin(), leader->reads.begin() + static_cast<std::ptrdiff_t>(done));
}

}  // namespace raftd::raft
