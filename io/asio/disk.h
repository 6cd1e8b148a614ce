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
    void renew(std::string_view old, std::string_view path, uint64_t bytes, uint64_t cleared,
               Token token) override;
    void hurry() override { file_maker().hurry(); }
    void remove(std::string_view path, Token token) override;
    void close(FileId file) override;
    uint64_t free_bytes() override;
    bool has_files() override;
    bool is_there() override;
    void take(Lane lane, std::unique_ptr<Job> job) override;

    Files& files() { return files_; }
    /// Once a turn: has the free space looked up again when what is known is old.
    void refresh_free_bytes(Instant now);
    /// Becomes readable when take() has something.
    int descriptor() const { return done_.descriptor(); }
    /// Appends all that has come back.
    void take(std::deque<Completed>& into);
    const ThreadStats& stats() const { return stats_; }
    uint64_t wakeups() { return done_.wakeups(); }

private:
    DiskThread& disk();
    PoolThread& pool(Lane lane);
    FileThread& file_maker();
    RequestPtr make(Request::Kind kind, Token token);
    void recycle(RequestPtr request);

    const std::string data_dir_;
    ThreadStats stats_;
    FileTable table_;
    Remover remover_{stats_};
    PosixFiles files_{table_, &remover_};
    CompletionQueue done_;
    std::vector<RequestPtr> taken_, spare_;
    // Started when first used: a client has none.
    std::array<std::unique_ptr<PoolThread>, kLanes> pools_;  // by lane; the first: of all that share one
    std::unique_ptr<FileThread> file_maker_;
    std::unique_ptr<DiskThread> disk_;
    bool asked_free_bytes_ = false;
};

}  // namespace raftd::io::asio
