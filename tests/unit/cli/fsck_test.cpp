// Tests `raftctl fsck` on a complete data directory: it reports every corruption with file, offset and
// severity, its repairs survive a restart and power loss, and it does not modify unrecognized data.
#include <gtest/gtest.h>

#include "cli/fsck/check.h"
#include "sim/world/machine.h"
#include "snapshot/key_run_writer.h"
#include "tests/support/archive_log.h"
#include "tests/support/backup_source.h"
#include "wal/format.h"
#include "wal/offline.h"
#include "wal/wal.h"

namespace raftd::cli {
namespace {

using snapshot::BackupSource;
using snapshot::MemoryStore;

constexpr const char* kFsckDir = "/n1/data";

/// Provides an in-memory store that can be intact, corrupt or removed.
struct FakeStoreFactory final : state::StoreFactory {
    MemoryStore content;
    std::optional<Error> open_error;
    bool removed = false;
    struct ReadOnlyStore final : state::Store {
        const MemoryStore& target;
        explicit ReadOnlyStore(const MemoryStore& store) : target(store) {}
        Result<void> write(const state::StoreBatch&) override { return error(Errc::io, "read-only"); }
        Result<void> flush() override { return {}; }
        Result<std::optional<state::AppliedMarker>> marker() const override { return target.marker(); }
        Result<void> for_each(const std::function<void(std::string_view, std::string_view)>& visit) const override {
            return target.for_each(visit);
        }
    };
    Result<std::unique_ptr<state::Store>> open() override {
        if (open_error) return *open_error;
        return std::unique_ptr<state::Store>(new ReadOnlyStore(content));
    }
    Result<void> remove() override {
        removed = true;
        open_error.reset();
        content = {};
        return {};
    }
};

/// Appends a batch with keys to `cluster`, and returns its index.
Index write_keys(BackupSource& cluster) {
    ArchiveLog source;
    source.add_keys("abA");
    EntryCursor cursor(source.view());
    const EntryHeader draft = *cursor.next();
    cluster.apply_entry(cluster.log.add(EntryKind::batch, {cursor.body().begin(), cursor.body().end()}, draft));
    return cluster.log.end.index;
}

/// The data directory of n1: a snapshot with archives, a log of several segments that starts at the genesis,
/// and a store that has applied part of the log.
struct FsckMember {
    sim::SimStorage storage;
    wal::Options options;
    LogPoint last;
    FakeStoreFactory store;
    state::StoreBatch later_state;  // has applied one entry more than the log contains
    std::vector<std::byte> all_entries;
    Index archived_keys{}, recent_keys{};  // with `has_keys`, the two batches that have keys

    /// The first segment extends beyond the snapshot unless `rounds` is increased.
    explicit FsckMember(uint64_t rounds = 6, bool has_keys = false) {
        BackupSource cluster(rounds);
        if (has_keys) archived_keys = write_keys(cluster);
        if (has_keys) cluster.add_archives(1);
        for (const char* dir : {"/n1"}) storage.make_dir(dir);
        storage.sync_dir("/");
        sim::SimFiles files(storage);
        EXPECT_TRUE(snapshot::begin_data_dir(files, kFsckDir));
        cluster.write_snapshot(files, std::string(kFsckDir) + "/snapshot");
        const snapshot::GenesisMember& self = cluster.genesis.members.front();
        EXPECT_TRUE(snapshot::finish_data_dir(
            files, kFsckDir,
            {cluster.genesis.cluster_id, cluster.genesis.cluster_name, self.id, self.name, self.incarnation}));
        EXPECT_TRUE(store.content.write(cluster.state.encode()));
        store.content.last_marker = {cluster.genesis.cluster_id, self.incarnation, cluster.log.end};
        for (int i = 0; i < 200; ++i) cluster.write_records(2, 0, 0);
        if (has_keys) recent_keys = write_keys(cluster);
        last = cluster.log.end;
        all_entries = cluster.entries;
        options.dir = std::string(kFsckDir) + "/wal";
        options.cluster_id = cluster.genesis.cluster_id;
        options.incarnation = self.incarnation;
        options.base = snapshot::genesis_point(cluster.genesis);
        options.first_segment_bytes = 80 << 10;
        options.segment_bytes = 64 << 10;
        options.group_bytes_max = 1 << 10;
        wal::OfflineWriter writer(files, options, {Term{5}, NodeId{2}});
        EXPECT_TRUE(writer.append(cluster.entries));
        EXPECT_TRUE(writer.finish());
        EXPECT_FALSE(storage.has_unsynced());
        cluster.write_records(1, 0, 0);
        later_state = cluster.state.encode();
        later_state.marker.cluster_id = options.cluster_id;
        later_state.marker.incarnation = options.incarnation;
    }
    std::string path(const std::string& file) const { return std::string(kFsckDir) + "/" + file; }
    FsckReport fsck(bool repair = false) {
        sim::SimFiles files(storage);
        FsckReport report = fsck_directory({.files = files, .store = &store, .repair = repair}, kFsckDir);
        EXPECT_EQ(files.open_count(), 0u);
        return report;
    }
    void write_file(const std::string& file, const std::string& content) {
        sim::SimFiles files(storage);
        snapshot::put_file(files, path(file), content);
    }
    /// Returns the path of the `number`-th file in `dir` whose name starts with `prefix`.
    std::string find_file(const std::string& dir, const std::string& prefix, size_t number = 0) {
        int err = 0;
        std::vector<std::string> matches;
        for (const std::string& name : storage.list(path(dir), err))
            if (name.starts_with(prefix)) matches.push_back(dir + "/" + name);
        EXPECT_GT(matches.size(), number) << prefix;
        return matches.size() > number ? matches[number] : "";
    }
    /// Returns true if the log can be read to the end and has the expected last entry and hard state.
    bool is_log_readable() {
        sim::SimFiles files(storage);
        auto walk = wal::OfflineReader::open(files, options);
        if (!walk || walk->recovery_result().last != last ||
            walk->recovery_result().hard_state != HardState{Term{5}, NodeId{2}})
            return false;
        uint64_t entries = 0;
        for (;;) {
            auto batch = walk->next(64 << 10);
            if (!batch) return false;
            if (batch->empty()) return entries == raw(last.index) - raw(options.base.index);
            EntryCursor cursor(batch->view());
            while (cursor.next()) ++entries;
        }
    }
};

std::string first_segment() { return "wal/" + wal::segment_name(1); }

/// Describes the only finding of `report`. Returns the number of findings if there is not exactly one.
std::string describe_only_finding(const FsckReport& report) {
    if (report.findings.size() != 1) return std::to_string(report.findings.size()) + " findings";
    const FsckFinding& finding = report.findings.front();
    return std::string(severity_name(finding.severity)) + " " + finding.part + " " + finding.file +
           (finding.offset ? " " + std::to_string(*finding.offset) : "");
}

TEST(Fsck, IntactDirectoryPassesAndIsNotModified) {
    FsckMember member;
    std::map<std::string, std::vector<std::byte>> before;
    for (const std::string& path : member.storage.paths()) before[path] = member.storage.visible_bytes(path);
    for (bool repair : {false, true}) {
        FsckReport report = member.fsck(repair);
        EXPECT_EQ(report.findings.size(), 0u) << describe_only_finding(report);
        EXPECT_EQ(report.name, "n1");
        ASSERT_EQ(report.facts.size(), 5u);
        EXPECT_EQ(report.facts[2].first, "log");
        EXPECT_NE(report.facts[2].second.find("term 5, vote 2"), std::string::npos);
        EXPECT_EQ(report.facts[4].first, "state");
    }
    EXPECT_FALSE(member.store.removed);
    EXPECT_EQ(member.storage.paths().size(), before.size());
    for (const auto& [path, bytes] : before) EXPECT_EQ(member.storage.visible_bytes(path), bytes) << path;
}

TEST(Fsck, ReportsEachCorruptionWithFileAndOffset) {
    struct Case {
        const char* description;
        std::function<void(FsckMember&)> corrupt;
        std::string expected;
    };
    auto flip = [](std::string file, uint64_t at) {
        return [file, at](FsckMember& member) { ASSERT_TRUE(member.storage.flip_bit(member.path(file), at, 2)); };
    };
    const std::string segment = first_segment();
    const std::vector<Case> cases = {
        {"identity", flip("identity.toml", 100), "corrupt identity identity.toml 0"},
        {"one copy of the boot state", flip("boots", 24), "repairable boots boots"},
        {"both copies",
         [&](FsckMember& m) {
             flip("boots", 24)(m);
             flip("boots", (16 << 10) + 24)(m);
         },
         "corrupt boots boots 0"},
        {"CURRENT", flip("snapshot/CURRENT", 20), "repairable snapshot snapshot/CURRENT"},
        {"two bytes of CURRENT",
         [&](FsckMember& m) { flip("snapshot/CURRENT", 20)(m), flip("snapshot/CURRENT", 21)(m); },
         "corrupt snapshot snapshot/"},
        {"segment header", flip(segment, 20), "corrupt log " + segment + " 0"},
        {"seal", flip(segment, wal::kSealOffset + 9), "repairable log " + segment + " 4096"},
        {"group header", flip(segment, wal::kFirstGroupOffset + 20), "corrupt log " + segment + " 8192"},
        {"entry", flip(segment, wal::kFirstGroupOffset + wal::kGroupHeaderBytes + 10),
         "corrupt log " + segment + " 8320"},
        {"archive", [&](FsckMember& m) { flip(m.find_file("snapshot", "1-"), 30)(m); }, "corrupt snapshot snapshot/1-"},
        {"archive missing",
         [](FsckMember& m) {
             m.storage.remove(m.path(m.find_file("snapshot", "1-")));
             m.storage.sync_dir(m.path("snapshot"));
         },
         "corrupt snapshot snapshot/1-"},
        {"state file", [&](FsckMember& m) { flip(m.find_file("snapshot", "state-"), 70)(m); },
         "corrupt snapshot snapshot/state-"},
        {"manifest", [&](FsckMember& m) { flip(m.find_file("snapshot", "manifest-", 1), 70)(m); }, "corrupt snapshot "},
        {"store", [](FsckMember& m) { m.store.open_error = error(Errc::damaged, "state: checksum mismatch"); },
         "repairable state state"},
        {"store ahead of the log",
         [](FsckMember& m) { state::replace_content(m.store.content, m.later_state).value(); }, "corrupt log wal"},
        {"store of another history", [](FsckMember& m) { m.store.content.last_marker->applied.chain ^= 1; },
         "corrupt log wal"},
        {"store with inconsistent values", [](FsckMember& m) { m.store.content.keys.erase("t"); },
         "repairable state state"},
        {"store of another member", [](FsckMember& m) { m.store.content.last_marker->incarnation.low ^= 1; },
         "repairable state state"},
        {"store that cannot be opened",
         [](FsckMember& m) { m.store.open_error = error(Errc::io, "state: no space left on device"); },
         "leftover state state"},
    };
    for (const Case& test_case : cases) {
        FsckMember member;
        test_case.corrupt(member);
        FsckReport report = member.fsck();
        EXPECT_TRUE(describe_only_finding(report).starts_with(test_case.expected))
            << test_case.description << ": " << describe_only_finding(report);
        EXPECT_EQ(report.count_corruptions(), test_case.expected.starts_with("leftover") ? 0u : 1u)
            << test_case.description;
        EXPECT_FALSE(report.findings.empty() || report.findings.front().what.empty());
    }
}

/// Writes a run of the key index for the whole log of `member`, without the rows of the entry `omitted`.
std::string write_key_run(FsckMember& member, Index omitted, snapshot::KeptStamp stamp) {
    const wal::Options& options = member.options;
    const snapshot::KeyRunInfo info{
        {options.cluster_id, options.incarnation}, {1, 2}, options.base, member.last, stamp};
    auto rows = std::make_shared<snapshot::KeyRows>(info.secret, info.before.lsn_next);
    for (EntryCursor cursor(member.all_entries); const EntryHeader* header = cursor.next();)
        if (Index{header->index} != omitted) rows->add(*header, cursor.body());
    sim::SimFiles files(member.storage);
    return "keys/" + snapshot::KeyRunWriter(member.path("keys"), info, rows).step(files).value()->name();
}

TEST(Fsck, RemovesARunOfTheKeyIndexThatIsCorruptOrLacksARow) {
    for (const snapshot::KeptStamp stamp : {snapshot::KeptStamp{}, snapshot::KeptStamp{.kept_digest = 1}}) {
        FsckMember member(2, true);
        const std::string file = write_key_run(member, Index{}, stamp);
        EXPECT_EQ(describe_only_finding(member.fsck(true)), "0 findings");

        ASSERT_TRUE(member.storage.flip_bit(member.path(file), 4100, 0));
        EXPECT_EQ(describe_only_finding(member.fsck(true)), "repairable keys " + file + " 4096");
        for (const Index omitted : {member.archived_keys, member.recent_keys}) {
            write_key_run(member, omitted, stamp);
            EXPECT_EQ(describe_only_finding(member.fsck()), "repairable keys " + file);
            EXPECT_EQ(member.fsck(true).repaired(), 1u);
            EXPECT_FALSE(member.storage.exists(member.path(file)));
        }
    }
}

TEST(Fsck, ACorruptSegmentThatTheSnapshotReplacesIsReportedAndRemoved) {
    FsckMember member(12);
    ASSERT_TRUE(member.storage.flip_bit(member.path(first_segment()), 20, 2));
    EXPECT_EQ(describe_only_finding(member.fsck()), "repairable log " + first_segment() + " 0");
    EXPECT_EQ(member.fsck(true).count_corruptions(), 0u);
    EXPECT_EQ(member.storage.size_of(member.path(first_segment())), 0u);
    EXPECT_EQ(member.fsck().findings.size(), 0u);
}

/// Corrupts a footer, a seal, one copy of the boot state and the store. Adds a torn segment, temporary files
/// and an unrelated file.
void corrupt_repairably(FsckMember& member) {
    const std::string first = member.path(first_segment());
    const std::string second = member.path("wal/" + wal::segment_name(2));
    auto block = member.storage.visible_bytes(first);
    wal::Seal seal{};
    std::memcpy(&seal, block.data() + wal::kSealOffset, sizeof seal);
    ASSERT_NE(seal.footer_offset, 0u);
    ASSERT_TRUE(member.storage.flip_bit(first, seal.footer_offset + 80, 1));
    ASSERT_TRUE(member.storage.flip_bit(second, wal::kSealOffset + 30, 1));
    ASSERT_TRUE(member.storage.flip_bit(member.path("boots"), 30, 1));
    member.write_file("wal/" + wal::segment_name(99), "torn" + std::string(8000, '\0'));
    member.write_file("wal/" + wal::segment_name(1) + ".repair", "x");
    member.write_file("boots.tmp", "x");
    member.write_file("snapshot/archive.tmp", "x");
    member.write_file("notes.txt", "mine");
    member.store.open_error = error(Errc::damaged, "state: checksum mismatch");
}

TEST(Fsck, RepairsOnlyRebuildableData) {
    FsckMember member;
    corrupt_repairably(member);
    FsckReport initial = member.fsck();
    EXPECT_EQ(initial.count_corruptions(), 4u);  // boots, footer, seal, store
    EXPECT_EQ(initial.repaired(), 0u);
    FsckReport report = member.fsck(true);
    EXPECT_EQ(report.count_corruptions(), 0u);
    EXPECT_EQ(report.repaired(), 8u);
    EXPECT_TRUE(member.store.removed);
    FsckReport again = member.fsck();
    EXPECT_EQ(describe_only_finding(again), "leftover files notes.txt") << "an unrecognized file is kept";
    EXPECT_TRUE(member.is_log_readable());
    sim::SimWorld world(member.storage);
    auto opened = wal::open(world.io(), member.options);
    ASSERT_TRUE(opened) << opened.error().message;
    EXPECT_EQ(opened->last, member.last);
    EXPECT_FALSE(opened->stats.finished_roll);
}

TEST(Fsck, RebuildsTheIndexOfAnArchive) {
    FsckMember member;
    const std::string file = member.find_file("snapshot", "1-"), path = member.path(file);
    const std::vector<std::byte> intact = member.storage.visible_bytes(path);
    ASSERT_TRUE(member.storage.flip_bit(path, intact.size() - 40, 2));
    EXPECT_TRUE(describe_only_finding(member.fsck()).starts_with("repairable snapshot " + file));
    EXPECT_NE(member.storage.visible_bytes(path), intact);
    EXPECT_EQ(member.fsck(true).repaired(), 1u);
    EXPECT_EQ(member.storage.visible_bytes(path), intact);
    EXPECT_FALSE(member.storage.has_unsynced());
}

TEST(Fsck, DeletesOnlyFilesThatAreMarkedRemovable) {
    FsckMember member;
    for (const char* file : {"notes.tmp", "boots.tmp", "wal/x.repair", "wal/x.tmp"}) member.write_file(file, "x");
    const FsckReport report = member.fsck(true);
    ASSERT_EQ(report.findings.size(), 4u);
    const auto paths = member.storage.paths();
    for (const FsckFinding& finding : report.findings) {
        EXPECT_EQ(finding.is_removable, finding.file == "boots.tmp") << finding.file;
        EXPECT_EQ(std::ranges::count(paths, member.path(finding.file)) == 0, finding.is_removable) << finding.file;
    }
}

// Without a valid identity, fsck cannot tell which files belong in the directory.
TEST(Fsck, ModifiesNothingIfIdentityIsCorrupt) {
    FsckMember member;
    corrupt_repairably(member);
    ASSERT_TRUE(member.storage.flip_bit(member.path("identity.toml"), 100, 1));
    const auto before = member.storage.paths();
    FsckReport report = member.fsck(true);
    EXPECT_EQ(report.repaired(), 0u);
    EXPECT_FALSE(member.store.removed);
    EXPECT_EQ(member.storage.paths(), before);
}

TEST(Fsck, RepairResumesAfterPowerLoss) {
    for (uint64_t crash_at = 1;; ++crash_at) {
        FsckMember member;
        corrupt_repairably(member);
        const uint64_t before = member.storage.call_count();
        member.storage.fault_hook = [&](uint64_t number, const sim::DiskCall& call) {
            const bool is_mutation =
                call.op != sim::DiskOp::read && call.op != sim::DiskOp::open && call.op != sim::DiskOp::list;
            return sim::DiskFault{.cut_power = is_mutation && number == before + crash_at};
        };
        try {
            member.fsck(true);
        } catch (const sim::ProcessExit&) {
        }
        member.storage.fault_hook = nullptr;
        const uint64_t calls = member.storage.call_count() - before;
        const bool completed = !member.storage.is_down();
        Random random(crash_at);
        member.storage.crash(random, sim::CrashPolicy::sample(random));
        FsckReport report = member.fsck(true);
        EXPECT_EQ(report.count_corruptions(), 0u) << "power loss at call " << crash_at;
        EXPECT_TRUE(member.is_log_readable()) << "power loss at call " << crash_at;
        if (completed && crash_at > calls) break;
        ASSERT_LT(crash_at, 5000u);
    }
}

// fsck must report every bit flip that affects a reader, and must attribute log corruption to the right file.
TEST(Fsck, DetectsEveryHarmfulBitFlip) {
    const FsckMember pristine;
    Random random(7);
    uint64_t harmful = 0, detected = 0;
    for (int i = 0; i < 600; ++i) {
        FsckMember member = pristine;
        const std::vector<std::string> paths = member.storage.paths();
        const std::string path = paths[random.below(paths.size())];
        const uint64_t bytes = std::min<uint64_t>(member.storage.size_of(path), 40 << 10);
        if (bytes == 0) continue;
        const uint64_t at = random.below(bytes);
        ASSERT_TRUE(member.storage.flip_bit(path, at, static_cast<int>(random.below(8))));
        const bool is_log = path.find("/wal/") != std::string::npos;
        // The boots file holds two copies and consists mostly of padding.
        const bool is_harmful = is_log ? !member.is_log_readable() : !path.ends_with("/boots");
        FsckReport report = member.fsck();
        harmful += is_harmful;
        detected += report.count_corruptions() != 0;
        EXPECT_TRUE(!is_harmful || report.count_corruptions() != 0) << path << " at byte " << at;
        for (const FsckFinding& finding : report.findings)
            EXPECT_TRUE(!is_log || finding.severity == Severity::leftover || member.path(finding.file) == path);
    }
    EXPECT_GT(harmful, 300u);
    EXPECT_GE(detected, harmful);
}

}  // namespace
}  // namespace raftd::cli
