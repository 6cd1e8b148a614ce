#include "daemon/log/log_reader.h"

#include <algorithm>

#include "base/atomic_append.h"
#include "base/check.h"
#include "snapshot/archive_reader.h"

namespace raftd::daemon {
namespace {

using By = wal::ReadRequest::By;

constexpr size_t kCorruptEntriesMax = 64;
/// Bounds on the buffer size for one archive read. A single large entry may exceed the maximum.
constexpr uint64_t kArchiveBufferMin = 64u << 10, kArchiveBufferMax = 16u << 20;

/// Returns true if the entry that `request` seeks is at or before `point`.
bool is_below(const wal::ReadRequest& request, const LogPoint& point) {
    switch (request.by) {
        case By::index: return request.value <= raw(point.index);
        case By::lsn: return request.value < raw(point.lsn_next);
        case By::time_ms: return LogTime{request.value} <= point.timestamp_ms && point.index != Index{};
    }
    return false;
}

wal::ReadCode read_code_of(const Error& err) {
    switch (err.code) {
        case Errc::not_found: return wal::ReadCode::discarded;  // deleted after the read was issued
        case Errc::damaged: return wal::ReadCode::corrupt;
        default: return wal::ReadCode::failed;
    }
}

enum class End : uint8_t { first, last };

/// Removes the entries after the first or the last end of an append from `result`. Returns false, and changes nothing,
/// if no append ends within the entries.
bool cut_after(End end, wal::ReadResult& result) {
    uint64_t bytes = 0;
    EntryCursor cursor(result.entries.view());
    while (const EntryHeader* header = cursor.next()) {
        if (batches_after(*header) != 0) continue;
        bytes = cursor.offset();
        result.after = point_after(*header);
        if (end == End::first) break;
    }
    if (bytes == 0) return false;

    result.entries = result.entries.subslice(0, static_cast<uint32_t>(bytes));
    result.last = result.after.index;
    return true;
}

/// Puts the entries of `earlier`, which `result` continues, in front of those of `result`.
void prepend(const wal::ReadResult& earlier, wal::ReadResult& result) {
    const Slice joined = Chunk::allocate(earlier.entries.size() + result.entries.size());
    std::memcpy(joined.data(), earlier.entries.data(), earlier.entries.size());
    std::memcpy(joined.data() + earlier.entries.size(), result.entries.data(), result.entries.size());

    result.entries = joined;
    result.before = earlier.before;
    result.first = earlier.first;
}

}  // namespace

/// A background job for io::WorkQueue::read that performs one read from an archive.
struct LogReader::ArchiveJob {
    std::string dir;
    snapshot::ArchiveInfo archive;
    snapshot::ArchiveReadRequest seek;
    std::vector<IndexRange> later_ranges;
    std::vector<Lsn> later_lsns;
    std::shared_ptr<snapshot::ArchiveCache> cache;  // null unless the read is shared
    Slice buffer;
    raftd::Result<snapshot::ArchiveReadResult> result{snapshot::ArchiveReadResult{}};
    std::vector<RunStart> later_runs;

    void run(io::Files& files) noexcept { result = read(files); }
    raftd::Result<snapshot::ArchiveReadResult> read(io::Files& files) {
        TRY(reader, snapshot::ArchiveReader::open(files, dir, archive, cache.get()));
        TRY(entries, reader.read(seek, buffer.writable()));
        if (entries.bytes != 0) add_later_ranges(reader, entries);
        return entries;
    }

    /// Extends `entries` by the later ranges, as far as the limits allow. A failure only ends this read, because the
    /// entries so far are valid. The read that starts at the failed range reports it.
    void add_later_ranges(snapshot::ArchiveReader& reader, snapshot::ArchiveReadResult& entries) {
        const uint64_t bytes_max = std::min<uint64_t>(seek.bytes_max, buffer.size());
        uint64_t examined_bytes = 0;
        while (select_next_run(entries)) {
            examined_bytes += reader.frames()[reader.frame_of(entries.last)].content_bytes;
            if (entries.bytes >= bytes_max || examined_bytes >= kSelectiveBytesMax) return;
            if (later_runs.size() + 1 >= kSelectiveSeeksMax) return;

            seek.bytes_max = bytes_max - entries.bytes;
            const auto run = reader.read(seek, buffer.writable().subspan(entries.bytes, seek.bytes_max));
            if (!run || run->bytes == 0) return;

            later_runs.push_back({run->before, entries.bytes});
            entries.bytes += run->bytes;
            entries.last = run->last;
            entries.after = run->after;
        }
    }

    /// Sets `seek` to the later LSN or range that follows `entries`. Returns false if `entries` end before the previous
    /// one does, or if this file has no further one.
    bool select_next_run(const snapshot::ArchiveReadResult& entries) {
        const bool has_passed_lsn = seek.last_lsn != 0 && raw(entries.after.lsn_next) > seek.last_lsn;
        if (const auto lsn = std::ranges::lower_bound(later_lsns, entries.after.lsn_next); lsn != later_lsns.end()) {
            seek.value = seek.last_lsn = raw(*lsn);
            return has_passed_lsn && *lsn < archive.end.lsn_next;
        }

        if (later_runs.size() >= later_ranges.size()) return false;
        const IndexRange range = later_ranges[later_runs.size()];
        if (entries.last != seek.last_index || has_passed_lsn || range.first > archive.last()) return false;
        seek = {snapshot::ArchiveReadRequest::By::index, raw(range.first), range.last, 0, seek.last_lsn};
        return true;
    }
};

LogReader::LogReader(Context& context, Replica& replica, wal::Wal& wal)
    : context_(context), replica_(replica), wal_(wal) {}

std::optional<Index> LogReader::read_from_memory(Index first, Index upto, uint64_t bytes_max,
                                                 std::vector<Slice>& out) const {
    const LogBuffer& buffer = replica_.buffer();
    if (!buffer.contains(first)) return std::nullopt;
    Index last = buffer.last_within(first, std::min(upto, buffer.last()), bytes_max);
    buffer.slices(first, last, out);
    return last;
}

LogPoint LogReader::base() const { return archives().empty() ? wal_.base() : archives().front().before; }

void LogReader::set_files(SharedManifest manifest) {
    files_ = std::move(manifest);
    // Erased records must not stay in memory. The worker may be using the old cache, which ends with its last job.
    cache_ = std::make_shared<snapshot::ArchiveCache>();
}

/// Returns the archive to read from, or nullptr if the segments have the entry or no archive has it.
const snapshot::ArchiveInfo* LogReader::choose_archive(const wal::ReadRequest& request) const {
    if (!context_.options.prefer_archives && !is_below(request, wal_.base())) return nullptr;
    return archive_containing(request);
}

const snapshot::ArchiveInfo* LogReader::archive_containing(const wal::ReadRequest& request) const {
    if (archives().empty()) return nullptr;
    if (request.by != By::time_ms && is_below(request, archives().front().before)) return nullptr;
    auto found = std::partition_point(archives().begin(), archives().end(),
                                      [&](const auto& archive) { return !is_below(request, archive.end); });
    return found == archives().end() ? nullptr : &*found;
}

void LogReader::read_from_files(const wal::ReadRequest& request, ReadFrom from, Callback callback, Sharing sharing) {
    ++context_.counters.log_reads;
    const snapshot::ArchiveInfo* archive = from != ReadFrom::segments ? choose_archive(request) : nullptr;
    PendingRead pending{request, from, std::move(callback), sharing};
    if (from == ReadFrom::any_file && !archives().empty() && is_below(request, base()))
        return read_before_base(std::move(pending));
    if (archive != nullptr) return read_archive(*archive, std::move(pending), 0);

    if (in_flight_.empty()) last_progress_at_ = context_.now;
    in_flight_.emplace(++last_cookie_, std::move(pending));
    wal_.read(request, last_cookie_);
}

void LogReader::read_whole_appends(const wal::ReadRequest& request, ReadFrom from, Callback callback) {
    CHECK(request.by == By::index && from != ReadFrom::any_file);
    read_from_files(request, from, [=, this](wal::ReadResult& result) {
        if (result.code != wal::ReadCode::ok || cut_after(End::last, result)) return callback(result);
        read_rest_of_append(result, request.last_index, from, callback);
    });
}

/// Completes the atomic append of which `part` has the first batches. The read may have stopped at its size limit, or
/// before a corrupt batch, which the next read reports so that it is repaired.
void LogReader::read_rest_of_append(const wal::ReadResult& part, Index last_index, ReadFrom from, Callback callback) {
    // An append has a limited number of batches, so this read does not go far beyond it.
    const Index last = std::min(last_index, part.last + kAtomicBatchesMax);
    read_from_files({By::index, raw(part.last + 1), kAtomicBytesMax, last}, from, [=, this](wal::ReadResult& rest) {
        // Entries that are not committed can be replaced between two reads.
        if (rest.code == wal::ReadCode::ok && rest.before != part.after) rest.code = wal::ReadCode::failed;
        if (rest.code != wal::ReadCode::ok) return callback(rest);

        prepend(part, rest);
        if (cut_after(End::first, rest)) return callback(rest);
        read_rest_of_append(rest, last_index, from, callback);
    });
}

/// Reads from the first kept file that does not end before the start, or else from the start of the oldest archive.
void LogReader::read_before_base(PendingRead pending) {
    const auto file = std::ranges::partition_point(
        kept_files(), [&](const auto& each) { return !is_below(pending.request, each.end); });
    read_archive(file != kept_files().end() ? *file : archives().front(), std::move(pending), 0);
}

void LogReader::read_archive(const snapshot::ArchiveInfo& archive, PendingRead pending, uint32_t buffer_bytes) {
    const wal::ReadRequest& request = pending.request;
    auto job = std::make_unique<ArchiveJob>();
    job->dir = context_.dir.path + "/snapshot";
    job->archive = archive;
    if (pending.sharing == Sharing::shared) job->cache = cache_;
    job->seek = {static_cast<snapshot::ArchiveReadRequest::By>(request.by), request.value, request.last_index,
                 request.bytes_max, request.last_lsn};
    job->later_ranges = request.later_ranges;
    job->later_lsns = request.later_lsns;

    const uint64_t read_bytes = std::min(request.bytes_max, archive.content_bytes);
    job->buffer = Chunk::allocate(
        std::max(buffer_bytes, static_cast<uint32_t>(std::clamp(read_bytes, kArchiveBufferMin, kArchiveBufferMax))));

    context_.world.worker.submit(io::WorkQueue::read, std::move(job),
                                 [this, waits = std::move(pending)](std::unique_ptr<ArchiveJob> done) mutable {
                                     on_archive_read(*done, std::move(waits));
                                 });
}

void LogReader::on_archive_read(const ArchiveJob& job, PendingRead pending) {
    wal::ReadResult result;
    if (!job.result) {
        result.code = read_code_of(job.result.error());
        // A missing file is normal after a trim. If the snapshot still lists the file, it is lost and needs a repair.
        if (result.code == wal::ReadCode::discarded && is_live_file(job.archive.name()))
            result.code = wal::ReadCode::corrupt;
        if (result.code == wal::ReadCode::corrupt) corrupt_files_.insert(job.archive.name());
        result.message = job.result.error().message;
    } else if (job.result->bytes_needed != 0) {
        // A single entry is larger than the buffer. Retry with a buffer that fits.
        return read_archive(job.archive, std::move(pending), job.result->bytes_needed);
    } else if (job.result->bytes == 0) {
        result.code = wal::ReadCode::past_end;
    } else {
        const snapshot::ArchiveReadResult& run = *job.result;
        result.code = wal::ReadCode::ok;
        result.before = run.before;
        result.after = run.after;
        result.entries = job.buffer.subslice(0, run.bytes);
        result.first = run.first;
        result.last = run.last;
        result.later_runs = job.later_runs;
    }
    results_.push_back({std::move(pending.callback), std::move(result)});
}

void LogReader::collect_segment_reads() {
    while (std::optional<wal::ReadResult> result = wal_.take_read_result()) {
        auto found = in_flight_.extract(result->cookie);
        CHECK(!found.empty());
        PendingRead& pending = found.mapped();

        // Corrupt entries are noted for a repair, and each is logged only once.
        if (result->code == wal::ReadCode::corrupt && corrupt_entries_.size() < kCorruptEntriesMax &&
            corrupt_entries_.insert(result->first).second)
            context_.log(LogLevel::error, "log_corrupt")("message", result->message);

        // If the segment was deleted or is unreadable, fall back to an archive with the same entries.
        const bool try_archive = result->code != wal::ReadCode::ok && result->code != wal::ReadCode::past_end &&
                                 pending.from != ReadFrom::segments;
        if (const auto* archive = try_archive ? archive_containing(pending.request) : nullptr)
            read_archive(*archive, std::move(pending), 0);
        else
            results_.push_back({std::move(pending.callback), std::move(*result)});
    }
}

void LogReader::deliver_results() {
    const uint64_t finished_jobs = context_.world.worker.finished_jobs(io::WorkQueue::read);
    if (finished_jobs != finished_jobs_) last_progress_at_ = context_.now;
    finished_jobs_ = finished_jobs;

    // A callback may start a read that completes at once, so results are collected again after each one.
    for (collect_segment_reads(); !results_.empty(); collect_segment_reads()) {
        CompletedRead next = std::move(results_.front());
        results_.pop_front();
        next.callback(next.result);
    }
}

Duration LogReader::stalled_for() const { return in_flight_.empty() ? Duration{} : context_.now - last_progress_at_; }

bool LogReader::check_invariants() const {
    CHECK(results_.empty());
    CHECK_LE(in_flight_.size(), last_cookie_);
    CHECK_IMPLIES(!in_flight_.empty(), last_progress_at_ <= context_.now);
    return true;
}

}  // namespace raftd::daemon
