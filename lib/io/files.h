// Blocking file I/O, for startup (recovery) and for Job::run() on a worker thread. Never use it on the
// running event loop.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "base/bytes.h"

namespace raftd::io {

/// A handle for an open file.
enum class FileId : uint32_t {};
inline constexpr FileId kNoFile{0};
inline constexpr uint64_t kDirectAlign = 4096;  // alignment for direct I/O, in bytes

/// The result of a file operation. `error` is an errno value, or 0 on success. `bytes` is the number of bytes
/// read or written. A short read indicates the end of the file.
struct FileResult {
    int error = 0;
    uint64_t bytes = 0;
};

enum class OpenMode : uint8_t {
    read,        // must exist
    read_write,  // must exist
    create_new,  // must not exist; mode 0600
    truncate,    // created if missing, and otherwise emptied
};

/// Whether written data should stay in the page cache because it will be read soon.
enum class CacheMode : uint8_t { bypass, keep };

/// Blocking file operations, implemented by POSIX calls and by the simulator. A failed sync(), sync_dir() or
/// rename() of a synced file terminates the process with exit code 20, unless the program has called
/// posix::return_sync_errors().
class Files {
public:
    virtual ~Files() = default;
    /// Opens `path`, which must not itself be a symbolic link. On failure, returns kNoFile and sets `error`
    /// to an errno value.
    virtual FileId open(std::string_view path, OpenMode mode, int& error) = 0;
    virtual void close(FileId file) = 0;
    virtual FileResult read(FileId file, uint64_t offset, MutableBytes into) = 0;
    virtual FileResult write(FileId file, uint64_t offset, ByteView bytes) = 0;
    /// Writes part of a large file and starts writeback immediately, so that later syncs, including the
    /// log's, have less to wait for. CacheMode::bypass uses direct I/O if the offset and size are multiples
    /// of kDirectAlign. The default implementation calls write().
    virtual FileResult write_through(FileId file, uint64_t offset, ByteView bytes, CacheMode) {
        return write(file, offset, bytes);
    }
    /// Makes the file's content durable. A failure terminates the process with exit code 20, unless the
    /// program has called posix::return_sync_errors().
    virtual FileResult sync(FileId file) = 0;
    virtual FileResult sync_dir(std::string_view path) = 0;
    virtual FileResult rename(std::string_view from, std::string_view to) = 0;
    /// Renames a file, but fails with EEXIST if `to` exists. The default implementation is not atomic, so it
    /// is only correct if no other process creates files.
    virtual FileResult rename_no_replace(std::string_view from, std::string_view to);
    /// Gives the file `from` the additional name `to`, which must not exist. The default implementation is that of a
    /// file system without hard links, and fails with EPERM.
    virtual FileResult link(std::string_view from, std::string_view to);
    virtual FileResult remove(std::string_view path) = 0;
    virtual FileResult create_dir(std::string_view path) = 0;  // mode 0700; EEXIST if it exists
    virtual FileResult size(FileId file) = 0;                  // in bytes
    /// Evicts the file from the page cache, so that the next read comes from the disk. After a failed sync,
    /// the cache may hold data that the disk does not.
    virtual FileResult drop_cache(FileId file) = 0;
    /// Writes zeros to the byte range [from, to), rather than only allocating it.
    virtual FileResult fill_zeros(FileId file, uint64_t from, uint64_t to) = 0;
    /// Returns the sorted names of the entries of `dir`. On failure, sets `error` to an errno value.
    virtual std::vector<std::string> list(std::string_view dir, int& error) = 0;
};

/// Opens a file and closes it on destruction. Converts to false if the file could not be opened.
class ScopedFile {
public:
    ScopedFile(Files& files, std::string_view path, OpenMode mode)
        : files_(files), file_(files.open(path, mode, error_)) {}
    ~ScopedFile() {
        if (file_ != kNoFile) files_.close(file_);
    }
    ScopedFile(const ScopedFile&) = delete;
    ScopedFile& operator=(const ScopedFile&) = delete;
    explicit operator bool() const { return file_ != kNoFile; }
    FileId id() const { return file_; }
    /// Returns the errno value of a failed open, or 0.
    int error() const { return error_; }

private:
    Files& files_;
    int error_ = 0;
    FileId file_;
};

/// Reads the entire file into `into`. Fails with EFBIG if the file is larger than `bytes_max`.
FileResult read_file(Files& files, std::string_view path, uint64_t bytes_max, std::string& into);
/// Writes part of a large file with write_through() and syncs the file at each multiple of 4 MiB, so that a
/// sync of the log never waits for much data. Returns 0 or an errno value (ENOSPC for a short write). The
/// caller must still sync after the last part.
int write_with_periodic_sync(Files& files, FileId file, uint64_t offset, ByteView bytes, CacheMode cache);
/// Copies `from` to the new file `to`, and syncs the copy but not its directory. Returns 0 or an errno value. A failure
/// can leave a partial copy.
int copy_file(Files& files, std::string_view from, std::string_view to);
/// Like copy_file(), but makes a hard link if the file system can. Neither file may be modified in place afterward.
int link_or_copy(Files& files, std::string_view from, std::string_view to);
/// Replaces the file `name` in `dir` so that a crash leaves either the old or the new content. Writes and
/// syncs NAME.tmp, renames it and syncs `dir`.
FileResult write_file_atomically(Files& files, std::string_view dir, std::string_view name, ByteView content);

}  // namespace raftd::io
