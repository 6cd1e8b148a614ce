// Helpers for restore tests: a disk with a backup, a restore plan, and checks of the restored cluster.
#pragma once

#include "backup/restored_cluster.h"
#include "conf/load.h"
#include "daemon/config_history.h"
#include "sim/world/machine.h"
#include "snapshot/archive_reader.h"
#include "tests/support/backup_source.h"
#include "wal/offline.h"

namespace raftd::backup {

using snapshot::BackupSource;

inline const BackupSource& backup_source() {
    static BackupSource cluster;
    return cluster;
}

/// Returns a disk with a backup at /save.
inline sim::SimStorage machine_with_backup(const BackupSource& from = backup_source()) {
    sim::SimStorage storage;
    sim::SimFiles files(storage);
    BackupSource cluster = BackupSource();
    storage.make_dir("/member");
    cluster.write_snapshot(files, "/member");
    snapshot::put_file(files, "/save", snapshot::make_tar(snapshot::backup_files(files, "/member")));
    EXPECT_EQ(cluster.log.end, from.log.end);
    storage.sync_dir("/");
    return storage;
}

inline RestoredCluster restore_plan(size_t members = 3, size_t local_member = SIZE_MAX) {
    RestoredCluster cluster;
    cluster.dir = "/new";
    cluster.spec.name = "fresh";
    cluster.spec.id = {7, 8};
    for (uint64_t i = 1; i <= members; ++i) {
        const std::string name = "m" + std::to_string(i);
        const bool local = local_member == SIZE_MAX || local_member == i;
        cluster.spec.members.push_back({.id = NodeId{6 + i},
                                        .name = name,
                                        .peer = "h:1" + std::to_string(i),
                                        .client = "h:2" + std::to_string(i),
                                        .data = local ? name : ""});
    }
    return cluster;
}

inline Result<snapshot::Genesis> restore(io::Files& files, const RestoredCluster& cluster,
                                         std::optional<RestoreTarget> upto = {}) {
    TRY(from, open_backup_source(files, "/save"));
    TRY_VOID(verify_source(files, from));
    if (upto) TRY_VOID(truncate_source(files, from, *upto));
    return create_restored_cluster(files, from, cluster);
}

/// Parses the cluster.toml in `dir`.
inline conf::ClusterSpec read_cluster_spec(io::Files& files, const std::string& dir) {
    std::string text;
    EXPECT_EQ(io::read_file(files, dir + "/cluster.toml", 10'000, text).error, 0);
    std::vector<conf::Problem> problems;
    conf::ClusterSpec spec = conf::parse_cluster_spec(text, "cluster.toml", problems);
    EXPECT_TRUE(problems.empty()) << problems.front().message;
    return spec;
}

inline state::State load_snapshot_state(io::Files& files, const snapshot::DataDir& dir) {
    auto file = snapshot::StateFile::open(files, dir.path + "/snapshot", dir.current.snapshot->state);
    EXPECT_TRUE(file) << file.error().message;
    auto state = state::State::load(backup_source().limits, *file);
    EXPECT_TRUE(state) << state.error().message;
    return std::move(*state);
}

/// Verifies each archive in `dir`, including its chain and checksums, and returns all records by LSN.
inline std::map<uint64_t, std::string> read_archived_records(io::Files& files, const snapshot::DataDir& dir) {
    std::map<uint64_t, std::string> records;
    const snapshot::SnapshotManifest& manifest = *dir.current.snapshot;
    for (const snapshot::ArchiveInfo& archive : manifest.archives) {
        auto verified = snapshot::verify_archive(files, dir.path + "/snapshot", archive.name());
        EXPECT_TRUE(verified) << verified.error().message;
        auto reader = snapshot::ArchiveReader::open(files, dir.path + "/snapshot/" + archive.name());
        if (!reader) continue;
        EXPECT_EQ(reader->info(), archive);
        for (size_t frame = 0; frame < reader->frames().size(); ++frame) {
            auto content = reader->read_frame(frame);
            EXPECT_TRUE(content);
            EntryCursor cursor(*content);
            while (const EntryHeader* header = cursor.next()) {
                if (header->kind != EntryKind::batch) continue;
                RecordReader in(*header, cursor.body());
                for (uint64_t lsn = header->lsn_first; auto record = in.next(); ++lsn) records[lsn] = as_text(*record);
            }
        }
    }
    return records;
}

/// Verifies that a member can start from `path`: the genesis, the snapshot and the empty log must agree.
inline snapshot::DataDir expect_valid_data_dir(io::Files& files, const std::string& path, const LogPoint& end) {
    auto dir = snapshot::inspect_data_dir(files, path);
    EXPECT_TRUE(dir) << dir.error().message;
    if (!dir) return {};
    EXPECT_EQ(dir->base, snapshot::genesis_point(dir->genesis));
    EXPECT_EQ(dir->base, end) << "the new log must continue the old log";
    EXPECT_EQ(dir->current.snapshot->genesis_hash, snapshot::genesis_hash(dir->genesis));
    wal::Options options;
    options.dir = path + "/wal";
    options.cluster_id = dir->identity.cluster_id;
    options.incarnation = dir->identity.incarnation;
    options.base = dir->base;
    auto walk = wal::OfflineReader::open(files, options);
    EXPECT_TRUE(walk) << walk.error().message;
    if (walk) {
        EXPECT_EQ(walk->recovery_result().last, dir->base);
        EXPECT_EQ(walk->recovery_result().hard_state, (HardState{end.term, NodeId{}}));
    }
    return std::move(*dir);
}

}  // namespace raftd::backup
