#include "sim/checks/invariant_checker.h"

#include <algorithm>

#include "base/format.h"
#include "proto/control.pb.h"
#include "proto/peer.h"
#include "raft/state.h"
#include "sim/checks/describe_frame.h"

namespace raftd::sim {

using raft::Role;

namespace {

constexpr uint64_t kStateCheckInterval = 16;  // states are compared at one index in 16, on average

// The flags of proto::RequestVote and proto::VoteResponse.
constexpr uint32_t kPreVoteFlag = 1, kGrantedFlag = 2;

}  // namespace

InvariantChecker::InvariantChecker(Kernel& kernel, uint32_t count, const LogPoint& base,
                                   const daemon::ClusterConfig& genesis, uint64_t lag_max, Coverage& coverage)
    : log_time(kernel),
      configs(genesis, base.chain, coverage),
      atomic(coverage),
      kernel_(kernel),
      coverage_(coverage),
      base_(base),
      lag_max_(lag_max),
      members_(1),
      versions_(raw(base.index) + 1),
      committed_(raw(base.index) + 1),
      reads_(0) {
    // In a restored cluster, the entries before `base` are unknown and are never looked up.
    versions_[0].push_back({Term{}, base.chain, 0, Lsn{1}, 0, kernel.now()});
    versions_.back() = {{base.term, base.chain, 0, base.lsn_next, raw(base.timestamp_ms), kernel.now()}};
    committed_[0] = committed_.back() = base.chain;
    lsn_end_ = base.lsn_next;
    // Only the initial members start at `base`. A member that joins later starts with an empty log.
    while (count-- > 0) {
        add_member();
        members_.back().chains.resize(raw(base.index) + 1, base.chain);
    }
}

void InvariantChecker::add_member() {
    members_.emplace_back().chains = {base_.chain};
    reads_.add_member();
    configs.add_member();
}

const InvariantChecker::EntryVersion* InvariantChecker::find_version(uint64_t index, uint64_t chain) const {
    if (index >= versions_.size()) return nullptr;
    for (const EntryVersion& version : versions_[index])
        if (version.chain == chain) return &version;
    return nullptr;
}

std::optional<uint64_t> InvariantChecker::chain_at(uint64_t index, const LogPoint& end) const {
    uint64_t at = raw(end.index), chain = end.chain;
    if (at < index) return std::nullopt;

    for (; at > index; --at) {
        const EntryVersion* found = find_version(at, chain);
        if (found == nullptr) return std::nullopt;
        chain = found->previous_chain;
    }
    return chain;
}

void InvariantChecker::check_promises(uint32_t number, const HardState& hard, const LogPoint& last) const {
    const Member& member = members_[number];
    atomic.require_end(number, last.chain, "A2", "the recovered log");

    // A member that forgets its term or its vote could vote twice in one term, and so elect two leaders.
    if (hard.term < member.sent_term)
        fail(number, "would restart in term {} after sending a message in term {}", hard.term, member.sent_term);
    auto vote = member.votes.find(hard.term);
    if (vote != member.votes.end() && vote->second != hard.vote)
        fail(number, "would restart without its vote for member {} in term {}", vote->second, hard.term);

    // A leader may have committed an entry because of this member's acknowledgment, so the entry must survive.
    if (member.acked_index == 0) return;
    if (raw(last.index) < member.acked_index)
        fail(number, "would restart with a log that ends at entry {} after acknowledging entry {}", last.index,
             member.acked_index);

    // The recovered entry must be the acknowledged one. The committed entry at that index is accepted too: a snapshot
    // replaces an entry that was never committed, and the member may crash before the checker sees the end of that
    // turn.
    std::optional<uint64_t> chain = chain_at(member.acked_index, last);
    const bool is_committed = member.acked_index <= committed() && chain == committed_[member.acked_index];
    if (chain != member.acked_chain && !is_committed)
        fail(number, "would restart with a different entry at index {} than it acknowledged", member.acked_index);
}

void InvariantChecker::on_started(uint32_t number, const daemon::Node& node) {
    Member& member = members_[number];
    log_time.on_started(number);
    // An old disk image breaks the member's promises by design. check_not_stale() ensures that it makes no new ones.
    if (member.stale) return;

    LogPoint end = node.log_end();
    raft::Status view = node.core().status();
    check_promises(number, {view.term, view.vote}, end);

    if (member.chains.size() - 1 > raw(end.index) || member.chains.back() != end.chain) {
        // A member that joined a restored cluster may have installed its first snapshot just before it
        // crashed. The entries before the restore point are unknown, so the search below must stop there.
        if (end.index >= base_.index && member.chains.size() <= raw(base_.index))
            member.chains.resize(raw(base_.index) + 1, base_.chain);
        // The crash lost unacknowledged entries or an unsynced truncation. Follow the chain backward until it joins the
        // tracked log.
        std::vector<uint64_t> chains(raw(end.index) + 1);
        uint64_t at = raw(end.index), chain = end.chain;
        while (at >= member.chains.size() || member.chains[at] != chain) {
            chains[at] = chain;
            const EntryVersion* found = find_version(at, chain);
            if (found == nullptr) fail(number, "recovered an entry at index {} that no leader created", at);
            chain = found->previous_chain;
            --at;
        }
        atomic.on_cut(number, member.chains, at, CoveragePoint::atomic_lost_in_crash);
        std::copy(member.chains.begin(), member.chains.begin() + static_cast<ptrdiff_t>(at) + 1, chains.begin());
        member.chains = std::move(chains);
        coverage_.hit(CoveragePoint::restarted_torn);

        // Bring the tracked configurations in line with the recovered log.
        configs.truncate(number, at);
        const uint64_t base = raw(view.base.index);
        if (base > at) configs.install_snapshot(number, base);
        track_configs(number, member, node, std::max(at, base));
    }

    member.removed_at = {};
    member.alive = true;
    member.term = view.term;
    member.role = view.role;
    member.commit = view.commit;
    coverage_.hit(CoveragePoint::restarted);
}

void InvariantChecker::on_stopped(uint32_t number) {
    Member& member = members_[number];
    if (member.alive && member.role == Role::leader && configs.at(configs.active(number)).config.membership.is_joint())
        coverage_.hit(CoveragePoint::leader_lost_while_joint);
    atomic.on_stopped(number);
    member.alive = false;
    member.role = Role::follower;
    if (std::ranges::none_of(members_, &Member::alive)) coverage_.hit(CoveragePoint::all_down);
}

void InvariantChecker::after_turn(uint32_t number, const daemon::Node& node) {
    Member& member = members_[number];
    if (member.stale) return;

    const raft::Core& core = node.core();
    LogPoint end = node.log_end();
    Term term = core.term();
    Role role = core.role();
    configs.begin_turn(number);
    first_lsn_ = std::max(first_lsn_, node.state().trim_point());
    gapless_lsn_ = std::max(gapless_lsn_, node.state().gapless_lsn());

    // The log is tracked first, because the checks of a new leader and of the commit index use the updated copy.
    member.last_before_turn = member.chains.size() - 1;
    member.truncated_to = UINT64_MAX;
    if (raw(end.index) + 1 != member.chains.size() || end.chain != member.chains.back())
        track_log(number, member, node, end);

    Term previous_leader_term = member.role == Role::leader ? member.term : Term{};
    if (term != member.term || role != member.role) {
        if (term < member.term) fail(number, "its term decreased");
        bool was_leader = member.role == Role::leader, is_leader = role == Role::leader;
        bool elected = is_leader && (!was_leader || term != member.term);
        if (was_leader && (!is_leader || term != member.term)) coverage_.hit(CoveragePoint::leader_deposed);
        member.term = term;
        member.role = role;
        term_max_ = std::max(term_max_, term);
        if (elected) check_new_leader(number, member);
    }

    if (const Index at = core.state().removed_at_index; at != member.removed_at) {
        check_removed(number, number, at);
        member.removed_at = at;
        coverage_.hit(CoveragePoint::removed_member_told);
    }

    if (core.commit() != member.commit) track_commit(number, member, node, core.commit(), previous_leader_term);
    atomic.after_turn(number, node, member.chains, member.applied);

    if (node.state().applied() != member.applied) {
        member.applied = node.state().applied();
        check_size_limit(number, node.state());
        check_shares(number, node.state());
        if (on_applied) on_applied(node.state());

        // Comparing the whole state after every turn would be slow, so only a sample is compared. Sampling by chain
        // value makes all members choose the same indexes.
        if (node.state().point().chain % kStateCheckInterval == 0) check_state(number, node.state());
    }
}

void InvariantChecker::check_state(uint32_t number, const state::State& state) {
    if (state.applied() > Index{committed()}) fail(number, "applied an uncommitted entry");
    if (members_[number].divergent) return;

    if (retention) retention->check_state(fmt::format("the state of n{}", number), state);
    if (topics && state.applied() == Index{committed()}) topics->check_table(state.topics());

    // Equal logs must give equal states. A difference reveals an apply step that is not deterministic, or a state that
    // was saved or loaded incorrectly.
    const uint64_t digest = state.digest();
    auto [at, is_new] = states_.try_emplace(state.applied(), StateDigest{digest, number});
    if (at->second.digest != digest)
        fail(number, "its state at entry {} differs from the state of n{}", state.applied(), at->second.member);
    if (!is_new && at->second.member != number) coverage_.hit(CoveragePoint::states_compared);
}

/// Checks the owners that the state names, which it does from half of a share on. A credential keeps its entries if its
/// limit on topics is lowered, so the bound is the largest share that the owner has had.
void InvariantChecker::check_shares(uint32_t number, const state::State& state) {
    if (members_[number].divergent) return;

    for (const auto& [owner, info] : state.owner_infos())
        for (size_t table = 0; table < state::kSharedTables; ++table) {
            const auto holding = state.holding_of(static_cast<state::SharedTable>(table), owner, info.topics_max);
            uint64_t& share = shares_max_[{owner, table}];
            share = std::max(share, holding.share);

            if (holding.used > share)
                fail(number, "client {} holds {} of shared table {}, but its share is {}", info.name, holding.used,
                     table, share);
        }
}

/// Checks what the policy's size limit would keep, or a pseudorandom limit if the policy has none. The limit
/// applies separately to the records that follow the default and to the other entries. Apart from checkpoints, the
/// excess may be one archive or a fixed fraction of the largest size that the log has had.
void InvariantChecker::check_size_limit(uint32_t number, const state::State& state) {
    const state::ArchiveBounds& archives = state.archives();
    const uint64_t total = archives.bytes_total(), start = archives.marks().front().bytes_before;
    retained_bytes_max_ = std::max(retained_bytes_max_, total - std::min(total, trimmed_bytes_));
    trimmed_bytes_ = std::max(trimmed_bytes_, start);

    const state::RetentionState& policy_state = state.retention();
    const uint64_t limit =
        policy_state.policy().bytes != 0 ? policy_state.policy().bytes : 1 + state.point().chain % (total - start + 1);
    const state::ArchiveMark& mark = policy_state.size_limit_mark(archives, limit, state::Counted::default_age);
    const uint64_t kept_records = archives.record_bytes_total() - mark.record_bytes_before;
    const uint64_t kept_by_own_age = archives.own_age_bytes_total() - mark.own_age_bytes_before;
    const uint64_t kept = std::max(kept_records - kept_by_own_age, total - mark.bytes_before - kept_records);

    // The allowed excess follows from ArchiveBounds::merge_close_marks(), which lets a mark cover one of this many
    // parts of the log.
    const state::ArchiveLimits& limits = state.limits().archive;
    const uint64_t parts = std::max<uint64_t>((limits.marks_max - limits.marks_max / 64 - 3) / 2, 1);
    const uint64_t archive_bytes_max = limits.bytes + std::max(entry_bytes_max_, atomic.bytes_max());
    uint64_t excess_max = std::max(archive_bytes_max, retained_bytes_max_ / parts);
    for (const auto& [id, checkpoint] : policy_state.checkpoints().all()) excess_max += checkpoint.received;

    // Too little would mean the loss of records that the policy promises, and too much would fill the disk. Less
    // than the limit is correct only if nothing is dropped.
    if ((kept < limit && mark.bytes_before != start) || kept > limit + excess_max)
        fail(number, "a size limit of {} bytes keeps {} bytes, but the excess must be between 0 and {} bytes", limit,
             kept, excess_max);
}

void InvariantChecker::check_archives(uint32_t number, const std::vector<snapshot::ArchiveInfo>& archives) {
    for (const snapshot::ArchiveInfo& archive : archives) {
        auto [at, is_new] = archives_.try_emplace(archive.first(), SeenArchive{archive, number});
        if (at->second.archive.end != archive.end || at->second.archive.hash != archive.hash)
            fail(number, "its archive {} differs from archive {} of n{}", archive.name(), at->second.archive.name(),
                 at->second.member);
        if (!is_new && at->second.member != number) coverage_.hit(CoveragePoint::archives_compared);
    }
}

/// Updates the copy of the member's log, which now ends at `end`, and checks any truncation, installed snapshot and new
/// entry.
void InvariantChecker::track_log(uint32_t number, Member& member, const daemon::Node& node, const LogPoint& end) {
    // Find the last entry that the turn has left unchanged. Equal chain values imply equal prefixes.
    uint64_t before = member.chains.size() - 1, last = raw(end.index);
    uint64_t keep = std::min(before, last);
    for (; keep > 0; --keep) {
        std::optional<LogPoint> point = node.log_at(Index{keep});
        if (!point || point->chain == member.chains[keep]) break;
    }

    // Only a follower truncates its log, and never a committed entry. A leader may step down and truncate in one turn.
    const uint64_t base = raw(node.core().state().log.base().index);
    if (keep < before) {
        if (member.role == Role::leader && node.core().role() == Role::leader && node.core().term() == member.term)
            fail(number, "truncated its own log to entry {} while it was the leader", keep);
        if (keep < raw(member.commit)) fail(number, "truncated its log to entry {}, below its commit index", keep);
        member.truncated_to = keep;
        coverage_.hit(CoveragePoint::log_cut);
        coverage_.hit(CoveragePoint::config_cut, configs.truncate(number, keep));
        if (before - keep >= 10) coverage_.hit(CoveragePoint::log_cut_long);
        // If a snapshot has replaced the log, `keep` is only where the comparison had to stop.
        if (base <= keep) atomic.on_cut(number, member.chains, keep, CoveragePoint::atomic_truncated);
        member.chains.resize(keep + 1);

        // A follower may discard acknowledged entries that conflict with a newer leader's log. Its promise then covers
        // only the rest.
        if (member.acked_index > keep) {
            member.acked_index = keep;
            member.acked_chain = member.chains[keep];
        }
    }

    if (base > keep) {  // an installed snapshot replaced the log
        if (base > committed()) fail(number, "installed a snapshot that includes uncommitted entries");
        member.chains.assign(committed_.begin(), committed_.begin() + static_cast<std::ptrdiff_t>(base) + 1);
        configs.install_snapshot(number, base);
        coverage_.hit(CoveragePoint::snapshot_installed);
        coverage_.hit(CoveragePoint::kept_installed, node.snapshot() != nullptr && !node.snapshot()->kept.empty());
        keep = base;
        if (base > last || (base == last && end.chain != committed_[base]))
            fail(number, "installed a snapshot that conflicts with the committed log");
    }

    // Record the new entries. An entry that no log has had before was just created by this member, so the other
    // checkers see it now.
    for (uint64_t at = keep + 1; at <= last; ++at) {
        std::optional<LogPoint> point = at == last ? end : node.log_at(Index{at});
        if (!point) fail(number, "a new entry is not in memory");
        if (!find_version(at, point->chain)) {
            const Slice entry = node.log_entry(Index{at});
            entry_bytes_max_ = std::max<uint64_t>(entry_bytes_max_, entry.size());
            if (on_created) on_created(entry.view());
            if (auto violation = log_time.check_expiry(entry.view())) fail(number, "{}", *violation);
            atomic.on_created(number, node, entry.view(), member.chains.back());
            if (topics) topics->on_created(entry.view());
            if (retention) retention->on_created(entry.view());
        }
        record_entry(number, *point, member.chains.back());
        member.chains.push_back(point->chain);
    }

    atomic.on_stored(number, node, member.chains, keep);
    track_configs(number, member, node, keep);
}

/// Reports the configuration entries after index `keep` to the ConfigChecker. There are usually none.
void InvariantChecker::track_configs(uint32_t number, Member& member, const daemon::Node& node, uint64_t keep) {
    const raft::Core& core = node.core();
    const std::span<const ConfigEntry> all = core.state().log.configs();
    size_t first = all.size();
    while (first > 0 && raw(all[first - 1].index) > keep) --first;
    for (const ConfigEntry& config : all.subspan(first)) {
        const uint64_t index = raw(config.index), chain = member.chains[index];
        const daemon::ClusterConfig& newest = node.config_history().active();
        const uint64_t commit = raw(core.commit());
        const Term term = find_version(index, chain)->term;

        ConfigChecker::Proposer proposer{
            number, commit, commit < member.chains.size() && find_version(commit, member.chains[commit])->term == term,
            [&](NodeId id) { return lag(number, id); }, lag_max_};
        auto violation = configs.append(number, index, chain, config.members,
                                        newest.index == config.index ? &newest.infos : nullptr, proposer);
        if (violation) fail(number, "{}", *violation);
    }
}

/// Returns the number of entries in the log of leader `number` that member `id` has not acknowledged or no
/// longer has. A newer leader may have truncated entries that `id` acknowledged earlier.
uint64_t InvariantChecker::lag(uint32_t number, NodeId id) const {
    const Member& leader_state = members_[number];
    const uint64_t last = leader_state.chains.size() - 1;
    if (raw(id) >= members_.size()) return last;
    const Member& follower = members_[raw(id)];
    uint64_t at = std::min({last, follower.acked_index, uint64_t{follower.chains.size() - 1}});

    while (at > 0 && leader_state.chains[at] != follower.chains[at]) --at;
    return last - at;
}

bool InvariantChecker::has_quorum_at(uint32_t number, const std::function<bool(NodeId)>& agrees) const {
    const auto now = configs.active(number), before = configs.active_before_turn(number);
    return ConfigChecker::has_quorum(configs.at(now).config.membership, agrees) ||
           (before != now && ConfigChecker::has_quorum(configs.at(before).config.membership, agrees));
}

std::vector<uint32_t> InvariantChecker::voters_at(uint32_t number) const {
    std::vector<uint32_t> voters;
    for (uint32_t id = 1; id < members_.size(); ++id)
        for (auto ref : {configs.active(number), configs.active_before_turn(number)})
            if (ConfigChecker::is_voter(configs.at(ref).config.membership, NodeId{id})) {
                voters.push_back(id);
                break;
            }
    return voters;
}

/// Checks the claim of `reporter` that member `number` was removed as of index `at`.
void InvariantChecker::check_removed(uint32_t reporter, uint32_t number, Index at) const {
    if (at == Index{}) return;
    const TrackedConfig& config = configs.committed_at(raw(at));
    // `at` may be later than the configuration entry, because a snapshot records only the membership at its
    // last index.
    if (raw(at) > committed() || ConfigChecker::is_member(config.config.membership, NodeId{number}))
        fail(reporter, "considers member {} removed as of entry {}, but no committed configuration removes it", number,
             at);
}

void InvariantChecker::record_entry(uint32_t number, const LogPoint& point, uint64_t chain_before) {
    uint64_t at = raw(point.index);
    if (at >= versions_.size()) versions_.resize(at + 1);
    for (const EntryVersion& known : versions_[at]) {
        // The entry is a copy of a known one.
        if (known.chain == point.chain) return;
        // A leader creates only one entry per index, so index and term must identify the entry (Raft's Log Matching).
        if (known.term == point.term)
            fail(number, "has a second, different entry at index {} in term {}", at, point.term);
    }

    const uint64_t timestamp_ms = raw(point.timestamp_ms);
    const EntryVersion& before = *find_version(at - 1, chain_before);
    if (auto violation = log_time.check_timestamp(timestamp_ms, before.timestamp_ms, before.stamped_at,
                                                  [&] { return voters_at(number); }))
        fail(number, "{}", *violation);

    // Timestamps stall while a leader's clock is behind. Later entries may make up for the stall, also in steps.
    const auto advance_ms = static_cast<int64_t>(std::min<uint64_t>(timestamp_ms - before.timestamp_ms, UINT32_MAX));
    const Instant made_up_to = before.stamped_at + milliseconds(advance_ms);
    const bool is_stalled = advance_ms == 0 || kernel_.now() - made_up_to > seconds(1);
    const Instant stamped_at = is_stalled ? made_up_to : kernel_.now();
    versions_[at].push_back({point.term, point.chain, chain_before, point.lsn_next, timestamp_ms, stamped_at});
}

void InvariantChecker::check_new_leader(uint32_t number, const Member& member) {
    // A term has at most one leader (Raft's Election Safety). The same member must not win it twice either, for example
    // after a restart, because it could then create different entries with the same index and term.
    auto [it, is_new] = leaders_.try_emplace(member.term, number);
    if (!is_new && it->second != number)
        fail(number, "became the leader of term {}, which already has leader n{}", member.term, it->second);
    if (!is_new) fail(number, "became the leader of term {} for the second time", member.term);
    check_elected(number, member);

    log_time.on_elected(number, voters_at(number));
    coverage_.hit(CoveragePoint::leader_elected);
    for (const Member& other : members_)
        if (&other != &member && other.alive && other.role == Role::leader) coverage_.hit(CoveragePoint::two_leaders);

    // A leader must have every entry that was committed in an earlier term, or it would overwrite that entry (Raft's
    // Leader Completeness). Later terms do not count, because delayed votes can elect a leader that is already
    // outdated.
    auto later = commit_by_term_.lower_bound(member.term);
    if (later == commit_by_term_.begin()) return;
    uint64_t needed = std::prev(later)->second;
    if (needed >= member.chains.size() || member.chains[needed] != committed_[needed])
        fail(number, "became the leader of term {} without entry {}, which was committed in term {}", member.term,
             needed, std::prev(later)->first);
}

/// Checks that a new leader has a quorum of votes and is eligible. Three kinds of members are eligible:
/// - a voter;
/// - a voter removed by a C_new that is not known to be committed, since its log may have the only copy;
/// - a learner that is a voter in a newer configuration, which it may not have received yet.
void InvariantChecker::check_elected(uint32_t number, const Member& member) const {
    const TrackedConfig& newest = configs.at(configs.active(number));
    const bool is_voter = ConfigChecker::is_voter(newest.config.membership, NodeId{number});
    const bool is_leaving = newest.index > raw(member.commit) &&
                            ConfigChecker::is_voter(configs.at(newest.previous).config.membership, NodeId{number});
    const bool will_vote = ConfigChecker::is_member(newest.config.membership, NodeId{number}) &&
                           configs.is_voter_after(newest.index, NodeId{number});
    if (!is_voter && !is_leaving && !will_vote) fail(number, "became the leader although it is not a voter");

    // The votes are those that were seen on the network, so a candidate that miscounts is caught.
    auto voted_for_it = [&](NodeId id) {
        if (id == NodeId{number}) return true;
        if (raw(id) >= members_.size()) return false;
        auto vote = members_[raw(id)].votes.find(member.term);
        return vote != members_[raw(id)].votes.end() && vote->second == NodeId{number};
    };
    if (!has_quorum_at(number, voted_for_it))
        fail(number, "became the leader of term {} without a majority of the votes", member.term);
}

/// `previous_leader_term` is the term that the member led when the turn began, or 0. A leader may commit and
/// step down in the same turn.
void InvariantChecker::track_commit(uint32_t number, Member& member, const daemon::Node& node, Index commit,
                                    Term previous_leader_term) {
    if (commit < member.commit) fail(number, "its commit index decreased");
    uint64_t to = raw(commit), known = committed();
    if (to >= member.chains.size()) fail(number, "its commit index is beyond the end of its log");

    if (to > known) {
        // This member is the first to commit these entries, so it must be a leader with a quorum. The last entry must
        // be from its own term, because a later leader could still replace an older entry that a majority has (figure 8
        // of the Raft paper).
        Term leader_term = member.role == Role::leader ? member.term : previous_leader_term;
        if (leader_term == Term{}) fail(number, "committed an entry that no leader has committed");
        Term last = find_version(to, member.chains[to])->term;
        if (last != leader_term && last != previous_leader_term)
            fail(number, "committed entry {} of an older term by counting replicas", to);
        check_majority(number, to, node);
        if (known > 0 && member.chains[known] != committed_[known])
            fail(number, "committed a log that conflicts with earlier committed entries");

        for (uint64_t at = known + 1; at <= to; ++at) {
            committed_.push_back(member.chains[at]);
            log_time.on_committed(member.chains[at]);
            atomic.on_committed(member.chains[at]);
            if (topics) topics->on_committed(member.chains[at]);
            if (retention) retention->on_committed(member.chains[at]);
            if (find_version(at, member.chains[at])->term != last) coverage_.hit(CoveragePoint::old_term_committed);
        }
        configs.commit_upto(number, to);
        lsn_end_ = find_version(to, member.chains[to])->lsn_next;

        // Count the first commits of a term that happen while another member still acts as the leader.
        if (commit_by_term_.empty() || commit_by_term_.rbegin()->first < last)
            for (const Member& other : members_)
                if (&other != &member && other.role == Role::leader) {
                    coverage_.hit(CoveragePoint::commit_lead_change);
                    const auto old = static_cast<uint32_t>(&other - members_.data());
                    if (configs.active(old) != configs.active(number))
                        coverage_.hit(CoveragePoint::commit_by_other_members);
                }

        commit_by_term_[last] = to;
        last_commit_at_ = kernel_.now();
    } else if (member.chains[to] != committed_[to]) {
        fail(number, "its committed entries up to index {} differ from those of other members", to);
    }
    member.commit = commit;
}

/// Checks that a quorum has the entry at `index`. The count uses the acknowledgments that followers sent and
/// the leader's durable index, never the leader's match indexes.
void InvariantChecker::check_majority(uint32_t number, uint64_t index, const daemon::Node& node) const {
    const bool is_durable_locally = raw(node.core().status().durable) >= index;
    if (!is_durable_locally) coverage_.hit(CoveragePoint::leader_disk_behind);

    // The leader counts itself only once its own copy is durable. It may commit without that copy if enough followers
    // have the entry.
    size_t holders = 0;
    auto holds = [&](NodeId id) {
        if (raw(id) >= members_.size()) return false;
        const Member& member = members_[raw(id)];
        bool has_acked = member.acked_index >= index && member.chains.size() > index &&
                         member.chains[index] == members_[number].chains[index];
        bool agrees = id == NodeId{number} ? is_durable_locally : has_acked;
        holders += agrees;
        return agrees;
    };

    if (!has_quorum_at(number, holds))
        fail(number, "committed entry {}, which only {} voters acknowledged", index, holders);
}

uint64_t InvariantChecker::committed_time_ms() const {
    return find_version(committed(), committed_.back())->timestamp_ms;
}

uint32_t InvariantChecker::leader() const {
    uint32_t found = 0;
    for (uint32_t i = 1; i < members_.size(); ++i) {
        if (!members_[i].alive || members_[i].role != Role::leader) continue;
        if (found == 0 || members_[i].term > members_[found].term) found = i;
    }
    return found;
}

void InvariantChecker::record_sent_term(uint32_t number, Term term) {
    Member& member = members_[number];

    // The terms that a member sends never decrease. Frames that are sent at the same instant are not compared, because
    // the frames of a turn are observed connection by connection and not in the order of their creation.
    if (member.last_sent_at != kernel_.now()) {
        member.last_sent_at = kernel_.now();
        member.earlier_sent_term = member.sent_term;
    }
    if (term < member.earlier_sent_term)
        fail(number, "sent a message in term {} after sending one in term {}", term, member.earlier_sent_term);
    member.sent_term = std::max(member.sent_term, term);
}

void InvariantChecker::record_sent_vote(uint32_t number, Term term, NodeId to) {
    auto [it, is_new] = members_[number].votes.try_emplace(term, to);
    if (!is_new && it->second != to)
        fail(number, "voted for both member {} and member {} in term {}", to, it->second, term);
}

void InvariantChecker::check_not_stale(uint32_t number) const {
    if (members_[number].stale) fail(number, "voted or acknowledged entries while running on an old disk image");
}

void InvariantChecker::count_lost_terms() {
    std::map<Term, uint32_t> candidates_by_term;  // only terms without a winner
    for (uint32_t i = 1; i < members_.size(); ++i)
        for (auto [term, to] : members_[i].votes)
            if (to == NodeId{i} && !leaders_.contains(term)) ++candidates_by_term[term];

    for (auto [term, candidates] : candidates_by_term) {
        coverage_.hit(CoveragePoint::term_lost);
        if (candidates > 1) coverage_.hit(CoveragePoint::vote_split);
    }
}

bool InvariantChecker::is_leader_idle() const {
    uint32_t number = leader();
    return number != 0 && raw(members_[number].commit) + 1 == members_[number].chains.size();
}

// Checks of the frames between members: promises, read confirmations and removal notices.

void InvariantChecker::on_sent(uint32_t from, uint32_t to, io::ConnClass kind, const proto::FrameHeader& header,
                               ByteView payload) {
    using proto::FrameType;
    if (on_request && static_cast<FrameType>(header.type) == FrameType::request) on_request(from, payload);

    // Only members make promises. The other hosts are clients and gateways.
    if (from == 0 || from >= members_.size()) return;
    if (on_member_sent && kind == io::ConnClass::client)
        on_member_sent(from, to, static_cast<FrameType>(header.type), payload);

    switch (static_cast<FrameType>(header.type)) {
        case FrameType::tail_data: {
            // Tombstones do not wait for a removed member, so the readers' checks must know what such a member sent.
            const TrackedConfig& current = configs.at(configs.committed());
            const bool is_removed =
                NodeId{from} <= current.id_max && !ConfigChecker::is_member(current.config.membership, NodeId{from});
            // The entries follow the fixed part in every kind of tail.
            if (retention && is_removed)
                retention->compaction().on_sent_by_removed(to, payload.subspan(proto::fixed_size(payload)),
                                                           committed_time_ms());
            break;
        }
        case FrameType::hello_reject: {
            pb::HelloReject reject;
            const ByteView message = proto::extract_message(payload);
            if (reject.ParseFromArray(message.data(), static_cast<int>(message.size())) &&
                reject.code() == pb::HelloReject::WRONG_CLUSTER)
                coverage_.hit(CoveragePoint::other_cluster_told);
            break;
        }

        case FrameType::append_entries: {
            proto::AppendEntries append;
            if (!proto::read_fixed(payload, append)) break;
            record_sent_term(from, Term{append.term});
            reads_.on_append_sent(from, Term{append.term}, append.round, kernel_.now());
            atomic.on_entries_sent(from, payload);
            break;
        }
        case FrameType::append_ack: on_append_ack_sent(from, payload); break;
        case FrameType::append_reject: {
            proto::AppendReject reject;
            if (!proto::read_fixed(payload, reject)) break;
            record_sent_term(from, Term{reject.term});
            if (reject.reason == 0) coverage_.hit(CoveragePoint::append_refused);
            break;
        }

        case FrameType::request_vote: {
            // A candidate has voted for itself. A pre-vote promises nothing, because it changes neither term nor vote.
            proto::RequestVote vote;
            if (!proto::read_fixed(payload, vote) || (vote.flags & kPreVoteFlag) != 0) break;
            check_not_stale(from);
            record_sent_term(from, Term{vote.term});
            record_sent_vote(from, Term{vote.term}, NodeId{from});
            if (on_promise) on_promise(from, true);
            break;
        }
        case FrameType::vote_response: on_vote_response_sent(from, to, payload); break;
        case FrameType::read_index_response: on_read_index_response_sent(from, to, payload); break;
        default: break;
    }
}

void InvariantChecker::on_append_ack_sent(uint32_t from, ByteView payload) {
    proto::AppendAck response;
    if (!proto::read_fixed(payload, response)) return;

    check_not_stale(from);
    record_sent_term(from, Term{response.term});
    coverage_.hit(CoveragePoint::round_blocked, (response.trailer.flags & proto::kTrailerCleaningBlocked) != 0);

    // A member may acknowledge only entries that it has, or a leader would commit without a majority. Frames are
    // observed at the end of the turn, so an acknowledgment from an earlier term is also valid if a new leader
    // truncated those entries later in the same turn.
    Member& member = members_[from];
    if (Term{response.term} < member.term && response.match > member.truncated_to &&
        response.match <= member.last_before_turn)
        return;
    if (response.match >= member.chains.size())
        fail(from, "acknowledged entry {} in term {}, but its log ends at entry {}", response.match, response.term,
             member.chains.size() - 1);

    // From now on, the entry counts toward a quorum and must survive a crash.
    if (response.match > member.acked_index) {
        member.acked_index = response.match;
        member.acked_chain = member.chains[response.match];
    }
    atomic.on_acked(member.chains[response.match]);
    if (on_promise) on_promise(from, false);
}

void InvariantChecker::on_vote_response_sent(uint32_t from, uint32_t to, ByteView payload) {
    proto::VoteResponse vote;
    if (!proto::read_fixed(payload, vote)) return;

    // A refusal may tell the candidate that it was removed. A false notice would take a member out of service.
    if ((vote.flags & kGrantedFlag) == 0) check_removed(from, to, Index{vote.removed_at});

    // The answer to a pre-vote promises nothing, and the refusal of a real vote promises only the term.
    if ((vote.flags & kPreVoteFlag) != 0) return;
    record_sent_term(from, Term{vote.term});
    if ((vote.flags & kGrantedFlag) == 0) {
        coverage_.hit(CoveragePoint::vote_refused);
        return;
    }

    check_not_stale(from);
    record_sent_vote(from, Term{vote.term}, NodeId{to});
    if (on_promise) on_promise(from, true);
}

void InvariantChecker::on_read_index_response_sent(uint32_t from, uint32_t to, ByteView payload) {
    proto::ReadIndexResponse response;
    if (!proto::read_fixed(payload, response) || response.ok == 0) return;

    // A leader that confirms a read without a fresh quorum may already be deposed, and the read would then miss
    // what its successor has committed.
    auto confirms = [&](NodeId id) {
        return reads_.has_confirmed(from, Term{response.term}, static_cast<uint32_t>(raw(id)), to, response.id);
    };
    if (!has_quorum_at(from, confirms))
        fail(from,
             "confirmed a read for member {} before a majority responded to a "
             "message sent after the read arrived",
             to);
}

void InvariantChecker::on_peer_frame(uint32_t from, uint32_t to, const proto::FrameHeader& header, ByteView payload) {
    using proto::FrameType;
    switch (static_cast<FrameType>(header.type)) {
        case FrameType::append_ack: {
            proto::AppendAck response;
            if (proto::read_fixed(payload, response))
                reads_.on_append_response(to, from, Term{response.term}, response.round);
            break;
        }
        case FrameType::append_reject: {
            proto::AppendReject reject;
            if (proto::read_fixed(payload, reject))
                reads_.on_append_response(to, from, Term{reject.term}, reject.round);
            break;
        }
        case FrameType::read_index: {
            proto::ReadIndex request;
            if (proto::read_fixed(payload, request)) reads_.on_read_request(to, from, request.id, kernel_.now());
            break;
        }
        default: break;
    }
}

void InvariantChecker::on_arrived(uint32_t from, uint32_t to, const proto::FrameHeader& header, ByteView payload) {
    if (from < members_.size() && to < members_.size()) on_peer_frame(from, to, header, payload);
    if (on_frame) on_frame(from, to, fmt::format("{} #{}", describe_frame(header, payload), header.checksum));
}

}  // namespace raftd::sim
