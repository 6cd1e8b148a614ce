// The *runs* of the key index: immutable files in keys/, each with the sorted rows of one range of the log
// (docs/internals/formats.md). A lookup reads two blocks and verifies their checksums, so it either returns exactly the
// rows that were written or fails. Errc::damaged means that the run is corrupt, unreadable or missing.
//
// The functions that take io::Files block, and run on any worker. No object keeps a file open between jobs, so all of
// them except KeyRunReader can be destroyed on the event loop. Read next: snapshot/key_run_writer.h.
#pragma once

#include <memory>
#include <string>
#include <vector>

#include "base/result.h"
#include "io/files.h"
#include "snapshot/archive_info.h"
#include "snapshot/key_rows.h"

namespace raftd::snapshot {

/// Identifies the data directory that a run was written for. A run with another owner is *foreign*.
struct KeyRunOwner {
    Uuid cluster_id{}, incarnation{};
    bool operator==(const KeyRunOwner&) const = default;
};

/// Describes which records of a range of the log have been removed. The stamp changes whenever more are removed.
struct KeptStamp {
    uint64_t kept_digest = 0;          // digest_of() the kept files that overlap the range
    uint64_t entries_before_base = 0;  // UINT64_MAX in a merge of a stale run, which thus matches no range
    bool operator==(const KeptStamp&) const = default;
};

/// The files of the log at one moment: the kept files, and the last entry that precedes the archives of the log.
struct KeptFiles {
    std::span<const ArchiveInfo> files;
    Index base{};

    /// Returns the stamp of the entries after `before`, up to and including `last`.
    KeptStamp stamp(Index before, Index last) const;
};

/// What the creator of a run states about it.
struct KeyRunInfo {
    KeyRunOwner owner;
    KeySecret secret{};
    LogPoint before, end;  // around the range of entries
    KeptStamp stamp;       // as of when the rows were read
    uint64_t weight = 0;   // of the batches in the range, as of when the rows were read
    uint64_t salt = 0;     // random; distinguishes the names and the blocks of runs with the same range

    Index first() const { return before.index + 1; }
    Index last() const { return end.index; }
    /// Returns the file name, `FIRST-LAST-SALT.run`.
    std::string name() const;
};

/// A complete run, with the part of its file that stays in memory: 16 bytes for every 65,025 rows.
struct KeyRun : KeyRunInfo {
    /// A block has this many rows or fences. A *group* is this many blocks of rows, followed by a block of fences.
    static constexpr uint64_t kBlockRows = 255, kGroupRows = kBlockRows * kBlockRows, kBlockBytes = 4096;

    std::string path;
    KeyRowSum rows;
    std::vector<PackedKeyRow> fences;  // the first row of each group

    /// Returns true if the run may have rows of records that have since been removed.
    bool is_stale(const KeptFiles& kept) const { return rows.count != 0 && stamp != kept.stamp(before.index, last()); }
    /// Returns false if the run certainly has no row for `query`, so that a lookup needs no job.
    bool may_match(const KeyQuery& query) const;
    /// Returns the size of the file of a run with `row_count` rows.
    static uint64_t file_bytes_for(uint64_t row_count);
    uint64_t file_bytes() const { return file_bytes_for(rows.count); }

    /// Appends block `number` of the file, which has up to kBlockRows `block_rows`, to `out`.
    void encode_block(uint64_t number, std::span<const PackedKeyRow> block_rows, std::string& out) const;
    /// Appends the end of the file, which follows the last block, to `out`.
    void encode_footer(std::string& out) const;
};
using SharedKeyRun = std::shared_ptr<const KeyRun>;

/// Reads and verifies the footer of the run `name` in `dir`.
Result<SharedKeyRun> open_key_run(io::Files& files, const std::string& dir, const std::string& name);

/// Reads the rows of one run within one job. Opens the file on first use, and caches the last blocks.
class KeyRunReader {
public:
    KeyRunReader(io::Files& files, const KeyRun& run) : files_(files), run_(run) {}

    /// Returns the rows that `query` selects. Reads two blocks, and one more for every 255 rows of the result.
    Result<std::vector<KeyRow>> find(const KeyQuery& query);
    /// Returns the row with the given number in sort order. Requires: `number` is less than the count of rows.
    Result<PackedKeyRow> read_row(uint64_t number);
    /// Verifies the blocks, the order and the fences of a group, and adds its rows to `sum`. The run is intact if that
    /// succeeds for each group below `fences.size()`, and the sum then equals KeyRun::rows. Reads 1 MiB.
    Result<void> verify_group(uint64_t group, KeyRowSum& sum);

private:
    struct CachedBlock {
        uint64_t number = UINT64_MAX;
        std::vector<PackedKeyRow> rows;
    };

    Result<void> load(CachedBlock& block, uint64_t number, uint64_t row_count);
    Result<void> load_fences(uint64_t group);
    Result<uint64_t> count_before(const PackedKeyRow& row);

    io::Files& files_;
    const KeyRun& run_;
    std::optional<io::ScopedFile> file_;
    CachedBlock fences_, rows_;
};

/// The contents of keys/.
struct KeyRunListing {
    /// In log order and without overlaps. All have the same secret, which the member adopts. Without a run, the member
    /// chooses a new secret, so no other file has to store it.
    std::vector<SharedKeyRun> runs;
    /// The names of the other files: unfinished, corrupt or foreign runs, those that are ahead of the log, and those
    /// that a crash has left beside their replacement.
    std::vector<std::string> unused;
    /// Why each of the corrupt or unreadable runs could not be opened.
    std::vector<Error> errors;
};

/// Opens the runs in `dir` for a log that ends with the entry `last`. Changes nothing. A missing `dir` counts as empty.
Result<KeyRunListing> list_key_runs(io::Files& files, const std::string& dir, const KeyRunOwner& owner, Index last);
/// Durably removes the files of the index from `dir`, except `runs`. No KeyRunWriter may be unfinished. Files of other
/// programs stay, and a missing `dir` is no error.
Result<void> remove_other_key_files(io::Files& files, const std::string& dir, std::span<const SharedKeyRun> runs);

}  // namespace raftd::snapshot
