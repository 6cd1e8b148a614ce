// The simulated implementation of the blocking io::Files.
#pragma once

#include <optional>

#include "io/files.h"
#include "sim/world/process_exit.h"
#include "sim/world/storage.h"

namespace raftd::sim {

/// Implements io::Files on a SimStorage. A failed sync or a power loss ends the process by throwing
/// ProcessExit. Background jobs must not throw, so inside a job the exit is deferred until the job returns.
class SimFiles : public io::Files {
public:
    explicit SimFiles(SimStorage& storage) : storage_(storage) {}

    io::FileId open(std::string_view path, io::OpenMode mode, int& error) override;
    void close(io::FileId file) override;
    io::FileResult read(io::FileId file, uint64_t offset, MutableBytes into) override;
    io::FileResult write(io::FileId file, uint64_t offset, ByteView bytes) override;
    io::FileResult sync(io::FileId file) override;
    io::FileResult sync_dir(std::string_view path) override;
    io::FileResult rename(std::string_view from, std::string_view to) override;
    io::FileResult link(std::string_view from, std::string_view to) override;
    io::FileResult remove(std::string_view path) override;
    io::FileResult create_dir(std::string_view path) override;
    io::FileResult size(io::FileId file) override;
    io::FileResult drop_cache(io::FileId file) override;
    io::FileResult fill_zeros(io::FileId file, uint64_t from, uint64_t to) override;
    std::vector<std::string> list(std::string_view dir, int& error) override;

    /// Returns the number of open files.
    uint32_t open_count() const;
    /// Sets whether a background job is running. During a job, fatal errors are returned instead of thrown.
    void set_in_job(bool in_job) { in_job_ = in_job; }
    /// Returns the exit that a failed sync inside a job has deferred, if any.
    const std::optional<ProcessExit>& pending_exit() const { return pending_exit_; }

private:
    Inode& inode(io::FileId file);
    io::FileResult exit_on_error(int error, const char* operation, std::string_view path);
    io::FileResult check_power(int error);

    SimStorage& storage_;
    std::vector<InodeRef> handles_;  // indexed by FileId - 1
    bool in_job_ = false;
    std::optional<ProcessExit> pending_exit_;
};

}  // namespace raftd::sim
