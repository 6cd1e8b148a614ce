#include "sim/actors/schedule.h"

#include <algorithm>

namespace raftd::sim {

Schedule Schedule::draw(const Knobs& knobs, uint64_t seed) {
    Random random(seed ^ 0x5c4ed01e);
    Schedule made;
    made.end = microseconds(knobs.length.ns / 1000);
    made.clients = knobs.clients;
    const auto add = [&](bool on, Group group, Duration gap_min, Duration gap_max) {
        const auto gap = [&] {
            const auto more = random.below(static_cast<uint64_t>((gap_max - gap_min).ns));
            return microseconds((gap_min.ns + static_cast<int64_t>(more)) / 1000 + 1);
        };
        for (Duration at = gap(); on && at < made.end; at = at + gap())
            made.events.push_back({at, group, static_cast<uint32_t>(random.next())});
    };
    add(knobs.topology, Group::topology, {}, knobs.topology_every * 2);
    add(knobs.process, Group::process, {}, knobs.process_every * 2);
    add(knobs.disk, Group::disk, {}, knobs.disk_every * 2);
    add(knobs.time, Group::clock, {}, knobs.time_every * 2);
    add(knobs.clients_move, Group::client, {}, knobs.clients_every * 2);
    add(knobs.damage, Group::damage, {}, knobs.damage_every * 2);
    for (uint32_t i = 0; i < knobs.operators; ++i)
        add(knobs.churn, Group::change, knobs.change_every_min, knobs.change_every_min * 3);
    add(knobs.keeping, Group::retention, knobs.keeping_every / 2, knobs.keeping_every * 3 / 2);
    std::ranges::stable_sort(made.events, {}, &Event::at);
    return made;
}

void Schedule::restrict(Knobs& knobs) const {
    knobs.clients = std::min(knobs.clients, clients);
    knobs.length = end;
    if (without.contains("network") && std::exchange(knobs.network, false)) {
        NetModel good;
        good.user_timeout = knobs.net.user_timeout;
        knobs.net = good;
    }
    if (without.contains("drift")) knobs.rate_spread = 0;
    if (without.contains("strikes")) knobs.strike_chance = 0;
    if (without.contains("restore")) knobs.former_members = 0;
}

}  // namespace raftd::sim
