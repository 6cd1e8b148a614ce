#include "state/archive_bounds.h"

#include <algorithm>

#include "base/atomic_append.h"
#include "base/check.h"
#include "proto/control.pb.h"
#include "state/command.h"
#include "state/state_format.h"

namespace raftd::state {
namespace {

/// The number of early boundaries allowed without a delay, and the delay added by each further boundary.
constexpr uint64_t kEarlyArchivesFree = 32, kEarlyArchiveDelayMs = 100;

bool requests_boundary(const pb::Request& request) {
    // The records before a jump of the clocks could otherwise expire only together with later ones.
    if (request.note_clock().has_open()) return true;
    // Stored logs have a boundary at each raise. The manifest that follows also stops an outdated program at its start.
    if (request.has_raise_feature()) return true;
    return request.has_take_snapshot() || request.keep().has_clean() || request.keep().has_end_purge();
}

}  // namespace

ArchiveBounds::ArchiveBounds(const ArchiveLimits& limits, const LogPoint& base) : limits_(limits) {
    marks_.push_back({base.index + 1, base.lsn_next, base.timestamp_ms, 0, 0});
}

bool ArchiveBounds::add(const EntryHeader& header, ByteView body, const LogPoint& after) {
    open_.bytes += encoded_bytes(header);
    ++open_.entries;
    if (header.kind == EntryKind::batch) open_.record_bytes += encoded_bytes(header);

    // Find out whether the entry asks for an archive boundary, and whether it changes anything that is worth saving.
    bool requested = false, is_forced = false, is_change = header.kind != EntryKind::noop;
    if (header.kind == EntryKind::command) {
        const pb::Command command = decode_command(body);
        const pb::Request& request = command.request();
        requested = requests_boundary(request);
        is_forced = command.is_forced();
        is_change = !request.has_take_snapshot() && !request.has_note_clock();
    }
    if (is_change) ++open_.changes;

    // Ignore a boundary request if nothing has changed. Cursors and checkpoints count as changes, because a
    // backup should include everything that was committed.
    const bool ends_early = requested && (open_.changes != 0 || is_forced);
    if (open_.bytes < limits_.bytes && open_.entries < limits_.entries && !ends_early) return false;

    // A snapshot must contain all of an atomic append or nothing, so the boundary waits for its last batch (H31).
    is_boundary_postponed_ = batches_after(header) != 0;
    if (is_boundary_postponed_) return false;

    marks_.push_back({.first = after.index + 1,
                      .lsn_first = after.lsn_next,
                      .timestamp_ms = after.timestamp_ms,
                      .bytes_before = bytes_total(),
                      .record_bytes_before = record_bytes_total(),
                      .own_age_bytes_before = own_age_bytes_total(),
                      .number = marks_.back().number + 1});
    open_ = {};
    count_early(marks_[marks_.size() - 2], marks_.back());
    return true;
}

/// Returns the number of early archives between two adjacent marks.
uint64_t ArchiveBounds::early_between(const ArchiveMark& mark, const ArchiveMark& next) const {
    if (mark.merged_early != 0) return mark.merged_early;
    const uint64_t bytes = next.bytes_before - mark.bytes_before, entries = next.first - mark.first;
    return bytes < limits_.bytes && entries < limits_.entries && !limits_.can_fill_log(bytes, entries) ? 1 : 0;
}

void ArchiveBounds::count_early(const ArchiveMark& mark, const ArchiveMark& next) {
    if (mark.first < early_from_) return;
    const uint64_t count = early_between(mark, next);
    early_count_ += count;
    // The end of a merged archive is unknown. Assume the earliest time, so that no request is delayed wrongly.
    if (count != 0) last_early_ms_ = mark.merged_early != 0 ? mark.timestamp_ms : next.timestamp_ms;
}

void ArchiveBounds::recount_early() {
    early_count_ = 0;
    for (size_t i = 1; i < marks_.size(); ++i) count_early(marks_[i - 1], marks_[i]);
}

LogTime ArchiveBounds::next_boundary_ms() const {
    const uint64_t early = std::min(early_count_, limits_.marks_max);
    return early < kEarlyArchivesFree ? LogTime{}
                                      : last_early_ms_ + (early - kEarlyArchivesFree + 1) * kEarlyArchiveDelayMs;
}

void ArchiveBounds::drop_below(Index first) {
    for (; marks_.size() > 1 && marks_[1].first <= first; marks_.pop_front())
        if (marks_[0].first >= early_from_) early_count_ -= early_between(marks_[0], marks_[1]);
}

void ArchiveBounds::ignore_early_before(Index first) {
    early_from_ = first;
    recount_early();
}

const ArchiveMark& ArchiveBounds::find_mark(Index index) const {
    const auto after = std::ranges::upper_bound(marks_, index, {}, &ArchiveMark::first);
    return after == marks_.begin() ? *after : *std::prev(after);
}

// A mark stays only if its neighbors are more than one part of the log apart, in bytes or in time. The distances
// between neighbors cover the log twice, so fewer than two marks per part stay, plus five special marks. That frees at
// least marks_max / 128 marks, which makes this pass rare.
void ArchiveBounds::merge_close_marks(Lsn first_lsn) {
    if (marks_.size() <= limits_.marks_max) return;
    const uint64_t byte_parts = std::max<uint64_t>((limits_.marks_max - limits_.marks_max / 64 - 3) / 2, 1);
    const uint64_t time_parts = limits_.marks_max / 256;
    const uint64_t bytes_max = (marks_.back().bytes_before - marks_.front().bytes_before) / byte_parts;
    // The mark of the genesis has no timestamp.
    const uint64_t total_ms = marks_.back().timestamp_ms - marks_[1].timestamp_ms;
    const uint64_t ms_max = time_parts == 0 ? UINT64_MAX : total_ms / time_parts;

    // Keep a mark if merging it would make the preceding mark cover too many bytes or too much time.
    auto kept = marks_.begin();
    // The last two marks always stay, because they delimit the archive that has just ended.
    const auto newest = marks_.end() - 2;
    for (auto mark = kept + 1; mark != newest; ++mark) {
        const ArchiveMark& next = *(mark + 1);
        const bool starts_log = mark->lsn_first <= first_lsn && first_lsn < next.lsn_first;
        if (starts_log || next.bytes_before - kept->bytes_before > bytes_max ||
            next.timestamp_ms - kept->timestamp_ms > ms_max)
            *++kept = *mark;
        else
            kept->merged_early = early_between(*kept, *mark) + early_between(*mark, next);
    }

    marks_.erase(kept + 1, newest);
    recount_early();
}

bool ArchiveBounds::cut_off(const LogPoint& at, uint64_t later_bytes, uint64_t archive_count) {
    if (bytes_total() < later_bytes) return false;

    // Replace the marks after the point with one that starts an empty archive there.
    ArchiveMark end{at.index + 1, at.lsn_next, at.timestamp_ms, bytes_total() - later_bytes};
    while (!marks_.empty() && marks_.back().first > at.index) marks_.pop_back();

    // The number of record bytes in the last archive is unknown. Assume zero, so that a size-based retention policy
    // never keeps less than its limit.
    if (!marks_.empty()) {
        end.record_bytes_before = marks_.back().record_bytes_before;
        end.own_age_bytes_before = marks_.back().own_age_bytes_before;
    }

    end.number = archive_count;
    marks_.push_back(end);
    open_ = {};
    recount_early();
    return is_consistent(at);
}

bool ArchiveBounds::check_invariants() const {
    CHECK(!marks_.empty());
    CHECK_IMPLIES(!is_boundary_postponed_, open_.entries < limits_.entries && open_.bytes < limits_.bytes);
    CHECK(open_.changes <= open_.entries && open_.record_bytes <= open_.bytes);
    CHECK_LE(open_.own_age_bytes, open_.record_bytes);
    return true;
}

uint64_t ArchiveBounds::memory_bytes() const { return marks_.size() * sizeof(ArchiveMark); }

uint64_t ArchiveBounds::memory_bytes_max(const ArchiveLimits& limits) {
    return (limits.marks_max + 2) * sizeof(ArchiveMark);
}

void ArchiveBounds::encode_into(StoreBatch& content) const {
    const auto next = content.keys.lower_bound(state_key(kArchiveMarkKeys, 0));
    for (const ArchiveMark& mark : marks_)
        content.keys.emplace_hint(
            next, state_key(kArchiveMarkKeys, raw(mark.first)),
            encode_archive_mark({raw(mark.lsn_first), raw(mark.timestamp_ms), mark.bytes_before,
                                 mark.record_bytes_before, mark.merged_early, mark.own_age_bytes_before, mark.number}));
}

std::optional<ArchiveBounds> ArchiveBounds::load(const ArchiveLimits& limits,
                                                 const std::map<Index, ArchiveMarkRecord>& marks,
                                                 const OpenArchive& open, const LogPoint& applied) {
    if (marks.empty() || marks.size() > limits.marks_max) return std::nullopt;

    ArchiveBounds bounds(limits);
    for (const auto& [first, record] : marks)
        bounds.marks_.push_back({first, Lsn{record.lsn_first}, LogTime{record.timestamp_ms}, record.bytes_before,
                                 record.record_bytes_before, record.merged_early, record.own_age_bytes_before,
                                 record.number});
    bounds.open_ = open;

    if (!bounds.is_consistent(applied)) return std::nullopt;
    bounds.recount_early();
    return bounds;
}

bool ArchiveBounds::is_consistent(const LogPoint& applied) const {
    // The positions and the totals can only grow from one mark to the next.
    for (size_t i = 1; i < marks_.size(); ++i) {
        const ArchiveMark &before = marks_[i - 1], &mark = marks_[i];
        if (mark.lsn_first < before.lsn_first || mark.timestamp_ms < before.timestamp_ms) return false;
        if (mark.bytes_before < before.bytes_before || mark.record_bytes_before < before.record_bytes_before)
            return false;
        if (mark.own_age_bytes_before < before.own_age_bytes_before || mark.number <= before.number) return false;
    }

    if (open_.own_age_bytes > open_.record_bytes) return false;
    const ArchiveMark& last = marks_.back();
    return raw(last.first) != 0 && last.lsn_first <= applied.lsn_next && last.timestamp_ms <= applied.timestamp_ms &&
           last.first <= applied.index + 1 && open_.entries == applied.index + 1 - last.first &&
           open_.entries < limits_.entries && open_.bytes < limits_.bytes &&
           open_.bytes / kEntryHeaderBytes >= open_.entries && open_.changes <= open_.entries &&
           open_.record_bytes <= open_.bytes;
}

}  // namespace raftd::state
