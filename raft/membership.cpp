// Membership changes by joint consensus (thesis 4.3), leadership transfer (thesis 3.10), and snapshot
// installation. Log tracks the active configuration, which is always the latest one.
#include "base/check.h"
#include "raft/state.h"

namespace raftd::raft {

// --- follower state

/// Returns true if the follower has responded in this term, less than `within` ago.
bool Core::State::is_responsive(const Progress& progress, Duration within) const {
    return progress.round != 0 && now - progress.last_contact < within;
}

/// Returns true if the follower is streaming and lags by less than the election timeout.
bool Core::State::is_caught_up(const Progress& progress) const {
    if (progress.mode != FollowerMode::stream || progress.regressed || progress.has_chain_mismatch) return false;
    if (progress.match >= log.last()) return true;
    if (progress.lag_meter.lag(now) >= options.election_timeout) return false;

    // A new leader, a new follower and a burst all start without lag, so a large backlog does not get the benefit of
    // the doubt. Only the sizes of recent entries are tracked.
    return log.sizes().contains(progress.match + 1) &&
           log.sizes().bytes(progress.match + 1, log.last()) <= options.in_flight_bytes_max / 2;
}

/// Returns true if a majority of the voters in `voter_set` responded within the election timeout and, if
/// `must_be_caught_up` is set, are caught up.
bool Core::State::has_responsive_majority(const std::vector<Member>& voter_set, bool must_be_caught_up) const {
    const auto& leader = std::get<Leader>(role);
    return quorum_value({.current = voter_set, .incoming = {}}, [&](NodeId id) -> uint64_t {
               if (id == self) return is_disk_stalled(options.disk_stall_max) ? 0 : 1;
               const Progress& progress = leader.progress_of(id);
               return is_responsive(progress, options.election_timeout) &&
                              (!must_be_caught_up || is_caught_up(progress))
                          ? 1
                          : 0;
           }) == 1;
}

/// Returns true if the member responds and reports no disk problem that prevents clients' appends.
bool Core::State::can_accept_appends(NodeId id) const {
    if (id == self) return health.can_accept_appends && !is_disk_stalled(options.disk_stall_max);
    return is_responsive(std::get<Leader>(role).progress_of(id), options.election_timeout) && peer_can_lead(id);
}

/// Returns true if a majority of the voters in `voter_set` can accept appends.
bool Core::State::has_append_quorum(const std::vector<Member>& voter_set) const {
    return quorum_value({.current = voter_set, .incoming = {}},
                        [&](NodeId id) -> uint64_t { return can_accept_appends(id); }) == 1;
}

// --- changes

// Changing the voters takes two entries: (1 2 3) -> (1 2 3)&&(3 4 5) -> (3 4 5). Between them, decisions
// require a majority of both sets.
namespace {
Configuration enter_joint(const Configuration& config, const std::vector<Member>& target) {
    return {.current = config.current, .incoming = target, .auto_leave = true};
}
Configuration leave_joint(const Configuration& joint) { return {.current = joint.incoming, .incoming = {}}; }
}  // namespace

/// Returns true from the request for a membership change or leadership transfer until its end.
bool Core::State::is_changing() const {
    const auto& leader = std::get<Leader>(role);
    if (leader.write_check || leader.pending_config || leader.transfer) return true;
    return log.active_config().index > commit || membership().is_joint();
}

std::optional<ChangeRefusal> Core::State::check_change(const Configuration& target) const {
    if (!is_leader()) return ChangeRefusal::not_leader;
    // Only one change may be in progress at a time (thesis 4.1). A new leader cannot tell whether the latest
    // configuration is committed until it has committed an entry of its own term.
    if (log.term_at(commit) != hard.term) return ChangeRefusal::no_commit_in_term;
    if (is_changing()) return ChangeRefusal::in_progress;
    if (target.is_joint() || !is_well_formed(target)) return ChangeRefusal::malformed;

    // The size limits refuse only growth, so that a cluster that exceeds them can still be changed.
    const std::vector<Member>& current = membership().current;
    const std::vector<NodeId> voters = voters_of(target.current), current_voters = voters_of(current);
    const bool adds_too_many_voters = voters.size() > options.voters_max && voters.size() > current_voters.size();
    const bool adds_too_many_members =
        target.current.size() > options.members_max && target.current.size() > current.size();
    if (adds_too_many_voters || adds_too_many_members) return ChangeRefusal::too_many_members;

    // A new member needs an ID that was never used, so that it is not mistaken for a removed member (H7).
    for (const Member& member : target.current)
        if (!is_member(membership(), member.id) && member.id <= log.max_member_id()) return ChangeRefusal::id_reused;

    return voters == current_voters ? std::nullopt : check_new_voters(target.current);
}

/// Returns why the voters must not change to those of `target`, judging by the members' latest responses.
std::optional<ChangeRefusal> Core::State::check_new_voters(const std::vector<Member>& target) const {
    const auto& leader = std::get<Leader>(role);
    const std::vector<Member>& current = membership().current;

    // Every added voter must first catch up as a learner. Otherwise commits could stall until it has the log (thesis
    // 4.2.1).
    bool can_added_voters_append = true;
    for (NodeId id : voters_of(target)) {
        if (is_voter(membership(), id)) continue;
        auto is_ready = [&](const Progress& progress) {
            return progress.id == id && is_responsive(progress, options.election_timeout) && is_caught_up(progress);
        };
        if (std::none_of(leader.followers.begin(), leader.followers.end(), is_ready))
            return ChangeRefusal::not_caught_up;
        can_added_voters_append &= can_accept_appends(id);
    }

    // Both the old and the new voters must have a working majority as soon as the change begins.
    if (!has_responsive_majority(current, false) || !has_responsive_majority(target, true))
        return ChangeRefusal::would_lose_quorum;

    // If appends are refused already, as when all disks are full, the change cannot make that worse and may
    // be the remedy (P8).
    if (has_append_quorum(current) && !(can_added_voters_append && has_append_quorum(target)))
        return ChangeRefusal::would_stop_appends;
    return std::nullopt;
}

void Core::State::on(const ev::ProposeMembership& event) {
    if (is_leader() && !check_change(event.target)) begin_change(event.target.current);
}

void Core::State::begin_change(const std::vector<Member>& target) {
    auto& leader = std::get<Leader>(role);
    // A change that affects only learners leaves the quorum unchanged and needs no joint configuration.
    if (voters_of(target) == voters_of(membership().current)) {
        leader.pending_config = Configuration{.current = target, .incoming = {}};
    } else if (!options.check_writes) {
        leader.pending_config = enter_joint(membership(), target);
    } else {
        leader.write_check =
            Leader::WriteCheck{{.current = target, .incoming = {}}, now + options.election_timeout * 2};
        leader.write_check_index = log.last() + 1;
    }
}

// A joint configuration takes effect when it is appended and cannot be withdrawn. If the new voters cannot
// commit it, they cannot elect a leader either. Heartbeats prove nothing here, because a member with a broken
// disk responds to them. So the joint configuration waits until an entry that was appended after the request
// is committed and synced by a majority of the new voters, including every added voter (H30).
void Core::State::advance_write_check() {
    auto& leader = std::get<Leader>(role);
    if (!leader.write_check) return;
    if (now >= leader.write_check->deadline) return leader.write_check.reset();
    if (leader.transfer || commit < leader.write_check_index) return;

    const Configuration& target = leader.write_check->target;
    const auto has_synced = [&](NodeId id) -> uint64_t {
        return (id == self ? own_match() : leader.progress_of(id).match) >= leader.write_check_index;
    };
    if (quorum_value(target, has_synced) == 0) return;
    for (NodeId id : voters_of(target))
        if (!is_voter(membership(), id) && !has_synced(id)) return;
    if (check_new_voters(target.current)) return;  // the responses may have reported a new problem

    leader.pending_config = enter_joint(membership(), target.current);
    leader.write_check.reset();
}

/// Runs at each heartbeat. Drops removed followers, promotes learners and applies leader priorities.
void Core::State::maintain_membership() {
    auto& leader = std::get<Leader>(role);
    // Count the consecutive heartbeats at which each follower was caught up, for promote_learners().
    for (Progress& progress : leader.followers)
        progress.caught_up_rounds = is_responsive(progress, election_timeout_min()) && is_caught_up(progress)
                                        ? progress.caught_up_rounds + 1
                                        : 0;

    // Keep replicating to removed members for a while after the commit, so that they learn of their removal.
    std::erase_if(leader.followers, [&](const Progress& progress) { return progress.remove_at <= now; });
    if (log.active_config().index <= commit)
        for (Progress& progress : leader.followers)
            if (progress.remove_at == kNever && !is_member(membership(), progress.id))
                progress.remove_at = now + options.election_timeout * 2;

    if (leader.transfer) leader.transfer->timeout_now_sent = false;  // resend in case TimeoutNow was lost

    promote_learners();
    maybe_transfer_by_priority();
}

// The `promote` flag is part of the configuration, so later leaders honor it too. All learners that are ready
// are promoted together, so that growing from one voter to three does not stop at two.
void Core::State::promote_learners() {
    const auto& leader = std::get<Leader>(role);
    // After a failed write check, its entry serves as the test for the next attempt. Otherwise a broken disk
    // would cause an endless series of checks, which would fill the log and block other changes.
    if (commit < leader.write_check_index) return;

    // A learner is ready once it was caught up at two heartbeats in a row. It must also be able to accept appends,
    // unless the current voters cannot accept them either.
    std::vector<NodeId> ready;
    for (const Member& member : membership().current) {
        const Progress* progress = member.learner && member.promote ? find_progress(member.id) : nullptr;
        if (progress == nullptr || progress->caught_up_rounds < 2 || progress->match < leader.write_check_index)
            continue;
        if (can_accept_appends(member.id) || !has_append_quorum(membership().current)) ready.push_back(member.id);
    }

    // If the change is refused, try again with one learner fewer. The loop ends as soon as a change has begun.
    for (; !ready.empty() && !is_changing(); ready.pop_back()) {
        Configuration target{.current = membership().current, .incoming = {}};
        for (Member& member : target.current)
            if (std::find(ready.begin(), ready.end(), member.id) != ready.end())
                member.learner = member.promote = false;
        if (!check_change(target)) begin_change(target.current);
    }
}

// A leader uses a configuration as soon as it is appended. Removed members still receive the entry that
// removes them, and its commit (see maintain_membership()).
void Core::State::on_config_changed() {
    auto& leader = std::get<Leader>(role);
    // A change that was still waiting was derived from the previous configuration, so it is done or obsolete.
    leader.pending_config.reset();
    leader.write_check.reset();

    for (const auto* voter_set : {&membership().current, &membership().incoming})
        for (const Member& member : *voter_set) add_follower(member.id);
}

// If a new leader's latest configuration is not known to be committed, the members that it removes may not
// have received it yet. Replicate to them too.
void Core::State::track_removed_members() {
    const std::span<const ConfigEntry> configs = log.configs();
    if (log.active_config().index <= commit || configs.size() < 2) return;

    const Configuration& previous = configs[configs.size() - 2].members;
    for (const auto* voter_set : {&previous.current, &previous.incoming})
        for (const Member& member : *voter_set) add_follower(member.id);
}

void Core::State::add_follower(NodeId id) {
    auto& followers = std::get<Leader>(role).followers;
    if (id == self || find_progress(id) != nullptr) return;

    // Assume that the follower has the whole log, and let the first probe correct that (thesis 3.5). The follower also
    // gets a full timeout before it counts as silent.
    Progress progress;
    progress.id = id;
    progress.next = log.last() + 1;
    progress.last_contact = now;
    if (commit != Index{}) progress.lag_meter.on_commit(commit, now, Duration{});
    followers.push_back(std::move(progress));
    std::sort(followers.begin(), followers.end(), [](const Progress& a, const Progress& b) { return a.id < b.id; });
}

/// Requests the entry that is due: the no-op that opens a term or serves a write check, the first
/// configuration of a change, or C_new once the joint configuration is committed. The caller proposes it.
void Core::State::request_proposal(Output& output) {
    auto& leader = std::get<Leader>(role);
    if (log.last_id().term != hard.term || log.last() < leader.write_check_index) {
        // A new leader can commit the entries of earlier terms only through an entry of its own term (thesis 3.6.2).
        output.proposal = Output::ProposalRequest{hard.term, EntryKind::noop, {}};
    } else if (leader.pending_config) {
        output.proposal = Output::ProposalRequest{hard.term, EntryKind::membership, *leader.pending_config};
    } else if (membership().is_joint() && membership().auto_leave) {
        // The old voters may be dropped only after the joint configuration is committed (thesis 4.3).
        const bool is_joint_committed = log.active_config().index <= commit && log.term_at(commit) == hard.term;
        if (is_joint_committed)
            output.proposal = Output::ProposalRequest{hard.term, EntryKind::membership, leave_joint(membership())};
    }
}

// Once a configuration in which the leader is not a voter is committed, the leader stops accepting proposals
// and transfers leadership (thesis 4.2.2). If there is no successor, it steps down immediately.
void Core::State::step_down_if_removed() {
    if (log.active_config().index > commit || membership().is_joint() || is_voter(membership(), self)) return;

    auto& leader = std::get<Leader>(role);
    for (Progress& progress : leader.followers)
        if (!is_member(membership(), progress.id))
            progress.is_send_due = true;  // no other member will tell them of the commit

    if (leader.transfer)
        leader.transfer->must_step_down = true;
    else
        begin_transfer(best_successor(), false, true);
}

// --- transfer

bool Core::State::is_eligible_successor(const Leader& leader, NodeId id) const {
    if (id == self || !is_voter(membership(), id) || !peer_can_lead(id)) return false;
    const Progress& progress = leader.progress_of(id);
    return is_caught_up(progress) && is_responsive(progress, election_timeout_min()) &&
           !(progress.has_unacked && now - progress.unacked_since > options.disk_stall_max);
}

NodeId Core::State::best_successor() const {
    const auto& leader = std::get<Leader>(role);
    const Progress* best = nullptr;
    auto rank = [&](const Progress& progress) {
        return std::pair{find_member(membership(), progress.id)->priority, progress.match};
    };

    for (const Progress& progress : leader.followers)
        if (is_eligible_successor(leader, progress.id) && (best == nullptr || rank(progress) > rank(*best)))
            best = &progress;
    return best == nullptr ? NodeId{} : best->id;
}

// Priority-based transfers happen at most once in ten election timeouts, and a new leader also waits that
// long (H27). Otherwise leadership could bounce to and from a high-priority member with a bad disk.
void Core::State::maybe_transfer_by_priority() {
    auto& leader = std::get<Leader>(role);
    const Member* own_member = find_member(membership(), self);
    if (own_member == nullptr || now < leader.priority_transfer_at) return;
    if (is_changing() || log.term_at(commit) != hard.term) return;

    const NodeId best = best_successor();
    if (best == NodeId{} || find_member(membership(), best)->priority <= own_member->priority) return;

    leader.priority_transfer_at = now + options.election_timeout * 10;
    begin_transfer(best, false, false);
}

void Core::State::on(const ev::TransferLeadership& event) {
    const auto* leader = as<Leader>();
    // A target that has missed a transfer must first get that far, or repeated requests would keep appends blocked.
    const Progress* target = find_progress(event.to);
    const bool is_ready = target != nullptr && target->match >= target->missed_transfer_at;
    if (!is_ready || leader->transfer || !is_eligible_successor(*leader, event.to)) {
        transfer_result =
            leader == nullptr ? Output::TransferResult::lost_leadership : Output::TransferResult::ineligible;
        return;
    }
    begin_transfer(event.to, true, false);
}

void Core::State::begin_transfer(NodeId to, bool is_requested, bool must_step_down) {
    // There is no successor. A leader that has to go steps down anyway, and leaves the choice to an election.
    if (to == NodeId{}) {
        if (must_step_down) become_follower(hard.term, NodeId{});
        return;
    }

    // The transfer is abandoned after one election timeout, because the leader accepts no proposals in the meantime
    // (thesis 3.10).
    std::get<Leader>(role).transfer = Leader::LeadershipTransfer{.to = to,
                                                                 .deadline = now + options.election_timeout,
                                                                 .must_step_down = must_step_down,
                                                                 .is_requested = is_requested};
}

// The check waits for a fixed index, so it still ends. A transfer gets no more time, because it blocks appends.
void Core::State::extend_deadlines(const Progress& follower) {
    auto& leader = std::get<Leader>(role);
    if (leader.write_check && follower.match < leader.write_check_index)
        leader.write_check->deadline = now + options.election_timeout * 2;
}

void Core::State::advance_transfer() {
    auto& leader = std::get<Leader>(role);
    if (!leader.transfer) return;
    Leader::LeadershipTransfer& transfer = *leader.transfer;
    if (now >= transfer.deadline) return end_transfer(Output::TransferResult::timed_out);
    const Progress* progress = find_progress(transfer.to);
    if (progress == nullptr || !is_voter(membership(), transfer.to))
        return end_transfer(Output::TransferResult::ineligible);

    // The target must have the leader's whole log before it campaigns, or it could lose the election (thesis 3.10).
    if (transfer.timeout_now_sent || progress->match != log.last()) return;
    // In a requested transfer the leader is healthy, so it can wait until all its entries are committed. Then
    // no append is left with an unknown outcome.
    if (transfer.is_requested && commit != log.last()) return;

    transfer.timeout_now_sent = true;
    send_now(transfer.to, msg::TimeoutNow{hard.term});
}

void Core::State::end_transfer(Output::TransferResult result) {
    auto& leader = std::get<Leader>(role);
    const Leader::LeadershipTransfer transfer = *std::exchange(leader.transfer, std::nullopt);
    if (transfer.is_requested) transfer_result = result;
    if (Progress* target = find_progress(transfer.to); target != nullptr && transfer.is_requested)
        target->missed_transfer_at = log.last();

    // If the target is no longer eligible, try another successor before stepping down.
    if (transfer.must_step_down)
        begin_transfer(is_eligible_successor(leader, transfer.to) ? NodeId{} : best_successor(), false, true);
}

// --- snapshots

void Core::State::on_install_snapshot(NodeId from, const msg::InstallSnapshot& request) {
    const auto* follower = as<Follower>();
    const bool follows_other = follower != nullptr && follower->leader != NodeId{} && follower->leader != from;
    if (is_leader() || follows_other) return;
    on_leader_contact(from);

    if (is_match_unknown(request.last_included))
        return;  // the leader repeats the request at each heartbeat; decide after the repair
    // A snapshot is useful only if it ends after the commit index. One from a later term than its sender's is invalid.
    if (request.last_included.index > commit && request.last_included.term <= request.term)
        install = Output::InstallRequest{from, request.last_included};
}

void Core::State::on(const ev::SnapshotInstalled& event) {
    log.raise_max_member_id(event.max_member_id);
    // The snapshot may come from a term that this member has not seen yet.
    if (event.last_included.term > hard.term) become_follower(event.last_included.term, NodeId{});

    const bool has_entry = log.matches(event.last_included);
    // The snapshot may cover a configuration entry in a hole. That entry will now never be repaired, so the
    // configuration must come from the snapshot.
    const bool has_new_config = has_entry && log.config_at(event.last_included.index).members != event.members;
    if (event.last_included.index <= commit && !has_new_config) return;  // the log has already caught up

    // If the log contains the snapshot's last entry, the later entries are kept, because they may have been
    // acknowledged. Otherwise the snapshot replaces the whole log (thesis 5.1).
    if (has_entry) {
        commit_to(event.last_included.index);
        durable = std::max(durable, event.last_included.index);  // the snapshot is durable
        log.drop_through(event.last_included);
        log.set_base_config(event.members);
    } else if (!is_leader()) {  // a leader's log is never replaced
        log.reset(event.last_included, event.members);
        commit = durable = event.last_included.index;
        for (size_t at = 0; at < pending_writes.size(); ++at) pending_writes[at].last = event.last_included.index;
        written_upto = unchanged_upto = event.last_included.index;
        promised_match = Index{};
        pending_ack.verified_upto = std::min(pending_ack.verified_upto, event.last_included.index);
        reset = event.last_included;
    }

    // Acknowledge the snapshot without waiting for a heartbeat, so that the leader resumes sending entries.
    if (const NodeId leader_id = leader(); leader_id != NodeId{} && !is_leader()) {
        if (pending_ack.to != leader_id) pending_ack = {leader_id, Index{}, 0};
        pending_ack.verified_upto = std::max(pending_ack.verified_upto, event.last_included.index);
    }
    if (is_leader()) on_config_changed();
}

void Core::State::on(const ev::Dropped& event) {
    CHECK_LE(raw(event.upto.index), raw(std::min(commit, durable)));
    log.drop_through(event.upto);
}

}  // namespace raftd::raft
