#include "snapshot/snapshot_dir.h"

#include <gtest/gtest.h>

#include <cstring>
#include <fstream>

#include "base/checksum.h"
#include "snapshot/incoming.h"
#include "tests/support/faulty_files.h"
#include "tests/support/memory_store.h"

namespace raftd::snapshot {
namespace {

using raftd::fakes::FaultyFiles;

ArchiveInfo make_archive_info(uint64_t after, uint64_t last) {
    ArchiveInfo info;
    info.before = {Index{after}, Term{1}, after * 7, Lsn{after + 1}, LogTime{after}};
    info.end = {Index{last}, Term{2}, last * 7, Lsn{last + 1}, LogTime{last}};
    info.content_bytes = 1000, info.file_bytes = 700;
    info.hash.fill(static_cast<uint8_t>(last));
    if (after == 0)
        info.before = {};
    else
        info.before.term = Term{2};
    return info;
}

SnapshotManifest sample_manifest() {
    SnapshotManifest manifest;
    manifest.cluster_id = {1, 2};
    manifest.cluster_name = "de\"format\":2,mo";
    manifest.genesis_name = "manifest-0.json";
    manifest.genesis_hash = 0xfedcba9876543210;
    manifest.archives = {make_archive_info(0, 20), make_archive_info(20, 33)};
    manifest.archive_count = 2;
    manifest.at = manifest.archives.back().end;
    SnapshotConfig config;
    config.index = Index{17};
    config.membership.current = {{NodeId{1}, false, false, 3}, {NodeId{2}, true, true, 0}};
    config.membership.incoming = {{NodeId{1}, false, false, 3}};
    config.membership.auto_leave = true;
    config.infos = {{NodeId{1}, "n1", "h:1", "h:2", {3, 4}, false, 3},
                    {NodeId{2}, "n2", "h:3", "h:4", {5, 6}, true, 0}};
    manifest.configs = {config};
    manifest.used_ids = {NodeId{1}, NodeId{2}, NodeId{9}};
    manifest.state = {state_file_name(manifest.at.index), 123, {}};
    return manifest;
}

TEST(SnapshotManifest, RoundTripsAllFields) {
    const SnapshotManifest manifest = sample_manifest();
    EXPECT_EQ(manifest.name(), "manifest-33.json");
    const std::string text = encode_snapshot_manifest(manifest);
    auto parsed = parse_snapshot_manifest(text);
    ASSERT_TRUE(parsed) << parsed.error().message;
    EXPECT_EQ(encode_snapshot_manifest(*parsed), text);
    EXPECT_EQ(parsed->at, manifest.at);
    EXPECT_EQ(parsed->archives, manifest.archives);
    EXPECT_EQ(parsed->used_ids, manifest.used_ids);
    EXPECT_EQ(parsed->state, manifest.state);
    EXPECT_EQ(text.find(' '), std::string::npos);
    const std::string point =
        "{\"chain\":\"000000000000008c\",\"index\":20,\"lsn_next\":21,\"term\":2,\"timestamp_ms\":20}";
    EXPECT_NE(text.find("\"end\":" + point), std::string::npos) << text;
    ASSERT_EQ(parsed->configs.size(), 1u);  // the joint configuration at the snapshot position
    EXPECT_EQ(parsed->configs[0].membership, manifest.configs[0].membership);
    EXPECT_EQ(parsed->configs[0].infos[1].client, "h:4");
}

TEST(SnapshotManifest, ReportsNewerFormat) {
    std::string text = encode_snapshot_manifest(sample_manifest());
    const size_t at = text.find("\"format\":") + 9;
    ASSERT_LT(at, text.size());
    text.insert(at, "1");  // 3 becomes 13
    auto newer = parse_snapshot_manifest(text);
    ASSERT_FALSE(newer);
    EXPECT_EQ(newer.error().code, Errc::too_new) << newer.error().message;
    EXPECT_EQ(parse_snapshot_manifest("{\"archives\":[],\"format\":1}").error().reason, Reason::too_old);
}

TEST(SnapshotManifest, RefusesThePreviousLayout) {
    std::string text = encode_snapshot_manifest(sample_manifest());
    text.replace(text.find("\"format\":3"), 10, "\"format\":2");
    text.erase(text.find(",\"weight\":0"), 11);
    EXPECT_EQ(parse_snapshot_manifest(text).error().reason, Reason::too_old);
}

TEST(SnapshotManifest, ValidatesKeptFilesAndCleaning) {
    SnapshotManifest cleaned = sample_manifest();
    cleaned.archives = {make_archive_info(20, 33)};
    cleaned.archives[0].has_checkpoint = true;
    cleaned.archive_count = 9;
    cleaned.kept = {make_archive_info(0, 5), make_archive_info(9, 20)};
    cleaned.kept[0].block = {0, 2};
    cleaned.kept[1].block = {6, 1};
    cleaned.kept[1].weight = 900;
    cleaned.cleaning = {.finished = 3, .digest = UINT64_MAX, .started = 4, .readable_at = Index{34}};
    cleaned.is_pruned = true;
    const SnapshotManifest parsed = parse_snapshot_manifest(encode_snapshot_manifest(cleaned)).value();
    EXPECT_EQ(parsed.cleaning, cleaned.cleaning);
    EXPECT_EQ(parsed.number_of(0), 8u);
    EXPECT_TRUE(parsed.is_pruned && parsed.archives[0].has_checkpoint && !parsed.archives[0].has_internal_entries);
    EXPECT_EQ(std::tuple(parsed.kept[1].kind, parsed.kept[1].block, parsed.kept[1].weight),
              std::tuple(ArchiveKind::kept, Block{6, 1}, uint64_t{900}));
    void (*const changes[])(SnapshotManifest&) = {
        [](auto& m) { m.archive_count = 0; },
        [](auto& m) { m.archive_count = 8; },
        [](auto& m) { m.kept[1].end.index = Index{21}; },
        [](auto& m) { m.kept[1].before.index = Index{4}; },
        [](auto& m) {
            m.kept[1].block = {5, 1};
        },
        [](auto& m) {
            m.kept[1].block = {2, 1};
        },
        [](auto& m) {
            m.kept[1].block = {UINT64_MAX, 0};
        },
        [](auto& m) {
            m.kept[0].block = {0, 64};
        },
        [](auto& m) { m.cleaning.started = 2; },
        [](auto& m) { m.cleaning.readable_at = m.at.index; },
    };
    for (const auto& change : changes) {
        SnapshotManifest changed = cleaned;
        change(changed);
        EXPECT_FALSE(parse_snapshot_manifest(encode_snapshot_manifest(changed))) << &change - changes;
    }
    FaultyFiles files;
    files.create_dir("/s");
    EXPECT_TRUE(publish(files, "/s", cleaned));
    cleaned.archive_count = 8;
    EXPECT_FALSE(publish(files, "/s", cleaned));
}

TEST(SnapshotManifest, RejectsInconsistentFields) {
    auto is_rejected = [](auto change) {
        SnapshotManifest manifest = sample_manifest();
        change(manifest);
        return !parse_snapshot_manifest(encode_snapshot_manifest(manifest));
    };
    EXPECT_TRUE(is_rejected([](auto& m) { m.archives.pop_back(); }));
    EXPECT_TRUE(is_rejected([](auto& m) { m.archives.erase(m.archives.begin()), m.archives[0].end.chain++; }));
    EXPECT_TRUE(is_rejected([](auto& m) { m.archives[1].before.chain++; }));
    EXPECT_TRUE(is_rejected([](auto& m) { m.archives[0].before = m.archives[0].end; }));
    EXPECT_TRUE(is_rejected([](auto& m) { m.archives.clear(); }));
    EXPECT_TRUE(is_rejected([](auto& m) { m.genesis_name.clear(); }));
    EXPECT_TRUE(is_rejected([](auto& m) { m.configs.clear(); }));
    EXPECT_TRUE(is_rejected([](auto& m) { m.configs[0].index = Index{34}; }));
    EXPECT_TRUE(is_rejected([](auto& m) { m.configs.push_back(m.configs[0]); }));
    EXPECT_TRUE(is_rejected([](auto& m) { m.genesis_name = "../manifest-0.json"; }));
    EXPECT_FALSE(is_rejected([](auto& m) { m.archives.erase(m.archives.begin()); }));  // after a trim
    SnapshotManifest newer = sample_manifest();
    newer.feature_level = 1000;
    EXPECT_EQ(parse_snapshot_manifest(encode_snapshot_manifest(newer)).error().code, Errc::too_new);
    std::string text = encode_snapshot_manifest(sample_manifest());
    for (size_t at = 0; at < text.size(); ++at) {
        EXPECT_FALSE(parse_snapshot_manifest(text.substr(0, at)));
        std::string mutated = text;
        mutated[at] = '?';
        (void)parse_snapshot_manifest(mutated);  // must not crash or throw
    }
}

TEST(SnapshotDir, RejectsGenesisHashMismatch) {
    FaultyFiles files;
    files.create_dir("/s");
    files.put("/s/manifest-0.json", "{}");
    ASSERT_TRUE(publish(files, "/s", sample_manifest()));
    auto current = read_current(files, "/s");
    ASSERT_FALSE(current);
    EXPECT_EQ(current.error().message, "/s/manifest-0.json at byte 0: the hash does not match the snapshot manifest");
}

TEST(SnapshotDir, RejectsSnapshotEndingBeforeGenesis) {
    FaultyFiles files;
    files.create_dir("/s");
    Genesis genesis;
    genesis.cluster_id = {1, 2};
    genesis.cluster_name = "demo";
    genesis.members.push_back({NodeId{1}, "n1", "h:1", "h:2", {3, 4}, false, 0});
    genesis.at = {Term{2}, Index{34}};
    SnapshotManifest manifest = sample_manifest();
    manifest.genesis_name = genesis_file_name(genesis);
    manifest.genesis_hash = genesis_hash(genesis);
    files.put("/s/" + manifest.genesis_name, encode_genesis(genesis));
    ASSERT_TRUE(publish(files, "/s", manifest));
    auto current = read_current(files, "/s");
    ASSERT_FALSE(current);
    EXPECT_EQ(current.error().message, "/s/manifest-33.json: the snapshot ends before its cluster's genesis");
}

struct StateFileTest : ::testing::Test {
    StateFileTest() {
        files.create_dir("/s");
        store.keys = {{"f", "header"}, {"p/1", std::string(300'000, 'x')}, {"u/7", ""}};
        auto written = write_state_file(files, "/s", {Index{33}, Term{2}, 5, Lsn{9}, LogTime{7}}, store);
        EXPECT_TRUE(written);
        info = *written;
    }
    FaultyFiles files;
    MemoryStore store;
    StateFileInfo info;
};

TEST_F(StateFileTest, FlushesIncrementallyBeforeFinalSync) { EXPECT_EQ(files.cached_bytes, 0u); }

TEST_F(StateFileTest, ContainsAllKeysInOrder) {
    EXPECT_EQ(info.name, "state-33");
    auto file = StateFile::open(files, "/s", info);
    ASSERT_TRUE(file) << file.error().message;
    EXPECT_EQ(file->at().lsn_next, Lsn{9});
    EXPECT_EQ((*file->marker())->applied, file->at());
    std::map<std::string, std::string> keys;
    EXPECT_TRUE(file->for_each([&](auto key, auto value) { keys.emplace(key, value); }));
    EXPECT_EQ(keys, store.keys);
    EXPECT_EQ(file->write({}).error().code, Errc::io) << "a state file is read-only";
}

TEST_F(StateFileTest, DetectsEveryCorruptByte) {
    store.keys = {{"f", "header"}, {"u/7", ""}};
    info = *write_state_file(files, "/s", {Index{33}, Term{2}, 5, Lsn{9}, LogTime{7}}, store);
    const std::string original = files.content("/s/state-33");
    for (size_t at = 0; at < original.size(); ++at) {
        std::string bytes = original;
        bytes[at] = static_cast<char>(bytes[at] ^ 0x40);
        files.put("/s/state-33", bytes);
        auto file = StateFile::open(files, "/s", info);
        ASSERT_FALSE(file);
        EXPECT_NE(file.error().message.find("/s/state-33 at byte 0"), std::string::npos);
        (void)StateFile::parse(bytes, "x");
        files.put("/s/state-33", original.substr(0, at));
        EXPECT_FALSE(StateFile::open(files, "/s", info));
        // Truncation between two keys yields a valid shorter state, which only the hash detects.
        (void)StateFile::parse(original.substr(0, at), "x");
    }
    EXPECT_EQ(StateFile::open(files, "/s", {"state-34", 1, {}}).error().code, Errc::not_found);
}

// A scrub or another member can read a state of tens of MiB at any time, so the file must not be held in
// memory twice.
TEST_F(StateFileTest, KeepsOneCopyInMemory) {
    for (int i = 0; i < 512; ++i) store.keys["a/" + std::to_string(1000 + i)] = std::string(128u << 10, 'x');
    info = *write_state_file(files, "/s", {Index{33}, Term{2}, 5, Lsn{9}, LogTime{7}}, store);
    const auto proc_status_bytes = [](const std::string& name) {
        std::ifstream status("/proc/self/status");
        for (std::string line; std::getline(status, line);)
            if (line.starts_with(name)) return std::stoull(line.substr(name.size())) << 10;
        return 0ull;
    };
    ASSERT_TRUE(std::ofstream("/proc/self/clear_refs") << "5") << "cannot reset the peak RSS";
    [[maybe_unused]] const auto before = proc_status_bytes("VmRSS:");
    auto file = StateFile::open(files, "/s", info);
    ASSERT_TRUE(file) << file.error().message;
#ifndef RAFTD_SANITIZED  // sanitizers add shadow memory for each page
    EXPECT_LT(proc_status_bytes("VmHWM:"), before + info.bytes * 3 / 2);
#endif
}

TEST_F(StateFileTest, RejectsInvalidLengthsAndUnsortedKeys) {
    const std::string head = files.content("/s/state-33").substr(0, sizeof(StateFileHeader));
    auto key = [](uint32_t key_bytes, uint32_t value_bytes, std::string_view bytes) {
        std::string text(reinterpret_cast<const char*>(&key_bytes), 4);
        return text.append(reinterpret_cast<const char*>(&value_bytes), 4).append(bytes);
    };
    EXPECT_TRUE(StateFile::parse(head + key(1, 1, "ab"), "x"));
    for (const std::string& bad : {key(1, 1, "ab") + key(1, 1, "ab"), key(1, 0, "b") + key(1, 0, "a"),
                                   key(UINT32_MAX, 0, "a"), key(1, UINT32_MAX, "a"), key(1, 2, "ab")}) {
        auto file = StateFile::parse(head + bad, "x");
        ASSERT_FALSE(file);
        EXPECT_NE(file.error().message.find("x at byte"), std::string::npos);
    }
}

// A crash can leave files that CURRENT does not reference. Startup must remove exactly those files.
TEST(SnapshotDir, RemovesLeftoversOnly) {
    FaultyFiles files;
    files.create_dir("/s");
    CurrentManifest current;
    current.snapshot = sample_manifest();
    current.name = current.snapshot->name();
    current.genesis_name = "manifest-0.json";
    std::set<std::string> kept{"CURRENT", "manifest-0.json", current.name, "state-33", "mine.txt"};
    kept.insert({"notes.tmp", "video.part", "video.0123456789abcdef.part", "state-20.1.part", "state-20.x.part",
                 ".part", "state-20-0123456789abcdef.part", "manifest-20.json~", "manifest-old.json", ".DS_Store"});
    for (const ArchiveInfo& info : current.snapshot->archives) kept.insert(info.name());
    for (const std::string& name : kept) files.put("/s/" + name, "x");
    ArchiveInfo leftover = make_archive_info(33, 40);
    for (const std::string& name : {std::string("manifest-20.json"), std::string("state-20"), leftover.name(),
                                    std::string("archive.tmp"), std::string("CURRENT.tmp")})
        files.put("/s/" + name, "x");
    files.changes_left = 0;
    EXPECT_EQ(remove_leftovers(files, "/s", current).error().code, Errc::io);
    files.changes_left = UINT64_MAX;
    auto removed = remove_leftovers(files, "/s", current);
    ASSERT_TRUE(removed);
    EXPECT_EQ(*removed, 5u);
    int error = 0;
    const auto names = files.list("/s", error);
    EXPECT_EQ(std::set<std::string>(names.begin(), names.end()), kept);
}

// The archive list is not re-encoded to check for canonical form, so its parser must be strict.
TEST(SnapshotManifest, AcceptsOnlyLowercaseHexInArchiveList) {
    std::string text = encode_snapshot_manifest(sample_manifest());
    const size_t at = text.find("\"sha256\":\"") + 10;
    for (char digit = ' '; digit <= '~'; ++digit) {
        text[at] = digit;
        EXPECT_EQ(parse_snapshot_manifest(text).has_value(), std::strchr("0123456789abcdef", digit) != nullptr)
            << digit;
    }
}

/// A directory /s that contains sample_manifest() as the current manifest and a matching genesis.
struct SnapshotDirTest : ::testing::Test {
    SnapshotDirTest() {
        files.create_dir("/s");
        genesis.cluster_id = manifest.cluster_id;
        publish_manifest();
    }
    void publish_manifest() {
        manifest.genesis_hash = genesis_hash(genesis);
        files.put("/s/manifest-0.json", encode_genesis(genesis));
        EXPECT_TRUE(publish(files, "/s", manifest));
    }
    Error read_error() {
        publish_manifest();
        auto current = read_and_correct_current(files, "/s");
        return current ? Error{} : current.error();
    }
    FaultyFiles files;
    Genesis genesis;
    SnapshotManifest manifest = sample_manifest();
};

// After a downgrade, the error must name the file as too new. Reporting corruption would suggest replacing
// the member.
TEST_F(SnapshotDirTest, ReportsNewerManifestAsTooNew) {
    genesis.feature_level = 1000;
    EXPECT_EQ(read_error().code, Errc::too_new);
    EXPECT_TRUE(read_error().message.starts_with("/s/manifest-0.json: ")) << read_error().message;
    manifest.feature_level = 1000;
    EXPECT_EQ(read_error().code, Errc::too_new);
    EXPECT_TRUE(read_error().message.starts_with("/s/manifest-33.json: ")) << read_error().message;
}

TEST_F(SnapshotDirTest, RejectsClusterIdMismatch) {
    manifest.cluster_id.low ^= 1;
    EXPECT_EQ(read_error().message, "/s/manifest-33.json: the snapshot and the genesis belong to different clusters");
}

// Files left by a crash or a bad disk must not prevent startup from finding the manifest.
TEST_F(SnapshotDirTest, CorrectsCurrentDespiteLeftovers) {
    const std::string line = files.content("/s/CURRENT");
    files.put("/s/manifest-20.json.tmp", encode_snapshot_manifest(manifest));
    files.create_dir("/s/manifest-21.json");  // unreadable as a file
    files.put("/s/CURRENT", "M" + line.substr(1));
    auto current = read_and_correct_current(files, "/s");
    ASSERT_TRUE(current) << current.error().message;
    EXPECT_EQ(current->corrected_line, line);
}

// A missing archive is fetched later, so startup continues with the other archives.
TEST_F(SnapshotDirTest, AMissingArchiveKeepsItsSize) {
    files.put("/s/" + manifest.archives[1].name(), "12345");
    update_archive_sizes(files, "/s", manifest);
    EXPECT_EQ(manifest.archives[0].file_bytes, 700u);
    EXPECT_EQ(manifest.archives[1].file_bytes, 5u);
}

// Only the incoming manifest distinguishes fetched files from leftovers. If it is corrupt, the files are
// fetched again.
TEST_F(SnapshotDirTest, KeepsFetchedFilesOnlyWithValidIncomingManifest) {
    const std::string part = "state-33.0123456789abcdef.part";
    for (const std::string& name : {part, std::string("x.part")}) files.put("/s/" + name, "x");
    ASSERT_TRUE(write_incoming_manifest(files, "/s", manifest));
    EXPECT_EQ(list_incoming_files(files, "/s"),
              (std::set<std::string>{kIncomingName, "state-33", part, manifest.archives[0].name(),
                                     manifest.archives[1].name()}));
    files.put("/s/incoming", files.content("/s/incoming").substr(0, 100));
    EXPECT_TRUE(list_incoming_files(files, "/s").empty());
}

// The returned files will be removed, so they must never include a current file or the archive being written.
TEST_F(SnapshotDirTest, ClearIncomingReturnsOnlyKnownLeftovers) {
    const std::string part = "/s/state-40.0123456789abcdef.part";
    for (const char* path : {"/s/state-33", "/s/state-40", "/s/archive.tmp", "/s/incoming", part.c_str()})
        files.put(path, "x");
    files.fails_at = 1;  // reading CURRENT fails
    EXPECT_TRUE(clear_incoming(files, "/s").empty());
    EXPECT_TRUE(files.exists("/s/incoming"));
    EXPECT_EQ(clear_incoming(files, "/s"), std::vector<std::string>{"state-40"});
    EXPECT_FALSE(files.exists("/s/incoming") || files.exists(part));
    EXPECT_TRUE(files.exists("/s/archive.tmp"));
}

// Another process may delete a file first to free space. The remaining leftovers must still be removed.
TEST(SnapshotDir, ToleratesConcurrentlyRemovedLeftover) {
    struct RacingFiles final : FaultyFiles {
        io::FileResult remove(std::string_view path) override {
            FaultyFiles::remove("/s/state-1");
            return FaultyFiles::remove(path);
        }
    } files;
    files.create_dir("/s");
    for (const char* path : {"/s/state-1", "/s/state-2"}) files.put(path, "x");
    EXPECT_TRUE(remove_leftovers(files, "/s", CurrentManifest{}));
    EXPECT_FALSE(files.exists("/s/state-2"));
}

}  // namespace
}  // namespace raftd::snapshot
