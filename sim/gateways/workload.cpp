#include "sim/gateways/workload.h"

#include "proto/gateways.h"
#include "sim/actors/control_client.h"
#include "sim/actors/key_requests.h"
#include "sim/gateways/kafka_client.h"

namespace raftd::sim {
namespace {

/// Covers a lease period, a JoinGroup that waits for a paused coordinator, a rebalance that waits for a dead member,
/// and a few request timeouts.
constexpr Duration kGatewayProgressTimeout = seconds(60);
constexpr Duration kSessionTimeoutMax = seconds(10), kLastingFault = seconds(1'000'000);
constexpr uint32_t kTopicOperatorHost = 195;
constexpr char kKeptHttpTopic[] = "events", kRecreatedHttpTopic[] = "drafts";

}  // namespace

bool is_gateway_check(std::string_view name) { return parse_gateway_check(name).has_value(); }

class GatewayWorkload::Impl : public SimActor {
public:
    Impl(SimContext& context, Cluster& cluster, const Knobs& knobs, std::set<std::string> skipped, KeyRequests* keys);

    std::string inject(uint64_t seed);
    void heal();
    void check_progress(const std::string& situation);
    void check_outage();
    void check_maintenance();
    void check_shutdown();
    void fire(uint32_t kind, uint64_t data) override;

    std::map<std::string, uint64_t> counts;

private:
    enum Kind : uint32_t { unblock, stop_gateway, update_tokens };
    /// Waits until `describe_problem` returns an empty string or `timeout` has passed. Returns its last result.
    std::string wait_for(Duration timeout, const std::function<std::string()>& describe_problem);
    std::string record(std::string_view fault, uint32_t gateway = 0);
    uint32_t random_gateway();
    std::string inject_outage(uint32_t gateway, Duration duration);
    std::string inject_partition(uint32_t gateway, Duration duration);
    void block(uint32_t from, uint32_t to, Duration duration);
    void separate(uint32_t gateway, const std::vector<uint32_t>& hosts, Duration duration);
    std::vector<uint32_t> client_hosts() const;
    void delete_topics();
    void check_election();
    void check_rolling_restart();
    std::string replace_token(Duration duration);
    void send_token_changes();

    Cluster& cluster_;
    Random random_;
    GatewayFleet fleet_;
    GatewayChecker checker_;
    ClientContext shared_;
    std::vector<std::unique_ptr<GatewayClient>> clients_;
    ControlClient topic_operator_, token_operator_;
    std::map<uint32_t, Instant> revoked_until_;  // by client
    std::map<uint32_t, std::string> previous_;   // by client; stays valid until `revoked_until_`
    std::set<uint32_t> group_members_;           // the clients that commit the offsets of one group
    uint32_t limited_key_client_ = 0;
};

GatewayWorkload::Impl::Impl(SimContext& context, Cluster& cluster, const Knobs& knobs, std::set<std::string> skipped,
                            KeyRequests* keys)
    : SimActor(context),
      cluster_(cluster),
      random_(context.kernel.random.next()),
      fleet_(context, cluster, knobs.rate_spread),
      checker_(context, cluster, knobs.rate_spread, std::move(skipped)),
      shared_{context, fleet_, checker_, knobs.rate_spread},
      topic_operator_(context.kernel, context.network, kTopicOperatorHost),
      token_operator_(context.kernel, context.network, 194) {
    const auto add = [this](auto make, auto... arguments) {
        clients_.push_back(make(shared_, static_cast<uint32_t>(clients_.size()) + 1, arguments...));
    };

    add(make_kafka_producer, ProducerKind::kafkajs, false);
    add(make_kafka_producer, ProducerKind::librdkafka, false);
    add(make_kafka_producer, knobs.few_producers ? ProducerKind::librdkafka : ProducerKind::plain, knobs.few_producers);
    for (uint64_t count = random_.between(2, 3); count > 0; --count) {
        add(make_kafka_consumer, random_.chance(0.3));
        group_members_.insert(static_cast<uint32_t>(clients_.size()));
    }
    add(make_kafka_committer);
    const bool is_first_sequenced = random_.chance(0.5);
    add(make_http_appender, kKeptHttpTopic, is_first_sequenced);
    add(make_http_appender, kRecreatedHttpTopic, !is_first_sequenced);
    add(make_http_reader, random_.chance(0.5) ? kKeptHttpTopic : kRecreatedHttpTopic);
    add(make_http_list_appender, kKeptHttpTopic, kRecreatedHttpTopic);
    add(make_http_uploader, std::vector<std::string>{kKeptHttpTopic, kRecreatedHttpTopic, "imports"});
    if (keys != nullptr) {
        add(make_http_key_client, std::ref(*keys), false);
        add(make_http_key_client, std::ref(*keys), knobs.cluster.use_tls);
        limited_key_client_ = static_cast<uint32_t>(clients_.size());
    }
    add(make_kafka_admin);  // the last client gets the admin permission

    if (!knobs.cluster.use_tls) return;
    network_.certificates[kTopicOperatorHost].key_id = kKeyIdFlag;
    for (uint32_t client = 1; client <= clients_.size(); ++client)
        shared_.secrets[client] = fmt::format("first-{}", client);
    kernel_.schedule_in({}, actor_, update_tokens, 0);
}

// Faults

std::string GatewayWorkload::Impl::record(std::string_view fault, uint32_t gateway) {
    ++counts[std::string(fault)];
    const std::string text = gateway == 0 ? std::string(fault) : fmt::format("{} g{}", fault, gateway);
    trace_.print(kernel_.now(), "!", text);
    return text;
}

uint32_t GatewayWorkload::Impl::random_gateway() {
    const std::vector<uint32_t> gateways = fleet_.numbers();
    const uint32_t any = gateways[random_.below(gateways.size())];
    return random_.chance(0.4) && fleet_.process(checker_.coordinator()) != nullptr ? checker_.coordinator() : any;
}

std::string GatewayWorkload::Impl::inject(uint64_t seed) {
    random_ = Random(seed);
    const uint32_t gateway = random_gateway();
    // Between 0.25 and 20 s, so that some faults outlast leases and sessions.
    const Duration duration =
        milliseconds(250) * (int64_t{1} << random_.below(7)) * static_cast<int64_t>(random_.between(4, 5)) / 4;
    GatewayClient& client = *clients_[random_.below(clients_.size())];

    switch (random_.below(16)) {
        case 0:
        case 1: client.restart(random_.chance(0.5) ? Duration{} : duration); return record("gateway_client_kill");
        case 2: client.pause(duration); return record("gateway_client_pause");
        case 14:
        case 15: return replace_token(duration);
        case 3: delete_topics(); return record("gateway_topics_deleted");
        case 4: fleet_.reset_connections(gateway); return record("gateway_reset", gateway);
        case 5:
            for (Duration wait; const uint32_t next : fleet_.numbers())
                kernel_.schedule_in(std::exchange(wait, wait + seconds(2)), actor_, stop_gateway, next);
            return record("gateway_rolling_restart");
        case 6:
        case 7:
        case 8: return inject_partition(gateway, duration);
        default: return inject_outage(gateway, duration);
    }
}

/// Injects a fault after which the cluster must stop naming the gateway.
std::string GatewayWorkload::Impl::inject_outage(uint32_t gateway, Duration duration) {
    switch (random_.below(6)) {
        case 0: fleet_.kill(gateway, duration); return record("gateway_kill", gateway);
        case 1: fleet_.stop(gateway, duration); return record("gateway_stop", gateway);
        case 2: fleet_.pause(gateway, duration); return record("gateway_pause", gateway);
        case 3:
            network_.set_host_up(GatewayFleet::host_of(gateway), false);
            for (const uint32_t host : client_hosts()) block(GatewayFleet::host_of(gateway), host, duration);
            fleet_.kill(gateway, duration);
            return record("gateway_power_cut", gateway);
        default: separate(gateway, cluster_.machines(), duration); return record("gateway_cut_off", gateway);
    }
}

/// Separates the gateway from the leader or from clients.
std::string GatewayWorkload::Impl::inject_partition(uint32_t gateway, Duration duration) {
    if (random_.chance(0.3)) {
        separate(gateway, {cluster_.checker().leader()}, duration);
        return record("gateway_cut_from_leader", gateway);
    }
    std::vector<uint32_t> hosts = client_hosts();
    if (random_.chance(0.5)) std::erase_if(hosts, [this](uint32_t) { return random_.chance(0.5); });
    separate(gateway, hosts, duration);
    return record("gateway_cut_from_clients", gateway);
}

std::vector<uint32_t> GatewayWorkload::Impl::client_hosts() const {
    std::vector<uint32_t> hosts;
    for (const auto& client : clients_) hosts.push_back(client->host());
    return hosts;
}

/// Blocks the links between a gateway and `hosts` in one or both directions.
void GatewayWorkload::Impl::separate(uint32_t gateway, const std::vector<uint32_t>& hosts, Duration duration) {
    const uint64_t directions = random_.below(4);
    for (const uint32_t host : hosts) {
        if (directions != 0) block(GatewayFleet::host_of(gateway), host, duration);
        if (directions != 1) block(host, GatewayFleet::host_of(gateway), duration);
    }
}

void GatewayWorkload::Impl::block(uint32_t from, uint32_t to, Duration duration) {
    network_.block_link(from, to, true);
    // Links recover at different times, so that new requests can overtake old ones.
    kernel_.schedule_in(duration + random_below(random_, duration / 4), actor_, unblock, uint64_t{from} << 32 | to);
}

void GatewayWorkload::Impl::fire(uint32_t kind, uint64_t data) {
    if (kind == update_tokens) return send_token_changes();
    if (!shared_.is_erratic) return;
    const auto number = static_cast<uint32_t>(data);
    if (kind == unblock) network_.block_link(static_cast<uint32_t>(data >> 32), number, false);
    if (kind == stop_gateway && fleet_.process(number) != nullptr) fleet_.stop(number, {});
}

void GatewayWorkload::Impl::delete_topics() {
    pb::Request request;
    const auto add = [&](const std::string& name) {
        if (const TopicId id = cluster_.checker().topics->find(name); id != kNoTopic)
            request.mutable_delete_topics()->add_topics()->set_id(raw(id));
    };

    add(kRecreatedHttpTopic);
    add(topic_name(2));  // exists only in a run with keys
    for (const KafkaPartition& partition : kKafkaPartitions)
        if (partition.is_recreated) add(partition.name());

    if (!request.has_delete_topics()) return;
    topic_operator_.restart(cluster_.committed_addresses());
    topic_operator_.send(request);
}

/// Gives a client a new token under the same name. The old token is revoked at once, some time earlier, or later.
/// Also gives the topic operator a new key. daemon::Revocations checks that no connection outlives the old one.
std::string GatewayWorkload::Impl::replace_token(Duration duration) {
    if (shared_.secrets.empty()) return {};
    const auto client = static_cast<uint32_t>(random_.between(1, clients_.size()));
    const uint64_t number = random_.next();
    const std::string old = std::exchange(shared_.secrets[client], fmt::format("{:x}-{}", number, client));
    const bool rotates = number % 2 == 0 && checker_.feature_level() >= proto::kTokenRotationLevel;
    previous_[client] = rotates && checker_.is_valid(old) ? old : "";
    if (random_.chance(0.5)) revoked_until_[client] = kernel_.now() + duration;
    ++network_.certificates[kTopicOperatorHost].key_id;
    return record("gateway_token_revoked");
}

/// Requests the changes that the replicated tokens still lack.
void GatewayWorkload::Impl::send_token_changes() {
    kernel_.schedule_in(seconds(1), actor_, update_tokens, 0);

    pb::Request request;
    for (const auto& [client, secret] : shared_.secrets) {
        const std::string name = fmt::format("client{}", client);
        const std::string& previous = previous_[client];
        const bool is_waiting = shared_.is_erratic && kernel_.now() < revoked_until_[client];
        if (checker_.is_valid(secret)) {
            if (!is_waiting && checker_.is_valid(previous))
                request.mutable_change_tokens()->add_revoke_hashes(conf::hash_token(previous));
            continue;
        }
        if (is_waiting && previous.empty()) {
            request.mutable_change_tokens()->add_revoke(name);
            continue;
        }

        pb::TokenInfo& token = *request.mutable_change_tokens()->add_put();
        token.set_name(name);
        // Half of the tokens are limited to patterns. Clients with different names need grants to share a group.
        const bool is_plain = client % 2 == 0 && !group_members_.contains(client);
        const char* const of_client = is_plain ? "append+read" : "append:*+read:*+cursor:*";
        const char* const of_admin = client % 2 == 0 ? "admin" : "admin:*+append:*+read:*+cursor:*";
        token.set_permissions(client == clients_.size() ? of_admin : of_client);
        if (client == limited_key_client_) token.set_permissions(kLimitedPermissions);
        token.set_hash(conf::hash_token(secret));
        if (previous.empty()) continue;
        token.mutable_previous()->set_permissions(token.permissions());
        token.mutable_previous()->set_hash(conf::hash_token(previous));
    }
    // If a request waits for a slow member, the next call repeats it from a new process.
    if (!request.has_change_tokens()) return;
    for (uint64_t id = kKeyIdFlag; id < network_.certificates[kTopicOperatorHost].key_id; ++id)
        request.mutable_change_tokens()->add_revoke_keys()->set_id(id);
    token_operator_.restart(cluster_.committed_addresses());
    token_operator_.send(request);
}

void GatewayWorkload::Impl::heal() {
    shared_.is_erratic = false;
    fleet_.heal();
    for (const auto& client : clients_) client->resume();
}

// Liveness

std::string GatewayWorkload::Impl::wait_for(Duration timeout, const std::function<std::string()>& describe_problem) {
    for (const Instant deadline = kernel_.now() + timeout;; kernel_.run_until(kernel_.now() + milliseconds(100)))
        if (std::string problem = describe_problem(); problem.empty() || kernel_.now() >= deadline) return problem;
}

void GatewayWorkload::Impl::check_progress(const std::string& situation) {
    trace_.print(kernel_.now(), "!", "expects progress " + situation);
    const std::string stall = wait_for(kGatewayProgressTimeout, [this, since = kernel_.now()]() -> std::string {
        for (const auto& client : clients_)
            if (std::string problem = client->describe_stall(since); !problem.empty()) return problem;
        for (size_t index = 0; index < kKafkaPartitions.size(); ++index)
            if (shared_.consumed[index] < since) return "the group cannot consume " + kKafkaPartitions[index].name();
        return {};
    });
    if (!stall.empty()) checker_.fail(GatewayCheck::progress, "{}, {}", situation, stall);
}

void GatewayWorkload::Impl::check_outage() {
    if (fleet_.numbers().size() < 2) return;
    const std::string fault = inject_outage(random_gateway(), kLastingFault);
    check_progress("during " + fault);
    coverage_.hit(CoveragePoint::gateway_outage_passed);
}

void GatewayWorkload::Impl::check_maintenance() {
    if (random_.chance(0.4)) return;
    // Wait until the members of killed consumers have expired.
    uint64_t joins = 0;
    for (int rounds = 0; joins != shared_.joins; ++rounds) {
        joins = shared_.joins;
        if (rounds == 5) return checker_.fail(GatewayCheck::progress, "the group keeps rebalancing without any fault");
        kernel_.run_until(kernel_.now() + kSessionTimeoutMax + cluster_.election_timeout() * 5);
    }

    if (random_.chance(0.5))
        check_election();
    else
        check_rolling_restart();
}

void GatewayWorkload::Impl::check_rolling_restart() {
    const uint64_t repeated = checker_.repeated_count();
    for (const uint32_t number : fleet_.numbers()) {
        record("gateway_stop", number);
        fleet_.stop(number, {});
        const std::string problem = wait_for(kGatewayProgressTimeout, [&]() -> std::string {
            const GatewayProcess* running = fleet_.process(number);
            const bool is_back =
                running != nullptr && !running->process->is_stopping() && running->streams.is_accepting;
            return is_back ? "" : fmt::format("g{} does not serve after a restart", number);
        });
        if (!problem.empty()) checker_.fail(GatewayCheck::progress, "{}", problem);
        kernel_.run_until(kernel_.now() + seconds(1) + random_below(random_, seconds(2)));
    }

    // A gateway that stops gracefully must let the consumers commit, so no record may be processed twice.
    check_progress("after a rolling restart");
    if (checker_.repeated_count() != repeated)
        checker_.fail(GatewayCheck::rolling_restart, "{} records were processed twice",
                      checker_.repeated_count() - repeated);
    coverage_.hit(CoveragePoint::rolling_restart_passed);
}

void GatewayWorkload::Impl::check_election() {
    const InvariantChecker& log = cluster_.checker();
    const uint32_t leader = log.leader();
    const auto survives = [&](NodeId id) {
        return raw(id) != leader && cluster_.is_up(static_cast<uint32_t>(raw(id)));
    };
    if (leader == 0 || !ConfigChecker::has_quorum(log.configs.committed_config().membership, survives)) return;

    const uint64_t joins = shared_.joins, epoch = checker_.epoch(), fault = random_.below(3);
    trace_.print(kernel_.now(), "!", "expects an ordinary election");
    if (fault == 0) cluster_.kill(leader);
    if (fault == 1) cluster_.stop(leader);
    if (fault == 2) cluster_.set_paused(leader, true);

    // An election that needs a second round is not ordinary.
    kernel_.run_until(kernel_.now() + cluster_.election_timeout() * 9 / 4);
    if (log.leader() != 0 && log.leader() != leader) {
        kernel_.run_until(kernel_.now() + cluster_.election_timeout() * 6);
        if (checker_.epoch() != epoch || shared_.joins != joins)
            checker_.fail(GatewayCheck::election, "the election after the loss of n{} {}", leader,
                          checker_.epoch() != epoch ? "moved the coordinator" : "caused a rebalance");
        coverage_.hit(CoveragePoint::election_unnoticed);
    }

    cluster_.kill(leader);
    cluster_.start(leader);
}

void GatewayWorkload::Impl::check_shutdown() {
    for (const auto& client : clients_) client->restart(kLastingFault);
    const std::string leak = wait_for(kGatewayProgressTimeout, [this]() -> std::string {
        for (const uint32_t number : fleet_.numbers()) {
            const GatewayProcess* running = fleet_.process(number);
            if (running == nullptr || !running->process->is_idle()) return fmt::format("g{} is not idle", number);
            for (int kind = 0; kind <= static_cast<int>(gateway::Resource::kafka_state_bytes); ++kind)
                if (const uint64_t used = running->used(static_cast<gateway::Resource>(kind)))
                    return fmt::format("g{} still uses {} of resource {}", number, used, kind);
        }
        return fleet_.is_idle() ? "" : "a connection is still open";
    });
    if (!leak.empty()) checker_.fail(GatewayCheck::leaked_memory, "after all clients have gone, {}", leak);

    // The last writes are the removal of the group and the trims that follow. Cleaning comes to rest only later.
    const InvariantChecker& log = cluster_.checker();
    kernel_.run_until(kernel_.now() + kSessionTimeoutMax);
    const uint64_t committed = log.committed(), upkeep = log.retention->upkeep_count();
    kernel_.run_until(kernel_.now() + kSessionTimeoutMax);
    if (const uint64_t written = log.committed() - committed - (log.retention->upkeep_count() - upkeep))
        checker_.fail(GatewayCheck::idle_write, "{} entries were written after entry {} although there are no clients",
                      written, committed);
}

GatewayWorkload::GatewayWorkload(SimContext& context, Cluster& cluster, const Knobs& knobs,
                                 std::set<std::string> skipped, KeyRequests* keys)
    : impl_(std::make_unique<Impl>(context, cluster, knobs, std::move(skipped), keys)) {}
GatewayWorkload::~GatewayWorkload() = default;
void GatewayWorkload::inject(Schedule::Event& event) { event.description = impl_->inject(event.seed); }
const std::map<std::string, uint64_t>& GatewayWorkload::counts() const { return impl_->counts; }
void GatewayWorkload::heal() { impl_->heal(); }
void GatewayWorkload::check_progress(const std::string& situation) { impl_->check_progress(situation); }
void GatewayWorkload::check_outage() { impl_->check_outage(); }
void GatewayWorkload::check_maintenance() { impl_->check_maintenance(); }
void GatewayWorkload::check_shutdown() { impl_->check_shutdown(); }

}  // namespace raftd::sim
