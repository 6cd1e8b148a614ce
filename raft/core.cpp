// The entry point of the core: term checks, event dispatch and output assembly.
#include "raftd/raft.h"

#include "base/check.h"
#include "raft/invariants.h"
#include "raft/state.h"

namespace raftd::raft {

namespace {
constexpr Index kIndexMax{uint64_t{1} << 62};
// Each election increments the term by one, so no member can fall this far behind. Without this limit, one
// corrupt message could move all members to the maximum term and prevent any further election.
constexpr uint64_t kTermJumpMax = uint64_t{1} << 40;
bool is_plausible_term(Term received, Term current) {
    return received != Term{} && received < kTermMax && received <= current + kTermJumpMax;
}

/// The term in a message. `is_actual` is false for pre-vote requests and grants, which carry a future term.
struct MessageTerm {
    Term term;
    bool is_actual;
};
MessageTerm term_of_message(const msg::Any& message) {
    if (const auto* vote = std::get_if<msg::RequestVote>(&message)) return {vote->term, !vote->pre_vote};
    if (const auto* response = std::get_if<msg::VoteResponse>(&message))
        return {response->term, !(response->pre_vote && response->granted)};
    return {.term = std::visit([](const auto& any) { return any.term; }, message), .is_actual = true};
}
bool is_leader_message(const msg::Any& message) {
    return std::holds_alternative<msg::AppendEntries>(message) || std::holds_alternative<msg::InstallSnapshot>(message);
}
}  // namespace

Core::State::State(const Options& options_in, NodeId self_in, const RecoveredState& recovered, uint64_t seed,
                   Instant now_in)
    : options(options_in),
      self(self_in),
      random(seed),
      now(now_in),
      health(recovered.health),
      boot(recovered.boot),
      hard(recovered.hard),
      log(recovered, options_in.in_flight_bytes_max),
      commit(std::max(recovered.base.index, recovered.commit)),
      durable(recovered.last),
      written_upto(recovered.last),
      unchanged_upto(recovered.last) {
    // If the log has a newer term than the hard state, this member has not voted in that term.
    if (log.last_id().term > hard.term) {
        hard = {log.last_id().term, NodeId{}};
        hard_dirty = true;
    }
    become_follower(hard.term, NodeId{});

    // The only member of a cluster campaigns immediately. A sole voter with learners waits, so that the
    // learners can connect and report a data directory that was rolled back (H6).
    if (membership().current.size() == 1 && voters_of(membership()) == std::vector{self})
        as<Follower>()->election_at = now;

    reported_config_version = log.config_version();
    reported_role = {.term = hard.term, .leader = NodeId{}, .is_leader = false};
#ifdef RAFTD_DCHECK
    checks_invariants = true;
#endif
}

Core::AppendResult Core::State::step(const Event& event) {
    now = std::max(now, event.now);

    AppendResult result{log.last(), log.last()};
    std::visit(
        [&](const auto& payload) {
            if constexpr (std::is_void_v<decltype(on(payload))>) {
                on(payload);
                result = {log.last(), log.last()};
            } else {
                result = on(payload);
            }
        },
        event.payload);
    return result;
}

void Core::State::on(const ev::Tick&) {
    if (auto* leader = as<Leader>()) {
        if (now >= leader->heartbeat_at) on_heartbeat_timeout();
    } else if (auto* follower = as<Follower>()) {
        if (now >= follower->election_at) on_election_timeout();
    } else if (auto* pre = as<PreCandidate>()) {
        if (now >= pre->retry_at) on_election_timeout();
    } else if (auto* candidate = as<Candidate>()) {
        if (now >= candidate->retry_at) on_election_timeout();
    }

    expire_reads();
}

void Core::State::on(const ev::Durable& event) {
    CHECK_LE(raw(event.id), raw(last_write));

    // A repeated ID means that the disk has synced a part of the next write. The leader must hear of this progress, or
    // it would take a slow disk for a stalled one.
    if (event.id <= durable_write && !pending_writes.empty()) report_to_leader(true);

    durable_write = std::max(durable_write, event.id);
    while (!pending_writes.empty() && pending_writes.front().id <= event.id) {
        durable = std::max(durable, pending_writes.front().last);
        pending_writes.pop_front();
    }
    // The disk has made progress, so the time until it counts as stalled starts again.
    if (!pending_writes.empty()) pending_writes[0].progress_at = now;

    if (is_leader())
        advance_commit();
    else if (std::holds_alternative<Candidate>(role))
        count_votes();  // the vote for itself may have become durable
}

void Core::State::on(const ev::Health& event) {
    health = event;
    // The hole was truncated in this turn. The caller's health report lags until the next write.
    if (health.terms_known_from > log.last()) health.hole_first = health.terms_known_from = Index{};

    // A member that is unfit to lead must not be a candidate or the leader. A leader hands over to a successor if there
    // is one, and steps down even if that transfer fails.
    if (can_lead() || as<Follower>() != nullptr) return;
    auto* leader = as<Leader>();
    if (leader == nullptr)
        become_follower(hard.term, NodeId{});  // a candidate could otherwise still win
    else if (leader->transfer)
        leader->transfer->must_step_down = true;
    else
        begin_transfer(best_successor(), false, true);
}

void Core::State::on(const ev::Repaired& event) {
    // Ignore the repair if the entries have since been dropped, truncated or replaced. By the Log Matching
    // Property, an equal index and term imply an equal prefix.
    if (event.last <= log.base().index || event.last > log.last() || log.term_at(event.last) != event.runs.back().term)
        return;

    const uint64_t version = log.config_version();
    // A snapshot may cover part of the repaired range.
    log.replace_metadata(std::max(event.first, log.base().index + 1), event.last, event.runs, event.configs);
    // The repair may have revealed a configuration entry that the hole had hidden.
    if (is_leader() && log.config_version() != version) on_config_changed();
}

void Core::State::on(const ev::ChainMismatch& event) {
    Progress* progress = find_progress(event.from);
    if (progress == nullptr) return;
    progress->has_chain_mismatch = true;

    // One contradiction does not show which side is wrong. The leader blames its own log only when the voters that do
    // not contradict it are no longer a quorum (H15).
    const VoteResult result = tally_votes(membership(), [&](NodeId id) {
        const Progress* other_progress = find_progress(id);
        return other_progress != nullptr && other_progress->has_chain_mismatch ? -1 : 0;
    });
    if (result != VoteResult::lost) return;
    diverged = event.index;
    become_follower(hard.term, NodeId{});
}

void Core::State::on(const ev::PeerHealth& event) {
    auto at = std::find(ineligible_peers.begin(), ineligible_peers.end(), event.id);
    if (event.can_lead && at != ineligible_peers.end()) ineligible_peers.erase(at);
    if (event.can_lead || at != ineligible_peers.end()) return;

    // A member that was removed while ineligible never reports recovery, so prune such members.
    if (ineligible_peers.size() >= kVotersMax)
        std::erase_if(ineligible_peers, [&](NodeId id) { return !is_member(membership(), id); });
    ineligible_peers.push_back(event.id);
}

// The members of a new cluster have no leader to wait for, so each new connection schedules an early
// election. If a leader does exist, the other members refuse the pre-vote.
//
// If the leader's connection closes, the leader has probably crashed. Leader stickiness is disabled so that
// this member grants pre-votes. A mere connection reset is harmless, because the members that still hear from
// the leader reject the pre-vote.
void Core::State::on(const ev::LinkChanged& event) {
    if (event.up) record_contact(event.peer);

    auto* follower = as<Follower>();
    const bool has_reached_member = event.up && is_member(membership(), event.peer);
    if (has_reached_member && is_fresh() && leader() == NodeId{}) {
        if (follower != nullptr) follower->election_at = std::min(follower->election_at, early_election_time());
        if (auto* pre = as<PreCandidate>()) pre->retry_at = std::min(pre->retry_at, early_election_time());
    }

    const bool has_lost_leader = follower != nullptr && !event.up && event.peer == follower->leader;
    if (!has_lost_leader || follower->link_lost) return;
    follower->link_lost = true;
    fail_forwarded_reads();  // their requests or responses may be lost
    follower->election_at = std::min(follower->election_at, early_election_time());
}

// The snapshot may end with an old entry that was committed only in the sender's current term (Figure 8 in
// the Raft paper). A leader of an earlier term may have a different entry at that index, so this member must
// adopt the sender's term before it installs the snapshot.
void Core::State::on(const ev::SnapshotProgress& event) {
    if (!is_plausible_term(event.term, hard.term)) return;
    if (event.term > hard.term) return become_follower(event.term, NodeId{});

    const auto* follower = as<Follower>();
    if (follower != nullptr && event.term == hard.term && event.from == follower->leader) on_leader_contact(event.from);
}

Core::AppendResult Core::State::on(const ev::Message& event) {
    const AppendResult unchanged{log.last(), log.last()};
    if (event.from == self || event.from == NodeId{}) return unchanged;
    const MessageTerm message_term = term_of_message(event.message);
    if (!is_plausible_term(message_term.term, hard.term)) return unchanged;

    record_contact(event.from);
    // A notice of removal is valid in any term, so it is read before the term rule can drop the message.
    if (const auto* response = std::get_if<msg::VoteResponse>(&event.message)) record_removal(*response);

    if (apply_term_rule(event)) return {log.last(), log.last()};
    return dispatch(event);
}

bool Core::State::apply_term_rule(const ev::Message& event) {
    const MessageTerm message_term = term_of_message(event.message);
    // A pre-vote request or grant names a term that the candidate has not started, so it must not change this member's
    // term (thesis 9.6).
    if (!message_term.is_actual) return false;

    if (message_term.term < hard.term) {
        reject_stale(event);
        return true;
    }
    if (message_term.term == hard.term) return false;

    // A newer term makes this member a follower in that term. The exception is a vote request while the leader is known
    // to be active, unless that leader asked for the election. Otherwise a removed member could depose a working leader
    // (thesis 4.2.3).
    const auto* vote = std::get_if<msg::RequestVote>(&event.message);
    if (vote != nullptr && !vote->transfer && has_live_leader()) {
        send_when_durable(
            event.from,
            msg::VoteResponse{
                .term = hard.term, .granted = false, .pre_vote = false, .removed_at = removal_index_of(event.from)});
        return true;
    }
    become_follower(message_term.term, is_leader_message(event.message) ? event.from : NodeId{});
    return false;
}

// Responds to a stale request with the current term. Otherwise two members that cannot win an election could
// wait for each other forever. Stale responses are dropped.
void Core::State::reject_stale(const ev::Message& event) {
    if (const auto* append = std::get_if<msg::AppendEntries>(&event.message))
        send_when_durable(event.from,
                          msg::AppendReject{hard.term, {}, log.last(), append->round, msg::RejectReason::stale_term});
    else if (std::holds_alternative<msg::InstallSnapshot>(event.message))
        send_when_durable(event.from, msg::AppendReject{hard.term, {}, log.last(), 0, msg::RejectReason::stale_term});
    else if (const auto* vote = std::get_if<msg::RequestVote>(&event.message))
        send_when_durable(event.from, msg::VoteResponse{.term = hard.term,
                                                        .granted = false,
                                                        .pre_vote = vote->pre_vote,
                                                        .removed_at = removal_index_of(event.from)});
    else if (const auto* request = std::get_if<msg::ReadIndex>(&event.message))
        send_when_durable(event.from,
                          msg::ReadIndexResponse{.term = hard.term, .id = request->id, .index = Index{}, .ok = false});
}

Core::AppendResult Core::State::dispatch(const ev::Message& event) {
    const NodeId from = event.from;
    if (const auto* append = std::get_if<msg::AppendEntries>(&event.message)) {
        if (append->last >= kIndexMax) return {log.last(), log.last()};
        return on_append_entries(event, *append);
    }

    // No other message changes the log.
    if (const auto* ack = std::get_if<msg::AppendAck>(&event.message)) on_append_ack(from, *ack);
    if (const auto* reject = std::get_if<msg::AppendReject>(&event.message)) on_append_reject(from, *reject);
    if (const auto* vote = std::get_if<msg::RequestVote>(&event.message)) on_request_vote(from, *vote);
    if (const auto* vote_response = std::get_if<msg::VoteResponse>(&event.message))
        on_vote_response(from, *vote_response);
    if (const auto* snapshot = std::get_if<msg::InstallSnapshot>(&event.message)) on_install_snapshot(from, *snapshot);
    if (std::holds_alternative<msg::TimeoutNow>(event.message)) on_timeout_now(from);
    if (const auto* request = std::get_if<msg::ReadIndex>(&event.message)) on_read_index(from, *request);
    if (const auto* read_response = std::get_if<msg::ReadIndexResponse>(&event.message))
        on_read_index_response(from, *read_response);
    return {log.last(), log.last()};
}

// Truncates the log and lowers every index that refers to the removed entries.
void Core::State::truncate_suffix(Index keep_upto) {
    CHECK_GE(raw(keep_upto), raw(commit));
    log.truncate_after(keep_upto);

    // The leader's entries will reuse the removed indexes, and nothing that was written, synced or acknowledged for the
    // old entries holds for them.
    for (size_t at = 0; at < pending_writes.size(); ++at)
        pending_writes[at].last = std::min(pending_writes[at].last, keep_upto);
    durable = std::min(durable, keep_upto);
    unchanged_upto = std::min(unchanged_upto, keep_upto);
    promised_match = std::min(promised_match, keep_upto);
    pending_ack.verified_upto = std::min(pending_ack.verified_upto, keep_upto);
}

void Core::State::commit_to(Index to) {
    if (to <= commit) return;
    CHECK_LE(raw(to), raw(log.last()));
    commit = to;
}

WriteId Core::State::pending_write_for(Index upto) const {
    if (upto <= durable) return WriteId{};
    for (size_t at = 0; at < pending_writes.size(); ++at)
        if (pending_writes[at].last >= upto) return pending_writes[at].id;
    return last_write;
}

NodeId Core::State::leader() const {
    if (is_leader()) return self;
    const auto* follower = as<Follower>();
    return follower == nullptr ? NodeId{} : follower->leader;
}

/// Ends a turn: does the work that was deferred until now, and fills `output` with everything that the caller must do.
void Core::State::collect_output(Output& output) {
    output.clear();
    if (is_leader()) advance_transfer();  // may step down
    if (auto* leader = as<Leader>()) {
        advance_write_check();
        request_proposal(output);
        start_reads(*leader);
    } else {
        forward_reads();
    }

    // Request one write for everything that changed in this turn. This precedes the messages, which need the ID of the
    // write that they wait for.
    output.reset = std::exchange(reset, std::nullopt);
    const bool has_log_changed = unchanged_upto < written_upto || log.last() > written_upto;
    if (hard_dirty || has_log_changed || output.reset) {
        const WriteId id = ++last_write;
        output.write = {id, hard, std::min(unchanged_upto, written_upto), log.last()};
        if (hard_dirty || output.reset) hard_write = id;  // messages also wait for a log reset
        hard_dirty = false;
        written_upto = unchanged_upto = log.last();
        pending_writes.push_back({id, log.last(), now});
    }

    for (QueuedMessage& queued : outbox)
        output.send.push_back(
            {queued.to, std::move(queued.message), queued.needs_hard_state ? pending_hard_state_write() : WriteId{}});
    outbox.clear();
    flush_append_ack(output);

    // Delay a new leader's first messages until they can carry its no-op entry.
    const auto* leader_state = as<Leader>();
    const bool is_noop_due = leader_state != nullptr && leader_state->round == 1 && output.proposal &&
                             output.proposal->kind == EntryKind::noop;
    if (is_leader() && !is_noop_due) send_appends(output);
    // If the leader is the only voter, its reads are confirmed without any response.
    if (auto* leader = as<Leader>()) finish_reads(*leader);

    output.install = std::exchange(install, std::nullopt);
    output.commit = commit;
    output.durable = durable;
    output.in_doubt_after = std::exchange(in_doubt_after, std::nullopt);
    output.diverged = std::exchange(diverged, std::nullopt);
    output.transfer = std::exchange(transfer_result, std::nullopt);
    output.reads.swap(reads_done);
    output.reads_failed.swap(reads_failed);

    if (reported_config_version != log.config_version()) {
        reported_config_version = log.config_version();
        output.membership = log.active_config();
    }
    const Output::RoleChange current{hard.term, leader(), is_leader()};
    if (current.term != reported_role.term || current.leader != reported_role.leader ||
        current.is_leader != reported_role.is_leader)
        output.role = reported_role = current;
}

Instant Core::State::deadline() const {
    Instant earliest = forwarded_reads.empty() ? kNever : forwarded_reads.front().deadline;
    if (const auto* leader = as<Leader>()) {
        earliest = std::min(earliest, leader->heartbeat_at);
    } else if (const auto* follower = as<Follower>()) {
        // A follower needs the timer to forget a silent leader or to campaign. If neither applies, it only waits.
        if (follower->leader != NodeId{} || should_campaign()) earliest = std::min(earliest, follower->election_at);
    } else if (const auto* pre = as<PreCandidate>()) {
        earliest = std::min(earliest, pre->retry_at);
    } else if (const auto* candidate = as<Candidate>()) {
        earliest = std::min(earliest, candidate->retry_at);
    }
    return earliest;
}

Status Core::State::status() const {
    Status status{};
    status.role = Role{static_cast<uint8_t>(role.index())};
    status.term = hard.term;
    status.vote = hard.vote;
    status.leader = leader();
    status.commit = commit;
    status.durable = durable;
    status.last = log.last();
    status.base = log.base();
    status.first_needed = log.last() + 1;
    status.membership = log.active_config();

    const auto* leader = as<Leader>();
    if (leader == nullptr) return status;
    status.accepts_proposals = !leader->transfer && !is_disk_stalled(options.disk_stall_max);
    if (leader->transfer) status.transfer_to = leader->transfer->to;
    status.round = leader->round;

    for (const Progress& progress : leader->followers) {
        status.followers.push_back({progress.id, progress.mode, progress.match, progress.next,
                                    progress.inflights.bytes(), progress.last_contact, progress.regressed,
                                    is_responsive(progress, options.election_timeout) && is_caught_up(progress),
                                    progress.round, progress.lag_meter.lag(now)});
        status.first_needed = std::min(status.first_needed, progress.match + 1);
    }
    return status;
}

// --- the public interface

Core::Core(const Options& options, NodeId self, const RecoveredState& recovered, uint64_t seed, Instant now)
    : state_(std::make_unique<State>(options, self, recovered, seed, now)) {}
Core::Core(std::unique_ptr<State> state) : state_(std::move(state)) {}
Core::Core(const Core& other) : state_(std::make_unique<State>(*other.state_)) {}
Core::Core(Core&&) noexcept = default;
Core& Core::operator=(Core&&) noexcept = default;
Core::~Core() = default;

Core::AppendResult Core::step(const Event& event) {
    if (!state_->checks_invariants) [[likely]]
        return state_->step(event);

    const InvariantBaseline before = capture_baseline(*state_);
    const AppendResult result = state_->step(event);
    raft::check_invariants(*state_);
    check_transition(before, *state_);
    return result;
}
void Core::collect_output(Output& output) {
    state_->collect_output(output);
    if (state_->checks_invariants) raft::check_invariants(*state_);
}
void Core::set_invariant_checks(bool enabled) { state_->checks_invariants = enabled; }
Instant Core::deadline() const { return state_->deadline(); }
EntryId Core::next_id() const { return {state_->hard.term, state_->log.last() + 1}; }
std::optional<Index> Core::preview_append(const msg::AppendEntries& append, std::span<const EntryMeta> entries) const {
    // step() rejects a message from an earlier term, and a leader ignores one from its own term.
    if (append.term < state_->hard.term || (append.term == state_->hard.term && state_->is_leader())) return {};

    const State::AppendCheck check = state_->check_append(append, entries);
    if (check.kind != State::AppendCheck::Kind::accepted) return {};
    return check.keep_upto;
}
bool Core::can_install(EntryId last_included) const {
    return last_included.index > state_->commit && !state_->is_match_unknown(last_included);
}
std::optional<ChangeRefusal> Core::check_change(const Configuration& target) const {
    return state_->check_change(target);
}
bool Core::is_checking_writes() const {
    const auto* leader = state_->as<Leader>();
    return leader != nullptr && leader->write_check.has_value();
}
NodeId Core::max_member_id() const { return state_->log.max_member_id(); }
Role Core::role() const { return Role{static_cast<uint8_t>(state_->role.index())}; }
Term Core::term() const { return state_->hard.term; }
NodeId Core::leader() const { return state_->leader(); }
Index Core::commit() const { return state_->commit; }
Index Core::last() const { return state_->log.last(); }
Term Core::term_at(Index index) const { return state_->log.term_at(index); }
bool Core::accepts_proposals() const {
    const auto* leader = state_->as<Leader>();
    return leader != nullptr && !leader->transfer && !state_->is_disk_stalled(state_->options.disk_stall_max);
}
Status Core::status() const { return state_->status(); }

}  // namespace raftd::raft
