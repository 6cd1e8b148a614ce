// Runs savers on a weak bucket while the simulator's operators and faults act on the cluster, and checks the guarantees
// of docs/internals/design.md#buckets after every change to the bucket.
//
// RAFTD_SEEDS="FIRST COUNT" selects the seeds of the long runs, and RAFTD_TRACE=1 prints every event.
#include <gtest/gtest.h>

#include <sstream>

#include "sim/actors/log_operator.h"
#include "sim/actors/membership_churn.h"
#include "sim/actors/rule_operator.h"
#include "sim/actors/topic_operator.h"
#include "tests/simulated/cluster/bucket_fixture.h"

namespace raftd::sim {
namespace {

using backup::RestorablePeriod;
using Kind = BackupObject::Kind;
using By = RestoreTarget::By;

/// Returns the knobs of the profile `kept`, without the faults that matter only to members.
Knobs bucket_knobs(uint64_t seed) {
    Knobs knobs = Knobs::generate(seed, Profile::kept, 3, seconds(30));
    knobs.network = knobs.disk = knobs.time = knobs.corruption = knobs.client_faults = knobs.cluster.use_tls = false;
    knobs.keys.reset();
    knobs.rate_spread = 0;
    knobs.process_every = knobs.topology_every = seconds(8);
    knobs.change_every_min = seconds(4);
    knobs.load.appends_per_second = 30.0 / knobs.clients;
    knobs.load.bytes_max = std::min(knobs.load.bytes_max, 100u);
    knobs.cluster.segment_bytes = 32u << 10;
    if (seed % 3 != 0) knobs.cluster.wal_keep_bytes = 0;  // so that trims can overtake a saver
    return knobs;
}

bool is_in_period(const std::vector<RestorablePeriod>& periods, const RestoreTarget& target) {
    return std::ranges::any_of(periods, [&](const RestorablePeriod& period) {
        return target.by == By::lsn ? period.first_lsn <= target.value && target.value <= period.last_lsn
                                    : period.first_time_ms <= target.value && target.value <= period.last_time_ms;
    });
}

class BucketRun : public BucketFixture {
public:
    BucketRun(uint64_t seed, const Knobs& knobs)
        : BucketFixture(seed, knobs.cluster),
          knobs_(knobs),
          schedule_(Schedule::generate(knobs, seed)),
          random_(~seed) {
        cluster.add_retention_checker();
        rule_operator_.emplace(*this, cluster, 194, knobs.load.topics, knobs.load.has_keys);
        cluster.disk(1).archive_delay = knobs.slow_archives;
        log_operator_.sets_holds = knobs.sets_holds;
        for (uint32_t i = 1; i <= knobs.clients; ++i)
            clients_.push_back(std::make_unique<SimClient>(*this, oracle, i, cluster.names(), knobs.load));
        if (seed % 8 != 0) options_.keep = seconds(static_cast<int64_t>(random_.between(1, 8)));
        is_orderly_ = seed % 4 == 1;
        bucket.failure_chance = seed % 2 == 0 ? 0.02 : 0.005;
        bucket.deletion_failure_factor = 10;  // Deletions are rare, so few runs would otherwise have a late one.
        late_change_chance_ = seed % 4 == 0 ? 0.003 : 0.05;
        bucket.late_chance = is_orderly_ ? 0 : 0.6;
        bucket.omit_chance = is_orderly_ ? 0 : 0.05;
        bucket.discard_chance = bucket.failure_chance / 2;
        bucket.is_sorted = seed % 3 == 0;
        bucket.interfere = [this] { interfere(); };
        bucket.on_changed = std::bind_front(&BucketRun::on_changed, this);
        advance = std::bind_front(&BucketRun::run_schedule, this);
    }

    void run() {
        start_all();
        for (auto& client : clients_) client->start();
        started_at_ = now();
        while (now() < started_at_ + schedule_.end) {
            for (uint32_t number = 0; number < (is_orderly_ ? 1 : 2); ++number) step(number);
            advance(milliseconds(50));
            if (random_.chance(0.03)) check_restores();
            // Pruned snapshots are too rare to be left to chance.
            if (reached["pruned manifest"] > reached["restore of a pruned snapshot"] && is_newest_pruned())
                restore({}, true).value();
        }
        heal();
        // A saver catches up, and finally deletes everything that precedes the last record.
        for (const Instant end = now() + seconds(300); reported_ < committed() || has_expired_objects();) {
            if (now() > end)
                fail_run("the saver has reached entry {} of {}, or nothing expires", reported_, committed());
            step(0);
            advance(milliseconds(100));
        }
        is_orderly_ = true;
        check_restores();
        if (restore({}, true).value().index != reported_) fail_run("the last restore is incomplete");
    }

private:
    struct Saver {
        std::optional<SaverProcess> process;
        Instant due_at{};
        bool is_in_call = false;
    };

    void run_schedule(Duration time) {
        const Instant end = now() + time;
        for (; next_event_ < schedule_.events.size(); ++next_event_) {
            Schedule::Event& event = schedule_.events[next_event_];
            if (started_at_ + event.at > end) break;
            kernel.run_until(started_at_ + event.at);
            switch (event.group) {
                case Schedule::Group::change: churn_.start_change(event); break;
                case Schedule::Group::retention: log_operator_.start_operation(event); break;
                case Schedule::Group::topic: topic_operator_.start_operation(event); break;
                case Schedule::Group::rule: rule_operator_->start_operation(event); break;
                default: faults_.inject(event);
            }
        }
        kernel.run_until(end);
        if (active_ && !is_healed_ && random_.chance(0.001)) throw SaverKilled();
    }

    void heal() {
        is_healed_ = true;
        next_event_ = schedule_.events.size();
        churn_.stop();
        log_operator_.stop();
        for (auto& client : clients_) client->set_appending(false);
        faults_.heal_majority();
        faults_.heal_all();
        bucket.failure_chance = bucket.omit_chance = bucket.discard_chance = 0;
        while (bucket.apply_late_change()) check_periods();
        run_for(seconds(10));
    }

    /// Makes one call of a saver, if that is due. Starts the saver first if necessary.
    void step(uint32_t number) {
        Saver& saver = savers_[number];
        if (saver.is_in_call || now() < saver.due_at) return;
        const bool is_single_save = !saver.process && !is_healed_ && random_.chance(0.3);
        if (!saver.process) saver.process.emplace(*this, options_, number);
        saver.process->origin.follower_chance = is_healed_ ? 0 : 0.1;
        saver.process->origin.on_report = [this, &saver] {
            reported_ = std::max(reported_, saver.process->restorable());
            reached["gap"] += saver.process->origin.progress.has_gap;
            check_periods();
        };
        const std::optional<uint32_t> outer = std::exchange(active_, number);
        saver.is_in_call = true;
        Result<Duration> wait = Duration{};
        try {
            wait = is_single_save ? save_once(*saver.process) : saver.process->follow();
            if (is_single_save) saver.process.reset();
        } catch (const SaverKilled&) {
            saver.process.reset();
            wait = random_below(random_, seconds(random_.chance(0.4) ? 10 : 1));
            ++reached["killed saver"];
        }
        saver.is_in_call = false;
        active_ = outer;
        const Errc code = wait ? Errc::unavailable : wait.error().code;
        if (!wait) trace.print(now(), "s" + std::to_string(number), wait.error().message);
        // An object that a listing omits, or that the other saver has expired, looks lost.
        const bool is_expected = code == Errc::unavailable || code == Errc::unreachable || code == Errc::not_found;
        if (!is_expected && (is_orderly_ || code != Errc::damaged))
            fail_run("saver {} has failed: {}", number, wait.error().message);
        saver.due_at = now() + (wait ? *wait : milliseconds(200));
    }

    Result<Duration> save_once(SaverProcess& process) {
        const Lsn lsn_end = cluster.checker().committed_lsn_end();
        TRY(summary, process.saver.save());
        if (Lsn{summary.info.lsn() + 1} < lsn_end) fail_run("a save lacks records before LSN {}", lsn_end);
        reported_ = std::max(reported_, Index{std::max(summary.info.index(), summary.info.complete_at().index())});
        check_periods();
        ++reached["single save"];
        return Duration{};
    }

    /// Runs inside each call to the bucket. Sometimes pauses the saver while the other one continues.
    void interfere() {
        if (is_healed_) return;
        if (random_.chance(late_change_chance_)) bucket.apply_late_change();
        if (is_changed_) {
            is_changed_ = false;
            check_periods();
        }
        const Instant end = now() + random_below(random_, random_.chance(0.002) ? seconds(10) : milliseconds(5));
        do {
            if (!is_orderly_ && random_.chance(0.5)) step(1 - *active_);
            advance(std::clamp(end - now(), Duration{}, milliseconds(50)));
        } while (now() < end);
    }

    void on_changed(const std::string& name, bool is_late) {
        const BackupObject object = backup::parse_object({name, 1}).value();
        const bool is_stored = objects.contains(name);
        trace.print(now(), is_late ? "late" : "s" + std::to_string(*active_), (is_stored ? "put " : "delete ") + name);
        is_changed_ |= !is_stored || object.kind == Kind::manifest;
        reached["pruned manifest"] += is_stored && object.kind == Kind::manifest && object.last != object.after;
        if (is_late) ++reached[is_stored ? "late upload" : "late deletion"];
        if (!is_late && !is_stored) ++reached["deletion by saver " + std::to_string(*active_)];
    }

    bool is_newest_pruned() const {
        const std::vector<BackupObject> manifests = stored(Kind::manifest);
        return !manifests.empty() && manifests.back().last != manifests.back().after;
    }

    uint64_t cutoff_ms() {
        return options_.keep ? static_cast<uint64_t>(unix_ms(wall()) - options_.keep->ns / 1'000'000) : 0;
    }

    /// Requires that the reported point is restorable, as is each recent point that was restorable before.
    void check_periods() {
        const auto reader = BucketReader::open(reliable);
        if (!reader && reported_ == Index{} && periods_.empty()) return;
        const std::vector<RestorablePeriod> periods = reader.value()->periods().value();
        const Index end = (*reader)->select({}).value().last;
        const LogPoint reported = reported_ != Index{} ? point(reported_) : LogPoint{};
        const bool needs_lsn =
            reported.lsn_next > Lsn{1} && (end == reported_ || raw(reported.timestamp_ms) >= cutoff_ms());
        if (end < reported_ || (needs_lsn && !is_in_period(periods, {By::lsn, raw(reported.lsn_next) - 1})))
            fail_run("the reported entry {} is not restorable; the backup ends at entry {}", reported_, end);
        for (Index index = committed(); index > Index{1} && raw(point(index).timestamp_ms) >= cutoff_ms();
             index = index - 1) {
            const LogPoint at = point(index);
            const Lsn first = point(index - 1).lsn_next;
            for (const RestoreTarget target : {RestoreTarget{By::time_ms, raw(at.timestamp_ms)},
                                               RestoreTarget{By::lsn, at.lsn_next != first ? raw(first) : 0}})
                if (is_in_period(periods_, target) && !is_in_period(periods, target))
                    fail_run("the point {} of entry {} is no longer restorable", target.value, index);
        }
        periods_ = periods;
        reached["several periods"] += periods.size() > 1;
    }

    /// Requires that select() accepts exactly the points in the periods, and restores one of those points.
    void check_restores() {
        check_periods();
        if (periods_.empty()) return;
        const std::vector<BackupObject> manifests = stored(Kind::manifest);
        // Expiry may have missed a manifest if the bucket is weak or a saver was paused.
        const bool may_have_leftovers = !is_orderly_ && std::ranges::any_of(manifests, [&](const BackupObject& each) {
            return each.after > manifests.front().after && each.time_ms <= cutoff_ms();
        });
        if (!may_have_leftovers) open_reader()->verify().value();
        std::vector<RestoreTarget> targets, accepted;
        for (const RestorablePeriod& period : periods_)
            for (const auto& [by, first, last] : {std::tuple(By::lsn, period.first_lsn, period.last_lsn),
                                                  std::tuple(By::time_ms, period.first_time_ms, period.last_time_ms)})
                for (const uint64_t value : {first - 1, first, first + random_.below(last + 1 - first), last, last + 1})
                    targets.push_back({by, value});
        const BackupObject& manifest = manifests[random_.below(manifests.size())];
        targets.insert(targets.end(), {{By::lsn, raw(manifest.lsn_next) - 1}, {By::time_ms, manifest.time_ms}});
        const auto reader = open_reader();
        for (const RestoreTarget& target : targets) {
            const auto selection = reader->select(target);
            const bool has_wrong_error = !selection && !may_have_leftovers && selection.error().code != Errc::not_found;
            if (selection.has_value() != is_in_period(periods_, target) || has_wrong_error)
                fail_run("the periods and select() disagree about the point {}", target.value);
            if (selection) accepted.push_back(target);
        }
        RestoreTarget target = accepted[random_.below(accepted.size())];
        for (const BackupObject& pruned : manifests)
            if (const RestoreTarget later{By::time_ms, pruned.time_ms + random_.below(1000)};
                pruned.last != pruned.after && is_in_period(periods_, later) && random_.chance(0.5))
                target = later;
        const Result<LogPoint> end = restore(random_.chance(0.3) ? std::nullopt : std::optional(target), true);
        // A restore refuses a point before the end of the first append, because no record would remain.
        const bool is_in_first_append =
            target.by == By::lsn && std::ranges::any_of(periods_, [&](const auto& period) {
                return period.first_lsn <= target.value && target.value < last_lsn_of_append(period.first_lsn);
            });
        if (!end && !(is_in_first_append && end.error().code == Errc::not_found))
            fail_run("cannot restore the point {}: {}", target.value, end.error().message);
    }

    /// Returns the last LSN of the batch or atomic append that contains `lsn`, or 0 if `lsn` is not committed.
    uint64_t last_lsn_of_append(uint64_t lsn) {
        for (Index index{1}; index <= committed(); index = index + 1)
            if (raw(point(index).lsn_next) > lsn && !is_inside_append(index)) return raw(point(index).lsn_next) - 1;
        return 0;
    }

    /// Returns true unless the oldest snapshot has all records and no object precedes that snapshot.
    bool has_expired_objects() {
        if (!options_.keep) return false;
        backup::BucketCatalog catalog = open_reader()->catalog();
        const BackupObject base = catalog.manifests().front();
        const Result<backup::SavedSnapshot> saved = catalog.read_snapshot(base);
        if (!saved || base.lsn_next != cluster.checker().committed_lsn_end()) return true;
        const auto files = saved->manifest.files();
        return std::ranges::any_of(objects, [&](const auto& item) {
            const BackupObject object = backup::parse_object({item.first, 1}).value();
            if (object.kind == Kind::log) return object.last <= base.after;
            if (object.kind == Kind::manifest) return object.after > base.after && object.time_ms <= cutoff_ms();
            return object.after < base.after && !files.contains(object.file());
        });
    }

    const Knobs knobs_;
    Schedule schedule_;
    Random random_;
    std::vector<std::unique_ptr<SimClient>> clients_;
    TopicOperator topic_operator_{*this, cluster, 196, knobs_.load.topics};
    FaultInjector faults_{*this, cluster, clients_, knobs_};
    MembershipChurn churn_{*this, cluster, clients_, faults_, knobs_};
    LogOperator log_operator_{*this, cluster, 198};
    std::optional<RuleOperator> rule_operator_;
    Instant started_at_{};
    size_t next_event_ = 0;

    backup::SaverOptions options_{.keep = {},
                                  .log_interval = milliseconds(300),
                                  .check_interval = seconds(1),
                                  .snapshot_interval = seconds(2),
                                  .snapshot_log_bytes = 8u << 10,
                                  .snapshot_age_max = seconds(5),
                                  .log_object_bytes = 4u << 10,
                                  .part_bytes = 2u << 10};
    double late_change_chance_ = 0;  // that a change of a failed call takes effect within a later call
    Saver savers_[2];
    std::optional<uint32_t> active_;  // the saver whose call is the innermost one
    bool is_orderly_ = false;         // there is one saver, and the bucket has no late changes or incomplete listings
    bool is_healed_ = false, is_changed_ = false;
    Index reported_{};                       // the last entry that any saver has reported as restorable
    std::vector<RestorablePeriod> periods_;  // as of the last check
};

/// Returns the number of runs that have reached each case.
std::map<std::string, uint64_t> run_bucket_seeds(uint64_t first, uint64_t count) {
    std::map<std::string, uint64_t> reached;
    for (uint64_t seed = first; seed < first + count; ++seed) {
        BucketRun run(seed, bucket_knobs(seed));
        try {
            run.run();
        } catch (const std::exception& failure) {
            ADD_FAILURE() << failure.what() << "\nrepeat: RAFTD_SEEDS='" << seed
                          << " 1' test_bucket --gtest_filter=BucketRandom.ManySeeds";
        }
        for (const auto& [name, times] : run.reached) reached[name] += times != 0;
    }
    return reached;
}

TEST(BucketRandom, FewSeeds) { EXPECT_NE(run_bucket_seeds(1, 2)["deletion by saver 0"], 0u); }

TEST(BucketRandom, ManySeeds) {
    constexpr uint64_t kSeeds = 18;
    uint64_t first = 23, count = kSeeds;
    const char* seeds = std::getenv("RAFTD_SEEDS");
    ASSERT_TRUE(seeds == nullptr || std::istringstream(seeds) >> first >> count);
    std::map<std::string, uint64_t> reached = run_bucket_seeds(first, count);
    for (const char* name :
         {"single save", "killed saver", "pruned manifest", "gap", "several periods", "deletion by saver 0",
          "deletion by saver 1", "late upload", "late deletion", "restore inside a snapshot",
          "restore of a pruned snapshot", "start with cursors", "start with an unfinished round",
          "start with kept files", "kept record", "compacted record"}) {
        std::printf("%4zu of %zu runs: %s\n", reached[name], count, name);
        EXPECT_TRUE(reached[name] != 0 || count < kSeeds) << name;
    }
}

/// One saver on a bucket that discards, corrupts and loses objects, and receives those of a second cluster. The damage
/// to stored objects happens between the saver's calls, because no saver can notice it between a read and a deletion.
class HostileRun : public BucketCluster {
public:
    explicit HostileRun(uint64_t seed) : BucketCluster(single_member()), random_(seed) {
        options.keep = seconds(static_cast<int64_t>(random_.between(1, 6)));
        options.check_interval = seconds(2);
        options.part_bytes = seed % 2 == 0 ? 128 : 4096;
        bucket.is_sorted = false;
        bucket.failure_chance = bucket.discard_chance = bucket.garble_chance = 0.005;
        bucket.on_changed = [this](const std::string& name, bool) { check_change(name); };
    }

    void run() {
        for (int step = 0; step < 60; ++step) {
            append(static_cast<int>(random_.between(1, 20)));
            if (options.part_bytes == 4096 && random_.chance(0.1)) trim();  // The other runs outgrow one check.
            if (random_.chance(0.05)) process.reset();
            if (random_.chance(0.15)) damage();
            if (random_.chance(0.2)) corrupt_newest_archive();
            if (random_.chance(0.3)) objects.erase(std::exchange(foreign_, {}));
            follow_and_check();
        }
        objects.erase(std::exchange(foreign_, {}));
        bucket.failure_chance = bucket.discard_chance = bucket.garble_chance = 0;
        for (int step = 0; !follow_and_check(); ++step) {
            if (step == 100) fail_run("the saver has not recovered");
            run_for(seconds(1));
        }
    }

private:
    static ClusterOptions single_member() {
        ClusterOptions result = no_log_kept();
        result.members = 1;
        return result;
    }

    /// Allows the number of checks that the documentation states for finding damage.
    void excuse(size_t checks) {
        excused_checks_ = std::max(excused_checks_, checks);
        checked_at_ = now();
    }
    size_t rotation_checks() const { return objects.size() / backup::BucketChecker::kRotationObjects + 2; }

    void damage() {
        const auto kind = static_cast<StoredKind>(random_.below(3));
        const std::vector<BackupObject> candidates = stored(kind);
        if (candidates.empty() || !foreign_.empty()) return;
        const BackupObject& victim = candidates[random_.below(candidates.size())];
        const uint64_t choice = random_.below(5);
        if (choice == 0 && kind != StoredKind::log) {
            foreign_ = add_foreign(victim);
        } else if (choice <= 1) {
            objects.erase(victim.info.name);
        } else {
            objects.at(victim.info.name)[random_.below(victim.info.bytes)] ^= 1;
            excuse(rotation_checks());
        }
        excuse(1);
        newest_ = find_newest_intact();
    }

    /// Earlier snapshots can do without this archive, so it decides whether they may expire.
    void corrupt_newest_archive() {
        std::vector<BackupObject> parts = stored(StoredKind::part);
        std::erase_if(parts, [](const BackupObject& part) { return !snapshot::is_archive_name(part.file()); });
        if (parts.empty() || !foreign_.empty()) return;
        ++objects.at(std::ranges::max(parts, {}, &BackupObject::after).info.name)[0];
        excuse(rotation_checks());
        newest_ = find_newest_intact();
    }

    /// Returns the last entry that can be restored from the intact objects.
    Index find_newest_intact() {
        const auto is_lost = [&](const BackupObject& object) {
            return !backup::fetch_objects(reliable, std::array{&object}).value().front();
        };
        backup::BucketCatalog catalog(reliable, std::nullopt);
        std::vector<BackupObject> log = catalog.list_log(Index{}).value();
        std::erase_if(log, is_lost);
        Index newest{};
        for (const BackupObject& manifest : stored(StoredKind::manifest)) {
            const Result<backup::SavedSnapshot> saved = catalog.read_snapshot(manifest);
            if (!saved || std::ranges::any_of(saved->manifest.parts, is_lost)) continue;
            const std::vector<const BackupObject*> sequence = backup::follow_log(log, manifest.after);
            const Index end = sequence.empty() ? manifest.after : sequence.back()->last;
            if (end >= manifest.last) newest = std::max(newest, end);
        }
        return newest;
    }

    /// Requires that expiry never makes the newest restorable point older, and that a shared prefix is left alone.
    void check_change(const std::string& name) {
        const bool is_deletion = !objects.contains(name);
        const Index before = std::exchange(newest_, find_newest_intact());
        if (is_deletion && newest_ < before) fail_run("deleting {} has lost the entries after {}", name, newest_);
        if (!foreign_.empty() && (is_deletion || has_seen_foreign_))
            fail_run("{} has changed in a shared prefix", name);
        if (!is_deletion && newest_ < before) excuse(rotation_checks());  // A corrupt upload has replaced an object.
        reached["deletion"] += is_deletion;
    }

    /// Requires that the reported point can be restored. Returns true if it was restored and nothing remains to do.
    bool follow_and_check() {
        // A new process starts the rotation from the beginning.
        if (!process && excused_checks_ + (newest_ < reported_) != 0) excuse(rotation_checks());
        const Result<Duration> wait = follow();
        has_seen_foreign_ = !foreign_.empty() && code_of(wait) == Errc::conflict;
        reached["conflict"] += has_seen_foreign_;
        reached["withdrawal"] += code_of(wait) == Errc::damaged;
        const std::optional<backup::PointEvidence>& evidence = process->origin.progress.restorable;
        if (!evidence) return false;
        reported_ = std::max(reported_, evidence->end().index);
        if (evidence->checked_at() > checked_at_ && excused_checks_ != 0) --excused_checks_;
        checked_at_ = std::max(checked_at_, evidence->checked_at());
        if (excused_checks_ != 0) return false;
        const Result<LogPoint> end = restore(RestoreTarget{.value = raw(evidence->end().lsn_next) - 1});
        if (!end) fail_run("the reported entry {} is not restorable: {}", evidence->end().index, end.error().message);
        ++reached["restore"];
        return wait && evidence->end().index == committed();
    }

    Random random_;
    std::string foreign_;  // the name of the second cluster's object, if there is one
    bool has_seen_foreign_ = false;
    Index newest_{}, reported_{};
    size_t excused_checks_ = 0;  // the reports may be wrong until this many checks after `checked_at_` have passed
    Instant checked_at_{};
};

// RAFTD_SEEDS="FIRST COUNT" selects other seeds.
TEST(BucketHostile, ReportedPointIsRestorableAndExpiryLosesNothing) {
    uint64_t first = 1, count = 6;
    const char* seeds = std::getenv("RAFTD_SEEDS");
    ASSERT_TRUE(seeds == nullptr || std::istringstream(seeds) >> first >> count);
    std::map<std::string, uint64_t> reached;
    for (uint64_t seed = first; seed < first + count; ++seed) {
        HostileRun run(seed);
        try {
            run.run();
        } catch (const std::exception& failure) {
            ADD_FAILURE() << failure.what() << "\nrepeat with RAFTD_SEEDS='" << seed << " 1'";
        }
        for (const auto& [name, times] : run.reached) reached[name] += times;
    }
    for (const char* name : {"deletion", "conflict", "withdrawal", "restore"}) {
        std::printf("%6zu times: %s\n", reached[name], name);
        EXPECT_TRUE(reached[name] != 0 || seeds != nullptr) << name;
    }
}

}  // namespace
}  // namespace raftd::sim
