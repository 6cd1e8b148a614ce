// Helpers for recovering a new cluster from the data directory of a stopped member.
#pragma once

#include "tests/support/restore_fixture.h"

namespace raftd::backup {

/// The content of the member's log: all entries without a snapshot, all entries including the archived ones,
/// or only the entries after the archives.
enum class LogLayout : uint8_t { no_snapshot, overlaps_archives, after_archives };

struct StoppedMember {
    sim::SimStorage storage;
    BackupSource cluster;
    LogPoint at;                  // the end of the snapshot, or the genesis
    std::vector<std::byte> tail;  // the entries after `at`

    explicit StoppedMember(
        LogLayout log, const std::vector<uint64_t>& members = {1, 2, 3, 8}, BackupSource archived_part = BackupSource(),
        const std::function<void(BackupSource&)>& add_last_entries = [](BackupSource&) {})
        : cluster(std::move(archived_part)) {
        const LogPoint genesis = snapshot::genesis_point(cluster.genesis);
        at = log == LogLayout::no_snapshot ? genesis : cluster.log.end;
        storage.make_dir("/old");
        storage.sync_dir("/");
        sim::SimFiles files(storage);
        EXPECT_TRUE(snapshot::create_data_dir(files, "/old/data", cluster.genesis, NodeId{1}));
        if (log != LogLayout::no_snapshot) cluster.write_snapshot(files, "/old/data/snapshot");
        const size_t archived = log == LogLayout::no_snapshot ? 0 : cluster.entries.size();
        for (int i = 0; i < 30; ++i) cluster.write_records(3, 0, 0);
        cluster.apply_entry(cluster.log.change_members(members));
        cluster.apply_entry(cluster.log.set_cursor("late", 100));
        add_last_entries(cluster);
        const ByteView all(cluster.entries);
        tail.assign(all.begin() + static_cast<std::ptrdiff_t>(archived), all.end());
        wal::Options options;
        options.dir = "/old/data/wal";
        options.cluster_id = cluster.genesis.cluster_id;
        options.incarnation = cluster.genesis.members[0].incarnation;
        options.base = log == LogLayout::after_archives ? at : genesis;
        options.first_segment_bytes = options.segment_bytes = 64 << 10;
        wal::OfflineWriter writer(files, options, {Term{9}, NodeId{2}});
        EXPECT_TRUE(writer.append(log == LogLayout::after_archives ? ByteView(tail) : all));
        EXPECT_TRUE(writer.finish());
        EXPECT_FALSE(storage.has_unsynced());
    }
};

/// Opens the data directory and verifies all of its content, as a restore does.
inline Result<RestoreSource> open_and_verify(io::Files& files, const std::string& data_dir) {
    TRY(member, open_member_source(files, data_dir));
    TRY_VOID(verify_source(files, member));
    return member;
}

inline Result<snapshot::Genesis> recover(io::Files& files, RestoredCluster cluster,
                                         const std::string& data_dir = "/old/data",
                                         std::optional<RestoreTarget> upto = {}) {
    TRY(member, open_and_verify(files, data_dir));
    if (upto) TRY_VOID(truncate_source(files, member, *upto));
    renumber_members(cluster.spec, member.next_id);
    return create_restored_cluster(files, member, cluster);
}

/// Verifies that the new member has all entries of `old`, followed by the configuration of the new cluster.
inline void expect_recovered(io::Files& files, const std::string& data_dir, const StoppedMember& old) {
    auto recovered = open_and_verify(files, data_dir);
    ASSERT_TRUE(recovered) << recovered.error().message;
    const LogPoint& end = old.cluster.log.end;
    EXPECT_EQ(recovered->dir.identity.cluster_id, (ClusterId{7, 8}));
    EXPECT_EQ(recovered->dir.base, old.at);
    EXPECT_EQ(recovered->last.index, end.index + 1);
    EXPECT_EQ(recovered->last.lsn_next, end.lsn_next);
    EXPECT_EQ(recovered->last.term, end.term);
    EXPECT_EQ(recovered->config.index, recovered->last.index);
    EXPECT_EQ(recovered->config.membership, snapshot::genesis_membership(recovered->dir.genesis));
    EXPECT_EQ(recovered->dir.genesis.min_members, 0u) << "the old cluster's minimum must not be inherited";
    std::vector<std::byte> entries;
    ASSERT_TRUE(for_each_log_chunk(files, *recovered, [&](ByteView part) {
        entries.insert(entries.end(), part.begin(), part.end());
        return Result<void>();
    }));
    ASSERT_GT(entries.size(), old.tail.size());
    entries.resize(old.tail.size());
    EXPECT_EQ(entries, old.tail);
}

}  // namespace raftd::backup
