// A machine with a stopped member's data directory, and a new cluster made of it.
#pragma once

#include "tests/support/restored_cluster.h"

namespace raftd::cli {

/// What its log holds: everything, as no snapshot was taken; also what archives hold; only what follows them.
enum class Log : uint8_t { alone, beside_archives, behind_archives };

struct StoppedMember {
    sim::SimStorage storage;
    SavedCluster cluster;
    LogPoint at;                  // of the snapshot; else of the genesis
    std::vector<std::byte> tail;  // of the log, behind that

    explicit StoppedMember(Log log, const std::vector<uint64_t>& members = {1, 2, 3, 8},
                           SavedCluster archived_part = SavedCluster())
        : cluster(std::move(archived_part)) {
        const LogPoint genesis = snapshot::genesis_point(cluster.genesis);
        at = log == Log::alone ? genesis : cluster.log.end;
        storage.make_dir("/old");
        storage.sync_dir("/");
        sim::SimFiles files(storage);
        EXPECT_TRUE(snapshot::create(files, "/old/data", cluster.genesis, NodeId{1}));
        if (log != Log::alone) cluster.put_snapshot(files, "/old/data/snapshot");
        const size_t archived = log == Log::alone ? 0 : cluster.entries.size();
        for (int i = 0; i < 30; ++i) cluster.write_records(3, 0, 0);
        cluster.take(cluster.log.members(members));
        cluster.take(cluster.log.cursor("late", 100));
        const ByteView all(cluster.entries);
        tail.assign(all.begin() + static_cast<std::ptrdiff_t>(archived), all.end());
        wal::Options options;
        options.dir = "/old/data/wal";
        options.cluster_id = cluster.genesis.cluster_id;
        options.incarnation = cluster.genesis.members[0].incarnation;
        options.base = log == Log::behind_archives ? at : genesis;
        options.first_segment_bytes = options.segment_bytes = 64 << 10;
        wal::LogMaker maker(files, options, {Term{9}, NodeId{2}});
        EXPECT_TRUE(maker.append(log == Log::behind_archives ? ByteView(tail) : all));
        EXPECT_TRUE(maker.finish());
        EXPECT_FALSE(storage.has_unsynced());
    }
};

/// Read whole, as a restore does.
inline Result<Source> examine(io::Files& files, const std::string& data_dir) {
    TRY(member, open_member(files, data_dir));
    TRY_VOID(verify(files, member));
    return member;
}

inline Result<snapshot::Manifest> recover(io::Files& files, RestoredCluster cluster,
                                          const std::string& data_dir = "/old/data",
                                          std::optional<RestoreUpto> upto = {}) {
    TRY(member, examine(files, data_dir));
    if (upto) TRY_VOID(cut_back(files, member, *upto));
    raise_ids(cluster.spec, member.next_id);
    return make_restored_cluster(files, member, cluster);
}

/// The new member has all that the old one had, and last the configuration of the new cluster.
inline void expect_taken_over(io::Files& files, const std::string& data_dir, const StoppedMember& old) {
    auto made = examine(files, data_dir);
    ASSERT_TRUE(made) << made.error().what;
    const LogPoint& end = old.cluster.log.end;
    EXPECT_EQ(made->dir.identity.cluster_id, (ClusterId{7, 8}));
    EXPECT_EQ(made->dir.base, old.at);
    EXPECT_EQ(made->last.index, end.index + 1);
    EXPECT_EQ(made->last.lsn_next, end.lsn_next);
    EXPECT_EQ(made->last.term, end.term);
    EXPECT_EQ(made->config.index, made->last.index);
    EXPECT_EQ(made->config.membership, snapshot::membership_of(made->dir.manifest));
    EXPECT_EQ(made->dir.manifest.min_members, 0u) << "a rule of the former membership";
    std::vector<std::byte> entries;
    ASSERT_TRUE(for_each_part(files, *made, [&](ByteView part) {
        entries.insert(entries.end(), part.begin(), part.end());
        return Result<void>();
    }));
    ASSERT_GT(entries.size(), old.tail.size());
    entries.resize(old.tail.size());
    EXPECT_EQ(entries, old.tail);
}

}  // namespace raftd::cli
