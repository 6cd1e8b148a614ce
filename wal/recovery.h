// What a start makes of the files it finds: two decision tables, one over files, one over groups, each proved
// exhaustive and unambiguous by a test, and the code that gathers their conditions and carries out their
// outcomes. Blocking, before the loop starts. The reasons, crash by crash: docs/durability.md.
#pragma once

#include <span>

#include "wal/scan.h"
#include "wal/wal.h"

namespace raftd::wal {

// --- which files are the log

/// The seal of the newest segment accepted so far.
enum class SealState : uint8_t {
    no_segment,       // none was accepted yet
    zero,             // open
    torn,             // its write was begun, so the successor's header had been synced
    points_to_next,   // good, and names the file looked at
    points_to_other,  // good, and names another
};
inline constexpr int kSealStateCount = 5;
/// The header of the next file, in the order of names.
enum class NextFileState : uint8_t {
    absent,  // there is no further file
    zero,
    corrupt,        // neither zero nor good
    successor,      // good, and says that it follows the segment before
    not_successor,  // good, of this log, but doesn't follow
    foreign,        // good, of another cluster or incarnation
    too_new,
};
inline constexpr int kNextFileStateCount = 7;
/// What follows the next file's header block, apart from what older segments left there.
enum class FileBody : uint8_t { no_groups, has_groups };
inline constexpr int kFileBodyCount = 2;

enum class FileOutcome : uint8_t {
    end_of_log,   // the newest segment is the active one
    accept,       // the next segment of the log
    finish_roll,  // the same, after a crash between its header and the seal before it: write that seal
    spare,        // made ahead and never used
    remove,       // its creation was torn
    corrupt,
    foreign,
    too_new,
};
FileOutcome decide_file(SealState seal, NextFileState next, FileBody body);

// --- where a segment's groups end

enum class LaterGroup : uint8_t {
    none,        // no good group at any later block
    contiguous,  // a later group continues from the same point: what was lost held no entries
    after_gap,   // a later group proves that this one was synced
};
inline constexpr int kLaterGroupCount = 3;
/// Whether a seal or the successor says where the groups end.
enum class KnownEnd : uint8_t { none, here, further };
inline constexpr int kKnownEndCount = 3;

enum class GroupOutcome : uint8_t {
    accept,
    end,
    torn,  // the write was under way at a crash: cut it off
    skip,  // damaged, but the next group shows that no entry and no vote was lost
    corrupt,
};
GroupOutcome decide_group(GroupStatus status, LaterGroup later, KnownEnd known_end);

/// For the tests that prove the tables: how many rules match these conditions.
int count_matching_file_rules(SealState seal, NextFileState next, FileBody body);
int count_matching_group_rules(GroupStatus status, LaterGroup later, KnownEnd known_end);

// --- the start

/// All that the log needs to go on.
struct RecoveredFiles {
    std::vector<Segment> segments;  // the last one is active
    SegmentIndex active_index;
    NumberedHardState hard;
    bool has_closing_marker = true;  // the last group needs no witness: it has no entries and no news
    uint64_t next_segment_id = 1;    // above all seen
    uint64_t spare_id = 0, spare_bytes = 0;
    std::vector<std::string> warnings;  // survived damage, for the log
    std::vector<Hole> holes;            // in force, in order
    std::vector<std::string>
        leftover_paths;  // paths of files whose creation a crash cut short, or of no more use
};
/// Cuts a hole down to what is in force of its segment; false: nothing is left.
bool clip_hole(Hole& hole, const Segment& segment);
/// Suffix of a segment's new file while it is being repaired; at a start such a file is a leftover, and so is
/// one that is io::kUnfinishedSuffix.
inline constexpr const char* kRepairSuffix = ".repair";

/// Checks that the recovered log contains everything that Options::durable_end says was synced. `has_base`
/// tells whether the log contains Options::base, and `is_vote_from_torn_group` whether `found.hard` comes
/// from the header of a torn group. Returns Errc::damaged if entries or a vote are missing. Otherwise raises
/// the header number in `found` to the recorded one and returns an empty string. With
/// Options::allow_lost_end, returns a description of the loss.
Result<std::string> check_durable_end(const Options& options, bool has_base, bool is_vote_from_torn_group,
                                      RecoveredFiles& log_files);

/// Whether a start repairs what a crash left (a roll, a torn end, a spare), or only reads.
enum class RecoveryMode : uint8_t { repair, read_only };
/// Fills `into` except for its `wal`. Without repair no file is changed; then an interrupted installation of
/// a snapshot is an error too (conflict).
Result<RecoveredFiles> recover(io::Files& files, const Options& options, RecoveryResult& result,
                               RecoveryMode mode = RecoveryMode::repair);

}  // namespace raftd::wal
