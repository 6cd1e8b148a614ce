#include "sim/actors/fault_injector.h"

#include <algorithm>
#include <cerrno>

#include "base/format.h"
#include "sim/actors/bit_rot.h"

namespace raftd::sim {
namespace {

/// The text of a fault in the history, where @ stands for the member. `scenario_line` is the equivalent
/// command in a Raft scenario. Crashes and pauses are absent because Cluster records them.
struct FaultDescription {
    std::string_view name;
    const char *text, *scenario_line;
    const char* disk_label = nullptr;  // for a disk fault: its label in the timeline
};
constexpr FaultDescription kFaultDescriptions[] = {
    {"heal_links", "All links are restored", "heal"},
    {"isolate", "@ is isolated from the other members", "isolate @"},
    {"isolate_leader", "Leader @ is isolated from the other members", "isolate @"},
    {"halves", "The network is partitioned into two groups", ""},
    {"cut_one_way", "One link from @ fails in one direction", ""},
    {"mute", "@ can receive messages but cannot send them", ""},
    {"deaf", "@ can send messages but cannot receive them", ""},
    {"bridge", "The network is partitioned, and only @ can reach both sides", ""},
    {"reset", "Connections of @ are reset", ""},
    {"disk_slow", "The disk of @ becomes slow", "", "is slow"},
    {"disk_tail", "The disk of @ has latency spikes", "", "has latency spikes"},
    {"disk_hung", "The disk of @ hangs", "", "hangs"},
    {"disk_full", "The disk of @ is full", "health @ ack=0", "is full"},
    {"sync_fails", "The next sync on @ will fail", ""},
    {"power_bomb", "@ will lose power during a disk operation", ""},
    {"kill_in_job", "@ will be killed in the middle of a background job", ""},
    {"name_slow", "DNS lookups for @ become slow", ""},
    {"name_fails", "DNS lookups for @ fail", ""},
    {"wall_jump", "The clock of @ jumps", ""},
    {"walls_jump", "The clocks of all members jump", ""},
    {"left_dead", "@ stays down", "gone @"},
    {"left_isolated", "@ stays isolated", "isolate @"},
    {"left_mute", "@ can no longer send messages", ""},
    {"left_deaf", "@ can no longer receive messages", ""},
    {"left_hung", "The disk of @ hangs indefinitely", "", "hangs indefinitely"},
};

std::string substitute_member(std::string text, uint32_t member) {
    if (const size_t at = text.find('@'); at != std::string::npos) text.replace(at, 1, Cluster::name_of(member));
    return text;
}

}  // namespace

FaultInjector::FaultInjector(SimContext& context, Cluster& cluster, std::vector<std::unique_ptr<SimClient>>& clients,
                             const Knobs& knobs)
    : SimActor(context),
      cluster_(cluster),
      clients_(clients),
      knobs_(knobs),
      random_(context.kernel.random.next()),
      corruption_(cluster, context.coverage, random_, knobs.churn || knobs.loses_kept_files) {}

void FaultInjector::start() {
    if (knobs_.time)
        for (uint32_t i = 1; i <= cluster_.count(); ++i) {
            double offset = static_cast<double>(random_.below(2001)) / 1000 - 1;
            cluster_.clock(i).set_rate(kernel_.now(), 1 + offset * knobs_.rate_spread);
        }

    if (knobs_.disk_room_bytes != 0)
        for (const uint32_t member : cluster_.machines())
            cluster_.storage(member).set_free_bytes(knobs_.disk_room_bytes + random_.below(knobs_.disk_room_bytes / 2));

    if (knobs_.strands_members)
        kernel_.schedule_in(seconds(2) + random_below(random_, seconds(3)), actor_, strand_member, random_member());
    schedule_recovery_check();
}

void FaultInjector::schedule_recovery_check() {
    kernel_.schedule_in(random_below(random_, knobs_.audit_every * 2) + Duration{1}, actor_, recovery_check, 0);
}

void FaultInjector::inject(Schedule::Event& event) {
    using Group = Schedule::Group;

    // The fault draws only from the event's seed, so that it stays the same when the shrinker removes other events.
    const Random saved_random = std::exchange(random_, Random(event.seed));
    event_ = &event;
    switch (event.group) {
        case Group::topology: inject_network_fault(); break;
        case Group::process: inject_process_fault(); break;
        case Group::disk: inject_disk_fault(); break;
        case Group::clock: inject_clock_fault(); break;
        case Group::client: inject_client_fault(); break;
        case Group::damage: inject_corruption(); break;
        default: UNREACHABLE();
    }

    event_ = nullptr;
    random_ = saved_random;
}

void FaultInjector::record(std::string_view name, uint32_t member) {
    ++counts_[std::string(name)];
    if (history_ != nullptr) add_to_history(name, member);
    const std::string text = member == 0 ? std::string(name) : fmt::format("{} n{}", name, member);
    if (event_ != nullptr) event_->description += (event_->description.empty() ? "" : ", ") + text;
    if (trace_.enabled) trace_.print(kernel_.now(), "!", text);
}

void FaultInjector::add_to_history(std::string_view name, uint32_t member) {
    const auto* description = std::ranges::find(kFaultDescriptions, name, &FaultDescription::name);
    if (description == std::end(kFaultDescriptions)) return;
    const bool is_disk_fault = description->disk_label != nullptr;
    if (is_disk_fault)
        history_->on_disk_fault(kernel_.now(), member, description->disk_label,
                                name == "disk_hung" || name == "left_hung" ? cluster_.disk(member).hung_until : kNever);
    history_->add({kernel_.now(), is_disk_fault ? History::Kind::fault : History::Kind::link_changed, member, 0,
                   substitute_member(description->text, member), "", "",
                   substitute_member(description->scenario_line, member)});
}

uint32_t FaultInjector::random_member() {
    const std::vector<uint32_t> machines = cluster_.machines();
    if (machines.empty()) return cluster_.count();  // corruption has stopped the last member
    return machines[random_.below(machines.size())];
}

/// Returns a duration between 0.5 and 16.5 election timeouts. Short durations are more likely.
Duration FaultInjector::random_duration() {
    Duration shortest = cluster_.election_timeout() / 2;
    return shortest * (int64_t{1} << random_.below(6)) +
           Duration{static_cast<int64_t>(random_.below(static_cast<uint64_t>(shortest.ns)))};
}

void FaultInjector::fire(uint32_t kind, uint64_t data) {
    auto member = static_cast<uint32_t>(data);
    if (kind == resume_client) {
        if (!clients_[data]->is_running()) clients_[data]->start();
        clients_[data]->set_paused(false);
        return;
    }

    if (is_stopped_) return;
    switch (kind) {
        case recovery_check:
            cluster_.maybe_check_recovery(random_member(), 1);
            schedule_recovery_check();
            break;
        case resume_member: cluster_.set_paused(member, false); break;
        case end_disk_fault: clear_disk_fault(member); break;
        case lose_disk:
            if (!corruption_.lose_disk(member)) break;
            record("disk_lost", member);
            on_disk_lost(member);
            break;
        case rot_source: rot_source_of_slow_member(doomed_files_[data]); break;
        case rot_all_copies:
            if (!counts_.contains("rot_all_copies") && corruption_.rot_all_copies(doomed_files_[data]))
                record("rot_all_copies", 0);
            break;
        case crash_member: crash_if_up(member); break;
        case strand_member: strand(member); break;
        default: UNREACHABLE();
    }
}

void FaultInjector::partition(const std::set<uint32_t>& side) {
    for (uint32_t a = 1; a <= cluster_.count(); ++a)
        for (uint32_t b = 1; b <= cluster_.count(); ++b)
            if (side.contains(a) != side.contains(b)) network_.block_link(a, b, true);
}

/// Also reconnects a previously isolated member, which may then regain leadership.
void FaultInjector::isolate_leader() {
    const uint32_t leader = cluster_.checker().leader();
    if (leader == 0) return;
    record("isolate_leader", leader);
    network_.heal_all();
    partition({leader});
}

/// Heals the network, or injects a random fault: blocked links, a reset of connections, or slow or failing name
/// lookups.
void FaultInjector::inject_network_fault() {
    if ((network_.blocked_link_count() > 0 || network_.has_slow_names()) && random_.chance(0.6)) {
        record("heal_links", 0);
        network_.heal_all();
        return;
    }

    uint32_t target = random_member(), other_member = random_member();
    switch (random_.below(9)) {
        case 8: {
            const bool is_failing = random_.chance(0.5);
            record(is_failing ? "name_fails" : "name_slow", target);
            network_.delay_lookups(target, random_.chance(0.3) ? milliseconds(1) : random_duration(), is_failing);
            break;
        }
        case 0:
            record("isolate", target);
            partition({target});
            break;

        case 1: {
            std::set<uint32_t> side;
            for (uint32_t i = 1; i <= cluster_.count(); ++i)
                if (random_.chance(0.5)) side.insert(i);
            record("halves", 0);
            partition(side);
            break;
        }
        case 2:
            if (target != other_member) {
                record("cut_one_way", target);
                network_.block_link(target, other_member, true);
            }
            break;

        case 3:  // block all outgoing or all incoming links of `target`
            record(other_member > target ? "mute" : "deaf", target);
            for (uint32_t i = 1; i <= cluster_.count(); ++i)
                if (i != target)
                    network_.block_link(other_member > target ? target : i, other_member > target ? i : target, true);
            break;
        case 4:  // split the others into two groups that can both reach `target`
            record("bridge", target);
            for (uint32_t a = 1; a <= cluster_.count(); ++a)
                for (uint32_t b = 1; b <= cluster_.count(); ++b)
                    if (a != target && b != target && (a < target) != (b < target)) network_.block_link(a, b, true);
            break;

        case 5: {  // client N runs on host 100 + N
            auto client = 100 + 1 + static_cast<uint32_t>(random_.below(std::max<size_t>(clients_.size(), 1)));
            record("cut_client", target);
            network_.block_link(client, target, true);
            if (random_.chance(0.5)) network_.block_link(target, client, true);
            break;
        }
        case 6: isolate_leader(); break;
        default: record("reset", target); network_.reset_between(target, other_member);
    }
}

void FaultInjector::crash(uint32_t member) {
    if (random_.chance(knobs_.power_loss_share)) {
        record("power_cut", member);
        cluster_.cut_power(member, CrashPolicy::sample(random_));
    } else {
        record("kill", member);
        cluster_.kill(member);
    }

    if (random_.chance(0.25)) inject_store_fault(member);
    if (random_.chance(0.2)) break_redundant_sector(member);
    cluster_.start_in(member, random_.chance(0.3) ? milliseconds(5) : random_duration());
}

void FaultInjector::crash_if_up(uint32_t member) {
    if (cluster_.is_up(member)) crash(member);
}

/// Crashes, pauses or stops a random member, now or at a later operation, or cuts the power of all members.
void FaultInjector::inject_process_fault() {
    uint32_t member = random_member();
    switch (random_.below(10)) {
        case 8:
        case 9:
            record("kill_in_job", member);
            arm_kill(member);
            break;

        case 0:
            record("pause", member);
            cluster_.set_paused(member, true);
            kernel_.schedule_in(random_duration(), actor_, resume_member, member);
            break;
        case 1:
            record("stop", member);
            cluster_.stop(member);
            break;
        case 2:
            record("power_bomb", member);
            arm_power_loss(member);
            break;

        case 3:
            if (!random_.chance(0.3)) return crash(member);
            record("power_cut_all", 0);
            for (uint32_t i : cluster_.machines()) {
                if (cluster_.start_count(i) == 0) continue;
                cluster_.cut_power(i, CrashPolicy::sample(random_));
                cluster_.start_in(i, random_below(random_, seconds(2)));
            }
            break;

        case 4:  // crash again during recovery
            crash(member);
            arm_power_loss(member);
            break;
        default: crash(member);
    }
}

void FaultInjector::inject_clock_fault() {
    const uint32_t member = random_member();
    coverage_.hit(CoveragePoint::wall_jumped);
    const int64_t hour = 3'600'000, jump = random_.chance(0.3) ? 365 * 24 * hour : hour;
    const int64_t offset_ms =
        random_.chance(0.3) ? 0 : static_cast<int64_t>(random_.below(static_cast<uint64_t>(2 * jump))) - jump;

    const bool moves_all = random_.chance(0.5);
    record(moves_all ? "walls_jump" : "wall_jump", moves_all ? 0 : member);
    for (uint32_t i = 1; i <= cluster_.count(); ++i)
        if (moves_all || i == member) cluster_.clock(i).set_wall_offset(kernel_.now(), offset_ms);
}

void FaultInjector::inject_corruption() {
    uint32_t member = 0;
    std::string name = corruption_.inject(member);
    if (!name.empty()) record(name, member);
}

void FaultInjector::on_source_replaced(uint32_t member, const snapshot::ArchiveInfo& source) {
    if (is_stopped_) return;

    const Duration soon = random_below(random_, milliseconds(30));
    if (random_.chance(0.005)) return kernel_.schedule_in(soon, actor_, lose_disk, member);
    if (!random_.chance(0.2)) return;
    doomed_files_.push_back(source);
    kernel_.schedule_in(soon, actor_, rot_source, doomed_files_.size() - 1);
}

/// No peer may have the source any longer when the member needs it, so the member must install a snapshot.
void FaultInjector::rot_source_of_slow_member(const snapshot::ArchiveInfo& source) {
    for (const uint32_t member : cluster_.machines()) {
        const bool is_slow = !cluster_.is_up(member) || cluster_.disk(member).archive_delay != Duration{};
        if (is_slow && corruption_.rot_source(member, source)) return record("rot_source", member);
    }
}

void FaultInjector::on_file_kept(const snapshot::ArchiveInfo& file) {
    if (is_stopped_ || counts_.contains("rot_all_copies")) return;
    doomed_files_.push_back(file);
    kernel_.schedule_in(random_below(random_, seconds(1)), actor_, rot_all_copies, doomed_files_.size() - 1);
}

void FaultInjector::on_readable_at_raised(uint32_t member) {
    if (is_stopped_ || !random_.chance(0.4)) return;
    kernel_.schedule_in(random_below(random_, milliseconds(20)), actor_, crash_member, member);
}

void FaultInjector::inject_client_fault() {
    uint64_t index = random_.below(clients_.size());
    if (!clients_[index]->is_running()) return;
    if (random_.chance(0.4)) {  // the client later resumes, unaware of the pause
        record("client_pause", 0);
        clients_[index]->set_paused(true);
    } else {
        record("client_kill", 0);
        clients_[index]->kill();
    }
    kernel_.schedule_in(random_duration(), actor_, resume_client, index);
}

void FaultInjector::heal_member(uint32_t member) {
    if (cluster_.is_retired(member)) return;
    if (history_ != nullptr) history_->on_disk_healed(kernel_.now(), member);
    cluster_.storage(member).fault_hook = nullptr;
    cluster_.reset_disk(member);
    cluster_.clock(member).set_rate(kernel_.now(), 1);
    cluster_.set_paused(member, false);

    if (cluster_.is_stopping(member)) cluster_.kill(member);
    if (!cluster_.is_reachable(member)) {  // an operator would correct the address
        const daemon::MemberInfos& infos = cluster_.checker().configs.committed_config().infos;
        if (auto self = infos.find(NodeId{member}); self != infos.end())
            cluster_.set_peer_address(member, self->second.peer);
        cluster_.kill(member);
    }

    if (!cluster_.is_up(member)) cluster_.start(member);
}

void FaultInjector::leave_broken(uint32_t member, const std::set<uint32_t>& healed) {
    cluster_.storage(member).fault_hook = nullptr;
    switch (random_.below(6)) {
        case 0:
            record("left_dead", member);
            cluster_.kill(member);
            break;
        case 1:
            record("left_isolated", member);
            partition({member});
            break;
        case 2:
            record("left_mute", member);
            for (uint32_t other : healed) network_.block_link(member, other, true);
            break;
        case 3:
            record("left_deaf", member);
            for (uint32_t other : healed) network_.block_link(other, member, true);
            break;
        case 4:
            cluster_.disk(member).hung_until = kernel_.now() + seconds(1'000'000);
            record("left_hung", member);
            break;
        default: record("left_paused", member); cluster_.set_paused(member, true);
    }
}

/// Returns `config` with all pending promotions applied, other than those of the members in `except`. A
/// leader may promote learners in any order as soon as they catch up.
static Configuration with_promotions(Configuration config, const std::set<uint32_t>& except = {}) {
    for (auto* voter_set : {&config.current, &config.incoming})
        for (Member& member : *voter_set)
            if (member.promote && !except.contains(static_cast<uint32_t>(raw(member.id))))
                member.learner = member.promote = false;
    return config;
}

/// A membership change that was requested earlier may need members outside the healed majority.
/// heal_majority() therefore waits for requests in flight, and again for the healed majority to commit the
/// preceding entries.
constexpr Duration kInFlightWait = milliseconds(100), kCommitWait = seconds(1);

/// Extends `healed` to a quorum of every configuration that can become active among its members: the
/// committed configuration, and any later configuration in one of their logs.
std::set<uint32_t> FaultInjector::choose_majority(std::set<uint32_t> healed) {
    const ConfigChecker& configs = cluster_.checker().configs;
    const bool is_first_pass = healed.empty();

    // Consider the members in random order, but those with intact disks first.
    std::vector<uint32_t> order = cluster_.machines();
    for (size_t i = order.size(); i > 1; --i) std::swap(order[i - 1], order[random_.below(i)]);
    std::stable_partition(order.begin(), order.end(), [&](uint32_t i) { return !cluster_.is_corrupt_or_stale(i); });
    auto has_majority = [&](const Configuration& config) {
        return ConfigChecker::has_quorum(config,
                                         [&](NodeId id) { return healed.contains(static_cast<uint32_t>(raw(id))); });
    };

    // In the worst case, only the learners outside `healed` are promoted.
    auto add_quorum = [&](const Configuration& config) {
        const Configuration all = with_promotions(config);
        for (uint32_t i : order)
            if ((!has_majority(config) || !has_majority(with_promotions(config, healed))) &&
                ConfigChecker::is_voter(all, NodeId{i}))
                healed.insert(i);
        is_majority_lost_ |= !has_majority(config) || !has_majority(with_promotions(config, healed)) ||
                             std::ranges::any_of(healed, [&](uint32_t i) { return cluster_.is_corrupt_or_stale(i); });
    };

    const TrackedConfig& committed = configs.at(configs.committed());
    add_quorum(committed.config.membership);

    // Sometimes heal more members than a quorum needs.
    if (is_first_pass && random_.chance(0.3))
        for (uint32_t i : order)
            if (committed.config.infos.contains(NodeId{i}) && !cluster_.is_corrupt_or_stale(i) && random_.chance(0.5))
                healed.insert(i);

    // A member that is added may have further configurations in its log, so repeat until the set stops growing.
    for (size_t before = 0; before != healed.size();) {
        before = healed.size();
        for (uint32_t i : std::set<uint32_t>(healed))
            for (auto ref : configs.stack(i))
                if (configs.at(ref).index > committed.index) add_quorum(configs.at(ref).config.membership);
        if (healed.size() > before) coverage_.hit(CoveragePoint::core_extended);
    }
    return healed;
}

std::set<uint32_t> FaultInjector::heal_majority() {
    is_stopped_ = true;
    kernel_.run_until(kernel_.now() + microseconds(10));  // lets Cluster clean up members that just exited

    NetModel healthy;
    healthy.user_timeout = network_.model.user_timeout;
    network_.stop_faults(healthy);
    kernel_.run_until(kernel_.now() + kInFlightWait);

    std::set<uint32_t> healed = choose_majority({});
    for (uint32_t i : healed) heal_member(i);
    kernel_.run_until(kernel_.now() + kCommitWait);
    healed = choose_majority(healed);

    if (trace_.enabled) {
        std::string text = "healed core:";
        for (uint32_t i : healed) text += fmt::format(" n{}", i);
        trace_.print(kernel_.now(), "!", text);
    }

    for (uint32_t i : healed) heal_member(i);
    for (auto& client : clients_) client->set_paused(false);

    for (uint32_t i : cluster_.machines())
        if (!healed.contains(i)) leave_broken(i, healed);
    if (healed.size() < cluster_.machines().size()) coverage_.hit(CoveragePoint::healed_with_minority_dead);
    return healed;
}

void FaultInjector::heal_all() {
    network_.heal_all();
    for (uint32_t i : cluster_.machines()) {
        cluster_.disk(i).hung_until = kernel_.now();
        if (cluster_.is_corrupt_or_stale(i))
            cluster_.retire(i);
        else
            heal_member(i);
    }
}

// The faults that affect a member's disk or occur at one of its disk calls.

/// The state store is only a cache, so the member must be able to rebuild its state after any of these
/// faults.
void FaultInjector::inject_store_fault(uint32_t member) {
    coverage_.hit(CoveragePoint::store_spoiled);
    SimStoreDisk& store = cluster_.store(member);

    switch (random_.below(6)) {
        case 5:
            record("store_unreadable", member);
            store.make_unreadable();
            break;
        case 4:
            record("store_read_only", member);
            store.fail_at(1, true);
            break;
        case 0:
            record("store_deleted", member);
            store.delete_all();
            break;
        case 1:
            record("store_old", member);
            store.roll_back(1 + random_.below(8));
            break;

        case 2:
            record("store_rot", member);
            store.corrupt();
            break;

        default: {
            uint32_t other = random_member();
            if (other == member) break;
            record("store_foreign", member);
            store.copy_from(cluster_.store(other));
        }
    }
}

/// Cuts the power at one of the member's next disk calls.
void FaultInjector::arm_power_loss(uint32_t member) {
    SimStorage& storage = cluster_.storage(member);
    uint64_t at = storage.call_count() + 1 + random_.below(random_.chance(0.5) ? 12 : 200);
    storage.fault_hook = [at](uint64_t number, const DiskCall&) { return DiskFault{0, number >= at}; };
}

/// Kills the process at one of its next disk calls, most of which belong to background jobs. The most
/// dangerous moment is between a rename and the sync of its directory.
void FaultInjector::arm_kill(uint32_t member) {
    const bool is_at_sync = random_.chance(0.6);
    cluster_.storage(member).fault_hook = [is_at_sync, left = random_.below(is_at_sync ? 6 : 200)](
                                              uint64_t, const DiskCall& call) mutable {
        if (is_at_sync && (call.op != DiskOp::sync_dir || !call.path.ends_with("/snapshot"))) return DiskFault{};
        return DiskFault{.kill = left-- == 0};
    };
}

/// An unreadable sector that holds no data, or only a copy, must not prevent a start.
void FaultInjector::break_redundant_sector(uint32_t member) {
    if (cluster_.is_corrupt_or_stale(member)) return;
    if (const char* kind = make_redundant_sector_unreadable(cluster_.storage(member), Cluster::kDataDir, random_))
        record(kind, member);
}

/// Makes a random member's disk slow, hung, full or failing for a while.
void FaultInjector::inject_disk_fault() {
    uint32_t member = random_member();
    DiskModel& model = cluster_.disk(member);
    SimStorage& storage = cluster_.storage(member);
    if (random_.chance(0.2)) return fail_file_writes(member);

    switch (random_.below(5)) {
        case 0:
            record("disk_slow", member);
            model.sync_latency = milliseconds(static_cast<int64_t>(random_.between(1, 150)));
            break;
        case 1:
            model.hung_until = kernel_.now() + random_duration();
            record("disk_hung", member);
            coverage_.hit(CoveragePoint::disk_hung);
            return;

        case 2:
            record("disk_full", member);
            coverage_.hit(CoveragePoint::disk_full);
            storage.set_free_bytes(random_.below(96u << 10));
            break;

        case 3:
            record("sync_fails", member);
            cluster_.expect_sync_failure(member);
            storage.fault_hook = [op = random_.chance(0.5) ? DiskOp::sync : DiskOp::sync_dir, done = false](
                                     uint64_t, const DiskCall& call) mutable {
                if (done || call.op != op) return DiskFault{};
                done = true;
                return DiskFault{EIO};
            };
            break;

        default:
            record("disk_tail", member);
            model.tail_chance = 0.3;
            model.tail_max = milliseconds(static_cast<int64_t>(random_.between(10, 800)));
    }

    kernel_.schedule_in(random_duration(), actor_, end_disk_fault, member);
}

/// Fails writes to one kind of file, either once or until the fault ends. Removals still succeed, because a
/// file that cannot be removed would remain until the next start.
void FaultInjector::fail_file_writes(uint32_t member) {
    static constexpr std::string_view kFiles[] = {"/boots", "/wal/", "/state-", "/manifest-", "/snapshot/"};
    const std::string_view pattern = kFiles[random_.below(std::size(kFiles))];
    const bool once = random_.chance(0.5);

    SimStorage& storage = cluster_.storage(member);
    record("calls_fail", member);
    cluster_.expect_sync_failure(member);
    storage.set_free_bytes(1u << 30);  // the fault is active until this limit is reset

    storage.fault_hook = [=, this, &storage, life = cluster_.start_count(member), done = false](
                             uint64_t, const DiskCall& call) mutable {
        const bool writes =
            call.creates || call.op == DiskOp::write || call.op == DiskOp::fill || call.op == DiskOp::rename;
        // A member that cannot write during its startup exits, which is correct.
        const bool is_running = cluster_.start_count(member) == life && cluster_.is_serving(member);
        const bool matches = writes && call.path.find(pattern) != std::string_view::npos;
        const bool can_fail = is_running && storage.has_capacity_limit();
        if (done || !matches || !can_fail) return DiskFault{};
        done = once;
        return DiskFault{EIO};
    };

    kernel_.schedule_in(random_duration(), actor_, end_disk_fault, member);
}

/// Keeps the member down while the others clean, and leaves it room for only a few of their files, so that it must
/// adopt them. Then repeats with a random member.
void FaultInjector::strand(uint32_t member) {
    const Duration downtime = seconds(2) + random_below(random_, seconds(3));
    const Duration length = downtime + seconds(2) + random_below(random_, seconds(4));
    kernel_.schedule_in(length, actor_, strand_member, random_member());

    if (!cluster_.is_up(member)) return;
    record("stranded", member);
    cluster_.kill(member);
    const uint64_t reserve = knobs_.cluster.segment_bytes * knobs_.cluster.disk_free_reserve;
    cluster_.storage(member).set_free_bytes(reserve + random_.below(knobs_.cluster.state.archive.bytes * 2));
    cluster_.start_in(member, downtime);
    kernel_.schedule_in(length - milliseconds(100), actor_, end_disk_fault, member);
}

void FaultInjector::clear_disk_fault(uint32_t member) {
    if (history_ != nullptr) history_->on_disk_healed(kernel_.now(), member);
    // A hang is a separate fault with its own end.
    Instant hung = cluster_.disk(member).hung_until;
    cluster_.reset_disk(member);
    cluster_.disk(member).hung_until = hung;
}

}  // namespace raftd::sim
