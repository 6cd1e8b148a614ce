#include "wal/recovery.h"

#include <algorithm>
#include <cerrno>
#include <cstring>

#include "base/checksum.h"
#include "wal/create.h"
#include "wal/groups.h"
#include "wal/segment_file.h"

namespace raftd::wal {
namespace {

constexpr uint64_t kScanAheadBytes = 1u << 20;

class Recovery {
public:
    /// Segments with an ID below `first_id` are removed without being read.
    Recovery(io::Files& files, const Options& options, Recovered& into, Repair repair, uint64_t first_id = 0)
        : files_(files), options_(options), into_(into), repair_(repair), first_id_(first_id) {}

    Result<RecoveredFiles> run() {
        TRY_VOID(look());
        TRY_VOID(choose());
        set_void_aside();
        for (size_t i = 0; i < log_.size(); ++i) TRY_VOID(read_segment(i));
        clip_holes();
        TRY_VOID(check_base());
        TRY_VOID(gather_entries_in_force());
        TRY(lost_end, check_durable_end(options_, holds_base(), hard_is_torn_, found_));
        into_.lost_end = std::move(lost_end);
        found_.torn = remove_;
        // Nothing was changed so far: a refused directory stays as it was found.
        if (repair_ == Repair::yes) {
            TRY_VOID(finish_rolls());
            TRY_VOID(remove_files());  // before the void ones: a spare among them must never come first
            TRY_VOID(remove_void());
            TRY_VOID(clean_end());
        }
        found_.active_index = std::move(indexes_.back());
        if (!holds_base()) return begin_again();
        into_.hard = found_.hard.state;
        into_.base = lowest_base(found_.segments);
        into_.last = found_.segments.back().end;
        into_.report.segments = static_cast<uint32_t>(found_.segments.size());
        return std::move(found_);
    }

private:
    Result<void> look();
    Result<void> choose();
    Result<void> apply(FileOutcome outcome, FileFound* file);
    NextState state_of(const FileFound& file) const;
    SealState seal_before(const FileFound* next) const;
    Result<Behind> look_behind(FileFound& file);
    Result<void> read_segment(size_t i);
    void set_void_aside();
    Result<void> remove_void();
    bool holds_base() const;
    Result<RecoveredFiles> begin_again();
    Result<Footer> read_sealed(const FileFound& file, const FileFound& next, FileWindow& window);
    void clip_holes();
    Result<void> check_base() const;
    Result<void> gather_entries_in_force();
    Result<void> finish_rolls();
    Result<void> remove_files();
    Result<void> clean_end();
    Result<void> clear(io::FileId file, uint64_t from, uint64_t to);

    io::Files& files_;
    const Options& options_;
    Recovered& into_;
    const Repair repair_;
    const uint64_t first_id_;
    RecoveredFiles found_;
    std::vector<FileFound> all_;
    std::vector<FileFound*> log_;   // the segments, in order
    std::vector<FileFound*> void_;  // segments of a log that was replaced, oldest first
    std::vector<std::string> remove_;
    std::vector<SegmentIndex> indexes_;            // of log_
    bool hard_is_torn_ = false, scanned_ = false;  // scanned: the last sealed one looked at, which has holes
    uint64_t torn_end_ = 0;                        // in the last segment: of a group with a good header
};

Result<void> Recovery::look() {
    int failed = 0;
    std::vector<std::string> names = files_.list(options_.dir, failed);
    if (failed != 0 && failed != ENOENT) return io_error(options_.dir, "list", failed);
    for (const std::string& name : names) {
        std::optional<uint64_t> id = segment_id_of(name);
        if (name.ends_with(kRepairSuffix) || name.ends_with(io::kUnfinished))
            remove_.push_back(options_.dir + "/" + name);
        if (id && *id < first_id_) remove_.push_back(segment_path(options_.dir, *id));
        if (!id || *id < first_id_) continue;
        FileFound file;
        file.id = *id;
        file.path = segment_path(options_.dir, *id);
        all_.push_back(std::move(file));
    }
    if (all_.empty())
        return error_in_file(
            Errc::damaged, {options_.dir, {}, "identity without a log: there is no segment"},
            "if init was interrupted and this member never ran, remove its data directory and run "
            "init again; "
            "else put the directory back, or: raftctl member replace NAME --local");
    std::sort(all_.begin(), all_.end(), [](const FileFound& a, const FileFound& b) { return a.id < b.id; });
    found_.next_segment_id = all_.back().id + 1;
    for (const FileFound& file : all_) TRY_VOID(settle_file(files_, file.path));
    if (failed = files_.sync_dir(options_.dir).error; failed != 0)
        return io_error(options_.dir, "sync", failed);
    for (FileFound& file : all_) TRY_VOID(read_header_and_seal(files_, file, into_.report.bytes_read));
    return {};
}

SealState Recovery::seal_before(const FileFound* next) const {
    if (log_.empty()) return SealState::no_segment;
    const FileFound& last = *log_.back();
    if (last.seal_form == Form::zero) return SealState::zero;
    if (last.seal_form != Form::good) return SealState::torn;
    return next != nullptr && last.seal.next_segment_id == next->id ? SealState::names_next
                                                                    : SealState::names_other;
}

NextState Recovery::state_of(const FileFound& file) const {
    switch (file.header_form) {
        case Form::zero: return NextState::zero;
        case Form::bad: return NextState::bad;
        case Form::too_new: return NextState::too_new;
        case Form::good: break;
    }
    const SegmentHeader& header = file.header;
    if (header.cluster_id != options_.cluster_id || header.incarnation != options_.incarnation)
        return NextState::foreign;
    if (log_.empty()) return NextState::fits;
    const FileFound& before = *log_.back();
    bool fits = header.before_segment_id == before.id && is_end_in(header.before_end, before.bytes);
    if (before.seal_form == Form::good)
        fits = fits && header.before_end == before.seal.end_offset &&
               raw(header.base.index) + 1 == before.seal.next_index_first;
    return fits ? NextState::fits : NextState::stranger;
}

/// Only where the header isn't good: else the groups are looked at later, and judged one by one.
Result<Behind> Recovery::look_behind(FileFound& file) {
    if (log_.empty() || file.header_form == Form::good) return Behind::nothing;
    OpenFile opened(files_, file.path, io::OpenMode::read);
    if (!opened) return io_error(file.path, "open", opened.error());
    FileWindow window(files_, opened.id(), kScanAheadBytes);
    const SegmentKey key{file.id, salt_after(log_.back()->header.salt, file.id)};
    const auto group = find_later_group(window, key, kSealAt, file.bytes);
    into_.report.bytes_read += window.bytes_read();
    if (window.error() != 0) {
        // A header that is readable but corrupt suggests that the file was used, and the unreadable part may
        // hold its groups.
        if (file.header_form == Form::bad && !file.unreadable_at)
            return damaged_at(file.path, window.error_offset(), "can't be read");
        file.unreadable_at = window.error_offset();
    }
    return group ? Behind::groups : Behind::nothing;
}

Result<void> Recovery::choose() {
    for (FileFound& file : all_) {
        TRY(behind, look_behind(file));
        FileOutcome outcome = decide_file(seal_before(&file), state_of(file), behind);
        if (file.unreadable_at && outcome == FileOutcome::damaged)
            return damaged_at(file.path, *file.unreadable_at, "can't be read");
        // No seal names this file, so no group was written to it. Its bad block must not be used later.
        if (file.unreadable_at && (outcome == FileOutcome::spare || outcome == FileOutcome::remove)) {
            found_.notes.push_back(file.path + ": the unused segment cannot be read and is discarded");
            outcome = FileOutcome::remove;
        }
        TRY_VOID(apply(outcome, &file));
    }
    return apply(decide_file(seal_before(nullptr), NextState::absent, Behind::nothing), nullptr);
}

Result<void> Recovery::apply(FileOutcome outcome, FileFound* file) {
    const std::string& path = file != nullptr ? file->path : log_.empty() ? options_.dir : log_.back()->path;
    switch (outcome) {
        case FileOutcome::go_on: break;
        case FileOutcome::finish_roll:
            log_.back()->finish_seal = true;
            into_.report.finished_roll = true;
            [[fallthrough]];
        case FileOutcome::accept: log_.push_back(file); break;
        case FileOutcome::spare:
            if (file->seal_form != Form::zero) return apply(FileOutcome::remove, file);  // never made whole
            if (found_.spare_id != 0) remove_.push_back(segment_path(options_.dir, found_.spare_id));
            found_.spare_id = file->id;
            found_.spare_bytes = file->bytes;
            break;
        case FileOutcome::remove:
            remove_.push_back(path);
            into_.report.removed_torn_creation = true;
            break;
        case FileOutcome::damaged:
            if (file == nullptr)
                return damaged_at(path, kSealAt, "the segment is sealed and its successor is missing");
            if (seal_before(file) == SealState::torn)  // or the zeros of an open one are damaged
                return damaged_at(log_.back()->path, kSealAt, "the seal is damaged, and no successor fits");
            return damaged_at(path, 0,
                              log_.empty() ? "the first segment's header is damaged"
                                           : "the segment isn't a successor of " + log_.back()->path);
        case FileOutcome::foreign:
            return error(Errc::conflict,
                         path + " belongs to another cluster or another member's data directory",
                         "put the right directory back");
        case FileOutcome::too_new:
            return error(Errc::too_new, path + " was written by a newer version",
                         "start that version of raftd");
    }
    return {};
}

/// A segment that begins the log again makes those before it void: they aren't even read.
void Recovery::set_void_aside() {
    auto newest = std::find_if(log_.rbegin(), log_.rend(),
                               [](const FileFound* file) { return file->header.begins_again(); });
    if (newest == log_.rend()) return;
    void_.assign(log_.begin(), std::prev(newest.base()));
    log_.erase(log_.begin(), std::prev(newest.base()));
}

/// Oldest first, each removal synced before the next, so that a crash never leaves a gap.
Result<void> Recovery::remove_void() {
    for (const FileFound* file : void_) {
        if (int failed = files_.remove(file->path).error; failed != 0)
            return io_error(file->path, "remove", failed);
        if (int failed = files_.sync_dir(options_.dir).error; failed != 0)
            return io_error(options_.dir, "sync", failed);
    }
    return {};
}

/// Whether the log has the entry that the newest snapshot ends with.
bool Recovery::holds_base() const {
    const LogPoint& base = options_.base;
    if (base.index == lowest_base(found_.segments).index) return true;  // check_base compared the rest
    if (base.index > found_.segments.back().end.index) return false;
    // A snapshot of entries that are damaged here: the log continues after them, if they are of its term.
    for (const Hole& hole : found_.holes)
        if (base.index > hole.from.index && base.index < hole.to.index)
            return hole.from.term <= base.term && base.term <= hole.to.term;
    auto run = std::find_if(into_.runs.rbegin(), into_.runs.rend(),
                            [&](const TermRun& some) { return some.first <= base.index; });
    return run != into_.runs.rend() && run->term == base.term;
}

/// The crash came after a snapshot was installed and before the log followed it: makes the segment that
/// begins after the snapshot, and recovers once more from there (H11).
Result<RecoveredFiles> Recovery::begin_again() {
    into_.report.began_again = true;
    if (repair_ == Repair::no)
        return error_in_file(Errc::conflict,
                             {options_.dir, {}, "a snapshot was being installed here when the member ended"},
                             "start the member once: it finishes that by itself");
    const SegmentKey key{found_.next_segment_id,
                         salt_after(found_.segments.back().key.salt, found_.next_segment_id)};
    const std::string path = segment_path(options_.dir, key.id);
    const uint64_t bytes = whole_blocks(options_.segment_bytes);
    NumberedHard hard = found_.hard;
    ++hard.number;
    SegmentHeader header =
        make_segment_header(options_, key, options_.base, &found_.segments.back(), hard, bytes, true);
    std::vector<std::byte> block(kBlockBytes);
    std::memcpy(block.data(), &header, sizeof header);
    OpenFile file(files_, path, io::OpenMode::create_new);
    if (!file) return segment_create_error(path, file.error());
    io::FileResult done = files_.fill_zeros(file.id(), 0, bytes);
    if (done.error == 0) done = files_.sync(file.id());  // a good header vouches for the size and the seal
    if (done.error == 0) done = files_.write(file.id(), 0, block);
    if (done.error == 0) done = files_.sync(file.id());
    if (done.error == 0) done = files_.sync_dir(options_.dir);
    if (done.error != 0) return segment_create_error(path, done.error);
    Recovered again;
    again.report = into_.report;
    into_ = std::move(again);
    return Recovery(files_, options_, into_, repair_).run();
}

Result<Footer> Recovery::read_sealed(const FileFound& file, const FileFound& next, FileWindow& window) {
    SegmentKey key{file.id, file.header.salt};
    FooterPlace place{file.seal.footer_offset, file.seal.footer_bytes, file.seal.footer_checksum};
    std::optional<Footer> footer = read_footer(window, key, place);
    const bool good = footer.has_value();
    if (good && (!options_.holes || configs_readable(footer->index, window))) return std::move(*footer);
    if (place.offset != 0)
        found_.notes.push_back(file.path + " at byte " + std::to_string(place.offset) +
                               (good ? ": a membership entry is damaged" : ": the footer is damaged") +
                               "; the segment was scanned instead");
    window.forgive();
    TRY(groups, find_groups(window, file.path, file.header,
                            {file.seal.end_offset, next.header.base, options_.holes}, found_.notes));
    into_.report.entries += groups.entries;
    found_.holes.insert(found_.holes.end(), groups.holes.begin(), groups.holes.end());
    if (!groups.holes.empty()) scanned_ = true;
    return Footer{groups.end.log, std::move(groups.index)};
}

Result<void> Recovery::read_segment(size_t i) {
    const FileFound& file = *log_[i];
    const FileFound* next = i + 1 < log_.size() ? log_[i + 1] : nullptr;
    OpenFile opened(files_, file.path, io::OpenMode::read);
    if (!opened) return io_error(file.path, "open", opened.error());
    FileWindow window(files_, opened.id(), kScanAheadBytes);
    Segment segment;
    segment.key = {file.id, file.header.salt};
    segment.file_bytes = file.bytes;
    segment.base = file.header.base;
    SegmentIndex index;
    if (next != nullptr && !file.finish_seal) {
        scanned_ = false;
        TRY(footer, read_sealed(file, *next, window));
        segment.end = footer.end;
        segment.end_offset = file.seal.end_offset;
        segment.last_group = file.seal.last_group;
        segment.footer = {file.seal.footer_offset, file.seal.footer_bytes, file.seal.footer_checksum};
        if (scanned_) segment.footer = {};  // after a hole its marks would be of no use
        segment.sealed = true;
        index = std::move(footer.index);
        index.marks = {};  // the reader loads them when it needs them
    } else {
        KnownBounds bounds{next != nullptr ? next->header.before_end : 0, std::nullopt, options_.holes};
        if (next != nullptr) bounds.log = next->header.base;
        TRY(groups, find_groups(window, file.path, file.header, bounds, found_.notes));
        found_.holes.insert(found_.holes.end(), groups.holes.begin(), groups.holes.end());
        segment.end = groups.end.log;
        segment.end_offset = groups.end.offset;
        segment.last_group = groups.end.last_group;
        index = std::move(groups.index);
        into_.report.entries += groups.entries;
        found_.hard = groups.hard;
        found_.last_group_closes = groups.last_group_closes;
        torn_end_ = groups.torn_end;
        hard_is_torn_ = groups.hard_is_torn;
    }
    into_.report.bytes_read += window.bytes_read();
    segment.logical_end = segment.end;
    // Not always the next one: a segment that was repaired after two cuts ends where the second continues.
    size_t later = i + 1;
    while (later < log_.size() && !segment.joins(log_[later]->header.base)) ++later;
    if (next != nullptr && later == log_.size())
        return damaged_at(next->path, 0, "the segment begins behind the end of the one before it");
    cut_segments(found_.segments, segment.base);
    found_.segments.push_back(segment);
    indexes_.push_back(std::move(index));
    return {};
}

/// What a later segment cut off is no loss.
void Recovery::clip_holes() {
    std::erase_if(found_.holes, [this](Hole& hole) {
        hole.at_start = true;
        for (const Segment& segment : found_.segments)
            if (segment.key.id == hole.segment_id) return !clip(hole, segment);
        return true;
    });
}

Result<void> Recovery::check_base() const {
    const LogPoint first = lowest_base(found_.segments);
    const std::string& path = log_.front()->path;
    if (first.index > options_.base.index)
        return damaged_at(path, 0,
                          "the log begins behind entry " + std::to_string(raw(first.index)) +
                              ", but what lies before ends at " + std::to_string(raw(options_.base.index)));
    if (first.index == options_.base.index && first != options_.base)
        return error_in_file(Errc::conflict,
                             {path, {}, "the log doesn't begin with this directory's genesis or snapshot"},
                             "put the right directory back");
    return {};
}

/// Term runs and membership entries of the logical log: not those that a later segment cut off.
Result<void> Recovery::gather_entries_in_force() {
    for (size_t i = 0; i < log_.size(); ++i) {
        const Segment& segment = found_.segments[i];
        SegmentIndex in_force = indexes_[i];  // a copy: finish_rolls() makes the footer of the whole file
        in_force.end_at(segment.base, segment.logical_end);
        for (const TermRun& run : in_force.runs)
            if (into_.runs.empty() || into_.runs.back().term != run.term) into_.runs.push_back(run);
        if (in_force.configs.empty()) continue;
        OpenFile opened(files_, log_[i]->path, io::OpenMode::read);
        if (!opened) return io_error(log_[i]->path, "open", opened.error());
        FileWindow window(files_, opened.id(), kConfigReadBytes);
        for (const ConfigPlace& place : in_force.configs) {
            EntryHeader header{};
            std::optional<ByteView> body = read_config(window, place, header);
            if (!body) return damaged_at(log_[i]->path, place.offset, "the membership entry here is damaged");
            into_.configs.push_back({place.index, {body->begin(), body->end()}});
        }
        into_.report.bytes_read += window.bytes_read();
    }
    return {};
}

Result<void> Recovery::finish_rolls() {
    for (size_t i = 0; i + 1 < log_.size(); ++i) {
        if (!log_[i]->finish_seal) continue;
        Segment& segment = found_.segments[i];
        OpenFile file(files_, log_[i]->path, io::OpenMode::read_write);
        if (!file) return io_error(log_[i]->path, "open", file.error());
        std::vector<std::byte> footer = encode_footer(segment.key.id, segment.end, indexes_[i]);
        FooterPlace place{segment.end_offset, footer.size(), checksum(footer, segment.key.salt)};
        io::FileResult done{};
        const bool holed = std::any_of(found_.holes.begin(), found_.holes.end(),
                                       [&](const Hole& hole) { return hole.segment_id == segment.key.id; });
        if (!holed) done = files_.write(file.id(), place.offset, footer);
        // No room, or not all is known of the entries: the file will be scanned.
        if (holed || done.error != 0 || done.bytes != footer.size()) place = {};
        if (done = files_.sync(file.id()); done.error != 0)
            return io_error(log_[i]->path, "sync", done.error);
        std::vector<std::byte> block(kBlockBytes);
        Seal seal = make_seal(segment, place, log_[i + 1]->id, log_[i + 1]->header.base.index + 1);
        std::memcpy(block.data(), &seal, sizeof seal);
        done = files_.write(file.id(), kSealAt, block);
        if (done.error == 0) done = files_.sync(file.id());
        if (done.error != 0) return io_error(log_[i]->path, "seal", done.error);
        segment.footer = place;
        segment.sealed = true;
    }
    return {};
}

Result<void> Recovery::remove_files() {
    // A spare of another size, or not after the active segment, is of no use.
    if (found_.spare_id != 0 && (found_.spare_id < found_.segments.back().key.id ||
                                 found_.spare_bytes != whole_blocks(options_.segment_bytes))) {
        remove_.push_back(segment_path(options_.dir, found_.spare_id));
        found_.spare_id = 0;
    }
    if (remove_.empty()) return {};
    for (const std::string& path : remove_)
        if (int failed = files_.remove(path).error; failed != 0) {
            if (path.ends_with(kRepairSuffix) || path.ends_with(io::kUnfinished))
                found_.notes.push_back(io_error(path, "remove", failed).what);  // it only takes up space
            else
                return io_error(path, "remove", failed);
        }
    if (int failed = files_.sync_dir(options_.dir).error; failed != 0)
        return io_error(options_.dir, "sync", failed);
    return {};
}

Result<void> Recovery::clear(io::FileId file, uint64_t from, uint64_t to) {
    if (to <= from) return {};
    if (int failed = files_.fill_zeros(file, from, to).error; failed != 0)
        return io_error(log_.back()->path, "clear the torn end of", failed);
    if (int failed = files_.sync(file).error; failed != 0) return io_error(log_.back()->path, "sync", failed);
    into_.report.torn_bytes += to - from;
    return {};
}

/// The active segment continues after its last good group. A torn one whose header is good is zeroed; all
/// else that stands there is as good as zeros, since no group of this segment is among it. A hard state that
/// only the torn group had is written again.
Result<void> Recovery::clean_end() {
    Segment& active = found_.segments.back();
    const std::string& path = log_.back()->path;
    OpenFile file(files_, path, io::OpenMode::read_write);
    if (!file) return io_error(path, "open", file.error());
    TRY_VOID(clear(file.id(), active.end_offset, std::min(torn_end_, active.file_bytes)));
    if (!hard_is_torn_) return {};
    ++found_.hard.number;
    GroupHeader group = make_empty_group(active, found_.hard);
    std::vector<std::byte> block(kBlockBytes);
    std::memcpy(block.data(), &group, sizeof group);
    io::FileResult done = files_.write(file.id(), active.end_offset, block);
    if (done.error == 0) done = files_.sync(file.id());
    if (done.error != 0) return io_error(path, "write", done.error);
    active.end_offset += kBlockBytes;
    ++active.last_group;
    found_.last_group_closes = false;
    return {};
}

}  // namespace

Result<RecoveredFiles> recover(io::Files& files, const Options& options, Recovered& into, Repair repair) {
    Result<RecoveredFiles> found = Recovery(files, options, into, repair).run();
    if (found || found.error().code != Errc::damaged) return found;
    // The corruption may be confined to segments that the snapshot has made obsolete.
    const uint64_t first_id = find_first_needed_segment(files, options);
    if (first_id == 0) return found;
    into = Recovered{};
    Result<RecoveredFiles> retried = Recovery(files, options, into, repair, first_id).run();
    if (retried) retried->notes.push_back(found.error().what + "; the snapshot replaces this segment");
    return retried;
}

}  // namespace raftd::wal
