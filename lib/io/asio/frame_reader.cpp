#include "io/asio/frame_reader.h"

#include <algorithm>

#include "base/check.h"

namespace raftd::io::asio {
namespace {

constexpr size_t kFreeBlocksMax = 32;
/// How far a receive may read beyond the current frame. Larger frames are received separately, so that little
/// data has to move if a frame needs its own chunk.
constexpr uint32_t kReadAheadBytes = 64u << 10;
constexpr uint32_t kFreeBytesMin = 4u << 10;
constexpr uint32_t kGrowthFactorMax = 32;
/// An idle connection's partial frame of up to this size is moved to an exactly sized buffer.
constexpr uint32_t kShrinkBytesMax = 4u << 10;
constexpr uint32_t kAlign = 8;

constexpr uint32_t align_up(uint32_t bytes) { return (bytes + kAlign - 1) / kAlign * kAlign; }
static_assert(proto::kFrameHeaderBytes % kAlign == 0, "a payload is aligned when its frame is");

}  // namespace

Slice BlockPool::acquire() {
    if (free_blocks_.empty()) return Chunk::allocate(kBlockBytes);
    Slice block = std::move(free_blocks_.back());
    free_blocks_.pop_back();
    return block;
}

void BlockPool::release(Slice block) {
    if (block.size() == kBlockBytes && !block.chunk()->is_shared() && free_blocks_.size() < kFreeBlocksMax)
        free_blocks_.push_back(std::move(block));
}

Slice BlockPool::copy_aligned(ByteView bytes) {
    if (bytes.size() > kBlockBytes / 4) return Slice::copy_of(bytes);

    auto size = static_cast<uint32_t>(bytes.size());
    // The block can be filled from the start again once no earlier copy refers to it.
    if (!copy_block_.empty() && !copy_block_.chunk()->is_shared()) copy_offset_ = 0;
    if (copy_block_.empty() || copy_offset_ + size > copy_block_.size()) {
        copy_block_ = acquire();
        copy_offset_ = 0;
    }

    Slice copy = copy_block_.subslice(copy_offset_, size);
    if (size > 0) std::memcpy(copy.data(), bytes.data(), size);
    copy_offset_ += align_up(size);
    return copy;
}

void FrameReader::move_to(Slice block) {
    if (pending_bytes() > 0) std::memcpy(block.data(), block_.data() + begin_, pending_bytes());
    end_ = pending_bytes();
    begin_ = 0;
    if (!block_.empty()) pool_->release(std::move(block_));
    block_ = std::move(block);
}

uint32_t FrameReader::default_block_bytes() const {
    // Leave room for one chunk of entries plus the frame overhead.
    return options_.is_peer_link && has_first_frame_ ? kChunkBytes + proto::kFrameSlackBytes : BlockPool::kBlockBytes;
}

Slice FrameReader::new_block(uint32_t bytes) {
    return bytes == BlockPool::kBlockBytes ? pool_->acquire() : Chunk::allocate(bytes);
}

/// Shifts a partial frame by less than 8 bytes to align it, which avoids copying the complete frame later.
/// The chunk is not shared from begin_ on.
void FrameReader::align_partial() {
    uint32_t to = align_up(begin_);
    if (frame_bytes_ == 0 || to == begin_ || to + pending_bytes() > block_.size()) return;
    std::memmove(block_.data() + to, block_.data() + begin_, pending_bytes());
    end_ = to + pending_bytes();
    begin_ = to;
}

MutableBytes FrameReader::prepare() {
    if (block_.empty()) move_to(new_block(default_block_bytes()));
    align_partial();

    // Move to a new chunk if the frame does not fit. The chunk's size is limited by what has arrived, so that a header
    // alone cannot make the reader allocate much memory.
    uint32_t needed = frame_bytes_ != 0 ? frame_bytes_ : kFreeBytesMin;  // counted from begin_
    if (uint64_t{begin_} + needed > block_.size()) {
        uint64_t allowed = std::min<uint64_t>(needed, uint64_t{pending_bytes()} * kGrowthFactorMax);
        uint32_t bytes = std::max(default_block_bytes(), static_cast<uint32_t>(allowed));
        if (uint64_t{begin_} + std::min(needed, bytes) > block_.size() || end_ == block_.size())
            move_to(new_block(bytes));
    }

    uint32_t free_bytes = block_.size() - end_;
    uint32_t read_bytes = frame_bytes_ > kReadAheadBytes ? frame_bytes_ - pending_bytes() : kReadAheadBytes;
    CHECK_GT(free_bytes, 0u);
    return {block_.data() + end_, std::min(free_bytes, read_bytes)};
}

FrameReader::Status FrameReader::next(proto::FrameHeader& header, Slice& payload) {
    if (error_ != proto::FrameError::none) return Status::invalid;
    if (pending_bytes() < sizeof header) return Status::need_more;

    const std::byte* frame = block_.data() + begin_;
    std::memcpy(&header, frame, sizeof header);
    error_ = proto::check_header(header, has_first_frame_ ? options_.frame_bytes_max : options_.first_frame_bytes_max);
    if (error_ != proto::FrameError::none) return Status::invalid;

    if (pending_bytes() < header.length) {
        frame_bytes_ = header.length;
        return Status::need_more;
    }

    frame_bytes_ = 0;
    uint32_t payload_bytes = header.length - proto::kFrameHeaderBytes;
    ByteView view{frame + proto::kFrameHeaderBytes, payload_bytes};
    error_ = proto::check_payload(header, view);
    if (error_ != proto::FrameError::none) return Status::invalid;

    has_first_frame_ = true;
    payload = begin_ % kAlign == 0 ? block_.subslice(begin_ + proto::kFrameHeaderBytes, payload_bytes)
                                   : pool_->copy_aligned(view);
    begin_ += header.length;
    return Status::frame;
}

void FrameReader::release_idle_memory() {
    if (pending_bytes() > 0 && pending_bytes() <= kShrinkBytesMax && block_.size() == BlockPool::kBlockBytes)
        move_to(Chunk::allocate(pending_bytes()));

    if (block_.empty() || pending_bytes() > 0) return;
    // A link between members keeps its chunk while that has room (see Options::is_peer_link).
    if (options_.is_peer_link && block_.size() == default_block_bytes()) {
        begin_ = end_ = block_.chunk()->is_shared() ? align_up(end_) : 0;
        if (end_ + kFreeBytesMin <= block_.size()) return;
    }

    pool_->release(std::move(block_));
    begin_ = end_ = 0;
}

}  // namespace raftd::io::asio
