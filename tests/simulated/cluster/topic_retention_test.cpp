// Tests retention per topic under faults that random runs cannot produce, or whose repair they do not await. The
// simulator's model checks every manifest, every deletion and every read (sim/monitors/file_checker.h).
#include "tests/simulated/cluster/topic_retention_fixture.h"

namespace raftd::sim {
namespace {

// Without the member's own check, a bug in the plan would destroy every copy of a record.
TEST_F(SimTopicRetention, MemberKeepsItsSourcesIfThePlanOmitsALiveBatch) {
    const uint32_t member = follower();
    cluster.disk(member).archive_delay = milliseconds(100);  // the round must begin after the floor is right again
    cluster.corrupt_topics(member).find_details(topic("t1"))->first_position = Position{20};
    trim_topic("t2", records_of("t2").next_position());
    const auto planned_row = [&] { return state(member).cleaning().plan()->find(topic("t1")); };
    run_until([&] { return planned_row() != nullptr; });
    ASSERT_EQ(planned_row()->position, Position{20});
    cluster.corrupt_topics(member).find_details(topic("t1"))->first_position = {};
    run_for(kPurgeDelay * 3);
    const Lsn live = records_of("t1").lsns.front();
    const auto is_in_snapshot = [&](const snapshot::ArchiveInfo& file) {
        SimFiles disk(cluster.storage(member));
        return std::ranges::binary_search(FileContent::of(decompress_archive(disk, path_of(file)).value()).lsns, live);
    };
    EXPECT_TRUE(std::ranges::any_of(manifest(member).kept, is_in_snapshot) ||
                std::ranges::any_of(manifest(member).archives, is_in_snapshot));
}

// The operator may need the dead records to find the cause of the divergence.
TEST_F(SimTopicRetention, DivergenceStopsRewritesAndErasure) {
    cluster.corrupt_topics(follower()).find_details(topic("t1"))->bytes += 1;
    write_for(seconds(2));
    ASSERT_TRUE(cluster.node(leader())->has_divergent_member());
    delete_topic("t1");
    run_for(kPurgeDelay * 3);
    EXPECT_EQ(cluster.checker().gapless_lsn(), Lsn{1});
    for (uint32_t member = 1; member <= 3; ++member) {
        EXPECT_TRUE(manifest(member).kept.empty());
        EXPECT_NE(files->find_erasable(member, model().committed()), "");
    }
}

TEST_F(SimTopicRetention, DeletedTopicIsErasedAfterTheDelay) {
    delete_topic("t2");
    EXPECT_NE(files->find_erasable(1, model().committed()), "");
    run_for(kPurgeDelay * 2);
    for (uint32_t member = 1; member <= 3; ++member) EXPECT_EQ(files->find_erasable(member, model().committed()), "");
    EXPECT_EQ(cluster.checker().first_lsn(), Lsn{1});
    expect_full_reads();
}

// The trimmed record shares its batch with live records.
TEST_F(SimTopicRetention, ErasureRemovesSingleRecords) {
    const std::vector<Lsn>& lsns = records_of("t1").lsns;
    const auto is_same_batch = [&](Lsn first, Lsn second) {
        return model().compaction().at(first).index == model().compaction().at(second).index;
    };
    const auto last_trimmed = std::ranges::adjacent_find(lsns, is_same_batch);
    ASSERT_NE(last_trimmed, lsns.end());
    trim_topic("t1", records_of("t1").position_at(*last_trimmed) + 1);
    erase();
    await_erasure({1, 2, 3});
    expect_full_reads();
}

// A round that made the next round pending would write to the disks forever.
TEST_F(SimTopicRetention, IdleClusterComesToRest) {
    set_rule("t1", {.tombstone_ms = 1000});
    set_rule("t2", {.age_ms = 1000});
    run_for(kPurgeDelay * 4);
    EXPECT_NE(coverage[CoveragePoint::tombstone_removed], 0u);
    const Index last = model().committed();
    const std::string name = manifest(1).name();
    run_for(kPurgeDelay * 4);
    EXPECT_EQ(model().committed(), last);
    EXPECT_EQ(manifest(1).name(), name);
    for (uint32_t member = 1; member <= 3; ++member) {
        EXPECT_EQ(files->find_unfinished(member), "");
        EXPECT_EQ(files->find_excess(member), "");
    }
}

TEST_F(SimTopicRetention, RoundNeedsNothingFromTheLeaderThatPlannedIt) {
    const uint32_t planner = leader();
    delete_topic("t2");
    run_until([&] { return plan().round != 0; });
    cluster.retire(planner);
    await_erasure(cluster.machines());
}

TEST_F(SimTopicRetention, PowerLossDoesNotLoseARound) {
    for (uint64_t calls = 0; calls < 300 && !HasFailure(); calls += 20) {
        SCOPED_TRACE("power loss after call " + std::to_string(calls));
        const uint32_t victim = follower();
        trim_topic("t1", model().first_position(topic("t1"), model().committed()) + 10);
        erase();
        const uint64_t crash_at = cluster.storage(victim).call_count() + calls;
        const Instant deadline = kernel.now() + seconds(2);
        run_until([&] { return cluster.storage(victim).call_count() >= crash_at || kernel.now() >= deadline; });
        cluster.cut_power(victim, CrashPolicy::sample(kernel.random));
        cluster.start(victim);
        await_erasure({1, 2, 3});
    }
    expect_full_reads();
}

// No member has the source under its name any longer.
TEST_F(SimTopicRetention, SlowMemberSurvivesTheLossOfASourceThatKeptFilesReplace) {
    const uint32_t slow = follower();
    cluster.disk(slow).archive_delay = seconds(20);
    cluster.expect_corruption(slow);
    const snapshot::ArchiveInfo source = find_mixed_archive(slow);
    ASSERT_TRUE(cluster.storage(slow).flip_bit(path_of(source), 100, 0));
    delete_topic("t2");
    for (uint32_t member = 1; member <= 3; ++member)
        if (member != slow) run_until([&] { return !cluster.storage(member).exists(path_of(source)); });
    cluster.reset_disk(slow);
    await_erasure({slow});
    await_round({slow});
    EXPECT_NE(coverage[CoveragePoint::installed_for_source], 0u);
    EXPECT_EQ(coverage[CoveragePoint::snapshot_installed], 0u);  // the member has kept its log
    expect_full_reads();
}

// A member without a plan skips the trimmed entries that it has not archived yet. With a plan it must read them, but it
// need not exit if they are unreadable and the other members have cleaned them.
TEST_F(SimTopicRetention, SlowMemberSurvivesTheLossOfEntriesThatKeptFilesReplace) {
    const uint32_t slow = follower();
    cluster.disk(slow).archive_delay = seconds(2);
    write_for(seconds(6));
    const Index lost = manifest(slow).at.index + 150;
    ASSERT_LT(lost + 200, model().committed());
    cluster.expect_corruption(slow);
    for (const wal::GroupLocation& group : wal::group_locations(cluster.storage(slow), "/data/wal/"))
        if (group.first <= lost && lost <= group.last) cluster.storage(slow).flip_bit(group.path, group.offset + 60, 3);
    trim_log();
    for (uint32_t member = 1; member <= 3; ++member)
        if (member != slow) await_round({member});
    cluster.reset_disk(slow);
    run_until([&] { return !cluster.is_up(slow) || coverage[CoveragePoint::installed_for_hole] != 0; });
    ASSERT_TRUE(cluster.is_up(slow)) << cluster.last_exit_message(slow);
    await_round({slow});
    EXPECT_FALSE(cluster.node(slow)->has_holes());
    expect_full_reads();
}

/// The writer reads nothing, because some member has lost records.
struct SimTopicRetentionWithLoss : SimTopicRetention {
    SimTopicRetentionWithLoss() { load.follow = false; }
};

TEST_F(SimTopicRetentionWithLoss, TrimPastAFileThatNoMemberHasUnblocksTheRound) {
    const snapshot::ArchiveInfo lost = find_mixed_archive(1);
    for (uint32_t member = 1; member <= 3; ++member) {
        cluster.expect_corruption(member);
        ASSERT_TRUE(cluster.storage(member).flip_bit(path_of(lost), 100, 0));
    }
    delete_topic("t2");
    for (uint32_t member = 1; member <= 3; ++member) run_until([&] { return has_alarm(member, "cleaning_blocked"); });
    trim_topic("t1", records_of("t1").position_at(lost.end.lsn_next));
    trim_log(lost.end.lsn_next);
    await_erasure({1, 2, 3});
    await_round({1, 2, 3});
    for (uint32_t member = 1; member <= 3; ++member) EXPECT_FALSE(has_alarm(member, "cleaning_blocked"));
    expect_full_reads();
}

// The member in the minority may have values that the others have removed, so their tombstones are still needed.
TEST_F(SimTopicRetentionWithLoss, DivergingFilesRaiseAnAlarmAndKeepTheTombstones) {
    trim_log();
    await_round({1, 2, 3});
    const uint32_t member = follower();
    snapshot::SnapshotManifest changed = manifest(member);
    ASSERT_FALSE(changed.kept.empty());
    cluster.kill(member);
    cluster.expect_divergence(member);
    changed.kept.clear();
    changed.cleaning.digest = snapshot::digest_of(changed.kept);
    ++changed.revision;
    SimFiles disk(cluster.storage(member));
    ASSERT_TRUE(snapshot::publish(disk, "/data/snapshot", changed).has_value());
    cluster.start(member);
    run_until([&] { return has_alarm(leader(), "cleaning_diverged"); });

    set_rule("t*", {.tombstone_ms = 1000});
    run_for(kPurgeDelay * 3);
    EXPECT_EQ(files->find_record(leader(), [&](Lsn lsn) { return model().is_overwritten(lsn, true); }), "");
    EXPECT_EQ(coverage[CoveragePoint::tombstone_removed], 0u);
    EXPECT_NE(files->find_record(leader(), [&](Lsn lsn) { return model().is_expiring(lsn, 1000); }), "");
    EXPECT_TRUE(has_alarm(leader(), "cleaning_diverged"));
}

/// The members have the default delays, so only the rules for a tight disk make them clean in time.
struct SimTopicRetentionOnFullDisks : SimTopicRetention {
    static ClusterOptions options() {
        ClusterOptions options = small_archives();
        options.wal_keep_bytes = 0;
        options.segment_bytes = 256u << 10;  // this is also the reserve, which must have room for the manifests
        return options;
    }
    SimTopicRetentionOnFullDisks() : SimTopicRetention(options()) {
        load.bytes_max = 400;
        load.is_incompressible = true;
        load.follow = false;
    }
    /// Appends until the disks are full, and returns the number of acknowledged records.
    uint64_t fill_disks() {
        writer->set_appending(true);
        run_until([&] { return manifest(1).archives.size() >= 108; });
        for (uint32_t member = 1; member <= 3; ++member)
            cluster.storage(member).set_free_bytes(options().segment_bytes * 2);
        // Each snapshot frees a segment, so appends trickle for a while before they stop.
        uint64_t acked = 0;
        for (int i = 0; i < 20 && writer->acked() != acked; ++i) {
            acked = writer->acked();
            run_for(seconds(30));
        }
        EXPECT_EQ(writer->acked(), acked);
        return acked;
    }
};

// If each archive needed a snapshot of its own, the time would grow quadratically and exceed 400 s here.
TEST_F(SimTopicRetentionOnFullDisks, AppendsResumeSoonAfterATrim) {
    const uint64_t acked = fill_disks();
    for (const char* name : {"t1", "t2"}) trim_topic(name, records_of(name).next_position());
    run_until([&] { return writer->acked() > acked + 500; }, seconds(60));
    EXPECT_EQ(cluster.checker().first_lsn(), Lsn{1});
}

TEST_F(SimTopicRetentionOnFullDisks, AppendsResumeAfterADeletionWhileTheRulesArePaused) {
    set_rule("t*", {.age_ms = 36'000'000});
    run_for(seconds(1));
    // Only a restore pauses the rules. All members are at the same entry.
    for (uint32_t member = 1; member <= 3; ++member) const_cast<state::State&>(state(member)).pause_retention();
    const uint64_t acked = fill_disks();
    ASSERT_TRUE(state(1).topic_retention().is_paused());

    for (const char* name : {"t1", "t2"}) delete_topic(name);
    run_until([&] { return writer->acked() > acked + 500; }, seconds(60));
}

/// The members have the default delays and ample disks, and all topics follow a default policy with a size limit.
struct SimTopicRetentionWithSizeLimit : SimTopicRetention {
    static constexpr uint64_t kLimitInArchives = 30, kSpareArchives = 7;  // see the formula in operations.md

    SimTopicRetentionWithSizeLimit() : SimTopicRetention(small_archives()) {
        load.bytes_max = 400;
        load.is_incompressible = true;
        load.follow = false;
    }
    uint64_t archive_bytes() { return state(1).limits().archive.bytes; }
    /// Runs until `is_done`, and returns the most space that any member has used for archives and kept files meanwhile.
    uint64_t measure_peak(const std::function<bool()>& is_done) {
        uint64_t peak = 0;
        run_until([&] {
            for (uint32_t member = 1; member <= 3; ++member) {
                uint64_t bytes = 0;
                for (const std::string& path : cluster.storage(member).paths())
                    if (path.ends_with(".zst")) bytes += cluster.storage(member).size_of(path);
                peak = std::max(peak, bytes);
            }
            return is_done();
        });
        return peak;
    }
    /// Appends until the trim point has passed the records that exist now.
    uint64_t measure_turnover() {
        const Lsn end = cluster.checker().committed_lsn_end();
        writer->set_appending(true);
        const uint64_t peak = measure_peak([&] { return cluster.checker().first_lsn() >= end; });
        writer->set_appending(false);
        return peak;
    }
    uint64_t measure_erasure() {
        const Index requested_after = model().committed();
        erase();
        return measure_peak([&] {
            const auto has_erased = [&](uint32_t i) { return cluster.node(i)->erased_index() > requested_after; };
            return has_erased(1) && has_erased(2) && has_erased(3);
        });
    }
};

// Each erasure rewrites the entire log. The files would double if their sources stayed until the end of the round, or
// if the next round waited for as many bytes.
TEST_F(SimTopicRetentionWithSizeLimit, ErasuresStayWithinTheBound) {
    const uint64_t bound = (kLimitInArchives + kSpareArchives) * archive_bytes();
    remove_rule("t*");
    pb::Request limit;
    limit.mutable_change_retention()->set_bytes(kLimitInArchives * archive_bytes());
    call(limit);
    measure_turnover();
    cluster.disk(follower()).archive_delay = milliseconds(2);  // makes the steps of a round visible

    for (int i = 0; i < 2; ++i) {
        delete_topic("t2");
        EXPECT_LE(measure_erasure(), bound);
        EXPECT_LE(measure_turnover(), bound);
    }
}

/// A cluster in which the isolated member `absent` needs the leader's snapshot, but lacks room even for its kept files.
/// The others have trimmed the member's entire log and replaced its kept files. The other follower has all segments.
struct SimTopicRetentionCatchUp : SimTopicRetention {
    uint32_t absent = 0;

    static ClusterOptions options() {
        ClusterOptions options = cleaning_options(seconds(4));  // an earlier erasure would delete the segments
        options.wal_keep_bytes = 1u << 30;
        return options;
    }
    SimTopicRetentionCatchUp() : SimTopicRetention(options()) {}
    void SetUp() override {
        SimTopicRetention::SetUp();
        set_rule("t1", {});
        remove_rule("t*");
        trim_log();
        write_for(seconds(20));
        await_round({1, 2, 3});
        absent = follower();
        isolate(absent, true);
        write_for(seconds(1));
        trim_topic("t1", Position{raw(records_of("t1").next_position()) / 2});
        trim_log();
        write_for(seconds(12));
        await_round({leader()});
        limit_free_space(leader(), options().segment_bytes * 5 / 2);
        cluster.reset_disk(leader());
        limit_free_space(absent, options().segment_bytes + (48u << 10));  // the first term is the reserve
    }
    /// Leaves the member `bytes` free, and keeps doing so while it deletes its archived and recycled segments.
    void limit_free_space(uint32_t member, uint64_t bytes) {
        SimStorage& storage = cluster.storage(member);
        do {
            storage.set_free_bytes(bytes);
            run_for(seconds(1));
        } while (storage.free_bytes() > bytes);
    }
    bool has_later_files() { return manifest(absent).cleaning.readable_at != Index{}; }
    void await_adoption_and_crash() {
        isolate(absent, false);
        run_until([&] { return coverage[CoveragePoint::files_adopted] != 0 && has_later_files(); });
        cluster.cut_power(absent, CrashPolicy::lose_all());
        cluster.check_recovery(absent);
    }
    void expect_caught_up() {
        expect_states_equal();
        await_round({1, 2, 3});
        expect_full_reads();
    }
};

// The member would wait forever if it kept its trimmed archives until it had the entire snapshot.
TEST_F(SimTopicRetentionCatchUp, MemberWithoutRoomForBothSnapshotsCatchesUp) {
    await_adoption_and_crash();
    cluster.start(absent);
    expect_caught_up();
    EXPECT_EQ(coverage[CoveragePoint::snapshot_installed], 1u);
}

// The member passes states in which records are live that it has deleted. Its snapshots of those states must say so,
// and it must not lose the fetched files along with the installation.
TEST_F(SimTopicRetentionCatchUp, MemberCatchesUpFromAnotherLogAfterDeletingItsArchives) {
    const uint32_t source = leader();
    await_adoption_and_crash();
    cluster.kill(source);
    cluster.reset_disk(absent);
    cluster.start(absent);
    const Index adopted_at = manifest(absent).cleaning.readable_at;
    run_until([&] { return !has_later_files(); });
    EXPECT_GE(manifest(absent).at.index, adopted_at);
    cluster.start(source);
    expect_caught_up();
    EXPECT_EQ(coverage[CoveragePoint::snapshot_installed], 0u);
}

/// A cluster with readers that keep their tails open.
struct SimTopicRetentionReads : SimTopicRetention {
    struct Reader {
        client::TailId id;
        std::vector<Lsn> lsns{};
    };
    ControlClient consumer{kernel, network, 150};
    std::vector<Reader> readers;

    void SetUp() override {
        SimTopicRetention::SetUp();
        consumer.restart(cluster.committed_addresses());
    }
    void open(const client::TailRequest& request) { readers.push_back({consumer.session().open_tail(request)}); }
    /// Opens tails that follow the entire log, the topic t1 and a pattern from their starts.
    void follow_all(bool allows_gaps) {
        client::TailRequest log{.follow = true};
        log.allow_gaps = allows_gaps;
        open(log);
        open({.follow = true, .scope = "t1@0"});
        open({.follow = true, .scope = "t*"});
    }
    client::TailStream& tail(const Reader& reader) { return consumer.session().tail(reader.id); }
    void read_for(Duration time) {
        std::array<client::StreamRecord, 64> records;
        for (const Instant end = kernel.now() + time; kernel.now() < end; run_for(milliseconds(10)))
            for (Reader& reader : readers)
                while (const size_t count = tail(reader).next(records))
                    for (size_t i = 0; i < count; ++i) reader.lsns.push_back(records[i].lsn);
    }
    void write_and_read_for(Duration time) {
        writer->set_appending(true);
        read_for(time);
        writer->set_appending(false);
    }
    /// Verifies that no reader has failed, and that each has got the last record of t1.
    void expect_all_healthy() {
        read_for(milliseconds(500));
        for (const Reader& reader : readers) {
            ASSERT_FALSE(tail(reader).failure()) << tail(reader).failure()->message;
            EXPECT_TRUE(std::ranges::binary_search(reader.lsns, records_of("t1").lsns.back()));
        }
    }
};

TEST_F(SimTopicRetentionReads, NewReadersStartAfterTheExpiredRecords) {
    set_rule("t*", {.age_ms = 2000});
    run_for(kPurgeDelay);
    ASSERT_EQ(model().find_unexpired(2000), Lsn{});
    ASSERT_GT(cluster.checker().gapless_lsn(), Lsn{1});
    follow_all(true);
    write_and_read_for(seconds(1));
    expect_all_healthy();
}

TEST_F(SimTopicRetentionReads, CaughtUpReadersOutliveAllRecordsOfAQuietTopic) {
    follow_all(false);
    read_for(seconds(1));
    set_rule("t*", {.age_ms = 2000});
    read_for(kPurgeDelay * 2);
    ASSERT_EQ(model().find_unexpired(2000), Lsn{});
    ASSERT_GT(cluster.checker().gapless_lsn(), records_of("t1").lsns.back());
    write_and_read_for(seconds(1));
    expect_all_healthy();
}

// A trim that overestimated the LSN of its position would fail the reader of the pattern.
TEST_F(SimTopicRetentionReads, TrimsBehindTheReadersDisturbNone) {
    follow_all(false);
    for (int i = 0; i < 50; ++i) {
        write_and_read_for(milliseconds(100));
        Lsn slowest = cluster.checker().committed_lsn_end();
        for (const Reader& reader : readers)
            slowest = std::min(slowest, reader.lsns.empty() ? Lsn{} : reader.lsns.back());
        writer->set_appending(true);
        trim_topic("t1", records_of("t1").position_at(slowest));
    }
    writer->set_appending(false);
    EXPECT_GT(coverage[CoveragePoint::topic_trimmed], 10u);
    expect_all_healthy();
}

TEST_F(SimTopicRetentionReads, ReaderUnderAHoldSeesNoGap) {
    const Lsn held{raw(cluster.checker().committed_lsn_end()) / 2};
    pb::Request request;
    request.mutable_change_cursor()->set_name("audit");
    request.mutable_change_cursor()->set_lsn(raw(held));
    request.mutable_change_cursor()->set_hold(true);
    call(request);
    delete_topic("t1");
    run_for(kPurgeDelay * 2);
    open({.from = held});
    open({.from = Lsn{1}});
    read_for(seconds(1));
    EXPECT_FALSE(tail(readers[0]).failure());
    EXPECT_EQ(readers[0].lsns.size(), cluster.checker().committed_lsn_end() - held);
    ASSERT_TRUE(tail(readers[1]).failure());
    EXPECT_EQ(tail(readers[1]).failure()->reason, Reason::gap);
}

struct SimCompaction : SimTopicRetention {
    using SimTopicRetention::SimTopicRetention;
    void compact() { set_rule("t*", {.tombstone_ms = 1000}); }
    std::string find_superseded(uint32_t member) {
        return files->find_record(member, [&](Lsn lsn) { return model().is_overwritten(lsn, true); });
    }
};

// The stopped member could later serve a value, and its reader could then move to a member without the tombstone.
TEST_F(SimCompaction, TombstonesWaitForAMemberThatIsDown) {
    const uint32_t down = follower();
    cluster.auto_restart = false;
    cluster.kill(down);
    compact();
    erase();
    run_for(kPurgeDelay * 2);
    EXPECT_EQ(find_superseded(leader()), "");
    EXPECT_NE(find_superseded(down), "");
    EXPECT_EQ(coverage[CoveragePoint::tombstone_removed], 0u);
    cluster.start(down);
    run_until([&] { return coverage[CoveragePoint::tombstone_removed] != 0; });
    expect_full_reads();
}

// A read that kept its first end would miss the keys whose values have moved beyond it. TopicReader checks the table.
TEST_F(SimCompaction, SlowReadOfATableGetsEveryKey) {
    set_rule("t*", {.tombstone_ms = 3'600'000});
    write_for(seconds(1));
    ControlClient consumer{kernel, network, 150};
    consumer.restart(cluster.committed_addresses());
    TopicReader reader(consumer.session(), 150, oracle, coverage, false);
    const auto poll = [&] {
        consumer.session();  // lets the session grant credit
        return reader.poll();
    };
    reader.open({.window_bytes = 2048, .scope = "t1"});
    run_until([&, has_begun = false]() mutable {
        has_begun |= poll();
        return has_begun;
    });
    write_for(seconds(3));
    erase();
    for (uint32_t member = 1; member <= 3; ++member) await([&] { return find_superseded(member); });
    ASSERT_TRUE(reader.is_open());
    run_until([&] {
        poll();
        return !reader.is_open();
    });
    EXPECT_TRUE(reader.is_complete());
}

struct SimCompactionWithLongLog : SimCompaction {
    SimCompactionWithLongLog() : SimCompaction(long_log_options()) {}
};

// A new member that replayed these entries would have values whose tombstones the other members may have removed.
TEST_F(SimCompactionWithLongLog, LeaderSendsItsSnapshotInsteadOfTheEntriesThatKeptFilesReplace) {
    compact();
    const uint32_t down = follower();
    cluster.auto_restart = false;
    cluster.kill(down);
    write_for(seconds(3));
    trim_log();
    await_round({leader()});
    ASSERT_EQ(coverage[CoveragePoint::snapshot_installed], 0u);
    cluster.start(down);
    await_round({down});
    expect_full_reads();
    EXPECT_GT(coverage[CoveragePoint::snapshot_installed], 0u);
}

}  // namespace
}  // namespace raftd::sim
