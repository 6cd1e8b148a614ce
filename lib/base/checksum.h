// XXH3-64, the checksum used on disk and on the wire. It detects accidental corruption but not tampering.
#pragma once

#include <cstdint>

#include "base/bytes.h"

namespace raftd {

/// Returns the XXH3-64 hash of `bytes`.
uint64_t checksum(ByteView bytes, uint64_t seed = 0);

/// Computes checksum() incrementally over a sequence of buffers.
class Checksummer {
public:
    explicit Checksummer(uint64_t seed = 0);
    ~Checksummer();
    Checksummer(const Checksummer&) = delete;
    Checksummer& operator=(const Checksummer&) = delete;
    /// Appends `bytes` to the input.
    void update(ByteView bytes);
    /// Returns the checksum of all input so far.
    uint64_t digest() const;

private:
    void* state_;
};

}  // namespace raftd
