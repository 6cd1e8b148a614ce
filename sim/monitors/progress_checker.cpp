#include "sim/monitors/progress_checker.h"

#include <algorithm>
#include <bit>

#include "base/format.h"

namespace raftd::sim {

ProgressChecker::ProgressChecker(SimContext& context, Cluster& cluster,
                                 const std::vector<std::unique_ptr<SimClient>>& clients, double spread)
    : SimActor(context),
      cluster_(cluster),
      clients_(clients),
      window_{static_cast<int64_t>(static_cast<double>((cluster.election_timeout() * 10).ns) / (1 - spread))} {}

void ProgressChecker::start(bool check_members) {
    checks_members_ = check_members;
    last_check_ = kernel_.now();
    kernel_.schedule_in(cluster_.election_timeout() / 4, actor_, 0, 0);
}

void ProgressChecker::fire(uint32_t, uint64_t) {
    if (checks_members_) check();
    for (const auto& client : clients_) client->check_deadline(kernel_.now());
    kernel_.schedule_in(cluster_.election_timeout() / 4, actor_, 0, 0);
}

bool ProgressChecker::is_healthy(uint32_t member) const {
    const DiskModel& disk = cluster_.disk(member);
    const SimStorage& storage = cluster_.storage(member);
    return cluster_.is_up(member) && !cluster_.is_paused(member) && !cluster_.is_stopping(member) &&
           !cluster_.is_corrupt_or_stale(member) && disk.sync_latency == DiskModel{}.sync_latency &&
           disk.tail_chance == DiskModel{}.tail_chance && disk.hung_until <= kernel_.now() &&
           (!storage.has_capacity_limit() || cluster_.has_sized_disks()) && !network_.has_slow_name(member);
}

/// Fails the run if nothing was committed during the last `window_` although a quorum was healthy and connected.
void ProgressChecker::check() {
    const Instant now = kernel_.now();
    bool all_healthy = true;
    auto update = [&](Since& since, bool healthy) {
        all_healthy &= healthy;
        if (!healthy)
            since = kNever;
        else if (since == kNever)
            since = now;
    };

    // Record since when each member and each link has been healthy.
    const std::vector<uint32_t> machines = cluster_.machines();
    std::erase_if(members_, [&](const auto& member) { return cluster_.is_retired(member.first); });
    for (uint32_t i : machines) {
        Member& member = members_[i];
        // A member may have restarted between two checks.
        if (member.start_count != cluster_.start_count(i)) member.healthy_since = kNever;
        member.start_count = cluster_.start_count(i);
        update(member.healthy_since, is_healthy(i));
        const Index last = cluster_.node(i) != nullptr ? cluster_.node(i)->core().last() : member.last;
        const bool has_grown = last > std::exchange(member.last, last);
        if (has_grown && raw(last) < cluster_.checker().committed() && cluster_.disk(i).read_bytes_per_second != 0)
            slow_catch_up_at_ = now;
    }

    // Client N runs on host 100 + N.
    auto update_link = [&](uint32_t a, uint32_t b, bool up) {
        update(links_.try_emplace({a, b}, kNever).first->second,
               up && !network_.is_blocked(a, b) && !network_.is_blocked(b, a));
    };
    for (size_t i = 0; i < machines.size(); ++i) {
        for (size_t j = i + 1; j < machines.size(); ++j) update_link(machines[i], machines[j], true);
        for (const auto& client : clients_) update_link(machines[i], 100 + client->number(), client->is_running());
    }

    for (const auto& client : clients_) check_reader(*client);

    // Progress is required only if some quorum has been healthy and connected for the whole window.
    if (now - last_check_ < window_) return;
    const Instant cutoff = now - window_;
    const InvariantChecker& checker = cluster_.checker();
    if (checker.last_commit_at() >= cutoff && all_healthy) return;  // fast path for the common case
    configs_ = cluster_.possible_configs();
    if (!can_extend_to_quorum(0, stable_members(cutoff), cutoff)) return;
    last_check_ = now;
    if (!all_healthy) coverage_.hit(CoveragePoint::majority_whole);
    // Such a quorum must commit, unless the leader has nothing to commit. A run with slow reads is also excused while a
    // member catches up, because a commit may need that member and its catch-up can take any time.
    if (checker.last_commit_at() < cutoff && slow_catch_up_at_ < cutoff && !checker.is_leader_idle())
        throw Violation(
            FailureKind::liveness,
            "no entry was committed for 10 election timeouts although a majority was healthy and connected");
}

/// Fails the run if the client's following tail has stalled although the client could reach a healthy quorum.
void ProgressChecker::check_reader(const SimClient& client) {
    const Instant now = kernel_.now(), cutoff = now - window_;
    const uint32_t leader = cluster_.checker().leader();
    const auto position = client.follow_position(cluster_.committed_addresses());
    Reader& reader = readers_[client.number()];
    if (position && reader.position && position->next > reader.position->next)
        coverage_.hit(CoveragePoint::reader_passed_pause, std::ranges::any_of(members_, [&](const auto& member) {
                          return cluster_.is_paused(member.first);
                      }));

    // The wait starts again when the reader advances or has nothing to wait for, and when the leader changes.
    const bool is_behind = position && leader != 0 && cluster_.node(leader)->state().point().lsn_next > position->next;
    if (!is_behind || position != reader.position || leader != reader.leader) reader = {position, leader, now};
    if (now - reader.since <= window_ / 2) return;

    // The stall is a bug only if the reader could reach a stable quorum that includes the leader. It then should have
    // left the member that does not serve it.
    MemberSet candidates = stable_members(cutoff);
    for (const auto& [number, member] : members_)
        if (!is_connected(number, 100 + client.number(), cutoff)) candidates &= ~(MemberSet{1} << (number - 1));
    const MemberSet group = MemberSet{1} << (leader - 1);
    configs_ = cluster_.possible_configs();
    if ((candidates & group) != 0 && can_extend_to_quorum(group, candidates & ~group, cutoff))
        throw Violation(FailureKind::liveness,
                        fmt::format("client {} did not receive LSN {} for 5 election timeouts although it could reach "
                                    "a healthy majority",
                                    client.number(), position->next));
}

bool ProgressChecker::is_connected(uint32_t a, uint32_t b, Instant cutoff) const {
    auto link = links_.find({std::min(a, b), std::max(a, b)});
    return link != links_.end() && link->second <= cutoff;
}

ProgressChecker::MemberSet ProgressChecker::stable_members(Instant cutoff) const {
    MemberSet candidates = 0;
    for (const auto& [number, member] : members_)
        if (member.healthy_since <= cutoff && cluster_.is_reachable(number)) candidates |= MemberSet{1} << (number - 1);
    return candidates;
}

/// Returns true if members from `candidates` can extend `group` to a fully connected quorum that a client can
/// reach.
bool ProgressChecker::can_extend_to_quorum(MemberSet group, MemberSet candidates, Instant cutoff) const {
    if (group != 0 && is_quorum(group)) return is_reachable_by_client(group, cutoff);

    // Try each candidate that is connected to the whole group, and backtrack if it leads to no quorum.
    while (candidates != 0) {
        const auto number = static_cast<uint32_t>(std::countr_zero(candidates)) + 1;
        candidates &= candidates - 1;
        bool fits = true;
        for (MemberSet rest = group; rest != 0 && fits; rest &= rest - 1)
            fits = is_connected(static_cast<uint32_t>(std::countr_zero(rest)) + 1, number, cutoff);
        if (fits && can_extend_to_quorum(group | MemberSet{1} << (number - 1), candidates, cutoff)) return true;
    }
    return false;
}

bool ProgressChecker::is_quorum(MemberSet group) const {
    auto is_in_group = [&](NodeId id) { return raw(id) <= 64 && (group >> (raw(id) - 1) & 1) != 0; };
    return std::ranges::all_of(
        configs_, [&](const Configuration* membership) { return ConfigChecker::has_quorum(*membership, is_in_group); });
}

bool ProgressChecker::is_reachable_by_client(MemberSet group, Instant cutoff) const {
    return std::ranges::any_of(clients_, [&](const auto& client) {
        bool reaches = true;
        for (MemberSet rest = group; rest != 0 && reaches; rest &= rest - 1)
            reaches = is_connected(static_cast<uint32_t>(std::countr_zero(rest)) + 1, 100 + client->number(), cutoff);
        return reaches;
    });
}

}  // namespace raftd::sim
