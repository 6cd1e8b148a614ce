#include "io/asio/disk.h"

#include <fcntl.h>

#include "io/asio/posix.h"

namespace raftd::io::asio {
namespace {
constexpr size_t kFreeRequestsMax = 64;
constexpr int64_t kFreeBytesStaleNs = 1'500'000'000;
}  // namespace

RealDisk::RealDisk(std::shared_ptr<const Directory> data_dir) : data_dir_(std::move(data_dir)) {
    if (data_dir_ != nullptr) stats_.free_space.refresh(data_dir_->descriptor());
}

RealDisk::~RealDisk() {
    // Stop the threads first, so that their requests are destroyed on the thread that owns the slices and
    // jobs.
    disk_thread_.reset();
    file_thread_.reset();
    for (std::unique_ptr<PoolThread>& thread : pool_threads_) thread.reset();
    completions_.take_all(completed_);
}

DiskThread& RealDisk::disk_thread() {
    if (!disk_thread_) disk_thread_ = std::make_unique<DiskThread>(completions_, stats_);
    return *disk_thread_;
}

static const char* pool_thread_name(WorkQueue work_queue) {
    if (work_queue < WorkQueue::read) return "raftd-pool";
    if (work_queue == WorkQueue::read) return "raftd-read";
    return work_queue == WorkQueue::download ? "raftd-parts" : "raftd-check";
}

PoolThread& RealDisk::pool_thread(WorkQueue work_queue) {
    const bool has_own_thread = work_queue >= WorkQueue::read;
    const char* name = pool_thread_name(work_queue);
    std::unique_ptr<PoolThread>& thread = pool_threads_[has_own_thread ? static_cast<size_t>(work_queue) : 0];
    if (!thread) thread = std::make_unique<PoolThread>(completions_, files_, name);
    return *thread;
}

FileThread& RealDisk::file_thread() {
    if (!file_thread_)
        file_thread_ = std::make_unique<FileThread>(completions_, table_, remover_, stats_, data_dir_.get());
    return *file_thread_;
}

DiskRequestPtr RealDisk::acquire_request(DiskRequest::Kind kind, Token token) {
    if (free_requests_.empty()) free_requests_.push_back(std::make_unique<DiskRequest>());
    DiskRequestPtr request = std::move(free_requests_.back());
    free_requests_.pop_back();
    request->kind = kind;
    request->token = token;
    return request;
}

void RealDisk::release_request(DiskRequestPtr request) {
    if (free_requests_.size() >= kFreeRequestsMax) return;

    std::vector<Slice> parts = std::move(request->parts);
    parts.clear();
    *request = DiskRequest{};
    request->parts = std::move(parts);  // keep the vector's capacity
    free_requests_.push_back(std::move(request));
}

FileId RealDisk::open(std::string_view path, int& error) { return files_.open(path, OpenMode::read_write, error); }

void RealDisk::write(FileId file, uint64_t offset, std::span<const Slice> parts, Token token) {
    DiskRequestPtr request = acquire_request(DiskRequest::Kind::write, token);
    request->file = table_.find(file);
    request->offset = offset;
    request->parts.assign(parts.begin(), parts.end());
    disk_thread().enqueue(std::move(request));
}

void RealDisk::create(std::string_view path, uint64_t bytes, Token token) {
    DiskRequestPtr request = acquire_request(DiskRequest::Kind::create, token);
    request->path = path;
    request->bytes = bytes;
    file_thread().enqueue(std::move(request));
}

void RealDisk::recycle(std::string_view old_path, std::string_view path, uint64_t bytes, uint64_t zeroed_bytes,
                       Token token) {
    DiskRequestPtr request = acquire_request(DiskRequest::Kind::create, token);
    request->old_path = old_path;
    request->path = path;
    request->bytes = bytes;
    request->zeroed_bytes = zeroed_bytes;
    file_thread().enqueue(std::move(request));
}

void RealDisk::remove(std::string_view path, Token token) {
    DiskRequestPtr request = acquire_request(DiskRequest::Kind::remove, token);
    request->path = path;
    file_thread().enqueue(std::move(request));
}

void RealDisk::close(FileId file) {
    DiskRequestPtr request = acquire_request(DiskRequest::Kind::close, Token{});
    request->file = table_.remove(file);
    file_thread().enqueue(std::move(request));
}

uint64_t RealDisk::free_bytes() { return stats_.free_space.bytes.load(std::memory_order_relaxed); }
uint64_t RealDisk::size_bytes() { return stats_.free_space.size_bytes.load(std::memory_order_relaxed); }
bool RealDisk::has_free_inodes() { return stats_.free_space.has_inodes.load(std::memory_order_relaxed); }

void RealDisk::refresh_free_bytes(Instant now) {
    if (is_refresh_in_flight_ || data_dir_ == nullptr) return;
    if (now.ns - stats_.free_bytes_at_ns.load(std::memory_order_relaxed) <= kFreeBytesStaleNs) return;
    is_refresh_in_flight_ = true;
    file_thread().enqueue(acquire_request(DiskRequest::Kind::free_bytes, Token{}));
}

void RealDisk::enqueue(WorkQueue work_queue, std::unique_ptr<Job> job) {
    DiskRequestPtr request = acquire_request(DiskRequest::Kind::job, Token{});
    request->work_queue = work_queue;
    request->job = std::move(job);
    pool_thread(work_queue).enqueue(std::move(request));
}

void RealDisk::take_completions(std::deque<Completed>& into) {
    completions_.take_all(completed_);
    for (DiskRequestPtr& request : completed_) {
        if (request->kind == DiskRequest::Kind::free_bytes) is_refresh_in_flight_ = false;
        if (!request->is_internal())
            into.push_back({request->token, request->error, request->created_file, std::move(request->job)});
        release_request(std::move(request));
    }
    completed_.clear();
}

}  // namespace raftd::io::asio
