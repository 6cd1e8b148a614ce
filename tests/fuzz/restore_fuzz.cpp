// Fuzzes the replicated state in an otherwise valid backup. If the first byte is not 0, it is the LSN to
// restore to. In save_fuzz.cpp, the SHA-256 check rejects every change to the state, so this target updates
// the manifest to match.
#include "backup/restore.h"

#include "base/sha256.h"
#include "snapshot/datadir/cluster_config.h"
#include "tests/fuzz/require.h"
#include "tests/support/archive_log.h"
#include "tests/support/faulty_files.h"

using namespace raftd;
using namespace raftd::snapshot;

namespace {

constexpr const char* kBackupDir = "/directory";

/// A valid snapshot directory, except that the state file and CURRENT are missing.
struct ValidBackupDir {
    fakes::FaultyFiles files;
    SnapshotManifest snapshot;

    ValidBackupDir() {
        Genesis genesis;
        genesis.cluster_id = {1, 2};
        genesis.cluster_name = "demo";
        genesis.members = {{NodeId{1}, "n1", "h:1", "h:2", {3, 4}, false, 0}};
        files.create_dir(kBackupDir);
        require(write_genesis(files, kBackupDir, genesis).has_value());

        ArchiveLog log(genesis_point(genesis));
        log.add_batch({"one"}, Term{1}, 1000);
        log.add_batch({"two", "three"}, Term{1}, 1010);
        log.add(EntryKind::noop, 0, {}, Term{2}, 1020);
        log.add_batch({"four"}, Term{2}, 1030);
        ArchiveWriter writer(kBackupDir, log.before, 1);
        require(writer.add(files, log.view()).has_value());
        auto archive = writer.finish(files);
        require(archive.has_value());

        snapshot.cluster_id = genesis.cluster_id;
        snapshot.cluster_name = genesis.cluster_name;
        snapshot.genesis_name = genesis_file_name(genesis);
        snapshot.genesis_hash = genesis_hash(genesis);
        snapshot.at = log.end;
        snapshot.feature_level = genesis.feature_level;
        snapshot.configs = {{Index{}, genesis_config(genesis).membership, genesis.members}};
        snapshot.used_ids = {NodeId{1}};
        snapshot.archives = {*archive};
        snapshot.archive_count = 1;
    }
};

/// Adds a state file with the encoded key-value `pairs` to the directory and opens it as a backup.
Result<backup::BackupReader> open_backup_with_state(fakes::FaultyFiles& files, SnapshotManifest snapshot,
                                                    ByteView pairs) {
    const StateFileHeader header{kStateFileMagic, snapshot.at, 0};
    std::string content(reinterpret_cast<const char*>(&header), sizeof header);
    content += as_text(pairs);
    Sha256Hasher hasher;
    hasher.add(as_bytes(content));
    const Sha256 sum = hasher.finish();
    snapshot.state = {state_file_name(snapshot.at.index), content.size(), {}};
    std::memcpy(snapshot.state.hash.data(), sum.data(), sum.size());
    files.put(std::string(kBackupDir) + "/" + snapshot.state.name, content);
    TRY_VOID(publish(files, kBackupDir, snapshot));
    return backup::BackupReader::open_directory(files, kBackupDir);
}

}  // namespace

extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t size) {
    if (size == 0) return 0;
    static const ValidBackupDir good;
    fakes::FaultyFiles files = good.files;
    auto backup =
        open_backup_with_state(files, good.snapshot, ByteView(reinterpret_cast<const std::byte*>(data) + 1, size - 1));
    require(backup.has_value());
    if (!backup->verify()) return 0;
    auto id = backup::next_member_id(*backup);
    if (!id) return 0;
    backup::RestorePlan plan;
    plan.cluster_id = {5, 6};
    plan.members = {{*id, "m", "h:1", "h:2", {1, 2}, false, 0}};
    if (data[0] != 0) {
        auto cut = backup::find_restore_point(*backup, {backup::RestoreTarget::By::lsn, data[0]});
        if (!cut) return 0;
        plan.restore_point = *cut;
    }
    auto restored = backup::restore_data_dir(files, "/data", *backup, plan, *id);
    if (!restored) return 0;
    auto current = read_current(files, "/data/snapshot");
    require(current && current->base() == restored->snapshot.at);
    return 0;
}
