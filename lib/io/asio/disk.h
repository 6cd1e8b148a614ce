// The loop thread's side of the threads beside it: io::Disk and io::Worker. Makes requests, hands them over,
// and turns what comes back into io::Completed. Request objects are reused.
#pragma once

#include <array>

#include "io/asio/file_thread.h"
#include "io/asio/files.h"

namespace raftd::io::asio {

class RealDisk final : public Disk, public Worker {
public:
    explicit RealDisk(std::string data_dir);
    ~RealDisk() override;

    FileId open(std::string_view path, int& error) override;
    void write(FileId file, uint64_t offset, std::span<const Slice> parts, Token token) override;
    void create(std::string_view path, uint64_t bytes, Token token) override;
    void recycle(std::string_view old_path, std::string_view path, uint64_t bytes, uint64_t zeroed_bytes,
                 Token token) override;
    void expedite() override { file_thread().expedite(); }
    void remove(std::string_view path, Token token) override;
    void close(FileId file) override;
    uint64_t free_bytes() override;
    bool has_free_inodes() override;
    bool directory_exists() override;
    void enqueue(WorkQueue work_queue, std::unique_ptr<Job> job) override;

    Files& files() { return files_; }
    /// Once a turn: has the free space looked up again when what is known is old.
    void refresh_free_bytes(Instant now);
    /// Becomes readable when take() has something.
    int descriptor() const { return completions_.descriptor(); }
    /// Appends all that has come back.
    void take_completions(std::deque<Completed>& into);
    const ThreadStats& stats() const { return stats_; }
    uint64_t wakeups() { return completions_.wakeups(); }

private:
    DiskThread& disk_thread();
    PoolThread& pool_thread(WorkQueue work_queue);
    FileThread& file_thread();
    DiskRequestPtr acquire_request(DiskRequest::Kind kind, Token token);
    void release_request(DiskRequestPtr request);

    const std::string data_dir_;
    ThreadStats stats_;
    FileTable table_;
    FileRemover remover_{stats_};
    PosixFiles files_{table_, &remover_};
    CompletionQueue completions_;
    std::vector<DiskRequestPtr> completed_, free_requests_;
    // Started when first used: a client has none.
    std::array<std::unique_ptr<PoolThread>, kWorkQueueCount>
        pool_threads_;  // by lane; the first: of all that share one
    std::unique_ptr<FileThread> file_thread_;
    std::unique_ptr<DiskThread> disk_thread_;
    bool is_refresh_in_flight_ = false;
};

}  // namespace raftd::io::asio
