// Durations counted in buckets, so that quantiles cost no sorting and no memory that grows.
#pragma once

#include <algorithm>
#include <array>
#include <bit>
#include <cstddef>
#include <cstdint>

#include "base/instant.h"

namespace raftd {

/// 2^kBits buckets for each power of two of nanoseconds: a quantile is too large by at most that part of
/// itself.
template <unsigned kBits>
class Histogram {
public:
    using Buckets = std::array<uint64_t, size_t{64 - kBits + 1} << kBits>;

    void add(Duration value) {
        const auto ns = static_cast<uint64_t>(std::max<int64_t>(value.ns, 0));
        ++buckets_[bucket_of(ns)];
        ++count_;
        max_ = std::max(max_, value);
    }
    /// The smallest duration that `part` (0..1) of all don't exceed, up to the bucket's width. 0 when empty.
    Duration quantile(double fraction) const {
        if (count_ == 0) return {};
        const auto rank = std::min(static_cast<uint64_t>(fraction * static_cast<double>(count_)), count_ - 1);
        uint64_t seen = 0;
        for (size_t i = 0; i < buckets_.size(); ++i) {
            seen += buckets_[i];
            if (seen > rank) return std::min(Duration{static_cast<int64_t>(upper_bound_of(i))}, max_);
        }
        return max_;
    }
    Duration max() const { return max_; }
    uint64_t count() const { return count_; }

    /// How many are in each bucket: to send them, and to put them together again.
    const Buckets& buckets() const { return buckets_; }
    void add_bucket(size_t bucket, uint64_t count) {
        if (bucket >= buckets_.size() || count == 0) return;
        buckets_[bucket] += count;
        count_ += count;
        max_ = std::max(max_, Duration{static_cast<int64_t>(upper_bound_of(bucket))});
    }

private:
    static size_t bucket_of(uint64_t ns) {
        if (ns < (1u << kBits)) return ns;
        const auto shift = static_cast<unsigned>(std::bit_width(ns)) - kBits - 1;
        return (size_t{shift} << kBits) + (ns >> shift);
    }
    static uint64_t upper_bound_of(size_t bucket) {
        if (bucket < (1u << (kBits + 1))) return bucket;
        const auto shift = static_cast<unsigned>(bucket >> kBits) - 1;
        return (((bucket & ((1u << kBits) - 1)) + (1u << kBits) + 1) << shift) - 1;
    }

    Buckets buckets_{};
    uint64_t count_ = 0;
    Duration max_{};
};

}  // namespace raftd
