// Reads and updates a backup directory, which `raftctl snapshot save --into` maintains. The directory holds the
// files of one snapshot under their original names, plus a few files of its own (docs/internals/formats.md).
//
// A save adds the missing files and then renames CURRENT, so the directory contains the previous backup or the
// new backup at every moment. The previous backup stays as a generation (backup/generations.h). File access is
// blocking and goes through io::Files, so tests can simulate a power loss at any call.
// See docs/internals/design.md#backup-files for the design.
#pragma once

#include <functional>
#include <map>
#include <optional>
#include <set>
#include <string>
#include <utility>
#include <vector>

#include "backup/backup_reader.h"
#include "backup/generations.h"
#include "client/backup_fetcher.h"
#include "proto/control.pb.h"
#include "raftd/instant.h"

namespace raftd::backup {

// --- The checks that a save to a bucket shares.

inline constexpr const char* kOtherBackupHint = "choose a new or empty directory or S3 prefix for this backup";
/// Returns the error for the unexpected or corrupt file `name` from a member.
Error invalid_download_error(const std::string& name);
/// Returns the error for a cluster that has no snapshot, because nothing has been appended.
Error empty_log_error();
/// Parses the manifest `name` that a member has sent with the CURRENT file `current`. Errors: damaged, too_new.
Result<snapshot::SnapshotManifest> parse_downloaded_manifest(std::string_view current, const std::string& name,
                                                             std::string_view text);
/// Checks that `next` is the snapshot `previous`, which is stored in `location`, or a later snapshot of the same log.
/// Errors: conflict; unavailable if `next` has finished fewer rounds of cleaning, and could bring back erased records.
Result<void> check_backup_continues(const std::string& location, const snapshot::SnapshotManifest& previous,
                                    const snapshot::SnapshotManifest& next);
/// Returns true if the numbers in both manifests (state/history_id.h) show that the cluster was not created again in
/// between. A snapshot from below feature level 7 has no number, and needs other evidence.
bool has_same_history_number(const snapshot::SnapshotManifest& previous, const snapshot::SnapshotManifest& next);

// --- Backup directories.

/// The content of the file BACKUP, which distinguishes a backup directory from a member's snapshot directory.
struct BackupLabel {
    std::string cluster_id;  // The ID has 32 hex digits.
    bool has_tls = false;
    bool operator==(const BackupLabel&) const = default;
};

/// Returns true if `path` is a directory that contains the file BACKUP.
bool is_backup_dir(io::Files& files, const std::string& path);
/// Returns true if `path`, which must not end with a slash, is a generation inside a backup directory.
bool is_generation(io::Files& files, const std::string& path);
/// Reads the file BACKUP in `dir`. Errors: damaged, too_new, io.
Result<BackupLabel> read_backup_label(io::Files& files, const std::string& dir);
/// Opens the backup in `dir` and checks that all of its files exist. Ignores the files that an interrupted save
/// left behind. Errors: not_found if no save has completed; damaged; too_new; io.
Result<BackupReader> open_backup_dir(io::Files& files, const std::string& dir);

/// Updates a backup directory to the snapshot that a member sends. The caller must hold the write lock from
/// before open() until after finish(). After an error, the previous backup is still usable, and the next save
/// reuses the archives that were completed.
class BackupDirWriter final : public client::BackupSink {
public:
    /// What the writer asks its caller before it writes anything.
    struct Checks {
        /// Receives the number of bytes to download, and can cancel the save by returning an error.
        std::function<Result<void>(uint64_t bytes)> check_space;
        /// See BackupOrigin::was_running_at(). Called only if the manifests do not show that the cluster is the same.
        std::function<bool(LogTime time)> was_running_at;
        /// A save checks the frames of this many bytes of archives, or of a fixed fraction of them if that is more.
        uint64_t share_bytes_min = 256u << 20;
    };

    /// Which earlier backups the directory keeps.
    struct History {
        /// How long a backup stays after it was replaced; forever if not set. With 0, no earlier backup stays.
        /// The limit does not apply to a generation with kUnverifiedSuffix.
        std::optional<Duration> keep{};
        /// This machine's time, and the member's view of the clocks. A backup counts as replaced at the latest time,
        /// and expires as in a bucket, so that neither one wrong clock nor a jump of all deletes it early.
        WallTime own_time{};
        pb::LogEntries member{};
    };

    /// Creates a writer for the existing directory `dir`.
    BackupDirWriter(io::Files& files, std::string dir, Checks checks)
        : files_(files), dir_(std::move(dir)), checks_(std::move(checks)), generations_(files, dir_) {}
    /// Removes the partially downloaded file, if any.
    ~BackupDirWriter() override;
    BackupDirWriter(const BackupDirWriter&) = delete;
    BackupDirWriter& operator=(const BackupDirWriter&) = delete;

    /// Checks that the directory has no files of raftd other than a backup, of the cluster `cluster_id` if that is
    /// known. Modifies nothing and needs no lock. Errors: conflict; damaged and too_new for the file BACKUP; io.
    Result<void> check_ownership(const std::optional<ClusterId>& cluster_id);
    /// Reads the previous backup, and checks the index of every archive and the frames of the next share of them.
    /// Modifies nothing. Call before the backup begins on the member, which would abort an idle backup. Errors: failed
    /// if `should_continue` returns false; damaged if the previous manifests are corrupt; any error of
    /// check_ownership().
    Result<void> open(const std::optional<ClusterId>& cluster_id, const std::function<bool()>& should_continue);
    /// Returns the last round of cleaning that the previous backup has finished. Requires open().
    uint64_t finished_round() const { return previous_ ? previous_->cleaning.finished : 0; }
    /// Records whether the cluster uses TLS. Must be called before begin_file().
    void record_tls(bool has_tls) { has_tls_ = has_tls; }
    /// Must be called before begin_file().
    void set_history(const History& history) { history_ = history; }

    bool has_file(const std::string& name) const override { return archives_.contains(name); }
    Result<void> begin_file(std::string_view name, uint64_t bytes) override;
    /// Appends `bytes` to the current file. Fails with conflict, before modifying the directory, if the manifest
    /// belongs to another cluster or history or is older than the previous backup. Other errors: damaged if the
    /// member sent an invalid file; too_new; io.
    Result<void> write(ByteView bytes) override;
    /// Keeps the previous backup as a generation, durably switches to the new backup, and then removes the files and
    /// generations that are no longer needed. Errors: damaged if the member did not send all files; io.
    Result<void> finish();

    /// Returns the reason why each archive that open() rejected is unusable.
    const std::vector<std::string>& corruptions() const { return corruptions_; }
    /// Returns the size of the new backup's archives, and of those that this save has read. Both require finish().
    uint64_t archive_bytes() const { return archive_bytes_; }
    uint64_t checked_bytes() const { return checked_bytes_; }
    uint64_t fetched_archives() const { return fetched_archives_; }
    /// Returns the name of the generation that this save has created, or an empty string.
    const std::string& new_generation() const { return new_generation_; }
    uint64_t deleted_generations() const { return deleted_generations_; }
    /// Returns the names of the generations that have expired, but remain because they are unverified.
    const std::vector<std::string>& overdue_generations() const { return overdue_generations_; }
    /// Returns the total size of the files that were written.
    uint64_t written_bytes() const { return written_bytes_; }

private:
    Result<void> check_cluster(const ClusterId& cluster_id) const;
    uint64_t share_bytes(uint64_t total_bytes) const;
    std::set<std::string> skip_all_but_share();
    Result<void> check_archives(const std::vector<std::string>& names, const std::function<bool()>& should_continue);
    Result<void> store_position();
    bool is_same_cluster_proven() const;
    Result<void> accept_manifest();
    Result<void> accept_genesis();
    Result<void> accept_data_file();
    Result<void> keep_unreferenced();
    Result<void> keep_previous();
    Result<void> add_generation(std::vector<std::string> names, const std::string& current_line);
    Result<void> expire_generations();
    Result<void> write_small_file(const std::string& name, const std::string& text);
    std::string temp_path() const { return dir_ + "/" + name_ + ".tmp"; }

    io::Files& files_;
    std::string dir_;
    Checks checks_;
    History history_;
    Generations generations_;
    std::string new_generation_;
    uint64_t deleted_generations_ = 0;
    std::vector<std::string> overdue_generations_;
    bool is_unverified_ = false;  // The previous backup may belong to an earlier cluster with the same ID.
    std::optional<BackupLabel> label_;
    std::optional<snapshot::SnapshotManifest> previous_, manifest_;
    Index genesis_index_{};  // of the previous backup
    /// This maps the names of the directory's usable archives to their descriptions.
    std::map<std::string, snapshot::ArchiveInfo> archives_;
    std::set<std::string> skipped_;  // Of these archives, only the index is checked.
    std::string position_;           // The next save continues the rotation here (backup/rotation.h).
    uint64_t archive_bytes_ = 0, checked_bytes_ = 0;
    std::vector<std::string> corruptions_;
    std::set<std::string> corrupt_names_;
    bool has_tls_ = false, has_genesis_ = false, has_state_ = false;
    uint64_t fetched_archives_ = 0, written_bytes_ = 0;

    // The file that is being received. CURRENT and the manifests are collected in `text_`, and all other files
    // are written to temp_path().
    std::string name_, text_;
    uint64_t size_ = 0, offset_ = 0;
    io::FileId file_ = io::kNoFile;
    bool has_temp_file_ = false;
    std::string current_line_;  // This is the content of the member's file CURRENT.
};

}  // namespace raftd::backup
