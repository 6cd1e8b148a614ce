// A connection's outgoing data. Small parts are copied into a shared block and large parts are referenced,
// because below about 2 KiB a separate iovec costs more than a copy.
#pragma once

#include <sys/uio.h>

#include <deque>
#include <span>

#include "io/asio/frame_reader.h"

namespace raftd::io::asio {

/// A FIFO queue of bytes to send with scatter-gather I/O. Used only on the loop thread.
class SendQueue {
public:
    static constexpr uint32_t kCopyThresholdBytes = 2048;

    explicit SendQueue(BlockPool& pool) : pool_(&pool) {}
    void push(const Slice& part);
    bool empty() const { return bytes_ == 0; }
    uint64_t bytes() const { return bytes_; }
    /// Fills `into` with the buffers at the front of the queue and returns their number.
    size_t gather(std::span<iovec> into) const;
    /// Removes the first `bytes` after they have been sent.
    void consume(uint64_t bytes);
    void clear();

private:
    BlockPool* pool_;
    std::deque<Slice> parts_;
    Slice block_;                   // destination for small parts
    uint32_t used_ = 0;             // bytes used in block_
    bool can_extend_last_ = false;  // the last part ends at used_, so a copy can extend it
    uint64_t bytes_ = 0;
};

}  // namespace raftd::io::asio
