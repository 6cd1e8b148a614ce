// Reads the data from which a cluster is restored: a backup or the data directory of a stopped member. These
// functions block and never modify files. See restored_cluster.h for how the new cluster is written.
#pragma once

#include <functional>
#include <optional>
#include <string>
#include <vector>

#include "backup/bucket_reader.h"
#include "backup/restore.h"
#include "backup/restored_state.h"
#include "snapshot/datadir/cluster_config.h"
#include "state/state.h"
#include "wal/types.h"

namespace raftd::backup {

/// The data from which a new cluster is restored: a snapshot, a member's log, or both.
struct RestoreSource {
    snapshot::DataDir dir;  // This is the stopped member's directory. For a backup, only `genesis` and `base` are set.
    /// The member whose settings a new cluster inherits, and the directories with its raftd.toml and cluster.toml. For
    /// a backup, these are empty unless a recovery has found such a member on this machine.
    std::string member_name, member_dir, cluster_dir;
    /// The archives and the state at their end. Unset if the source has only a log.
    std::optional<BackupReader> backup;
    std::optional<bool> backup_has_tls;      // This is unset unless the backup records the use of TLS.
    std::optional<RestorePoint> truncation;  // This is set if the restore ends within the archives.
    bool has_log = false;                    // A log continues after the archives.
    BucketReader* bucket = nullptr;          // This is set if the archives and the log are in a bucket.
    Index complete_at{};                     // A restore from a bucket must include the log up to this entry.
    LogPoint last;                           // This point follows the last entry to restore.
    snapshot::ClusterConfig config;          // This is the newest configuration, committed or not.
    Lsn first_lsn{};                         // This is the trim point.
    Lsn gapless_lsn{};                       // The source has every record from this LSN on.
    bool has_earlier_records = false;        // Topics have records before `first_lsn`; see SourceRetention.
    NodeId next_id{};                        // This is higher than every member ID ever used.
    std::vector<std::string> warnings;       // These describe problems that do not prevent a restore.
    /// The tokens and revoked keys at the end of the backup. Null unless the restore may end earlier.
    std::shared_ptr<const pb::TokenTable> newest_tokens;
    /// Returns true if the source has log entries after its archives.
    bool has_log_entries() const { return has_log && last.index != dir.base.index; }
    /// Returns the member of `config` that is called `name`, or nullptr if there is none.
    const snapshot::MemberInfo* find_member(const std::string& name) const {
        for (const auto& [id, member] : config.infos)
            if (member.name == name) return &member;
        return nullptr;
    }
    /// Returns true if the source is a stopped member, and false if it is a backup.
    bool is_member() const { return !dir.path.empty(); }
};

/// Opens the backup file or backup directory at `path` as a restore source. Returns any error of
/// BackupReader::open() or open_backup_dir().
Result<RestoreSource> open_backup_source(io::Files& files, const std::string& path);
/// Opens the part of the backup in `bucket` that a restore to `upto` needs, and verifies its log. `bucket` must outlive
/// the result. Returns any error of BucketReader::select().
Result<RestoreSource> open_bucket_source(BucketReader& bucket, const std::optional<RestoreTarget>& upto);
/// Opens the data directory of a stopped member as a restore source.
///
/// Errors: conflict if the directory is incomplete or mixes files of different members, if the member was
/// removed, or if a snapshot installation was interrupted; not_found; damaged; too_new; io.
Result<RestoreSource> open_member_source(io::Files& files, const std::string& data_dir);

/// Verifies every entry in the archives and the log of `source`. Calls `should_continue` before each archive.
/// Adds a warning for each archive whose index is corrupt, which the restore then rebuilds. If the log stops inside an
/// atomic append, ends `source` before that append, with a warning. Errors: failed if `should_continue` returns false;
/// damaged; too_new; io.
Result<void> verify_source(
    io::Files& files, RestoreSource& source,
    const std::function<bool(size_t archive)>& should_continue = [](size_t) { return true; });
/// If the member's log is corrupt only after the append that contains `lsn`, ends the source with that append,
/// or with the archives if they contain `lsn`. Leaves `source` unchanged if the whole log is readable or the
/// corruption begins earlier.
void ignore_log_after(io::Files& files, RestoreSource& source, Lsn lsn);
/// Shortens `source` so that it ends with the last entry within `upto`. Errors: not_found if no record would
/// remain or `upto` is an LSN after the last record; conflict if later entries have removed records from the
/// snapshot; damaged; io.
Result<void> truncate_source(io::Files& files, RestoreSource& source, const RestoreTarget& upto);

/// The position of a cursor in a RestoreSource.
struct SourceCursor {
    std::string name;
    std::string topic;  // This is the name of a topic or a pattern. It is empty for the entire log.
    Position position{};
};

/// Describes what protects and deletes records at the end of a RestoreSource, and which features are in use there.
struct SourceRetention {
    Lsn first_lsn{}, gapless_lsn{};
    state::RetentionPolicy policy;
    state::CursorMap holds;             // These cursors have a hold.
    std::vector<SourceCursor> cursors;  // This includes the offsets of Kafka groups.
    bool has_had_policy = false;        // A policy was set in the snapshot or anywhere in the log.
    bool has_earlier_records = false;   // Topics with their own age may have records before `first_lsn`.
    bool needs_pause = false;           // The new cluster could delete records of topics unless that is paused.
    state::TopicLosses topic_losses;    // This is empty unless the restore ends within the archives.
    state::ClockHistory clock_history;
    /// The last entry in the member's log that trims or expires records, or removes topics or a rule.
    std::optional<EntryHeader> last_deletion;
    uint32_t feature_level = 0;
    std::shared_ptr<const pb::TokenTable> tokens;  // This includes the revoked keys.
    bool has_token_command = false;                // A token exists in the snapshot or is created in the log.
    bool has_kafka_groups = false;                 // The members of a consumer group were stored.
};
/// Applies the log of `source` to the state of its snapshot, and describes the result. Errors: failed if
/// `should_continue` returns false; conflict if the log lacks the entry by which the files were cleaned; damaged;
/// too_new; io.
Result<SourceRetention> read_source_retention(
    io::Files& files, const RestoreSource& source, const std::function<bool()>& should_continue = [] { return true; });

/// Calls `visit` with successive chunks of complete entries from the source's log, from the end of the
/// archives through `source.last`. Stops at the first error and returns it.
Result<void> for_each_log_chunk(io::Files& files, const RestoreSource& source,
                                const std::function<Result<void>(ByteView entries)>& visit);

}  // namespace raftd::backup
