#include "sim/actors/schedule.h"

#include <algorithm>

namespace raftd::sim {

Schedule Schedule::generate(const Knobs& knobs, uint64_t seed) {
    // The arbitrary constant keeps these numbers apart from those of the other generators that use `seed`.
    Random random(seed ^ 0x5c4ed01e);
    Schedule schedule;
    schedule.end = microseconds(knobs.length.ns / 1000);
    schedule.clients = knobs.clients;

    // Adds the events of one group at random gaps. A gap is rounded up to whole microseconds, and is never 0.
    const auto add = [&](bool enabled, Group group, Duration gap_min, Duration gap_max) {
        const auto gap = [&] {
            const auto extra = random.below(static_cast<uint64_t>((gap_max - gap_min).ns));
            return microseconds((gap_min.ns + static_cast<int64_t>(extra)) / 1000 + 1);
        };
        for (Duration at = gap(); enabled && at < schedule.end; at = at + gap())
            schedule.events.push_back({at, group, static_cast<uint32_t>(random.next())});
    };

    add(knobs.topology, Group::topology, {}, knobs.topology_every * 2);
    add(knobs.process, Group::process, {}, knobs.process_every * 2);
    add(knobs.disk, Group::disk, {}, knobs.disk_every * 2);
    add(knobs.time, Group::clock, {}, knobs.time_every * 2);
    add(knobs.client_faults, Group::client, {}, knobs.clients_every * 2);
    add(knobs.corruption, Group::damage, {}, knobs.corruption_every * 2);
    for (uint32_t i = 0; i < knobs.operators; ++i)
        add(knobs.churn, Group::change, knobs.change_every_min, knobs.change_every_min * 3);
    add(knobs.log_operator, Group::retention, knobs.log_operator_every / 2, knobs.log_operator_every * 3 / 2);
    // Topic events are not added to an empty schedule, because the profiles `quiet` and `speed` get stricter checks
    // only if they have no events. See Simulation::run_fault_phase().
    add(knobs.load.topics != 0 && !schedule.events.empty(), Group::topic, {}, knobs.topic_operator_every * 2);
    add(knobs.gateways, Group::gateway, {}, knobs.gateway_every * 2);
    add(knobs.rules, Group::rule, {}, knobs.rule_operator_every * 2);
    if (knobs.keys) add(knobs.keys->has_faults, Group::index, {}, knobs.keys->fault_every * 2);

    std::ranges::stable_sort(schedule.events, {}, &Event::at);
    return schedule;
}

void Schedule::apply_to(Knobs& knobs) const {
    knobs.clients = std::min(knobs.clients, clients);
    if (clients < 2) knobs.rivals.reset();
    knobs.length = end;
    if (disabled.contains("network") && knobs.network) {
        knobs.network = false;
        NetModel healthy;
        healthy.user_timeout = knobs.net.user_timeout;
        knobs.net = healthy;
    }

    if (disabled.contains("drift")) knobs.rate_spread = 0;
    if (disabled.contains("strikes")) knobs.change_crash_chance = 0;
    if (disabled.contains("restore")) knobs.source_members = 0;
    if (disabled.contains("topics")) {
        knobs.load.topics = 0;
        knobs.load.atomic = {};
        knobs.keys.reset();
    }
    if (knobs.load.topics == 0) knobs.rules = knobs.loses_kept_files = knobs.strands_members = false;
}

}  // namespace raftd::sim
