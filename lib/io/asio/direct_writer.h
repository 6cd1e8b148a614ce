// Writes past the page cache (O_DIRECT), out of memory of its own. That costs a copy, as the page cache does,
// but the caller's bytes may lie anywhere, and the disk gets them in one piece instead of page by page
// (docs/decisions/0022-past-the-page-cache.md). For one thread at a time.
#pragma once

#include <span>

#include "io/asio/file_table.h"
#include "io/asio/posix.h"

namespace raftd::io::asio {

class DirectWriter {
public:
    /// It writes at most `bytes` with one call of the system: a multiple of kDirectAlign.
    explicit DirectWriter(size_t bytes) : buffer_(bytes) {}

    /// Writes the parts end to end. Returns what OpenFile::write_direct() does; EINVAL also if they aren't
    /// whole blocks.
    int write(OpenFile& file, uint64_t offset, std::span<const iovec> parts);

private:
    posix::AlignedBuffer buffer_;
};

}  // namespace raftd::io::asio
