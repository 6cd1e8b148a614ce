// The checks for the write-ahead log: recovery, reads, and the scan of a corrupt segment.
#include <algorithm>

#include "base/codec.h"
#include "tests/simulated/bit_flips/readers.h"
#include "wal/read_job.h"
#include "wal/segment_repair.h"

namespace raftd::flips {
namespace {

std::string text_of(const wal::Hole& hole) {
    return hole.message + " (" + std::to_string(raw(hole.from.index)) + ", " + std::to_string(raw(hole.to.index)) +
           "] to byte " + std::to_string(hole.end_offset) + " group " + std::to_string(hole.group_number) + " " +
           std::to_string(hole.hard_number) + "\n";
}

/// Appends the recovery warnings and the internal state that the running log inherits to `out`.
void describe(const wal::RecoveryResult& recovered, const wal::RecoveredFiles& files, std::string& out) {
    for (const std::string& note : files.warnings) out += note + "\n";
    for (const std::string& path : files.leftover_paths) out += path + " is removed\n";
    for (const wal::Hole& hole : files.holes) out += text_of(hole);
    ByteWriter numbers;
    numbers.put(files.hard.number);
    numbers.put(files.has_closing_marker);
    numbers.put(files.next_segment_id);
    numbers.put(files.spare_id);
    numbers.put(files.spare_bytes);
    numbers.put(recovered.stats.finished_roll);
    for (const wal::Segment& segment : files.segments) {
        numbers.put(segment.end_offset);
        numbers.put(segment.last_group);
        numbers.put(segment.footer.offset);
        numbers.put(segment.is_sealed);
    }
    out += as_text(numbers.view());
}

}  // namespace

bool Readers::matches_baseline(const wal::Hole& hole) const {
    const LogPoint *from = baseline_.point_at(hole.from.index), *to = baseline_.point_at(hole.to.index);
    return from != nullptr && to != nullptr && *from == hole.from && *to == hole.to && hole.from.index < hole.to.index;
}

/// Describes how the recovered log differs from the baseline. Returns an empty string if they match.
std::string Readers::find_difference(const wal::RecoveryResult& recovered, const wal::RecoveredFiles& files) const {
    if (recovered.hard_state != baseline_.hard)
        return "term " + std::to_string(raw(recovered.hard_state.term)) + ", vote " +
               std::to_string(raw(recovered.hard_state.vote));
    // The segments that the snapshot replaces are discarded if one of them is corrupt.
    const LogPoint* base = baseline_.point_at(recovered.base.index);
    const bool is_shortened = recovered.base.index > baseline_.base.index &&
                              recovered.base.index <= log_options_.base.index && base != nullptr &&
                              *base == recovered.base;
    if ((recovered.base != baseline_.base && !is_shortened) || recovered.last != baseline_.last)
        return "wrong log base or end";
    for (const wal::Hole& hole : files.holes)
        if (!matches_baseline(hole)) return "wrong hole boundaries: " + text_of(hole);
    auto is_in_hole = [&](Index index) {
        return std::any_of(files.holes.begin(), files.holes.end(),
                           [&](const wal::Hole& hole) { return index > hole.from.index && index <= hole.to.index; });
    };
    size_t at = 0;
    for (const wal::RecoveryResult::Config& config : baseline_.configs) {
        if (is_shortened && config.index <= recovered.base.index) continue;
        const bool same = at < recovered.configs.size() && recovered.configs[at].index == config.index &&
                          recovered.configs[at].body == config.body;
        if (!same && !is_in_hole(config.index)) return "wrong configurations";
        at += same;
    }
    if (at != recovered.configs.size()) return "unexpected configuration";
    return files.holes.empty() && !is_shortened && recovered.term_runs != baseline_.runs ? "wrong terms" : "";
}

Verdict Readers::check_log(const std::string& path) {
    wal::RecoveryResult recovered;
    auto files = wal::recover(files_, log_options_, recovered, wal::RecoveryMode::read_only);
    if (!files) {
        const std::string& message = files.error().message;
        if (files.error().code != Errc::damaged || message.find(" at byte ") == std::string::npos)
            return {Verdict::undetected, "not reported as corruption: " + message};
        return {Verdict::refused, message};
    }
    if (std::string difference = find_difference(recovered, *files); !difference.empty())
        return {Verdict::undetected, difference};
    Verdict verdict{files->holes.empty() ? Verdict::intact : Verdict::corrupt, {}};
    describe(recovered, *files, verdict.text);
    read_segment(*files, *wal::parse_segment_name(path.substr(path.rfind('/') + 1)), verdict);
    return verdict;
}

/// Performs one read and advances `next`. Returns false if the read fails or returns wrong entries.
bool Readers::read(const wal::Segment& segment, wal::ReadRequest::By by, uint64_t value, Index& next,
                   Verdict& verdict) {
    wal::ReadJob job;
    job.dir = log_options_.dir;
    job.request = {by, value, read_buffer_.size(), segment.logical_end.index};
    job.ranges.push_back({segment.key, segment.base, segment.logical_end.index, segment.end_offset, segment.footer});
    job.buffer = read_buffer_;
    job.read(files_);
    if (job.code != wal::ReadCode::ok) {
        verdict.text += job.message;
        return false;
    }
    const ByteView expected = baseline_.entries_between(job.first - 1, job.last),
                   actual = read_buffer_.view().first(job.bytes);
    const bool same = job.first == next && as_text(expected) == as_text(actual);
    if (!same) verdict = {Verdict::undetected, "wrong entries after " + std::to_string(raw(next) - 1)};
    next = job.last + 1;
    return same;
}

/// Reads the segment's last batch by LSN, which skips the earlier entries, and then all entries by index.
void Readers::read_segment(const wal::RecoveredFiles& files, uint64_t id, Verdict& verdict) {
    using By = wal::ReadRequest::By;
    size_t at = 0;
    while (at < files.segments.size() && files.segments[at].key.id != id) ++at;
    if (at == files.segments.size()) return;  // a spare or an obsolete file
    const wal::Segment& segment = files.segments[at];
    const Index last = segment.logical_end.index;
    Index batch = last;
    while (batch > segment.base.index && baseline_.point_at(batch)->lsn_next == baseline_.point_at(batch - 1)->lsn_next)
        batch = batch - 1;
    const uint64_t lsn = raw(segment.logical_end.lsn_next) - 1;
    if (batch > segment.base.index && !read(segment, By::lsn, lsn, batch, verdict) &&
        verdict.kind == Verdict::undetected)
        return;
    for (Index next = segment.base.index + 1; next <= last;) {
        if (read(segment, By::index, raw(next), next, verdict)) continue;
        if (verdict.kind != Verdict::undetected) scan_for_holes(files, at, next, verdict);
        return;
    }
}

/// Scans the segment as a member does after a failed read. A hole must cover `corrupt_index`.
void Readers::scan_for_holes(const wal::RecoveredFiles& files, size_t segment, Index corrupt_index, Verdict& verdict) {
    auto job = std::make_unique<wal::CorruptionScanJob>();
    job->dir = log_options_.dir;
    job->segment = files.segments[segment];
    if (segment + 1 < files.segments.size())
        job->successor = {files.segments[segment + 1].key.id, files.segments[segment + 1].base};
    while (!job->is_finished) job->run(files_);
    verdict.text += job->error_message;
    for (const std::string& note : job->warnings) verdict.text += note + "\n";
    bool is_covered = false;
    for (wal::Hole& hole : job->holes) {
        verdict.text += text_of(hole);
        if (!matches_baseline(hole)) {
            verdict = {Verdict::undetected, "wrong hole boundaries: " + text_of(hole)};
            return;
        }
        is_covered |= corrupt_index > hole.from.index && corrupt_index <= hole.to.index;
    }
    verdict.kind = is_covered ? Verdict::corrupt : Verdict::undetected;
}

}  // namespace raftd::flips
