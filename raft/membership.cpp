// Who the members are (joint consensus only, thesis 4.3), handing leadership over (3.10), and what snapshots
// do to the log. The configuration in force is the newest in the log, else the base's; Log keeps that true by
// itself.
#include "base/check.h"
#include "raft/state.h"

namespace raftd::raft {

// --- the state of followers

/// It answered in this term, recently.
bool Core::State::answers(const Progress& to, Duration within) const {
    return to.round != 0 && now - to.heard_at < within;
}

/// What it lacks is no more than what may be in flight to it anyway.
bool Core::State::near_end(const Progress& to) const {
    if (to.mode != FollowerMode::stream || to.regressed || to.contradicts) return false;
    if (to.match >= log.last()) return true;
    return log.sizes().holds(to.match + 1) &&
           log.sizes().bytes(to.match + 1, log.last()) <= options.in_flight_bytes_max / 2;
}

/// Whether a majority of this half's voters answered within T and, if asked for, has nearly all of the log.
bool Core::State::half_answers(const std::vector<Member>& half, bool near) const {
    const auto& leader = std::get<Leader>(role);
    return quorum_reaches({half, {}, false}, [&](NodeId id) -> uint64_t {
               if (id == self) return disk_stalled(options.disk_stall_max) ? 0 : 1;
               const Progress& to = leader.follower(id);
               return answers(to, options.election_timeout) && (!near || near_end(to)) ? 1 : 0;
           }) == 1;
}

/// Returns true if the member responds and reports no disk problem that prevents clients' appends.
bool Core::State::can_accept_appends(NodeId id) const {
    if (id == self) return health.can_accept_appends && !disk_stalled(options.disk_stall_max);
    return answers(std::get<Leader>(role).follower(id), options.election_timeout) && peer_may_lead(id);
}

/// Returns true if a majority of the voters in `half` can accept appends.
bool Core::State::has_append_quorum(const std::vector<Member>& half) const {
    return quorum_reaches({half, {}, false}, [&](NodeId id) -> uint64_t { return can_accept_appends(id); }) ==
           1;
}

// --- changes

// A change of voters takes two entries: (1 2 3) -> (1 2 3)&&(3 4 5) -> (3 4 5). In between, both halves must
// agree.
namespace {
Membership enter_joint(const Membership& present, const std::vector<Member>& target) {
    return {present.now, target, true};
}
Membership leave_joint(const Membership& joint) { return {joint.next, {}, false}; }
}  // namespace

/// Returns true from the request for a membership change or leadership transfer until its end.
bool Core::State::is_changing() const {
    const auto& leader = std::get<Leader>(role);
    if (leader.write_check || leader.wanted || leader.handover) return true;
    return log.config().index > commit || membership().joint();
}

std::optional<Refusal> Core::State::may_change(const Membership& target) const {
    if (!leads()) return Refusal::not_leading;
    if (log.term_at(commit) != hard.term) return Refusal::no_own_commit;
    if (is_changing()) return Refusal::in_progress;
    if (target.joint() || !well_formed(target)) return Refusal::malformed;
    const std::vector<Member>& present = membership().now;
    const std::vector<NodeId> voters = voters_of(target.now), voters_now = voters_of(present);
    if ((voters.size() > options.voters_max && voters.size() > voters_now.size()) ||
        (target.now.size() > options.members_max && target.now.size() > present.size()))
        return Refusal::too_many;
    for (const Member& member : target.now)
        if (!is_member(membership(), member.id) && member.id <= log.ids_used_upto()) return Refusal::id_used;
    return voters == voters_now ? std::nullopt : check_new_voters(target.now);
}

/// Returns why the voters must not change to those of `target`, judging by the members' latest responses.
std::optional<Refusal> Core::State::check_new_voters(const std::vector<Member>& target) const {
    const auto& leader = std::get<Leader>(role);
    const std::vector<Member>& present = membership().now;
    bool can_added_voters_append = true;
    for (NodeId id : voters_of(target)) {
        if (is_voter(membership(), id)) continue;
        auto ready = [&](const Progress& to) {
            return to.id == id && answers(to, options.election_timeout) && near_end(to);
        };
        if (std::none_of(leader.followers.begin(), leader.followers.end(), ready))
            return Refusal::not_caught_up;
        can_added_voters_append &= can_accept_appends(id);
    }
    // Each half must be able to decide from the first moment, and must stay so.
    if (!half_answers(present, false) || !half_answers(target, true)) return Refusal::would_lose_quorum;
    // If appends are refused already, as when all disks are full, the change cannot make that worse and may
    // be the remedy (P8).
    if (has_append_quorum(present) && !(can_added_voters_append && has_append_quorum(target)))
        return Refusal::would_stop_appends;
    return std::nullopt;
}

void Core::State::on(const ev::ProposeMembership& event) {
    if (leads() && !may_change(event.target)) begin_change(event.target.now);
}

void Core::State::begin_change(const std::vector<Member>& target) {
    auto& leader = std::get<Leader>(role);
    // A change of learners alone moves no quorum and needs no joint step.
    if (voters_of(target) == voters_of(membership().now)) {
        leader.wanted = Membership{target, {}, false};
    } else if (!options.check_writes) {
        leader.wanted = enter_joint(membership(), target);
    } else {
        leader.write_check = Leader::WriteCheck{{target, {}, false}, now + options.election_timeout * 2};
        leader.check_index = log.last() + 1;
    }
}

// A joint configuration takes effect when it is appended and cannot be withdrawn. If the new voters cannot
// commit it, they cannot elect a leader either. Heartbeats prove nothing here, because a member with a broken
// disk responds to them. So the joint configuration waits until an entry that was appended after the request
// is committed and synced by a majority of the new voters, including every added voter (H30).
void Core::State::advance_write_check() {
    auto& leader = std::get<Leader>(role);
    if (!leader.write_check) return;
    if (now >= leader.write_check->ends_at) return leader.write_check.reset();
    if (leader.handover || commit < leader.check_index) return;
    const Membership& target = leader.write_check->target;
    const auto has_synced = [&](NodeId id) -> uint64_t {
        return (id == self ? own_match() : leader.follower(id).match) >= leader.check_index;
    };
    if (quorum_reaches(target, has_synced) == 0) return;
    for (NodeId id : voters_of(target))
        if (!is_voter(membership(), id) && !has_synced(id)) return;
    if (check_new_voters(target.now)) return;  // the responses may have reported a new problem
    leader.wanted = enter_joint(membership(), target.now);
    leader.write_check.reset();
}

/// At each heartbeat: what the configuration in force asks its leader to do by itself.
void Core::State::follow_up() {
    auto& leader = std::get<Leader>(role);
    for (Progress& to : leader.followers)
        to.near_rounds = answers(to, half()) && near_end(to) ? to.near_rounds + 1 : 0;
    // Removed members are told so for a while after the commit, then no more.
    std::erase_if(leader.followers, [&](const Progress& to) { return to.leaves_at <= now; });
    if (log.config().index <= commit)
        for (Progress& to : leader.followers)
            if (to.leaves_at == kNever && !is_member(membership(), to.id))
                to.leaves_at = now + options.election_timeout * 2;
    if (leader.handover) leader.handover->told = false;  // it may have been lost: send it again
    promote_learners();
    prefer_higher_priority();
}

// The intent is part of the configuration, so every later leader carries it out. All learners that are ready
// are promoted together, so that growing from one to three doesn't stop at two.
void Core::State::promote_learners() {
    const auto& leader = std::get<Leader>(role);
    // After a failed write check, its entry serves as the test for the next attempt. Otherwise a broken disk
    // would cause an endless series of checks, which would fill the log and block other changes.
    if (commit < leader.check_index) return;
    std::vector<NodeId> ready;
    for (const Member& member : membership().now) {
        const Progress* to = member.learner && member.promote ? follower(member.id) : nullptr;
        if (to == nullptr || to->near_rounds < 2 || to->match < leader.check_index) continue;
        if (can_accept_appends(member.id) || !has_append_quorum(membership().now)) ready.push_back(member.id);
    }
    for (; !ready.empty() && !is_changing(); ready.pop_back()) {
        Membership target{membership().now, {}, false};
        for (Member& member : target.now)
            if (std::find(ready.begin(), ready.end(), member.id) != ready.end())
                member.learner = member.promote = false;
        if (!may_change(target)) begin_change(target.now);
    }
}

// A leader follows its newest configuration as soon as it is in the log. Members that are no longer in it
// still get the entry that says so, and its commit (follow_up).
void Core::State::configuration_changed() {
    auto& leader = std::get<Leader>(role);
    leader.wanted.reset();
    leader.write_check.reset();
    for (const auto* half_of : {&membership().now, &membership().next})
        for (const Member& member : *half_of) follow(member.id);
}

// Elected with a change in its log that isn't known to be committed: the members it removes may not have
// heard.
void Core::State::tell_the_removed() {
    const std::span<const ConfigAt> configs = log.configs();
    if (log.config().index <= commit || configs.size() < 2) return;
    const Membership& before = configs[configs.size() - 2].members;
    for (const auto* half_of : {&before.now, &before.next})
        for (const Member& member : *half_of) follow(member.id);
}

void Core::State::follow(NodeId id) {
    auto& followers = std::get<Leader>(role).followers;
    if (id == self || follower(id) != nullptr) return;
    Progress fresh;
    fresh.id = id;
    fresh.next = log.last() + 1;
    fresh.heard_at = now;
    followers.push_back(std::move(fresh));
    std::sort(followers.begin(), followers.end(),
              [](const Progress& a, const Progress& b) { return a.id < b.id; });
}

/// Requests the entry that is due: the no-op that opens a term or serves a write check, the first
/// configuration of a change, or C_new once the joint configuration is committed. The caller proposes it.
void Core::State::want_entries(Output& output) {
    auto& leader = std::get<Leader>(role);
    if (log.last_id().term != hard.term || log.last() < leader.check_index) {
        output.want = Output::Want{hard.term, EntryKind::noop, {}};
    } else if (leader.wanted) {
        output.want = Output::Want{hard.term, EntryKind::membership, *leader.wanted};
    } else if (membership().joint() && membership().leave_joint && log.config().index <= commit &&
               log.term_at(commit) == hard.term) {
        output.want = Output::Want{hard.term, EntryKind::membership, leave_joint(membership())};
    }
}

// The change is done: a leader that is no longer a voter brings a successor up to date and steps down.
// Meanwhile it accepts no proposals; without a successor it steps down at once.
void Core::State::leave_if_removed() {
    if (log.config().index > commit || membership().joint() || is_voter(membership(), self)) return;
    auto& leader = std::get<Leader>(role);
    for (Progress& to : leader.followers)
        if (!is_member(membership(), to.id)) to.due = true;  // no other member will tell them of the commit
    if (leader.handover)
        leader.handover->must_leave = true;
    else
        hand_over(best_successor(), false, true);
}

// --- transfer

bool Core::State::fit_to_lead(const Leader& leader, NodeId id) const {
    if (id == self || !is_voter(membership(), id) || !peer_may_lead(id)) return false;
    const Progress& to = leader.follower(id);
    return near_end(to) && answers(to, half()) && !(to.owes && now - to.owes_since > options.disk_stall_max);
}

NodeId Core::State::best_successor() const {
    const auto& leader = std::get<Leader>(role);
    const Progress* best = nullptr;
    auto rank = [&](const Progress& to) {
        return std::pair{member_of(membership(), to.id)->priority, to.match};
    };
    for (const Progress& to : leader.followers)
        if (fit_to_lead(leader, to.id) && (best == nullptr || rank(to) > rank(*best))) best = &to;
    return best == nullptr ? NodeId{} : best->id;
}

// At most once in 10 T, across terms: a new leader waits that long, too (H27). Otherwise priority and a bad
// disk would hand leadership back and forth.
void Core::State::prefer_higher_priority() {
    auto& leader = std::get<Leader>(role);
    const Member* me = member_of(membership(), self);
    if (me == nullptr || now < leader.preference_at || is_changing() || log.term_at(commit) != hard.term)
        return;
    const NodeId best = best_successor();
    if (best == NodeId{} || member_of(membership(), best)->priority <= me->priority) return;
    leader.preference_at = now + options.election_timeout * 10;
    hand_over(best, false, false);
}

void Core::State::on(const ev::Transfer& event) {
    const auto* leader = as<Leader>();
    if (leader == nullptr || leader->handover || !fit_to_lead(*leader, event.to)) {
        transfer_end = leader == nullptr ? Output::TransferEnd::lost_leadership : Output::TransferEnd::unfit;
        return;
    }
    hand_over(event.to, true, false);
}

void Core::State::hand_over(NodeId to, bool asked, bool must_leave) {
    if (to == NodeId{}) {
        if (must_leave) become_follower(hard.term, NodeId{});
        return;
    }
    std::get<Leader>(role).handover =
        Leader::Handover{to, now + options.election_timeout, false, must_leave, asked};
}

void Core::State::drive_handover() {
    auto& leader = std::get<Leader>(role);
    if (!leader.handover) return;
    Leader::Handover& over = *leader.handover;
    if (now >= over.ends_at) return end_handover(Output::TransferEnd::timed_out);
    const Progress* to = follower(over.to);
    if (to == nullptr || !is_voter(membership(), over.to)) return end_handover(Output::TransferEnd::unfit);
    if (over.told || to->match != log.last()) return;
    // A leader that was asked to hand over is intact and can wait for its own disk: then no append ends
    // without an outcome.
    if (over.asked && commit != log.last()) return;
    over.told = true;
    send_now(over.to, msg::TimeoutNow{hard.term});
}

void Core::State::end_handover(Output::TransferEnd how) {
    auto& leader = std::get<Leader>(role);
    const Leader::Handover over = *std::exchange(leader.handover, std::nullopt);
    if (over.asked) transfer_end = how;
    // Another one may be fit when this one has gone.
    if (over.must_leave) hand_over(fit_to_lead(leader, over.to) ? NodeId{} : best_successor(), false, true);
}

// --- snapshots

void Core::State::on_snapshot(NodeId from, const msg::Snapshot& offer) {
    const auto* known = as<Follower>();
    if (leads() || (known != nullptr && known->leader != NodeId{} && known->leader != from)) return;
    heard_leader(from);
    if (in_doubt(offer.at)) return;  // offered again at each heartbeat, and judged once the hole is repaired
    if (offer.at.index > commit && offer.at.term <= offer.term) install = Output::Install{from, offer.at};
}

void Core::State::on(const ev::Installed& event) {
    log.note_ids(event.ids_used_upto);
    // The member that gave it may have been in a later term by then, which this one hasn't heard of yet.
    if (event.at.term > hard.term) become_follower(event.at.term, NodeId{});
    const bool held = log.matches(event.at);
    // A change of members in damaged entries: those go now, and no repair will tell of it.
    const bool news = held && log.config_at(event.at.index).members != event.members;
    if (event.at.index <= commit && !news) return;  // the log got there first
    if (held) {
        raise_commit(event.at.index);
        durable = std::max(durable, event.at.index);  // the snapshot holds them
        log.compact(event.at);
        log.set_base_config(event.members);
    } else if (!leads()) {  // a leader's log is never replaced
        log.reset(event.at, event.members);
        commit = durable = event.at.index;
        for (size_t at = 0; at < writes.size(); ++at) writes[at].last = event.at.index;
        written = kept = event.at.index;
        promised = Index{};
        answer.verified = std::min(answer.verified, event.at.index);
        reset = event.at;
    }
    if (const NodeId of = leader(); of != NodeId{} && !leads()) {
        if (answer.to != of) answer = {of, Index{}, 0};
        answer.verified = std::max(answer.verified, event.at.index);
    }
    if (leads()) configuration_changed();
}

void Core::State::on(const ev::Compacted& event) {
    CHECK_LE(raw(event.upto.index), raw(std::min(commit, durable)));
    log.compact(event.upto);
}

}  // namespace raftd::raft
