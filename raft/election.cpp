// Leader election: timeouts, pre-votes and votes (thesis 3.4, 9.6; H21).
#include "base/check.h"
#include "raft/state.h"

namespace raftd::raft {
namespace {

/// Postpones the member's own campaign, which would only split the vote, after it has granted a pre-vote to
/// `candidate`. Only timers and an unfinished pre-vote are affected, so safety does not depend on this function.
void defer_to(Core::State& state, NodeId candidate, EntryId candidate_last) {
    // A candidate that reaches no majority asks again and again, and must not hold back a member that can win.
    if (std::ranges::count(state.deferred_to, candidate) != 0 || !is_voter(state.membership(), candidate)) return;

    // Members that start within a one-way delay of each other receive each other's requests before any response. All
    // give up but the one with the newest log and, among equal logs, the lowest ID. The grant implies that the
    // candidate's log is not the older one.
    const bool is_outranked = candidate_last != state.log.last_id() || candidate < state.self;
    auto* follower = state.as<Follower>();
    if (state.as<PreCandidate>() != nullptr && is_outranked)
        state.become_follower(state.hard.term, NodeId{});
    else if (follower != nullptr && follower->link_lost)
        follower->election_at = state.now + state.random_election_timeout();
    else if (follower != nullptr && state.is_fresh())
        follower->election_at = follower->last_contact + follower->timeout;
    else
        return;
    state.deferred_to.push_back(candidate);
}

}  // namespace

Instant Core::State::early_election_time() {
    const auto window_ns = static_cast<uint64_t>((options.election_timeout / 10).ns);
    return now + Duration{static_cast<int64_t>(random.below(window_ns))};
}

bool Core::State::can_campaign() const {
    // The first election of a new cluster waits until Options::min_members members have been in contact.
    if (is_fresh() && contacted_peers.size() + 1 < options.min_members) return false;
    return should_campaign() && can_lead() && health.can_vote && hard.term + 1 < kTermMax &&
           !is_disk_stalled(options.disk_stall_max);
}

// Three kinds of members campaign. The last two request votes, but their own votes do not count.
// 1. A voter.
// 2. A member that is removed by a C_new that is not known to be committed. Its log may be the only one
//    that contains C_new, in which case no other member can be elected (thesis 4.2.2).
// 3. A learner that is a voter in another member's C_old,new from an older term. That member needs the
//    learner's vote, but its log is too old to receive it.
bool Core::State::should_campaign() const {
    const ConfigEntry& newest = log.active_config();
    // A member that knows its removal to be committed never campaigns (H22).
    if (removed_at_index != Index{} && removed_at_index >= newest.index) return false;

    if (is_voter(newest.members, self)) return true;
    if (is_vote_needed && is_member(newest.members, self)) return true;
    const std::span<const ConfigEntry> configs = log.configs();
    return newest.index > commit && configs.size() > 1 && is_voter(configs[configs.size() - 2].members, self);
}

void Core::State::record_contact(NodeId peer) {
    if (contacted_peers.size() + 1 >= options.min_members || !is_member(membership(), peer)) return;
    if (std::find(contacted_peers.begin(), contacted_peers.end(), peer) == contacted_peers.end())
        contacted_peers.push_back(peer);
}

bool Core::State::has_live_leader() const {
    if (!options.check_quorum) return false;
    // A leader is live by the same test that would make it step down.
    if (is_leader()) return is_quorum_active();
    const auto* follower = as<Follower>();
    return follower != nullptr && follower->leader != NodeId{} && !follower->link_lost &&
           now - follower->last_contact < election_timeout_min();
}

void Core::State::become_follower(Term term, NodeId leader_id) {
    if (is_leader()) step_down();
    if (leader_id != NodeId{}) is_vote_needed = false;

    // A new term clears the vote. The change must be durable before any message carries the term (thesis 3.8; H4).
    if (term > hard.term) {
        hard = {term, NodeId{}};
        hard_dirty = true;
        outbox.clear();  // the queued messages belong to the old term
        pending_ack = {};
        promised_match = Index{};
        term_leader = NodeId{};
        deferred_to.clear();
    }

    fail_forwarded_reads();
    const Duration timeout = random_election_timeout();
    role = Follower{leader_id, now, timeout, now + timeout};
}

void Core::State::on_leader_contact(NodeId from) {
    term_leader = from;
    deferred_to.clear();
    auto* follower = as<Follower>();
    if (follower == nullptr) {  // another candidate won the election
        become_follower(hard.term, from);
        return;
    }
    is_vote_needed = false;
    follower->leader = from;
    follower->last_contact = now;
    follower->election_at = now + follower->timeout;
    follower->link_lost = false;
}

void Core::State::on_election_timeout() {
    // A member that cannot campaign still forgets the silent leader and restarts its timer.
    if (!can_campaign()) {
        become_follower(hard.term, NodeId{});
        return;
    }

    if (options.pre_vote)
        pre_campaign();
    else
        campaign(false);
}

void Core::State::pre_campaign() {
    fail_forwarded_reads();

    // The term does not change until a quorum has granted a pre-vote, so a member that cannot win does not disturb the
    // others (thesis 9.6).
    PreCandidate pre;
    pre.retry_at = now + random_election_timeout();
    pre.votes.record(self, true);
    role = std::move(pre);

    for (NodeId id : voters_of(membership()))
        if (id != self)  // a pre-vote changes no durable state, so it need not wait for the disk
            send_now(id, msg::RequestVote{
                             .term = hard.term + 1, .last = log.last_id(), .pre_vote = true, .transfer = false});
    // A sole voter has already won.
    count_votes();
}

void Core::State::campaign(bool transfer) {
    become_follower(hard.term + 1, NodeId{});
    hard.vote = self;

    Candidate candidate;
    candidate.retry_at = now + random_election_timeout();
    candidate.transfer = transfer;
    candidate.votes.record(self, true);
    role = std::move(candidate);

    // The requests wait until the term and the vote are durable. Otherwise a crash could let this member campaign twice
    // in the same term (H4).
    for (NodeId id : voters_of(membership()))
        if (id != self)
            send_when_durable(
                id,
                msg::RequestVote{.term = hard.term, .last = log.last_id(), .pre_vote = false, .transfer = transfer});
}

void Core::State::count_votes() {
    if (const auto* pre = as<PreCandidate>()) {
        if (tally_votes(membership(), [&](NodeId id) { return pre->votes.vote_of(id); }) == VoteResult::won)
            campaign(false);
        return;
    }

    // A candidate cannot win before its term and its own vote are durable. ev::Durable then counts the votes again.
    const auto* candidate = as<Candidate>();
    if (candidate == nullptr || !is_hard_state_durable()) return;
    if (tally_votes(membership(), [&](NodeId id) { return candidate->votes.vote_of(id); }) == VoteResult::won)
        become_leader();
}

void Core::State::become_leader() {
    CHECK(is_hard_state_durable());
    CHECK_EQ(raw(hard.vote), raw(self));

    is_vote_needed = false;
    Leader leader;
    leader.heartbeat_at = now + options.heartbeat;
    leader.priority_transfer_at = now + options.election_timeout * 10;
    role = std::move(leader);

    on_config_changed();  // populates Leader::followers
    track_removed_members();
}

void Core::State::step_down() {
    auto& leader = std::get<Leader>(role);
    // The next leader may commit or replace the uncommitted entries, so their outcome is unknown (H10).
    in_doubt_after = commit;

    // Only local reads are reported. A follower fails its forwarded reads itself, at the latest when they time out.
    for (const PendingRead& read : leader.reads)
        if (read.from == NodeId{}) reads_failed.push_back(read.id);

    if (leader.transfer && leader.transfer->is_requested)
        transfer_result =
            leader.transfer->timeout_now_sent ? Output::TransferResult::done : Output::TransferResult::lost_leadership;
}

// The vote does not depend on whether the local configuration lists either member as a voter (thesis 4.1).
// The response is sent once the vote is durable (Pump::defer_until_durable).
void Core::State::on_request_vote(NodeId from, const msg::RequestVote& vote) {
    // A member votes for at most one candidate per term (thesis 3.4), and only if the candidate's log is at least as up
    // to date as its own. The winner therefore has every committed entry (thesis 3.6.1).
    const bool is_vote_available = vote.term > hard.term || hard.vote == NodeId{} || hard.vote == from;
    const bool is_term_open = vote.term >= hard.term && !(vote.term == hard.term && leader() != NodeId{});
    const bool is_log_ok = is_up_to_date(vote.last, log.last_id());
    const bool granted =
        is_term_open && is_vote_available && health.can_vote && (vote.transfer || !has_live_leader()) && is_log_ok;

    // A candidate asks only its voters, so one that asks a non-voter has another configuration. If its log is also too
    // old for this vote, the election may be stuck unless this member campaigns (see should_campaign()).
    const bool is_leaderless_non_voter = leader() == NodeId{} && !is_voter(membership(), self);
    const bool may_lack_config = !is_log_ok && vote.last.index > log.active_config().index;
    if (is_term_open && is_leaderless_non_voter && may_lack_config) is_vote_needed = true;

    // A pre-vote promises nothing, so neither the term nor the vote changes (thesis 9.6).
    if (vote.pre_vote) {
        if (granted)
            send_when_durable(
                from, msg::VoteResponse{.term = vote.term, .granted = true, .pre_vote = true, .removed_at = Index{}});
        else
            send_when_durable(
                from, msg::VoteResponse{
                          .term = hard.term, .granted = false, .pre_vote = true, .removed_at = removal_index_of(from)});

        if (granted) defer_to(*this, from, vote.last);
        return;
    }

    if (!granted) {
        send_when_durable(
            from, msg::VoteResponse{
                      .term = hard.term, .granted = false, .pre_vote = false, .removed_at = removal_index_of(from)});
        return;
    }

    // Granting a vote restarts the election timer, which gives the candidate time to win. A repeated request from the
    // same candidate needs no new write.
    if (hard.vote != from) {
        CHECK_EQ(raw(hard.vote), 0u);
        become_follower(hard.term, NodeId{});
        // The vote becomes durable with the next write, in Wal::on_group_done(). send_when_durable() delays
        // the response until then.
        hard.vote = from;
        hard_dirty = true;
    } else if (auto* follower = as<Follower>()) {
        follower->election_at = now + follower->timeout;
    }
    const msg::VoteResponse grant{.term = hard.term, .granted = true, .pre_vote = false, .removed_at = Index{}};
    send_when_durable(from, grant);
}

/// Records that this member was removed. The response's term is irrelevant, because IDs are never reused.
void Core::State::record_removal(const msg::VoteResponse& response) {
    if (!response.granted && response.removed_at > removed_at_index && response.removed_at >= log.active_config().index)
        removed_at_index = response.removed_at;
}

void Core::State::on_vote_response(NodeId from, const msg::VoteResponse& response) {
    if (auto* pre = as<PreCandidate>()) {
        // Only responses for this attempt count. A granted pre-vote echoes the requested term, which is the next one.
        if (!response.pre_vote || (response.granted && response.term != hard.term + 1)) return;
        pre->votes.record(from, response.granted);
        count_votes();
    } else if (auto* candidate = as<Candidate>()) {
        if (response.pre_vote || response.term != hard.term) return;
        candidate->votes.record(from, response.granted);
        count_votes();
    }
}

void Core::State::on_timeout_now(NodeId from) {
    const auto* follower = as<Follower>();
    // Only the current leader can hand over leadership (H27). The election skips the pre-vote, which the others would
    // reject while that leader is active (thesis 3.10, 4.2.3).
    if (follower == nullptr || follower->leader != from || !can_campaign()) return;
    campaign(true);
}

// Only a committed configuration proves that a member was removed.
Index Core::State::removal_index_of(NodeId id) const {
    const ConfigEntry& committed = log.config_at(commit);
    if (committed.index > commit || is_member(committed.members, id)) return Index{};
    return committed.index;
}

}  // namespace raftd::raft
