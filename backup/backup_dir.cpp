#include "backup/backup_dir.h"

#include <algorithm>
#include <cerrno>
#include <cstdlib>

#include "backup/altered_backup.h"
#include "backup/bucket_expiry.h"
#include "backup/bucket_layout.h"
#include "backup/rotation.h"
#include "base/check.h"
#include "base/checksum.h"
#include "base/features.h"
#include "base/format.h"
#include "base/layout.h"
#include "base/shell_quote.h"
#include "base/uuid.h"
#include "io/staging_dir.h"
#include "snapshot/file_names.h"
#include "wal/format.h"

namespace raftd::backup {
namespace {

constexpr std::string_view kLabelMagic = "raftd backup directory ", kLabelStart = "raftd backup directory 2\ncluster ";
constexpr uint64_t kLabelBytesMax = 4096;
constexpr size_t kLabelIdDigits = 32;
/// About this many saves check every archive of a large backup, so nightly saves find corruption within a month.
constexpr uint64_t kRotationSaves = 30;
constexpr uint64_t kPositionBytesMax = 4096;

std::string encode_label(const BackupLabel& label) {
    return fmt::format("{}{}\ntls {}\n", kLabelStart, label.cluster_id, label.has_tls ? "on" : "off");
}

/// Returns true if `name` shows that a directory without a label belongs to a cluster, a member or an unpacked backup.
/// A save must not replace or remove the files of such a directory.
bool is_raftd_file_name(std::string_view name) {
    return snapshot::is_snapshot_file_name(name) || wal::parse_segment_name(name) || name == layout::kIdentityFile ||
           name == layout::kSettingsFile || name == layout::kClusterFile;
}

std::string format_current_line(const std::string& manifest_name, std::string_view manifest_text) {
    return manifest_name + " " + to_hex(checksum(as_bytes(manifest_text))) + "\n";
}

/// Returns the names of the state file and the archives of `manifest`.
std::vector<std::string> list_data_files(const snapshot::SnapshotManifest& manifest) {
    std::vector<std::string> names{manifest.state.name};
    for (size_t i = 0; i < manifest.file_count(); ++i) names.push_back(manifest.file(i).name());
    return names;
}

/// Checks an archive that was verified when it was saved. The checksums in its index then reveal any change, without
/// decompression. Unless `reads_frames` is true, only the index and the size of the file are checked.
Result<snapshot::ArchiveInfo> check_saved_archive(io::Files& files, const std::string& dir, const std::string& name,
                                                  bool reads_frames) {
    TRY(reader, snapshot::ArchiveReader::open(files, dir + "/" + name));
    if (reader.info().name() != name) return snapshot::verify_archive(files, dir, name);  // describes the mismatch
    if (!reads_frames) return reader.info();

    for (size_t frame = 0; frame < reader.frames().size(); ++frame) TRY_VOID(reader.read_compressed_frame(frame));
    TRY_VOID(reader.verify_topic_rows());
    return reader.info();
}

bool has_dir_entry(io::Files& files, const std::string& dir, const std::string& name) {
    const io::ScopedFile file(files, dir + "/" + name, io::OpenMode::read);
    return file || (file.error() != ENOENT && file.error() != ENOTDIR);
}

/// Returns true if the state file of `manifest` in `dir` is valid, and `writer` has found all of its archives usable.
bool is_intact(io::Files& files, const std::string& dir, const snapshot::SnapshotManifest& manifest,
               const BackupDirWriter& writer) {
    for (size_t i = 0; i < manifest.file_count(); ++i)
        if (!writer.has_file(manifest.file(i).name())) return false;
    return snapshot::StateFile::open(files, dir, manifest.state).has_value();
}

}  // namespace

Error invalid_download_error(const std::string& name) {
    return error(Errc::damaged, "the member sent an unexpected or corrupt backup file: " + name.substr(0, 100),
                 "use --member to save the backup from another member");
}

Error empty_log_error() {
    return error(Errc::not_found, "cannot save a backup because the log is empty", "raftctl append");
}

Result<snapshot::SnapshotManifest> parse_downloaded_manifest(std::string_view current, const std::string& name,
                                                             std::string_view text) {
    if (current != format_current_line(name, text)) return invalid_download_error(name);
    Result<snapshot::SnapshotManifest> manifest = snapshot::parse_snapshot_manifest(text);
    if (!manifest) return with_upgrade_hint(manifest.error());
    return manifest;
}

Result<void> check_backup_continues(const std::string& location, const snapshot::SnapshotManifest& previous,
                                    const snapshot::SnapshotManifest& next) {
    const LogPoint &old_end = previous.at, &new_end = next.at;
    if (new_end.index < old_end.index)
        return error(
            Errc::conflict,
            fmt::format("{} contains a newer backup: it ends at entry {} (LSN {}), but the member's "
                        "snapshot ends at entry {} (LSN {})",
                        location, old_end.index, raw(old_end.lsn_next) - 1, new_end.index, raw(new_end.lsn_next) - 1),
            kOtherBackupHint);

    // All members end their archives at the same entries (H13), so the previous backup ends at an archive
    // boundary of the new snapshot, unless that part of the log has been trimmed or cleaned.
    const snapshot::ArchiveInfo* archive = snapshot::find_archive(next.archives, old_end.index + 1);
    const bool is_continued = new_end.index == old_end.index ? new_end == old_end && next.state == previous.state
                                                             : archive == nullptr || archive->before == old_end;
    const bool is_later = new_end.term >= old_end.term && new_end.lsn_next >= old_end.lsn_next;
    // A history never loses or changes its number.
    const bool has_other_number = previous.history != 0 && !has_same_history_number(previous, next);
    const bool is_other_history = has_other_number || next.genesis_hash != previous.genesis_hash;
    if (!is_continued || !is_later || is_other_history)
        return error(
            Errc::conflict,
            fmt::format("{} contains a backup of a different history: the cluster ID is the same, but the data "
                        "up to entry {} differs",
                        location, old_end.index),
            kOtherBackupHint);

    if (next.cleaning.finished >= previous.cleaning.finished) return {};
    return error(Errc::unavailable,
                 fmt::format("the backup in {} has finished round {} of cleaning, but the member only round {}",
                             location, previous.cleaning.finished, next.cleaning.finished),
                 "use --member to save the backup from another member, or try again later");
}

bool has_same_history_number(const snapshot::SnapshotManifest& previous, const snapshot::SnapshotManifest& next) {
    return previous.history != 0 && previous.history == next.history;
}

bool is_backup_dir(io::Files& files, const std::string& path) {
    int err = 0;
    const std::vector<std::string> names = files.list(path, err);
    return std::ranges::find(names, kLabelName) != names.end();
}

bool is_generation(io::Files& files, const std::string& path) {
    return has_generation_name(path) && is_backup_dir(files, io::parent_dir(path));
}

Result<BackupLabel> read_backup_label(io::Files& files, const std::string& dir) {
    const std::string path = dir + "/" + kLabelName;
    std::string text;
    if (const int err = io::read_file(files, path, kLabelBytesMax, text).error; err != 0)
        return io::file_error("read", path, err);

    if (text.starts_with(kLabelStart)) {
        BackupLabel label{text.substr(kLabelStart.size(), kLabelIdDigits), text.ends_with("on\n")};
        if (encode_label(label) == text) return label;
    } else if (text.starts_with(kLabelMagic)) {
        const int format = std::atoi(text.c_str() + kLabelMagic.size());
        if (format == 1) return too_old_error("the backup in " + dir);
        if (format > 2)
            return error(Errc::too_new, dir + " was written by a newer version of raftctl", "upgrade raftctl");
    }

    return error(Errc::damaged, path + " is corrupt or does not belong to a backup",
                 "copy BACKUP from another backup directory of the same cluster, or save to a new directory");
}

Result<BackupReader> open_backup_dir(io::Files& files, const std::string& dir) {
    TRY(label, read_backup_label(files, dir));
    if (!has_dir_entry(files, dir, layout::kCurrentFile))
        return error(Errc::not_found, dir + " does not contain a complete backup: CURRENT is missing",
                     "raftctl snapshot save --into " + shell_quote(dir));

    TRY(backup, BackupReader::open_directory(files, dir));
    if (label.cluster_id != to_hex(backup.snapshot().cluster_id))
        return error(Errc::damaged, dir + ": BACKUP and CURRENT belong to different clusters");

    // Only the presence of the files is checked here. BackupReader::verify() reads them.
    for (const std::string& name : list_data_files(backup.snapshot()))
        if (!has_dir_entry(files, dir, name))
            return error(Errc::damaged, fmt::format("{}: {} is listed in the manifest but is missing", dir, name));
    return backup;
}

BackupDirWriter::~BackupDirWriter() {
    if (file_ != io::kNoFile) files_.close(file_);
    if (has_temp_file_) files_.remove(temp_path());
}

Result<void> BackupDirWriter::check_ownership(const std::optional<ClusterId>& cluster_id) {
    // The new backup would expire with the generation.
    if (is_generation(files_, dir_))
        return error(Errc::conflict, dir_ + " is an earlier backup, which a save never changes",
                     shell_join({"raftctl", "snapshot", "save", "--into", io::parent_dir(dir_)}));

    int err = 0;
    const std::vector<std::string> names = files_.list(dir_, err);
    if (err != 0) return io::file_error("list", dir_, err);

    // Without the label, a file of raftd shows that the directory has another purpose. A save would remove such files.
    const bool has_label = std::ranges::find(names, kLabelName) != names.end();
    for (const std::string& name : names)
        if (!has_label && is_raftd_file_name(name))
            return error(Errc::conflict, fmt::format("{} is not a backup directory: it contains {}", dir_, name),
                         kOtherBackupHint);
    if (!has_label) return {};

    TRY(label, read_backup_label(files_, dir_));
    label_ = std::move(label);
    return cluster_id ? check_cluster(*cluster_id) : Result<void>();
}

Result<void> BackupDirWriter::check_cluster(const ClusterId& cluster_id) const {
    if (!label_ || label_->cluster_id == to_hex(cluster_id)) return {};
    return error(Errc::conflict,
                 fmt::format("{} contains a backup of another cluster: its ID is {}, but this cluster's ID is {}", dir_,
                             label_->cluster_id, to_hex(cluster_id)),
                 kOtherBackupHint);
}

Result<void> BackupDirWriter::open(const std::optional<ClusterId>& cluster_id,
                                   const std::function<bool()>& should_continue) {
    TRY_VOID(check_ownership(cluster_id));

    if (has_dir_entry(files_, dir_, layout::kCurrentFile)) {
        auto current = snapshot::read_current(files_, dir_);
        // Without the previous manifest, it is impossible to tell whether the save would replace a newer backup.
        if (!current && current.error().code == Errc::damaged)
            return wrap_error(current.error(), Errc::damaged, current.error().message,
                              fmt::format("to replace the corrupt backup and reuse its valid archives, delete {} "
                                          "and save again",
                                          shell_quote(layout::current_file(dir_))));
        if (!current) return with_upgrade_hint(current.error());
        previous_ = std::move(current->snapshot);
        genesis_index_ = current->genesis.at.index;
    }

    int err = 0;
    std::vector<std::string> names = files_.list(dir_, err);
    if (err != 0) return io::file_error("list", dir_, err);
    std::erase_if(names, [](const std::string& name) { return !snapshot::is_archive_name(name); });

    // A corrupt archive that is reused would stay in all later backups (design.md#backup-files). The save downloads the
    // corrupt ones again.
    skipped_ = skip_all_but_share();
    TRY_VOID(check_archives(names, should_continue));
    if (corruptions_.empty()) return {};

    // A disk that has damaged one archive may have damaged others.
    std::erase_if(names, [&](const std::string& name) { return !skipped_.contains(name) || !has_file(name); });
    skipped_.clear();
    return check_archives(names, should_continue);
}

uint64_t BackupDirWriter::share_bytes(uint64_t total_bytes) const {
    return std::max(checks_.share_bytes_min, total_bytes / kRotationSaves + 1);
}

/// Advances the rotation, and returns the archives of the previous backup that are not in this save's share. Returns
/// none without a stored position, because it is then unknown when the archives were last checked.
std::set<std::string> BackupDirWriter::skip_all_but_share() {
    const std::string path = dir_ + "/" + kCheckPositionName;
    if (!previous_ || !has_dir_entry(files_, dir_, kCheckPositionName)) return {};
    if (io::read_file(files_, path, kPositionBytesMax, position_).error != 0) {
        position_.clear();
        return {};
    }

    std::vector<ObjectInfo> share;
    std::set<std::string> skipped;
    uint64_t total_bytes = 0;
    for (size_t i = 0; i < previous_->file_count(); ++i) {
        share.push_back({previous_->file(i).name(), previous_->file(i).file_bytes});
        skipped.insert(share.back().name);
        total_bytes += share.back().bytes;
    }

    std::ranges::sort(share, {}, &ObjectInfo::name);
    rotate_to(share, position_, std::identity());
    take_share(share, position_, share_bytes(total_bytes), std::identity());
    for (const ObjectInfo& archive : share) skipped.erase(archive.name);
    return skipped;
}

/// Records each of the archives `names` as usable or as corrupt.
Result<void> BackupDirWriter::check_archives(const std::vector<std::string>& names,
                                             const std::function<bool()>& should_continue) {
    for (const std::string& name : names) {
        if (!should_continue()) return error(Errc::failed, "interrupted");

        // Only the manifest shows that a save has verified the content of a file.
        const bool is_saved = previous_ && previous_->needs_file(name);
        const auto archive = is_saved ? check_saved_archive(files_, dir_, name, !skipped_.contains(name))
                                      : snapshot::verify_archive(files_, dir_, name);
        if (archive) {
            archives_.emplace(name, *archive);
            continue;
        }
        archives_.erase(name);
        corruptions_.push_back(archive.error().message);
        corrupt_names_.insert(name);
    }
    return {};
}

/// Stores where the next save continues the check, unless that save can check the entire backup.
Result<void> BackupDirWriter::store_position() {
    if (archive_bytes_ <= share_bytes(archive_bytes_)) return {};
    return write_small_file(kCheckPositionName, position_);
}

Result<void> BackupDirWriter::begin_file(std::string_view name, uint64_t bytes) {
    CHECK(offset_ == size_ && !has_temp_file_);  // The previous file is complete.
    name_ = name;
    size_ = bytes;
    offset_ = 0;
    text_.clear();
    // The names and sizes come from the member, so they are checked before anything is created.
    if (bytes > snapshot::backup_file_bytes_max(name)) return invalid_download_error(name_);

    // CURRENT and the manifests are collected in memory. Any other file must be listed in the manifest.
    if (!snapshot::is_archive_name(name) && !snapshot::is_state_file_name(name)) return {};
    if (!manifest_ || !manifest_->needs_file(name)) return invalid_download_error(name_);

    files_.remove(temp_path());  // A killed save may have left the file behind.
    int err = 0;
    file_ = files_.open(temp_path(), io::OpenMode::create_new, err);
    if (file_ == io::kNoFile) return io::file_error("create", temp_path(), err);
    has_temp_file_ = true;
    return {};
}

Result<void> BackupDirWriter::write(ByteView bytes) {
    CHECK_LE(offset_ + bytes.size(), size_);
    if (has_temp_file_) {
        const io::FileResult result = files_.write(file_, offset_, bytes);
        if (result.error != 0 || result.bytes != bytes.size())
            return io::file_error("write", temp_path(), result.error != 0 ? result.error : ENOSPC);
    } else {
        text_ += as_text(bytes);
    }
    offset_ += bytes.size();
    if (offset_ < size_) return {};

    // The file is complete. Of the files in memory, CURRENT arrives first, then the manifest, and then the genesis.
    if (has_temp_file_) return accept_data_file();
    if (name_ != layout::kCurrentFile) return manifest_ ? accept_genesis() : accept_manifest();
    current_line_ = text_;
    return {};
}

/// Returns true if there is evidence that the cluster existed at the end of the previous backup. A trim can have
/// removed the entry that check_backup_continues() compares, and that backup may then be the only copy of another
/// history.
bool BackupDirWriter::is_same_cluster_proven() const {
    if (has_same_history_number(*previous_, *manifest_)) return true;

    const LogPoint& old_end = previous_->at;
    // A backup without entries of its own has nothing to lose, and one with the same end has already been compared.
    if (old_end.index == genesis_index_ || old_end == manifest_->at) return true;

    // A file with a boundary from the time of the previous backup proves the cluster's age. So does a member that has
    // been running since then.
    const auto is_as_old = [&](const LogPoint& point) {
        return point.index > genesis_index_ && point.index <= old_end.index &&
               point.timestamp_ms <= old_end.timestamp_ms;
    };
    for (size_t i = 0; i < manifest_->file_count(); ++i)
        if (is_as_old(manifest_->file(i).before) || is_as_old(manifest_->file(i).end)) return true;
    return checks_.was_running_at(old_end.timestamp_ms);
}

/// Decides whether the save may proceed. The manifest is the first file, so nothing has been written yet.
Result<void> BackupDirWriter::accept_manifest() {
    TRY(manifest, parse_downloaded_manifest(current_line_, name_, text_));
    manifest_ = std::move(manifest);

    TRY_VOID(check_cluster(manifest_->cluster_id));
    if (previous_) TRY_VOID(check_backup_continues(dir_, *previous_, *manifest_));
    is_unverified_ = previous_ && !is_same_cluster_proven();

    // Only the files that the directory lacks need space.
    uint64_t bytes = text_.size() + manifest_->state.bytes;
    for (size_t i = 0; i < manifest_->file_count(); ++i)
        if (!has_file(manifest_->file(i).name())) bytes += manifest_->file(i).file_bytes;
    TRY_VOID(generations_.remove_unfinished());
    if (!checks_.check_space(bytes)) {
        // Generations normally expire after the switch, but then a disk that they have filled would stay full. They
        // stay if the current backup is damaged, because this save may still fail.
        if (previous_ && is_intact(files_, dir_, *previous_, *this)) TRY_VOID(expire_generations());
        TRY_VOID(checks_.check_space(bytes));
    }
    if (!previous_) TRY_VOID(keep_unreferenced());

    // The label must be durable before any snapshot file, or the next save would refuse the directory.
    const BackupLabel label{to_hex(manifest_->cluster_id), has_tls_};
    return label == label_ ? Result<void>() : write_small_file(kLabelName, encode_label(label));
}

Result<void> BackupDirWriter::accept_genesis() {
    if (name_ != manifest_->genesis_name || checksum(as_bytes(text_)) != manifest_->genesis_hash)
        return invalid_download_error(name_);
    TRY(genesis, snapshot::parse_genesis(text_));
    if (genesis.cluster_id != manifest_->cluster_id || name_ == manifest_->name()) return invalid_download_error(name_);

    if (!previous_ || previous_->genesis_name != name_) TRY_VOID(write_small_file(name_, text_));
    has_genesis_ = true;
    return {};
}

/// Syncs and verifies the downloaded archive or state file, and then gives the file its final name. If the
/// previous backup uses that name, the new file has the same content.
Result<void> BackupDirWriter::accept_data_file() {
    int err = files_.sync(file_).error;
    files_.close(std::exchange(file_, io::kNoFile));
    if (err != 0) return io::file_error("sync", temp_path(), err);

    std::optional<snapshot::ArchiveInfo> archive;
    if (name_ == manifest_->state.name) {
        snapshot::StateFileInfo info = manifest_->state;
        info.name += ".tmp";
        TRY(state, snapshot::StateFile::open(files_, dir_, info));
        if (state.at() != manifest_->at) return invalid_download_error(name_);
    } else {
        TRY(reader, snapshot::ArchiveReader::open(files_, temp_path()));
        if (reader.info().name() != name_) return invalid_download_error(name_);
        TRY_VOID(reader.verify());
        archive = reader.info();
    }

    err = files_.rename(temp_path(), dir_ + "/" + name_).error;
    if (err != 0) return io::file_error("rename", temp_path(), err);
    has_temp_file_ = false;
    written_bytes_ += size_;

    if (archive) {
        archives_.emplace(name_, *archive);
        skipped_.erase(name_);
        ++fetched_archives_;
    } else {
        has_state_ = true;
    }

    // The generations have links to the corrupt file.
    return corrupt_names_.contains(name_) ? generations_.repair(name_) : Result<void>();
}

Result<void> BackupDirWriter::write_small_file(const std::string& name, const std::string& text) {
    written_bytes_ += text.size();
    return io::write_text_file(files_, dir_, name.c_str(), text);
}

/// Keeps the files of a backup whose CURRENT was deleted, which is the remedy if it is corrupt.
Result<void> BackupDirWriter::keep_unreferenced() {
    int err = 0;
    std::vector<std::string> names = files_.list(dir_, err);
    if (err != 0) return io::file_error("list", dir_, err);
    std::erase_if(names, [](const std::string& name) {
        return !snapshot::is_archive_name(name) && !snapshot::is_state_file_name(name) &&
               !snapshot::is_manifest_name(name);
    });
    // A first save that was interrupted has written only the genesis.
    if (std::ranges::count_if(names, snapshot::is_manifest_name) < 2) return {};

    // Find the newest manifest that is intact and has all of its files.
    const auto exists = [&](const std::string& name) { return std::ranges::binary_search(names, name); };
    std::string current_line;
    Index newest{};
    for (const std::string& name : names) {
        std::string text;
        if (!snapshot::is_manifest_name(name)) continue;
        if (io::read_file(files_, dir_ + "/" + name, snapshot::backup_file_bytes_max(name), text).error != 0) continue;
        const auto manifest = snapshot::parse_snapshot_manifest(text);
        if (!manifest || manifest->at.index < newest) continue;
        if (!std::ranges::all_of(list_data_files(*manifest), exists)) continue;
        newest = manifest->at.index;
        current_line = format_current_line(name, text);
    }

    // Without such a manifest, the generation cannot be restored, and only saves the archives that would be removed.
    const auto is_obsolete = [&](const std::string& name) {
        return snapshot::is_archive_name(name) && !manifest_->needs_file(name);
    };
    if (current_line.empty() && std::ranges::none_of(names, is_obsolete)) return {};
    return add_generation(std::move(names), current_line);
}

Result<void> BackupDirWriter::keep_previous() {
    // The names of archives contain their hashes, so a backup with the same state and names has the same content.
    std::vector<std::string> names = list_data_files(*previous_);
    if (previous_->state == manifest_->state && names == list_data_files(*manifest_)) return {};

    names.insert(names.end(), {layout::kCurrentFile, previous_->name(), previous_->genesis_name});
    return add_generation(std::move(names), {});
}

Result<void> BackupDirWriter::add_generation(std::vector<std::string> names, const std::string& current_line) {
    if (history_.keep == Duration{} && !is_unverified_) return {};

    names.emplace_back(kLabelName);

    // Log time is the latest if all clocks have gone back.
    const WallTime now = std::max(
        {history_.own_time, WallTime{history_.member.time_ms()}, wall_time_if_in_sync(manifest_->at.timestamp_ms)});
    TRY(name, generations_.add(names, current_line, now, is_unverified_ ? kUnverifiedSuffix : ""));
    new_generation_ = name;
    return {};
}

Result<void> BackupDirWriter::expire_generations() {
    if (!history_.keep) return {};

    TRY(cutoff, find_cutoff(*history_.keep, history_.member, history_.own_time));
    const WallTime limit = wall_time_if_in_sync(cutoff);
    overdue_generations_.clear();
    TRY(count, generations_.remove_before(history_.keep == Duration{} ? std::nullopt : std::optional(limit),
                                          overdue_generations_));
    deleted_generations_ += count;
    return {};
}

Result<void> BackupDirWriter::finish() {
    if (!has_genesis_ || !has_state_) return error(Errc::damaged, "the member did not send all backup files");
    CHECK_IMPLIES(previous_, previous_->at.index <= manifest_->at.index);
    CHECK_IMPLIES(previous_, previous_->cleaning.finished <= manifest_->cleaning.finished);

    // 1. Record the sizes of the local archives. Another member may have compressed them differently.
    for (size_t i = 0; i < manifest_->file_count(); ++i) {
        snapshot::ArchiveInfo& archive = manifest_->file(i);
        const auto local = archives_.find(archive.name());
        if (local == archives_.end() || local->second != archive) return invalid_download_error(archive.name());
        archive.file_bytes = local->second.file_bytes;
        archive_bytes_ += archive.file_bytes;
        if (!skipped_.contains(local->first)) checked_bytes_ += archive.file_bytes;
    }
    // The corrupt archives have been replaced, so the rotation may move on.
    TRY_VOID(store_position());

    // 2. Never change the manifest that CURRENT references, because CURRENT contains the manifest's hash.
    if (previous_ && previous_->name() == manifest_->name() &&
        snapshot::encode_snapshot_manifest(*previous_) != snapshot::encode_snapshot_manifest(*manifest_))
        ++manifest_->revision;

    // 3. The previous backup must be durable under its new name before the switch.
    if (previous_) TRY_VOID(keep_previous());

    // 4. Durable: publish() syncs the directory both before and after it renames CURRENT.
    TRY_VOID(snapshot::publish(files_, dir_, *manifest_));
    written_bytes_ += snapshot::encode_snapshot_manifest(*manifest_).size() + current_line_.size();

    // 5. Remove the obsolete files. If a crash undoes a removal, the next save repeats the removal.
    TRY(current, snapshot::read_current(files_, dir_));
    TRY_VOID(snapshot::remove_leftovers(files_, dir_, current));
    return expire_generations();
}

}  // namespace raftd::backup
