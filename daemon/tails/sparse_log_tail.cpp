#include "daemon/tails/sparse_log_tail.h"

#include <algorithm>

namespace raftd::daemon {

using proto::TailCode;
using proto::TailFrom;

SparseLogTail::SparseLogTail(TailContext& shared, const TailRequest& request, bool wants_names)
    : FilteredTail(shared, request),
      from_(request.open.from),
      from_value_(request.open.value),
      stop_(Lsn{std::min(request.open.to_lsn, UINT64_MAX - 1) + 1}),
      wants_names_(wants_names) {}

void SparseLogTail::seek(uint64_t&) {
    const Lsn log_end = state_.point().lsn_next;
    if (log_end < stop_) return end(TailCode::lagging);  // the client has the LSN from another member

    next_lsn_ = Lsn{from_ == TailFrom::lsn ? from_value_ : 1};
    if (from_ == TailFrom::last_n) next_lsn_ = log_end - std::min(from_value_, raw(log_end) - 1);
    if (from_ == TailFrom::time_ms) time_ms_ = from_value_;

    frame_start_ = next_lsn_;
    report_at_ = context_.now + kProgressInterval;

    // A start in the complete part of the log may be in memory, which saves a search of the files.
    const bool is_in_complete_log = time_ms_ == 0 && next_lsn_ >= shared_.gapless_lsn() && !is_finished();
    const std::optional<Index> index = is_in_complete_log ? shared_.replica.buffer().index_of(next_lsn_) : std::nullopt;
    is_located_ = index.has_value();
    start_streaming(index.value_or(Index{1}));
}

bool SparseLogTail::serve(uint64_t& budget) {
    while (is_streaming() && can_send()) {
        if (budget == 0) return true;
        if (!revalidate()) return false;
        skip_omitted_entries();

        // A long stretch without live records would look like a stalled stream, so the tail also sends frames without
        // batches.
        const bool has_progress = frame_start_ != next_lsn_;
        if (is_finished()) {
            if (has_progress || !is_announced_) send({});
            end_at(TailCode::end, state_.point().lsn_next - 1);
        } else if (has_progress && context_.now >= report_at_) {
            send({});
        } else if (next_ > found_.upto) {
            select_all_entries();
        } else {
            read_ranges(budget);
        }
    }
    return false;
}

/// Applies the trim point. A start other than an LSN moves with that point until the client has learned the start.
bool SparseLogTail::revalidate() {
    const Lsn first = shared_.trim_point();
    if (!is_announced_ && from_ != TailFrom::lsn) {
        frame_start_ = std::max(frame_start_, first);
        next_lsn_ = std::max(next_lsn_, first);
    }

    if (shared_.is_lagging_at(next_lsn_))
        end(TailCode::lagging);
    else if (next_lsn_ < std::min(first, stop_))
        end_at(TailCode::trimmed, first);
    return !is_done_;
}

/// Moves past the files that end before the start, and past the entries between the files.
void SparseLogTail::skip_omitted_entries() {
    const std::vector<snapshot::ArchiveInfo>& kept = shared_.reader.kept_files();
    const auto late_enough = std::ranges::partition_point(
        kept, [&](const snapshot::ArchiveInfo& file) { return file.end.timestamp_ms < LogTime{time_ms_}; });
    if (late_enough != kept.begin()) advance(std::prev(late_enough)->end);

    next_ = shared_.topic_index.skip_files(next_, next_lsn_);
    const snapshot::ArchiveInfo* file = snapshot::find_archive(kept, next_);
    advance(file != nullptr ? file->before : shared_.reader.base());
    if (next_ > state_.applied()) advance(state_.point());
}

/// Records that the tail has handled all entries up to `point`.
void SparseLogTail::advance(const LogPoint& point) {
    if (point.timestamp_ms >= LogTime{time_ms_}) time_ms_ = 0;
    next_lsn_ = std::max(next_lsn_, std::min(point.lsn_next, stop_));
    // The records before the start time are not requested, so the client must not see them as a gap.
    if (time_ms_ != 0) frame_start_ = next_lsn_;
}

/// Reads by index, except that the first read looks up the requested time or LSN.
void SparseLogTail::read_range_from_files(Index last) {
    using By = wal::ReadRequest::By;
    if (is_located_) return FilteredTail::read_range_from_files(last);
    is_located_ = true;
    if (time_ms_ != 0) return read_any_files({By::time_ms, time_ms_, UINT64_MAX, last}, next_);
    read_any_files({By::lsn, raw(next_lsn_), UINT64_MAX, last}, next_);
}

bool SparseLogTail::filter(const LogPoint& before, const std::vector<Slice>& entries, Frame& frame) {
    uint64_t previous_chain = before.chain;
    advance(before);
    for (const Slice& slice : entries)
        for (EntryCursor cursor(slice.view()); const EntryHeader* header = cursor.next();) {
            add_batch(*header, previous_chain, cursor.entry(), frame);
            advance(point_after(*header));
            previous_chain = header->chain;
            next_ = Index{header->index} + 1;
            if (is_finished() || frame.bytes >= frame.bytes_max) return false;
        }
    return true;
}

/// Adds the entry to `frame` if it has a live record that is requested.
void SparseLogTail::add_batch(const EntryHeader& header, uint64_t previous_chain, ByteView entry, Frame& frame) const {
    if (header.kind != EntryKind::batch || header.timestamp_ms < time_ms_) return;
    const Lsn first{header.lsn_first};
    const Lsn live = std::max(next_lsn_, first + count_dead(header));
    if (live >= std::min(first + header.record_count, stop_)) return;

    frame.descriptions.put(proto::PatternBatch{visible_chain(previous_chain), static_cast<uint32_t>(live - first)});
    frame.topics.push_back(header.topic);
    frame.batches.push_back(entry);
    frame.bytes += entry.size();
}

/// Returns how many of the first records of `batch` are dead. Disregards the trim point, which the tail has passed.
uint32_t SparseLogTail::count_dead(const EntryHeader& batch) const {
    if (batch.topic == kNoTopic) return 0;
    const std::optional<state::NamedTopic> topic = state_.topics().describe(batch.topic);
    return topic ? state::floor_of(*topic, shared_.trim_point()).count_dead(batch) : batch.record_count;
}

void SparseLogTail::send(const Frame& frame) {
    ByteWriter names;
    if (wants_names_) put_topic_names(frame.topics, names);
    const uint64_t size = sizeof(proto::SparseData) + frame.descriptions.view().size() + names.view().size();

    ByteWriter fixed;
    fixed.put(proto::SparseData{static_cast<uint32_t>(size), static_cast<uint32_t>(frame.batches.size()), frame_start_,
                                next_lsn_, state_.point().lsn_next - 1, shared_.trim_point()});
    fixed.put_bytes(frame.descriptions.view());
    fixed.put_bytes(names.view());
    send_batches(fixed.view(), frame);
    on_sent(size + frame.bytes, false);

    frame_start_ = next_lsn_;
    report_at_ = context_.now + kProgressInterval;
}

bool SparseLogTail::check_invariants() const {
    CHECK_LE(frame_start_, next_lsn_);
    CHECK_IMPLIES(is_announced_ && time_ms_ != 0, is_finished());
    return FilteredTail::check_invariants();
}

}  // namespace raftd::daemon
