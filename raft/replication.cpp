// Log replication: how a follower handles AppendEntries, and how the leader sends entries and advances the
// commit index (thesis 3.5, 3.6).
#include "base/check.h"
#include "raft/state.h"

namespace raftd::raft {

// --- the follower

namespace {
/// Returns true if the entries are consecutive, their terms neither decrease nor exceed the sender's, and
/// their configurations are well formed.
bool is_consistent(const msg::AppendEntries& append, std::span<const EntryMeta> entries) {
    if (append.last < append.prev.index || append.last - append.prev.index != entries.size()) return false;

    EntryId previous = append.prev;
    for (const EntryMeta& entry : entries) {
        if (entry.id.index != previous.index + 1 || entry.id.term < previous.term || entry.id.term == Term{})
            return false;
        if (entry.membership != nullptr && !is_well_formed(*entry.membership)) return false;
        previous = entry.id;
    }
    return previous.term <= append.term;
}
}  // namespace

/// Returns the position of the first of `entries` that is not in the log, or entries.size(). An unknown term
/// in a hole is assumed to match unless the new term exceeds the first known term after it. The caller must
/// not rely on such an assumed match.
size_t Core::State::find_conflict(std::span<const EntryMeta> entries) const {
    for (size_t at = 0; at < entries.size(); ++at) {
        const EntryId id = entries[at].id;
        if (is_term_unknown(id.index) ? id.term > log.term_at(health.terms_known_from) : !log.matches(id)) return at;
    }
    return entries.size();
}

/// Decides how this log must respond to `append`, and which of its own entries it keeps. Changes nothing. The hole is a
/// range of corrupt entries that awaits repair, and whose terms may be unknown.
Core::State::AppendCheck Core::State::check_append(const msg::AppendEntries& append,
                                                   std::span<const EntryMeta> entries) const {
    using Kind = AppendCheck::Kind;
    if (!is_consistent(append, entries)) return {Kind::malformed, {}, 0, {}};

    const EntryId base = log.base();
    // The consistency check: the log must contain the entry before the new ones (thesis 3.5). Entries up to the base
    // are committed and therefore match the leader's, so a message that starts earlier is compared at the base. A
    // mismatch in a committed entry is no ordinary conflict; the logs have diverged (H6).
    size_t covered = 0;
    if (append.prev.index < base.index) {
        if (append.last < base.index) return {Kind::accepted, log.last(), entries.size(), append.last};
        covered = base.index - append.prev.index;
        if (entries[covered - 1].id != base) return {Kind::diverged, base.index, 0, {}};
    } else if (is_term_unknown(append.prev.index)) {
        // Only the repair can tell whether `prev` matches, unless its term is too high for the hole.
        const bool differs = append.prev.term > log.term_at(health.terms_known_from) && append.prev.index > commit;
        return {differs ? Kind::conflict : Kind::repairing, append.prev.index, 0, {}};
    } else if (!log.matches(append.prev)) {
        return {append.prev.index <= commit ? Kind::diverged : Kind::conflict, append.prev.index, 0, {}};
    }

    // Entries that the log already has are skipped. A delayed or repeated message must not truncate the entries after
    // its own, which may have been acknowledged.
    const size_t first_new = covered + find_conflict(entries.subspan(covered));
    if (first_new == entries.size()) {  // no new entries, so keep the whole log
        const Index verified = is_term_unknown(append.last) ? health.hole_first - 1 : append.last;
        return {Kind::accepted, log.last(), first_new, verified};
    }

    // The first new entry replaces everything from its index on (thesis 3.5), but never a committed entry.
    const Index keep = entries[first_new].id.index - 1;
    if (keep >= health.hole_first && keep < health.terms_known_from && append.prev.index < health.hole_first) {
        // The logs diverge at an unknown index within or directly after the unknown terms. Entries before
        // that index may have been acknowledged. Dropping them, even just until the leader's copies are
        // durable, would violate P1.
        if (keep >= commit) return {Kind::repairing, {}, 0, {}};
    }
    if (keep < commit) return {Kind::diverged, keep + 1, 0, {}};

    // Entries that overwrite the entire hole remove it. Entries after the start of the hole must wait for the
    // repair.
    const bool avoids_hole = health.hole_first == Index{} || append.last < health.hole_first;
    if (!avoids_hole && keep >= health.hole_first) return {Kind::repairing, {}, 0, append.prev.index};

    if (!health.can_ack) return {Kind::disk_full, {}, 0, {}};
    return {Kind::accepted, keep, first_new, append.last};
}

/// Handles AppendEntries as a follower: updates the log and the commit index as check_append() decides, or rejects the
/// message.
Core::AppendResult Core::State::on_append_entries(const ev::Message& event, const msg::AppendEntries& append) {
    const AppendResult unchanged{log.last(), log.last()};
    const auto* follower = as<Follower>();
    const bool follows_other = follower != nullptr && follower->leader != NodeId{} && follower->leader != event.from;
    // Two leaders in one term imply a faulty member. An election resolves this.
    if (is_leader() || follows_other) return unchanged;
    on_leader_contact(event.from);  // a rejected append counts as well

    const AppendCheck check = check_append(append, event.entries);
    switch (check.kind) {
        case AppendCheck::Kind::malformed: return unchanged;
        case AppendCheck::Kind::diverged: diverged = check.keep_upto; return unchanged;
        case AppendCheck::Kind::conflict: {
            // Tell the leader the last entry that may still match, so that it can skip a whole term per round trip.
            const Index below = append.prev.index <= log.last() ? append.prev.index - 1 : log.last();
            EntryId hint = log.find_conflict_by_term({append.prev.term, below});
            // Restart before the hole, because the entries that replace it must arrive together.
            if (is_term_unknown(hint.index)) hint = {log.term_at(health.hole_first - 1), health.hole_first - 1};
            send_when_durable(
                event.from, msg::AppendReject{hard.term, hint, log.last(), append.round, msg::RejectReason::conflict});
            return unchanged;
        }
        case AppendCheck::Kind::disk_full:
        case AppendCheck::Kind::repairing: {
            const auto reason = check.kind == AppendCheck::Kind::disk_full ? msg::RejectReason::disk_full
                                                                           : msg::RejectReason::repairing;
            send_when_durable(event.from, msg::AppendReject{hard.term, {}, log.last(), append.round, reason});
            // The entries up to verified_upto match the leader's, so they can still be committed.
            commit_to(std::min(append.commit, check.verified_upto));
            return unchanged;
        }
        case AppendCheck::Kind::accepted: break;
    }

    if (check.keep_upto < log.last()) truncate_suffix(check.keep_upto);
    // If the truncation removed the hole, there is nothing left to repair.
    if (check.keep_upto < health.hole_first) health.hole_first = health.terms_known_from = Index{};
    log.append(event.entries.subspan(check.first_new));

    // Commit only the entries that this message verified. Later entries may come from a deposed leader.
    commit_to(std::min(append.commit, check.verified_upto));

    // The response waits for the end of the turn, so that one acknowledgment covers all of the turn's messages.
    if (pending_ack.to != event.from) pending_ack = {event.from, Index{}, 0};
    pending_ack.verified_upto = std::max(pending_ack.verified_upto, check.verified_upto);
    pending_ack.round = std::max(pending_ack.round, append.round);
    return {check.keep_upto, log.last()};
}

// The leader's heartbeats wait behind the message, so its bytes take their place in both directions. A member that has
// timed out during a gap in the message follows that leader again, as it would after a heartbeat.
void Core::State::on(const ev::Receiving& event) {
    if (term_leader == NodeId{} || event.from != term_leader) return;

    on_leader_contact(event.from);
    for (size_t at = 0; at < forwarded_reads.size(); ++at)
        forwarded_reads[at].deadline = now + options.election_timeout;

    // While a write is pending, only the disk can show progress, because arriving bytes would hide that it has stalled.
    // Entries that this member will reject are no progress either.
    report_to_leader(pending_writes.empty() && health.can_ack && health.hole_first == Index{});
}

/// Responds to the leader, if there is one, although no message has arrived.
void Core::State::report_to_leader(bool has_advanced) {
    const auto* follower = as<Follower>();
    if (follower == nullptr || follower->leader == NodeId{}) return;
    is_advancing |= has_advanced;
    if (pending_ack.to != follower->leader) pending_ack = {follower->leader, Index{}, 0};
}

// Sends at most one acknowledgment per turn. New entries are acknowledged once, by a response that waits for
// their write. Until then, responses to heartbeats report the durable index, so that a member with a slow
// disk does not appear dead.
void Core::State::flush_append_ack(Output& output) {
    if (pending_ack.to == NodeId{}) return;

    // An acknowledgment counts toward a commit, so it must not cover corrupt entries (H3).
    Index match = pending_ack.verified_upto;
    if (health.hole_first != Index{}) match = std::min(match, health.hole_first - 1);
    WriteId after = pending_hard_state_write();
    if (match > promised_match)
        after = std::max(after, pending_write_for(match));
    else
        match = std::min(match, durable);
    promised_match = std::max(promised_match, match);

    output.send.push_back(
        {pending_ack.to, msg::AppendAck{hard.term, match, pending_ack.round, readers_waiting, is_advancing}, after});
    pending_ack = {};
    is_advancing = false;
}

// --- the leader

Core::AppendResult Core::State::on(const ev::Propose& event) {
    const Index end = log.last();
    if (!is_leader()) return {end, end};

    // The entries come from the caller and not from a peer, so an invalid one is a bug.
    CHECK(!event.entries.empty());
    Index at = end;
    for (const EntryMeta& entry : event.entries) {
        ++at;
        CHECK_EQ(raw(entry.id.index), raw(at));
        CHECK_EQ(raw(entry.id.term), raw(hard.term));
        if (entry.membership != nullptr)
            CHECK(is_well_formed(*entry.membership) && is_valid_transition(membership(), *entry.membership));
    }

    const uint64_t version = log.config_version();
    log.append(event.entries);
    if (log.config_version() != version) on_config_changed();
    return {end, log.last()};
}

const Progress& Leader::progress_of(NodeId id) const {
    const auto found = std::ranges::find(followers, id, &Progress::id);
    CHECK(found != followers.end());
    return *found;
}

Progress* Core::State::find_progress(NodeId id) {
    auto* leader = as<Leader>();
    if (leader == nullptr) return nullptr;
    for (Progress& progress : leader->followers)
        if (progress.id == id) return &progress;
    return nullptr;
}

/// Records a follower's progress, which may resume streaming to it, commit entries and confirm reads.
void Core::State::on_append_ack(NodeId from, const msg::AppendAck& ack) {
    Progress* progress = find_progress(from);
    auto* leader = as<Leader>();
    // An index or a round that this leader has never sent makes the response invalid.
    if (progress == nullptr || ack.match > log.last() || ack.round > leader->round) return;

    progress->last_contact = now;
    progress->round = std::max(progress->round, ack.round);
    progress->readers_waiting = ack.readers_waiting;
    if (ack.is_advancing) progress->unacked_since = now;
    const bool has_advanced = progress->on_ack(ack.match, leader->round, now);
    if (has_advanced || ack.is_advancing) extend_deadlines(*progress);

    switch (progress->mode) {
        case FollowerMode::probe:
            // The probe has succeeded once the follower confirms the entry before `next`. A follower that had to refuse
            // an entry must also have stored that entry before streaming resumes.
            if (progress->match + 1 >= progress->next) {
                // If the rejection was delayed, the follower may already have the blocked entry, and there
                // may be no later entry to acknowledge.
                if (progress->match >= std::min(progress->blocked_at, log.last())) progress->become_stream();
                // Without progress, the next probe waits for a heartbeat, because the follower cannot
                // acknowledge its entries yet.
                else if (has_advanced && now >= progress->paused_until)
                    progress->probe_sent = false;
            }
            break;
        case FollowerMode::stream: break;
        case FollowerMode::snapshot:
            // The log can take over as soon as the follower has the base.
            if (ack.match >= log.base().index) {
                progress->next = ack.match + 1;
                progress->become_stream();
            }
            break;
    }

    if (progress->readers_waiting && progress->commit_sent < commit) progress->is_send_due = true;
    if (has_advanced) advance_commit();
    // A leader that committed its own removal may have stepped down.
    if (is_leader()) finish_reads(std::get<Leader>(role));
}

/// Handles a follower's rejection: pauses if it cannot store entries now, and otherwise searches for the point where
/// the logs match.
void Core::State::on_append_reject(NodeId from, const msg::AppendReject& reject) {
    Progress* progress = find_progress(from);
    auto* leader = as<Leader>();
    if (progress == nullptr || reject.round > leader->round || reject.reason == msg::RejectReason::stale_term) return;

    // A rejection also shows that the follower accepts this leader, so it counts for CheckQuorum and for reads.
    progress->last_contact = now;
    progress->round = std::max(progress->round, reject.round);

    if (reject.reason != msg::RejectReason::conflict) {
        // The follower cannot store entries now, because its disk is full or its log needs repair. Pause, and then
        // probe with the first entry that it lacks.
        if (progress->mode == FollowerMode::snapshot) return;
        progress->become_probe(std::min(progress->next, reject.last + 1));
        progress->blocked_at = progress->next;
        progress->paused_until = now + options.heartbeat;
        progress->probe_sent = true;  // retry at the next heartbeat
    } else {
        // The follower lost data if its log is shorter than it acknowledged, and the rejected message was
        // sent after that acknowledgment arrived.
        if (reject.last < progress->match && reject.round > progress->match_round) progress->regressed = true;

        // Continue after the last entry that both logs may share (thesis 3.5).
        const EntryId base = log.base();
        // If the hint is before the base, setting `next` to base.index triggers a snapshot.
        const Index next =
            reject.hint.index < base.index ? base.index : log.find_conflict_by_term(reject.hint).index + 1;
        if (progress->mode == FollowerMode::snapshot) {
            if (reject.hint.index >= base.index && log.matches(reject.hint)) progress->become_probe(next);
        } else if (next < progress->next && progress->next > progress->match + 1) {
            progress->become_probe(next);  // otherwise the rejection is stale
        }
    }

    finish_reads(*leader);
}

Index Core::State::own_match() const {
    return health.hole_first == Index{} ? durable : std::min(durable, health.hole_first - 1);
}

void Core::State::advance_commit() {
    const auto& leader = std::get<Leader>(role);
    auto match_of = [&](NodeId id) -> uint64_t { return raw(id == self ? own_match() : leader.progress_of(id).match); };
    const Index quorum_index{quorum_value(membership(), match_of)};
    if (quorum_index <= commit) return;

    // Only entries of the current term are committed by counting replicas (thesis 3.6.2; Figure 8 in the Raft
    // paper). Earlier entries are committed indirectly.
    if (log.term_at(quorum_index) != hard.term) return;
    commit_to(quorum_index);

    for (Progress& progress : std::get<Leader>(role).followers) {
        if (progress.match < commit) progress.lag_meter.on_commit(commit, now, options.election_timeout / 16);
        // Followers normally learn the commit index with the next message. Those with waiting readers are told now.
        if (progress.readers_waiting && progress.commit_sent < commit) progress.is_send_due = true;
    }
    step_down_if_removed();
}

bool Core::State::is_quorum_active() const {
    const auto& leader = std::get<Leader>(role);
    return quorum_value(membership(), [&](NodeId id) -> uint64_t {
               if (id == self) return 1;
               const Progress& progress = leader.progress_of(id);
               const bool is_stalled = progress.has_unacked && now - progress.unacked_since > options.disk_stall_max;
               return now - progress.last_contact < election_timeout_min() && !is_stalled ? 1 : 0;
           }) == 1;
}

void Core::State::on_heartbeat_timeout() {
    auto& leader = std::get<Leader>(role);
    leader.heartbeat_at = now + options.heartbeat;

    // CheckQuorum: a leader that no longer hears from a quorum steps down, so that its clients look for another one
    // (thesis 6.2).
    if (options.check_quorum && !is_quorum_active()) return become_follower(hard.term, NodeId{});

    // A leader whose disk hangs would keep its followers content with heartbeats forever, so it must give up leadership
    // itself (H20).
    if (is_disk_stalled(std::min(options.election_timeout, options.disk_stall_max)) && !leader.transfer) {
        begin_transfer(best_successor(), false, true);
        if (!is_leader()) return;
    }

    // Start a new round. Any probe is sent again, because it or its response may have been lost.
    ++leader.round;
    for (Progress& progress : leader.followers) {
        progress.is_send_due = true;
        progress.probe_sent = false;
    }
    maintain_membership();
}

void Core::State::send_appends(Output& output) {
    for (Progress& progress : std::get<Leader>(role).followers) maybe_send_append(progress, output);
}

/// Sends the follower its next message, if one is due: entries, a heartbeat, a probe or an offer of a snapshot.
void Core::State::maybe_send_append(Progress& progress, Output& output) {
    // A follower that needs entries that the log no longer has must install a snapshot (thesis 5.1).
    if (progress.mode != FollowerMode::snapshot && progress.next - 1 < log.base().index) progress.become_snapshot();
    if (progress.mode == FollowerMode::snapshot) return send_snapshot(progress, output);

    // Entries are sent unless the follower is paused or a probe is unanswered. A message without entries is sent only
    // if a heartbeat or a probe is due.
    uint64_t bytes = 0;
    const Index prev_index = progress.next - 1;
    Index last = prev_index;
    if (now >= progress.paused_until && !progress.probe_sent) last = next_batch(progress, bytes, output);
    const bool is_probe_due = progress.mode != FollowerMode::stream && !progress.probe_sent;
    if (last == prev_index && !progress.is_send_due && !is_probe_due) return;

    const auto& leader = std::get<Leader>(role);
    // A leader's term is durable since its election, so there is nothing to wait for. The entries may be sent before
    // the leader has synced its own copy (thesis 10.2.1).
    output.send.push_back(
        {progress.id, msg::AppendEntries{hard.term, {log.term_at(prev_index), prev_index}, last, commit, leader.round},
         WriteId{}});
    if (last != prev_index) progress.on_sent(last, bytes, now);

    // Prefetch the following entries, so that they are ready when the in-flight window opens.
    if (last != prev_index && progress.next <= log.last() && !log.sizes().contains(progress.next))
        next_batch(progress, bytes, output);

    progress.is_send_due = false;
    progress.commit_sent = commit;
    if (progress.mode == FollowerMode::probe) progress.probe_sent = true;
}

/// Returns the last index to send now and sets `bytes`, or returns progress.next - 1 if no entries can be
/// sent. Requests a fetch if the sizes of the next entries are no longer tracked.
Index Core::State::next_batch(Progress& progress, uint64_t& bytes, Output& output) {
    const Index prev_index = progress.next - 1;
    // Entries that were fetched for this follower come first. Their size was limited when the fetch was requested.
    if (progress.fetched.first == progress.next && progress.fetched.last <= log.last()) {
        bytes = progress.fetched.bytes;
        return std::exchange(progress.fetched, {}).last;
    }

    // Entries are pipelined without waiting for acknowledgments, but only up to the window (thesis 10.2.2).
    const uint64_t in_flight = progress.inflights.bytes();
    const uint64_t window = std::min(progress.window_bytes, options.in_flight_bytes_max);
    if (progress.next > log.last() || progress.inflights.is_full() || in_flight >= window) return prev_index;

    const bool is_streaming = progress.mode == FollowerMode::stream;
    // A probe is likely to be rejected, so keep it small.
    const uint64_t budget = std::min(options.batch_bytes_max / (is_streaming ? 1 : 4), window - in_flight);
    // An entry that exceeds the budget is sent alone if nothing is in flight, or it could never be sent. A probe
    // carries such an entry only to test whether a follower that refused entries can store them again.
    const bool at_least_one = is_streaming ? progress.inflights.empty() : progress.blocked_at != Index{};

    // The core knows only the sizes of recent entries. The caller must read older ones and report with ev::Fetched.
    if (!log.sizes().contains(progress.next)) {
        if (progress.fetch_id == 0 && (is_streaming || at_least_one)) {
            progress.fetch_id = ++fetch_counter;
            output.fetch.push_back({progress.fetch_id, progress.id, progress.next, budget});
        }
        return prev_index;
    }

    Index last = log.sizes().last_within(progress.next, log.last(), budget);
    // The shortest possible message, which is one entry unless that entry is continued, may exceed the follower's
    // window. Otherwise large entries would travel one at a time on a long link.
    const Index shortest = log.sizes().first_end(progress.next, log.last());
    const bool fits_limit = in_flight + log.sizes().bytes(progress.next, shortest) <= options.in_flight_bytes_max;
    const bool may_exceed = at_least_one || (is_streaming && fits_limit);
    if (last == prev_index && may_exceed) last = shortest;
    if (last != prev_index) bytes = log.sizes().bytes(progress.next, last);
    return last;
}

void Core::State::on(const ev::SendWindow& event) {
    if (Progress* progress = find_progress(event.to)) progress->window_bytes = event.bytes;
}

void Core::State::on(const ev::Fetched& event) {
    Progress* progress = find_progress(event.to);
    // The fetch is obsolete if the follower has changed to probe or snapshot mode since it was requested.
    if (progress == nullptr || progress->fetch_id == 0 || progress->fetch_id != event.id) return;
    progress->fetch_id = 0;

    if (event.status != ev::FetchStatus::ok) {
        if (progress->next <= log.base().index) progress->become_snapshot();
        progress->paused_until = now + options.heartbeat;
    } else if (event.first == progress->next && event.last >= event.first && event.last <= log.last()) {
        progress->fetched = {event.first, event.last, event.bytes};
    }
}

// Tells the follower to download a snapshot. Heartbeats continue meanwhile with the base as `prev`, so the
// follower acknowledges them once it has that entry.
void Core::State::send_snapshot(Progress& progress, Output& output) {
    if (!progress.is_send_due) return;
    progress.is_send_due = false;

    const EntryId base = log.base();
    output.send.push_back({progress.id, msg::InstallSnapshot{hard.term, base}, WriteId{}});
    output.send.push_back({progress.id,
                           msg::AppendEntries{hard.term, base, base.index, commit, std::get<Leader>(role).round},
                           WriteId{}});
}

}  // namespace raftd::raft
