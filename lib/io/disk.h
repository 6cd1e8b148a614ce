// The node's asynchronous disk: requests go out, completions come back as io::Completed events. Nothing here
// calls back into the caller. One FIFO lane for write and rename; create, remove and read go beside it.
// Errors as values: ENOSPC and short write (write, create), EIO (read), ENOENT of a synced write to a file
// that was removed meanwhile: its content is lost when the process ends. A failed sync is fatal (exit 20) and
// never reported as a value.
#pragma once

#include <span>
#include <string_view>

#include "base/bytes.h"
#include "io/files.h"

namespace raftd::io {

enum class Token : uint64_t {};
inline constexpr const char* kUnfinishedSuffix = ".unfinished";

class Disk {
public:
    virtual ~Disk() = default;
    /// Opens a file for the calls below; at start-up (blocking) only.
    virtual FileId open(std::string_view path, int& error) = 0;
    /// Writes the parts end to end at `offset`, then syncs (fdatasync). The parts are held until completion.
    /// In order with all writes before it.
    virtual void write(FileId file, uint64_t offset, std::span<const Slice> parts, Token token) = 0;
    /// Makes a new file of `bytes` zeros and syncs it and its directory; Completed::file names it, open. The
    /// zeros are written, so that later syncs commit no metadata. Runs in the background beside the writes.
    /// On failure nothing is left behind, or else no other file is made until it could be removed.
    virtual void create(std::string_view path, uint64_t bytes, Token token) = 0;
    /// The same out of a file that nobody needs any more, which is gone then: no block is freed, and none but
    /// the first `cleared` bytes written; the others are what they were. Where it doesn't fit (another size,
    /// or a second name), it is removed, and a fresh one made. Until it is whole it is called `path` +
    /// kUnfinishedSuffix.
    virtual void recycle(std::string_view old_path, std::string_view path, uint64_t bytes,
                         uint64_t zeroed_bytes, Token token) = 0;
    /// The caller is waiting for the last file that it asked create() for. The part that isn't filled yet may
    /// be merely allocated. A hint.
    virtual void expedite() = 0;
    virtual void remove(std::string_view path, Token token) = 0;  // dir synced
    /// Closes once all earlier requests are done.
    virtual void close(FileId file) = 0;
    virtual uint64_t free_bytes() = 0;  // cached; refreshed by the lane
    /// False: the file system takes no new file, however much space it has.
    virtual bool has_free_inodes() { return true; }
    /// False: the data directory isn't where it was; somebody moved or removed it.
    virtual bool directory_exists() { return true; }
};

}  // namespace raftd::io
