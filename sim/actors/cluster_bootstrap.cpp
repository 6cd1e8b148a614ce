// How a cluster begins: with nothing, as init makes it, or with the backup of another one.
#include "base/features.h"
#include "sim/actors/backup.h"
#include "sim/actors/cluster.h"
#include "snapshot/backup/restore.h"
#include "wal/offline.h"

namespace raftd::sim {
namespace {

/// Members `behind` + 1 and so on, of a cluster with this id.
std::vector<snapshot::GenesisMember> make_members(const ClusterOptions& options, const ClusterId& id,
                                                  uint32_t id_offset) {
    std::vector<snapshot::GenesisMember> members;
    for (uint32_t i = 0; i < options.members; ++i) {
        const NodeId node{id_offset + i + 1};
        const std::string name = Cluster::name_of(id_offset + i + 1);
        members.push_back({node, name, name + ":7001", name + ":7002",
                           snapshot::genesis_incarnation(id, node), false,
                           i < options.priorities.size() ? options.priorities[i] : uint8_t{0}});
    }
    return members;
}

snapshot::Genesis make_genesis(const ClusterOptions& options) {
    snapshot::Genesis genesis;
    genesis.cluster_id = {0x5eed, options.members};
    genesis.cluster_name = "simulated";
    genesis.feature_level = feature_level_max();
    genesis.members = make_members(options, genesis.cluster_id, 0);
    return genesis;
}

snapshot::RestorePlan make_restore_plan(const ClusterOptions& options, uint32_t source_members) {
    snapshot::RestorePlan plan;
    plan.cluster_id = {0x4e57, options.members};
    plan.cluster_name = "restored";
    plan.members = make_members(options, plan.cluster_id, source_members);
    return plan;
}

/// The same on every machine, so it may be made on one that has no member.
snapshot::Genesis restored_genesis(const ClusterOptions& options, const std::string& backup,
                                   uint32_t source_members) {
    SimStorage storage;
    SimFiles files(storage);
    const snapshot::BackupReader reader = write_and_open_backup(files, "/save", backup);
    auto restored = snapshot::restore_data_dir(
        files, "/data", reader, make_restore_plan(options, source_members), NodeId{source_members + 1});
    CHECK(restored.has_value());
    return restored->genesis;
}

}  // namespace

Cluster::Cluster(SimContext& context, const ClusterOptions& options)
    : Cluster(context, options, make_genesis(options), 0) {
    for (const snapshot::GenesisMember& member : genesis_.members) {
        add_machine(member.name, member.incarnation);
        create_data_dir(count(), genesis_, member.incarnation);
    }
}

Cluster::Cluster(SimContext& context, const ClusterOptions& options, const std::string& backup,
                 uint32_t source_members, const std::string& other_backup)
    : Cluster(context, options, restored_genesis(options, backup, source_members), source_members) {
    for (uint32_t i = 1; i <= source_members; ++i) {
        add_machine(name_of(i), {});
        members_.back()->retired = true;
    }
    for (const snapshot::GenesisMember& member : genesis_.members) {
        add_machine(member.name, member.incarnation);
        const bool uses_other_backup = !other_backup.empty() && member.id == genesis_.members.back().id;
        const snapshot::Genesis restored =
            restore_data_dir(count(), uses_other_backup ? other_backup : backup);
        CHECK_EQ(snapshot::genesis_hash(restored) == snapshot::genesis_hash(genesis_), !uses_other_backup);
        if (!uses_other_backup) continue;
        members_.back()->stale = members_.back()->has_other_backup = true;
        checker_.mark_stale(count());
        coverage_.hit(CoveragePoint::restored_otherwise);
    }
}

/// As init and `member add` do.
void Cluster::create_data_dir(uint32_t number, const snapshot::Genesis& genesis, Incarnation incarnation) {
    Member& member = *members_[number];
    SimFiles files(member.storage);
    snapshot::Identity identity{genesis.cluster_id, genesis.cluster_name, NodeId{number}, member.name,
                                incarnation};
    CHECK(snapshot::create_data_dir(files, kDataDir, genesis, identity).has_value());
    CHECK(wal::create_first_segment(files, wal_options(number)).has_value());
    CHECK(!member.storage.has_unsynced());  // it ends with everything synced
}

/// As `snapshot restore` does.
snapshot::Genesis Cluster::restore_data_dir(uint32_t number, const std::string& backup) {
    Member& member = *members_[number];
    SimFiles files(member.storage);
    snapshot::Genesis genesis;
    {
        const snapshot::BackupReader reader = write_and_open_backup(files, "/save", backup);
        auto restored = snapshot::restore_data_dir(
            files, kDataDir, reader, make_restore_plan(options_, source_members_), NodeId{number});
        CHECK(restored.has_value());
        genesis = restored->genesis;
        wal::Options log = wal_options(number);
        log.base = restored->snapshot.at;
        wal::OfflineWriter writer(files, log, {restored->snapshot.at.term, NodeId{}});
        CHECK(writer.finish().has_value());
    }
    CHECK_EQ(files.remove("/save").error, 0);
    CHECK_EQ(files.sync_dir("/").error, 0);
    CHECK(!member.storage.has_unsynced());
    return genesis;
}

}  // namespace raftd::sim
