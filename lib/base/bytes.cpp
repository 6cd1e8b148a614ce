#include "base/bytes.h"

#include <new>

#include "base/check.h"

namespace raftd {
namespace {
// Chunks are confined to one thread, so each thread (a simulated world, a client) keeps its own total.
thread_local uint64_t live_chunk_bytes = 0;
}  // namespace

Slice Chunk::allocate(uint32_t capacity) {
    void* memory = ::operator new(sizeof(Chunk) + capacity);
    live_chunk_bytes += capacity;
    return {new (memory) Chunk(capacity), 0, capacity};
}

uint64_t Chunk::live_bytes() { return live_chunk_bytes; }

void Chunk::destroy(Chunk* chunk) noexcept {
    live_chunk_bytes -= chunk->capacity_;
    chunk->~Chunk();
    ::operator delete(chunk);
}

Slice Slice::copy_of(ByteView bytes) {
    CHECK_LE(bytes.size(), UINT32_MAX);
    Slice copy = Chunk::allocate(static_cast<uint32_t>(bytes.size()));
    if (!bytes.empty()) std::memcpy(copy.data(), bytes.data(), bytes.size());
    return copy;
}

Slice Slice::subslice(uint32_t offset, uint32_t count) const {
    CHECK_LE(uint64_t{offset} + count, size_);
    Slice result = *this;
    result.offset_ += offset;
    result.size_ = count;
    return result;
}

bool Slice::try_extend(const Slice& next) {
    if (chunk_ != next.chunk_ || next.offset_ != offset_ + size_) return false;
    size_ += next.size_;
    return true;
}

}  // namespace raftd
