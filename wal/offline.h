// Sequential reading and writing of a log that no daemon has open, for commands that operate on a stopped
// member. All calls block and are not thread-safe.
#pragma once

#include <memory>

#include "wal/recovery.h"

namespace raftd::wal {

/// Reads the log of a stopped member sequentially, verifying the hash chain and every checksum. Never
/// modifies a file.
class OfflineReader {
public:
    /// Recovers the log in read-only mode and returns a reader positioned at its first entry. Fails with
    /// Errc::damaged, Errc::too_new or Errc::io, or with Errc::conflict if the files belong to another log or
    /// a snapshot installation was interrupted.
    static Result<OfflineReader> open(io::Files& files, const Options& options);

    const RecoveryResult& recovery_result() const { return recovery_result_; }
    /// Returns a message for each instance of corruption that caused no data loss.
    const std::vector<std::string>& warnings() const { return log_files_.warnings; }
    /// Returns the recovered segments and the leftover files that a normal startup would remove.
    const RecoveredFiles& log_files() const { return log_files_; }
    /// Makes the next read start after entry `index`, which must not precede the base of the log.
    void seek_after(Index index) { next_ = index + 1; }
    /// Makes reading stop after entry `last`, which must not be past the end of the log.
    void set_last_index(Index last) { last_ = last; }
    /// Returns the next complete entries, up to `bytes_max` bytes but at least one entry. The caller may
    /// modify the buffer. Returns an empty slice at the end of the log. Fails with Errc::damaged or Errc::io.
    Result<Slice> next(uint64_t bytes_max);

private:
    OfflineReader(io::Files& files, const Options& options) : files_(&files), options_(options) {}
    io::Files* files_;
    Options options_;
    RecoveryResult recovery_result_;
    RecoveredFiles log_files_;
    Index next_{}, last_{};
};

/// Writes the log of a new data directory. The caller must not publish the directory until finish() succeeds.
class OfflineWriter {
public:
    /// Creates a writer for a log that begins at `options.base` with `hard_state`. The first write creates
    /// `options.dir`, which must not already contain a log.
    OfflineWriter(io::Files& files, const Options& options, HardState hard_state);
    ~OfflineWriter();
    OfflineWriter(const OfflineWriter&) = delete;
    OfflineWriter& operator=(const OfflineWriter&) = delete;

    /// Returns the position after the last appended entry.
    const LogPoint& end() const { return end_; }
    /// Returns true if the last appended entry is not the end of its atomic append.
    bool is_inside_append() const { return !unfinished_append_.empty(); }
    /// Appends complete encoded entries. An atomic append goes into one group, even if it arrives in several calls.
    /// Returns Errc::bad_input if the entries are incomplete or do not follow end(), and Errc::io if a write fails.
    Result<void> append(ByteView entries);
    /// Completes the log and syncs its files and directory. Creates an empty log if no entries were appended.
    Result<void> finish();

private:
    Result<ByteView> write_whole_appends(ByteView entries);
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
    LogPoint end_, written_;
    std::vector<std::byte> unfinished_append_;  // the entries between `written_` and `end_`
    io::FileId file_ = io::kNoFile;
    Segment segment_;  // the segment being written; its ID is 0 before the first write
    SegmentIndex index_;
};

/// Rebuilds the footer of the sealed segment at `path` from its groups. Syncs the footer before the seal that
/// refers to it, so a crash in between leaves at worst a corrupt footer, as before. Returns Errc::damaged
/// without writing if the header, the seal or a group is corrupt, and Errc::io on I/O errors.
Result<void> rebuild_footer(io::Files& files, const std::string& path);

}  // namespace raftd::wal
