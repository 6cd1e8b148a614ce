// The only source of randomness in raft/, daemon/ and sim/, so that the same seed reproduces the same run.
#pragma once

#include <cstdint>

namespace raftd {

/// A deterministic pseudorandom number generator (SplitMix64). Not cryptographically secure.
class Random {
public:
    explicit Random(uint64_t seed) : state_(seed) {}

    /// Returns 64 random bits.
    uint64_t next() {
        uint64_t z = (state_ += 0x9e3779b97f4a7c15u);
        z = (z ^ (z >> 30)) * 0xbf58476d1ce4e5b9u;
        z = (z ^ (z >> 27)) * 0x94d049bb133111ebu;
        return z ^ (z >> 31);
    }
    /// Returns a uniformly distributed value in [0, bound), or 0 if `bound` is 0.
    uint64_t below(uint64_t bound) {
        __extension__ using Wide = unsigned __int128;
        return static_cast<uint64_t>((static_cast<Wide>(next()) * bound) >> 64);
    }
    /// Returns a uniformly distributed value in [low, high]. Requires low <= high.
    uint64_t between(uint64_t low, uint64_t high) { return low + below(high - low + 1); }
    /// Returns true with probability `p`.
    bool chance(double p) { return static_cast<double>(next() >> 11) * 0x1.0p-53 < p; }
    /// Returns a seed from which a new generator continues this sequence.
    uint64_t state() const { return state_; }

private:
    uint64_t state_;
};

}  // namespace raftd
