#include "daemon/state/archive_bounds.h"

#include "daemon/state/command.h"

namespace raftd::daemon {
namespace {

/// The number of early boundaries allowed without a delay, and the delay added by each further boundary.
constexpr uint64_t kEarlyArchivesFree = 32, kEarlyArchiveDelayMs = 100;

}  // namespace

ArchiveBounds::ArchiveBounds(const ArchiveLimits& limits, const LogPoint& base) : limits_(limits) {
    marks_.push_back({base.index + 1, base.lsn_next, base.timestamp_ms, 0, 0});
}

bool ArchiveBounds::add(const EntryHeader& header, ByteView body, const LogPoint& after) {
    open_.bytes += encoded_bytes(header);
    ++open_.entries;
    if (header.kind == EntryKind::batch) open_.record_bytes += encoded_bytes(header);
    const bool requested = is_boundary_request(header, body);
    if (!requested && header.kind != EntryKind::noop) ++open_.changes;
    // Ignore a boundary request if nothing has changed. Cursors and checkpoints count as changes, because a
    // backup should include everything that was committed.
    const bool ends_early = requested && open_.changes != 0;
    if (open_.bytes < limits_.bytes && open_.entries < limits_.entries && !ends_early) return false;
    marks_.push_back({after.index + 1, after.lsn_next, after.timestamp_ms, bytes_total(), record_bytes_total()});
    open_ = {};
    if (marks_.size() > limits_.marks_max) downsample();
    update_next_boundary();
    return true;
}

/// Recomputes the rate limit from the marks alone, so that it survives leader changes. Small archives whose
/// marks were merged by downsample() count as one.
void ArchiveBounds::update_next_boundary() {
    uint64_t early = 0, last_ms = 0;
    for (size_t i = 1; i < marks_.size(); ++i) {
        const ArchiveMark &mark = marks_[i - 1], &next = marks_[i];
        const uint64_t bytes = next.bytes_before - mark.bytes_before, entries = next.first - mark.first;
        if (bytes >= limits_.bytes || entries >= limits_.entries || limits_.can_fill_log(bytes, entries)) continue;
        ++early;
        last_ms = next.timestamp_ms;
    }
    next_boundary_ms_ =
        early < kEarlyArchivesFree ? 0 : last_ms + (early - kEarlyArchivesFree + 1) * kEarlyArchiveDelayMs;
}

/// Drops every other mark except the first and the last. This makes trimming less precise.
void ArchiveBounds::downsample() {
    std::deque<ArchiveMark> kept;
    for (size_t i = 0; i < marks_.size(); ++i)
        if (i % 2 == 0 || i + 1 == marks_.size()) kept.push_back(marks_[i]);
    marks_ = std::move(kept);
}

void ArchiveBounds::drop_below(Index first) {
    const size_t before = marks_.size();
    while (marks_.size() > 1 && marks_[1].first <= first) marks_.pop_front();
    if (marks_.size() != before) update_next_boundary();
}

uint64_t ArchiveBounds::memory_bytes() const { return marks_.size() * sizeof(ArchiveMark); }

uint64_t ArchiveBounds::memory_bytes_max(const ArchiveLimits& limits) {
    return (limits.marks_max + 2) * sizeof(ArchiveMark);
}

void ArchiveBounds::encode_into(snapshot::StoreBatch& content) const {
    for (const ArchiveMark& mark : marks_)
        content.keys[snapshot::state_key(snapshot::kArchiveMarkKeys, raw(mark.first))] = snapshot::encode_archive_mark(
            {raw(mark.lsn_first), mark.timestamp_ms, mark.bytes_before, mark.record_bytes_before});
}

std::optional<ArchiveBounds> ArchiveBounds::load(const ArchiveLimits& limits,
                                                 const std::map<Index, snapshot::ArchiveMarkRecord>& marks,
                                                 const OpenArchive& open, const LogPoint& applied) {
    if (marks.empty() || marks.size() > limits.marks_max) return std::nullopt;
    ArchiveBounds bounds(limits);
    for (const auto& [first, record] : marks)
        bounds.marks_.push_back(
            {first, Lsn{record.lsn_first}, record.timestamp_ms, record.bytes_before, record.record_bytes_before});
    bounds.open_ = open;
    if (!bounds.is_consistent(applied)) return std::nullopt;
    bounds.update_next_boundary();
    return bounds;
}

bool ArchiveBounds::is_consistent(const LogPoint& applied) const {
    for (size_t i = 1; i < marks_.size(); ++i) {
        const ArchiveMark &before = marks_[i - 1], &mark = marks_[i];
        if (mark.lsn_first < before.lsn_first || mark.timestamp_ms < before.timestamp_ms ||
            mark.bytes_before < before.bytes_before || mark.record_bytes_before < before.record_bytes_before)
            return false;
    }
    const ArchiveMark& last = marks_.back();
    return raw(last.first) != 0 && last.lsn_first <= applied.lsn_next && last.timestamp_ms <= applied.timestamp_ms &&
           last.first <= applied.index + 1 && open_.entries == applied.index + 1 - last.first &&
           open_.entries < limits_.entries && open_.bytes < limits_.bytes &&
           open_.bytes / kEntryHeaderBytes >= open_.entries && open_.changes <= open_.entries &&
           open_.record_bytes <= open_.bytes;
}

}  // namespace raftd::daemon
