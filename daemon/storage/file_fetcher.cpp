#include "daemon/storage/file_fetcher.h"

#include <algorithm>
#include <cstring>

#include "base/check.h"
#include "base/checksum.h"
#include "base/format.h"
#include "base/uuid.h"
#include "daemon/storage/snapshot_files.h"
#include "proto/frame.h"
#include "snapshot/file_limits.h"
#include "snapshot/snapshot_dir.h"

namespace raftd::daemon {
namespace {

constexpr Duration kRateSlack = milliseconds(50);  // burst allowance of the rate limit

}  // namespace

/// Appends a chunk to the partial file.
struct FileFetcher::WriteJob {
    std::string path;
    uint64_t offset = 0, generation = 0;
    Slice bytes;
    int error = 0;

    void run(io::Files& files) noexcept {
        const auto mode = offset == 0 ? io::OpenMode::truncate : io::OpenMode::read_write;
        io::FileId file = files.open(path, mode, error);
        if (file == io::kNoFile) return;
        error = io::write_with_periodic_sync(files, file, offset, bytes.view(),
                                             io::CacheMode::keep);  // verification reads it next
        files.close(file);
        // If the file ends in an unreadable block, every attempt to resume it would fail.
        if (error == EIO) (void)remove_temporary_file(files, path);
    }
};

std::string FileFetcher::partial_name() const {
    return name_ + "." + to_hex(purpose_ == Purpose::repair ? ~tag_ : tag_) + ".part";
}

std::string FileFetcher::partial_path() const { return context_.dir.path + "/snapshot/" + partial_name(); }

void FileFetcher::dial(NodeId from) {
    disconnect();
    source_ = from;
    conn_ = peers_.dial_bulk(from);
    last_progress_at_ = context_.now;
}

void FileFetcher::disconnect() {
    ++generation_;  // ignore the results of writes in flight
    if (conn_ != io::kNoConn) peers_.close_bulk(std::exchange(conn_, io::kNoConn));
    connected_ = manifest_requested_ = false;
    name_.clear();
    requested_upto_ = file_bytes_ = 0;
    requests_.clear();
    prefetched_.clear();
    early_response_.reset();
    writes_in_flight_ = 0;
}

void FileFetcher::finish(Outcome::Kind kind, std::string text) {
    std::string path = kind == Outcome::Kind::file ? partial_path() : std::string();

    // A failed repair removes its partial file, because repairs never resume one. Using the download queue orders the
    // deletion after this attempt's writes and before the next attempt's writes.
    if (purpose_ == Purpose::repair && kind != Outcome::Kind::file && !name_.empty())
        context_.world.worker.submit(io::WorkQueue::download,
                                     std::make_unique<RemoveTemporaryFileJob>(RemoveTemporaryFileJob{partial_path()}),
                                     [](std::unique_ptr<RemoveTemporaryFileJob>) {});

    // The connection is kept only after a success, for the next file.
    if (kind != Outcome::Kind::manifest && kind != Outcome::Kind::file) disconnect();
    manifest_requested_ = false;
    name_.clear();
    requested_upto_ = file_bytes_ = 0;
    outcomes_.push_back({kind, std::move(text), std::move(path), std::exchange(manifest_, {})});
}

void FileFetcher::on_bulk_event(const Peers::BulkEvent& change) {
    if (change.conn != conn_) return;
    last_progress_at_ = context_.now;
    connected_ = change.up;
    if (change.up) return;
    conn_ = io::kNoConn;
    finish(Outcome::Kind::disconnected, "the connection was closed");
}

void FileFetcher::request_manifest() {
    CHECK(connected_ && !is_busy());
    manifest_requested_ = true;
    manifest_.clear();
    begin({});
}

void FileFetcher::fetch(std::string name, const std::map<std::string, uint64_t>& partials) {
    CHECK(connected_ && !is_busy());
    name_ = std::move(name);
    if (!prefetched_.empty()) return adopt_prefetched();

    std::map<std::string, uint64_t> matching;
    const std::string prefix = name_ + ".";
    for (auto at = partials.lower_bound(prefix); at != partials.end() && at->first.starts_with(prefix); ++at)
        matching.insert(*at);
    begin(std::move(matching));
}

void FileFetcher::prefetch(std::string name) {
    CHECK(is_busy() && prefetched_.size() < kPrefetchedMax);
    ++last_request_id_;
    peers_.request_file(conn_, last_request_id_, name, chunk_bytes(), 0, 0);
    prefetched_.push_back({std::move(name), last_request_id_, std::nullopt});
}

/// Like begin() without partial files, for a file whose first request has already been sent.
void FileFetcher::adopt_prefetched() {
    Prefetched first = take_first(prefetched_).value();
    CHECK_EQ(first.name, name_);
    partials_.clear();
    tag_ = file_bytes_ = received_upto_ = written_upto_ = 0;
    probing_ = false;
    requested_upto_ = chunk_bytes();

    last_progress_at_ = context_.now;
    requests_.push_back(first.request_id);
    early_response_ = std::move(first.response);
}

void FileFetcher::begin(std::map<std::string, uint64_t> partials) {
    partials_ = std::move(partials);
    tag_ = file_bytes_ = requested_upto_ = received_upto_ = written_upto_ = 0;
    // If a partial file might be resumed, request a single byte first to learn the source's tag.
    probing_ = !partials_.empty();
    send_request(0, probing_ ? 1 : chunk_bytes());
    if (!probing_) requested_upto_ = chunk_bytes();
}

void FileFetcher::send_request(uint64_t offset, uint32_t bytes_max) {
    if (requests_.empty()) last_progress_at_ = context_.now;  // idle time does not count toward the timeout
    requests_.push_back(++last_request_id_);
    peers_.request_file(conn_, last_request_id_, name_, bytes_max, offset, tag_);
}

/// Requests chunks until the window is full or the rate limit is reached.
void FileFetcher::fill_window() {
    const uint64_t rate = context_.options.settings.snapshot.transfer_rate;
    while (requested_upto_ < file_bytes_ && requests_.size() + writes_in_flight_ < kChunksInFlightMax) {
        if (next_request_at_ > context_.now) return;
        // Each request delays the next one by the time that a chunk takes at the configured rate, in nanoseconds.
        const double wait = 1e9 * static_cast<double>(chunk_bytes()) / static_cast<double>(rate);
        next_request_at_ = std::max(next_request_at_, context_.now - kRateSlack) + Duration{static_cast<int64_t>(wait)};
        send_request(requested_upto_, chunk_bytes());
        requested_upto_ += chunk_bytes();
    }
}

void FileFetcher::on_frame(io::ConnId conn, const io::Frame& frame) {
    if (conn != conn_) return;

    proto::FileChunk fixed;
    const bool is_chunk = static_cast<proto::FrameType>(frame.type) == proto::FrameType::file_chunk &&
                          proto::read_fixed(frame.bytes.view(), fixed);
    for (Prefetched& file : prefetched_) {
        if (!is_chunk || file.request_id != fixed.request_id || file.response) continue;
        file.response = frame;
        return;
    }

    // Responses arrive in the order of the requests.
    if (!is_chunk || requests_.empty() || fixed.request_id != requests_.front())
        return finish(Outcome::Kind::failed, "unexpected response from the source");

    requests_.pop_front();
    last_progress_at_ = context_.now;
    source_term_ = Term{fixed.term};

    const Slice bytes = frame.bytes.suffix(proto::fixed_size(frame.bytes.view()));
    switch (static_cast<proto::FileCode>(fixed.code)) {
        case proto::FileCode::ok: break;
        case proto::FileCode::failed: return finish(Outcome::Kind::failed, "the source cannot read its files");
        default: return finish(Outcome::Kind::gone);
    }
    if (checksum(bytes.view()) != fixed.checksum && !bytes.empty())
        return finish(Outcome::Kind::failed, "checksum mismatch in a chunk");

    bytes_fetched_ += bytes.size();
    on_chunk(fixed, bytes);
}

/// Records the file's tag and size, and resumes after a matching partial file if there is one.
void FileFetcher::on_first_chunk(const proto::FileChunk& chunk) {
    tag_ = chunk.tag;
    file_bytes_ = chunk.file_bytes;
    auto partial = partials_.find(partial_name());
    // A partial file that is longer than the source's file cannot be a part of it.
    if (!probing_ || partial == partials_.end() || partial->second > file_bytes_) return;
    received_upto_ = written_upto_ = requested_upto_ = partial->second;
}

/// Validates and stores a chunk of the file or manifest that is being fetched, and requests further chunks.
void FileFetcher::on_chunk(const proto::FileChunk& chunk, const Slice& bytes) {
    const bool first = tag_ == 0;
    if (first) on_first_chunk(chunk);

    // Nothing that the source says is trusted: the chunk must continue the same file, and the file must have a sane
    // size.
    const bool is_probe = first && probing_;
    const bool is_same_file = chunk.tag == tag_ && chunk.file_bytes == file_bytes_;
    const bool is_in_order = is_probe || chunk.offset == received_upto_;
    if (!is_same_file || !is_in_order) return finish(Outcome::Kind::failed, "received chunks of different files");
    const uint64_t expected_bytes = std::min<uint64_t>(is_probe ? 1 : chunk_bytes(), file_bytes_ - chunk.offset);
    if (bytes.size() != expected_bytes || file_bytes_ == 0)
        return finish(Outcome::Kind::failed, "received a chunk of unexpected length");
    if (!manifest_requested_ && file_bytes_ > snapshot::backup_file_bytes_max(name_))
        return finish(Outcome::Kind::failed, "the file exceeds the maximum size");

    // A manifest is collected in memory, and a file is written to disk. The byte of a probe is discarded.
    if (manifest_requested_) {
        if (file_bytes_ > snapshot::kManifestBytesMax)
            return finish(Outcome::Kind::failed, "the manifest exceeds the maximum size");
        manifest_.emplace_back(as_text(bytes.view()));
        received_upto_ += bytes.size();
        if (received_upto_ == file_bytes_) return finish(Outcome::Kind::manifest);
    } else if (!is_probe) {
        received_upto_ += bytes.size();
        auto job = std::make_unique<WriteJob>();
        job->path = partial_path();
        job->offset = chunk.offset;
        job->generation = generation_;
        job->bytes = bytes;
        ++writes_in_flight_;
        ++jobs_submitted_;
        context_.world.worker.submit(io::WorkQueue::download, std::move(job),
                                     [this](std::unique_ptr<WriteJob> done) { on_write_done(*done); });
    } else if (written_upto_ == file_bytes_) {
        // An earlier attempt has fetched the entire file.
        return finish(Outcome::Kind::file);
    }

    fill_window();
}

void FileFetcher::on_write_done(const WriteJob& job) {
    ++jobs_done_;
    // The write belongs to a transfer that was abandoned.
    if (job.generation != generation_) return;
    --writes_in_flight_;
    if (job.error != 0)
        return finish(Outcome::Kind::failed, fmt::format("cannot write {}: {}", job.path, std::strerror(job.error)));

    written_upto_ += job.bytes.size();
    if (written_upto_ == file_bytes_) return finish(Outcome::Kind::file);
    fill_window();
}

bool FileFetcher::is_rate_limited() const {
    return connected_ && requested_upto_ < file_bytes_ && requests_.size() + writes_in_flight_ < kChunksInFlightMax;
}

Instant FileFetcher::deadline() const {
    if (early_response_) return context_.now;
    Instant at = is_rate_limited() ? next_request_at_ : kNever;
    if (conn_ != io::kNoConn && (!connected_ || !requests_.empty()))
        at = std::min(at, last_progress_at_ + context_.progress_timeout());
    return at;
}

void FileFetcher::tick(Instant now) {
    const std::optional<io::Frame> response = std::exchange(early_response_, std::nullopt);
    if (response) return on_frame(conn_, *response);

    const bool is_waiting = conn_ != io::kNoConn && (!connected_ || !requests_.empty());
    if (is_waiting && now >= last_progress_at_ + context_.progress_timeout())
        return finish(Outcome::Kind::disconnected, "the transfer made no progress");
    if (is_rate_limited()) fill_window();
}

bool FileFetcher::check_invariants() const {
    CHECK_IMPLIES(connected_, conn_ != io::kNoConn);
    CHECK_IMPLIES(is_busy(), connected_);
    CHECK_IMPLIES(manifest_requested_, name_.empty());
    CHECK_IMPLIES(!prefetched_.empty() || early_response_, connected_);
    CHECK_LE(written_upto_, received_upto_);
    CHECK_LE(jobs_done_ + writes_in_flight_, jobs_submitted_);
    return true;
}

}  // namespace raftd::daemon
