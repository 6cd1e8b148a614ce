#include "sim/simulation.h"

#include <algorithm>

#include "base/alarm.h"
#include "base/format.h"
#include "sim/actors/atomic_reader.h"
#include "sim/actors/commit_flood.h"
#include "sim/actors/cursor_workers.h"
#include "sim/actors/greedy_client.h"
#include "sim/actors/key_workload.h"
#include "sim/actors/log_operator.h"
#include "sim/actors/membership_churn.h"
#include "sim/actors/pattern_reader.h"
#include "sim/actors/rule_operator.h"
#include "sim/actors/source_cluster.h"
#include "sim/containers.h"
#include "sim/gateways/workload.h"
#include "sim/monitors/erasure_waiter.h"
#include "sim/monitors/file_checker.h"
#include "sim/monitors/progress_checker.h"
#include "sim/monitors/run_checker.h"
#include "sim/world/files.h"

namespace raftd::sim {
namespace {

constexpr int64_t kRecoveryTimeouts = 20;               // election timeouts that a healed majority may take to recover
constexpr Duration kCatchUpPerEntry = milliseconds(8);  // time allowed per missing entry, of any size
constexpr Duration kFinalCleanDelay = milliseconds(100);
constexpr Duration kRestMin = seconds(10);  // exceeds every delay that follows from kFinalCleanDelay

[[noreturn]] void fail_liveness(const std::string& description) { throw Violation(FailureKind::liveness, description); }

/// L4: returns true if the leader's active configuration is committed and not joint, and no leadership
/// transfer is in progress.
bool is_config_stable(Cluster& cluster) {
    const InvariantChecker& checker = cluster.checker();
    const uint32_t leader = checker.leader();
    return leader != 0 && checker.configs.active(leader) == checker.configs.committed() &&
           !checker.configs.committed_config().membership.is_joint() &&
           cluster.node(leader)->core().accepts_proposals();
}

/// L8: returns a description of the member's overdue snapshots or unreferenced files, or an empty string if
/// there are none.
std::string pending_cleanup(Cluster& cluster, uint32_t member) {
    if (const uint64_t overdue = cluster.count_overdue_snapshots(member))
        return fmt::format("has {} overdue snapshots", overdue);

    SimStorage image = cluster.storage(member);
    SimFiles files(image);
    const std::string dir = std::string(Cluster::kDataDir) + "/snapshot";
    const auto current = snapshot::read_current(files, dir);
    if (!current) return current.error().message;
    const auto leftovers = snapshot::find_leftovers(files, dir, *current);
    if (!leftovers) return leftovers.error().message;
    return leftovers->empty() ? "" : "did not remove " + leftovers->front();
}

class Simulation {
public:
    explicit Simulation(const SimulationOptions& options)
        : knobs_(Knobs::generate(options.seed, options.profile, options.members, options.length)),
          profile_(options.profile),
          skipped_checks_(options.skipped_checks),
          schedule_(options.schedule ? *options.schedule : Schedule::generate(knobs_, options.seed)),
          context_(options.seed ^ schedule_.timing << 32) {
        schedule_.apply_to(knobs_);
        context_.trace.enabled = options.trace;
        if (options.history) context_.history = std::make_unique<History>();
        result.knobs = knobs_.text();
    }

    void run();
    void collect_result();
    SimulationResult result;

private:
    void set_up();
    void set_up_retention();
    void set_up_rules();
    void end_load();
    void call(const pb::Request& request, const std::string& description);
    void set_retention();
    void restore_from_source();
    void run_fault_phase();
    void run_slow_phase();
    void converge(const std::set<uint32_t>& healed, const char* description);
    bool have_converged(const std::set<uint32_t>& healed) const;
    std::set<uint32_t> members_in(const std::set<uint32_t>& healed) const;
    std::set<uint32_t> all_members() const;
    void check_reconfiguration(const std::set<uint32_t>& healed);
    void check_full_reads(const std::set<uint32_t>& healed);
    SimClient& add_idle_client(const std::set<uint32_t>& healed);
    void check_gateways(const std::set<uint32_t>& all);
    void check_keys(const std::set<uint32_t>& all);
    void check_stable_leader();
    void expect_append(const std::set<uint32_t>& members, const std::string& description);
    void check_reader_failover(const std::set<uint32_t>& all);
    void check_dns_outage(const std::set<uint32_t>& all);
    void check_disk_reserve(const std::set<uint32_t>& all);
    void wait_for_each(const std::set<uint32_t>& members, const std::function<std::string(uint32_t)>& find_problem,
                       Duration interval = seconds(1));
    void check_cleaning(const std::set<uint32_t>& all);
    void remove_obstacles();
    void check_paused_erasure(const std::set<uint32_t>& all);
    void trim_topics();
    void request_erasure(const std::set<uint32_t>& all);
    void check_limits(const std::set<uint32_t>& all);
    void check_erasure(const std::set<uint32_t>& all);
    void check_compaction(const std::set<uint32_t>& all);
    void check_rest(const std::set<uint32_t>& all);
    template <class Done>
    void wait_for(Duration timeout, const std::string& description, Done&& done);
    Duration recovery_timeout() const { return knobs_.cluster.election_timeout * kRecoveryTimeouts; }
    Duration catch_up_timeout() const {
        // The disks of the profile `slow` stay slow, and need up to 0.4 s for an entry and as long to preallocate.
        const Duration per_entry = profile_ == Profile::slow ? seconds(1) : kCatchUpPerEntry;
        return recovery_timeout() + per_entry * static_cast<int64_t>(cluster_->checker().committed());
    }
    const Configuration& committed_membership() const {
        return cluster_->checker().configs.committed_config().membership;
    }

    Knobs knobs_;
    Profile profile_;
    std::set<std::string> skipped_checks_;
    Schedule schedule_;
    bool has_full_checks_ = true;  // if false, the run omits the checks that concern keys least
    Instant started_at_{};         // when the schedule started
    Index restored_at_{};          // the last entry before the log of a restored cluster
    SimContext context_;
    Kernel& kernel_ = context_.kernel;
    Coverage& coverage_ = context_.coverage;
    std::unique_ptr<SourceCluster> source_;  // null unless the cluster is restored from a backup
    std::unique_ptr<Cluster> cluster_;
    std::unique_ptr<ClientOracle> oracle_;
    std::vector<std::unique_ptr<SimClient>> clients_;
    std::unique_ptr<FaultInjector> faults_;
    std::unique_ptr<MembershipChurn> churn_;
    std::unique_ptr<LogOperator> log_operator_;
    std::optional<TopicOperator> topic_operator_;
    std::optional<RuleOperator> rule_operator_;
    std::optional<FileChecker> file_checker_;
    std::optional<ErasureWaiter> erasure_waiter_;
    std::optional<PatternReader> pattern_reader_;
    std::optional<AtomicReader> atomic_reader_;
    std::optional<CursorWorkers> cursor_workers_;
    std::optional<GreedyClient> greedy_client_;
    std::optional<NameRivals> rivals_;
    std::optional<KeyWorkload> keys_;
    std::optional<RunChecker> run_checker_;
    std::unique_ptr<ProgressChecker> progress_;
    std::optional<GatewayWorkload> gateways_;
};

template <class Done>
void Simulation::wait_for(Duration timeout, const std::string& description, Done&& done) {
    Instant until = kernel_.now() + timeout;
    while (!done()) {
        if (kernel_.now() >= until) fail_liveness(description);
        kernel_.run_until(std::min(until, kernel_.now() + milliseconds(20)));
    }
}

/// Creates the cluster, the clients, the operators and the checkers that the knobs call for, and starts the members and
/// clients.
void Simulation::set_up() {
    has_full_checks_ = profile_ != Profile::keys || kernel_.random.chance(0.2);

    // A restore creates `cluster_` itself.
    if (knobs_.source_members != 0) restore_from_source();
    if (!cluster_) cluster_ = std::make_unique<Cluster>(context_, knobs_.cluster);
    context_.network.model = knobs_.net;

    // The numbers from 176 to 198 in this function are the simulated hosts on which the actors run.
    oracle_ = std::make_unique<ClientOracle>(cluster_->checker(), coverage_);

    // The topic operator creates the checker's model of the topics, which must then learn the restored entries.
    if (knobs_.load.topics != 0) topic_operator_.emplace(context_, *cluster_, 196, knobs_.load.topics);
    if (source_ && topic_operator_) source_->replay(*cluster_->checker().topics);
    if (source_) oracle_->add_restored_records(source_->records());

    for (uint32_t i = 1; i <= knobs_.clients; ++i) {
        ClientLoad load = knobs_.load;
        if (i <= knobs_.shared_names) load.producer = "shared";  // either the first two clients or none
        if (i > knobs_.shared_names && i <= knobs_.shared_names + knobs_.unique_names) {
            load.producer = "client-" + std::to_string(i);
            load.has_unique_name = true;
        }
        load.restarts_often = load.has_unique_name && knobs_.few_producers && i != 1;
        // The first client must make progress even if the cluster has no room for another producer.
        if (knobs_.few_producers && i == 1) {
            load.producer_chance = 0;
            load.producer.clear();
        }
        clients_.push_back(std::make_unique<SimClient>(context_, *oracle_, i, cluster_->names(), load));
    }

    faults_ = std::make_unique<FaultInjector>(context_, *cluster_, clients_, knobs_);

    // A slow disk makes one member archive and clean later than the others.
    cluster_->disk(cluster_->count()).archive_delay = knobs_.slow_cleaner;
    if (knobs_.slow_archives != Duration{}) cluster_->disk(1).archive_delay = knobs_.slow_archives;

    churn_ = std::make_unique<MembershipChurn>(context_, *cluster_, clients_, *faults_, knobs_);
    log_operator_ = std::make_unique<LogOperator>(context_, *cluster_, 198, source_ ? source_->first_lsn() : Lsn{1});
    log_operator_->sets_holds = knobs_.sets_holds;

    // The models must exist before any member starts, so that they see every entry. A run with gateways has no topic
    // operator that would have created the model of the topics.
    if (knobs_.gateways)
        cluster_->checker().topics.emplace(knobs_.cluster.state.topics.topics_max, cluster_->genesis_feature_level());
    if (cluster_->checker().topics) set_up_retention();
    if (knobs_.rules) set_up_rules();

    if (knobs_.load.atomic.share > 0 && profile_ != Profile::slow)  // a slow link has no room for another reader
        atomic_reader_.emplace(context_, *cluster_, *oracle_, 178, knobs_.load.topics != 0);
    if (knobs_.cursor_workers != 0) cursor_workers_.emplace(context_, *cluster_, 180, knobs_.cursor_workers);
    if (knobs_.greedy_bursts != 0)
        greedy_client_.emplace(context_, *cluster_, 176, knobs_.greedy_bursts, knobs_.length);
    progress_ = std::make_unique<ProgressChecker>(context_, *cluster_, clients_, knobs_.rate_spread);

    if (knobs_.gateways) {
        oracle_->foreign_prefix = kGatewayRecordPrefix;
        gateways_.emplace(context_, *cluster_, knobs_, skipped_checks_, keys_ ? &keys_->requests() : nullptr);
    } else if (knobs_.rivals) {
        oracle_->foreign_prefix = NameChecker::kRecordPrefix;
        rivals_.emplace(context_, *cluster_, knobs_.cluster, *knobs_.rivals);
    }

    for (uint32_t i = 1; i <= cluster_->count(); ++i)
        cluster_->start_in(i, random_below(kernel_.random, milliseconds(500)));
    if (knobs_.retention_bytes != 0) set_retention();
    for (auto& client : clients_) client->start();
    if (keys_) keys_->start();
}

/// Any run with topics needs the model, because the deletion of a topic makes the members clean their files.
void Simulation::set_up_retention() {
    cluster_->add_retention_checker();
    if (knobs_.keys) keys_.emplace(context_, *cluster_, *oracle_, knobs_);
    if (keys_) run_checker_.emplace(context_, *cluster_, keys_->requests().checker().history());
    oracle_->has_keyed_appends = keys_.has_value();
    if (source_) source_->replay(*cluster_->checker().retention);
    restored_at_ = cluster_->checker().retention->committed();
    file_checker_.emplace(context_, *cluster_, *oracle_);
    erasure_waiter_.emplace(context_, *cluster_, *file_checker_, 193);
    if (!knobs_.has_mixed_clean_delays) return;
    for (uint32_t i : cluster_->machines()) cluster_->set_clean_delay(i, knobs_.random_clean_delay(kernel_.random));
}

void Simulation::set_up_rules() {
    const state::State& initial = cluster_->checker().retention->replayed();
    coverage_.hit(CoveragePoint::kept_restored, initial.has_plan() && !initial.cleaning().plan()->rows.empty());

    log_operator_->fixed_policy = knobs_.fixed_policy;
    rule_operator_.emplace(context_, *cluster_, 194, knobs_.load.topics, knobs_.load.has_keys);
    rule_operator_->on_erasure = std::bind_front(&ErasureWaiter::start, &*erasure_waiter_);
    if (has_full_checks_) pattern_reader_.emplace(context_, *cluster_, *oracle_, 179, knobs_.load.expects_corruption);

    if (knobs_.crashes_with_later_files)
        file_checker_->on_readable_at_raised = std::bind_front(&FaultInjector::on_readable_at_raised, faults_.get());
    if (!knobs_.loses_kept_files) return;
    faults_->on_disk_lost = std::bind_front(&MembershipChurn::replace, churn_.get());
    if (knobs_.loses_all_copies)
        file_checker_->on_kept = [this](uint32_t, const snapshot::ArchiveInfo& file) { faults_->on_file_kept(file); };
    else
        file_checker_->on_replaced = std::bind_front(&FaultInjector::on_source_replaced, faults_.get());
}

/// Fails the run with `description` unless the retention request succeeds.
void Simulation::call(const pb::Request& request, const std::string& description) {
    ControlClient client(kernel_, context_.network, 197);
    client.restart(cluster_->committed_addresses());
    client.send(request);
    wait_for(recovery_timeout(), description, [&] {
        const std::optional<pb::Response> response = client.is_pending() ? std::nullopt : client.take_response();
        if (!response) return false;
        // A trim may drop a checkpoint at any time.
        const bool is_gone =
            request.has_delete_checkpoint() && static_cast<Errc>(response->error().code()) == Errc::not_found;
        if (response->has_error() && !is_gone) fail_liveness(description + ": " + response->error().message());
        return true;
    });
}

void Simulation::set_retention() {
    pb::Request request;
    request.mutable_change_retention()->set_bytes(knobs_.retention_bytes);
    log_operator_->allow_trims();
    call(request, "cannot set the retention policy");
}

/// Restores the cluster from the backup of a source cluster. The source's clients keep running and are not
/// told about the restore.
void Simulation::restore_from_source() {
    source_ = std::make_unique<SourceCluster>(context_, knobs_.cluster, knobs_.source_members, knobs_.cluster.members,
                                              knobs_.load.topics, knobs_.rules, knobs_.load.atomic);
    if (knobs_.rules) source_->keep_topics(!knobs_.has_restore_point, knobs_.load.has_keys);
    source_->set_policy(knobs_.has_restore_point);

    if (!source_->run_until_backup(knobs_.one_uses_other_backup))
        fail_liveness("the source cluster did not take a snapshot");
    source_->shut_down();

    if (knobs_.has_restore_point) knobs_.cluster.restore_lsn = source_->choose_restore_point();
    coverage_.hit(CoveragePoint::restored_to_point, knobs_.has_restore_point);
    cluster_ = std::make_unique<Cluster>(context_, knobs_.cluster, source_->backup(), source_->members(),
                                         source_->later_backup());
    source_->replay(cluster_->checker().atomic);
    coverage_.hit(CoveragePoint::restored);
}

/// Runs the events of the schedule, each at its time, while the clients apply their load.
void Simulation::run_fault_phase() {
    faults_->start();
    progress_->start(!knobs_.network && profile_ != Profile::slow);  // otherwise progress has no time bound
    if (profile_ == Profile::slow) return run_slow_phase();

    started_at_ = kernel_.now();
    for (Schedule::Event& event : schedule_.events) {
        event.description.clear();
        kernel_.run_until(started_at_ + event.at);
        switch (event.group) {
            case Schedule::Group::change: churn_->start_change(event); break;
            case Schedule::Group::retention: log_operator_->start_operation(event); break;
            case Schedule::Group::topic:
                if (topic_operator_) topic_operator_->start_operation(event);
                break;
            case Schedule::Group::rule:
                if (rule_operator_) rule_operator_->start_operation(event);
                break;
            case Schedule::Group::gateway:
                if (gateways_) gateways_->inject(event);
                break;
            case Schedule::Group::index:
                if (keys_) keys_->faults().inject(event);
                break;
            default: faults_->inject(event);
        }
    }

    kernel_.run_until(started_at_ + schedule_.end);
    log_operator_->check_trims();
    progress_->stop();

    // A run without any fault must also be free of needless elections and of lost responses.
    if (!schedule_.events.empty() || (profile_ != Profile::quiet && profile_ != Profile::speed)) return;
    if (cluster_->checker().elections() > 2) fail_liveness("more than two elections in a run without faults");
    if (oracle_->records_acked() == 0) fail_liveness("no append was acknowledged in a run without faults");
    if (coverage_[CoveragePoint::append_unknown] != 0)
        fail_run("an append has an unknown outcome in a run without faults");
}

/// Requires that the first leader stays, and that every append is committed although the clients offer too many.
void Simulation::run_slow_phase() {
    wait_for(recovery_timeout(), "no leader was elected", [&] { return cluster_->checker().committed() != 0; });
    const uint64_t elections = cluster_->checker().elections();
    kernel_.run_until(kernel_.now() + schedule_.end);
    for (auto& client : clients_) client->set_appending(false);
    // The bound only ends a run that hangs. A client that sees no progress reports an unknown outcome much sooner.
    wait_for(seconds(3600), "appends still have no outcome", [&] {
        return std::ranges::all_of(clients_, [](const auto& client) { return client->outstanding() == 0; });
    });
    progress_->stop();

    if (cluster_->checker().elections() != elections) fail_liveness("a slow link or disk caused an election");
    if (coverage_[CoveragePoint::append_unknown] + coverage_[CoveragePoint::append_refused_client] != 0)
        fail_liveness("a slow link or disk made an append fail");
}

/// Returns the machines in `healed` that are in the committed configuration. A membership change that was in
/// progress may have removed some of them.
std::set<uint32_t> Simulation::members_in(const std::set<uint32_t>& healed) const {
    std::set<uint32_t> members;
    for (uint32_t i : healed)
        if (ConfigChecker::is_member(committed_membership(), NodeId{i})) members.insert(i);
    return members;
}

std::set<uint32_t> Simulation::all_members() const {
    const std::vector<uint32_t> machines = cluster_->machines();
    return members_in({machines.begin(), machines.end()});
}

bool Simulation::have_converged(const std::set<uint32_t>& healed) const {
    const InvariantChecker& checker = cluster_->checker();
    for (uint32_t i : members_in(healed)) {
        const daemon::Node* node = cluster_->node(i);
        if (node == nullptr || raw(node->core().commit()) != checker.committed() ||
            node->core().last() != node->core().commit())
            return false;
    }
    return true;
}

/// Starts a client that generates no load and knows only the members in `healed`.
SimClient& Simulation::add_idle_client(const std::set<uint32_t>& healed) {
    ClientLoad load = knobs_.load;
    load.appends_per_second = load.reads_per_second = 0;
    load.follow = false;
    load.producer.clear();
    load.producer_chance = knobs_.few_producers ? 0 : load.producer_chance;

    std::vector<std::string> names, addresses;
    for (uint32_t i : healed) {
        names.push_back(cluster_->member_name(i));
        addresses.push_back(cluster_->client_address(i));
    }

    clients_.push_back(
        std::make_unique<SimClient>(context_, *oracle_, static_cast<uint32_t>(clients_.size()) + 1, names, load));
    clients_.back()->set_members(names, addresses);
    clients_.back()->start();
    return *clients_.back();
}

/// Fails the run unless a new client that knows `members` gets an append acknowledged in time.
void Simulation::expect_append(const std::set<uint32_t>& members, const std::string& description) {
    // A commit may need the member with the shortest log. Only runs with slow disk reads get extra time for that
    // member to catch up.
    const uint64_t committed = cluster_->checker().committed();
    uint64_t shortest = committed;
    for (uint32_t i : members)
        if (const daemon::Node* node = cluster_->node(i)) shortest = std::min(shortest, raw(node->core().last()));
    const uint64_t missing = knobs_.cluster.read_bytes_per_second != 0 ? committed - shortest : 0;
    const Duration timeout = recovery_timeout() + kCatchUpPerEntry * static_cast<int64_t>(missing);

    SimClient& client = add_idle_client(members);
    client.probe();
    wait_for(timeout, description + ": no new append was acknowledged", [&] {
        if (client.probes_acked() > 0) return true;
        client.probe();  // retries a probe that was refused or lost
        return false;
    });
}

/// L1 to L5: requires that a leader is elected, a new append is acknowledged, membership changes and
/// leadership transfers finish, and all healed members have the same log.
void Simulation::converge(const std::set<uint32_t>& healed, const char* description) {
    expect_append(healed, description);
    wait_for(recovery_timeout(),
             fmt::format("{}: a membership change or leadership transfer did not finish", description),
             [&] { return is_config_stable(*cluster_); });
    if (has_full_checks_) check_reconfiguration(healed);
    wait_for(catch_up_timeout(), fmt::format("{}: the members did not converge", description),
             [&] { return have_converged(healed); });
}

/// L5: requires that the membership can be changed and leadership can be transferred to another healed voter.
void Simulation::check_reconfiguration(const std::set<uint32_t>& healed) {
    // A leader does not hand over to a member that cannot complete its key index.
    if (keys_) keys_->faults().heal();

    // A new member must receive the whole log before it becomes a voter.
    const Duration bound = catch_up_timeout();
    auto done = [&](auto&& begin) {
        if (churn_->is_final_pending()) return false;
        if (churn_->is_final_done()) return true;
        begin();
        return false;
    };

    churn_->start_final_change(healed);
    wait_for(bound, "cannot change the membership", [&] { return done([&] { churn_->start_final_change(healed); }); });

    std::vector<uint32_t> others;
    for (uint32_t i : healed)
        if (ConfigChecker::is_voter(committed_membership(), NodeId{i}) && i != cluster_->checker().leader())
            others.push_back(i);
    if (others.empty()) return;
    const uint32_t to = others[kernel_.random.below(others.size())];
    churn_->start_final_transfer(to);
    wait_for(bound, fmt::format("cannot transfer leadership to n{}", to),
             [&] { return done([&] { churn_->start_final_transfer(to); }); });
}

/// L6: requires that a new reader can read the whole log from each healed member.
void Simulation::check_full_reads(const std::set<uint32_t>& healed) {
    for (uint32_t i : members_in(healed)) {
        // The client gets only this address, because a removed member with the same name may still be
        // running.
        SimClient& client = add_idle_client({i});
        auto wanted = static_cast<int64_t>(raw(cluster_->checker().committed_lsn_end()) - 1);  // a lower bound
        client.read_all(cluster_->member_name(i));
        wait_for(catch_up_timeout(), fmt::format("cannot read the log from n{}", i),
                 [&] { return client.full_read_end() >= 0; });
        if (client.full_read_end() < wanted)
            fail_run("n{} returned records up to LSN {}, expected at least {}", i, client.full_read_end(), wanted);

        if (!pattern_reader_) continue;
        pattern_reader_->read_all(i);
        wait_for(catch_up_timeout(), fmt::format("cannot read all topics from n{}", i),
                 [&] { return pattern_reader_->has_read_all(); });
    }
}

/// Requires that the clients of the gateways recover and survive maintenance. Then stops those clients, so that the
/// log no longer grows.
void Simulation::check_gateways(const std::set<uint32_t>& all) {
    gateways_->heal();
    gateways_->check_progress("after healing everything");
    gateways_->check_maintenance();
    gateways_->check_shutdown();
    wait_for(catch_up_timeout(), "the members did not converge after the gateways' clients had stopped",
             [&] { return have_converged(all); });
    result.faults = gateways_->counts();
    gateways_.reset();
}

/// Requires that every member completes its index, and that the leader then accepts key conditions and IDs.
void Simulation::check_keys(const std::set<uint32_t>& all) {
    if (knobs_.loses_all_copies) return;  // an unreadable part of the log stays a gap

    const Duration interval = milliseconds(50);
    wait_for_each(all, std::bind_front(&KeyWorkload::read_from, &*keys_), interval);
    const auto find_gap = [&](uint32_t i) -> std::string {
        const std::vector<state::LsnRange> gaps = cluster_->node(i)->key_index_report().gaps;
        return gaps.empty() ? "" : fmt::format("has not indexed the LSNs from {} on", gaps.front().begin);
    };
    wait_for_each(all, find_gap, interval);
    wait_for_each(
        {*all.begin()}, [&](uint32_t) { return keys_->probe(); }, interval);
    wait_for(recovery_timeout(), "the members did not converge after an append with a key condition",
             [&] { return have_converged(all); });
}

/// L7: requires that a voter with the highest priority becomes leader and, without faults, stays leader.
void Simulation::check_stable_leader() {
    const InvariantChecker& checker = cluster_->checker();
    auto priority = [&](uint32_t member) {
        for (const Member& listed : committed_membership().current)
            if (listed.id == NodeId{member}) return static_cast<int>(listed.priority);
        return -1;
    };
    auto outranks_leader = [&](const Member& listed) {
        return !listed.learner && listed.priority > priority(checker.leader()) &&
               !cluster_->is_retired(static_cast<uint32_t>(raw(listed.id)));
    };

    wait_for(recovery_timeout(), "leadership did not move to the member with the highest priority", [&] {
        return is_config_stable(*cluster_) && std::ranges::none_of(committed_membership().current, outranks_leader);
    });

    if (profile_ == Profile::keys) return;  // the other profiles cover the rest, which would double the cost

    // A quiet minute exposes members that keep disrupting a healthy leader, even if they never win.
    const uint64_t elections = checker.elections();
    const Term term = checker.term_max();
    if (context_.history) context_.history->stop_recording_messages();
    kernel_.run_until(kernel_.now() + seconds(60));
    if (checker.elections() != elections) fail_liveness("an election took place after all faults were healed");
    if (checker.term_max() != term) fail_liveness("the term increased after all faults were healed");
}

/// Fails the run unless `find_problem` eventually returns an empty string for each of `members`.
void Simulation::wait_for_each(const std::set<uint32_t>& members,
                               const std::function<std::string(uint32_t)>& find_problem, Duration interval) {
    for (uint32_t i : members) {
        const Instant until = kernel_.now() + seconds(150);
        for (std::string problem = find_problem(i); !problem.empty(); problem = find_problem(i)) {
            if (kernel_.now() >= until) fail_liveness(fmt::format("n{} {}", i, problem));
            kernel_.run_until(kernel_.now() + interval);
        }
    }
}

/// Requires that a healthy and idle cluster enforces its limits, frees its disks and comes to rest.
void Simulation::check_cleaning(const std::set<uint32_t>& all) {
    for (uint32_t i : all) cluster_->set_clean_delay(i, kFinalCleanDelay);
    if (kernel_.random.chance(0.3)) request_erasure(all);
    remove_obstacles();

    if (cluster_->checker().retention->is_paused()) {
        if (!knobs_.time) check_paused_erasure(all);  // the deadline is in log time
        pb::Request resume;
        resume.mutable_change_rule()->set_op(pb::RuleChange::RESUME);
        call(resume, "cannot resume the rules");
    }

    check_limits(all);
    check_erasure(all);
    if (knobs_.load.has_keys) check_compaction(all);

    erasure_waiter_->stop();
    check_rest(all);

    // K4: the rows of the tombstones that have expired since the last erasure stay until the next one.
    const auto is_removed = [&](Lsn lsn) { return oracle_->removed.contains(lsn); };
    const auto find_row = [&](uint32_t i) {
        return find_key_row(cluster_->storage(i), *cluster_->checker().retention, is_removed);
    };
    if (std::ranges::any_of(all, [&](uint32_t i) { return !find_row(i).empty(); })) {
        request_erasure(all);
        wait_for_each(all, find_row);
        check_rest(all);
    }
    check_full_reads(all);
}

/// Removes the holds and the checkpoints.
void Simulation::remove_obstacles() {
    const RetentionChecker& model = *cluster_->checker().retention;
    std::vector<pb::Request> requests;
    for (const auto& [name, cursor] : model.replayed().retention().cursors().of_log()) {
        if (!cursor.hold) continue;
        pb::CursorChange& change = *requests.emplace_back().mutable_change_cursor();
        change.set_op(pb::CursorChange::REMOVE);
        change.set_name(name);
    }
    for (const auto& [id, checkpoint] : model.replayed().retention().checkpoints().all())
        requests.emplace_back().mutable_delete_checkpoint()->set_id(id);
    for (const pb::Request& request : requests) call(request, "cannot execute " + request.ShortDebugString());
}

/// Requires that the records that have died since the restore leave the disks without a request, although the rules are
/// paused. Those that were dead in the backup may stay if an alarm says so.
void Simulation::check_paused_erasure(const std::set<uint32_t>& all) {
    const RetentionChecker& model = *cluster_->checker().retention;
    if (kernel_.random.chance(0.5)) trim_topics();
    const Index at = model.committed();
    const auto is_due = [&](Lsn lsn) { return model.is_erasable(lsn, at) && !model.is_dead(lsn, restored_at_); };
    wait_for_each(all, [&](uint32_t i) { return file_checker_->find_record(i, is_due); });

    const std::string alarm = fmt::format("alarm={} rules=paused", alarm_name(AlarmKind::retention_held));
    const auto has_alarm = [&](uint32_t i) { return cluster_->dump(i).find(alarm) != std::string::npos; };
    wait_for_each(all, [&](uint32_t i) {
        return std::ranges::any_of(all, has_alarm) ? std::string() : file_checker_->find_erasable(i, at);
    });
}

/// Trims a few of the oldest live records of each topic, usually within a batch.
void Simulation::trim_topics() {
    const RetentionChecker& model = *cluster_->checker().retention;
    for (const auto& [name, id] : model.topics().existing()) {
        const Position first = model.first_position(id, model.committed());
        pb::Request request;
        request.mutable_trim_topic()->set_topic(raw(id));
        request.mutable_trim_topic()->set_before(raw(first) + (model.topics().at(id).next_position() - first) / 16);
        call(request, "cannot trim topic " + name);
    }
}

/// Requires that an erasure becomes done, or names its true obstacles.
void Simulation::request_erasure(const std::set<uint32_t>& all) {
    erasure_waiter_->start({});
    wait_for_each(all, [&](uint32_t) { return erasure_waiter_->find_problem(all); });
}

/// Requires that old records expire, and that topics shrink to their size limits.
void Simulation::check_limits(const std::set<uint32_t>& all) {
    const RetentionChecker& model = *cluster_->checker().retention;
    wait_for_each(all, [&](uint32_t) -> std::string {
        // Nothing expires while the clocks disagree.
        if (const Lsn lsn = model.find_unexpired(RuleOperator::kShortAgeMaxMs); lsn != Lsn{} && !knobs_.time)
            return "has not expired " + model.describe(lsn);
        // The leader counts whole rows, and a row can span an archive and the batch that ends it.
        const std::string oversized =
            model.find_oversized(knobs_.cluster.state.archive.bytes + knobs_.cluster.batch_bytes_max);
        return oversized.empty() ? "" : "has not enforced a size limit: " + oversized;
    });
}

/// Requires that every member erases the dead records, either on request or because the delay has passed.
void Simulation::check_erasure(const std::set<uint32_t>& all) {
    if (kernel_.random.chance(0.7)) trim_topics();
    const Index at{cluster_->checker().committed()};
    if (knobs_.time || kernel_.random.chance(0.5)) request_erasure(all);
    wait_for_each(all, [&](uint32_t i) { return file_checker_->find_erasable(i, at); });
    coverage_.hit(CoveragePoint::erasure_checked, cluster_->checker().retention->is_erasable(Lsn{1}, at));
}

/// Requires that a purge removes the superseded records from every disk, and that tombstones expire.
void Simulation::check_compaction(const std::set<uint32_t>& all) {
    const RetentionChecker& model = *cluster_->checker().retention;
    // Tombstones expire only if the clocks agree and every member runs, because a tombstone waits for all members.
    const bool expires = !knobs_.time && all.size() == cluster_->checker().configs.committed_config().infos.size();
    std::set<Lsn> due;
    for (Lsn lsn{1}; lsn < cluster_->checker().committed_lsn_end(); ++lsn)
        if (model.is_overwritten(lsn, !knobs_.time) ||
            (expires && model.is_expiring(lsn, RuleOperator::kShortWaitMaxMs)))
            due.insert(lsn);

    if (due.empty()) return;
    request_erasure(all);
    const auto is_due = [&](Lsn lsn) { return due.contains(lsn); };
    wait_for_each(all, [&](uint32_t i) { return file_checker_->find_record(i, is_due); });
    oracle_->removed = std::move(due);
}

/// Requires that the log stops growing, that all members have then finished the last round, and that no waste and no
/// alarm remains. FileChecker has compared the members' results.
void Simulation::check_rest(const std::set<uint32_t>& all) {
    const InvariantChecker& checker = cluster_->checker();
    wait_for_each(all, [&](uint32_t i) -> std::string {
        if (kernel_.now() - checker.last_commit_at() < kRestMin)
            return fmt::format("is in an idle cluster that does not come to rest; the last entry is {}",
                               checker.committed());
        if (std::string unfinished = file_checker_->find_unfinished(i); !unfinished.empty()) return unfinished;

        const std::string dump = cluster_->dump(i);
        for (const AlarmKind kind : {AlarmKind::cleaning_blocked, AlarmKind::cleaning_diverged,
                                     AlarmKind::erasure_overdue, AlarmKind::snapshot, AlarmKind::archiving_behind,
                                     AlarmKind::corrupt, AlarmKind::reads_stalled, AlarmKind::indexing})
            if (dump.find(fmt::format("alarm={}", alarm_name(kind))) != std::string::npos)
                return fmt::format("still has the alarm {}", alarm_name(kind));
        return checker.retention->replayed().has_plan() ? file_checker_->find_excess(i) : "";
    });
}

/// Requires that a following reader leaves a member that is paused or cut off within three election timeouts. Among the
/// other faults, a long pause of a reader's member rarely coincides with a majority that ProgressChecker calls stable.
void Simulation::check_reader_failover(const std::set<uint32_t>& all) {
    Random random(kernel_.random.next());
    const uint32_t failing = *std::next(all.begin(), static_cast<ptrdiff_t>(random.below(all.size())));
    std::set<uint32_t> others = all;
    others.erase(failing);
    // The check needs a quorum without the failing member.
    const auto is_available = [&](NodeId id) { return others.contains(static_cast<uint32_t>(raw(id))); };
    if (!ConfigChecker::has_quorum(committed_membership(), is_available)) return;

    // The reader knows only that member at first, so its tail starts there.
    SimClient& reader = add_idle_client({failing});
    reader.follow_from(cluster_->checker().committed_lsn_end());
    const Duration timeout = knobs_.cluster.election_timeout;
    kernel_.run_until(kernel_.now() + timeout + random_below(random, timeout));

    const bool is_paused = random.chance(0.7);
    if (is_paused) cluster_->set_paused(failing, true);
    for (uint32_t i : others) {
        context_.network.block_link(failing, i, !is_paused);
        context_.network.block_link(i, failing, !is_paused);
    }

    const Instant deadline = kernel_.now() + timeout * 3;
    const std::string description = fmt::format("while n{} is {}", failing, is_paused ? "paused" : "cut off");
    expect_append(others, description);
    wait_for(std::max(deadline - kernel_.now(), timeout), description + ": a following reader has stalled", [&] {
        const auto position = reader.follow_position({});
        return position && position->next == cluster_->checker().committed_lsn_end();
    });

    cluster_->set_paused(failing, false);
    context_.network.heal_all();
    wait_for(recovery_timeout(), fmt::format("n{} did not catch up", failing), [&] { return have_converged(all); });
}

/// L9: a lasting outage of name lookups does not stop a majority, and all members recover from it without a
/// restart. Among the other faults, an outage rarely lasts long enough for ProgressChecker to detect a stall.
void Simulation::check_dns_outage(const std::set<uint32_t>& all) {
    Random random(kernel_.random.next());
    const Duration fails_after = random.chance(0.5) ? milliseconds(1) : recovery_timeout() * 2;
    if (random.chance(0.3)) {  // the members must reconnect to the last known addresses
        for (uint32_t i : all) context_.network.fail_name_server(i, fails_after);
        for (uint32_t i : all) context_.network.reset_between(i, i);
        expect_append(all, "while the members' name server fails");
    } else {  // restarted members know no addresses, and one of them cannot resolve its own name
        const uint32_t unresolved = *std::next(all.begin(), static_cast<ptrdiff_t>(random.below(all.size())));
        context_.network.delay_lookups(unresolved, fails_after, true);
        for (uint32_t i : all) {
            if (i != unresolved && random.chance(0.3)) continue;
            cluster_->kill(i);
            cluster_->start(i);
        }
        const auto is_available = [&](NodeId id) {
            return id != NodeId{unresolved} && all.contains(static_cast<uint32_t>(raw(id)));
        };
        if (ConfigChecker::has_quorum(committed_membership(), is_available))
            expect_append(all, fmt::format("while the name of n{} does not resolve", unresolved));
    }

    context_.network.heal_all();
    expect_append(all, "after lookups recovered");
    wait_for(recovery_timeout(), "after lookups recovered: the members did not converge",
             [&] { return have_converged(all); });
}

/// H19: requires that a trim works after commits of offsets have filled all disks, and that appends then resume.
void Simulation::check_disk_reserve(const std::set<uint32_t>& all) {
    pb::Request no_policy, trim;
    no_policy.mutable_change_retention()->set_bytes(0);
    call(no_policy, "cannot remove the retention policy");

    cluster_->allow_full_disks();
    const uint64_t segment_bytes = knobs_.cluster.segment_bytes;
    for (uint32_t i : all) {
        const uint64_t above_reserve = kernel_.random.below(2 * segment_bytes);
        cluster_->storage(i).set_free_bytes(segment_bytes * knobs_.cluster.disk_free_reserve + above_reserve);
    }

    commit_until_refused(kernel_, context_.network, *cluster_, 197);
    trim.mutable_trim()->set_before(raw(cluster_->checker().committed_lsn_end()));
    call(trim, "cannot trim after commits have filled the disks");

    // The log may have been too small, or held, for the trim to make room.
    for (uint32_t i : all) cluster_->storage(i).set_capacity(UINT64_MAX);
    expect_append(all, "after the disks were full");
}

/// Ends the faults and the load.
void Simulation::end_load() {
    churn_->stop();
    log_operator_->stop();
    topic_operator_.reset();
    rule_operator_.reset();
    if (erasure_waiter_) erasure_waiter_->stop();
    cursor_workers_.reset();
    greedy_client_.reset();
    if (rivals_) rivals_->stop();
    if (keys_) keys_->stop();
    for (auto& client : clients_) client->set_appending(false);
    cluster_->auto_restart = false;
    if (gateways_) gateways_->heal();
}

/// Runs the fault phase, heals first a majority and then all members, and checks the cluster after each step.
void Simulation::run() {
    set_up();
    run_fault_phase();
    end_load();

    // Heal only a majority, which must be enough for progress.
    std::set<uint32_t> healed = faults_->heal_majority();
    // Some combinations of faults can leave no intact majority. Such a run has checked only safety.
    const bool may_lose_majority = knobs_.loses_kept_files || (knobs_.churn && knobs_.corruption);
    if (may_lose_majority && faults_->is_majority_lost()) return coverage_.hit(CoveragePoint::majority_corrupt);

    converge(healed, "after healing a majority");
    if (rivals_) rivals_->check_log();
    if (profile_ == Profile::names) return;  // the other profiles cover the rest, which would double the cost

    if (gateways_) gateways_->check_progress("after healing a majority");
    if (gateways_) gateways_->check_outage();
    if (has_full_checks_) check_full_reads(healed);

    // An idempotent producer resends its appends to the new leader. Any other client waits until its timeout
    // for the member that may have received the append.
    auto have_outcomes = [&](bool all) {
        return std::ranges::all_of(clients_, [all](const auto& client) {
            return client->outstanding() == 0 || (!all && !client->is_idempotent());
        });
    };
    wait_for(recovery_timeout(), "idempotent appends still have no outcome", [&] { return have_outcomes(false); });
    wait_for(knobs_.load.timeout, "appends still have no outcome", [&] { return have_outcomes(true); });

    // Heal the other members, which must catch up.
    faults_->heal_all();
    if (keys_) keys_->faults().heal();
    converge(all_members(), "after healing all members");
    const std::set<uint32_t> all = all_members();  // converging changes the membership
    if (gateways_) check_gateways(all);
    if (keys_) check_keys(all);
    check_full_reads(all);
    atomic_reader_.reset();
    oracle_->check_complete(cluster_->checker().committed_lsn_end());

    check_stable_leader();
    for (const auto& client : clients_) client->check_caught_up();
    log_operator_->check_trims();
    if (source_ && !source_->has_no_new_acks())
        fail_run("the restored cluster acknowledged an append that was sent to the source cluster");

    const std::optional<RetentionChecker>& model = cluster_->checker().retention;
    const bool is_cleaning = knobs_.rules || (model && model->replayed().has_plan());
    if (is_cleaning && !has_full_checks_ && kernel_.random.chance(0.6)) return request_erasure(all);
    if (is_cleaning) check_cleaning(all);

    // The cluster is idle now, so all members must have the same state and archives, and must survive a power loss.
    for (uint32_t i : all) {
        const daemon::Node& node = *cluster_->node(i);
        if (node.state().applied() != node.core().commit()) fail_liveness("the replicated state is not up to date");
        cluster_->checker().check_state(i, node.state());
        if (const auto* snapshot = node.snapshot()) cluster_->checker().check_archives(i, snapshot->archives);
        wait_for_each({i}, std::bind_front(pending_cleanup, std::ref(*cluster_)));
        cluster_->check_recovery(i);
    }

    // These checks inject new faults, so they come last. They do not concern keys.
    if (profile_ == Profile::keys) return;
    if (knobs_.process) check_reader_failover(all);
    if (knobs_.topology) check_dns_outage(all);
    if (cluster_->has_sized_disks() && kernel_.random.chance(0.25)) check_disk_reserve(all);
}

/// Fills `result`, also after a failure. Its schedule has only the events that the run has reached.
void Simulation::collect_result() {
    const Duration elapsed = kernel_.now() - started_at_;
    result.schedule = schedule_;
    std::erase_if(result.schedule.events, [&](const Schedule::Event& event) { return event.at > elapsed; });
    // Leave a margin, because the same failure may occur slightly later with a different timing.
    result.schedule.end = std::min(schedule_.end, seconds(elapsed.ns / 1'000'000'000 + 2));

    result.members = knobs_.cluster.members;
    result.hash = kernel_.hash();
    result.events = kernel_.event_count();
    result.virtual_time = kernel_.now() - Instant{1'000'000'000};  // the kernel's clock starts at 1 s

    if (cluster_ != nullptr) {
        cluster_->checker().count_lost_terms();
        result.elections = cluster_->checker().elections();
        result.committed = cluster_->checker().committed();
        result.restarts = cluster_->restarts();
        if (result.failure != FailureKind::none)
            for (uint32_t i = 1; i <= cluster_->count(); ++i) result.dumps += cluster_->dump(i);
    }
    if (oracle_ != nullptr) result.acked = oracle_->records_acked();
    if (faults_ != nullptr) result.faults.insert(faults_->counts().begin(), faults_->counts().end());
    if (churn_ != nullptr) result.changes = churn_->stats();

    const NetStats& net = result.net = context_.network.stats;
    coverage_.hit(CoveragePoint::client_frame_doubled, net.appends_duplicated);
    coverage_.hit(CoveragePoint::lookup_failed, net.unresolved);
    coverage_.hit(CoveragePoint::frame_corrupted, net.corrupted);
    coverage_.hit(CoveragePoint::frame_stray, net.duplicated + net.reordered);
    coverage_.hit(CoveragePoint::connection_timed_out, net.timed_out);
    result.coverage = coverage_;

    if (context_.history == nullptr) return;
    if (result.failure != FailureKind::none)
        context_.history->add({kernel_.now(), History::Kind::run_failed, 0, 0, "The run failed: " + result.message});
    result.history = std::move(context_.history);
}

}  // namespace

SimulationResult run_simulation(const SimulationOptions& options) {
    if (options.profile == Profile::bootstrap) return run_containers(options);
    Simulation simulation(options);
    try {
        simulation.run();
    } catch (const Violation& violation) {
        simulation.result.failure = violation.kind;
        simulation.result.message = violation.message;
    } catch (const ProcessExit& status) {  // thrown by the simulator, outside any simulated process
        simulation.result.failure = FailureKind::check_failed;
        simulation.result.message = std::string("simulator: ") + status.what();
    }

    simulation.collect_result();
    return std::move(simulation.result);
}

}  // namespace raftd::sim
