#include "daemon/log/log_reader.h"

#include <algorithm>

#include "base/check.h"
#include "snapshot/archive_reader.h"

namespace raftd::daemon {
namespace {

using By = wal::ReadRequest::By;

constexpr size_t kDamagedKept = 64;
/// Memory for one read of an archive, whatever is asked for; a single entry may be larger.
constexpr uint64_t kRoomMin = 64u << 10, kRoomMax = 16u << 20;

/// What is sought lies at or before `point`.
bool is_below(const wal::ReadRequest& request, const LogPoint& point) {
    switch (request.by) {
        case By::index: return request.value <= raw(point.index);
        case By::lsn: return request.value < raw(point.lsn_next);
        case By::time_ms: return request.value <= point.timestamp_ms && point.index != Index{};
    }
    return false;
}

wal::ReadCode code_of(const Error& fault) {
    switch (fault.code) {
        case Errc::not_found: return wal::ReadCode::gone;  // removed since it was chosen
        case Errc::damaged: return wal::ReadCode::damaged;
        default: return wal::ReadCode::failed;
    }
}

}  // namespace

/// One read of one archive, for Lane::read.
struct LogReader::ArchiveJob {
    std::string dir;
    snapshot::ArchiveInfo archive;
    snapshot::ArchiveSeek seek;
    Slice into;
    raftd::Result<snapshot::ArchiveRun> run_read{snapshot::ArchiveRun{}};

    void run(io::Files& files) noexcept { run_read = read(files); }
    raftd::Result<snapshot::ArchiveRun> read(io::Files& files) {
        TRY(reader, snapshot::ArchiveReader::open(files, dir + "/" + archive.name()));
        if (reader.info() != archive)
            return error(Errc::damaged,
                         dir + "/" + archive.name() + " at byte 0: not the archive that the snapshot names");
        return reader.read(seek, into.writable());
    }
};

LogReader::LogReader(Context& context, Replica& replica, wal::Wal& wal)
    : context_(context), replica_(replica), wal_(wal) {}
LogReader::~LogReader() = default;

std::optional<Index> LogReader::in_memory(Index first, Index upto, uint64_t bytes_max,
                                          std::vector<Slice>& out) const {
    const LogBuffer& buffer = replica_.buffer();
    if (!buffer.holds(first)) return std::nullopt;
    Index last = buffer.last_within(first, std::min(upto, buffer.last()), bytes_max);
    buffer.slices(first, last, out);
    return last;
}

LogPoint LogReader::base() const { return archives_.empty() ? wal_.base() : archives_.front().before; }

void LogReader::set_archives(std::vector<snapshot::ArchiveInfo> archives) {
    archives_ = std::move(archives);
    archive_bytes_ = 0;
    for (const auto& archive : archives_) archive_bytes_ += archive.file_bytes;
}

/// The archive that holds what is sought; nothing when segments hold it, or it is gone.
const snapshot::ArchiveInfo* LogReader::archive_for(const wal::ReadRequest& request) const {
    if (!context_.options.archives_first && !is_below(request, wal_.base())) return nullptr;
    return archive_with(request);
}

const snapshot::ArchiveInfo* LogReader::archive_with(const wal::ReadRequest& request) const {
    if (archives_.empty()) return nullptr;
    if (request.by != By::time_ms && is_below(request, archives_.front().before)) return nullptr;
    auto found = std::partition_point(archives_.begin(), archives_.end(),
                                      [&](const auto& archive) { return !is_below(request, archive.end); });
    return found == archives_.end() ? nullptr : &*found;
}

void LogReader::from_files(const wal::ReadRequest& request, ReadFrom from, Done done) {
    ++context_.counters.log_reads;
    const snapshot::ArchiveInfo* archive = from == ReadFrom::archives_too ? archive_for(request) : nullptr;
    Pending pending{request, from, std::move(done)};
    if (archive != nullptr) return read_archive(*archive, std::move(pending), 0);
    if (under_way_.empty()) moved_at_ = context_.now;
    under_way_.emplace(++cookie_last_, std::move(pending));
    wal_.read(request, cookie_last_);
}

void LogReader::read_archive(const snapshot::ArchiveInfo& archive, Pending pending, uint32_t room) {
    const wal::ReadRequest& request = pending.request;
    auto job = std::make_unique<ArchiveJob>();
    job->dir = context_.dir.path + "/snapshot";
    job->archive = archive;
    job->seek = {static_cast<snapshot::ArchiveSeek::By>(request.by), request.value, request.upto,
                 request.bytes_max, request.upto_lsn};
    const uint64_t wanted = std::min(request.bytes_max, archive.content_bytes);
    job->into = Chunk::make(std::max(room, static_cast<uint32_t>(std::clamp(wanted, kRoomMin, kRoomMax))));
    context_.world.worker.submit(
        io::Lane::read, std::move(job),
        [this, waits = std::move(pending)](std::unique_ptr<ArchiveJob> done) mutable {
            archive_read(*done, std::move(waits));
        });
}

void LogReader::archive_read(const ArchiveJob& job, Pending pending) {
    wal::ReadResult result;
    if (!job.run_read) {
        result.code = code_of(job.run_read.error());
        if (result.code == wal::ReadCode::gone && is_kept(job.archive.name()))
            result.code = wal::ReadCode::damaged;
        if (result.code == wal::ReadCode::damaged) damaged_files_.insert(job.archive.name());
        result.what = job.run_read.error().what;
    } else if (job.run_read->bytes_needed != 0) {
        // One entry is larger than what was asked for: read again, with memory for it.
        return read_archive(job.archive, std::move(pending), job.run_read->bytes_needed);
    } else if (job.run_read->bytes == 0) {
        result.code = wal::ReadCode::beyond;
    } else {
        const snapshot::ArchiveRun& run = *job.run_read;
        result.code = wal::ReadCode::ok;
        result.before = run.before;
        result.after = run.after;
        result.entries = job.into.part(0, run.bytes);
        result.first = run.first;
        result.last = run.last;
    }
    results_.push_back({std::move(pending.done), std::move(result)});
}

void LogReader::take_segments() {
    while (std::optional<wal::ReadResult> result = wal_.take_read()) {
        auto found = under_way_.extract(result->cookie);
        CHECK(!found.empty());
        moved_at_ = context_.now;
        Pending& pending = found.mapped();
        if (result->code == wal::ReadCode::damaged && damaged_entries_.size() < kDamagedKept &&
            damaged_entries_.insert(result->first).second)
            context_.log(LogLevel::error, "log_damaged")("why", result->what);
        // Segments may have been removed since it began, or can't be read; archives hold the same entries.
        const bool elsewhere = result->code != wal::ReadCode::ok && result->code != wal::ReadCode::beyond &&
                               pending.from == ReadFrom::archives_too;
        if (const auto* archive = elsewhere ? archive_with(pending.request) : nullptr)
            read_archive(*archive, std::move(pending), 0);
        else
            results_.push_back({std::move(pending.done), std::move(*result)});
    }
}

void LogReader::tell() {
    for (take_segments(); !results_.empty(); take_segments()) {
        Result next = std::move(results_.front());
        results_.pop_front();
        next.done(next.result);
    }
}

Duration LogReader::hangs_for() const { return under_way_.empty() ? Duration{} : context_.now - moved_at_; }

}  // namespace raftd::daemon
