// The write-ahead log, as a start recovers it, as reads find it, and as a scan of the damaged segment does.
#include <algorithm>

#include "base/codec.h"
#include "tests/flips/readers.h"
#include "wal/reader.h"
#include "wal/segment_repair.h"

namespace raftd::flips {
namespace {

std::string text_of(const wal::Hole& hole) {
    return hole.what + " (" + std::to_string(raw(hole.from.index)) + ", " +
           std::to_string(raw(hole.to.index)) + "] to byte " + std::to_string(hole.end_offset) + " behind " +
           std::to_string(hole.group_number) + " " + std::to_string(hole.hard_number) + "\n";
}

/// What a running log takes over from a start, beside what it tells.
void describe(const wal::Recovered& found, const wal::RecoveredFiles& files, std::string& into) {
    for (const std::string& note : files.notes) into += note + "\n";
    for (const std::string& path : files.torn) into += path + " goes\n";
    for (const wal::Hole& hole : files.holes) into += text_of(hole);
    ByteWriter numbers;
    numbers.put(files.hard.number);
    numbers.put(files.last_group_closes);
    numbers.put(files.next_segment_id);
    numbers.put(files.spare_id);
    numbers.put(files.spare_bytes);
    numbers.put(found.report.finished_roll);
    for (const wal::Segment& segment : files.segments) {
        numbers.put(segment.end_offset);
        numbers.put(segment.last_group);
        numbers.put(segment.footer.offset);
        numbers.put(segment.sealed);
    }
    into += as_text(numbers.view());
}

}  // namespace

bool Readers::is_true(const wal::Hole& hole) const {
    const LogPoint *from = truth_.behind(hole.from.index), *to = truth_.behind(hole.to.index);
    return from != nullptr && to != nullptr && *from == hole.from && *to == hole.to &&
           hole.from.index < hole.to.index;
}

/// Why this isn't the log that stood there; empty: it is.
std::string Readers::differs(const wal::Recovered& found, const wal::RecoveredFiles& files) const {
    if (found.hard != truth_.hard)
        return "term " + std::to_string(raw(found.hard.term)) + ", vote " +
               std::to_string(raw(found.hard.vote));
    // The segments that the snapshot replaces are discarded if one of them is corrupt.
    const LogPoint* base = truth_.behind(found.base.index);
    const bool is_shortened = found.base.index > truth_.base.index &&
                              found.base.index <= log_options_.base.index && base != nullptr &&
                              *base == found.base;
    if ((found.base != truth_.base && !is_shortened) || found.last != truth_.last)
        return "the log begins or ends elsewhere";
    for (const wal::Hole& hole : files.holes)
        if (!is_true(hole)) return "a hole with other ends: " + text_of(hole);
    auto holed = [&](Index index) {
        return std::any_of(files.holes.begin(), files.holes.end(), [&](const wal::Hole& hole) {
            return index > hole.from.index && index <= hole.to.index;
        });
    };
    size_t at = 0;
    for (const wal::Recovered::Config& config : truth_.configs) {
        if (is_shortened && config.index <= found.base.index) continue;
        const bool same = at < found.configs.size() && found.configs[at].index == config.index &&
                          found.configs[at].body == config.body;
        if (!same && !holed(config.index)) return "other configurations";
        at += same;
    }
    if (at != found.configs.size()) return "a configuration that never was";
    return files.holes.empty() && !is_shortened && found.runs != truth_.runs ? "other terms" : "";
}

Verdict Readers::look_at_log(const std::string& path) {
    wal::Recovered found;
    auto files = wal::recover(files_, log_options_, found, wal::Repair::no);
    if (!files) {
        const std::string& what = files.error().what;
        if (files.error().code != Errc::damaged || what.find(" at byte ") == std::string::npos)
            return {Verdict::wrong, "not told as damage: " + what};
        return {Verdict::refused, what};
    }
    if (std::string why = differs(found, *files); !why.empty()) return {Verdict::wrong, why};
    Verdict verdict{files->holes.empty() ? Verdict::equal : Verdict::damaged, {}};
    describe(found, *files, verdict.text);
    read_segment(*files, *wal::segment_id_of(path.substr(path.rfind('/') + 1)), verdict);
    return verdict;
}

/// One read of a segment. False: it said damage, or what it gave never was.
bool Readers::read(const wal::Segment& segment, wal::ReadRequest::By by, uint64_t value, Index& next,
                   Verdict& verdict) {
    wal::ReadJob job;
    job.dir = log_options_.dir;
    job.request = {by, value, memory_.size(), segment.logical_end.index};
    job.ranges.push_back(
        {segment.key, segment.base, segment.logical_end.index, segment.end_offset, segment.footer});
    job.into = memory_;
    job.read(files_);
    if (job.code != wal::ReadCode::ok) {
        verdict.text += job.what;
        return false;
    }
    const ByteView wanted = truth_.between(job.first - 1, job.last), got = memory_.view().first(job.bytes);
    const bool same = job.first == next && as_text(wanted) == as_text(got);
    if (!same) verdict = {Verdict::wrong, "other entries behind " + std::to_string(raw(next) - 1)};
    next = job.last + 1;
    return same;
}

/// All of its entries, as a client's or a follower's read gets them; and the last batch by its LSN, for which
/// a reader passes over those before.
void Readers::read_segment(const wal::RecoveredFiles& found, uint64_t id, Verdict& verdict) {
    using By = wal::ReadRequest::By;
    size_t at = 0;
    while (at < found.segments.size() && found.segments[at].key.id != id) ++at;
    if (at == found.segments.size()) return;  // a spare, or it goes
    const wal::Segment& segment = found.segments[at];
    const Index last = segment.logical_end.index;
    Index batch = last;
    while (batch > segment.base.index && truth_.behind(batch)->lsn_next == truth_.behind(batch - 1)->lsn_next)
        batch = batch - 1;
    const uint64_t lsn = raw(segment.logical_end.lsn_next) - 1;
    if (batch > segment.base.index && !read(segment, By::lsn, lsn, batch, verdict) &&
        verdict.kind == Verdict::wrong)
        return;
    for (Index next = segment.base.index + 1; next <= last;) {
        if (read(segment, By::index, raw(next), next, verdict)) continue;
        if (verdict.kind != Verdict::wrong) scan_damage(found, at, next, verdict);
        return;
    }
}

/// What the member does about an entry that can't be read: it must come out as a hole.
void Readers::scan_damage(const wal::RecoveredFiles& found, size_t segment, Index damaged, Verdict& verdict) {
    auto job = std::make_unique<wal::DamageScanJob>();
    job->dir = log_options_.dir;
    job->segment = found.segments[segment];
    if (segment + 1 < found.segments.size())
        job->next = {found.segments[segment + 1].key.id, found.segments[segment + 1].base};
    while (!job->finished) job->run(files_);
    verdict.text += job->failure;
    for (const std::string& note : job->notes) verdict.text += note + "\n";
    bool known = false;
    for (wal::Hole& hole : job->holes) {
        verdict.text += text_of(hole);
        if (!is_true(hole)) {
            verdict = {Verdict::wrong, "a hole with other ends: " + text_of(hole)};
            return;
        }
        known |= damaged > hole.from.index && damaged <= hole.to.index;
    }
    verdict.kind = known ? Verdict::damaged : Verdict::wrong;
}

}  // namespace raftd::flips
