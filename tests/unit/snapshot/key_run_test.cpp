// Tests the rows and the files of the key index. A row that is missing or wrong would let a false condition pass, so a
// lookup must either agree with a plain map or fail, whatever happens to the disk.
#include <gtest/gtest.h>

#include "base/append_id.h"
#include "base/checksum.h"
#include "base/compacted_batch.h"
#include "snapshot/key_filter.h"
#include "snapshot/key_run_writer.h"
#include "tests/support/archive_log.h"
#include "tests/support/faulty_files.h"

namespace raftd::snapshot {
namespace {

constexpr KeySecret kTestSecret{11, 12};
constexpr KeyRunOwner kTestOwner{{1, 2}, {3, 4}};
constexpr TopicId kKeyTopic{1024};
constexpr std::string_view kZeroId = "000000000000000000000000000000000000000000000000";

std::string item_with_key(std::string_view key, bool is_tombstone = false) {
    return RecordMetadata{0, is_tombstone, key}.encode_if_needed();
}

/// Appends a batch with an empty record for each metadata item.
void add_items(ArchiveLog& log, const std::vector<std::string>& items) {
    std::vector<ByteView> views;
    for (const std::string& item : items) views.push_back(as_bytes(item));
    const std::string body = std::string(4 * items.size(), '\0') + encode_metadata_block(kNoProducerTime, views);
    log.add(EntryKind::batch, static_cast<uint32_t>(items.size()), as_bytes(body), Term{1}, 0, kEntryHasMetadata);
}

KeyHash test_hash(std::string_view key, KeyKind kind = KeyKind::key) {
    return hash_key(kTestSecret, kind, kKeyTopic, key);
}

/// Returns the rows that `query` selects in `runs`, which must be in log order. Stops reading once it has
/// `query.rows_max` rows. After a failure, `failed` is the run that could not be read.
Result<std::vector<KeyRow>> find_in_runs(io::Files& files, std::span<const SharedKeyRun> runs, const KeyQuery& query,
                                         SharedKeyRun& failed) {
    std::vector<KeyRow> found;
    KeyQuery rest = query;
    for (size_t i = 0; i < runs.size() && rest.rows_max != 0; ++i) {
        const SharedKeyRun& run = runs[query.is_newest_first ? runs.size() - 1 - i : i];
        const Result<std::vector<KeyRow>> rows = KeyRunReader(files, *run).find(rest);
        if (!rows) {
            failed = run;
            return rows.error();
        }
        found.insert(found.end(), rows->begin(), rows->end());
        rest.rows_max -= rows->size();
    }
    return found;
}

class KeyRuns : public ::testing::Test {
protected:
    KeyRuns() { log.topic = kKeyTopic; }

    /// Adds `count` records with keys below `key_count` to the log and to the model.
    void add_records(uint64_t count, uint64_t key_count) {
        std::vector<std::string> items;
        for (uint64_t i = 0; i < count; ++i) {
            const std::string key = std::to_string(random.below(key_count));
            model[key].push_back({test_hash(key), log.end.lsn_next + i, random.below(4) == 0});
            items.push_back(item_with_key(key, model[key].back().is_tombstone));
        }
        if (count == 0) items.emplace_back();  // a record without a key
        add_items(log, items);
    }
    /// Returns a writer for the entries since the last call.
    KeyRunWriter cut() {
        auto rows = std::make_shared<KeyRows>(kTestSecret, log.before.lsn_next);
        for (EntryCursor cursor(log.view()); const EntryHeader* header = cursor.next();)
            rows->add(*header, cursor.body());
        const KeyRunInfo info{kTestOwner, kTestSecret, log.before, log.end, {}, rows->weight(), random.next()};
        log.before = log.end;
        log.bytes.clear();
        memory = rows;
        return {"/keys", info, rows};
    }
    KeyRunWriter merge(const std::vector<SharedKeyRun>& runs) {
        return {"/keys", describe_merge(runs, {}, random.next()), runs};
    }
    Result<SharedKeyRun> finish(KeyRunWriter& writer) {
        for (;;)
            if (Result<SharedKeyRun> run = writer.step(files); !run || *run) return run;
    }
    SharedKeyRun write(KeyRunWriter writer) { return finish(writer).value(); }
    SharedKeyRun write_records(uint64_t count, uint64_t key_count = 50) {
        add_records(count, key_count);
        return write(cut());
    }
    KeyRunListing list() { return list_key_runs(files, "/keys", kTestOwner, log.end.index).value(); }

    /// Returns the rows of the model that `query` selects, except those before `first`.
    std::vector<KeyRow> expect(const std::string& key, const KeyQuery& query, Lsn first = {}) {
        std::vector<KeyRow> rows = model[key];
        std::erase_if(
            rows, [&](const KeyRow& row) { return row.lsn < std::max(query.from, first) || row.lsn >= query.before; });
        if (query.is_newest_first) std::ranges::reverse(rows);
        rows.resize(std::min<uint64_t>(rows.size(), query.rows_max));
        return rows;
    }
    /// Compares random lookups in `runs`, which cover the log, and in the last rows in memory with the model.
    void check_lookups(const std::vector<SharedKeyRun>& runs, uint64_t key_count) {
        for (int i = 0; i < 40; ++i) {
            const std::string key = std::to_string(random.below(key_count + 1));
            const std::vector<KeyRow>& rows = model[key];
            const auto draw_bound = [&] {
                return rows.empty() ? log.before.lsn_next : rows[random.below(rows.size())].lsn + random.below(2);
            };
            KeyQuery query{.hash = test_hash(key), .is_newest_first = random.below(2) == 0};
            if (random.below(2) == 0) query.from = draw_bound();
            if (random.below(2) == 0) query.before = draw_bound();
            if (random.below(2) == 0) query.rows_max = random.below(600);

            SharedKeyRun failed;
            ASSERT_TRUE(find_in_runs(files, runs, query, failed).value() == expect(key, query)) << key;
            ASSERT_TRUE(memory->find(query) == expect(key, query, memory->base())) << key;
        }
    }

    Random random{1};
    fakes::FaultyFiles files;
    ArchiveLog log;
    std::map<std::string, std::vector<KeyRow>> model;
    std::shared_ptr<const KeyRows> memory;
};

// The vectors are those of the reference implementation, whose key and messages count up from 0.
TEST(KeyRows, SipHashMatchesThePublishedVectors) {
    const KeySecret secret{0x0706050403020100, 0x0f0e0d0c0b0a0908};
    const std::map<size_t, std::array<uint64_t, 2>> vectors{
        {0, {0xe6a825ba047f81a3, 0x930255c71472f66d}},  {1, {0x44af996bd8c187da, 0x45fc229b11597634}},
        {7, {0x53c1dbd8beebf1a1, 0x3982f01fa64ab8c0}},  {8, {0x61f55862baa9623b, 0xb49714f364e2830f}},
        {15, {0x11a8b03399e99354, 0xd9c3cf970fec087e}}, {63, {0x4a83502f77d15051, 0x7cbd3f979a063e50}}};
    std::string message;
    for (char c = 0; c < 63; ++c) message += c;
    for (const auto& [size, hash] : vectors) EXPECT_EQ(siphash128(secret, {}, as_bytes(message).first(size)), hash);
    EXPECT_EQ(siphash128(secret, secret, as_bytes(message).subspan(16)), vectors.at(63));
}

TEST(KeyRows, AnEntryHasARowForEachKeyAndEachId) {
    ArchiveLog log;
    log.topic = kKeyTopic;
    const std::string with_id = with_stored_id(as_bytes(item_with_key("a", true)), kZeroId);
    add_items(log, {with_id, "", "\x80", item_with_key(""), with_id});
    EntryCursor cursor(log.view());
    const EntryHeader batch = *cursor.next();
    std::vector<BatchRecord> records;
    for (BatchReader reader(batch, cursor.body()); const auto record = reader.next();) records.push_back(*record);
    const std::string compacted = encode_compacted_batch(batch, std::span(records).last(1), kNoProducerTime);

    log.add_batch({"plain"});
    log.add(EntryKind::command, 0, as_bytes(with_id));
    add_items(log, {with_stored_id({}, "not an ID")});
    add_items(log, {with_stored_id({}, kZeroId)});
    std::vector<KeyRow> rows;
    for (const ByteView entries : {log.view(), as_bytes(compacted)})
        for (EntryCursor each(entries); const EntryHeader* header = each.next();)
            append_key_rows(kTestSecret, *header, each.body(), rows);

    const KeyHash a = test_hash("a"), id = test_hash(kZeroId.substr(0, 32), KeyKind::append_id);
    const std::vector<KeyRow> expected{{a, Lsn{1}, true}, {id, Lsn{1}}, {test_hash(""), Lsn{4}}, {a, Lsn{5}, true},
                                       {id, Lsn{5}},      {id, Lsn{8}}, {a, Lsn{5}, true},       {id, Lsn{5}}};
    EXPECT_EQ(rows, expected);
}

TEST(KeyFilter, AcceptsEveryAddedHashAndFewOthers) {
    for (const int count : {1, 21, 22, 20'000}) {
        KeyFilter filter(count);
        for (int i = 0; i < count; ++i) filter.add(test_hash(std::to_string(i)));

        int accepted = 0;
        for (int i = 0; i < count; ++i) ASSERT_TRUE(filter.may_contain(test_hash(std::to_string(i))));
        for (int i = 0; i < 20'000; ++i) accepted += filter.may_contain(test_hash("absent" + std::to_string(i)));
        EXPECT_LT(accepted, 200) << count;
    }
}

// Stored IDs must keep their meaning. The expected value was computed by a separate program.
TEST(KeyRows, TheValueOfAnIdIgnoresTimesAndAForwardedId) {
    std::string timed;
    RecordMetadata{5, false, "k"}.encode(timed);
    for (const std::string& item : {item_with_key("k"), timed, with_stored_id(as_bytes(timed), kZeroId)}) {
        AppendIdHasher hasher("id");
        hasher.add("t", as_bytes("v"), as_bytes(item));
        hasher.add("u", as_bytes("w"), {});
        const std::string value = hasher.finish(), stored = with_stored_id(as_bytes(item), value);
        EXPECT_EQ(value, "5c6190d9937da82428be7bfd48912c63ad7b9af7f37e8515");
        EXPECT_EQ(find_stored_id(*RecordMetadata::decode(as_bytes(stored)))->content, value.substr(32));
    }
}

// A program with another hash or layout would miss the rows of old runs, so such a change needs a new version. The
// expected checksum is that of a file that a separate program built with OpenSSL's SipHash.
TEST_F(KeyRuns, TheFormatIsUnchanged) {
    log.add_keys("aB");
    add_items(log, {with_stored_id(as_bytes(item_with_key("k")), kZeroId)});
    (void)cut();
    const LogPoint end{.index = Index{2}, .lsn_next = Lsn{4}};
    write({"/keys", {kTestOwner, kTestSecret, {}, end, {5, 6}, 7, 9}, memory});
    EXPECT_EQ(checksum(as_bytes(files.content("/keys/1-2-0000000000000009.run"))), 0x4f9b84664d96c428U);
}

TEST_F(KeyRuns, LookupsAgreeWithAMapThroughWritesMergesAndRestarts) {
    constexpr uint64_t kSizes[] = {0, 1, 2, 254, 255, 256, 510, 700};
    for (uint64_t seed = 1; seed <= 20; ++seed) {
        SCOPED_TRACE(seed);
        random = Random(seed);
        model.clear();
        log.before.lsn_next = log.end.lsn_next = log.end.lsn_next + random.below(uint64_t{1} << 50);
        const uint64_t key_count = uint64_t{1} << random.below(12);

        std::vector<SharedKeyRun> runs;
        for (int step = 0; step < 6; ++step) {
            runs.push_back(write_records(kSizes[random.below(std::size(kSizes))], key_count));
            const auto first = runs.begin() + static_cast<ptrdiff_t>(random.below(runs.size()));
            if (random.below(2) == 0) {
                *first = write(merge({first, runs.end()}));
                runs.erase(first + 1, runs.end());
            }
            ASSERT_TRUE(remove_other_key_files(files, "/keys", runs));
            files.power_cut();
            check_lookups(list().runs, key_count);
        }
    }
}

TEST_F(KeyRuns, RunsOfSeveralGroupsAreWrittenInShortStepsAndHaveEveryRow) {
    const std::vector<SharedKeyRun> runs{write_records(KeyRun::kGroupRows, 300),
                                         write_records(KeyRun::kGroupRows + 1, 300)};
    const SharedKeyRun merged = write(merge(runs));
    EXPECT_LE(files.synced_bytes_max, (1U << 20) + 4096);
    check_lookups(runs, 300);

    files.power_cut();
    const SharedKeyRun reopened = list().runs.at(0);
    KeyRunReader reader(files, *reopened);
    KeyRowSum sum;
    for (uint64_t group = 0; group < 3; ++group) EXPECT_TRUE(reader.verify_group(group, sum));
    EXPECT_EQ(sum, merged->rows);
    for (const auto& [key, rows] : model)
        for (const bool is_newest_first : {false, true}) {
            const KeyQuery all{.hash = test_hash(key), .rows_max = UINT64_MAX, .is_newest_first = is_newest_first};
            ASSERT_TRUE(reader.find(all).value() == expect(key, all)) << key;
        }
}

TEST_F(KeyRuns, CorruptionFailsALookupAndAMergeInsteadOfHidingARow) {
    const std::vector<SharedKeyRun> runs{write_records(3), write_records(600)};
    const std::string path = runs[1]->path, intact = files.content(path);
    std::vector<std::string> variants{intact.substr(0, 5000), intact.substr(4096, 4096) + intact.substr(4096)};
    for (size_t at = 0; at < 4 * KeyRun::kBlockBytes; at += 1365) variants.emplace_back(intact)[at] ^= 1;

    for (const std::string& content : variants) {
        files.put(path, content);
        SharedKeyRun failed;
        for (const auto& [key, rows] : model) {
            const KeyQuery all{.hash = test_hash(key), .rows_max = UINT64_MAX};
            const auto found = find_in_runs(files, runs, all, failed);
            EXPECT_TRUE(found ? *found == expect(key, all) : found.error().code == Errc::damaged);
        }
        EXPECT_EQ(failed, runs[1]);

        // A merge does not read the fences, so it may repair them.
        KeyRunWriter writer = merge(runs);
        const bool has_intact_rows = content.starts_with(intact.substr(0, 3 * KeyRun::kBlockBytes));
        EXPECT_EQ(finish(writer).has_value(), has_intact_rows);
        EXPECT_EQ(writer.failed_source(), has_intact_rows ? nullptr : runs[1]);
    }

    for (size_t at = 4 * KeyRun::kBlockBytes; at < intact.size(); ++at) {
        std::string content = intact;
        content[at] ^= 1;
        files.put(path, content);
        EXPECT_FALSE(open_key_run(files, "/keys", runs[1]->name())) << at;
    }
}

TEST_F(KeyRuns, AMergeRefusesWrongRowsWithValidChecksums) {
    const std::vector<SharedKeyRun> runs{write_records(3), write_records(2)};
    KeyRunReader reader(files, *runs[1]);
    const PackedKeyRow a = reader.read_row(0).value(), b = reader.read_row(1).value();
    const std::string rest = files.content(runs[1]->path).substr(KeyRun::kBlockBytes);

    for (const std::vector<PackedKeyRow>& rows : {std::vector{b, a}, {a, a}, {a, {b.high, b.low ^ 1}}}) {
        std::string block;
        runs[1]->encode_block(0, rows, block);
        files.put(runs[1]->path, block + rest);
        KeyRunWriter writer = merge(runs);
        EXPECT_FALSE(finish(writer));
        EXPECT_EQ(writer.failed_source(), runs[1]);
        EXPECT_EQ(list().unused.size(), 0U);
    }
}

TEST_F(KeyRuns, AnUnreadableBlockIsCorruptionAndOtherFailuresAreNot) {
    const SharedKeyRun run = write_records(1, 1);
    files.fail_each_call([&] { return KeyRunReader(files, *run).find({test_hash("0")}); });
    files.fail_each_call([&] { return open_key_run(files, "/keys", run->name()); });

    sim::SimStorage storage;
    sim::SimFiles other(storage);
    const SharedKeyRun copy = KeyRunWriter("/keys", *run, memory).step(other).value();
    storage.make_unreadable(copy->path, 0, 512);
    EXPECT_EQ(KeyRunReader(other, *copy).find({test_hash("0")}).error().code, Errc::damaged);
}

TEST_F(KeyRuns, APowerLossDuringAMergeLeavesItsSourcesOrItsResult) {
    const std::vector<SharedKeyRun> runs{write_records(300), write_records(0), write_records(5)};
    bool is_done = false;
    for (uint64_t changes = 0; !is_done; ++changes) {
        files.changes_left = changes;
        KeyRunWriter writer = merge(runs);
        is_done = finish(writer).has_value();
        files.power_cut();
        ASSERT_EQ(list().runs.size(), is_done ? 1U : 3U);
        EXPECT_EQ(list().errors.size(), 0U);
        check_lookups(list().runs, 50);
    }
    EXPECT_EQ(files.open_count(), 0U);
}

TEST_F(KeyRuns, OnlyTheMembersOwnRunsAreUsedAndOnlyRunsAreRemoved) {
    EXPECT_TRUE(remove_other_key_files(files, "/keys", {}));
    const SharedKeyRun first = write_records(1), second = write_records(0);
    EXPECT_EQ(list_key_runs(files, "/keys", kTestOwner, first->last()).value().unused, std::vector{second->name()});
    EXPECT_EQ(list_key_runs(files, "/keys", {{1, 2}, {3, 5}}, second->last()).value().runs.size(), 0U);

    KeyRunInfo other_secret = *second;
    other_secret.secret = {};
    ASSERT_TRUE(remove_other_key_files(files, "/keys", std::vector{first}));
    write({"/keys", other_secret, memory});
    files.put("/keys/notes.run", "");
    files.put("/keys/7-8-00000000000000ab.run.tmp", "");
    EXPECT_EQ(list().unused.size(), 2U);

    ASSERT_TRUE(remove_other_key_files(files, "/keys", list().runs));
    files.power_cut();
    int err = 0;
    EXPECT_EQ(files.list("/keys", err), (std::vector<std::string>{first->name(), "notes.run"}));
}

TEST_F(KeyRuns, ARunIsStaleOnceItsRangeLosesRecordsAndSoIsItsMerge) {
    add_records(1, 1);
    const std::vector<SharedKeyRun> runs{write_records(1), write_records(0), write_records(1)};
    const KeptFiles trimmed{{}, Index{3}};
    EXPECT_TRUE(runs[0]->is_stale({{}, Index{1}}));
    EXPECT_FALSE(runs[1]->is_stale(trimmed));
    EXPECT_FALSE(runs[2]->is_stale(trimmed));
    EXPECT_FALSE(write(merge(runs))->is_stale({}));
    EXPECT_TRUE(write({"/keys", describe_merge(runs, trimmed, 1), runs})->is_stale(trimmed));

    ArchiveInfo kept{.before = runs[0]->before, .end = runs[0]->end};
    const KeptFiles cleaned{std::span(&kept, 1), Index{2}};
    const KeptStamp stamp = cleaned.stamp(Index{0}, Index{2});
    kept.hash[0] = 1;
    EXPECT_NE(cleaned.stamp(Index{0}, Index{2}), stamp);
    EXPECT_FALSE(runs[2]->is_stale(cleaned));
    EXPECT_FALSE(can_merge_key_runs(std::vector{runs[0], runs[2]}));
}

}  // namespace
}  // namespace raftd::snapshot
