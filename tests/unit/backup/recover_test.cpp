// Tests the creation of a new cluster from a stopped member's data directory.
// tests/simulated/crash_points/directories_test.cpp covers power loss during the operation.
#include <gtest/gtest.h>

#include "tests/support/stopped_member.h"

namespace raftd::backup {
namespace {

constexpr LogLayout kLogLayouts[] = {LogLayout::no_snapshot, LogLayout::overlaps_archives, LogLayout::after_archives};

std::map<std::string, std::string> read_tree(const sim::SimStorage& storage, const std::string& dir) {
    std::map<std::string, std::string> contents;
    sim::SimStorage copy = storage;
    sim::SimFiles files(copy);
    for (const std::string& path : storage.paths()) {
        if (!path.starts_with(dir + "/")) continue;
        EXPECT_EQ(io::read_file(files, path, 64u << 20, contents[path]).error, 0);
    }
    return contents;
}

TEST(Recover, EveryNewMemberHasAllData) {
    for (const LogLayout log : kLogLayouts) {
        SCOPED_TRACE(static_cast<int>(log));
        StoppedMember old(log);
        sim::SimFiles files(old.storage);
        const std::map<std::string, std::string> before = read_tree(old.storage, "/old");
        EXPECT_EQ(open_member_source(files, "/old/data")->next_id, NodeId{9})
            << "higher than every ID that was ever used";
        auto genesis = recover(files, restore_plan(2));
        ASSERT_TRUE(genesis) << genesis.error().message;
        EXPECT_FALSE(old.storage.has_unsynced());
        for (const char* path : {"/new/m1/data", "/new/m2/data"}) expect_recovered(files, path, old);
        const conf::ClusterSpec spec = read_cluster_spec(files, "/new");
        EXPECT_EQ(spec.config_index, raw(old.cluster.log.end.index) + 1);
        EXPECT_EQ(read_tree(old.storage, "/old"), before);
        if (log != LogLayout::no_snapshot) {
            const state::State state = load_snapshot_state(files, *snapshot::inspect_data_dir(files, "/new/m2/data"));
            EXPECT_NE(state.producers().find("job"), nullptr) << "producers are preserved";
            EXPECT_EQ(state.retention().cursors().of_log().size(), 6u)
                << "later cursors appear when the log is applied";
        }
        // The result is an ordinary data directory, so it can be recovered again.
        RestoredCluster next = restore_plan(1);
        next.dir = "/newer";
        auto again = recover(files, next, "/new/m1/data");
        ASSERT_TRUE(again) << again.error().message;
        EXPECT_GT(read_cluster_spec(files, "/newer").members[0].id, spec.members[1].id);
    }
}

// Machines that restore independently may have been given the directories of different members.
TEST(Recover, DifferentLogYieldsDifferentGenesis) {
    for (const LogLayout log : kLogLayouts) {
        StoppedMember old(log), same(log), other(log, {1, 2, 3});
        std::vector<uint64_t> geneses;
        for (StoppedMember* member : {&old, &same, &other}) {
            sim::SimFiles files(member->storage);
            RestoredCluster cluster = restore_plan(2);
            for (conf::MemberSpec& spec : cluster.spec.members) spec.id = spec.id + 10;
            auto genesis = recover(files, cluster);
            ASSERT_TRUE(genesis) << genesis.error().message;
            geneses.push_back(snapshot::genesis_hash(*genesis));
        }
        EXPECT_EQ(geneses[0], geneses[1]);
        EXPECT_NE(geneses[0], geneses[2]);
    }
}

TEST(Recover, RestoresToEveryBatchBoundary) {
    for (const LogLayout log : kLogLayouts) {
        const StoppedMember old(log);
        for (const uint64_t upto : old.cluster.batch_ends) {
            SCOPED_TRACE(upto);
            sim::SimStorage storage = old.storage;
            sim::SimFiles files(storage);
            auto genesis = recover(files, restore_plan(1), "/old/data", RestoreTarget{RestoreTarget::By::lsn, upto});
            ASSERT_TRUE(genesis) << genesis.error().message;
            auto member = open_and_verify(files, "/new/m1/data");
            ASSERT_TRUE(member) << member.error().message;
            EXPECT_EQ(member->last.lsn_next, Lsn{upto + 1});
            EXPECT_EQ(read_cluster_spec(files, "/new").config_index, raw(member->config.index));
        }
        sim::SimStorage storage = old.storage;
        sim::SimFiles files(storage);
        const uint64_t beyond = old.cluster.batch_ends.back() + 1;
        auto genesis = recover(files, restore_plan(1), "/old/data", RestoreTarget{RestoreTarget::By::lsn, beyond});
        ASSERT_FALSE(genesis);
        EXPECT_EQ(genesis.error().code, Errc::not_found);
    }
}

// A checkpoint retains its archive after the archive's records are trimmed, until a later trim drops the
// checkpoint too. A log that ends before the later trim would list the checkpoint without its data.
TEST(Recover, RefusesEarlierPointIfCheckpointArchiveWasDeleted) {
    BackupSource cluster(1);
    const uint64_t first = raw(cluster.log.end.lsn_next);
    cluster.apply_entry(cluster.log.put_checkpoint(first - 1, 1, 0, 1));
    cluster.apply_entry(cluster.log.take_snapshot());
    cluster.write_records(3, 0, 0);
    cluster.apply_entry(cluster.log.trim(first));
    cluster.apply_entry(cluster.log.take_snapshot());
    const StoppedMember old(LogLayout::after_archives, {1, 2, 3}, std::move(cluster));
    ASSERT_EQ(old.cluster.state.retention().checkpoints().all().size(), 1u);
    for (const bool released : {false, true}) {
        sim::SimStorage storage = old.storage;
        sim::SimFiles files(storage);
        snapshot::SnapshotManifest manifest = *snapshot::inspect_data_dir(files, "/old/data").value().current.snapshot;
        manifest.archives.erase(manifest.archives.begin(), manifest.archives.end() - (released ? 1 : 2));
        manifest.is_pruned = released;
        ASSERT_EQ(manifest.log_start().index < old.cluster.state.gapless_index(), !released);
        ASSERT_TRUE(snapshot::publish(files, "/old/data/snapshot", manifest));
        auto genesis = recover(files, restore_plan(1), "/old/data", RestoreTarget{RestoreTarget::By::lsn, first + 2});
        EXPECT_EQ(genesis ? Errc::ok : genesis.error().code, released ? Errc::conflict : Errc::ok);
    }
}

// A member with a full disk cleans its files before a snapshot includes the plan, and may then crash.
TEST(Recover, NeedsTheLogUpToThePlanThatCleanedTheFiles) {
    const auto add_plan = [](BackupSource& cluster) {
        pb::Command rule;
        rule.mutable_request()->mutable_change_rule()->set_pattern("audit");
        cluster.apply_entry(cluster.log.add(rule));
        pb::Command creation;
        creation.mutable_request()->mutable_create_topics()->add_names("audit");
        cluster.apply_entry(cluster.log.add(creation));
        cluster.plan_round();
        cluster.write_records(1, 0, 0);
    };
    const StoppedMember old(LogLayout::after_archives, {1, 2, 3}, BackupSource(1), add_plan);
    const Index plan_index = old.cluster.state.cleaning().plan()->index;
    const uint64_t last = old.cluster.batch_ends.back();
    struct Case {
        snapshot::CleaningProgress cleaning;
        uint64_t upto;
        Errc expected;
    };
    for (const Case& each :
         {Case{{0, 0, 1, plan_index}, last, Errc::ok}, Case{{0, 0, 1, plan_index}, last - 1, Errc::conflict},
          Case{{0, 0, 1, plan_index}, 5, Errc::conflict},
          Case{{0, 0, 1, old.cluster.log.end.index + 1}, 0, Errc::conflict},
          Case{{0, 0, 2, plan_index}, 0, Errc::conflict}}) {
        sim::SimStorage storage = old.storage;
        sim::SimFiles files(storage);
        snapshot::SnapshotManifest manifest = *snapshot::inspect_data_dir(files, "/old/data").value().current.snapshot;
        manifest.cleaning = each.cleaning;
        manifest.is_pruned = true;
        ++manifest.revision;
        ASSERT_TRUE(snapshot::publish(files, "/old/data/snapshot", manifest));
        std::optional<RestoreTarget> upto;
        if (each.upto != 0) upto = RestoreTarget{RestoreTarget::By::lsn, each.upto};
        const auto genesis = recover(files, restore_plan(1), "/old/data", upto);
        ASSERT_EQ(genesis ? Errc::ok : genesis.error().code, each.expected) << each.upto;
        if (!genesis) continue;
        EXPECT_EQ(snapshot::inspect_data_dir(files, "/new/m1/data").value().current.snapshot->cleaning, each.cleaning);
    }
}

TEST(Recover, RefusesRemovedMember) {
    StoppedMember old(LogLayout::no_snapshot, {2, 3});
    sim::SimFiles files(old.storage);
    auto member = open_and_verify(files, "/old/data");
    ASSERT_FALSE(member);
    EXPECT_EQ(member.error().code, Errc::conflict);
    EXPECT_NE(member.error().message.find("n1 was removed from its cluster at entry"), std::string::npos)
        << member.error().message;
}

TEST(Recover, RefusesIncompleteDirectory) {
    StoppedMember old(LogLayout::no_snapshot);
    old.storage.remove("/old/data/identity.toml");
    sim::SimFiles files(old.storage);
    auto member = open_and_verify(files, "/old/data");
    ASSERT_FALSE(member);
    EXPECT_EQ(member.error().code, Errc::conflict);
}

// Startup trusts the footer of a sealed segment and reads no archives, but recovery must verify every entry.
TEST(Recover, RefusesCorruptionInAnyFile) {
    const StoppedMember intact(LogLayout::after_archives);
    uint64_t cases = 0;
    for (const std::string& path : intact.storage.paths()) {
        const bool log = path.ends_with(".wal");
        if (!log && (!path.starts_with("/old/data/snapshot/") || path.ends_with("manifest-0.json"))) continue;
        SCOPED_TRACE(path);
        sim::SimStorage storage = intact.storage;
        ASSERT_TRUE(storage.flip_bit(path, log ? wal::kFirstGroupOffset + 300 : 20, 2));
        ASSERT_TRUE(!path.ends_with("CURRENT") || storage.flip_bit(path, 21, 2));  // one byte can be corrected
        sim::SimFiles files(storage);
        auto member = open_and_verify(files, "/old/data");
        ASSERT_FALSE(member);
        EXPECT_EQ(member.error().code, Errc::damaged) << member.error().message;
        ++cases;
        if (!path.ends_with(".zst")) continue;
        storage = intact.storage;
        storage.remove(path);
        EXPECT_FALSE(open_and_verify(files, "/old/data"));
    }
    EXPECT_GE(cases, 7u);
}

// Indexes and CURRENT can be derived from intact data, so their corruption must not prevent a recovery.
TEST(Recover, RebuildsDerivedData) {
    StoppedMember intact(LogLayout::after_archives), old(LogLayout::after_archives);
    uint64_t corrupted = 0;
    for (const std::string& path : old.storage.paths())
        if (path.ends_with(".zst") || path.ends_with("CURRENT"))
            corrupted += old.storage.flip_bit(path, old.storage.size_of(path) - 10, 2);
    sim::SimFiles files(old.storage), intact_files(intact.storage);
    EXPECT_EQ(open_and_verify(files, "/old/data").value().warnings.size(), corrupted);
    ASSERT_TRUE(recover(files, restore_plan(1)) && recover(intact_files, restore_plan(1)));
    EXPECT_FALSE(old.storage.has_unsynced());
    EXPECT_TRUE(read_tree(old.storage, "/new") == read_tree(intact.storage, "/new"));
}

/// Returns the state of the first new member after it has applied its entire log.
state::State replay_recovered(io::Files& files) {
    const RestoreSource member = open_and_verify(files, "/new/m1/data").value();
    state::State state = member.backup
                             ? load_snapshot_state(files, member.dir)
                             : state::State(backup_source().limits, member.dir.base, kFirstFeatureLevel, member.config);
    EXPECT_TRUE(for_each_log_chunk(files, member, [&](ByteView entries) {
        EntryCursor cursor(entries);
        while (const EntryHeader* header = cursor.next()) state.apply(*header, cursor.body());
        return Result<void>();
    }));
    return state;
}

// The manifest has the old level, so only the log shows that this version could misread the later entries (H17).
TEST(Recover, RefusesALogThatRaisesTheFeatureLevelTooFar) {
    for (const LogLayout log : kLogLayouts) {
        for (const uint32_t level : {feature_level_max(), feature_level_max() + 1}) {
            StoppedMember old(log, {1, 2, 3}, BackupSource(1),
                              [&](BackupSource& cluster) { cluster.apply_entry(cluster.log.raise_feature(level)); });
            sim::SimFiles files(old.storage);
            const auto recovered = recover(files, restore_plan(1));
            EXPECT_EQ(recovered ? Errc::ok : recovered.error().code,
                      level > feature_level_max() ? Errc::too_new : Errc::ok);
        }
    }
}

// The trims in the log must have their original effect, which depends on the policy, but no later trim may have any.
TEST(Recover, TurnsThePolicyOffAfterReplayingTheLog) {
    for (const LogLayout log : kLogLayouts) {
        for (const bool is_policy_archived : {false, true}) {
            BackupSource archived(1);
            if (is_policy_archived) archived.apply_entry(archived.log.keep_records(10));
            archived.apply_entry(archived.log.set_cursor("billing", 4, true));
            archived.add_archives(1);
            StoppedMember old(log, {1, 2, 3}, std::move(archived), [&](BackupSource& cluster) {
                if (!is_policy_archived) cluster.apply_entry(cluster.log.keep_records(10));
                cluster.apply_entry(cluster.log.advance_cursor("billing", 8));
                cluster.apply_entry(cluster.log.trim(20, state::TrimReason::records));
                cluster.apply_entry(cluster.log.remove_cursor("billing"));
            });
            sim::SimFiles files(old.storage);
            const SourceRetention retention =
                read_source_retention(files, open_and_verify(files, "/old/data").value()).value();
            EXPECT_TRUE(retention.first_lsn == Lsn{8} && retention.policy.records == 10 && retention.holds.empty());
            ASSERT_TRUE(recover(files, restore_plan(1)));
            EXPECT_EQ(read_cluster_spec(files, "/new").config_index, raw(old.cluster.log.end.index) + 1);
            state::State state = replay_recovered(files);
            EXPECT_FALSE(state.retention().policy().is_bounded());
            daemon::StateLog leader;
            leader.end = state.point(), leader.term = state.point().term;
            daemon::apply(state, leader.trim(50, state::TrimReason::records));
            EXPECT_EQ(state.trim_point(), Lsn{8});
        }
    }
}

// The report must name the records that the new cluster has, whether or not a hold has stopped the trim.
TEST(Recover, ReportsTrimThatPassedAnExceededHold) {
    for (const uint64_t hold_bytes_max : {uint64_t{1}, uint64_t{1} << 30}) {
        StoppedMember old(LogLayout::after_archives, {1, 2, 3}, BackupSource(1), [&](BackupSource& cluster) {
            cluster.apply_entry(cluster.log.set_cursor("billing", 4, true, hold_bytes_max));
            cluster.apply_entry(cluster.log.trim(20));
        });
        sim::SimFiles files(old.storage);
        const SourceRetention retention =
            read_source_retention(files, open_and_verify(files, "/old/data").value()).value();
        EXPECT_EQ(retention.first_lsn, hold_bytes_max == 1 ? Lsn{20} : Lsn{4});
        ASSERT_TRUE(recover(files, restore_plan(1)));
        EXPECT_EQ(replay_recovered(files).trim_point(), retention.first_lsn);
    }
}

TEST(Recover, TargetInsideFirstBatchOfTheLogKeepsTheSnapshot) {
    BackupSource archived(1);
    archived.apply_entry(archived.log.keep_records(10));
    archived.add_archives(1);
    const StoppedMember old(LogLayout::after_archives, {1, 2, 3}, std::move(archived));
    for (const RestoreTarget& upto : {RestoreTarget{RestoreTarget::By::lsn, raw(old.at.lsn_next) + 1},
                                      RestoreTarget{RestoreTarget::By::time_ms, raw(old.at.timestamp_ms) + 1}}) {
        sim::SimStorage storage = old.storage;
        sim::SimFiles files(storage);
        const auto genesis = recover(files, restore_plan(1), "/old/data", upto);
        ASSERT_TRUE(genesis) << genesis.error().message;
        const state::State state = replay_recovered(files);
        EXPECT_EQ(state.point(), old.at);
        EXPECT_NE(state.producers().find("job"), nullptr);
        EXPECT_FALSE(state.retention().policy().is_bounded());
    }
}

TEST(Recover, RefusesTargetBeforeTheFirstRecord) {
    StoppedMember old(LogLayout::no_snapshot);
    sim::SimFiles files(old.storage);
    for (const RestoreTarget& upto :
         {RestoreTarget{RestoreTarget::By::lsn, 1},
          RestoreTarget{RestoreTarget::By::time_ms, old.cluster.records.at(1).timestamp_ms - 1}})
        EXPECT_EQ(recover(files, restore_plan(1), "/old/data", upto).error().code, Errc::not_found);
}

// The hint of the error must lead to a recovery, but must not hide corruption among the records that are kept.
TEST(Recover, KeepsTheRecordsBeforeCorruption) {
    StoppedMember old(LogLayout::after_archives);
    const std::string segment = "/old/data/wal/" + wal::segment_name(1);
    ASSERT_TRUE(old.storage.flip_bit(segment, wal::kFirstGroupOffset + 300, 2));
    sim::SimFiles files(old.storage);
    const Error failure = open_and_verify(files, "/old/data").error();
    const Lsn last_intact = old.at.lsn_next + 2;  // the corruption is in the second batch
    EXPECT_NE(failure.hint.find("--to " + std::to_string(raw(last_intact)) + " "), std::string::npos) << failure.hint;
    for (const Lsn lsn : {old.at.lsn_next - 1, last_intact, last_intact + 1}) {
        RestoreSource member = open_member_source(files, "/old/data").value();
        ignore_log_after(files, member, lsn);
        EXPECT_EQ(verify_source(files, member).has_value(), lsn <= last_intact);
    }
}

/// Replaces the member's log with an empty log at the genesis, like an old copy of wal/.
void roll_back_log(StoppedMember& member) {
    for (const std::string& path : member.storage.paths())
        if (path.ends_with(".wal")) member.storage.remove(path);
    wal::Options options;
    options.dir = "/old/data/wal";
    options.cluster_id = member.cluster.genesis.cluster_id;
    options.incarnation = member.cluster.genesis.members[0].incarnation;
    options.base = snapshot::genesis_point(member.cluster.genesis);
    options.first_segment_bytes = options.segment_bytes = 64 << 10;
    sim::SimFiles files(member.storage);
    wal::OfflineWriter writer(files, options, {Term{9}, NodeId{2}});
    EXPECT_TRUE(writer.finish());
}

TEST(Recover, WarnsIfOnlyTheSnapshotIsLeft) {
    StoppedMember old(LogLayout::after_archives);
    sim::SimFiles files(old.storage);
    const RestoreSource verified = open_and_verify(files, "/old/data").value();
    roll_back_log(old);
    snapshot::BootState boots;
    boots.durable_end = DurableEnd{};
    boots.durable_end->last = old.cluster.log.end;
    ASSERT_TRUE(snapshot::write_boots(files, "/old/data", boots));
    const auto member = open_and_verify(files, "/old/data");
    ASSERT_TRUE(member) << member.error().message;
    EXPECT_EQ(member->last, old.at);
    ASSERT_EQ(member->warnings.size(), 1u);
    EXPECT_TRUE(member->warnings[0].ends_with("will reuse their LSNs"));
    RestoredCluster cluster = restore_plan(1);
    renumber_members(cluster.spec, verified.next_id);
    EXPECT_FALSE(create_restored_cluster(files, verified, cluster)) << "the log shrank after it was verified";
}

// Skipping the entry could reuse a member ID.
TEST(Recover, RefusesInvalidMembershipEntry) {
    StoppedMember old(LogLayout::after_archives, {1, 2, 3}, BackupSource(), [](BackupSource& cluster) {
        cluster.apply_entry(cluster.log.add(EntryKind::membership, std::vector<std::byte>(8, std::byte{0xff})));
    });
    sim::SimFiles files(old.storage);
    const auto member = open_and_verify(files, "/old/data");
    ASSERT_FALSE(member);
    EXPECT_NE(member.error().message.find("cannot decode the membership entry"), std::string::npos);
}

TEST(Recover, ReportsLeftoverStagingDirectory) {
    StoppedMember old(LogLayout::no_snapshot);
    sim::SimFiles files(old.storage);
    RestoredCluster cluster = restore_plan(1);
    cluster.should_continue = [] { return false; };
    auto stopped = recover(files, cluster);
    ASSERT_FALSE(stopped);
    EXPECT_EQ(stopped.error().message, "interrupted; nothing was created");
    auto again = recover(files, restore_plan(1));
    ASSERT_FALSE(again);
    EXPECT_EQ(again.error().hint, "if no other restore is running: rm -r /new.unfinished");
}

}  // namespace
}  // namespace raftd::backup
