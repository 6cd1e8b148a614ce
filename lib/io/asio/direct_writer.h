// Direct I/O (O_DIRECT) through an aligned bounce buffer. This costs one copy, as the page cache does, but
// the caller's data needs no alignment and the disk receives it in one request instead of page by page
// (docs/internals/design.md#direct-io).
#pragma once

#include <span>

#include "io/asio/file_table.h"
#include "io/asio/posix.h"

namespace raftd::io::asio {

/// Writes unaligned memory to a file with direct I/O. Not thread-safe.
class DirectWriter {
public:
    /// Allocates a buffer of `bytes`, which must be a multiple of kDirectAlign and limits each system call.
    explicit DirectWriter(size_t bytes) : buffer_(bytes) {}

    /// Writes `parts` contiguously at `offset`. Returns 0 or an errno value. EINVAL means that the data is
    /// not a whole number of blocks or that the file system does not support direct I/O.
    int write(OpenFile& file, uint64_t offset, std::span<const iovec> parts);

private:
    posix::AlignedBuffer buffer_;
};

}  // namespace raftd::io::asio
