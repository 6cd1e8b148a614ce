// Reads from the running log: selects the live ranges of the segments and passes them to a ReadJob
// (wal/read_job.h).
#include <algorithm>

#include "base/check.h"
#include "wal/read_job.h"
#include "wal/wal.h"

namespace raftd::wal {
namespace {

/// The maximum number of segments that one read covers.
constexpr size_t kRangesMax = 8;
/// The maximum buffer size of one read, unless a single entry is larger.
constexpr uint64_t kReadBytesMax = 16u << 20;
constexpr size_t kTruncationHistoryMax = 16;

bool read_starts_in(const Segment& segment, const ReadRequest& request) {
    if (segment.logical_end.index <= segment.base.index) return false;
    switch (request.by) {
        case ReadRequest::By::index: return segment.contains(Index{request.value});
        case ReadRequest::By::lsn: return raw(segment.logical_end.lsn_next) > request.value;
        case ReadRequest::By::time_ms: return segment.logical_end.timestamp_ms >= LogTime{request.value};
    }
    UNREACHABLE();
}

bool starts_before_base(const LogPoint& base, const ReadRequest& request) {
    switch (request.by) {
        case ReadRequest::By::index: return request.value <= raw(base.index);
        case ReadRequest::By::lsn: return request.value < raw(base.lsn_next);
        case ReadRequest::By::time_ms: return false;
    }
    UNREACHABLE();
}

void copy_result(ReadJob& job, ReadResult& result) {
    if (job.code != ReadCode::ok) {
        result.message = job.message;
        result.first = job.first;
        return;
    }
    result.before = job.before;
    result.after = job.after;
    result.entries = job.buffer.subslice(0, job.bytes);
    result.first = job.first;
    result.last = job.last;
    result.file_bytes = job.file_bytes;
    result.later_runs = std::move(job.later_runs);
}

}  // namespace

/// Returns a job with everything that a worker needs to serve `request`: the segments, the place to start and a buffer.
std::unique_ptr<ReadJob> Wal::make_read_job(const ReadRequest& request) {
    auto job = std::make_unique<ReadJob>();
    job->dir = options_.dir;
    job->request = request;
    // The read must not return entries whose truncation is still pending.
    Index last_on_disk = active().logical_end.index;
    if (truncation_) last_on_disk = std::min(last_on_disk, truncation_->point.index);
    job->request.last_index = std::min(request.last_index, last_on_disk);
    std::erase_if(job->request.later_ranges, [&](const IndexRange& range) { return range.last > last_on_disk; });
    const size_t segments_max = request.is_selective ? 1 : kRangesMax;

    uint64_t bytes = 0;
    if (starts_before_base(base(), request)) {
        job->code = ReadCode::discarded;
    } else {
        // Collect the segments from the one with the first entry on, until they hold enough bytes.
        auto first = std::find_if(segments_.begin(), segments_.end(),
                                  [&](const Segment& segment) { return read_starts_in(segment, request); });
        for (auto it = first; it != segments_.end(); ++it) {
            if (it->logical_end.index <= it->base.index) continue;
            if (bytes >= request.bytes_max || job->ranges.size() == segments_max) break;
            job->ranges.push_back({it->key, it->base, it->logical_end.index, it->end_offset, it->footer});

            // Start at a seek point if one is in memory. Otherwise the job loads the segment's footer.
            uint64_t from = kFirstGroupOffset;
            if (it == first) {
                std::shared_ptr<const SparseIndex> cached = index_cache_.find(it->key.id);
                const SeekPoint* seek_point = nullptr;
                if (!it->is_sealed)
                    seek_point = find_seek_point(active_index_.seek_points, request);
                else if (cached)
                    seek_point = find_seek_point(*cached, request);
                if (seek_point != nullptr) job->seek_point = *seek_point;
                if (seek_point != nullptr) from = seek_point->offset;

                // The seek points of the active segment change during the read, so the job gets a copy.
                if (!request.later_ranges.empty() || !request.later_lsns.empty())
                    job->seek_points =
                        it->is_sealed ? cached : std::make_shared<const SparseIndex>(active_index_.seek_points);
            }
            bytes += it->end_offset - from;
        }
    }

    // Allocate the buffer here, because chunks are accounted for only on the event loop thread.
    if (!job->ranges.empty()) {
        const uint64_t buffer_bytes_max = std::clamp(request.bytes_max, kBlockBytes, kReadBytesMax);
        job->buffer = Chunk::allocate(static_cast<uint32_t>(std::clamp(bytes, kBlockBytes, buffer_bytes_max)));
    }
    return job;
}

std::string Wal::path_of_entry(Index index) const {
    for (const Segment& segment : segments_)
        if (segment.contains(index)) return segment_path(options_.dir, segment.key.id);
    return {};
}

void Wal::read(const ReadRequest& request, uint64_t cookie) {
    read(make_read_job(request), InFlightRead{request, cookie});
}

void Wal::read(std::unique_ptr<ReadJob> job, InFlightRead read) {
    const uint64_t read_id = ++read_count_;
    reads_.emplace(read_id, std::move(read));
    world_.worker.submit(io::WorkQueue::read, std::move(job), [this, read_id](std::unique_ptr<ReadJob> returned_job) {
        on_read_done(std::move(returned_job), read_id);
    });
}

void Wal::invalidate_reads_after(Index last) {
    for (auto& [number, read] : reads_) read.truncated_after = std::min(read.truncated_after, last);
}

void Wal::record_truncation(Index first) {
    // A truncation at the same or a lower index makes the earlier ones irrelevant.
    while (!truncation_history_.empty() && truncation_history_.back().second >= first) truncation_history_.pop_back();
    truncation_history_.emplace_back(++truncation_count_, first);

    // Bound the history by merging its two oldest elements. A caller may then get too low an index, but never too high
    // a one.
    if (truncation_history_.size() <= kTruncationHistoryMax) return;
    truncation_history_[1].second = truncation_history_[0].second;
    truncation_history_.pop_front();
}

std::optional<Index> Wal::truncated_since(uint64_t& seen_count) const {
    std::optional<Index> lowest;
    for (const auto& [sequence, first] : truncation_history_)
        if (sequence > seen_count && (!lowest || first < *lowest)) lowest = first;
    seen_count = truncation_count_;
    return lowest;
}

/// Queues the result of a read job, or runs the job again if it needs a larger buffer.
void Wal::on_read_done(std::unique_ptr<ReadJob> job, uint64_t read_id) {
    auto it = reads_.find(read_id);
    if (it == reads_.end()) return;

    if (job->loaded_seek_points) index_cache_.insert(job->loaded_segment_id, std::move(job->loaded_seek_points));
    InFlightRead read = it->second;
    reads_.erase(it);

    const bool was_truncated = read.truncated_after != Index{UINT64_MAX};
    // The file of a dropped segment may have been recycled, which looks like corruption.
    const bool was_dropped = std::ranges::any_of(
        job->ranges, [this](const EntryRange& range) { return find_segment(range.key.id) == nullptr; });

    // If the first entry did not fit, retry with a larger buffer.
    if (job->bytes_needed != 0 && !was_truncated) {
        job->buffer = Chunk::allocate(job->bytes_needed);
        job->bytes_needed = 0;
        job->code = ReadCode::past_end;
        return this->read(std::move(job), read);
    }

    // A result that a truncation or a dropped segment may have affected is discarded, so that it is not mistaken for
    // current entries or for corruption (H28).
    ReadResult result;
    result.cookie = read.cookie;
    result.code = job->code;
    const bool has_failed = job->code != ReadCode::ok;
    const bool is_obsolete =
        (was_dropped && has_failed) || (was_truncated && (has_failed || job->last > read.truncated_after));
    if (is_obsolete) {
        result.code = ReadCode::discarded;
    } else {
        // A live segment was deleted externally, so a retry would fail too.
        if (job->code == ReadCode::discarded && !job->ranges.empty()) result.code = ReadCode::failed;
        copy_result(*job, result);
    }
    read_results_.push_back(std::move(result));
}

ReadResult Wal::read_blocking(const ReadRequest& request) {
    std::unique_ptr<ReadJob> job = make_read_job(request);
    job->read(world_.files);
    // If the first entry did not fit, retry with a larger buffer.
    if (job->bytes_needed != 0) {
        job->buffer = Chunk::allocate(job->bytes_needed);
        job->bytes_needed = 0;
        job->code = ReadCode::past_end;
        job->read(world_.files);
    }

    ReadResult result;
    result.code = job->code;
    copy_result(*job, result);
    return result;
}

std::optional<ReadResult> Wal::take_read_result() {
    if (read_results_.empty()) return std::nullopt;
    ReadResult result = std::move(read_results_.front());
    read_results_.pop_front();
    return result;
}

}  // namespace raftd::wal
