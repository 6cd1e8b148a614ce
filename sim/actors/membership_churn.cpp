#include "sim/actors/membership_churn.h"

#include <algorithm>

namespace raftd::sim {

MembershipChurn::MembershipChurn(SimContext& context, Cluster& cluster,
                                 std::vector<std::unique_ptr<SimClient>>& clients, FaultInjector& faults,
                                 const Knobs& knobs)
    : SimActor(context),
      cluster_(cluster),
      clients_(clients),
      faults_(faults),
      knobs_(knobs),
      random_(context.kernel.random.next()) {
    for (uint32_t i = 0; i < knobs.operators; ++i)
        operators_.push_back(std::make_unique<MemberOperator>(context, cluster, 190 + i));
    cluster.checker().configs.on_committed = std::bind_front(&MembershipChurn::on_config_committed, this);
    cluster.checker().configs.on_proposed = std::bind_front(&MembershipChurn::on_config_proposed, this);
}

MembershipChurn::~MembershipChurn() {
    cluster_.checker().configs.on_committed = nullptr;
    cluster_.checker().configs.on_proposed = nullptr;
}

void MembershipChurn::start_change(Schedule::Event& event) {
    is_stopped_ = false;
    const auto idle = std::ranges::find_if(operators_, [](const auto& admin) { return !admin->is_busy(); });
    if (idle == operators_.end()) return;

    random_ = Random(~event.seed);  // inverted, because the operator uses the seed itself
    // Replacements keep the number of gateways.
    const bool is_replacement = knobs_.gateways && random_.chance(0.6);
    (*idle)->start({.kind = is_replacement ? std::optional(ChangeKind::replace) : std::nullopt,
                    .timeout = seconds(static_cast<int64_t>(random_.between(4, 25))),
                    .allows_overlap = random_.chance(0.3),
                    .event = &event});

    if (random_.chance(0.1))
        kernel_.schedule_in(random_below(random_, seconds(2)), actor_, restart_operator,
                            static_cast<uint64_t>(idle - operators_.begin()));
}

void MembershipChurn::replace(uint32_t lost) {
    MemberOperator& admin = *operators_[0];
    admin.abandon();
    auto build_target = [&admin, lost](const pb::MemberList& list) -> std::optional<TargetMembers> {
        TargetMembers target = client::copy_members(list);
        if (std::erase_if(target, [lost](const pb::MemberInfo& member) { return member.id() == lost; }) == 0)
            return target;
        std::optional<pb::MemberInfo> added = admin.provision(list, 0, {});
        if (!added) return std::nullopt;
        added->set_promote(true);
        target.push_back(*added);
        return target;
    };

    admin.start({.kind = ChangeKind::replace, .target = build_target});
}

void MembershipChurn::stop() {
    is_stopped_ = true;
    for (auto& admin : operators_) admin->abandon();
}

ChangeStats MembershipChurn::stats() const {
    ChangeStats sum;
    for (const auto& admin : operators_) sum.add(admin->stats);
    return sum;
}

/// Gives clients the new member list. The machines of removed members keep running for a while, so that they
/// have a chance to disrupt the cluster.
void MembershipChurn::on_config_committed(const TrackedConfig& entry) {
    if (entry.config.membership.is_joint()) return;
    std::vector<std::string> names, addresses;
    for (const auto& [id, info] : entry.config.infos) {
        names.push_back(info.name);
        addresses.push_back(info.client);
    }
    for (auto& client : clients_) client->set_members(names, addresses);

    for (uint32_t number : cluster_.machines()) {
        // A machine with a higher ID is still waiting to join.
        if (NodeId{number} > entry.id_max || entry.config.infos.contains(NodeId{number})) continue;
        if (!leaving_.insert(number).second) continue;
        const bool soon = random_.chance(0.2);
        kernel_.schedule_in(random_below(random_, soon ? milliseconds(50) : seconds(20)), actor_, retire_machine,
                            number);
    }
}

/// Sometimes schedules a crash right after a new configuration entry, when a crash is most likely to expose a
/// bug.
void MembershipChurn::on_config_proposed(const TrackedConfig& entry) {
    if (is_stopped_ || !random_.chance(knobs_.change_crash_chance)) return;
    const Duration wait = random_below(random_, random_.chance(0.5) ? milliseconds(3) : milliseconds(100));
    uint32_t victim = entry.proposer;
    if (random_.chance(0.3)) {
        const std::vector<uint32_t> machines = cluster_.machines();
        victim = machines[random_.below(machines.size())];
    }
    kernel_.schedule_in(wait, actor_, crash_member, victim);
}

void MembershipChurn::fire(uint32_t kind, uint64_t data) {
    if (is_stopped_) return;
    if (kind == retire_machine) return cluster_.retire(static_cast<uint32_t>(data));
    if (kind == crash_member) return faults_.crash_if_up(static_cast<uint32_t>(data));
    if (operators_[data]->is_busy()) operators_[data]->restart();
}

void MembershipChurn::start_final_change(const std::set<uint32_t>& healed) {
    MemberOperator& admin = *operators_[0];
    const uint64_t variant = random_.below(3);
    const auto priority = static_cast<uint32_t>(random_.below(4));
    std::optional<pb::MemberInfo> new_member;

    auto build_target = [this, &admin, healed, variant, priority,
                         new_member](const pb::MemberList& list) mutable -> std::optional<TargetMembers> {
        TargetMembers target;
        size_t voters = 0, healthy_voters = 0;
        for (const pb::MemberInfo& member : list.members()) {
            if (healed.contains(static_cast<uint32_t>(member.id()))) healthy_voters += member.voter();
            voters += member.voter();
        }

        for (pb::MemberInfo member : list.members()) {
            const bool is_healthy = healed.contains(static_cast<uint32_t>(member.id())) ||
                                    (new_member && member.id() == new_member->id());  // may be a voter already
            const bool half_replaced = std::ranges::any_of(list.members(), [&](const pb::MemberInfo& other) {
                return other.name() == member.name() && other.id() != member.id();
            });
            if (half_replaced && !member.voter()) continue;
            // Variants 1 and 2 remove the broken members, as long as the healed voters remain a majority.
            const bool is_dispensable = !member.voter() || healthy_voters * 2 > voters - 1;
            if (variant != 0 && !is_healthy && is_dispensable) {
                voters -= member.voter();
                continue;
            }
            if (!is_healthy) member.set_promote(false);  // a broken member never catches up
            target.push_back(std::move(member));
        }

        // Add a member only on a new machine. A machine left by an earlier change was not healed.
        const bool can_add_machine = list.members_size() < 9 && cluster_.count() < list.next_id();
        if (variant == 2 && !new_member && can_add_machine) {
            new_member = admin.provision(list, 0, {});
            if (new_member) new_member->set_promote(true);
        }

        const bool joined = new_member && std::ranges::count(target, new_member->id(), &pb::MemberInfo::id) != 0;
        if (new_member && !joined) target.push_back(*new_member);
        if (!new_member) target.front().set_priority(priority);
        return target;
    };

    admin.start({.kind = ChangeKind::healed, .target = build_target, .timeout = seconds(1000)});
}

void MembershipChurn::start_final_transfer(uint32_t to) {
    operators_[0]->start({.kind = ChangeKind::transfer, .timeout = seconds(1000), .transfer_to = to});
}

}  // namespace raftd::sim
