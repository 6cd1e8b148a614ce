// The table of open files that Files and Disk share. A file is closed only when both the table and the last
// request have released it, so a close never overtakes a write.
#pragma once

#include <memory>
#include <mutex>
#include <string>
#include <string_view>
#include <unordered_map>

#include "io/files.h"

namespace raftd::io::asio {

/// Owns a file descriptor. Only one thread may write to the file at a time.
class OpenFile {
public:
    OpenFile(int fd, std::string_view file_path) : descriptor(fd), path(file_path) {}
    ~OpenFile();
    OpenFile(const OpenFile&) = delete;
    OpenFile& operator=(const OpenFile&) = delete;

    /// Writes `bytes` with direct I/O. The offset, size and address must be multiples of kDirectAlign.
    /// Returns 0 or an errno value. After EINVAL (direct I/O is unsupported), the caller must use a buffered
    /// write.
    int write_direct(uint64_t offset, ByteView bytes);
    /// Switches the descriptor back to buffered I/O. Call after write_direct(), before any other use of the
    /// descriptor.
    void disable_direct_io();

    const int descriptor;
    const std::string path;  // only for error messages
    /// The byte range at the end of an expedited file that is allocated but was never written.
    struct {
        uint64_t from = 0, to = 0;
    } unwritten;

private:
    bool is_direct_ = false;  // O_DIRECT is currently set
    bool is_direct_unsupported_ = false;
};

/// Maps FileIds to open files. Thread-safe.
class FileTable {
public:
    FileId add(std::shared_ptr<OpenFile> file);
    /// Returns the open file with this ID, or nullptr if there is none.
    std::shared_ptr<OpenFile> find(FileId file);
    std::shared_ptr<OpenFile> remove(FileId file);

private:
    std::mutex mutex_;
    uint32_t last_id_ = 0;
    std::unordered_map<uint32_t, std::shared_ptr<OpenFile>> files_;
};

}  // namespace raftd::io::asio
