// Open descriptors by FileId, shared by Files (start-up and jobs) and Disk. A file closes when the table and
// the last request have let go of it, so a close never overtakes a write. Any thread.
#pragma once

#include <memory>
#include <mutex>
#include <string>
#include <string_view>
#include <unordered_map>

#include "io/files.h"

namespace raftd::io::asio {

/// One thread writes to it at a time.
class OpenFile {
public:
    OpenFile(int fd, std::string_view file_path) : descriptor(fd), path(file_path) {}
    ~OpenFile();
    OpenFile(const OpenFile&) = delete;
    OpenFile& operator=(const OpenFile&) = delete;

    /// Writes past the page cache. Offset, size and address are multiples of kDirectAlign. Returns an errno
    /// value or 0. EINVAL: the file system can't do that, and the caller writes the bytes through the cache.
    int write_direct(uint64_t offset, ByteView bytes);
    /// Call it after write_direct(), before the descriptor is used in any other way.
    void disable_direct_io();

    const int descriptor;
    const std::string path;  // for error texts only
    /// The end of a file that was made in a hurry: its blocks are allocated, and were never written.
    struct {
        uint64_t from = 0, to = 0;
    } unwritten;

private:
    bool is_direct_ = false;  // as the descriptor is set
    bool is_direct_unsupported_ = false;
};

class FileTable {
public:
    FileId add(std::shared_ptr<OpenFile> file);
    /// Null when there is no such file.
    std::shared_ptr<OpenFile> find(FileId file);
    std::shared_ptr<OpenFile> remove(FileId file);

private:
    std::mutex mutex_;
    uint32_t last_id_ = 0;
    std::unordered_map<uint32_t, std::shared_ptr<OpenFile>> files_;
};

}  // namespace raftd::io::asio
