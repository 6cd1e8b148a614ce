// An in-memory file system with short reads and writes, to simulate a shrinking file or a full disk.
#pragma once

#include "tests/support/memory_files.h"

namespace raftd::fakes {

class ShortIoFiles : public MemoryFiles {
public:
    /// If nonzero, the nth read or write from now omits its last byte.
    uint64_t short_read_at = 0, short_write_at = 0;

    io::FileResult read(io::FileId file, uint64_t offset, MutableBytes into) override {
        return MemoryFiles::read(file, offset, into.first(length(short_read_at, into.size())));
    }
    io::FileResult write(io::FileId file, uint64_t offset, ByteView bytes) override {
        return MemoryFiles::write(file, offset, bytes.first(length(short_write_at, bytes.size())));
    }

private:
    static size_t length(uint64_t& countdown, size_t requested) {
        return requested != 0 && countdown != 0 && --countdown == 0 ? requested - 1 : requested;
    }
};

}  // namespace raftd::fakes
