// Incremental SHA-256. Unlike a checksum, SHA-256 also detects deliberate modification.
#pragma once

#include <array>
#include <memory>

#include "base/bytes.h"

namespace raftd::snapshot {

using Sha256 = std::array<std::byte, 32>;

/// Computes the SHA-256 of data that is supplied in pieces.
class Sha256Hasher {
public:
    Sha256Hasher();
    ~Sha256Hasher();
    Sha256Hasher(Sha256Hasher&&) noexcept;
    Sha256Hasher& operator=(Sha256Hasher&&) noexcept;
    void add(ByteView bytes);
    /// Returns the hash of all data added so far and resets the hasher.
    Sha256 finish();

private:
    struct Context;
    std::unique_ptr<Context> context_;
};

}  // namespace raftd::snapshot
