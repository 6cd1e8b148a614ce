#include "sim/containers.h"

#include <algorithm>

#include "base/features.h"
#include "base/format.h"
#include "daemon/bootstrap/bootstrap.h"
#include "daemon/config_history.h"
#include "proto/serialize.h"
#include "raft/quorum.h"
#include "wal/wal.h"

namespace raftd::sim {
namespace {

constexpr const char *kMemberDir = "/member", *kDataDir = "/member/data";
constexpr uint32_t kNoHost = 0, kWriterHost = 100'000;
constexpr uint64_t kSmallSegmentBytes = 64u << 10;

conf::MemberSpec member_named(uint32_t number) {
    const std::string name = Cluster::name_of(number);
    return {.name = name, .peer = name + ":7001", .client = name + ":7002", .data = {}};
}

/// A volume, and the container that it is mounted in.
struct Container {
    struct Process {
        Machine machine;
        std::optional<daemon::Bootstrap> bootstrap{};
        std::unique_ptr<daemon::Node> node{};
    };
    uint32_t number = 0;  // determines the member's name
    uint32_t host = 0;    // changes when the container is recreated
    bool is_deleted = false;
    bool is_replaced = false;  // the member has exited because a recovery replaced its cluster
    SimStorage storage{};
    DiskModel disk{};
    ClockModel clock{};
    std::unique_ptr<Process> process{};
    std::optional<snapshot::Identity> identity{};  // set once the volume has run as a member
};

/// No run reaches this limit.
constexpr state::RetentionPolicy kInitialRetention{.records = 1'000'000'000};

/// What the members of one cluster have done so far.
struct ClusterRecord {
    std::map<NodeId, const Container*> volumes;
    std::map<Term, NodeId> leaders;
    std::map<Index, uint64_t> committed_chains;
    Lsn last_acknowledged{};
};

class Deployment final : public SimActor, public FrameObserver, public io::Handler {
public:
    Deployment(SimContext& context, const SimulationOptions& options, SimulationResult& result);
    ~Deployment() override { network_.observer = nullptr; }
    void run();
    std::string dump() const;

private:
    enum Kind : uint32_t { start, restart, inject_fault, lose_volume, remove, resume, heal_network, restart_writer };
    /// From `from` on, the name leads to `host`. Each dialer learns of that with its own delay.
    struct DnsRecord {
        uint32_t host;
        Instant from;
    };

    void fire(uint32_t kind, uint64_t data) override;
    /// Schedules an event of `kind` after a random delay below `delay_max`.
    void schedule(Duration delay_max, Kind kind, uint64_t data = 0) {
        kernel_.schedule_in(random_below(random_, delay_max), actor_, kind, data);
    }
    void note(const Container& container, std::string_view text) {
        trace_.print(kernel_.now(), fmt::format("n{}/{}", container.number, container.host), text);
    }
    uint32_t resolve(uint32_t dialer, const std::string& name) const;
    void publish(Container& container);
    Container& add_container(uint32_t number);
    void start_process(size_t index);
    void start_bootstrap(size_t index);
    void start_member(Container& container);
    void stop_process(Container& container, bool has_lost_power);
    void check_member(const Container& container);
    void on_sent(uint32_t from, uint32_t to, io::ConnClass kind, const proto::FrameHeader& header,
                 ByteView payload) override;
    void inject();
    void heal();
    void lose(uint32_t number);
    bool is_whole() const;
    bool wait_for(const std::function<bool()>& is_done);
    void check_recovery();
    void recover(Container& survivor);
    void check_replacement();
    void on_replaced(size_t index);

    // The writer, which appends one record at a time.
    void start_writer();
    void handle(io::Event& event) override { session_->handle(event); }
    void end_turn(Instant now) override;

    SimulationResult& result_;
    Random random_;
    const uint32_t initial_count_, total_count_;
    const bool loses_several_ = random_.chance(0.5);  // otherwise, only a whole cluster loses another volume
    const uint32_t protected_number_ = static_cast<uint32_t>(random_.below(initial_count_ + 1));  // never lost, or 0
    const Duration length_, fault_interval_ = milliseconds(200) + random_below(random_, seconds(5));
    const Duration dns_delay_max_ = random_.chance(0.5) ? microseconds(1) : random_below(random_, seconds(3));
    const bool uses_tls_ = random_.chance(0.3);  // with certificates from another CA
    Instant retention_corrected_at_{};  // Until then, the first of several initial members lacks kInitialRetention.
    bool is_healed_ = false, has_had_survivor_ = false;

    std::deque<Container> containers_;
    std::map<uint32_t, size_t> current_;  // for each member's number, the index of its newest container
    std::map<std::string, std::vector<DnsRecord>> dns_;
    uint32_t last_host_ = 0;
    std::set<uint32_t> lost_numbers_;
    std::map<ClusterId, ClusterRecord> clusters_;
    std::optional<ClusterId> replaced_cluster_;  // set by recover()

    SimStorage writer_storage_;
    DiskModel writer_disk_;
    ClockModel writer_clock_;
    std::unique_ptr<Machine> writer_;
    std::unique_ptr<client::Session> session_;
    Instant append_at_{};  // kNever while an append is pending
};

Deployment::Deployment(SimContext& context, const SimulationOptions& options, SimulationResult& result)
    : SimActor(context),
      result_(result),
      random_(kernel_.random.next()),
      initial_count_(options.members != 0 ? options.members
                                          : std::array{1u, 2u, 3u, 3u, 3u, 3u, 4u, 5u}[random_.below(8)]),
      total_count_(
          std::min(9u, initial_count_ + static_cast<uint32_t>(random_.below(std::min(initial_count_, 2u) + 1)))),
      length_(options.length.value_or(seconds(3) + random_below(random_, seconds(40)))) {
    if (random_.chance(0.4)) network_.model = Knobs::generate(options.seed, Profile::network, 3, length_).net;
    if (initial_count_ > 1 && options.seed % 4 == 0) retention_corrected_at_ = kernel_.now() + seconds(2);
    network_.name_server = [this](uint32_t dialer, const std::string& name) { return resolve(dialer, name); };
    network_.observer = this;
    network_.delay_lookups(kNoHost, milliseconds(5), true);
    result_.members = initial_count_;
    result_.knobs = fmt::format("initial={} total={} loses_several={} protected={} length={}ms", initial_count_,
                                total_count_, loses_several_, protected_number_, length_.ms());
}

void Deployment::run() {
    const Duration spread = random_.chance(0.5) ? milliseconds(100) : seconds(4);
    for (uint32_t number = 1; number <= total_count_; ++number) {
        add_container(number);
        schedule(spread, start, current_[number]);
    }

    start_writer();
    schedule(fault_interval_, inject_fault);
    kernel_.run_until(kernel_.now() + length_);

    heal();
    // If several volumes may be lost at once, the cluster may lose its majority, so only safety is checked.
    if (loses_several_) return kernel_.run_until(kernel_.now() + seconds(20));
    check_recovery();
    if (total_count_ > 1 && random_.chance(0.3)) check_replacement();
}

// --- containers

uint32_t Deployment::resolve(uint32_t dialer, const std::string& name) const {
    for (const Container& container : containers_)  // a container finds itself in /etc/hosts
        if (container.host == dialer && Cluster::name_of(container.number) == name) return dialer;

    const Duration delay = {dns_delay_max_.ns / 4 * (dialer % 5)};
    uint32_t host = kNoHost;
    if (const auto records = dns_.find(name); records != dns_.end())
        for (const DnsRecord& record : records->second)
            if (record.from + delay <= kernel_.now()) host = record.host;
    return host;
}

/// Moves a stopped container to a new host, and makes its name lead there.
void Deployment::publish(Container& container) {
    container.host = ++last_host_;
    const std::string name = Cluster::name_of(container.number);
    dns_[name].push_back({container.host, kernel_.now()});
    if (uses_tls_) network_.certificates[container.host] = {.cluster = {}, .hosts = {name}};
}

Container& Deployment::add_container(uint32_t number) {
    current_[number] = containers_.size();
    Container& container = containers_.emplace_back(Container{.number = number});
    CHECK_EQ(container.storage.make_dir(kMemberDir), 0);
    CHECK_EQ(container.storage.sync_dir("/"), 0);
    publish(container);
    return container;
}

/// Does what `raftctl run` does at its start, and again after the bootstrap.
void Deployment::start_process(size_t index) {
    Container& container = containers_[index];
    if (container.process != nullptr || container.is_deleted) return;

    ++result_.restarts;
    network_.set_host_up(container.host, true);
    container.process.reset(new Container::Process{
        {kernel_, container.storage, container.disk, container.clock, network_, container.host, random_.next()}});
    Machine& machine = container.process->machine;

    if (trace_.enabled) {
        machine.log().level_max = static_cast<int>(LogLevel::info);
        machine.log().out = [this, &container](std::string_view line) { note(container, line); };
    }
    machine.on_exit = [this, index] { schedule(microseconds(2), restart, index); };

    machine.run([&] {
        const Result<bool> is_blank = daemon::is_blank_volume(machine.files(), kMemberDir);
        if (!is_blank) fail_run("n{} cannot inspect its volume: {}", container.number, is_blank.error().message);
        if (*is_blank && container.identity) fail_run("n{} has lost its data directory", container.number);
        if (*is_blank)
            start_bootstrap(index);
        else
            start_member(container);
    });
}

/// Runs daemon::Bootstrap in the container `index`. The process exits once the bootstrap has succeeded.
void Deployment::start_bootstrap(size_t index) {
    Container& container = containers_[index];
    daemon::BootstrapOptions options;
    options.member_dir = kMemberDir;
    options.cluster_name = "simulated";
    options.self = member_named(container.number);
    for (uint32_t number = 1; number <= initial_count_; ++number)
        options.initial_members.push_back(member_named(number));
    options.first_segment_bytes = kSmallSegmentBytes;

    // In some runs, n1 starts with another initial retention. Bootstrap must wait until it restarts with the same one.
    const bool lacks_retention = container.number == 1 && kernel_.now() < retention_corrected_at_;
    if (!lacks_retention) options.retention = kInitialRetention;

    Machine& machine = container.process->machine;
    daemon::Bootstrap& bootstrap = container.process->bootstrap.emplace(machine.io(), std::move(options));
    if (auto started = bootstrap.start(); !started) fail_run("n{}: {}", container.number, started.error().message);
    machine.set_handler(&bootstrap);

    machine.after_turn = [this, &container, &bootstrap, lacks_retention,
                          calls = container.storage.call_count()]() mutable {
        if (lacks_retention && kernel_.now() >= retention_corrected_at_)
            throw ProcessExit(ProcessExit::fatal, ExitCode::ok, "restarted with the initial retention");

        // The stages last only a few rounds, so faults at random times would rarely hit them.
        const uint64_t now = container.storage.call_count();
        const bool has_used_disk = now != calls;
        calls = now;
        if (has_used_disk && random_.chance(0.15))
            schedule(random_.chance(0.5) ? milliseconds(300) : milliseconds(1), lose_volume,
                     random_.chance(0.5) ? container.number : random_.between(1, initial_count_));

        if (!bootstrap.result()) return;
        if (!*bootstrap.result()) fail_run("n{}: {}", container.number, bootstrap.result()->error().message);
        throw ProcessExit(ProcessExit::fatal, ExitCode::ok, "bootstrapped");
    };
}

/// Runs daemon::Node on the container's volume, and checks that this creates no second cluster and reuses no member ID.
void Deployment::start_member(Container& container) {
    const conf::MemberSpec self = member_named(container.number);
    daemon::NodeOptions options;
    options.settings.name = self.name;
    options.settings.data_dir = kDataDir;
    options.settings.log.segment_bytes = options.first_segment_bytes = kSmallSegmentBytes;
    options.settings.log.buffer_bytes = 4 * kSmallSegmentBytes;
    options.settings.log.scrub_rate = 0;
    options.settings.snapshot.wal_keep_bytes = 0;
    options.state_limits = ClusterOptions().state;
    options.peer = self.peer;
    options.client = self.client;
    options.accepts_joins = options.simulated = true;
    options.black_box = false;

    Machine& machine = container.process->machine;
    auto node = daemon::Node::open(machine.io(), options);

    // A member of a replaced cluster may refuse to start. One that has already stopped for that reason must refuse
    // forever, or the old cluster could come back.
    const bool is_old = container.identity && container.identity->cluster_id == replaced_cluster_;
    if (is_old && !node && node.error().code == Errc::conflict) return;  // `raftctl run` waits
    if (container.is_replaced) fail_run("n{} starts again although its cluster was replaced", container.number);
    const Result<void> started = node ? (*node)->start() : node.error();
    if (!started) fail_run("n{} does not start: {}", container.number, started.error().message);

    container.process->node = std::move(*node);
    machine.set_handler(container.process->node.get());
    machine.after_turn = [this, &container] { check_member(container); };

    const snapshot::Identity& identity =
        container.identity.emplace(snapshot::inspect_data_dir(machine.files(), options.settings.data_dir)->identity);
    if (!replaced_cluster_ && container.process->node->state().retention().policy() != kInitialRetention)
        fail_run("n{} starts without the initial retention", container.number);

    // Blank volumes must join the existing cluster, or there would be two logs. They cannot know of that cluster if
    // every initial member has lost its volume.
    const auto is_initial = [&](uint32_t number) { return number <= initial_count_; };
    const bool is_new = !clusters_.contains(identity.cluster_id);
    if (is_new && !clusters_.empty() && std::ranges::count_if(lost_numbers_, is_initial) < initial_count_)
        fail_run("n{} starts a second cluster although an initial member has its first volume", container.number);
    if (is_new && !lost_numbers_.empty()) coverage_.hit(CoveragePoint::formed_after_loss);

    // A member ID belongs to one volume. A second volume with that ID would lack the member's votes and entries.
    const auto [owner, is_first_start] = clusters_[identity.cluster_id].volumes.emplace(identity.id, &container);
    if (owner->second != &container) fail_run("two volumes have run as member {}", identity.id);
    if (is_first_start && raw(identity.id) > initial_count_)
        coverage_.hit(lost_numbers_.contains(container.number) ? CoveragePoint::volume_replaced
                                                               : CoveragePoint::later_member_joined);
}

/// Ends the container's process. A loss of power also takes its host off the network, and may lose unsynced writes.
void Deployment::stop_process(Container& container, bool has_lost_power) {
    if (has_lost_power) network_.set_host_up(container.host, false);
    container.process.reset();
    container.storage.fault_hook = nullptr;
    container.storage.revive_after_kill();
    if (has_lost_power || container.storage.is_down()) container.storage.crash(random_, CrashPolicy::sample(random_));
}

void Deployment::check_member(const Container& container) {
    const daemon::Node& node = *container.process->node;
    const raft::Core& core = node.core();
    ClusterRecord& cluster = clusters_.at(container.identity->cluster_id);
    if (core.role() == raft::Role::leader) {
        const auto [leader, is_new] = cluster.leaders.emplace(core.term(), container.identity->id);
        if (leader->second != container.identity->id) fail_run("term {} has two leaders", core.term());
        result_.elections += is_new;
    }

    const std::optional<LogPoint> point = node.log_at(core.commit());
    if (!point || point->index == Index{}) return;
    if (cluster.committed_chains.emplace(point->index, point->chain).first->second != point->chain)
        fail_run("n{} has committed a different entry {}", container.number, point->index);
    result_.committed = std::max(result_.committed, raw(point->index));
}

/// Checks that a volume reports only a stage that would survive a power loss.
void Deployment::on_sent(uint32_t from, uint32_t, io::ConnClass, const proto::FrameHeader& header, ByteView payload) {
    if (static_cast<proto::FrameType>(header.type) != proto::FrameType::join_response) return;
    pb::JoinResponse response;
    CHECK(proto::decode_payload(payload, response));
    if (response.stage() == pb::JoinResponse::STARTED) return;

    const SimStorage& storage = std::ranges::find(containers_, from, &Container::host)->storage;
    const std::vector<std::byte> stored = storage.durable_bytes(std::string(kMemberDir) + "/joining");
    if (!as_text(stored).starts_with(to_hex(proto::get_id(response.incarnation()))) ||
        !as_text(stored).ends_with(response.genesis()))
        fail_run("{} reports a stage that is not durable", response.name());
}

// --- faults

void Deployment::fire(uint32_t kind, uint64_t data) {
    Container& container = containers_[kind == lose_volume ? 0 : data];
    switch (static_cast<Kind>(kind)) {
        case start: return start_process(data);
        case restart: {
            if (container.process == nullptr || !container.process->machine.exit_status()) return;
            const ProcessExit status = *container.process->machine.exit_status();
            // A process may exit because its cluster was replaced, because of an injected crash, or on purpose. Any
            // other exit is a bug.
            if (status.kind == ProcessExit::fatal && status.code == ExitCode::directory_in_use &&
                container.identity->cluster_id == replaced_cluster_)
                return on_replaced(data);
            if (status.kind != ProcessExit::power_loss &&
                (status.kind != ProcessExit::fatal || status.code != ExitCode::ok))
                fail_run("n{} exited: {}", container.number, status.message);

            note(container, status.message);
            stop_process(container, false);
            return schedule(random_.chance(0.8) ? milliseconds(30) : seconds(3), start, data);
        }

        case inject_fault:
            if (is_healed_) return;
            inject();
            return schedule(fault_interval_ * 2, inject_fault);
        case lose_volume: return lose(static_cast<uint32_t>(data));
        case remove:
            stop_process(container, true);
            container.is_deleted = true;
            return;
        case resume:
            if (container.process != nullptr) container.process->machine.set_paused(false);
            return;
        case heal_network: return network_.heal_all();
        case restart_writer: return start_writer();
    }
}

/// Injects a random fault into a random container.
void Deployment::inject() {
    const size_t index = current_[static_cast<uint32_t>(random_.between(1, total_count_))];
    Container& container = containers_[index];
    const auto count = [&](const char* name) {
        ++result_.faults[name];
        note(container, name);
    };

    switch (random_.below(7)) {
        case 0:
            count("crash");
            stop_process(container, random_.chance(0.5));
            if (random_.chance(0.5)) publish(container);
            return schedule(seconds(5), start, index);

        case 1:
            count("crash_in_disk_call");
            container.storage.fault_hook = [at = container.storage.call_count() + random_.between(1, 60),
                                            is_kill = random_.chance(0.5)](uint64_t number, const DiskCall&) {
                return DiskFault{.cut_power = number >= at && !is_kill, .kill = number >= at && is_kill};
            };
            return;

        case 2:
            count("pause");
            if (container.process != nullptr) container.process->machine.set_paused(true);
            return schedule(seconds(8), resume, index);

        case 3:
            count("partition");
            for (const Container& other : containers_) {
                if (&other == &container) continue;
                if (random_.chance(0.7)) network_.block_link(container.host, other.host, true);
                if (random_.chance(0.7)) network_.block_link(other.host, container.host, true);
            }
            return schedule(seconds(10), heal_network);

        case 4:
            count("name_server_failure");
            network_.fail_name_server(container.host, random_below(random_, seconds(6)));
            return schedule(seconds(10), heal_network);

        default:
            lose(container.number);
            if (random_.chance(0.5)) lose(static_cast<uint32_t>(random_.between(1, total_count_)));
    }
}

/// Ends all faults, and removes the containers that have a successor.
void Deployment::heal() {
    is_healed_ = true;
    network_.stop_faults({});
    for (size_t index = 0; index < containers_.size(); ++index) {
        containers_[index].storage.fault_hook = nullptr;
        fire(current_[containers_[index].number] == index ? resume : remove, index);
    }
}

/// Replaces the container of a member with one that has no data, if the rules of this run allow that.
void Deployment::lose(uint32_t number) {
    if (is_healed_ || replaced_cluster_ || number == protected_number_) return;
    // A run that checks liveness must keep a majority, so it loses a volume only if the previous loss has been
    // repaired.
    const bool may_lose = loses_several_ || (initial_count_ >= 3 && (lost_numbers_.empty() || is_whole()));
    if (!may_lose) return;

    const size_t old_index = current_[number];
    Container& old = containers_[old_index];
    const bool survives = old.process != nullptr && random_.chance(0.25);
    const char* fault = survives ? "replaced_but_running" : "volume_lost";
    ++result_.faults[fault];
    note(old, fault);
    lost_numbers_.insert(number);
    has_had_survivor_ |= survives;

    if (survives)
        schedule(seconds(20), remove, old_index);
    else
        fire(remove, old_index);

    Container& fresh = add_container(number);
    if (!survives && old.identity && random_.chance(0.3)) {  // only the data directory is lost
        fresh.storage = old.storage;
        CHECK_EQ(fresh.storage.rename(kDataDir, fmt::format("/lost{}", old_index)), 0);
        fresh.storage.crash(random_, CrashPolicy::keep_all());
    }
    schedule(random_.chance(0.5) ? milliseconds(20) : seconds(3), start, current_[number]);
}

// --- progress

/// Returns true if only the newest containers exist, and all of them are running and know that they are the voters.
bool Deployment::is_whole() const {
    std::vector<NodeId> ids;
    for (const Container& container : containers_) {
        if (container.is_deleted) continue;
        if (container.process == nullptr || container.process->node == nullptr) return false;
        ids.push_back(container.identity->id);
    }

    std::ranges::sort(ids);
    return ids.size() == total_count_ && std::ranges::all_of(current_, [&](const auto& entry) {
               const daemon::ConfigHistory& history = containers_[entry.second].process->node->config_history();
               const daemon::ClusterConfig& config = history.active();
               return config.index == history.committed().index && config.infos.size() == ids.size() &&
                      !config.membership.is_joint() && raft::voters_of(config.membership) == ids;
           });
}

bool Deployment::wait_for(const std::function<bool()>& is_done) {
    for (const Instant end = kernel_.now() + seconds(60); !is_done() && kernel_.now() < end;)
        kernel_.run_until(kernel_.now() + milliseconds(100));
    return is_done();
}

/// Checks that all containers become voters of a single cluster, which acknowledges appends.
void Deployment::check_recovery() {
    const auto is_complete = [&] { return is_whole(); };
    // A blank container that survived its replacement may itself have replaced its successor. The successor's log then
    // tells the operator to delete the volume.
    if (!wait_for(is_complete) && has_had_survivor_)
        for (const auto& current : std::map(current_)) {
            const uint32_t number = current.first;
            const size_t index = current.second;
            const std::optional<snapshot::Identity>& identity = containers_[index].identity;

            // The replacement counts once it is committed, even if its container was deleted before it learned its ID.
            const auto knows_replacement = [&](const Container& other) {
                if (other.process == nullptr || other.process->node == nullptr) return false;
                const auto& members = other.process->node->config_history().committed().infos;
                return std::ranges::any_of(members, [&](const auto& member) {
                    return member.second.name == member_named(number).name && member.first > identity->id;
                });
            };

            if (!identity || !lost_numbers_.contains(number) || std::ranges::none_of(containers_, knows_replacement))
                continue;
            fire(remove, index);
            add_container(number);
            start_process(current_[number]);
            ++result_.faults["removed_volume_deleted"];
        }

    if (!wait_for(is_complete)) throw Violation(FailureKind::liveness, "the containers did not all become voters");
    const uint64_t acked = result_.acked;
    if (!wait_for([&] { return result_.acked > acked + 1; }))
        throw Violation(FailureKind::liveness, "the complete cluster acknowledges no append");
    if (clusters_.size() != 1) fail_run("the loss of single volumes has led to a second cluster");
}

// --- a recovery, after which the lost members return

/// Gives the survivor a new cluster of one. Unlike `raftctl recover`, does not copy the log, which the old members
/// never get to see; tests/simulated/crash_points/directories_test.cpp checks the copy.
void Deployment::recover(Container& survivor) {
    note(survivor, "recover");
    stop_process(survivor, true);

    const conf::MemberSpec self = member_named(survivor.number);
    const NodeId id = clusters_.at(survivor.identity->cluster_id).volumes.rbegin()->first + 1;
    replaced_cluster_ = survivor.identity->cluster_id;

    snapshot::Genesis genesis;
    genesis.cluster_id = {random_.next(), random_.next()};
    genesis.cluster_name = survivor.identity->cluster_name;
    genesis.feature_level = feature_level_max();
    genesis.members = {{id, self.name, self.peer, self.client, snapshot::genesis_incarnation(genesis.cluster_id, id)}};
    genesis.replaced_clusters = {*replaced_cluster_};

    SimFiles files(survivor.storage);
    CHECK_EQ(files.rename(kDataDir, std::string(kDataDir) + ".before-recovery").error, 0);
    CHECK_EQ(files.sync_dir(kMemberDir).error, 0);
    CHECK(snapshot::create_data_dir(files, kDataDir, genesis, id).has_value());

    const wal::Options log{.dir = std::string(kDataDir) + "/wal",
                           .cluster_id = genesis.cluster_id,
                           .incarnation = genesis.members[0].incarnation,
                           .base = snapshot::initial_log_base(genesis),
                           .first_segment_bytes = kSmallSegmentBytes};
    CHECK(wal::create_first_segment(files, log).has_value());

    survivor.identity = snapshot::inspect_data_dir(files, kDataDir).value().identity;
    clusters_[genesis.cluster_id];
}

/// Handles the exit of an old member, which must be durable even if the power fails at once.
void Deployment::on_replaced(size_t index) {
    Container& container = containers_[index];
    note(container, "replaced");
    coverage_.hit(CoveragePoint::old_member_stopped);
    container.is_replaced = true;
    stop_process(container, true);
    schedule(seconds(1), start, index);
}

/// Replaces the cluster by a recovery from one member. Checks that the old members stop, and that blank volumes can
/// take their places.
void Deployment::check_replacement() {
    // Recover a new cluster from one initial member, while the others cannot send to it. Only that direction is
    // blocked. Each delay below is a random time up to the given limit, so the starts and the healing happen in any
    // order.
    const size_t survivor = current_[static_cast<uint32_t>(random_.between(1, initial_count_))];
    for (const auto& [number, index] : current_) {
        if (index == survivor) continue;
        const bool keeps_running = random_.chance(0.3);  // behind a partition, possibly with a quorum
        if (!keeps_running) stop_process(containers_[index], true);
        network_.block_link(containers_[index].host, containers_[survivor].host, true);
        schedule(seconds(6), start, index);
    }

    recover(containers_[survivor]);
    schedule(seconds(2), start, survivor);
    schedule(seconds(6), heal_network);

    if (const auto number = static_cast<uint32_t>(random_.between(1, total_count_));
        current_[number] != survivor && random_.chance(0.5)) {
        fire(remove, current_[number]);
        add_container(number);  // a blank volume, which meets both clusters
        schedule(seconds(6), start, current_[number]);
    }

    // Faults resume while the two clusters meet, except that lose() takes no more volumes.
    is_healed_ = false;
    schedule(fault_interval_, inject_fault);
    kernel_.run_until(kernel_.now() + seconds(8));
    heal();

    // Every old member must stop for good, or clients could still write to the replaced cluster. It has done so once
    // its process runs without a node, because the node has refused to open. One without a process has yet to start
    // again.
    const auto is_old = [this](const Container& container) {
        return !container.is_deleted && container.identity && container.identity->cluster_id == replaced_cluster_;
    };
    const auto is_old_and_able = [&](const Container& container) {
        const bool is_waiting = container.process != nullptr && container.process->node == nullptr;
        return is_old(container) && !is_waiting;
    };

    if (!wait_for([&] { return std::ranges::none_of(containers_, is_old_and_able); }))
        fail_run("a member of the replaced cluster keeps running");

    const auto replace_old_volumes = [&] {
        // The loop runs over a copy, because add_container() changes `current_`.
        for (const auto& [number, index] : std::map(current_)) {
            if (!is_old(containers_[index])) continue;
            fire(remove, index);
            add_container(number);
            start_process(current_[number]);
        }
        return is_whole();
    };
    if (!wait_for(replace_old_volumes))
        throw Violation(FailureKind::liveness, "blank volumes did not complete the recovered cluster");
}

void Deployment::start_writer() {
    session_.reset();
    writer_.reset();
    writer_ = std::make_unique<Machine>(kernel_, writer_storage_, writer_disk_, writer_clock_, network_, kWriterHost,
                                        random_.next());

    client::SessionOptions options;
    for (uint32_t number = 1; number <= total_count_; ++number)
        options.endpoints.push_back(member_named(number).client);
    options.seed = random_.next();
    options.starts_at_random_endpoint = true;
    session_ = std::make_unique<client::Session>(writer_->io().network, writer_->io().clock, options);

    writer_->set_handler(this);
    writer_->io().clock.wake_at(append_at_ = writer_->local_now());
    schedule(seconds(10), restart_writer);  // a session stays with the first cluster that it reaches
}

// A cluster that lost an acknowledged record would issue its LSN again.
void Deployment::end_turn(Instant now) {
    if (now >= append_at_) {
        const ByteView record = as_bytes("record");
        CHECK_NE(session_->submit(client::EncodedBatch::encode({&record, 1})), 0u);
        append_at_ = kNever;
    }

    session_->end_turn(now);
    if (client::AppendReceipt receipt; session_->take_result(receipt)) {
        append_at_ = now + random_below(random_, milliseconds(200));
        if (receipt.outcome == Outcome::committed && receipt.first_lsn != Lsn{}) {
            const Lsn last =
                std::exchange(clusters_.at(*session_->pool().cluster()).last_acknowledged, receipt.first_lsn);
            if (receipt.first_lsn <= last) fail_run("LSN {} was acknowledged after LSN {}", receipt.first_lsn, last);
            ++result_.acked;
        }
    }

    writer_->io().clock.wake_at(append_at_);
}

std::string Deployment::dump() const {
    std::string text;
    for (const Container& container : containers_) {
        if (container.process == nullptr) continue;
        text += fmt::format("n{}/{}: ", container.number, container.host);
        if (container.process->node != nullptr) text += container.process->node->dump();
        if (container.process->bootstrap) text += container.process->bootstrap->waiting_reason().message + "\n";
    }
    return text;
}

}  // namespace

SimulationResult run_containers(const SimulationOptions& options) {
    SimulationResult result;
    SimContext context(options.seed);
    context.trace.enabled = options.trace;
    Deployment deployment(context, options, result);
    const Instant begin = context.kernel.now();

    try {
        deployment.run();
    } catch (const Violation& violation) {
        result.failure = violation.kind;
        result.message = violation.message;
        result.dumps = deployment.dump();
    }

    result.hash = context.kernel.hash();
    result.events = context.kernel.event_count();
    result.virtual_time = context.kernel.now() - begin;
    result.coverage = context.coverage;
    result.net = context.network.stats;
    return result;
}

}  // namespace raftd::sim
