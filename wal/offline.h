// A log that no daemon uses: read from end to end, or written from end to end. For commands on a stopped
// member. Blocking; one thread.
#pragma once

#include <memory>

#include "wal/recovery.h"

namespace raftd::wal {

/// Walks a log with every chain and body checked. Changes no file.
class OfflineReader {
public:
    /// Errors: as open() of wal/wal.h, and conflict when a snapshot was being installed.
    static Result<OfflineReader> open(io::Files& files, const Options& options);

    const RecoveryResult& recovery_result() const { return recovery_result_; }
    /// Damage that lost nothing, one clause each.
    const std::vector<std::string>& warnings() const { return log_files_.warnings; }
    /// The segments, and what a start would clear away.
    const RecoveredFiles& log_files() const { return log_files_; }
    /// Continues after `index`. Requires: the log reaches back to there.
    void seek_after(Index index) { next_ = index + 1; }
    /// Ends with `last`. Requires: the log reaches up to there.
    void set_last_index(Index last) { last_ = last; }
    /// Whole entries of at most `bytes_max` (or one, however large), which the caller may write to; empty at
    /// the end. Errors: damaged (file and offset), io.
    Result<Slice> next(uint64_t bytes_max);

private:
    OfflineReader(io::Files& files, const Options& options) : files_(&files), options_(options) {}
    io::Files* files_;
    Options options_;
    RecoveryResult recovery_result_;
    RecoveredFiles log_files_;
    Index next_{}, last_{};
};

/// Makes the log of a new data directory; the caller makes that visible only after finish() has returned.
class OfflineWriter {
public:
    /// `hard` is what the log is to start with; options.base is where it begins. The directory is made, and
    /// must hold no log yet.
    OfflineWriter(io::Files& files, const Options& options, HardState hard_state);
    ~OfflineWriter();
    OfflineWriter(const OfflineWriter&) = delete;
    OfflineWriter& operator=(const OfflineWriter&) = delete;

    const LogPoint& end() const { return end_; }
    /// Whole encoded entries that follow end(). Errors: io; bad_input (they don't follow).
    Result<void> append(ByteView entries);
    /// The end; everything is synced. Nothing was appended: a log without entries.
    Result<void> finish();

private:
    Result<void> write_group(ByteView entries);
    Result<void> begin_segment(uint64_t group_bytes);
    Result<void> seal_segment();
    Result<void> write_at(uint64_t offset, ByteView bytes);
    Result<void> sync_and_close();
    bool has_space_for(uint64_t group_bytes) const;
    std::string path() const { return segment_path(options_.dir, segment_.key.id); }
    NumberedHardState next_hard_state() { return {++hard_.number, hard_.state}; }

    io::Files& files_;
    const Options options_;
    NumberedHardState hard_;
    LogPoint end_;
    io::FileId file_ = io::kNoFile;
    Segment segment_;  // the one being written; id 0: none yet
    SegmentIndex index_;
};

/// Makes the footer of a sealed segment again from its groups, since it is only an index that saves a scan.
/// The footer is synced, then the seal that names it: after a crash between them the segment has a damaged
/// footer, as before. Errors: damaged (header, seal or a group: nothing was written), io.
Result<void> rebuild_footer(io::Files& files, const std::string& path);

}  // namespace raftd::wal
