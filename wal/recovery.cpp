#include "wal/recovery.h"

#include <algorithm>
#include <cerrno>
#include <cstring>

#include "base/check.h"
#include "base/checksum.h"
#include "base/format.h"
#include "wal/create.h"
#include "wal/group_scanner.h"
#include "wal/segment_file.h"

namespace raftd::wal {
namespace {

constexpr uint64_t kScanReadAheadBytes = 1u << 20;

class Recovery {
public:
    /// Segments with an ID below `first_id` are removed without being read.
    Recovery(io::Files& files, const Options& options, RecoveryResult& result, RecoveryMode mode, uint64_t first_id = 0)
        : files_(files), options_(options), result_(result), mode_(mode), first_id_(first_id) {}

    /// Reads and validates the log. In repair mode, also finishes or removes what a crash has left incomplete.
    Result<RecoveredFiles> run() {
        // Decide which files form the log.
        TRY_VOID(read_file_headers());
        TRY_VOID(classify_files());
        split_off_obsolete();

        // Read the log, and check it against the snapshot and against what is known to have been synced.
        for (size_t i = 0; i < segment_files_.size(); ++i) TRY_VOID(read_segment(i));
        clip_holes();
        TRY_VOID(check_base());
        TRY_VOID(collect_terms_and_configs());
        TRY(lost_end, check_durable_end(options_, contains_base(), is_hard_state_torn_, log_files_));
        result_.lost_end = std::move(lost_end);
        log_files_.leftover_paths = paths_to_remove_;

        // No file has been modified so far, so a rejected directory is left untouched.
        if (mode_ == RecoveryMode::repair) {
            TRY_VOID(overwrite_unreadable());
            TRY_VOID(finish_rolls());
            TRY_VOID(remove_leftovers());  // first, so that a spare never becomes the oldest file
            TRY_VOID(remove_obsolete());
            TRY_VOID(repair_torn_end());
        }

        log_files_.active_index = std::move(indexes_.back());
        if (!contains_base()) return finish_reset();

        result_.hard_state = log_files_.hard.state;
        result_.base = lowest_base(log_files_.segments);
        result_.last = log_files_.segments.back().end;
        result_.stats.segments = static_cast<uint32_t>(log_files_.segments.size());
        return std::move(log_files_);
    }

private:
    Result<void> sync_files();
    Result<void> read_file_headers();
    Result<void> classify_files();
    Result<void> apply_outcome(FileOutcome outcome, SegmentFile* file);
    NextFileState next_file_state(const SegmentFile& file) const;
    SealState previous_seal_state(const SegmentFile* next) const;
    Result<FileBody> probe_file_body(SegmentFile& file);
    void resolve_unreadable_seal(const SegmentFile& next, FileBody body);
    Result<void> read_segment(size_t i);
    void split_off_obsolete();
    Result<void> remove_obsolete();
    bool contains_base() const;
    Result<RecoveredFiles> finish_reset();
    Result<Footer> load_sealed_index(const SegmentFile& file, const SegmentFile& next, FileWindow& window);
    void clip_holes();
    Result<void> check_base() const;
    Result<void> collect_terms_and_configs();
    Result<void> overwrite_unreadable();
    Result<void> finish_rolls();
    Result<void> remove_leftovers();
    Result<void> repair_torn_end();
    Result<void> zero_range(io::FileId file, uint64_t from, uint64_t to);

    io::Files& files_;
    const Options& options_;
    RecoveryResult& result_;
    const RecoveryMode mode_;
    const uint64_t first_id_;
    RecoveredFiles log_files_;
    std::vector<SegmentFile> all_files_;
    std::vector<SegmentFile*> segment_files_;   // the files that form the log, in order
    std::vector<SegmentFile*> obsolete_files_;  // segments discarded by a reset, oldest first
    std::vector<std::string> paths_to_remove_;
    std::vector<SegmentIndex> indexes_;          // parallel to segment_files_
    std::vector<BlockRange> unreadable_unused_;  // in the active segment
    bool is_hard_state_torn_ = false;
    bool sealed_has_holes_ = false;  // the most recently read sealed segment has holes
    uint64_t torn_end_ = 0;          // end offset of a torn final group with a valid header
};

Result<void> Recovery::sync_files() {
    for (const SegmentFile& file : all_files_) TRY_VOID(sync_and_drop_cache(files_, file.path));
    if (int err = files_.sync_dir(options_.dir).error; err != 0) return io_error(options_.dir, "sync", err);
    return {};
}

/// Fills `all_files_` in order of ID, with each file's header and seal. Notes temporary and outdated files for removal.
Result<void> Recovery::read_file_headers() {
    int err = 0;
    std::vector<std::string> names = files_.list(options_.dir, err);
    if (err != 0 && err != ENOENT) return io_error(options_.dir, "list", err);

    for (const std::string& name : names) {
        std::optional<uint64_t> id = parse_segment_name(name);
        if (is_temp_segment_name(name)) paths_to_remove_.push_back(options_.dir + "/" + name);
        if (id && *id < first_id_) paths_to_remove_.push_back(segment_path(options_.dir, *id));
        if (!id || *id < first_id_) continue;
        SegmentFile file;
        file.id = *id;
        file.path = segment_path(options_.dir, *id);
        all_files_.push_back(std::move(file));
    }

    if (all_files_.empty())
        return error_in_file(
            Errc::damaged, {options_.dir, {}, "the data directory has an identity file but no log segments"},
            "if this directory is on a separate disk, mount that disk; "
            "if init was interrupted and this member never ran, remove its data directory and run init "
            "again; otherwise restore the directory or run raftctl member replace NAME --local");

    std::sort(all_files_.begin(), all_files_.end(),
              [](const SegmentFile& a, const SegmentFile& b) { return a.id < b.id; });
    log_files_.next_segment_id = all_files_.back().id + 1;

    // A reader must also work on a disk that has failed or is read-only, and can therefore not be synced.
    if (Result<void> synced = sync_files(); !synced && mode_ == RecoveryMode::repair) return synced;
    for (SegmentFile& file : all_files_) TRY_VOID(read_header_and_seal(files_, file, result_.stats.bytes_read));
    return {};
}

SealState Recovery::previous_seal_state(const SegmentFile* next) const {
    if (segment_files_.empty()) return SealState::no_segment;
    const SegmentFile& last = *segment_files_.back();
    if (last.seal_status == BlockStatus::zero) return SealState::zero;
    if (last.seal_status != BlockStatus::valid) return SealState::torn;
    return next != nullptr && last.seal.next_segment_id == next->id ? SealState::points_to_next
                                                                    : SealState::points_to_other;
}

NextFileState Recovery::next_file_state(const SegmentFile& file) const {
    switch (file.header_status) {
        case BlockStatus::zero: return NextFileState::zero;
        case BlockStatus::corrupt: return NextFileState::corrupt;
        case BlockStatus::too_new: return NextFileState::too_new;
        case BlockStatus::valid: break;
    }

    const SegmentHeader& header = file.header;
    if (header.cluster_id != options_.cluster_id || header.incarnation != options_.incarnation)
        return NextFileState::foreign;

    // The first segment may name a predecessor that was dropped. Any other must agree with the previous file, and with
    // that file's seal, about where the log continues.
    if (segment_files_.empty()) return NextFileState::successor;
    const SegmentFile& previous = *segment_files_.back();
    bool is_successor =
        header.prev_segment_id == previous.id && is_valid_end_offset(header.prev_end_offset, previous.bytes);
    if (previous.seal_status == BlockStatus::valid)
        is_successor = is_successor && header.prev_end_offset == previous.seal.end_offset &&
                       raw(header.base.index) + 1 == previous.seal.next_first_index;
    return is_successor ? NextFileState::successor : NextFileState::not_successor;
}

/// Searches a file without a valid header for groups. The groups of other files are verified later.
Result<FileBody> Recovery::probe_file_body(SegmentFile& file) {
    if (segment_files_.empty() || file.header_status == BlockStatus::valid) return FileBody::no_groups;

    // The salt of a lost header can be derived from the predecessor's. It tells this segment's groups from the old
    // contents of a recycled file.
    io::ScopedFile opened(files_, file.path, io::OpenMode::read);
    if (!opened) return io_error(file.path, "open", opened.error());
    FileWindow window(files_, opened.id(), kScanReadAheadBytes);
    const SegmentKey key{file.id, derive_salt(segment_files_.back()->header.salt, file.id)};
    const auto group = find_later_group(window, key, kSealOffset, file.bytes);
    result_.stats.bytes_read += window.bytes_read();

    if (window.error() != 0) {
        // A header that is readable but corrupt suggests that the file was used, and the unreadable part may
        // hold its groups.
        if (file.header_status == BlockStatus::corrupt && !file.read_error_offset)
            return corruption_error(file.path, window.error_offset(), "read failed");
        file.read_error_offset = window.error_offset();
    }
    return group ? FileBody::has_groups : FileBody::no_groups;
}

/// Counts an unreadable seal as blank if `next` proves that it was never written. A seal follows the header of the
/// successor, and the only file that can be the successor is blank. In any other case, the seal counts as torn (H1).
void Recovery::resolve_unreadable_seal(const SegmentFile& next, FileBody body) {
    if (segment_files_.empty() || !segment_files_.back()->is_seal_unreadable) return;
    SegmentFile& last = *segment_files_.back();
    const bool is_only_candidate = next.id == last.id + 1 && &next == &all_files_.back();
    const bool is_blank =
        next.header_status == BlockStatus::zero && next.seal_status == BlockStatus::zero && body == FileBody::no_groups;
    if (!is_only_candidate || !is_blank || next.read_error_offset) return;

    last.seal_status = BlockStatus::zero;
    unreadable_unused_.push_back({kSealOffset, kFirstGroupOffset});
    log_files_.warnings.push_back(fmt::format("{} at byte {}: an unused block is unreadable", last.path, kSealOffset));
}

Result<void> Recovery::classify_files() {
    for (SegmentFile& file : all_files_) {
        TRY(body, probe_file_body(file));
        resolve_unreadable_seal(file, body);
        FileOutcome outcome = decide_file(previous_seal_state(&file), next_file_state(file), body);
        if (file.read_error_offset && outcome == FileOutcome::corrupt)
            return corruption_error(file.path, *file.read_error_offset, "read failed");

        // No seal names this file, so no group was written to it. Its bad block must not be used later.
        if (file.read_error_offset && (outcome == FileOutcome::spare || outcome == FileOutcome::remove)) {
            log_files_.warnings.push_back(file.path + ": the unused segment cannot be read and is discarded");
            outcome = FileOutcome::remove;
        }

        TRY_VOID(apply_outcome(outcome, &file));
    }

    // The end of the directory is classified too, because a sealed segment must not be the last one (H1).
    return apply_outcome(decide_file(previous_seal_state(nullptr), NextFileState::absent, FileBody::no_groups),
                         nullptr);
}

Result<void> Recovery::apply_outcome(FileOutcome outcome, SegmentFile* file) {
    const std::string& last_path = segment_files_.empty() ? options_.dir : segment_files_.back()->path;
    const std::string& path = file != nullptr ? file->path : last_path;

    switch (outcome) {
        case FileOutcome::end_of_log: break;
        case FileOutcome::finish_roll:
            segment_files_.back()->needs_seal = true;
            result_.stats.finished_roll = true;
            [[fallthrough]];
        case FileOutcome::accept: segment_files_.push_back(file); break;
        case FileOutcome::spare:
            if (file->seal_status != BlockStatus::zero)
                return apply_outcome(FileOutcome::remove, file);  // its preallocation was interrupted
            // Only the newest spare is kept.
            if (log_files_.spare_id != 0) paths_to_remove_.push_back(segment_path(options_.dir, log_files_.spare_id));
            log_files_.spare_id = file->id;
            log_files_.spare_bytes = file->bytes;
            break;
        case FileOutcome::remove:
            paths_to_remove_.push_back(path);
            result_.stats.removed_torn_segment = true;
            break;
        case FileOutcome::corrupt:
            // The table gives only the verdict. The message names the file and the block that are most likely at fault.
            if (!segment_files_.empty() && segment_files_.back()->is_seal_unreadable)
                return corruption_error(last_path, kSealOffset, "read failed, and the segment has no valid successor");
            if (file == nullptr)
                return corruption_error(path, kSealOffset, "the segment is sealed and its successor is missing");
            if (previous_seal_state(file) == SealState::torn)  // or an unsealed segment's seal block is corrupt
                return corruption_error(segment_files_.back()->path, kSealOffset,
                                        "the seal is corrupt and the segment has no valid successor");
            return corruption_error(path, 0,
                                    segment_files_.empty()
                                        ? "the header of the first segment is corrupt"
                                        : "the segment is not a successor of " + segment_files_.back()->path);
        case FileOutcome::foreign:
            return error(Errc::conflict, path + " belongs to another cluster or another member's data directory",
                         "restore the correct data directory");
        case FileOutcome::too_new:
            return error(Errc::too_new, path + " was written by a newer version",
                         "upgrade raftd to that version or later");
    }
    return {};
}

/// Sets aside the segments before the newest reset segment. They are obsolete and are not read.
void Recovery::split_off_obsolete() {
    auto newest = std::find_if(segment_files_.rbegin(), segment_files_.rend(),
                               [](const SegmentFile* file) { return file->header.is_reset(); });
    if (newest == segment_files_.rend()) return;
    obsolete_files_.assign(segment_files_.begin(), std::prev(newest.base()));
    segment_files_.erase(segment_files_.begin(), std::prev(newest.base()));
}

/// Removes the obsolete segments oldest first, syncing each removal so that a crash never leaves a gap.
Result<void> Recovery::remove_obsolete() {
    for (const SegmentFile* file : obsolete_files_) {
        CHECK_LT(file->id, segment_files_.front()->id);
        if (int err = files_.remove(file->path).error; err != 0) return io_error(file->path, "remove", err);
        if (int err = files_.sync_dir(options_.dir).error; err != 0) return io_error(options_.dir, "sync", err);
    }
    return {};
}

/// Returns true if the log contains the last entry of the newest snapshot.
bool Recovery::contains_base() const {
    const LogPoint& base = options_.base;
    if (base.index == lowest_base(log_files_.segments).index) return true;  // check_base() compared the rest
    if (base.index > log_files_.segments.back().end.index) return false;

    // If the snapshot ends inside a hole, accept it provided that its term is within the hole's range of
    // terms.
    for (const Hole& hole : log_files_.holes)
        if (base.index > hole.from.index && base.index < hole.to.index)
            return hole.from.term <= base.term && base.term <= hole.to.term;

    // By the Log Matching Property, an entry with the same index and term is the same entry (thesis 3.5).
    auto run = std::find_if(result_.term_runs.rbegin(), result_.term_runs.rend(),
                            [&](const TermRun& candidate) { return candidate.first <= base.index; });
    return run != result_.term_runs.rend() && run->term == base.term;
}

/// Completes a reset after a crash between installing a snapshot and resetting the log. Creates a segment
/// that begins after the snapshot, and then runs recovery again (H11).
Result<RecoveredFiles> Recovery::finish_reset() {
    result_.stats.finished_reset = true;
    if (mode_ == RecoveryMode::read_only)
        return error_in_file(Errc::conflict, {options_.dir, {}, "the member stopped while installing a snapshot"},
                             "start the member once to complete the installation");

    // The new segment makes all others obsolete, so its header must carry the term and vote forward.
    const SegmentKey key{log_files_.next_segment_id,
                         derive_salt(log_files_.segments.back().key.salt, log_files_.next_segment_id)};
    const std::string path = segment_path(options_.dir, key.id);
    const uint64_t bytes = next_segment_bytes(options_, log_files_.segments.back());
    NumberedHardState hard = log_files_.hard;
    ++hard.number;
    SegmentHeader header =
        make_segment_header(options_, key, options_.base, &log_files_.segments.back(), hard, bytes, true);
    std::vector<std::byte> block(kBlockBytes);
    std::memcpy(block.data(), &header, sizeof header);

    io::ScopedFile file(files_, path, io::OpenMode::create_new);
    if (!file) return segment_create_error(path, file.error());
    io::FileResult io_result = files_.fill_zeros(file.id(), 0, bytes);
    if (io_result.error == 0) io_result = files_.sync(file.id());  // a valid header must imply a complete, zeroed file
    if (io_result.error == 0) io_result = files_.write(file.id(), 0, block);
    if (io_result.error == 0) io_result = files_.sync(file.id());
    if (io_result.error == 0) io_result = files_.sync_dir(options_.dir);
    if (io_result.error != 0) return segment_create_error(path, io_result.error);

    RecoveryResult retry;
    retry.stats = result_.stats;
    result_ = std::move(retry);
    return Recovery(files_, options_, result_, mode_).run();
}

Result<Footer> Recovery::load_sealed_index(const SegmentFile& file, const SegmentFile& next, FileWindow& window) {
    SegmentKey key{file.id, file.header.salt};
    FooterLocation location{file.seal.footer_offset, file.seal.footer_bytes, file.seal.footer_checksum};
    std::optional<Footer> footer = read_footer(window, key, location);
    const bool has_footer = footer.has_value();
    // A footer saves scanning the segment. If a membership entry is corrupt, however, only a scan can turn it into a
    // hole that can be repaired.
    if (has_footer && (!options_.allow_holes || can_read_configs(footer->index, window))) return std::move(*footer);

    if (location.offset != 0)
        log_files_.warnings.push_back(fmt::format("{} at byte {}: {} is corrupt; the segment was scanned instead",
                                                  file.path, location.offset,
                                                  has_footer ? "a membership entry" : "the footer"));

    window.clear_error();
    TRY(groups, scan_groups(window, file.path, file.header,
                            {file.seal.end_offset, next.header.base, options_.allow_holes}, log_files_.warnings));
    result_.stats.entries += groups.entries;
    log_files_.holes.insert(log_files_.holes.end(), groups.holes.begin(), groups.holes.end());
    if (!groups.holes.empty()) sealed_has_holes_ = true;
    return Footer{groups.end.log, std::move(groups.index)};
}

/// Adds `segment_files_[i]` to the log, from its footer if it is sealed and otherwise by scanning its groups.
Result<void> Recovery::read_segment(size_t i) {
    const SegmentFile& file = *segment_files_[i];
    const SegmentFile* next = i + 1 < segment_files_.size() ? segment_files_[i + 1] : nullptr;
    io::ScopedFile opened(files_, file.path, io::OpenMode::read);
    if (!opened) return io_error(file.path, "open", opened.error());
    FileWindow window(files_, opened.id(), kScanReadAheadBytes);

    Segment segment;
    segment.key = {file.id, file.header.salt};
    segment.file_bytes = file.bytes;
    segment.base = file.header.base;

    SegmentIndex index;
    if (next != nullptr && !file.needs_seal) {
        // A sealed segment is described by its seal and its footer, so its groups are normally not read.
        sealed_has_holes_ = false;
        TRY(footer, load_sealed_index(file, *next, window));
        segment.end = footer.end;
        segment.end_offset = file.seal.end_offset;
        segment.last_group = file.seal.last_group;
        segment.footer = {file.seal.footer_offset, file.seal.footer_bytes, file.seal.footer_checksum};
        if (sealed_has_holes_) segment.footer = {};  // its seek points are useless after a hole
        segment.is_sealed = true;
        index = std::move(footer.index);
        index.seek_points = {};  // loaded on demand by reads
    } else {
        // The active segment, or one whose roll was interrupted, must be scanned. The last one scanned supplies the
        // term and vote.
        ScanBounds bounds{next != nullptr ? next->header.prev_end_offset : 0, std::nullopt, options_.allow_holes};
        if (next != nullptr) bounds.log_end = next->header.base;
        TRY(groups, scan_groups(window, file.path, file.header, bounds, log_files_.warnings));
        log_files_.holes.insert(log_files_.holes.end(), groups.holes.begin(), groups.holes.end());
        segment.end = groups.end.log;
        segment.end_offset = groups.end.offset;
        segment.last_group = groups.end.last_group;
        index = std::move(groups.index);
        result_.stats.entries += groups.entries;
        log_files_.hard = groups.hard;
        log_files_.has_closing_marker = groups.has_closing_marker;
        torn_end_ = groups.torn_end;
        if (groups.unreadable_unused.to != 0) unreadable_unused_.push_back(groups.unreadable_unused);
        is_hard_state_torn_ = groups.is_hard_state_torn;
    }
    result_.stats.bytes_read += window.bytes_read();
    segment.logical_end = segment.end;

    // Some later segment must continue this segment, but not necessarily the next: a segment that was
    // repaired after two truncations ends at the second truncation point.
    size_t later = i + 1;
    while (later < segment_files_.size() && !segment.can_continue_from(segment_files_[later]->header.base)) ++later;
    if (next != nullptr && later == segment_files_.size())
        return corruption_error(next->path, 0, "there is a gap between this segment and the previous one");

    // A segment replaces all entries after its base in the earlier segments (H28).
    truncate_segments(log_files_.segments, segment.base);
    log_files_.segments.push_back(segment);
    indexes_.push_back(std::move(index));
    return {};
}

/// Removes from the holes any entries that a later segment truncated.
void Recovery::clip_holes() {
    std::erase_if(log_files_.holes, [this](Hole& hole) {
        hole.found_at_startup = true;
        for (const Segment& segment : log_files_.segments)
            if (segment.key.id == hole.segment_id) return !clip_hole(hole, segment);
        return true;
    });
}

Result<void> Recovery::check_base() const {
    const LogPoint first = lowest_base(log_files_.segments);
    const std::string& path = segment_files_.front()->path;
    // The log must reach back to the snapshot, or the entries in between are lost.
    if (first.index > options_.base.index)
        return corruption_error(
            path, 0,
            fmt::format("the log begins after entry {}, but the snapshot or genesis ends at entry {}", first.index,
                        options_.base.index));
    if (first.index == options_.base.index && first != options_.base)
        return error_in_file(Errc::conflict,
                             {path, {}, "the log does not begin with this directory's genesis or snapshot"},
                             "restore the correct data directory");
    return {};
}

/// Collects the term runs and membership entries of the log, excluding truncated entries.
Result<void> Recovery::collect_terms_and_configs() {
    for (size_t i = 0; i < segment_files_.size(); ++i) {
        const Segment& segment = log_files_.segments[i];
        SegmentIndex live_index = indexes_[i];  // copied: finish_rolls() needs the full index
        live_index.truncate_to(segment.base, segment.logical_end);

        for (const TermRun& run : live_index.term_runs)
            if (result_.term_runs.empty() || result_.term_runs.back().term != run.term)
                result_.term_runs.push_back(run);

        if (live_index.configs.empty()) continue;
        io::ScopedFile opened(files_, segment_files_[i]->path, io::OpenMode::read);
        if (!opened) return io_error(segment_files_[i]->path, "open", opened.error());
        FileWindow window(files_, opened.id(), kConfigReadBytes);
        for (const ConfigLocation& location : live_index.configs) {
            EntryHeader header{};
            std::optional<ByteView> body = read_config(window, location, header);
            if (!body)
                return corruption_error(segment_files_[i]->path, location.offset, "the membership entry is corrupt");
            result_.configs.push_back({location.index, {body->begin(), body->end()}});
        }
        result_.stats.bytes_read += window.bytes_read();
    }
    return {};
}

/// Overwrites the unreadable unused blocks of the active segment, which makes the disk replace their bad sectors. If
/// the log ever ended just before such a block, recovery could not tell that it is unused.
Result<void> Recovery::overwrite_unreadable() {
    if (unreadable_unused_.empty()) return {};
    const SegmentFile& active = *segment_files_.back();
    io::ScopedFile file(files_, active.path, io::OpenMode::read_write);
    if (!file) return io_error(active.path, "open", file.error());
    for (const BlockRange& range : unreadable_unused_)
        TRY_VOID(zero_range(file.id(), range.from, std::min(range.to, active.bytes)));
    return {};
}

/// Seals each segment whose roll (the switch to the next segment) was interrupted.
Result<void> Recovery::finish_rolls() {
    for (size_t i = 0; i + 1 < segment_files_.size(); ++i) {
        if (!segment_files_[i]->needs_seal) continue;
        Segment& segment = log_files_.segments[i];
        CHECK_EQ(segment.key.id, segment_files_[i]->id);
        io::ScopedFile file(files_, segment_files_[i]->path, io::OpenMode::read_write);
        if (!file) return io_error(segment_files_[i]->path, "open", file.error());

        std::vector<std::byte> footer = encode_footer(segment.key.id, segment.end, indexes_[i]);
        FooterLocation location{segment.end_offset, footer.size(), checksum(footer, segment.key.salt)};
        io::FileResult io_result{};
        const bool has_holes = std::any_of(log_files_.holes.begin(), log_files_.holes.end(),
                                           [&](const Hole& hole) { return hole.segment_id == segment.key.id; });
        if (!has_holes) io_result = files_.write(file.id(), location.offset, footer);

        // If the index is incomplete or cannot be written, seal without a footer. Readers then scan the file.
        if (has_holes || io_result.error != 0 || io_result.bytes != footer.size()) location = {};

        // As in a normal roll, the footer is durable before the seal that refers to it is written.
        if (io_result = files_.sync(file.id()); io_result.error != 0)
            return io_error(segment_files_[i]->path, "sync", io_result.error);
        std::vector<std::byte> block(kBlockBytes);
        Seal seal =
            make_seal(segment, location, segment_files_[i + 1]->id, segment_files_[i + 1]->header.base.index + 1);
        std::memcpy(block.data(), &seal, sizeof seal);
        io_result = files_.write(file.id(), kSealOffset, block);
        if (io_result.error == 0) io_result = files_.sync(file.id());
        if (io_result.error != 0) return io_error(segment_files_[i]->path, "seal", io_result.error);

        segment.footer = location;
        segment.is_sealed = true;
    }
    return {};
}

Result<void> Recovery::remove_leftovers() {
    // A spare is usable only if it follows the active segment and has a size that the log can grow to. The
    // spare of a young log must be kept, because a full disk has no space for a replacement.
    const Segment& active = log_files_.segments.back();
    const uint64_t bytes = log_files_.spare_bytes;
    const bool has_usable_size = bytes % kBlockBytes == 0 && bytes >= next_segment_bytes(options_, active) &&
                                 bytes <= round_up_to_block(options_.segment_bytes);
    if (log_files_.spare_id != 0 && (log_files_.spare_id < active.key.id || !has_usable_size)) {
        paths_to_remove_.push_back(segment_path(options_.dir, log_files_.spare_id));
        log_files_.spare_id = 0;
    }

    if (paths_to_remove_.empty()) return {};
    for (const SegmentFile* file : segment_files_) CHECK(std::ranges::count(paths_to_remove_, file->path) == 0);
    for (const std::string& path : paths_to_remove_)
        if (int err = files_.remove(path).error; err != 0) {
            if (path.ends_with(kRepairSuffix) || path.ends_with(io::kUnfinishedSuffix))
                log_files_.warnings.push_back(io_error(path, "remove", err).message);  // only wastes space
            else
                return io_error(path, "remove", err);
        }
    if (int err = files_.sync_dir(options_.dir).error; err != 0) return io_error(options_.dir, "sync", err);
    return {};
}

Result<void> Recovery::zero_range(io::FileId file, uint64_t from, uint64_t to) {
    if (to <= from) return {};
    if (int err = files_.fill_zeros(file, from, to).error; err != 0)
        return io_error(segment_files_.back()->path, "clear the unused part of", err);
    if (int err = files_.sync(file).error; err != 0) return io_error(segment_files_.back()->path, "sync", err);
    result_.stats.torn_bytes += to - from;
    return {};
}

/// Prepares the active segment for appending after its last valid group. Zeroes a torn group that has a valid
/// header. Other trailing data is harmless because it contains no group of this segment. If only the torn
/// group had the newest hard state, writes that state again.
Result<void> Recovery::repair_torn_end() {
    Segment& active = log_files_.segments.back();
    const std::string& path = segment_files_.back()->path;
    io::ScopedFile file(files_, path, io::OpenMode::read_write);
    if (!file) return io_error(path, "open", file.error());

    TRY_VOID(zero_range(file.id(), active.end_offset, std::min(torn_end_, active.file_bytes)));
    if (!is_hard_state_torn_) return {};

    ++log_files_.hard.number;
    GroupHeader group = make_empty_group(active, log_files_.hard);
    std::vector<std::byte> block(kBlockBytes);
    std::memcpy(block.data(), &group, sizeof group);
    io::FileResult io_result = files_.write(file.id(), active.end_offset, block);
    if (io_result.error == 0) io_result = files_.sync(file.id());
    if (io_result.error != 0) return io_error(path, "write", io_result.error);

    active.end_offset += kBlockBytes;
    ++active.last_group;
    log_files_.has_closing_marker = false;
    return {};
}

}  // namespace

Result<RecoveredFiles> recover(io::Files& files, const Options& options, RecoveryResult& result, RecoveryMode mode) {
    Result<RecoveredFiles> log_files = Recovery(files, options, result, mode).run();
    if (log_files || log_files.error().code != Errc::damaged) return log_files;

    // The corruption may be confined to segments that the snapshot has made obsolete.
    const uint64_t first_id = find_first_needed_segment(files, options);
    if (first_id == 0) return log_files;
    // Recover again without those segments.
    result = RecoveryResult{};
    Result<RecoveredFiles> retried = Recovery(files, options, result, mode, first_id).run();
    if (retried) retried->warnings.push_back(log_files.error().message + "; the snapshot replaces this segment");
    return retried;
}

}  // namespace raftd::wal
