#include "sim/actors/faults.h"

#include <algorithm>

namespace raftd::sim {
namespace {

/// Faults as a history has them: @ is the member, and the last column does the same in a scenario. Members
/// that go down or stand still say so themselves.
struct FaultWords {
    const char *name, *text, *line;
    const char* disk_label = nullptr;  // for a disk fault: its label in the timeline
};
constexpr FaultWords kFaultWords[] = {
    {"heal_links", "All links work again", "heal"},
    {"isolate", "@ is cut off from all others", "isolate @"},
    {"isolate_leader", "@, which leads, is cut off from all others", "isolate @"},
    {"halves", "The network falls into two parts", ""},
    {"cut_one_way", "One link of @ is cut, one way", ""},
    {"mute", "Nobody hears @, though it hears the others", ""},
    {"deaf", "@ hears nobody, though the others hear it", ""},
    {"bridge", "The others reach each other only through @", ""},
    {"reset", "Connections of @ break", ""},
    {"disk_slow", "The disk of @ gets slow", "", "gets slow"},
    {"disk_tail", "The disk of @ gets slow from time to time", "", "gets slow from time to time"},
    {"disk_hung", "The disk of @ hangs", "", "hangs"},
    {"disk_full", "The disk of @ is full", "health @ ack=0", "is full"},
    {"sync_fails", "The next sync of @ fails", ""},
    {"power_bomb", "The power of @ will go in the middle of a write", ""},
    {"kill_in_job", "@ will be killed in the middle of a background job", ""},
    {"name_slow", "Lookups of the name of @ become slow", ""},
    {"name_fails", "Lookups of the name of @ fail", ""},
    {"wall_jump", "The clock of @ jumps", ""},
    {"left_dead", "@ stays dead", "gone @"},
    {"left_isolated", "@ stays cut off", "isolate @"},
    {"left_mute", "Nobody hears @ any more", ""},
    {"left_deaf", "@ hears nobody any more", ""},
    {"left_hung", "The disk of @ hangs for good", "", "hangs for good"},
};

std::string with_member(std::string text, uint32_t member) {
    if (const size_t at = text.find('@'); at != std::string::npos)
        text.replace(at, 1, Cluster::name_of(member));
    return text;
}

}  // namespace

Faults::Faults(Run& run, Cluster& cluster, std::vector<std::unique_ptr<SimClient>>& clients,
               const Knobs& knobs)
    : RunActor(run),
      cluster_(cluster),
      clients_(clients),
      knobs_(knobs),
      random_(run.kernel.random.next()),
      damage_(cluster, run.reached, random_, knobs.churn) {}

void Faults::begin() {
    if (knobs_.time)
        for (uint32_t i = 1; i <= cluster_.count(); ++i) {
            double place = static_cast<double>(random_.below(2001)) / 1000 - 1;
            cluster_.clock(i).set_rate(kernel_.now(), 1 + place * knobs_.rate_spread);
        }
    audit_later();
}

void Faults::audit_later() {
    const uint64_t wait = random_.below(static_cast<uint64_t>(knobs_.audit_every.ns) * 2) + 1;
    kernel_.schedule_in(Duration{static_cast<int64_t>(wait)}, actor_, audit, 0);
}

void Faults::cause(Schedule::Event& event) {
    using Group = Schedule::Group;
    const Random outside = std::exchange(random_, Random(event.seed));
    event_ = &event;
    switch (event.group) {
        case Group::topology: change_topology(); break;
        case Group::process: hit_process(); break;
        case Group::disk: hit_disk(); break;
        case Group::clock: hit_time(); break;
        case Group::client: hit_client(); break;
        case Group::damage: damage_disk(); break;
        default: UNREACHABLE();
    }
    event_ = nullptr;
    random_ = outside;
}

void Faults::note(std::string_view what, uint32_t member) {
    ++totals_[std::string(what)];
    if (history_ != nullptr) tell(what, member);
    const std::string text = std::string(what) + (member == 0 ? "" : " n" + std::to_string(member));
    if (event_ != nullptr) event_->what += (event_->what.empty() ? "" : ", ") + text;
    if (trace_.on) trace_.line(kernel_.now(), "!", text);
}

void Faults::tell(std::string_view what, uint32_t member) {
    const auto* words = std::find_if(std::begin(kFaultWords), std::end(kFaultWords),
                                     [&](const FaultWords& one) { return what == one.name; });
    if (words == std::end(kFaultWords)) return;
    const bool of_disk = words->disk_label != nullptr;
    if (of_disk)
        history_->disk(
            kernel_.now(), member, words->disk_label,
            what == "disk_hung" || what == "left_hung" ? cluster_.disk(member).hung_until : kNever);
    history_->add({kernel_.now(), of_disk ? History::Kind::trouble : History::Kind::link, member, 0,
                   with_member(words->text, member), "", "", with_member(words->line, member)});
}

uint32_t Faults::any_member() {
    const std::vector<uint32_t> machines = cluster_.machines();
    if (machines.empty()) return cluster_.count();  // corruption has stopped the last member
    return machines[random_.below(machines.size())];
}

/// From half an election timeout to twenty, short ones more often.
Duration Faults::some_time() {
    Duration shortest = cluster_.election_timeout() / 2;
    return shortest * (int64_t{1} << random_.below(6)) +
           Duration{static_cast<int64_t>(random_.below(static_cast<uint64_t>(shortest.ns)))};
}

void Faults::fire(uint32_t kind, uint64_t data) {
    auto member = static_cast<uint32_t>(data);
    if (kind == client_back) {
        if (!clients_[data]->running()) clients_[data]->start();
        clients_[data]->pause(false);
        return;
    }
    if (over_) return;
    switch (kind) {
        case audit: cluster_.audit_perhaps(any_member(), 1), audit_later(); break;
        case go_on: cluster_.pause(member, false); break;
        case relieve: relieve_disk(member); break;
        default: UNREACHABLE();
    }
}

void Faults::split(const std::set<uint32_t>& side) {
    for (uint32_t a = 1; a <= cluster_.count(); ++a)
        for (uint32_t b = 1; b <= cluster_.count(); ++b)
            if (side.contains(a) != side.contains(b)) network_.cut(a, b, true);
}

void Faults::change_topology() {
    if ((network_.cut_count() > 0 || network_.has_slow_names()) && random_.chance(0.6)) {
        note("heal_links", 0);
        network_.heal_all();
        return;
    }
    uint32_t one = any_member(), two = any_member();
    switch (random_.below(9)) {
        case 8: {
            const bool is_failing = random_.chance(0.5);
            note(is_failing ? "name_fails" : "name_slow", one);
            network_.delay_lookups(one, random_.chance(0.3) ? milliseconds(1) : some_time(), is_failing);
            break;
        }
        case 0: note("isolate", one), split({one}); break;
        case 1: {
            std::set<uint32_t> side;
            for (uint32_t i = 1; i <= cluster_.count(); ++i)
                if (random_.chance(0.5)) side.insert(i);
            note("halves", 0), split(side);
            break;
        }
        case 2:
            if (one != two) note("cut_one_way", one), network_.cut(one, two, true);
            break;
        case 3:  // hears all others, and none of them hears it, or the other way round
            note(two > one ? "mute" : "deaf", one);
            for (uint32_t i = 1; i <= cluster_.count(); ++i)
                if (i != one) network_.cut(two > one ? one : i, two > one ? i : one, true);
            break;
        case 4:  // a bridge: all talk to `one` only
            note("bridge", one);
            for (uint32_t a = 1; a <= cluster_.count(); ++a)
                for (uint32_t b = 1; b <= cluster_.count(); ++b)
                    if (a != b && a != one && b != one && (a < one) != (b < one)) network_.cut(a, b, true);
            break;
        case 5: {
            auto client =
                100 + 1 + static_cast<uint32_t>(random_.below(std::max<size_t>(clients_.size(), 1)));
            note("cut_client", one);
            network_.cut(client, one, true);
            if (random_.chance(0.5)) network_.cut(one, client, true);
            break;
        }
        case 6: {  // and the member that was alone is back: leadership may return to it
            const uint32_t leader = cluster_.truth().leader();
            if (leader == 0) break;
            note("isolate_leader", leader);
            network_.heal_all();
            split({leader});
            break;
        }
        default: note("reset", one), network_.reset_between(one, two);
    }
}

void Faults::bring_down(uint32_t member) {
    if (random_.chance(knobs_.power_share)) {
        note("power_cut", member);
        cluster_.cut_power(member, CrashPolicy::draw(random_));
    } else {
        note("kill", member);
        cluster_.kill(member);
    }
    if (random_.chance(0.25)) spoil_store(member);
    if (random_.chance(0.1)) break_spare_segment(member);
    cluster_.start_in(member, random_.chance(0.3) ? milliseconds(5) : some_time());
}

void Faults::strike(uint32_t member) {
    if (cluster_.up(member)) bring_down(member);
}

void Faults::hit_process() {
    uint32_t member = any_member();
    switch (random_.below(10)) {
        case 8:
        case 9:
            note("kill_in_job", member);
            plant_kill(member);
            break;
        case 0: {
            note("pause", member);
            cluster_.pause(member, true);
            kernel_.schedule_in(some_time(), actor_, go_on, member);
            break;
        }
        case 1:
            note("stop", member);
            cluster_.stop(member);
            break;
        case 2:
            note("power_bomb", member);
            plant_bomb(member);
            break;
        case 3:
            if (!random_.chance(0.3)) return bring_down(member);
            note("power_cut_all", 0);
            for (uint32_t i : cluster_.machines()) {
                if (cluster_.life(i) == 0) continue;
                cluster_.cut_power(i, CrashPolicy::draw(random_));
                cluster_.start_in(i, Duration{static_cast<int64_t>(random_.below(2'000'000'000))});
            }
            break;
        case 4: {  // a double crash: dies again while it recovers
            bring_down(member);
            plant_bomb(member);
            break;
        }
        default: bring_down(member);
    }
}

void Faults::hit_time() {
    uint32_t member = any_member();
    note("wall_jump", member);
    reached_.hit(Reach::wall_jumped);
    int64_t hour = 3'600'000, jump = random_.chance(0.1) ? 365 * 24 * hour : hour;
    cluster_.clock(member).set_wall(
        kernel_.now(), random_.chance(0.3)
                           ? 0
                           : static_cast<int64_t>(random_.below(static_cast<uint64_t>(2 * jump))) - jump);
}

void Faults::damage_disk() {
    uint32_t member = 0;
    std::string what = damage_.strike(member);
    if (!what.empty()) note(what, member);
}

void Faults::hit_client() {
    uint64_t place = random_.below(clients_.size());
    if (!clients_[place]->running()) return;
    if (random_.chance(0.4)) {  // comes back and continues as if nothing had happened
        note("client_pause", 0);
        clients_[place]->pause(true);
    } else {
        note("client_kill", 0);
        clients_[place]->kill();
    }
    kernel_.schedule_in(some_time(), actor_, client_back, place);
}

void Faults::make_whole(uint32_t member) {
    if (cluster_.lost(member)) return;
    if (history_ != nullptr) history_->disk_is_good(kernel_.now(), member);
    cluster_.storage(member).fault = nullptr;
    cluster_.reset_disk(member);
    cluster_.clock(member).set_rate(kernel_.now(), 1);
    cluster_.pause(member, false);
    if (cluster_.stopping(member)) cluster_.kill(member);
    if (!cluster_.reachable(member)) {  // its operator sees to that
        const ConfigTruth& configs = cluster_.truth().configs;
        const daemon::MemberInfos& infos = configs.at(configs.settled()).what.infos;
        if (auto me = infos.find(NodeId{member}); me != infos.end())
            cluster_.move_to(member, me->second.peer);
        cluster_.kill(member);
    }
    if (!cluster_.up(member)) cluster_.start(member);
}

void Faults::leave_broken(uint32_t member, const std::set<uint32_t>& core) {
    cluster_.storage(member).fault = nullptr;
    switch (random_.below(6)) {
        case 0: note("left_dead", member), cluster_.kill(member); break;
        case 1: note("left_isolated", member), split({member}); break;
        case 2:
            note("left_mute", member);
            for (uint32_t other : core) network_.cut(member, other, true);
            break;
        case 3:
            note("left_deaf", member);
            for (uint32_t other : core) network_.cut(other, member, true);
            break;
        case 4:
            cluster_.disk(member).hung_until = kernel_.now() + seconds(1'000'000);
            note("left_hung", member);
            break;
        default: note("left_paused", member), cluster_.pause(member, true);
    }
}

/// The configuration once its learners have been promoted, except those given: a leader may do that as soon
/// as they have caught up, in any order.
static Membership promoted(Membership of, const std::set<uint32_t>& but = {}) {
    for (auto* half : {&of.now, &of.next})
        for (Member& member : *half)
            if (member.promote && !but.contains(static_cast<uint32_t>(raw(member.id))))
                member.learner = member.promote = false;
    return of;
}

/// A change that an operator asked for before may need members that the core would lack. Its leader may wait
/// for a link, and then until the core has committed what is before it.
constexpr Duration kUnderWay = milliseconds(100), kCommitted = seconds(1);

/// Members that can decide, whatever configuration comes into force among them: a majority of each half of
/// the committed one, and of later ones in the log of one of them. `core`: these in any case.
std::set<uint32_t> Faults::draw_core(std::set<uint32_t> core) {
    const ConfigTruth& configs = cluster_.truth().configs;
    const bool first = core.empty();
    std::vector<uint32_t> order = cluster_.machines();
    for (size_t i = order.size(); i > 1; --i) std::swap(order[i - 1], order[random_.below(i)]);
    std::stable_partition(order.begin(), order.end(), [&](uint32_t i) { return !cluster_.hit(i); });
    auto has_majority = [&](const Membership& of) {
        return ConfigTruth::majority(
            of, [&](NodeId id) { return core.contains(static_cast<uint32_t>(raw(id))); });
    };
    // In the worst case all are promoted except those of the core.
    auto need = [&](const Membership& of) {
        const Membership all = promoted(of);
        for (uint32_t i : order)
            if ((!has_majority(of) || !has_majority(promoted(of, core))) &&
                ConfigTruth::votes(all, NodeId{i}))
                core.insert(i);
        is_majority_lost_ |= !has_majority(of) || !has_majority(promoted(of, core)) ||
                             std::ranges::any_of(core, [&](uint32_t i) { return cluster_.hit(i); });
    };
    const ConfigEntry& settled = configs.at(configs.settled());
    need(settled.what.membership);
    if (first && random_.chance(0.3))
        for (uint32_t i : order)
            if (settled.what.infos.contains(NodeId{i}) && !cluster_.hit(i) && random_.chance(0.5))
                core.insert(i);
    for (size_t before = 0; before != core.size();) {
        before = core.size();
        for (uint32_t i : std::set<uint32_t>(core))
            for (auto ref : configs.stack(i))
                if (configs.at(ref).index > settled.index) need(configs.at(ref).what.membership);
        if (core.size() > before) reached_.hit(Reach::core_extended);
    }
    return core;
}

std::set<uint32_t> Faults::heal_core() {
    over_ = true;
    kernel_.run_until(kernel_.now() + microseconds(10));  // members that ended themselves are cleaned up
    NetModel good;
    good.user_timeout = network_.model.user_timeout;
    network_.calm(good);
    kernel_.run_until(kernel_.now() + kUnderWay);
    std::set<uint32_t> core = draw_core({});
    for (uint32_t i : core) make_whole(i);
    kernel_.run_until(kernel_.now() + kCommitted);
    core = draw_core(core);
    if (trace_.on) {
        std::string text = "healed core:";
        for (uint32_t i : core) text += " n" + std::to_string(i);
        trace_.line(kernel_.now(), "!", text);
    }
    for (uint32_t i : core) make_whole(i);
    for (auto& client : clients_) client->pause(false);
    for (uint32_t i : cluster_.machines())
        if (!core.contains(i)) leave_broken(i, core);
    if (core.size() < cluster_.machines().size()) reached_.hit(Reach::healed_with_minority_dead);
    return core;
}

void Faults::heal_all() {
    network_.heal_all();
    for (uint32_t i : cluster_.machines()) {
        cluster_.disk(i).hung_until = kernel_.now();
        if (cluster_.hit(i))
            cluster_.give_up(i);
        else
            make_whole(i);
    }
}

}  // namespace raftd::sim
