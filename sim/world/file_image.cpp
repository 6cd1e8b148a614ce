#include "sim/world/file_image.h"

#include <algorithm>

namespace raftd::sim {

std::byte* FileImage::mutable_block(uint64_t number) {
    if (number >= blocks_.size()) blocks_.resize(number + 1);
    BlockRef& ref = blocks_[number];
    if (!ref) {
        ref = BlockRef(new Block);
        std::memset(ref->bytes, 0, kBlockBytes);
    } else if (ref.is_shared()) {
        BlockRef copy(new Block);
        std::memcpy(copy->bytes, ref->bytes, kBlockBytes);
        ref = std::move(copy);
    }
    return ref->bytes;
}

void FileImage::resize(uint64_t bytes) {
    if (bytes < size_) {
        // Clear the rest of the last block, so that the old bytes do not return if the file grows again.
        zero(bytes, std::min(size_, (bytes + kBlockBytes - 1) / kBlockBytes * kBlockBytes));
        uint64_t kept = (bytes + kBlockBytes - 1) / kBlockBytes;
        if (blocks_.size() > kept) blocks_.resize(kept);
    }
    size_ = bytes;
}

uint64_t FileImage::read(uint64_t offset, MutableBytes into) const {
    if (offset >= size_) return 0;

    uint64_t total = std::min<uint64_t>(into.size(), size_ - offset);
    for (uint64_t done = 0; done < total;) {
        uint64_t number = (offset + done) / kBlockBytes, block_offset = (offset + done) % kBlockBytes;
        uint64_t length = std::min(total - done, kBlockBytes - block_offset);
        if (number < blocks_.size() && blocks_[number])
            std::memcpy(into.data() + done, blocks_[number]->bytes + block_offset, length);
        else
            std::memset(into.data() + done, 0, length);
        done += length;
    }
    return total;
}

void FileImage::write(uint64_t offset, ByteView bytes) {
    for (uint64_t done = 0; done < bytes.size();) {
        uint64_t number = (offset + done) / kBlockBytes, block_offset = (offset + done) % kBlockBytes;
        uint64_t length = std::min<uint64_t>(bytes.size() - done, kBlockBytes - block_offset);
        std::memcpy(mutable_block(number) + block_offset, bytes.data() + done, length);
        done += length;
    }
    size_ = std::max(size_, offset + bytes.size());
}

void FileImage::zero(uint64_t from, uint64_t to) {
    for (uint64_t at = from; at < to;) {
        uint64_t number = at / kBlockBytes, block_offset = at % kBlockBytes;
        uint64_t length = std::min(to - at, kBlockBytes - block_offset);
        if (number < blocks_.size() && blocks_[number]) {
            if (length == kBlockBytes)
                blocks_[number] = BlockRef();
            else
                std::memset(mutable_block(number) + block_offset, 0, length);
        }
        at += length;
    }
    size_ = std::max(size_, to);
}

void FileImage::share_blocks(const FileImage& other, uint64_t from, uint64_t to) {
    for (uint64_t number = from / kBlockBytes; number * kBlockBytes < to; ++number) {
        BlockRef ref = other.block(number);
        if (number >= blocks_.size()) {
            if (!ref) continue;
            blocks_.resize(number + 1);
        }
        blocks_[number] = std::move(ref);
    }
}

}  // namespace raftd::sim
