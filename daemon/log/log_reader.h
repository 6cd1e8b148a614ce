// The one reader of the logical log: from the buffer at once, from files a little later. Tails, slow
// followers, compaction and the pump itself read through it, so only one place knows where a truncation cut
// (H28). What segments no longer hold comes from archives, in the same shape; followers get entries from
// segments only.
#pragma once

#include <deque>
#include <functional>
#include <optional>
#include <set>
#include <string>
#include <unordered_map>

#include "daemon/context.h"
#include "daemon/log/replica.h"
#include "snapshot/archive.h"
#include "wal/wal.h"

namespace raftd::daemon {

/// A slow follower is served from segments alone: what they lack it gets as a snapshot.
enum class ReadFrom : uint8_t { segments, segments_or_archives };

class LogReader {
public:
    LogReader(Context& context, Replica& replica, wal::Wal& wal);
    ~LogReader();

    /// [first, last] of at most bytes_max (at least one entry) from memory; nothing when `first` isn't there.
    std::optional<Index> read_from_memory(Index first, Index upto, uint64_t bytes_max,
                                          std::vector<Slice>& out) const;
    /// The point before the first entry there is, in segments or archives; its lsn_next is the first LSN.
    LogPoint base() const;
    Index durable() const { return replica_.core().status().durable; }                  // of the log
    bool is_in_memory(Index index) const { return replica_.buffer().contains(index); }  // in memory
    /// Begins a read from files; `done` gets the result in a later call of tell().
    using Callback = std::function<void(wal::ReadResult& result)>;
    void read_from_files(const wal::ReadRequest& request, ReadFrom from, Callback callback);
    /// Delivers the results that have come, in order.
    void deliver_results();
    /// For how long reads of segments have waited while none came back: a disk that hangs, not one that is
    /// busy.
    Duration stalled_for() const;
    /// Entries of segments that couldn't be read, since they are damaged. The repair takes them off.
    std::set<Index>& corrupt_entries() { return corrupt_entries_; }
    /// The same of archives and other files of the snapshot, by name.
    std::set<std::string>& corrupt_files() { return corrupt_files_; }

    /// The archives of the snapshot in force, in order, each continuing where the one before ends.
    void set_archives(std::vector<snapshot::ArchiveInfo> archives);
    const std::vector<snapshot::ArchiveInfo>& archives() const { return archives_; }
    uint64_t archive_bytes() const { return archive_bytes_; }  // of their files
    /// Tells an archive that is lost from one that was trimmed. Compaction sets it.
    std::function<bool(const std::string& name)> is_live_file;

private:
    struct ArchiveJob;
    struct PendingRead {
        wal::ReadRequest request;
        ReadFrom from;
        Callback callback;
    };
    struct CompletedRead {
        Callback callback;
        wal::ReadResult result;
    };
    const snapshot::ArchiveInfo* choose_archive(const wal::ReadRequest& request) const;
    const snapshot::ArchiveInfo* archive_containing(const wal::ReadRequest& request) const;
    void read_archive(const snapshot::ArchiveInfo& archive, PendingRead pending, uint32_t buffer_bytes);
    void on_archive_read(const ArchiveJob& job, PendingRead pending);
    void collect_segment_reads();

    Context& context_;
    Replica& replica_;
    wal::Wal& wal_;
    std::vector<snapshot::ArchiveInfo> archives_;
    uint64_t archive_bytes_ = 0;
    uint64_t last_cookie_ = 0;
    std::unordered_map<uint64_t, PendingRead> in_flight_;  // of segments
    Instant last_progress_at_{};  // when one of them came back, or the first was begun
    std::deque<CompletedRead> results_;
    std::set<Index> corrupt_entries_;
    std::set<std::string> corrupt_files_;
};

}  // namespace raftd::daemon
