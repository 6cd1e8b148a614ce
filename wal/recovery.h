// Crash recovery for the write-ahead log. Two decision tables classify the files and the groups found at
// startup, and tests prove that both tables are exhaustive and unambiguous. Recovery blocks and runs before
// the event loop starts. docs/internals/durability.md analyzes each possible crash.
#pragma once

#include <span>

#include "wal/scan.h"
#include "wal/wal.h"

namespace raftd::wal {

// --- classifying files

/// The state of the seal of the newest segment that recovery has accepted so far.
enum class SealState : uint8_t {
    no_segment,       // no segment has been accepted yet
    zero,             // the segment is not sealed
    torn,             // partially written, so the successor's header was already synced
    points_to_next,   // valid, and names the file being classified
    points_to_other,  // valid, but names a different file
};
inline constexpr int kSealStateCount = 5;
/// The state of the header of the file that recovery is classifying. Files are visited in ID order.
enum class NextFileState : uint8_t {
    absent,         // there are no more files
    zero,           // never written
    corrupt,        // neither zero nor valid
    successor,      // valid, and follows the previous segment
    not_successor,  // valid and from this log, but does not follow the previous segment
    foreign,        // valid, but from another cluster or incarnation
    too_new,        // written by a newer version
};
inline constexpr int kNextFileStateCount = 7;
/// Whether a file with a zero or corrupt header contains a valid group header of its own segment, which
/// proves that the segment was in use. Stale groups in a recycled file do not count. Recovery uses
/// `no_groups` without searching if the header is valid or no segment has been accepted yet.
enum class FileBody : uint8_t { no_groups, has_groups };
inline constexpr int kFileBodyCount = 2;

/// The action that recovery takes for a file. `corrupt`, `foreign` and `too_new` make recovery fail.
enum class FileOutcome : uint8_t {
    end_of_log,   // the last accepted segment is the active segment
    accept,       // the file is the next segment of the log
    finish_roll,  // accept the file, and write the previous seal, which a crash interrupted
    spare,        // the file is preallocated and unused
    remove,       // a crash interrupted the file's creation
    corrupt,
    foreign,
    too_new,
};
/// Returns the action for a file, given the previous segment's seal and the file's header and body.
FileOutcome decide_file(SealState seal, NextFileState next, FileBody body);

// --- classifying groups

/// The result of searching for a valid group after an invalid group.
enum class LaterGroup : uint8_t {
    none,        // no later block has a valid group header
    contiguous,  // a later group continues from the same position, so no entries were lost
    after_gap,   // a later group proves that the lost data had been synced
};
inline constexpr int kLaterGroupCount = 3;
/// Where the seal or the successor says that the groups end, relative to the scan position. `none` means that
/// the end is unknown.
enum class KnownEnd : uint8_t { none, here, further };
inline constexpr int kKnownEndCount = 3;

/// The action that a scan takes for a group.
enum class GroupOutcome : uint8_t {
    accept,   // the group is valid
    end,      // the groups end here
    torn,     // a crash interrupted the write, so the group is discarded
    skip,     // corrupt, but the next group shows that no entry or vote was lost
    corrupt,  // synced data was lost
};
/// Returns the action for a group, given its status, any later valid group and the known end of the segment.
GroupOutcome decide_group(GroupStatus status, LaterGroup later, KnownEnd known_end);

/// Returns the number of file rules that match. Tests use this to prove that exactly one rule always applies.
int count_matching_file_rules(SealState seal, NextFileState next, FileBody body);
/// Returns the number of group rules that match. Tests use this to prove that exactly one rule always
/// applies.
int count_matching_group_rules(GroupStatus status, LaterGroup later, KnownEnd known_end);

// --- recovery

/// The state of the segment files after recovery, from which a Wal is constructed.
struct RecoveredFiles {
    std::vector<Segment> segments;  // the last one is active
    SegmentIndex active_index;
    NumberedHardState hard;
    bool has_closing_marker = true;           // the last group has no entries and no new hard state
    uint64_t next_segment_id = 1;             // greater than the ID of every file found
    uint64_t spare_id = 0, spare_bytes = 0;   // the preallocated segment; 0 if there is none
    std::vector<std::string> warnings;        // corruption that caused no data loss
    std::vector<Hole> holes;                  // clipped to the logical log, in index order
    std::vector<std::string> leftover_paths;  // incomplete or unneeded files
};
/// Shrinks `hole` to the entries of `segment` that have not been truncated. Returns false if none remain.
bool clip_hole(Hole& hole, const Segment& segment);
/// The suffix of the temporary file that a segment repair writes. Recovery removes files with this suffix or
/// with io::kUnfinishedSuffix.
inline constexpr const char* kRepairSuffix = ".repair";

/// Checks that the recovered log contains everything that Options::durable_end says was synced. `has_base`
/// tells whether the log contains Options::base, and `is_vote_from_torn_group` whether `log_files.hard` comes
/// from the header of a torn group.
///
/// Returns an empty string if Options::durable_end is unset or no data is missing; in the latter case, also
/// raises the header number in `log_files` to the recorded one. Fails with Errc::damaged if entries or a vote
/// are missing. With Options::allow_lost_end, returns a description of the loss instead, or fails with
/// Errc::not_found if the log does not contain Options::base and no snapshot was being installed.
Result<std::string> check_durable_end(const Options& options, bool has_base, bool is_vote_from_torn_group,
                                      RecoveredFiles& log_files);

/// Selects whether recovery repairs the effects of a crash (an unfinished roll, a torn group, leftover files)
/// or only reads.
enum class RecoveryMode : uint8_t { repair, read_only };
/// Recovers the log in `options.dir`, fills in `result` except for its `wal` and `holes`, and returns the
/// state of the files. Fails with Errc::damaged, Errc::conflict, Errc::too_new or Errc::io, or with
/// Errc::not_found (see Options::allow_lost_end). RecoveryMode::read_only modifies no files, and reports an
/// interrupted snapshot installation as Errc::conflict.
Result<RecoveredFiles> recover(io::Files& files, const Options& options, RecoveryResult& result,
                               RecoveryMode mode = RecoveryMode::repair);

}  // namespace raftd::wal
