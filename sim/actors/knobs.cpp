#include "sim/actors/knobs.h"

#include "base/atomic_append.h"

namespace raftd::sim {
namespace {

constexpr std::string_view kProfiles[] = {"swarm",     "quiet", "crash",   "disk",     "network", "speed",
                                          "damage",    "churn", "install", "restored", "bounded", "gateways",
                                          "bootstrap", "kept",  "slow",    "atomic",   "names",   "keys"};

Duration random_time(Random& random, Duration low, Duration high) {
    return {static_cast<int64_t>(random.between(static_cast<uint64_t>(low.ns), static_cast<uint64_t>(high.ns)))};
}
/// Returns 0 half of the time, and otherwise a random value below `max`.
double random_chance(Random& random, double max) {
    return random.chance(0.5) ? 0 : static_cast<double>(random.below(1000)) / 1000 * max;
}

bool has_rules_always(Profile profile) { return profile == Profile::kept || profile == Profile::keys; }

uint32_t random_member_count(Random& random, Profile profile) {
    static constexpr uint32_t kCounts[] = {3, 3, 3, 5, 5, 2, 4, 1};
    const uint32_t count = kCounts[random.below(std::size(kCounts))];
    if (profile == Profile::gateways || profile == Profile::names) return 3;
    return profile == Profile::keys ? std::min(count, 3u) : count;
}

void randomize_network(Random& random, NetModel& net) {
    net.delay_min = random_time(random, microseconds(20), milliseconds(2));
    net.delay_spread = random_time(random, microseconds(50), milliseconds(random.chance(0.3) ? 80 : 5));
    net.tail_chance = random_chance(random, 0.05);
    net.tail_max = random_time(random, milliseconds(5), milliseconds(1500));
    net.loss = random_chance(random, 0.2);
    net.reset = random_chance(random, 0.01);
    net.corrupt = random_chance(random, 0.005);

    // Never combine corruption with duplication: one copy of an append could be refused as malformed while
    // the other is committed, and both responses would be correct.
    if (net.corrupt == 0) net.append_duplicate = random_chance(random, 0.1);

    net.datagram_drop = random_chance(random, 0.2);
    net.datagram_duplicate = random_chance(random, 0.3);
    net.datagram_reorder = random_chance(random, 0.5);
    net.reorder_delay_max = random_time(random, milliseconds(10), seconds(random.chance(0.2) ? 60 : 2));

    net.bytes_per_second = random.chance(0.2) ? 200u << 10 : 100u << 20;
    net.kernel_bytes = random.chance(0.3) ? 8u << 10 : 256u << 10;
}

void randomize_clients(Random& random, ClientLoad& load) {
    load.appends_per_second = static_cast<double>(random.between(1, 40));
    load.window = static_cast<uint32_t>(random.between(1, 64));
    load.batch_max = static_cast<uint32_t>(random.between(1, 8));
    load.bytes_max = static_cast<uint32_t>(random.chance(0.2) ? random.between(1000, 20'000) : random.between(16, 200));
    load.reads_per_second = random_chance(random, 4);
    load.tail_lifetime = random_time(random, seconds(1), seconds(30));
    load.timeout = random_time(random, seconds(2), seconds(20));
}

/// Chooses the fault groups to enable.
void randomize_fault_groups(Random& random, Profile profile, Knobs& knobs) {
    switch (profile) {
        case Profile::swarm:
        case Profile::restored:
        case Profile::gateways:
        case Profile::kept:
        case Profile::atomic:
            knobs.network = random.chance(0.5);
            knobs.topology = random.chance(0.5);
            knobs.process = random.chance(0.5);
            knobs.disk = random.chance(0.5);
            knobs.time = random.chance(0.5);
            knobs.client_faults = random.chance(0.5);
            knobs.corruption = random.chance(0.4) && profile != Profile::restored;
            knobs.churn = random.chance(knobs.corruption ? 0.2 : 0.5);
            break;

        case Profile::crash: knobs.process = true; break;
        case Profile::disk: knobs.process = knobs.disk = true; break;
        case Profile::network: knobs.network = knobs.topology = true; break;
        case Profile::damage:
            knobs.process = knobs.corruption = true;
            knobs.churn = random.chance(0.3);
            break;
        case Profile::bounded:
        case Profile::install: knobs.process = knobs.topology = true; break;

        case Profile::churn:
            knobs.network = random.chance(0.4);
            knobs.topology = random.chance(0.5);
            knobs.process = random.chance(0.5);
            knobs.disk = random.chance(0.3);
            knobs.time = random.chance(0.3);
            knobs.client_faults = random.chance(0.3);
            knobs.churn = true;
            break;
        case Profile::names:
            knobs.network = random.chance(0.2);
            knobs.topology = random.chance(0.3);
            knobs.process = random.chance(0.3);
            break;

        case Profile::keys:
            knobs.network = random.chance(0.2);
            knobs.topology = random.chance(0.4);
            knobs.process = random.chance(0.6);
            knobs.disk = random.chance(0.3);
            knobs.time = random.chance(0.1);
            knobs.corruption = random.chance(0.1);
            knobs.churn = random.chance(0.15) && !knobs.corruption;
            break;
        case Profile::bootstrap:
        case Profile::quiet:
        case Profile::slow:
        case Profile::speed: break;
    }
}

/// Chooses the clients and their load, and reduces some buffer sizes and limits.
void randomize_sizes(Random& random, Knobs& knobs) {
    randomize_clients(random, knobs.load);
    knobs.clients = static_cast<uint32_t>(random.between(1, 4));
    if (knobs.clients > 1 && random.chance(0.3)) knobs.shared_names = 2;
    knobs.unique_names = static_cast<uint32_t>(random.below(2));

    if (random.chance(0.3)) knobs.cluster.segment_bytes = 32u << 10;
    if (random.chance(0.3)) knobs.cluster.batch_bytes_max = 4u << 10;
    if (random.chance(0.3)) knobs.cluster.buffer_bytes = 32u << 10;
    if (random.chance(0.3)) knobs.cluster.in_flight_bytes_max = 16u << 10;
    if (random.chance(0.3)) knobs.cluster.append_queue_bytes_max = 128u << 10;

    if (knobs.clients > 1 && random.chance(0.3)) {
        knobs.few_producers = true;
        knobs.shared_names = 0;
        knobs.cluster.state.producers_max = random.between(1, knobs.clients - 1);
        knobs.cluster.state.producer_idle_ms = random.between(300, 4'000);
    }

    // Keep so few results that a retry may find its append committed but its LSN forgotten.
    if (random.chance(0.3)) knobs.cluster.state.results_each_max = random.between(1, 4);

    if (random.chance(0.2)) knobs.cluster.heartbeat = milliseconds(static_cast<int64_t>(random.between(50, 300)));
}

void randomize_churn(Random& random, Knobs& knobs) {
    knobs.operators = random.chance(0.3) ? 2 : 1;
    knobs.change_crash_chance = random.chance(0.3) ? 0 : random_chance(random, 0.4);
    knobs.change_every_min = random_time(random, milliseconds(1200), milliseconds(2500));
    Random priority_random(random.next());
    for (uint32_t i = 0; i < knobs.cluster.members; ++i)
        knobs.cluster.priorities.push_back(static_cast<uint8_t>(priority_random.chance(0.2) ? 1 : 0));
}

// Each of the following functions uses its own generator, so that it does not affect the other random values.

void randomize_archives(Knobs& knobs, Profile profile, uint64_t seed) {
    Random random(seed ^ 0xa5c41e);
    // Limit a run to about a hundred archives at any load, because every snapshot lists all archives.
    constexpr double kArchives = 64;
    const double time_s = static_cast<double>(knobs.length.ns) / 1e9;
    const double entries = time_s * (knobs.load.appends_per_second * knobs.clients + 20);
    const double bytes = entries * (knobs.load.bytes_max + 200);

    state::ArchiveLimits& limits = knobs.cluster.state.archive;
    limits.bytes = std::max(uint64_t{16u << 10} << random.below(5), static_cast<uint64_t>(bytes / kArchives));
    limits.entries = std::max(uint64_t{64} << random.below(5), static_cast<uint64_t>(entries / kArchives));

    knobs.cluster.archives_first = random.chance(0.7);
    if (knobs.corruption && random.chance(0.7)) knobs.cluster.scrub_rate = uint64_t{64u << 10} << random.below(7);
    if (profile == Profile::install || random.chance(0.7))
        knobs.cluster.wal_keep_bytes = random.below(4) * knobs.cluster.segment_bytes;
    // The time is short enough to fit between appends and faults. Each idle period can end an archive.
    if (random.chance(0.5)) knobs.cluster.wal_idle_time = random_time(random, knobs.length / 500, knobs.length / 50);
}

void randomize_log_operator(Knobs& knobs, Profile profile, uint64_t seed) {
    Random random(seed ^ 0x7a11b0);
    knobs.log_operator = random.chance(profile == Profile::quiet || profile == Profile::bounded ? 0 : 0.35);
    knobs.log_operator |= has_rules_always(profile);
    knobs.log_operator_every = random_time(random, milliseconds(300), seconds(has_rules_always(profile) ? 1 : 4));

    if (knobs.log_operator && random.chance(0.5))
        knobs.slow_archives = random_time(random, milliseconds(200), seconds(2));
    if (knobs.log_operator && random.chance(0.7)) knobs.cursor_workers = 3;
}

/// A restore is never combined with corruption. CorruptionInjector affects a minority of all machines, and
/// that count would include the retired source machines.
void randomize_restore(Knobs& knobs, Profile profile, uint64_t seed) {
    Random random(seed ^ 0xf0e3e1);
    double chance = profile == Profile::swarm ? 0.06 : 0;
    if (profile == Profile::kept || profile == Profile::atomic) chance = 0.2;
    if (profile == Profile::keys) chance = 0.08;
    if (profile == Profile::restored) chance = 1;

    const bool on = random.chance(chance) && !knobs.corruption;
    const auto members = static_cast<uint32_t>(random.between(1, 3));
    if (on) knobs.source_members = members;
    // The wrongly restored member is unusable, so the others must form a majority without it for the whole
    // run.
    knobs.one_uses_other_backup = on && !knobs.churn && knobs.cluster.members > 2 && random.chance(0.5);
}

/// Chooses whether clients reopen their named producers after an eviction.
void randomize_producer_names(Knobs& knobs, uint64_t seed) {
    Random random(seed ^ 0x9a3e5);
    const bool named = random.chance(0.7), few = random.chance(0.5);
    if (knobs.few_producers && named) knobs.unique_names = knobs.clients;
    if (few) knobs.cluster.state.evicted_max = random.below(3);
}

/// Chooses whether hosts present certificates. Valid certificates must not change the behavior of a run.
void randomize_tls(Knobs& knobs, uint64_t seed) { knobs.cluster.use_tls = Random(seed ^ 0x715).chance(0.5); }

/// Puts the hosts of some runs a round trip of up to 300 ms apart.
void randomize_distance(Knobs& knobs, Profile profile, uint64_t seed) {
    Random random(seed ^ 0xd157a);
    const bool is_general = profile == Profile::swarm || profile == Profile::crash || profile == Profile::churn ||
                            profile == Profile::gateways;
    if (!is_general || random.chance(0.8)) return;

    knobs.net.delay_min = random_time(random, milliseconds(10), milliseconds(150));
}

/// A burst has about 1,000 frames and an average run has 20,000, so only a few runs have a greedy client.
void randomize_greedy_client(Knobs& knobs, Profile profile, uint64_t seed) {
    if (profile != Profile::quiet && Random(seed ^ 0x62eed).chance(0.15)) knobs.greedy_bursts = 2;
}

/// Chooses whether the log starts with the smallest possible segment, so that its segments have to grow.
void randomize_segment_growth(Knobs& knobs, uint64_t seed) {
    if (Random(seed ^ 0x5e9b0).chance(0.5)) knobs.cluster.first_segment_bytes = 32u << 10;
}

/// Half of the runs use topics. Only those runs restore to a point, so the others do not depend on this function.
void randomize_topics(Knobs& knobs, Profile profile, uint64_t seed) {
    Random random(seed ^ 0x70c0de ^ static_cast<uint64_t>(profile) << 32);
    const bool needs_topics = has_rules_always(profile) || profile == Profile::atomic;
    if ((random.chance(0.5) && !needs_topics) || knobs.gateways) return;  // gateways have their own topics

    knobs.load.topics = static_cast<uint32_t>(random.between(2, 6));
    if (random.chance(0.3)) knobs.cluster.state.topics.topics_max = random.between(1, knobs.load.topics - 1);
    knobs.topic_operator_every = random_time(random, milliseconds(300), seconds(4));
    // Two backups that are restored to the same point do not differ.
    knobs.has_restore_point = random.chance(0.7) && !knobs.one_uses_other_backup;
    // A rebuild usually ends before the first reader arrives.
    knobs.cluster.rebuild_topic_rows = random.chance(0.6);
}

/// Chooses one of the defaults forever, an age and a size, or lets the operator trim and change the default.
void randomize_default(Random& random, Knobs& knobs) {
    const uint64_t choice = random.below(5);
    if (choice > 2) return;
    pb::RetentionChange& policy = knobs.fixed_policy.emplace();
    policy.set_age_ms(choice == 1 ? random.between(2'000, 15'000) : 0);
    policy.set_bytes(choice == 2 ? uint64_t{8u << 10} << random.below(5) : 0);
}

/// Makes a member that was down for a few seconds need a snapshot that is larger than the disk's reserve.
void use_large_snapshots(Random& random, Knobs& knobs) {
    knobs.cluster.wal_keep_bytes = 0;
    knobs.load.is_incompressible = true;
    knobs.load.appends_per_second = 20.0 / knobs.clients;
    knobs.load.bytes_max = static_cast<uint32_t>(random.between(500, 2000));
}

/// Lets the topics fill the disks within seconds.
void limit_disks(Random& random, Knobs& knobs) {
    use_large_snapshots(random, knobs);
    knobs.process = true;
    knobs.process_every = std::min(knobs.process_every, seconds(3));
    knobs.disk_room_bytes = 5 * knobs.cluster.segment_bytes + random.between(64u << 10, 256u << 10);
}

/// Makes members adopt files, which requires that the others keep cleaning meanwhile.
void strand_members(Random& random, Knobs& knobs) {
    use_large_snapshots(random, knobs);
    knobs.strands_members = true;
    knobs.sets_holds = false;
}

/// Makes members need a source after the others have replaced it. If the source is still in the slow member's log, the
/// others must also have dropped their segments, which takes much traffic.
void slow_down_members(Random& random, Knobs& knobs) {
    knobs.slow_cleaner = random_time(random, milliseconds(10), milliseconds(100));
    if (random.chance(0.4)) return;
    use_large_snapshots(random, knobs);
    knobs.slow_archives = random_time(random, milliseconds(200), seconds(1));
    knobs.sets_holds = false;
}

/// Any run with topics gets a plan as soon as a topic is deleted. Some keep the default delay, so that only an erasure
/// or a tight disk starts a round.
void randomize_cleaning(Knobs& knobs, Profile profile, uint64_t seed) {
    Random random(seed ^ 0xc1ea9);
    if (knobs.load.topics == 0 && !knobs.gateways) return;
    if (!knobs.rules && random.chance(0.3)) return;

    knobs.cluster.clean_delay = knobs.random_clean_delay(random);
    knobs.has_mixed_clean_delays = random.chance(0.3);
    if (!knobs.rules) return;

    randomize_default(random, knobs);
    knobs.load.has_slow_tails = random.chance(0.5);
    if (random.chance(0.4)) knobs.slow_cleaner = random_time(random, milliseconds(10), milliseconds(100));

    if (profile != Profile::kept) return;
    knobs.loses_all_copies = knobs.loses_kept_files && random.chance(0.16);
    if (knobs.loses_kept_files) slow_down_members(random, knobs);
    knobs.crashes_with_later_files = random.chance(0.7);

    if (random.chance(0.25)) return limit_disks(random, knobs);
    if (random.chance(0.35) && knobs.cluster.members > 2) return strand_members(random, knobs);
    knobs.load.has_uneven_sizes = random.chance(0.3);
    if (knobs.load.has_uneven_sizes) knobs.load.bytes_max = 4000;
}

/// Most runs that have topics and trims also have rules.
void randomize_rules(Knobs& knobs, Profile profile, uint64_t seed) {
    Random random(seed ^ 0x4ee9);
    knobs.rules = knobs.log_operator && knobs.load.topics != 0 && (random.chance(0.7) || has_rules_always(profile));
    if (!knobs.rules) return;

    knobs.rule_operator_every = random_time(random, milliseconds(300), seconds(3));
    knobs.topic_operator_every = knobs.topic_operator_every * static_cast<int64_t>(random.between(1, 4));
    // CorruptionInjector cannot tell a minority of a restored cluster.
    knobs.loses_kept_files = random.chance(0.5) && knobs.source_members == 0;
    knobs.load.expects_corruption |= knobs.loses_kept_files;

    state::TopicRetentionLimits& limits = knobs.cluster.state.topic_retention;
    Random keys(seed ^ 0xc0a9ac7);
    knobs.load.has_keys = keys.chance(0.7);  // such runs compact topics
    if (keys.chance(0.4)) limits.compacted_keys_max = keys.between(1, 40);

    if (profile != Profile::kept) return;
    if (keys.chance(0.25)) knobs.cluster.feature_level = kFirstFeatureLevel;  // until RuleOperator raises it
    // Merges need many small files, and therefore small archives.
    const bool is_steady = random.chance(0.4);
    knobs.sets_holds = !is_steady && random.chance(0.5);
    knobs.cursor_workers = 0;
    knobs.load.appends_per_second = std::min(knobs.load.appends_per_second, 30.0 / knobs.clients);
    knobs.load.bytes_max = std::min(knobs.load.bytes_max, 1000u);
    knobs.cluster.state.archive.bytes = uint64_t{16u << 10} << random.below(2);
    knobs.cluster.state.archive.entries = uint64_t{24} << random.below(3);

    if (!is_steady) return;
    knobs.log_operator_every = milliseconds(200);
    knobs.rule_operator_every = seconds(3);
    knobs.load.appends_per_second = 30.0 / knobs.clients;
    knobs.load.bytes_max = std::min(knobs.load.bytes_max, 40u);
    knobs.cluster.state.archive.bytes = 16u << 10;
    knobs.cluster.state.archive.entries = 16;
}

/// In the profile `bounded`, the disks have the size that docs/reference/operations.md requires for the retention
/// policy, with one archive in place of 64 MiB. The records are either so small that padding dominates, or so
/// large that a member that was down has to fetch all archives again.
void randomize_disks(Knobs& knobs, Profile profile, uint64_t seed) {
    Random random(seed ^ 0xd15c);
    ClusterOptions& cluster = knobs.cluster;
    if (random.chance(0.3)) cluster.read_bytes_per_second = uint64_t{4u << 20} << random.below(4);
    if (profile != Profile::bounded) return;

    constexpr uint64_t kArchiveBytes = 128u << 10;
    const bool are_records_large = random.chance(0.5);

    knobs.length = std::min(knobs.length, seconds(40));
    knobs.clients = std::min(knobs.clients, 2u);
    knobs.load.appends_per_second = 30;
    knobs.load.batch_max = 1;
    knobs.load.is_incompressible = true;
    knobs.load.bytes_max = are_records_large ? 24'000 : 32;
    knobs.retention_bytes = kArchiveBytes * (are_records_large ? random.between(16, 24) : 1);

    cluster.state.archive = {.bytes = kArchiveBytes, .entries = 1024, .log_bytes = kArchiveBytes * 3 / 2};
    cluster.segment_bytes = cluster.append_queue_bytes_max = kArchiveBytes;
    cluster.in_flight_bytes_max = cluster.batch_bytes_max = kArchiveBytes / 4;
    cluster.wal_keep_bytes = cluster.transfer_keep_bytes = cluster.segment_bytes * random.below(3);
    cluster.disk_free_min = 4;
    cluster.disk_free_reserve = 2;
    cluster.disk_bytes = knobs.retention_bytes + 2 * cluster.wal_keep_bytes + 7 * kArchiveBytes +
                         (5 + cluster.disk_free_min) * cluster.segment_bytes;
}

/// Chooses limits that make the state merge archive marks and spread a few entries over several turns. Merged marks
/// would need larger disks than those of the profile `bounded`.
void randomize_state_limits(Knobs& knobs, Profile profile, uint64_t seed) {
    Random random(seed ^ 0x3a2c5);
    if (random.chance(0.2)) knobs.cluster.turn_work_max = random.between(1, 200);
    if (random.chance(0.4) && profile != Profile::bounded)
        knobs.cluster.state.archive.marks_max = random.between(7, 12);
}

/// Makes windows, buffers, archives and turns so small that they would often end inside an atomic append.
void tighten_for_atomic_appends(Random& random, Knobs& knobs) {
    ClusterOptions& cluster = knobs.cluster;
    if (random.chance(0.5)) cluster.in_flight_bytes_max = 16u << 10;
    if (random.chance(0.5)) cluster.buffer_bytes = 32u << 10;
    if (random.chance(0.5)) cluster.segment_bytes = 32u << 10;
    if (random.chance(0.5)) cluster.turn_work_max = random.between(1, 50);
    if (random.chance(0.3)) cluster.state.archive.entries = 64;
    if (knobs.rules && random.chance(0.3)) cluster.feature_level = kFirstFeatureLevel;  // until RuleOperator raises it

    // Followers that catch up from the leader's disk need frequent faults more than they need a heavy load.
    knobs.process |= !knobs.topology;
    knobs.process_every = std::min(knobs.process_every, seconds(4));
    knobs.topology_every = std::min(knobs.topology_every, seconds(4));
    knobs.load.appends_per_second = std::min(knobs.load.appends_per_second, 40.0 / knobs.clients);
    knobs.load.bytes_max = std::min(knobs.load.bytes_max, 1000u);
}

/// Half of the runs with topics have atomic appends. So do half of the runs with gateways or slow links, but none of
/// their batches has a topic.
void randomize_atomic_appends(Knobs& knobs, Profile profile, uint64_t seed) {
    Random random(seed ^ 0xa70317c ^ static_cast<uint64_t>(profile) << 32);
    const bool is_eligible = knobs.load.topics != 0 || knobs.gateways || profile == Profile::slow;
    if (profile != Profile::atomic && (!is_eligible || random.chance(0.5))) return;
    if (profile == Profile::atomic) tighten_for_atomic_appends(random, knobs);

    AtomicLoad& atomic = knobs.load.atomic;
    atomic.share = static_cast<double>(random.between(1, profile == Profile::atomic ? 9 : 4)) / 10;
    atomic.bytes_max = std::min(knobs.cluster.batch_bytes_max, kAtomicBytesMax);
    // The accounts would take all the room under a low topic limit.
    atomic.has_accounts = knobs.load.topics != 0 && knobs.cluster.state.topics.topics_max > knobs.load.topics;

    // A run has a limited number of large appends, whatever its length and its load.
    const double appends = knobs.length.fractional_ms() / 1000 * knobs.load.appends_per_second * knobs.clients;
    const double large_appends = profile == Profile::atomic ? 40 : 15;
    atomic.large_share = profile == Profile::slow ? 0.5 : std::min(0.3, large_appends / (appends * atomic.share));
}

/// Adds two processes that share a producer name. Some runs start at the previous feature level, and most of those
/// raise it.
void add_rivals(Random& random, Knobs& knobs) {
    RivalLoad& load = knobs.rivals.emplace();
    load.resumes = random.chance(0.4);
    load.timeout = random_time(random, milliseconds(200), milliseconds(1200));
    // Very short sessions let more epochs end than the cluster remembers. They are too expensive for long runs.
    const bool is_hasty = random.chance(0.15) && knobs.length < seconds(25);
    load.lifetime = is_hasty ? milliseconds(200) : random_time(random, seconds(1), seconds(5));
    load.condition_share = random_chance(random, load.resumes ? 0.2 : 0.6);
    load.atomic_share = random_chance(random, 0.5);

    if (random.chance(0.65)) return;
    knobs.cluster.feature_level = 5;  // the last level at which the cluster forgets how epochs have ended
    if (random.chance(0.7)) load.raise_after = random_below(random, knobs.length);
}

/// A quarter of the eligible runs have rivals. They count as clients, so that the shrinker can remove them.
void randomize_rivals(Knobs& knobs, Profile profile, uint64_t seed) {
    Random random(seed ^ 0x21fa15);
    const bool is_eligible = profile == Profile::swarm || profile == Profile::network || profile == Profile::restored;
    if (is_eligible && knobs.clients > 1 && random.chance(0.25)) add_rivals(random, knobs);
}

/// Leaves most of the load to the writers with keys, and makes much happen in a few seconds.
void shorten_for_keys(Random& random, Knobs& knobs) {
    knobs.clients = 1;
    knobs.shared_names = knobs.cursor_workers = knobs.greedy_bursts = 0;
    knobs.load.appends_per_second = 3;
    knobs.load.bytes_max = std::min(knobs.load.bytes_max, 200u);
    knobs.load.reads_per_second = 0;
    knobs.load.follow = false;
    knobs.load.timeout = seconds(2);
    knobs.load.atomic = {};
    knobs.load.topics = std::min(knobs.load.topics, 4u);
    knobs.sets_holds = random.chance(0.2);
    knobs.loses_kept_files = false;
    knobs.load.expects_corruption = knobs.corruption || knobs.net.corrupt > 0;

    knobs.process_every = knobs.process_every / 3;
    knobs.topology_every = knobs.topology_every / 2;
    knobs.disk_every = knobs.disk_every / 3;
    knobs.rule_operator_every = random_time(random, milliseconds(300), milliseconds(1200));
    knobs.cluster.state.archive.entries = uint64_t{16} << random.below(3);
    knobs.cluster.segment_bytes = 32u << 10;
    knobs.cluster.wal_idle_time = knobs.cluster.wal_idle_time * 4;
    knobs.cluster.clean_delay = std::max(knobs.cluster.clean_delay, milliseconds(400));
    if (random.chance(0.6)) knobs.cluster.wal_keep_bytes = 0;

    // The log and the index compete for the last few segments of each disk.
    if (random.chance(0.1)) knobs.disk_room_bytes = 4 * knobs.cluster.segment_bytes + random.below(128u << 10);
}

/// Some of the general runs with topics have keys, and runs of a few rows. Some of those start below the feature level.
void randomize_keys(Knobs& knobs, Profile profile, uint64_t seed) {
    Random random(seed ^ 0x6e75 ^ static_cast<uint64_t>(profile) << 32);
    const bool is_general = profile == Profile::swarm || profile == Profile::kept || profile == Profile::gateways;
    const bool is_eligible = is_general && (knobs.load.topics != 0 || knobs.gateways);
    if (profile != Profile::keys && (!is_eligible || random.chance(knobs.gateways ? 0.5 : 0.7))) return;
    if (profile == Profile::keys) shorten_for_keys(random, knobs);

    // A run has a few hundred appends with keys, whatever its length.
    KeyLoad& load = knobs.keys.emplace();
    load.topics = std::max(knobs.load.topics, 2u);
    load.gap = knobs.length / static_cast<int64_t>(random.between(80, 200));
    load.uses_producers = !knobs.few_producers;
    load.expects_corruption = knobs.load.expects_corruption;
    load.has_faults = random.chance(0.6);
    load.fault_every = knobs.length / static_cast<int64_t>(random.between(2, 10));

    // The other clients may write many more rows, and a run should not have more than about a hundred files.
    daemon::KeyIndexLimits& limits = knobs.cluster.key_index;
    const double appends = knobs.length.fractional_ms() / 1000 * knobs.load.appends_per_second * knobs.clients;
    const auto other_rows = static_cast<uint64_t>(knobs.load.has_keys ? appends * knobs.load.batch_max / 2 : 0);
    limits.run_rows = (uint64_t{4} << random.below(5)) + other_rows / 100;
    if (random.chance(0.3)) limits.run_bytes = knobs.cluster.state.archive.bytes;
    if (random.chance(0.3)) limits.brief_gap_bytes = random.below(4096);
    if (random.chance(0.6)) limits.filter_misses = random.below(4);
    if (random.chance(0.3)) limits.filter_bytes = random.below(512);

    if (knobs.cluster.feature_level != feature_level_max() || knobs.gateways || random.chance(0.8)) return;
    knobs.cluster.feature_level = 5;  // the last level without a key index
    load.raise_after = random_below(random, knobs.length * 2 / 3);
}

/// Leaves the load to the rivals. With `few_producers`, the other clients compete for the only producer.
void randomize_names_run(Random& random, Knobs& knobs, Duration length) {
    knobs.length = length;
    knobs.load = {.appends_per_second = 1, .reads_per_second = 0, .follow = false, .timeout = seconds(2)};
    knobs.cluster.state.results_each_max = random.chance(0.3) ? random.between(1, 4) : 128;
    knobs.cluster.use_tls = random.chance(0.5);

    knobs.few_producers = random.chance(0.35);
    if (knobs.few_producers) {
        knobs.unique_names = knobs.clients;
        knobs.load.appends_per_second = 0.5;
        knobs.cluster.state.producers_max = 1;
        knobs.cluster.state.producer_idle_ms = random.between(100, 600);
        if (random.chance(0.3)) knobs.cluster.state.evicted_max = random.below(2);
    }
    add_rivals(random, knobs);
}

/// Leaves most of the load to the clients of the gateways, and keeps the run short.
void randomize_gateways(Knobs& knobs, uint64_t seed) {
    Random random(seed ^ 0x6a7e);
    knobs.gateways = true;
    knobs.gateway_every = random_time(random, seconds(1), seconds(6));
    knobs.length = random_time(random, seconds(15), seconds(50));
    knobs.change_every_min = knobs.change_every_min * 3;
    knobs.clients = 1;
    knobs.shared_names = 0;
    knobs.load.appends_per_second = 2;
    knobs.load.bytes_max = 64;
    knobs.load.reads_per_second = 0.2;

    // The clients that run at one time need fewer producers than the low limit, so that all can make progress.
    knobs.few_producers = random.chance(0.4);
    knobs.cluster.state.producers_max = knobs.few_producers ? 24 : 1000;
    knobs.cluster.state.proxied_max = knobs.few_producers ? 16 : 1000;
    knobs.cluster.state.producer_idle_ms = knobs.cluster.state.proxied_idle_ms = random.between(1000, 4000);
}

/// Overloads slow links, slow disks or both. Each batch still takes less than half an election timeout to sync (P8).
void randomize_slow_run(Random& random, Knobs& knobs) {
    knobs.cluster.use_default_sizes();
    knobs.length = random_time(random, seconds(20), seconds(40));

    const bool has_slow_disks = random.chance(0.4);
    if (has_slow_disks) knobs.cluster.write_bytes_per_second = random.between(2'000'000, 3'000'000);
    if (!has_slow_disks || random.chance(0.3)) knobs.net.bytes_per_second = uint64_t{62'500} << random.below(5);
    knobs.net.delay_min = random_time(random, microseconds(50), milliseconds(40));

    knobs.clients = static_cast<uint32_t>(random.between(1, 4));
    knobs.load.appends_per_second = 40;
    knobs.load.window = static_cast<uint32_t>(random.between(1, 16));
    knobs.load.batch_max = has_slow_disks ? 12 : 1u << (3 * random.below(3));
    knobs.load.bytes_max = 65'000;
    knobs.load.producer_chance = 1;
}

/// Calls `number` with the name and the value of each limit on archives and turns.
void describe_state_limits(const ClusterOptions& cluster, const auto& number) {
    number("archive_bytes", static_cast<double>(cluster.state.archive.bytes));
    number("archive_entries", static_cast<double>(cluster.state.archive.entries));
    number("marks_max", static_cast<double>(cluster.state.archive.marks_max));
    number("turn_work_max", static_cast<double>(cluster.turn_work_max));
}

/// Calls `number` with the bandwidth and the round trip, unless they are those of a local network.
void describe_links(const NetModel& net, const auto& number) {
    if (net.bytes_per_second != NetModel{}.bytes_per_second)
        number("link_bytes_per_s", static_cast<double>(net.bytes_per_second));
    if (net.delay_min >= milliseconds(10)) number("round_trip_ms", 2 * net.delay_min.fractional_ms());
}

/// Calls `number` with the name and the value of each network fault parameter.
void describe_network(const NetModel& net, const auto& number) {
    number("delay_ms", net.delay_spread.fractional_ms());
    number("tail", net.tail_chance);
    number("loss", net.loss);
    number("reset", net.reset);
    number("corrupt", net.corrupt);
    number("drop", net.datagram_drop);
    number("double", net.datagram_duplicate);
    number("reorder", net.datagram_reorder);
    number("stray_s", static_cast<double>(net.reorder_delay_max.ns) / 1e9);
}

void describe_clients(const Knobs& knobs, const auto& number) {
    number("clients", knobs.clients);
    number("appends_per_s", knobs.load.appends_per_second);
    number("bytes_max", knobs.load.bytes_max);
    number("window", knobs.load.window);
    number("atomic_share", knobs.load.atomic.share);
    number("one_name", knobs.shared_names);
    number("greedy_bursts", knobs.greedy_bursts);

    if (knobs.keys) {
        number("[keys] gap_ms", knobs.keys->gap.fractional_ms());
        number("run_rows", static_cast<double>(knobs.cluster.key_index.run_rows));
        number("index_faults", knobs.keys->has_faults);
        number("raise_after_ms", knobs.keys->raise_after.value_or(Duration{}).fractional_ms());
    }

    if (!knobs.rivals) return;
    number("[rivals] lifetime_s", static_cast<double>(knobs.rivals->lifetime.ns) / 1e9);
    number("resumes", knobs.rivals->resumes);
    number("level", knobs.cluster.feature_level);
}

/// Calls `number` with the name and value of each knob for topics, restore points, retention rules and gateways.
void describe_topics_and_gateways(const Knobs& knobs, const auto& number) {
    const uint64_t topics_max = knobs.cluster.state.topics.topics_max;
    number("topics", knobs.load.topics);
    if (topics_max < knobs.load.topics) number("topics_max", static_cast<double>(topics_max));
    number("no_rebuild", !knobs.cluster.rebuild_topic_rows);
    number("restore_point", knobs.source_members != 0 && knobs.has_restore_point);

    if (knobs.load.topics != 0 || knobs.gateways)
        number("clean_delay_s", static_cast<double>(knobs.cluster.clean_delay.ns) / 1e9);
    number("mixed_clean_delays", knobs.has_mixed_clean_delays);

    if (knobs.rules) {
        const state::TopicRetentionLimits& limits = knobs.cluster.state.topic_retention;
        number("[rules] every_s", static_cast<double>(knobs.rule_operator_every.ns) / 1e9);
        number("first_level", knobs.cluster.feature_level == kFirstFeatureLevel);
        number("fixed_default", knobs.fixed_policy.has_value());
        if (knobs.fixed_policy) {
            number("default_age_ms", static_cast<double>(knobs.fixed_policy->age_ms()));
            number("default_bytes", static_cast<double>(knobs.fixed_policy->bytes()));
        }

        number("slow_cleaner_s", static_cast<double>(knobs.slow_cleaner.ns) / 1e9);
        number("disk_room_bytes", static_cast<double>(knobs.disk_room_bytes));
        number("strands_members", knobs.strands_members);
        number("crashes_with_later_files", knobs.crashes_with_later_files);
        number("uneven_sizes", knobs.load.has_uneven_sizes);
        number("loses_all_copies", knobs.loses_all_copies);
        if (knobs.load.has_keys) number("compacted_keys_max", static_cast<double>(limits.compacted_keys_max));
        number("loses_kept_files", knobs.loses_kept_files);
    }

    if (knobs.gateways) number("[gateways] every_s", static_cast<double>(knobs.gateway_every.ns) / 1e9);
}

}  // namespace

std::optional<Profile> parse_profile(std::string_view text) {
    for (size_t i = 0; i < std::size(kProfiles); ++i)
        if (kProfiles[i] == text) return static_cast<Profile>(i);
    return std::nullopt;
}

std::string_view text_of(Profile profile) { return kProfiles[static_cast<size_t>(profile)]; }

Knobs Knobs::generate(uint64_t seed, Profile profile, uint32_t members, std::optional<Duration> length) {
    Random random(seed * 0x2545f4914f6cdd1du + 7);
    Knobs knobs;

    // Always draw the count, so that overriding it does not affect the other random values.
    const uint32_t random_count = random_member_count(random, profile);
    knobs.cluster.members = members != 0 ? members : random_count;

    if (profile == Profile::speed) {
        knobs.cluster.members = members != 0 ? members : 5;
        knobs.load.appends_per_second = 10;
        knobs.length = length.value_or(seconds(600));
        return knobs;
    }

    if (profile == Profile::slow) {
        randomize_slow_run(random, knobs);
        knobs.length = length.value_or(knobs.length);
        randomize_atomic_appends(knobs, profile, seed);
        return knobs;
    }

    randomize_fault_groups(random, profile, knobs);
    if (knobs.network) randomize_network(random, knobs.net);

    knobs.net.user_timeout = random_time(random, seconds(1), seconds(6));
    knobs.topology_every = random_time(random, milliseconds(500), seconds(15));
    knobs.process_every = random_time(random, milliseconds(700), seconds(15));
    knobs.power_loss_share = static_cast<double>(random.below(11)) / 10;
    knobs.disk_every = random_time(random, seconds(1), seconds(20));
    knobs.time_every = random_time(random, seconds(2), seconds(30));
    knobs.clients_every = random_time(random, seconds(2), seconds(30));
    knobs.corruption_every = random_time(random, seconds(1), seconds(6));

    if (profile == Profile::names) {
        randomize_names_run(random, knobs, length.value_or(seconds(20)));
        return knobs;
    }

    if (knobs.churn) randomize_churn(random, knobs);
    if (knobs.time) knobs.rate_spread = random_chance(random, 0.3);
    if (profile != Profile::quiet) randomize_sizes(random, knobs);
    knobs.load.expects_corruption = knobs.corruption || knobs.net.corrupt > 0;

    // Most runs are short and a few are long: roughly log-uniform between 10 and 170 s.
    knobs.length = seconds(10) * (int64_t{1} << random.below(5)) + random_time(random, {}, seconds(10));
    if (profile == Profile::gateways) randomize_gateways(knobs, seed);
    if (profile == Profile::kept || profile == Profile::atomic)
        knobs.length = random_time(random, seconds(10), seconds(35));
    if (profile == Profile::keys) knobs.length = random_time(random, seconds(7), seconds(14));
    if (length) knobs.length = *length;

    // The order matters, because the later functions read and override what the earlier ones have chosen.
    randomize_archives(knobs, profile, seed);
    randomize_log_operator(knobs, profile, seed);
    randomize_restore(knobs, profile, seed);
    randomize_producer_names(knobs, seed);
    randomize_tls(knobs, seed);
    randomize_distance(knobs, profile, seed);
    randomize_greedy_client(knobs, profile, seed);
    randomize_segment_growth(knobs, seed);
    randomize_disks(knobs, profile, seed);
    randomize_topics(knobs, profile, seed);
    randomize_rules(knobs, profile, seed);
    randomize_cleaning(knobs, profile, seed);
    randomize_state_limits(knobs, profile, seed);
    randomize_atomic_appends(knobs, profile, seed);
    randomize_rivals(knobs, profile, seed);
    randomize_keys(knobs, profile, seed);
    return knobs;
}

Duration Knobs::random_clean_delay(Random& random) const {
    const Duration shortest = length <= seconds(40) ? milliseconds(100) : length / 100;
    return shortest * (int64_t{1} << random.below(5)) + random_time(random, {}, shortest);
}

std::string Knobs::text() const {
    std::string line = "members=" + std::to_string(cluster.members);
    auto flag = [&line](std::string_view name, bool on) {
        if (on) line.append(" ").append(name);
    };
    auto number = [&line](std::string_view name, double value) {
        if (value == 0) return;
        std::string digits = std::to_string(value);
        digits.resize(std::min(digits.size(), digits.find('.') + 4));
        line.append(" ").append(name).append("=").append(digits);
    };

    number("length_s", static_cast<double>(length.ns) / 1e9);
    describe_clients(*this, number);
    if (cluster.state.results_each_max < 128)
        number("answers_each_max", static_cast<double>(cluster.state.results_each_max));

    describe_state_limits(cluster, number);
    number("wal_keep_bytes", static_cast<double>(cluster.wal_keep_bytes));
    number("wal_idle_time_s", static_cast<double>(cluster.wal_idle_time.ns) / 1e9);
    flag("archives_first", cluster.archives_first);
    if (few_producers) number("producers_max", static_cast<double>(cluster.state.producers_max));
    if (few_producers) number("names_max", static_cast<double>(cluster.state.evicted_max));

    number("segment_bytes", static_cast<double>(cluster.segment_bytes));
    if (cluster.first_segment_bytes) number("first_segment_bytes", static_cast<double>(*cluster.first_segment_bytes));
    number("read_bytes_per_s", static_cast<double>(cluster.read_bytes_per_second));
    number("write_bytes_per_s", static_cast<double>(cluster.write_bytes_per_second));
    number("retention_bytes", static_cast<double>(retention_bytes));
    if (retention_bytes != 0) number("disk_bytes", static_cast<double>(cluster.disk_bytes));

    describe_links(net, number);
    flag("[network]", network);
    if (network) describe_network(net, number);
    flag("[topology]", topology);
    if (topology) number("every_s", static_cast<double>(topology_every.ns) / 1e9);
    flag("[process]", process);
    if (process) {
        number("every_s", static_cast<double>(process_every.ns) / 1e9);
        number("power", power_loss_share);
    }

    flag("[disk]", disk);
    if (disk) number("every_s", static_cast<double>(disk_every.ns) / 1e9);
    flag("[time]", time);
    if (time) number("rates", rate_spread);
    flag("[clients]", client_faults);

    flag("[churn]", churn);
    if (churn) {
        number("every_s", static_cast<double>(change_every_min.ns) / 5e8);
        number("operators", operators);
        number("strike", change_crash_chance);
    }

    number("restored_from", source_members);
    flag("one_otherwise", one_uses_other_backup);
    flag("certified", cluster.use_tls);
    flag("[retention]", log_operator);
    if (log_operator) number("every_s", static_cast<double>(log_operator_every.ns) / 1e9);
    number("cursor_workers", cursor_workers);
    if (slow_archives > Duration{}) number("slow_archives_s", static_cast<double>(slow_archives.ns) / 1e9);
    describe_topics_and_gateways(*this, number);

    flag("[damage]", corruption);
    if (corruption) number("every_s", static_cast<double>(corruption_every.ns) / 1e9);
    return line;
}

}  // namespace raftd::sim
