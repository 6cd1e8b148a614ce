#include "backup/restore.h"

#include <algorithm>
#include <bit>
#include <cerrno>

#include "backup/restored_state.h"
#include "base/atomic_append.h"
#include "base/check.h"
#include "base/format.h"
#include "base/sha256.h"
#include "proto/control.pb.h"
#include "snapshot/datadir/cluster_config.h"
#include "snapshot/datadir/data_dir.h"
#include "snapshot/file_io.h"

namespace raftd::backup {
namespace {

constexpr const char* kEarlierBackupHint = "choose a later point, or restore an earlier backup";

constexpr uint64_t kCopyBufferBytes = 1u << 20;

/// Returns the position after the archive's last entry within `target`, or std::nullopt if there is no such
/// entry.
Result<std::optional<LogPoint>> find_last_kept_entry(snapshot::ArchiveReader& archive, const RestoreTarget& target) {
    for (size_t frame = archive.frames().size(); frame-- > 0;) {
        TRY(content, archive.read_frame(frame));
        std::optional<LogPoint> last_kept;
        EntryCursor cursor(content);
        while (const EntryHeader* header = cursor.next())
            if (is_within_target(target, *header)) last_kept = point_after(*header);
        if (last_kept) return last_kept;
    }
    return std::optional<LogPoint>();
}

Error before_gapless_error(const RestoreTarget& target, const state::State& saved) {
    const Lsn first = saved.gapless_lsn();
    if (first > saved.trim_point())
        return error(
            Errc::not_found,
            fmt::format("the restore target precedes the batch of record {}, before which the backup may have gaps",
                        first),
            kEarlierBackupHint);
    if (target.by == RestoreTarget::By::lsn && target.value < raw(first))
        return error(Errc::not_found,
                     fmt::format("record {} was trimmed; the first record in the backup is {}", target.value, first),
                     kEarlierBackupHint);
    return error(
        Errc::not_found,
        fmt::format("no complete append ends at or before the restore target; the first record in the backup is {}",
                    first),
        kEarlierBackupHint);
}

Result<void> check_within_backup(const BackupReader& backup, const RestoreTarget& target) {
    const uint64_t next = raw(backup.snapshot().at.lsn_next);
    if (target.by != RestoreTarget::By::lsn || target.value < next) return {};
    return error(
        Errc::not_found,
        fmt::format("record {} is beyond the end of the backup; the last record is {}", target.value, next - 1),
        "restore a later backup, or omit --to");
}

/// Copies an archive or a kept file from the backup to `dir` and syncs the copy.
Result<void> copy_archive(io::Files& files, const BackupReader& backup, const snapshot::ArchiveInfo& archive,
                          const std::string& dir, const RestorePlan& plan) {
    // A member that was already restored has local copies, which saves reading a remote backup again.
    const bool has_sibling = !plan.sibling_dir.empty();
    io::Files& source_files = has_sibling ? files : backup.files();
    const std::string from = (has_sibling ? plan.sibling_dir + "/snapshot" : backup.path()) + "/" + archive.name();
    const std::string to = dir + "/" + archive.name();

    if (!has_sibling && backup.has_corrupt_index(archive)) {
        TRY(reader, backup.open_archive(archive));
        return reader.copy_with_new_index(files, to);
    }

    int err = 0;
    const io::FileId source = source_files.open(from, io::OpenMode::read, err);
    if (source == io::kNoFile) return snapshot::file_error("cannot read", from, err);
    const io::FileId file = files.open(to, io::OpenMode::create_new, err);
    if (file == io::kNoFile) {
        source_files.close(source);
        return snapshot::file_error("cannot create", to, err);
    }

    std::vector<std::byte> buffer(kCopyBufferBytes);
    bool keep_going = true;
    for (uint64_t offset = 0; err == 0 && keep_going;) {
        const io::FileResult read_result = source_files.read(source, offset, buffer);
        if (read_result.error != 0 || read_result.bytes == 0) {
            err = read_result.error;
            break;
        }
        const io::FileResult write_result = files.write(file, offset, ByteView(buffer).first(read_result.bytes));
        err = write_result.error == 0 && write_result.bytes != read_result.bytes ? ENOSPC : write_result.error;
        offset += read_result.bytes;
        keep_going = plan.should_continue();
    }

    if (err == 0 && keep_going) err = files.sync(file).error;
    files.close(file);
    source_files.close(source);
    if (err != 0) return snapshot::file_error(fmt::format("cannot copy {} to", from), to, err);
    if (!keep_going) return error(Errc::failed, "interrupted; nothing was created");

    // The source may have been truncated since it was verified. The index is at the end of an archive, so
    // opening the copy detects truncation.
    const auto copied = snapshot::ArchiveReader::open(files, dir, archive);
    if (!copied && copied.error().code == Errc::io) return copied.error();
    if (!copied) return error(Errc::damaged, from + " changed while it was read");
    return {};
}

/// Writes a new archive with the entries of the partially kept archive up to the restore point.
Result<snapshot::ArchiveInfo> write_partial_archive(io::Files& files, const BackupReader& backup,
                                                    const RestorePlan& plan, const std::string& dir) {
    const RestorePoint& point = *plan.restore_point;
    TRY(source, backup.open_archive(backup.snapshot().archives[point.complete_archives]));
    snapshot::ArchiveWriter writer(dir, source.info().before, plan.compression_level);

    for (size_t frame = 0; frame < source.frames().size() && writer.end().index < point.at.index; ++frame) {
        TRY(content, source.read_frame(frame));
        EntryCursor cursor(content);
        uint64_t kept_bytes = 0;
        while (const EntryHeader* header = cursor.next()) {
            if (Index{header->index} > point.at.index) break;
            kept_bytes = cursor.offset();
        }

        TRY_VOID(writer.add(files, content.first(kept_bytes)));
        if (!plan.should_continue()) return error(Errc::failed, "interrupted; nothing was created");
    }
    return writer.finish(files);
}

Result<std::vector<snapshot::ArchiveInfo>> restore_archives(io::Files& files, const BackupReader& backup,
                                                            const RestorePlan& plan, const std::string& dir) {
    std::vector<snapshot::ArchiveInfo> archives = backup.snapshot().archives;
    if (plan.restore_point) archives.resize(plan.restore_point->complete_archives);
    for (const snapshot::ArchiveInfo& archive : archives) TRY_VOID(copy_archive(files, backup, archive, dir, plan));

    if (!plan.restore_point || !plan.restore_point->has_partial_archive) return archives;
    TRY(partial_archive, write_partial_archive(files, backup, plan, dir));
    archives.push_back(partial_archive);
    return archives;
}

/// Returns the SHA-256 of the files and the state that the new cluster starts with.
snapshot::ContentHash compute_content_hash(std::span<const snapshot::ArchiveInfo> kept,
                                           std::span<const snapshot::ArchiveInfo> archives,
                                           const state::StoreBatch& content) {
    Sha256Hasher hasher;
    for (const snapshot::ArchiveInfo& file : kept) {
        const uint64_t block[2] = {file.block.first, file.block.end()};
        hasher.add({reinterpret_cast<const std::byte*>(block), sizeof block});
        hasher.add({reinterpret_cast<const std::byte*>(file.hash.data()), file.hash.size()});
    }
    for (const snapshot::ArchiveInfo& archive : archives)
        hasher.add({reinterpret_cast<const std::byte*>(archive.hash.data()), archive.hash.size()});

    // The sizes are hashed too, so that the boundary between a key and its value is unambiguous.
    for (const auto& [key, value] : content.keys) {
        const uint32_t sizes[2] = {static_cast<uint32_t>(key.size()), static_cast<uint32_t>(value->size())};
        hasher.add({reinterpret_cast<const std::byte*>(sizes), sizeof sizes});
        hasher.add(as_bytes(key));
        hasher.add(as_bytes(*value));
    }
    return std::bit_cast<snapshot::ContentHash>(hasher.finish());
}

snapshot::Genesis make_genesis(const BackupReader& backup, const RestorePlan& plan, const LogPoint& at) {
    snapshot::Genesis genesis;
    genesis.cluster_id = plan.cluster_id;
    genesis.cluster_name = plan.cluster_name;
    genesis.members = plan.members;
    genesis.replaced_clusters = plan.replaced_clusters;
    genesis.at = at.id();
    genesis.lsn_next = at.lsn_next;
    genesis.chain_before = at.chain;
    genesis.feature_level = backup.snapshot().feature_level;
    genesis.timestamp_ms = at.timestamp_ms;
    return genesis;
}

/// Returns the manifest of the initial snapshot. The caller fills in the archives and the state.
snapshot::SnapshotManifest make_snapshot_manifest(const BackupReader& backup, const RestorePlan& plan,
                                                  const snapshot::Genesis& genesis) {
    const snapshot::ClusterConfig config = snapshot::genesis_config(genesis);
    snapshot::SnapshotManifest manifest;
    manifest.cluster_id = genesis.cluster_id;
    manifest.cluster_name = genesis.cluster_name;
    manifest.genesis_name = snapshot::genesis_file_name(genesis);
    manifest.genesis_hash = snapshot::genesis_hash(genesis);
    manifest.at = snapshot::genesis_point(genesis);
    manifest.revision = 1;  // the genesis uses the file name of revision 0

    const snapshot::SnapshotManifest& saved = backup.snapshot();
    manifest.kept = saved.kept;
    manifest.archive_count = plan.restore_point ? count_archives(saved, *plan.restore_point) : saved.archive_count;
    manifest.cleaning = saved.cleaning;
    manifest.is_pruned = saved.is_pruned;
    manifest.feature_level = genesis.feature_level;
    manifest.configs = {{genesis.at.index, config.membership, genesis.members}};
    manifest.used_ids = saved.used_ids;
    for (const snapshot::GenesisMember& member : genesis.members) manifest.used_ids.insert(member.id);
    return manifest;
}

state::StoreBatch encode_initial_state(state::State restored, const RestorePlan& plan,
                                       const snapshot::Genesis& genesis) {
    // Without the pause, the new cluster would delete records as soon as it starts, because they have aged since the
    // backup or because the holds that protected them were dropped.
    if (plan.log_end == Index{}) restored.pause_retention();
    restored.replace_members(snapshot::genesis_config(genesis));
    return restored.encode();
}

Result<void> check_member_ids(const BackupReader& backup, const state::State& saved, const RestorePlan& plan) {
    TRY(lowest, next_member_id(backup, saved));
    for (const snapshot::GenesisMember& member : plan.members)
        if (member.id < lowest)
            return error(Errc::bad_input,
                         fmt::format("member ID {} was already used in the backed-up cluster; new IDs start at {}",
                                     member.id, lowest));
    return {};
}

}  // namespace

Result<NodeId> next_member_id(const BackupReader& backup) {
    TRY(saved, load_saved_state(backup));
    return next_member_id(backup, saved);
}

Result<NodeId> next_member_id(const BackupReader& backup, const state::State& saved) {
    NodeId highest{};
    for (NodeId id : backup.snapshot().used_ids) highest = std::max(highest, id);
    for (const snapshot::GenesisMember& member : backup.genesis().members) highest = std::max(highest, member.id);
    for (const snapshot::SnapshotConfig& config : backup.snapshot().configs)
        for (const snapshot::GenesisMember& member : config.infos) highest = std::max(highest, member.id);
    for (NodeId id : saved.used_ids()) highest = std::max(highest, id);

    if (raw(highest) >= uint64_t{1} << 52) return error(Errc::damaged, backup.path() + ": a member ID is out of range");
    return highest + 1;
}

bool is_within_target(const RestoreTarget& target, const EntryHeader& header) {
    // The new cluster would serve a part of an atomic append forever (H31).
    if (batches_after(header) != 0) return false;

    if (target.by == RestoreTarget::By::time_ms) return header.timestamp_ms <= target.value;
    if (header.kind != EntryKind::batch || header.record_count == 0) return false;
    return header.lsn_first + header.record_count - 1 <= target.value;
}

Result<RestorePoint> find_restore_point(const BackupReader& backup, const RestoreTarget& target) {
    TRY(saved, load_saved_state(backup));
    TRY_VOID(check_within_backup(backup, target));

    // Search backward, because the point is the last entry within the target.
    const snapshot::SnapshotManifest& snapshot = backup.snapshot();
    for (size_t i = snapshot.archives.size(); i-- > 0;) {
        const snapshot::ArchiveInfo& archive = snapshot.archives[i];
        const bool is_after_target = target.by == RestoreTarget::By::lsn
                                         ? raw(archive.before.lsn_next) > target.value
                                         : archive.before.timestamp_ms > LogTime{target.value};
        if (is_after_target) continue;

        TRY(reader, backup.open_archive(archive));
        TRY(at, find_last_kept_entry(reader, target));
        if (!at) continue;
        // The new cluster needs a log without gaps up to its end, so the point must lie after the gapless point.
        if (at->lsn_next <= saved.gapless_lsn() || at->index < saved.gapless_index()) break;
        if (*at == archive.end) return RestorePoint{i + 1, *at, false};
        return RestorePoint{i, *at, true};
    }
    return before_gapless_error(target, saved);
}

uint64_t count_archives(const snapshot::SnapshotManifest& manifest, const RestorePoint& point) {
    return manifest.number_of(point.complete_archives) + (point.has_partial_archive ? 1 : 0);
}

Result<RestoreResult> restore_data_dir(io::Files& files, const std::string& data_dir, const BackupReader& backup,
                                       const RestorePlan& plan, NodeId self) {
    CHECK_IMPLIES(plan.restore_point, plan.log_end == Index{});  // A log cannot follow a shortened snapshot.
    if (plan.log_end < backup.snapshot().cleaning.readable_at) return files_ahead_of_log_error(backup);
    TRY(restored, load_restored_state(backup, plan.restore_point, plan.should_continue));
    TRY_VOID(check_member_ids(backup, restored.state, plan));
    auto member = std::ranges::find(plan.members, self, &snapshot::GenesisMember::id);
    if (member == plan.members.end())
        return error(Errc::bad_input, fmt::format("member {} is not in the restore plan", self));

    TRY_VOID(snapshot::begin_data_dir(files, data_dir));
    const std::string dir = data_dir + "/snapshot";
    TRY(archives, restore_archives(files, backup, plan, dir));

    // The genesis includes a hash of the files and the state, so that members that were restored from different data
    // reject each other.
    LogPoint at = plan.restore_point ? plan.restore_point->at : backup.snapshot().at;
    CHECK_EQ(archives.back().last(), at.index);
    RestoreResult result{make_genesis(backup, plan, at), {}};
    const pb::TokenTable& saved_tokens = restored.state.gateways().contents(backup.genesis().cluster_id).tokens();
    if (plan.log_end == Index{})
        restored.state.keep_revocations(plan.newest_tokens ? *plan.newest_tokens : saved_tokens, plan.cluster_id);
    const state::StoreBatch content = encode_initial_state(std::move(restored.state), plan, result.genesis);
    result.genesis.content_hash = compute_content_hash(backup.snapshot().kept, archives, content);

    result.snapshot = make_snapshot_manifest(backup, plan, result.genesis);
    result.snapshot.archives = std::move(archives);
    for (const snapshot::ArchiveInfo& kept : result.snapshot.kept)
        TRY_VOID(copy_archive(files, backup, kept, dir, plan));
    TRY(file, snapshot::write_state_file(files, dir, result.snapshot.at, state::ContentView(content)));
    result.snapshot.state = std::move(file);

    // The identity file comes last, because it marks the directory as complete.
    TRY_VOID(snapshot::write_genesis(files, dir, result.genesis));
    TRY_VOID(snapshot::publish(files, dir, result.snapshot));
    TRY_VOID(snapshot::finish_data_dir(files, data_dir,
                                       {plan.cluster_id, plan.cluster_name, self, member->name, member->incarnation}));
    return result;
}

}  // namespace raftd::backup
