#include "io/asio/disk.h"

#include <fcntl.h>

#include "io/asio/posix.h"

namespace raftd::io::asio {
namespace {
constexpr size_t kSpareRequests = 64;
constexpr int64_t kFreeBytesStaleNs = 1'500'000'000;
}  // namespace

RealDisk::RealDisk(std::string data_dir) : data_dir_(std::move(data_dir)) {
    if (!data_dir_.empty()) stats_.room.look(data_dir_);
}

RealDisk::~RealDisk() {
    // The threads end first; what they had is then dropped here, on the thread that owns its slices and jobs.
    disk_.reset();
    file_maker_.reset();
    for (std::unique_ptr<PoolThread>& thread : pools_) thread.reset();
    done_.take(taken_);
}

DiskThread& RealDisk::disk() {
    if (!disk_) disk_ = std::make_unique<DiskThread>(done_, stats_);
    return *disk_;
}

PoolThread& RealDisk::pool(Lane lane) {
    const bool alone = lane >= Lane::read;
    const char* name = !alone                ? "raftd-pool"
                       : lane == Lane::read  ? "raftd-read"
                       : lane == Lane::parts ? "raftd-parts"
                                             : "raftd-check";
    std::unique_ptr<PoolThread>& thread = pools_[alone ? static_cast<size_t>(lane) : 0];
    if (!thread) thread = std::make_unique<PoolThread>(done_, files_, name);
    return *thread;
}

FileThread& RealDisk::file_maker() {
    if (!file_maker_) file_maker_ = std::make_unique<FileThread>(done_, table_, remover_, stats_, data_dir_);
    return *file_maker_;
}

RequestPtr RealDisk::make(Request::Kind kind, Token token) {
    if (spare_.empty()) spare_.push_back(std::make_unique<Request>());
    RequestPtr request = std::move(spare_.back());
    spare_.pop_back();
    request->kind = kind;
    request->token = token;
    return request;
}

void RealDisk::recycle(RequestPtr request) {
    if (spare_.size() >= kSpareRequests) return;
    std::vector<Slice> parts = std::move(request->parts);
    parts.clear();
    *request = Request{};
    request->parts = std::move(parts);  // keeps its room
    spare_.push_back(std::move(request));
}

FileId RealDisk::open(std::string_view path, int& error) {
    return files_.open(path, OpenMode::read_write, error);
}

void RealDisk::write(FileId file, uint64_t offset, std::span<const Slice> parts, Token token) {
    RequestPtr request = make(Request::Kind::write, token);
    request->file = table_.find(file);
    request->offset = offset;
    request->parts.assign(parts.begin(), parts.end());
    disk().put(std::move(request));
}

void RealDisk::create(std::string_view path, uint64_t bytes, Token token) {
    RequestPtr request = make(Request::Kind::create, token);
    request->path = path;
    request->bytes = bytes;
    file_maker().put(std::move(request));
}

void RealDisk::renew(std::string_view old, std::string_view path, uint64_t bytes, uint64_t cleared,
                     Token token) {
    RequestPtr request = make(Request::Kind::create, token);
    request->old = old;
    request->path = path;
    request->bytes = bytes;
    request->cleared = cleared;
    file_maker().put(std::move(request));
}

void RealDisk::remove(std::string_view path, Token token) {
    RequestPtr request = make(Request::Kind::remove, token);
    request->path = path;
    file_maker().put(std::move(request));
}

void RealDisk::close(FileId file) {
    RequestPtr request = make(Request::Kind::close, Token{});
    request->file = table_.remove(file);
    file_maker().put(std::move(request));
}

uint64_t RealDisk::free_bytes() { return stats_.room.bytes.load(std::memory_order_relaxed); }
bool RealDisk::has_files() { return stats_.room.files.load(std::memory_order_relaxed); }
bool RealDisk::is_there() { return stats_.room.there.load(std::memory_order_relaxed); }

void RealDisk::refresh_free_bytes(Instant now) {
    if (asked_free_bytes_ || data_dir_.empty()) return;
    if (now.ns - stats_.free_bytes_at_ns.load(std::memory_order_relaxed) <= kFreeBytesStaleNs) return;
    asked_free_bytes_ = true;
    file_maker().put(make(Request::Kind::free_bytes, Token{}));
}

void RealDisk::take(Lane lane, std::unique_ptr<Job> job) {
    RequestPtr request = make(Request::Kind::job, Token{});
    request->lane = lane;
    request->job = std::move(job);
    pool(lane).put(std::move(request));
}

void RealDisk::take(std::deque<Completed>& into) {
    done_.take(taken_);
    for (RequestPtr& request : taken_) {
        if (request->kind == Request::Kind::free_bytes) asked_free_bytes_ = false;
        if (!request->silent())
            into.push_back({request->token, request->error, request->made, std::move(request->job)});
        recycle(std::move(request));
    }
    taken_.clear();
}

}  // namespace raftd::io::asio
