// Splits a connection's byte stream into validated frames. Data is received into reference-counted chunks,
// and frames are returned as slices of them. A frame is copied only if it is misaligned, or if its beginning
// must move to a chunk that can hold all of it. Memory grows with the bytes received rather than with the
// length that a header announces: a chunk is at most 32 times the received part of its frame. Used only on
// the loop thread.
#pragma once

#include <vector>

#include "base/bytes.h"
#include "proto/frame.h"

namespace raftd::io::asio {

/// A free list of small buffers that all connections of a loop share.
class BlockPool {
public:
    static constexpr uint32_t kBlockBytes = 64u << 10;
    Slice acquire();
    /// Returns `block` to the pool if this is its last reference, and otherwise only drops the reference.
    void release(Slice block);
    /// Returns an aligned copy of `bytes`. Small copies are packed into a shared chunk.
    Slice copy_aligned(ByteView bytes);

private:
    std::vector<Slice> free_blocks_;
    Slice copy_block_;
    uint32_t copy_offset_ = 0;
};

/// The receive buffer of one connection. Call prepare() and commit() to add data, and next() to extract
/// frames.
class FrameReader {
public:
    struct Options {
        uint32_t frame_bytes_max = 17u << 20;
        /// A link between members uses large chunks and keeps its current chunk while idle, so that the
        /// entries which the log references in place fill entire chunks. Other connections hold no memory
        /// while idle.
        bool is_peer_link = false;
        /// The size limit for the first frame (the handshake), which comes from an unidentified sender.
        uint32_t first_frame_bytes_max = 17u << 20;
    };
    FrameReader(BlockPool& pool, Options options) : pool_(&pool), options_(options) {}

    /// Returns the buffer to receive into, which is never empty.
    MutableBytes prepare();
    /// Records that `bytes` were received into the buffer from prepare().
    void commit(uint32_t bytes) { end_ += bytes; }

    enum class Status : uint8_t { frame, need_more, invalid };
    /// Extracts the next complete frame into `header` and `payload`. After Status::invalid, last_error()
    /// gives the cause and the stream cannot be read further.
    Status next(proto::FrameHeader& header, Slice& payload);
    proto::FrameError last_error() const { return error_; }
    /// Releases unused buffer memory. Call when no more frames are available for now.
    void release_idle_memory();
    uint32_t buffer_bytes() const { return block_.size(); }
    /// Returns the number of received bytes that next() has not returned yet.
    uint32_t pending_bytes() const { return end_ - begin_; }
    /// Returns the total length of the incomplete frame, or 0 if that is not known yet.
    uint32_t frame_bytes() const { return frame_bytes_; }
    /// Returns true once the first frame has been received.
    bool has_first_frame() const { return has_first_frame_; }

private:
    uint32_t default_block_bytes() const;
    Slice new_block(uint32_t bytes);
    void move_to(Slice block);
    void align_partial();

    BlockPool* pool_;
    Options options_;
    Slice block_;                   // the entire chunk that is being filled
    uint32_t begin_ = 0, end_ = 0;  // the range of block_ that is received but not consumed
    uint32_t frame_bytes_ = 0;      // length of the frame at begin_; 0 if not known yet
    bool has_first_frame_ = false;
    proto::FrameError error_ = proto::FrameError::none;
};

}  // namespace raftd::io::asio
