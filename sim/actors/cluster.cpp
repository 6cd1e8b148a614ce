#include "sim/actors/cluster.h"

#include <cstdio>
#include <set>
#include <utility>

#include "backup/restore.h"
#include "base/format.h"
#include "io/lookups.h"
#include "sim/actors/backup.h"
#include "snapshot/incoming.h"
#include "wal/offline.h"
#include "wal/wal.h"

namespace raftd::sim {
namespace {

/// Returns the initial members of cluster `id`, numbered from `id_offset` + 1.
std::vector<snapshot::GenesisMember> make_members(const ClusterOptions& options, const ClusterId& id,
                                                  uint32_t id_offset) {
    std::vector<snapshot::GenesisMember> members;
    for (uint32_t i = 0; i < options.members; ++i) {
        const NodeId node{id_offset + i + 1};
        const std::string name = Cluster::name_of(id_offset + i + 1);
        members.push_back({node, name, name + ":7001", name + ":7002", snapshot::genesis_incarnation(id, node), false,
                           i < options.priorities.size() ? options.priorities[i] : uint8_t{0}});
    }
    return members;
}

snapshot::Genesis make_genesis(const ClusterOptions& options) {
    snapshot::Genesis genesis;
    genesis.cluster_id = {0x5eed, options.members};
    genesis.cluster_name = "simulated";
    genesis.feature_level = options.feature_level;
    genesis.members = make_members(options, genesis.cluster_id, 0);
    return genesis;
}

backup::RestorePlan make_restore_plan(const ClusterOptions& options, uint32_t source_members,
                                      const backup::BackupReader& backup) {
    backup::RestorePlan plan;
    plan.cluster_id = {0x4e57, options.members};
    plan.cluster_name = "restored";
    plan.members = make_members(options, plan.cluster_id, source_members);
    if (options.restore_lsn != Lsn{})
        plan.restore_point = backup::find_restore_point(backup, {.value = raw(options.restore_lsn)}).value();
    return plan;
}

/// Returns the genesis that restoring `backup` produces. The result is the same on every machine, so a
/// scratch disk is used.
snapshot::Genesis restored_genesis(const ClusterOptions& options, const std::string& backup, uint32_t source_members) {
    SimStorage storage;
    SimFiles files(storage);
    const backup::BackupReader reader = write_and_open_backup(files, "/save", backup);
    auto restored = backup::restore_data_dir(files, "/data", reader, make_restore_plan(options, source_members, reader),
                                             NodeId{source_members + 1});
    CHECK(restored.has_value());
    return restored->genesis;
}

constexpr uint64_t kRecordBytesMax = 64u << 10;  // no simulated client sends larger records

}  // namespace

void Trace::print(Instant at, std::string_view source, std::string_view text) {
    if (!enabled) return;
    std::puts(fmt::format("{:13.6f} {:<4} {}", static_cast<double>(at.ns) / 1e9, source, text).c_str());
}

/// A member's process. Until the node has started, the process handles the machine's events by buffering
/// them.
struct Cluster::Process : io::Handler {
    Machine machine;
    SimStoreFactory store;
    daemon::NodeOptions options;
    std::unique_ptr<daemon::Node> node;
    std::optional<Error> start_error;  // set if the node failed to start
    std::vector<io::Event> early_events;

    Process(Kernel& kernel, Member& member, SimNetwork& network, uint32_t number, uint64_t seed)
        : machine(kernel, member.storage, member.disk, member.clock, network, number, seed), store(member.store) {
        machine.set_handler(this);
    }
    void handle(io::Event& event) override { early_events.push_back(std::move(event)); }
    void end_turn(Instant) override {}
};

Cluster::Cluster(SimContext& context, const ClusterOptions& options, const snapshot::Genesis& genesis,
                 uint32_t source_members)
    : SimActor(context),
      options_(options),
      random_(context.kernel.random.next()),
      genesis_(genesis),
      source_members_(source_members),
      // The lag allowed for a new voter: half of in_flight_bytes_max may be in flight at its promotion, plus
      // the entries appended in the same turn. An entry has at least 96 bytes.
      checker_(context.kernel, source_members + options.members, snapshot::genesis_point(genesis_),
               daemon::genesis_config(genesis_), options.in_flight_bytes_max / 96, context.coverage) {
    members_.push_back(nullptr);
    if (options_.use_tls) issue_client_certificates();

    network_.observer = &checker_;
    if (history_ != nullptr) network_.observer = &recorder_.emplace(kernel_, *history_, checker_);
    checker_.on_promise = [this](uint32_t member, bool vote) {
        maybe_check_recovery(member, vote ? 0.3 : 0.0003);  // a promise must be durable before it is sent
    };

    if (trace_.enabled)
        checker_.on_frame = [this](uint32_t from, uint32_t to, const std::string& text) {
            auto name = [](uint32_t host) { return "ncg"[host / 100] + std::to_string(host % 100); };
            trace_.print(kernel_.now(), name(to), fmt::format("<- {} {}", name(from), text));
        };
}

/// Gives client hosts permission to read and append, and operator hosts all permissions.
void Cluster::issue_client_certificates() {
    constexpr uint32_t kFirst = 101, kOperators = 190, kEnd = 200;
    for (uint32_t host = kFirst; host < kEnd; ++host)
        network_.certificates[host] = {
            .cluster = genesis_.cluster_id,
            .permissions = host < kOperators ? Permissions{.read = true, .append = true} : Permissions::all(),
            .name = "host" + std::to_string(host)};
}

void Cluster::add_machine(const std::string& member_name, Incarnation incarnation) {
    members_.push_back(std::make_unique<Member>());
    Member& member = *members_.back();
    member.name = member_name;
    member.incarnation = incarnation;
    member.clean_delay = options_.clean_delay;
    member.peer = name_of(count()) + ":7001";

    checker_.log_time.add_clock(member.clock);
    reset_disk(count());
    if (options_.use_tls) network_.certificates[count()] = {.cluster = genesis_.cluster_id, .member = NodeId{count()}};
}

void Cluster::reset_disk(uint32_t member) {
    storage(member).set_capacity(options_.disk_bytes);
    disk(member) = DiskModel{};
    disk(member).read_bytes_per_second = options_.read_bytes_per_second;
    disk(member).write_bytes_per_second = options_.write_bytes_per_second;
}

void Cluster::set_clean_delay(uint32_t member, Duration delay) {
    members_[member]->clean_delay = delay;

    if (node(member) == nullptr) return;
    Process& process = *members_[member]->process;
    conf::NodeSettings settings = process.node->settings();
    settings.snapshot.clean_delay = delay;
    process.machine.run([&] { process.node->reload(settings); });
}

Cluster::~Cluster() { network_.observer = nullptr; }

std::vector<std::string> Cluster::committed_addresses() const {
    std::vector<std::string> addresses;
    for (const auto& [id, info] : checker_.configs.committed_config().infos) addresses.push_back(info.client);
    return addresses;
}

std::vector<std::string> Cluster::names() const {
    std::vector<std::string> names;
    for (uint32_t i = source_members_ + 1; i <= count(); ++i) names.push_back(name_of(i));
    return names;
}

wal::Options Cluster::wal_options(uint32_t member) const {
    return {.dir = std::string(kDataDir) + "/wal",
            .cluster_id = genesis_.cluster_id,
            .incarnation = members_[member]->incarnation,
            .base = member > source_members_ + options_.members ? snapshot::initial_log_base(genesis_)
                                                                : snapshot::genesis_point(genesis_),
            .first_segment_bytes = options_.first_segment_bytes.value_or(options_.segment_bytes),
            .segment_bytes = options_.segment_bytes,
            .disk_free_reserve = 0,
            .salt_seed = member};
}

uint32_t Cluster::add_member(const snapshot::Genesis& genesis, const std::string& member_name) {
    CHECK(snapshot::encode_genesis(genesis) == snapshot::encode_genesis(genesis_));
    const Incarnation incarnation{random_.next(), random_.next()};
    add_machine(member_name, incarnation);
    checker_.add_member();
    create_data_dir(count(), genesis, incarnation);
    trace(count(), "made for " + member_name);
    return count();
}

void Cluster::set_peer_address(uint32_t number, const std::string& peer) {
    members_[number]->peer = peer;
    members_[number]->readdressed = true;
    trace(number, "is to listen at " + peer);
}

bool Cluster::is_reachable(uint32_t number) const {
    const ConfigChecker& configs = checker_.configs;
    for (auto ref : {configs.committed(), configs.active(number)}) {
        const daemon::MemberInfos& infos = configs.at(ref).config.infos;
        auto self = infos.find(NodeId{number});
        if (self != infos.end() && self->second.peer != members_[number]->peer) return false;
    }
    return true;
}

std::vector<const Configuration*> Cluster::possible_configs() const {
    const ConfigChecker& configs = checker_.configs;
    std::set<ConfigChecker::Ref> refs{configs.committed()};
    for (uint32_t number : machines())
        for (auto ref : configs.stack(number))
            if (configs.at(ref).index > configs.at(configs.committed()).index) refs.insert(ref);
    std::vector<const Configuration*> result;
    for (auto ref : refs) result.push_back(&configs.at(ref).config.membership);
    return result;
}

std::vector<uint32_t> Cluster::machines() const {
    std::vector<uint32_t> numbers;
    for (uint32_t i = 1; i <= count(); ++i)
        if (!members_[i]->retired) numbers.push_back(i);
    return numbers;
}

void Cluster::trace(uint32_t number, std::string_view text) {
    if (trace_.enabled) trace_.print(kernel_.now(), name_of(number), text);
}

bool Cluster::is_paused(uint32_t member) const {
    return members_[member]->process != nullptr && members_[member]->process->machine.is_paused();
}

const daemon::Node* Cluster::node(uint32_t member) const {
    return members_[member]->process == nullptr ? nullptr : members_[member]->process->node.get();
}

uint64_t Cluster::count_due_snapshots(uint32_t member) const {
    const daemon::Node& running = *node(member);
    const auto& marks = running.state().archives().marks();
    const Index newest = running.snapshot() != nullptr ? running.snapshot()->at.index : marks.front().first - 1;
    return static_cast<uint64_t>(
        std::ranges::count_if(marks, [&](const auto& mark) { return mark.first > newest + 1; }));
}

uint64_t Cluster::count_overdue_snapshots(uint32_t member) const {
    const uint64_t due = count_due_snapshots(member);
    const Index open_archive = node(member)->state().archives().marks().back().first;
    return due > kReplayedSnapshotsMax || open_archive <= members_[member]->skipped_snapshots_upto + 1 ? 0 : due;
}

bool Cluster::is_serving(uint32_t member) const {
    return is_up(member) && members_[member]->process->machine.after_turn != nullptr;
}

daemon::FaultInjector& Cluster::link_faults(uint32_t member) { return members_[member]->process->node->faults(); }

void Cluster::set_handler(uint32_t member, io::Handler* handler) {
    members_[member]->process->machine.set_handler(handler);
}

std::string Cluster::dump(uint32_t member) const {
    const daemon::Node* running = node(member);
    return running == nullptr ? name_of(member) + " is down\n" : running->dump();
}

void Cluster::start_in(uint32_t member, Duration wait) { kernel_.schedule_in(wait, actor_, start_member, member); }

void Cluster::start(uint32_t number) {
    Member& member = *members_[number];
    if (member.process != nullptr || member.retired) return;
    if (on_starting) on_starting(number);

    network_.set_host_up(number, true);
    ++restarts_;
    ++member.start_count;
    member.stopping = false;

    member.process = std::make_unique<Process>(kernel_, member, network_, number, random_.next());
    Process& process = *member.process;
    if (trace_.enabled) {
        process.machine.log().level_max = static_cast<int>(LogLevel::debug);
        process.machine.log().out = [this, number](std::string_view line) { trace(number, line); };
    }

    process.options = node_options(number);
    process.options.store_factory = &process.store;

    // The exit is handled in a separate event, because the process cannot be destroyed while its code is running. The
    // start count in the event tells whether the member has been restarted since.
    process.machine.on_exit = [this, number] {
        kernel_.schedule_in(microseconds(1), actor_, clean_up, uint64_t{number} | members_[number]->start_count << 16);
    };
    member.repaired = {};
    member.topic_searches = {};

    process.machine.run([&] { open_node(number, process); });
    if (process.start_error) on_process_exit(number);
}

daemon::NodeOptions Cluster::node_options(uint32_t number) const {
    const Member& member = *members_[number];
    daemon::NodeOptions options;
    options.settings.name = member.name;
    options.peer = name_of(number) + ":7001";
    options.client = client_address(number);

    if (member.readdressed) options.settings.listen_peer = member.peer;
    // Keep clients away: until its peers reject this member, it would serve the log of a different cluster.
    if (member.has_other_backup) options.settings.listen_client = name_of(number) + ":7999";
    if (options_.use_tls) options.settings.tls.dir = "tls";

    options.settings.data_dir = kDataDir;
    options.settings.raft.heartbeat_interval = options_.heartbeat;
    options.settings.raft.election_timeout = options_.election_timeout;
    options.settings.raft.batch_bytes_max = options_.batch_bytes_max;
    options.settings.raft.in_flight_bytes_max = options_.in_flight_bytes_max;
    options.settings.limits.append_queue_bytes_max = options_.append_queue_bytes_max;
    options.settings.log.segment_bytes = options_.segment_bytes;
    options.settings.log.buffer_bytes = options_.buffer_bytes;
    options.settings.snapshot.wal_keep_bytes = options_.wal_keep_bytes;
    options.settings.snapshot.transfer_keep_bytes = options_.transfer_keep_bytes;
    options.settings.snapshot.transfer_rate = options_.transfer_rate;
    options.settings.snapshot.clean_delay = member.clean_delay;
    options.settings.log.disk_free_min = options_.segment_bytes * options_.disk_free_min;
    options.settings.log.scrub_rate = options_.scrub_rate;
    options.settings.log.disk_free_reserve = options_.segment_bytes * options_.disk_free_reserve;

    options.wal_idle_time = options_.wal_idle_time;
    options.state_limits = options_.state;
    options.prefer_archives = options_.archives_first;
    options.rebuild_topic_rows = options_.rebuild_topic_rows;
    options.transfer_chunk_bytes = options_.transfer_part_bytes;
    options.turn_work_max = options_.turn_work_max;
    options.key_index = options_.key_index;

    options.simulated = true;
    options.black_box = false;  // the seed already reproduces the run
    options.version = "simulated";
    options.first_segment_bytes = options_.first_segment_bytes.value_or(options_.segment_bytes);
    return options;
}

/// Opens and starts the node, as raftd's main() does.
void Cluster::open_node(uint32_t number, Process& process) {
    auto opened = daemon::Node::open(process.machine.io(), process.options);
    if (!opened) {
        process.start_error = opened.error();
        return;
    }

    process.node = std::move(*opened);
    checker_.on_started(number, *process.node);
    update_peer_address(number, *process.node);
    if (members_[number]->corruption_expected) coverage_.hit(CoveragePoint::rot_survived);
    start_node(number, process);
}

/// Looks up the member's own name and returns true if startup can continue.
bool Cluster::can_listen(uint32_t number, Process& process) {
    const io::HostRecord record = network_.look_up(process.machine, name_of(number), number);
    const std::optional<std::string> delay_reason =
        io::reason_to_delay_listen({.name = name_of(number),
                                    .address = record.addresses.empty() ? "" : record.addresses.front(),
                                    .lookup_error = record.error,
                                    .is_own_address = true});
    if (delay_reason) trace(number, "waits to listen: " + *delay_reason);
    return !delay_reason;
}

/// Starts the opened node, or retries later if its name does not resolve, as raftd's main() does.
void Cluster::start_node(uint32_t number, Process& process) {
    if (members_[number]->stopping) throw ProcessExit(ProcessExit::fatal, ExitCode::ok, "stopped");

    if (process.machine.is_paused() || !can_listen(number, process))
        return kernel_.schedule_in(io::kListenRetryInterval, actor_, retry_listen,
                                   uint64_t{number} | members_[number]->start_count << 16);

    if (auto started = process.node->start(); !started) {
        process.start_error = started.error();
        process.node.reset();
        return;
    }

    // From now on, the node handles the events, and every turn is checked.
    process.machine.set_handler(process.node.get());
    Member& member = *members_[number];
    process.machine.after_turn = [this, number, &member, &process] {
        checker_.after_turn(number, *process.node);
        if (history_ != nullptr && history_->on_turn(kernel_.now(), number, process.node->core()))
            history_->set_committed_records(raw(checker_.committed_lsn_end()) - 1);
        count_recoveries(member, *process.node);
        if (checker_.topics) check_topic_searches(number, process.node->topic_search_counts());
        if (kernel_.event_count() % 16 == 0) check_resource_use(number, *process.node);
        if (member.stopping && process.node->is_stopped())
            throw ProcessExit(ProcessExit::fatal, ExitCode::ok, "stopped");
    };

    member.skipped_snapshots_upto =
        count_due_snapshots(number) > kReplayedSnapshotsMax ? process.node->state().applied() : Index{};
    if (history_ != nullptr) history_->on_started(kernel_.now(), number, process.node->core());
    trace(number, fmt::format("started, term {}, log to {}", process.node->core().term(), process.node->core().last()));

    // Pass on the events that arrived while the process waited to listen.
    if (process.early_events.empty()) return;
    for (io::Event& event : std::exchange(process.early_events, {}))
        process.machine.post(std::move(event), Inbox::kCompletions);
    process.machine.process_inbox();
}

/// Counts the corruption that the member has found or overcome in its last turn, and its adoptions.
void Cluster::count_recoveries(Member& member, const daemon::Node& node) {
    const daemon::Node::RepairCounts repaired = node.repair_counts();
    if (repaired.holes > member.repaired.holes) coverage_.hit(CoveragePoint::hole_repaired);
    if (repaired.files > member.repaired.files) coverage_.hit(CoveragePoint::file_repaired);
    coverage_.hit(CoveragePoint::files_adopted, repaired.adoptions - member.repaired.adoptions);
    coverage_.hit(member.had_holes ? CoveragePoint::installed_for_hole : CoveragePoint::installed_for_source,
                  repaired.snapshots_installed_in_place - member.repaired.snapshots_installed_in_place);
    member.repaired = repaired;
    member.had_holes = node.has_holes();
    coverage_.hit(CoveragePoint::hole_met, member.had_holes);
}

/// Unless its address is overridden, a member listens on the address in its active configuration.
void Cluster::update_peer_address(uint32_t number, const daemon::Node& node) {
    Member& member = *members_[number];
    const daemon::MemberInfos& infos = node.config_history().active().infos;
    auto self = infos.find(NodeId{number});
    if (!member.readdressed) member.peer = self != infos.end() ? self->second.peer : name_of(number) + ":7001";
}

void Cluster::destroy_process(uint32_t number, const std::string& cause) {
    if (history_ != nullptr) history_->on_stopped(kernel_.now(), number, cause);
    checker_.on_stopped(number);
    std::unique_ptr<Process> process = std::move(members_[number]->process);
    process->node.reset();
}

void Cluster::kill(uint32_t number) {
    if (!is_up(number)) return;
    trace(number, "killed");
    destroy_process(number, "is killed");
}

void Cluster::cut_power(uint32_t number, const CrashPolicy& policy) {
    // The host goes down first, so that the connections of the process end without a reset.
    network_.set_host_up(number, false);
    if (is_up(number)) destroy_process(number, "loses power");
    trace(number, "power cut");
    members_[number]->storage.fault_hook = nullptr;
    members_[number]->storage.crash(random_, policy);
    members_[number]->store.cut_power(random_);
}

void Cluster::stop(uint32_t number) {
    if (!is_up(number) || members_[number]->stopping) return;
    trace(number, "asked to stop");
    members_[number]->stopping = true;
    Machine& machine = members_[number]->process->machine;
    machine.post({machine.local_now(), io::Stop{}}, Inbox::kCompletions);
    machine.process_inbox();
}

void Cluster::set_paused(uint32_t number, bool paused) {
    if (!is_up(number)) return;
    trace(number, paused ? "paused" : "goes on");
    if (history_ != nullptr) history_->on_paused(kernel_.now(), number, paused);
    members_[number]->process->machine.set_paused(paused);
}

void Cluster::roll_back_disk(uint32_t number, const SimStorage& image) {
    cut_power(number, CrashPolicy::lose_all());
    Member& member = *members_[number];
    member.storage = image;
    member.store.delete_all();  // a newer store would reveal the rollback before any peer could
    member.stale = true;
    checker_.mark_stale(number);
    trace(number, "has an old image of its disk");
}

void Cluster::expect_divergence(uint32_t member) {
    checker_.mark_divergent(member);
    is_divergence_expected_ = true;
}

state::TopicTable& Cluster::corrupt_topics(uint32_t member) {
    expect_divergence(member);
    return const_cast<state::TopicTable&>(node(member)->state().topics());
}

void Cluster::retire(uint32_t number) {
    kill(number);
    members_[number]->retired = true;
}

namespace {

/// A full disk may prevent a start only if the log needs a new first segment after a snapshot.
bool is_start_refusal_expected(const SimStorage& storage, const Error& cause) {
    return storage.has_capacity_limit() && cause.reason == Reason::segment_create_failed;
}

/// Maps a startup error to an exit code, as raftd's main() does.
ExitCode exit_code_of(const Error& start_error) {
    switch (start_error.code) {
        case Errc::conflict: return ExitCode::directory_in_use;
        case Errc::too_new: return ExitCode::too_new;
        default: return ExitCode::damaged;
    }
}

}  // namespace

bool Cluster::is_exit_expected(const Member& member, const ProcessExit& status,
                               const std::optional<Error>& start_error) const {
    // An exit needs an injected fault that explains it. Otherwise a member that gives up without cause would go
    // unnoticed.
    if (status.code == ExitCode::ok) return true;
    if (status.code == ExitCode::sync_failed) return member.sync_failure_expected || member.corruption_expected;
    const bool may_lack_space = start_error && start_error->code == Errc::io && member.storage.has_capacity_limit();
    if (may_lack_space && is_start_refusal_expected(member.storage, *start_error)) return true;
    if (member.stale && status.code == ExitCode::directory_in_use) return true;
    return member.corruption_expected &&
           (status.code == ExitCode::damaged || status.code == ExitCode::directory_in_use ||
            status.code == ExitCode::too_new);
}

/// Counts an expected exit. A corrupt member is retired immediately. A stale member that its peers rejected
/// retries a limited number of times, as it would under a supervisor.
void Cluster::record_exit(uint32_t number, Member& member, ExitCode code) {
    constexpr uint32_t kRefusalsMax = 12;
    if (code == ExitCode::ok) return;
    if (code == ExitCode::sync_failed) return coverage_.hit(CoveragePoint::sync_failed);
    if (member.stale && code == ExitCode::directory_in_use) {
        coverage_.hit(CoveragePoint::put_back_refused);
        member.retired = ++member.rejected_starts >= kRefusalsMax;
    } else if (member.corruption_expected) {
        coverage_.hit(CoveragePoint::member_unstartable);
        member.retired = true;
    }
    if (member.retired) trace(number, "is lost");
}

/// Restarts the member and checks its disk soon after, while the killed process's last changes may be
/// unsynced.
void Cluster::on_killed_inside_job(uint32_t number) {
    coverage_.hit(CoveragePoint::killed_inside_job);
    members_[number]->storage.fault_hook = nullptr;
    kill(number);
    start_in(number, milliseconds(10));
    for (const Duration wait : {milliseconds(30), milliseconds(300)})
        kernel_.schedule_in(wait, actor_, recovery_check, number);
}

/// Handles a process that exited on its own or failed to start.
void Cluster::on_process_exit(uint32_t number) {
    Member& member = *members_[number];
    std::optional<Error> start_error = member.process->start_error;
    ProcessExit status = start_error ? ProcessExit(ProcessExit::fatal, exit_code_of(*start_error), start_error->message)
                                     : *member.process->machine.exit_status();

    // An injected kill also surfaces as a power loss, and only the disk knows the difference.
    if (status.kind == ProcessExit::power_loss && member.storage.revive_after_kill())
        return on_killed_inside_job(number);

    trace(number, std::string("ended: ") + status.what());
    member.last_exit_message = status.message;
    if (status.kind == ProcessExit::check_failed)
        throw Violation(FailureKind::check_failed, name_of(number) + ": " + status.message);

    if (status.kind == ProcessExit::power_loss) {
        coverage_.hit(CoveragePoint::power_cut_inside_turn);
        cut_power(number, CrashPolicy::sample(random_));
    } else {
        destroy_process(number, status.code == ExitCode::ok ? "stops" : "exits: " + status.message);
        if (!is_exit_expected(member, status, start_error))
            fail_run("n{} exited unexpectedly with exit code {}: {}", number, static_cast<int>(status.code),
                     status.message);
        record_exit(number, member, status.code);
    }

    if (auto_restart && !member.retired) start_in(number, milliseconds(50) + random_below(random_, seconds(2)));
}

void Cluster::fire(uint32_t kind, uint64_t data) {
    auto number = static_cast<uint32_t>(data & 0xffff);
    if (kind == start_member) {
        if (auto_restart) start(number);
    } else if (kind == recovery_check) {
        check_recovery(number);
    } else if (members_[number]->start_count == data >> 16 && is_up(number)) {
        Process& process = *members_[number]->process;
        if (kind == retry_listen) process.machine.run([&] { start_node(number, process); });
        if (process.start_error || process.machine.exit_status()) on_process_exit(number);
    }
}

// Creation of a cluster, either empty or from the backup of another cluster.

Cluster::Cluster(SimContext& context, const ClusterOptions& options)
    : Cluster(context, options, make_genesis(options), 0) {
    for (const snapshot::GenesisMember& member : genesis_.members) {
        add_machine(member.name, member.incarnation);
        create_data_dir(count(), genesis_, member.incarnation);
    }
}

Cluster::Cluster(SimContext& context, const ClusterOptions& options, const std::string& backup, uint32_t source_members,
                 const std::string& other_backup)
    : Cluster(context, options, restored_genesis(options, backup, source_members), source_members) {
    for (uint32_t i = 1; i <= source_members; ++i) {
        add_machine(name_of(i), {});
        members_.back()->retired = true;
    }

    for (const snapshot::GenesisMember& member : genesis_.members) {
        add_machine(member.name, member.incarnation);
        const bool uses_other_backup = !other_backup.empty() && member.id == genesis_.members.back().id;
        const snapshot::Genesis restored = restore_data_dir(count(), uses_other_backup ? other_backup : backup);
        CHECK_EQ(snapshot::genesis_hash(restored) == snapshot::genesis_hash(genesis_), !uses_other_backup);
        if (!uses_other_backup) continue;
        members_.back()->stale = members_.back()->has_other_backup = true;
        checker_.mark_stale(count());
        coverage_.hit(CoveragePoint::restored_otherwise);
    }
}

void Cluster::add_retention_checker() {
    state::State initial(options_.state, snapshot::genesis_point(genesis_), genesis_.feature_level,
                         daemon::genesis_config(genesis_), genesis_.retention);
    if (source_members_ != 0) {
        SimFiles files(storage(source_members_ + 1));
        const auto restored = backup::BackupReader::open_directory(files, std::string(kDataDir) + "/snapshot");
        initial = std::move(state::State::load(options_.state, restored.value().open_state().value()).value());
    }
    checker_.retention.emplace(*checker_.topics, std::move(initial), coverage_);
}

/// Creates a data directory, as `raftctl init` and `raftctl member add` do.
void Cluster::create_data_dir(uint32_t number, const snapshot::Genesis& genesis, Incarnation incarnation) {
    Member& member = *members_[number];
    SimFiles files(member.storage);
    snapshot::Identity identity{genesis.cluster_id, genesis.cluster_name, NodeId{number}, member.name, incarnation};
    CHECK(snapshot::create_data_dir(files, kDataDir, genesis, identity).has_value());
    CHECK(wal::create_first_segment(files, wal_options(number)).has_value());
    CHECK(!member.storage.has_unsynced());  // creation must sync everything it writes
}

/// Restores a data directory from `backup`, as `raftctl snapshot restore` does, and returns its genesis.
snapshot::Genesis Cluster::restore_data_dir(uint32_t number, const std::string& backup) {
    Member& member = *members_[number];
    SimFiles files(member.storage);
    snapshot::Genesis genesis;
    {
        const backup::BackupReader reader = write_and_open_backup(files, "/save", backup);
        auto restored = backup::restore_data_dir(files, kDataDir, reader,
                                                 make_restore_plan(options_, source_members_, reader), NodeId{number});
        CHECK(restored.has_value());
        genesis = restored->genesis;

        wal::Options log = wal_options(number);
        log.base = restored->snapshot.at;
        wal::OfflineWriter writer(files, log, {restored->snapshot.at.term, NodeId{}});
        CHECK(writer.finish().has_value());
    }

    CHECK_EQ(files.remove("/save").error, 0);
    CHECK_EQ(files.sync_dir("/").error, 0);
    CHECK(!member.storage.has_unsynced());
    return genesis;
}

// Checks of a single member: its resource use, and what it would recover after a power loss.

/// Checks that each buffer that grows with load exceeds its configured limit by at most one batch.
void Cluster::check_resource_use(uint32_t number, const daemon::Node& node) const {
    const daemon::Node::MemoryUsage usage = node.memory_usage();
    auto check_bound = [&](const char* resource, uint64_t bytes, uint64_t bound) {
        if (bytes > bound)
            fail_run("n{} uses {} bytes for {}, more than the limit of {}", number, bytes, resource, bound);
    };

    const uint64_t batch = options_.batch_bytes_max + kRecordBytesMax;
    check_bound("admitted appends", usage.admitted, options_.append_queue_bytes_max + batch);
    check_bound("the log buffer", usage.buffer, options_.buffer_bytes + usage.not_durable + usage.run_max + batch);
    check_bound("entries in flight", usage.in_flight, options_.in_flight_bytes_max + batch);

    if (has_sized_disks()) check_free_space(number, node);

    // A false alarm would stop compaction for an hour.
    if (node.has_divergent_member() && !is_divergence_expected_)
        fail_run("n{} reports that the members have diverged: {}", number, node.dump());
}

/// Requires that the reserve stays free. The documented size omits two things, which may use the reserve: the
/// old files of a member that fetches a snapshot while there is a plan, and the files that are trimmed during a round.
void Cluster::check_free_space(uint32_t number, const daemon::Node& node) const {
    Member& member = *members_[number];
    const uint64_t free = member.storage.free_bytes();
    const uint64_t reserve = options_.segment_bytes * options_.disk_free_reserve;
    if (free >= reserve) {
        member.may_use_reserve = false;
        return;
    }

    const bool has_plan = checker_.retention && checker_.retention->replayed().has_plan();
    if (has_plan && !member.may_use_reserve) {
        SimStorage image = member.storage;  // a call to the member's own disk could trigger a fault
        SimFiles files(image);
        const snapshot::SnapshotManifest* manifest = node.snapshot();
        const bool is_rewriting = manifest != nullptr && manifest->cleaning.started > manifest->cleaning.finished;
        member.may_use_reserve = is_rewriting || snapshot::is_installing(files, kDataDir);
    }
    if (!member.may_use_reserve) fail_run("n{} has only {} bytes free on a disk of the documented size", number, free);
}

/// A tail scans the log if the index lacks a row, so clients cannot detect that error.
void Cluster::check_topic_searches(uint32_t number, const daemon::TopicSearchCounts& counts) {
    if (counts.misses != 0) fail_run("the topic index of n{} lacks a row", number);
    const daemon::TopicSearchCounts before = std::exchange(members_[number]->topic_searches, counts);
    coverage_.hit(CoveragePoint::topic_rows_in_memory, counts.in_memory - before.in_memory);
    coverage_.hit(CoveragePoint::topic_rows_in_archives, counts.in_archives - before.in_archives);
    coverage_.hit(CoveragePoint::topic_log_scanned, counts.scans - before.scans);
    coverage_.hit(CoveragePoint::topic_rows_for_pattern, counts.by_patterns - before.by_patterns);
    coverage_.hit(CoveragePoint::topic_ranges_joined, counts.later_runs - before.later_runs);
}

void Cluster::maybe_check_recovery(uint32_t number, double chance) {
    const auto names = static_cast<double>(members_[number]->storage.name_count());
    if (random_.chance(chance * 16 / (16 + names))) check_recovery(number);
}

/// Checks that the current snapshot is readable, and that its manifest correctly records whether it lacks
/// archives that its state needs (I5).
void Cluster::check_snapshot(uint32_t number, io::Files& files) const {
    auto reader = backup::BackupReader::open_directory(files, std::string(kDataDir) + "/snapshot");
    auto file = reader ? reader->open_state() : reader.error();
    auto state = file ? state::State::load(options_.state, *file) : file.error();
    if (!state) fail_run("cannot read the snapshot of n{}: {}", number, state.error().message);

    const snapshot::SnapshotManifest& manifest = reader->snapshot();
    if (manifest.cleaning.readable_at != Index{}) return;  // FileChecker knows the later state
    const bool lacks_archives = manifest.log_start().index >= state->gapless_index();
    if (lacks_archives != manifest.is_pruned)
        fail_run("I5: {} of n{} has is_pruned={}, but its archives begin at entry {} and its state needs entry {}",
                 manifest.name(), number, manifest.is_pruned, manifest.log_start().index + 1, state->gapless_index());
}

void Cluster::check_recovery(uint32_t number) {
    if (is_corrupt_or_stale(number)) return;  // such a member is checked when it starts

    // Recover a copy of the disk, so that the run is not affected. Losing everything that is not synced exposes a
    // promise that was sent before its sync.
    SimStorage image = members_[number]->storage;
    Random random(random_.next());
    image.crash(random, CrashPolicy::lose_all());
    checker_.atomic.check_groups(number, image, wal_options(number).dir);
    SimWorld world(image, random.next());

    world.machine().run([&] {
        wal::Options options = wal_options(number);
        io::Files& files = world.machine().files();
        auto dir = snapshot::inspect_data_dir(files, kDataDir);
        if (!dir) fail_run("n{} would not start after a power loss: {}", number, dir.error().message);

        options.base = dir->base;
        options.durable_end = dir->boots.durable_end;
        options.was_installing = snapshot::is_installing(files, dir->path);
        if (dir->current.snapshot) check_snapshot(number, files);

        auto recovered = wal::open(world.io(), options);
        if (!recovered && is_start_refusal_expected(image, recovered.error())) return;
        if (!recovered) fail_run("n{} would not start after a power loss: {}", number, recovered.error().message);
        if (recovered->stats.segments > 1) coverage_.hit(CoveragePoint::segment_rolled);
        checker_.check_promises(number, recovered->hard_state, recovered->last);
    });

    if (world.exit_status())
        throw Violation(FailureKind::check_failed,
                        fmt::format("recovery of n{} failed: {}", number, world.exit_status()->message));
}

}  // namespace raftd::sim
