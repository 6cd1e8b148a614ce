// Read access to the complete log. Tails, slow followers, archiving and the pump all read through LogReader,
// so only one place has to account for truncation (H28). Loop thread only.
#pragma once

#include <deque>
#include <functional>
#include <memory>
#include <optional>
#include <set>
#include <string>
#include <unordered_map>

#include "daemon/context.h"
#include "daemon/log/replica.h"
#include "daemon/log/shared_manifest.h"
#include "snapshot/archive_cache.h"
#include "wal/wal.h"

namespace raftd::daemon {

/// The files that a read may use. Replication uses only segments: a follower that needs older entries
/// receives a snapshot instead.
///
/// With `any_file`, a read that starts at or before LogReader::base() uses the kept files. It then starts at the first
/// stored item that qualifies, which may be a gap (snapshot/archive.h) or in a later file. The result is `past_end` if
/// no item ends within the requested range, and `discarded` if a snapshot has just replaced the file.
enum class ReadFrom : uint8_t { segments, segments_or_archives, any_file };

/// Whether a read of an archive or a kept file shares decoded frames with other reads. A shared read may not notice
/// that the file has become corrupt, so only reads for clients' tails are shared.
enum class Sharing : uint8_t { none, shared };

/// Reads log entries synchronously from the in-memory buffer, or asynchronously from segments and archives.
///
/// Invariants, which check_invariants() verifies after each turn:
/// - Every finished read has been delivered, because no timer would deliver it later.
/// - Segment reads in flight have cookies that were issued, and their last progress is not in the future.
class LogReader {
public:
    LogReader(Context& context, Replica& replica, wal::Wal& wal);

    /// Appends buffered entries from `first` up to at most `upto` to `out`, limited to `bytes_max` bytes but
    /// at least one entry. Returns the index of the last entry read, or std::nullopt if `first` is not in
    /// memory.
    std::optional<Index> read_from_memory(Index first, Index upto, uint64_t bytes_max, std::vector<Slice>& out) const;
    /// Returns the log point before the oldest entry in any segment or archive.
    LogPoint base() const;
    /// Returns the index of the last entry that is durable on this member.
    Index durable() const { return replica_.core().status().durable; }
    bool is_in_memory(Index index) const { return replica_.buffer().contains(index); }
    /// Returns the last entry of the atomic append that contains `index`, or `index` if that entry is not in memory.
    Index end_of_append(Index index) const {
        return is_in_memory(index) ? replica_.buffer().end_of_append(index) : index;
    }
    using Callback = std::function<void(wal::ReadResult& result)>;
    /// Starts an asynchronous read. A later call of deliver_results() passes the result to `callback`.
    void read_from_files(const wal::ReadRequest& request, ReadFrom from, Callback callback,
                         Sharing sharing = Sharing::none);
    /// Like read_from_files() by index, but the result never stops inside an atomic append. It exceeds the size limit
    /// if the first append does. Fails with `past_end` if that append does not end by `request.last_index`.
    void read_whole_appends(const wal::ReadRequest& request, ReadFrom from, Callback callback);
    /// Runs the callbacks of all finished reads, in order of completion.
    void deliver_results();
    /// Returns how long segment reads have been outstanding without any job on their queue completing, or zero if none
    /// is outstanding. This distinguishes a hung disk from a busy disk.
    Duration stalled_for() const;
    /// Returns the indexes at which segment reads found corruption. Repair removes the indexes that it
    /// handles.
    std::set<Index>& corrupt_entries() { return corrupt_entries_; }
    /// Returns the names of the archives and other snapshot files that were found corrupt and await repair.
    std::set<std::string>& corrupt_files() { return corrupt_files_; }

    /// Sets the archives and the kept files of the current snapshot, and empties the cache.
    void set_files(SharedManifest manifest);
    const SharedManifest& files() const { return files_; }
    const std::vector<snapshot::ArchiveInfo>& archives() const { return files_->archives; }
    uint64_t archive_bytes() const { return files_->archive_bytes; }  // total file size
    /// Returns the kept files in log order. They contain every live record up to base(), and no later entry.
    const std::vector<snapshot::ArchiveInfo>& kept_files() const { return files_->kept; }
    /// Returns the entry that must be applied before the kept files may be read. See
    /// snapshot::CleaningProgress::readable_at.
    Index kept_readable_at() const { return files_->cleaning.readable_at; }
    /// Returns the last round of cleaning that the files have passed completely.
    uint64_t finished_round() const { return files_->cleaning.finished; }
    uint64_t kept_file_bytes() const { return files_->kept_file_bytes; }
    /// Returns the cache of the shared reads. Only jobs on io::WorkQueue::read may access it.
    const std::shared_ptr<snapshot::ArchiveCache>& cache() const { return cache_; }
    /// Returns true if the named file is still part of the snapshot, which distinguishes a lost archive from
    /// a trimmed archive. Set by SnapshotFiles.
    std::function<bool(const std::string& name)> is_live_file;

    /// Asserts the invariants in the class comment, and returns true.
    bool check_invariants() const;

private:
    struct ArchiveJob;
    struct PendingRead {
        wal::ReadRequest request;
        ReadFrom from;
        Callback callback;
        Sharing sharing;
    };
    struct CompletedRead {
        Callback callback;
        wal::ReadResult result;
    };
    const snapshot::ArchiveInfo* choose_archive(const wal::ReadRequest& request) const;
    const snapshot::ArchiveInfo* archive_containing(const wal::ReadRequest& request) const;
    void read_rest_of_append(const wal::ReadResult& part, Index last_index, ReadFrom from, Callback callback);
    void read_before_base(PendingRead pending);
    void read_archive(const snapshot::ArchiveInfo& archive, PendingRead pending, uint32_t buffer_bytes);
    void on_archive_read(const ArchiveJob& job, PendingRead pending);
    void collect_segment_reads();

    Context& context_;
    Replica& replica_;
    wal::Wal& wal_;
    SharedManifest files_ = share_manifest({});  // never null
    std::shared_ptr<snapshot::ArchiveCache> cache_ = std::make_shared<snapshot::ArchiveCache>();
    uint64_t last_cookie_ = 0;
    std::unordered_map<uint64_t, PendingRead> in_flight_;  // segment reads, by cookie
    Instant last_progress_at_{};  // when finished_jobs_ last changed, or in_flight_ became nonempty
    uint64_t finished_jobs_ = 0;  // on io::WorkQueue::read
    std::deque<CompletedRead> results_;
    std::set<Index> corrupt_entries_;
    std::set<std::string> corrupt_files_;
};

}  // namespace raftd::daemon
