// SHA-256. Unlike a checksum, SHA-256 also detects deliberate modification. Link raftd_sha256 to use this file.
#pragma once

#include <array>
#include <memory>
#include <string>

#include "base/bytes.h"

namespace raftd {

using Sha256 = std::array<std::byte, 32>;

Sha256 sha256_of(ByteView bytes);
/// Returns `hash` as 64 lowercase hexadecimal digits.
std::string to_hex(const Sha256& hash);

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

}  // namespace raftd
