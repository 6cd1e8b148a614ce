// Tests the key index of a real member against a plain map. A missing row lets a false key condition pass, and a row
// that outlives a purge reveals an erased key, so each test disturbs the index and then compares every key.
#include "daemon/keys/key_index.h"

#include "daemon/keys/key_writer.h"
#include "tests/unit/daemon/tails/kept_tail_fixture.h"

namespace raftd::sim {
namespace {

struct KeyIndexTest : KeptTails {
    std::map<std::pair<TopicId, std::string>, std::vector<Lsn>> model;
    uint64_t written = 0;

    KeyIndexTest() { harness.options.key_index.run_rows = 4; }
    daemon::KeyIndex& keys() { return harness.mutable_node().key_index(); }
    daemon::KeyIndexReport report() { return harness.node().key_index_report(); }
    bool has_alarm() { return harness.node().dump().find("alarm=indexing") != std::string::npos; }

    void put(TopicId topic, const std::string& key) {
        model[{topic, key}].push_back(harness.node().log_end().lsn_next);
        write(topic, {.key = key}, "value");
        ASSERT_TRUE(harness.run_until([&] { return harness.node().state().applied() == last(); }));
    }
    void put_many(int count) {
        for (int i = 0; i < count; ++i) put(a, std::to_string(++written % 7));
    }
    daemon::KeyMatches find(TopicId topic, const std::string& key, bool is_newest_first, uint64_t rows_max) {
        std::optional<daemon::KeyMatches> found;
        keys().find({.hashes = {keys().hash(snapshot::KeyKind::key, topic, key)},
                     .rows_max = rows_max,
                     .is_newest_first = is_newest_first},
                    [&](daemon::KeyMatches matches) { found = std::move(matches); });
        EXPECT_TRUE(harness.run_until([&] { return found.has_value(); }));
        return found.value();
    }
    static std::vector<Lsn> lsns_of(const daemon::KeyMatches& matches) {
        std::vector<Lsn> lsns;
        for (const snapshot::KeyRow& row : matches.rows) lsns.push_back(row.lsn);
        return lsns;
    }
    /// Waits until the index has no gaps, and compares the history and the newest row of each key with the model.
    void expect_complete() {
        ASSERT_TRUE(harness.run_until([&] { return report().gaps.empty(); }));
        for (const auto& [name, lsns] : model) {
            const daemon::KeyMatches all = find(name.first, name.second, false, UINT64_MAX);
            EXPECT_FALSE(all.gap);
            EXPECT_EQ(lsns_of(all), lsns) << name.second;
            EXPECT_EQ(lsns_of(find(name.first, name.second, true, 1)), std::vector{lsns.back()}) << name.second;
        }
        EXPECT_FALSE(has_alarm());
    }

    std::vector<std::string> key_files() {
        std::vector<std::string> paths = harness.storage.durable_paths();
        std::erase_if(paths, [](const std::string& path) { return !path.starts_with("/data/keys/"); });
        return paths;
    }
    size_t count_rows_on_disk(const snapshot::KeyHash& hash) {
        SimStorage image = harness.storage;
        SimFiles files(image);
        size_t count = 0;
        for (const std::string& path : key_files()) {
            if (!path.ends_with(".run")) continue;
            const auto run = snapshot::open_key_run(files, "/data/keys", path.substr(path.rfind('/') + 1)).value();
            count += snapshot::KeyRunReader(files, *run).find({.hash = hash, .rows_max = UINT64_MAX}).value().size();
        }
        return count;
    }
    void fail_new_runs(int error) {
        harness.storage.fault_hook = [error](uint64_t, const DiskCall& call) {
            return DiskFault{call.creates && call.path.starts_with("/data/keys/") ? error : 0};
        };
    }
    /// Leaves a gap that the builder cannot fill.
    void lose_rows() {
        fail_new_runs(EIO);
        put_many(20);
        ASSERT_TRUE(harness.run_until([&] { return has_alarm(); }));
    }
    /// Erases a key that has too little of the log's weight to cause a rebuild by itself.
    void erase_secret(int write_error) {
        put_many(9), put(debug, "secret"), put_many(9);
        const snapshot::KeyHash hash = keys().hash(snapshot::KeyKind::key, debug, "secret");
        ASSERT_TRUE(harness.run_until([&] { return count_rows_on_disk(hash) != 0; }));
        model.erase({debug, "secret"});

        fail_new_runs(write_error);
        ASSERT_FALSE(rpc(deletion_of(debug)).has_error());
        const Index requested{rpc("erase {}").retained().erase_index()};
        ASSERT_TRUE(harness.run_until([&] { return harness.node().erased_index() >= requested; }));
        EXPECT_EQ(count_rows_on_disk(hash), 0u);
        EXPECT_TRUE(find(debug, "secret", true, 1).rows.empty());
    }
};

TEST_F(KeyIndexTest, MergesKeepEveryRowAndRemoveTheirSources) {
    put_many(70);
    take_snapshot();
    harness.run_for(seconds(5));
    EXPECT_GT(report().counts.merges, 0u);
    EXPECT_LE(key_files().size(), 8u);
    EXPECT_EQ(key_files().size(), report().sources.size() - 1);
    expect_complete();
}

TEST_F(KeyIndexTest, RestartsAndCrashesLoseNoRow) {
    for (int round = 0; round < 6; ++round) {
        put_many(5 + round);
        if (round % 2 == 1) take_snapshot();
        if (round % 3 == 0) {
            restart();
            EXPECT_TRUE(report().gaps.empty() && report().counts.filled_gaps == 0);
        } else {
            harness.storage.crash(harness.kernel.random, CrashPolicy::sample(harness.kernel.random));
            start_as_leader();
        }
        expect_complete();
    }
}

TEST_F(KeyIndexTest, RestartWithFullDiskFillsItsGapInMemory) {
    put_many(7);
    harness.run_for(seconds(1));
    const std::vector<std::string> files = key_files();
    harness.storage.set_free_bytes(harness.options.settings.log.disk_free_min * 3 / 4);
    harness.stop();
    ASSERT_TRUE(harness.run_until([&] { return harness.node().is_stopped(); }));
    harness.start();
    expect_complete();
    harness.run_for(seconds(3));
    EXPECT_EQ(report().counts.filled_gaps, 1u);
    EXPECT_EQ(key_files(), files);
}

TEST_F(KeyIndexTest, CorruptRunIsAGapUntilItIsRebuilt) {
    put(a, "old"), put_many(9);
    harness.run_for(seconds(1));
    ASSERT_TRUE(harness.storage.flip_bit(report().sources.front().run->path, 20, 1));

    const daemon::KeyMatches matches = find(a, "old", true, 1);
    EXPECT_TRUE(matches.rows.empty() && matches.gap && matches.is_gap_brief);
    EXPECT_EQ(report().counts.corrupt_runs, 1u);
    expect_complete();
}

struct KeyFiltersTest : KeyIndexTest {
    KeyFiltersTest() {
        harness.options.key_index.filter_misses = 1;
        harness.options.key_index.filter_bytes = snapshot::KeyFilter::bytes_for(64);
    }
    /// Searches every run for absent keys, and returns for each run whether it then has a filter.
    std::vector<bool> search_in_vain() {
        for (int i = 0; i < 8; ++i) {
            harness.run_for(milliseconds(200));
            EXPECT_TRUE(find(a, "absent" + std::to_string(i), true, 1).rows.empty());
        }
        std::vector<bool> filtered;
        for (const daemon::KeyIndexReport::Source& source : report().sources)
            if (source.run && source.run->rows.count != 0) filtered.push_back(source.has_filter);
        return filtered;
    }
};

TEST_F(KeyFiltersTest, SearchesInVainEndInMemoryAndNoKeyIsHidden) {
    put_many(12);
    const daemon::KeySearch absent{{keys().hash(snapshot::KeyKind::key, a, "absent")}};
    harness.run_for(seconds(1));
    EXPECT_FALSE(keys().find_in_memory(absent));

    EXPECT_EQ(search_in_vain(), std::vector(3, true));
    EXPECT_TRUE(keys().find_in_memory(absent));
    expect_complete();
}

TEST_F(KeyFiltersTest, UnreadableRunGetsNoFilter) {
    put_many(4);
    harness.run_for(seconds(1));

    // The search opens the run once, and the filter's job opens it again.
    harness.storage.fault_hook = [opens = 0](uint64_t, const DiskCall& call) mutable {
        if (call.op != DiskOp::open || !call.path.ends_with(".run")) return DiskFault{};
        ++opens;
        return DiskFault{opens == 2 ? EMFILE : 0};
    };
    EXPECT_TRUE(find(a, "absent", true, 1).rows.empty());
    harness.run_for(seconds(1));
    expect_complete();
}

TEST_F(KeyFiltersTest, SmallRunsTakeTheMemoryFromALargeOne) {
    put_many(64);
    take_snapshot();
    harness.run_for(seconds(5));
    EXPECT_EQ(search_in_vain(), std::vector{true});
    put_many(16);
    EXPECT_EQ(search_in_vain(), (std::vector{false, true, true, true, true}));
    expect_complete();
}

TEST_F(KeyIndexTest, UnwritableRowsBecomeAGapWithoutDelayingAppends) {
    put(a, "old");
    lose_rows();
    put(a, "new");

    // A search stops at the gap, unless it has found its row before.
    const daemon::KeyMatches old = find(a, "old", true, 1);
    EXPECT_TRUE(old.rows.empty() && old.gap && !old.is_gap_brief);
    EXPECT_FALSE(find(a, "old", false, 1).gap);
    EXPECT_FALSE(status().indexing().obstacle().empty());

    fail_new_runs(0);
    expect_complete();
}

TEST_F(KeyIndexTest, LeaderHandsOverOnlyAfterARefusalAndOnlyToAVoterWithoutGaps) {
    const auto was_chosen = [&](uint64_t id) {
        return std::ranges::count(harness.peer(id).received, proto::FrameType::timeout_now) != 0;
    };
    harness.peer(2).trailer_flags = proto::kTrailerKeyGaps;
    lose_rows();
    harness.run_for(seconds(2));

    harness.peer(3).trailer_flags = proto::kTrailerKeyGaps;
    harness.run_for(seconds(2));
    keys().report_refusal();
    harness.run_for(seconds(2));
    EXPECT_FALSE(was_chosen(2) || was_chosen(3));

    harness.peer(3).trailer_flags = 0;
    ASSERT_TRUE(harness.run_until([&] { return was_chosen(2) || was_chosen(3); }));
    EXPECT_FALSE(was_chosen(2));
}

TEST_F(KeyIndexTest, PurgeReplacesStaleRuns) {
    erase_secret(0);
    EXPECT_TRUE(report().gaps.empty());
    expect_complete();
}

TEST_F(KeyIndexTest, PurgeEndsAlthoughNoRunCanBeWritten) {
    erase_secret(ENOSPC);
    fail_new_runs(0);
    expect_complete();
}

TEST_F(KeyIndexTest, SettingRemovesTheRunsAndTheBuilderReadsKeptFiles) {
    erase_secret(0);
    harness.options.settings.log.index_keys = false;
    restart();
    EXPECT_TRUE(harness.run_until([&] { return key_files().empty(); }));
    const daemon::KeyMatches matches = find(a, "1", true, 1);
    EXPECT_TRUE(matches.gap && !matches.is_gap_brief);

    harness.options.settings.log.index_keys = true;
    restart();
    ASSERT_FALSE(harness.node().snapshot()->kept.empty());
    expect_complete();
}

TEST(KeyMerges, RunsOfAnySizesStayFewAndRowsAreRarelyRewritten) {
    const daemon::KeyIndexLimits limits{.run_rows = 1000};
    const auto make_run = [](const LogPoint& before, uint64_t rows) {
        auto run = std::make_shared<snapshot::KeyRun>();
        run->before = before;
        run->end = {.index = before.index + rows, .lsn_next = before.lsn_next + rows};
        run->rows.count = rows;
        return run;
    };
    Random random(1);
    std::vector<snapshot::SharedKeyRun> runs;
    uint64_t added = 0, rewritten = 0;
    for (int i = 0; i < 1000; ++i) {
        runs.push_back(make_run(runs.empty() ? LogPoint{} : runs.back()->end, 1000u >> random.below(8)));
        added += runs.back()->rows.count;
        for (auto merge = daemon::choose_key_merge(runs, limits); merge.count != 0;
             merge = daemon::choose_key_merge(runs, limits)) {
            const auto first = runs.begin() + static_cast<ptrdiff_t>(merge.first);
            const auto end = first + static_cast<ptrdiff_t>(merge.count);
            *first = make_run((*first)->before, end[-1]->last() - (*first)->before.index);
            rewritten += (*first)->rows.count;
            runs.erase(first + 1, end);
        }
        ASSERT_LE(runs.size(), 24u);
    }
    EXPECT_LE(rewritten, 7 * added);
}

}  // namespace
}  // namespace raftd::sim
