// A fixed-size latency histogram with logarithmic buckets.
#pragma once

#include <algorithm>
#include <array>
#include <bit>
#include <cstddef>
#include <cstdint>

#include "raftd/instant.h"

namespace raftd {

/// Counts durations in 2^kBits buckets per power of two of nanoseconds. Quantiles are overestimated by a
/// relative error of at most 2^-kBits.
template <unsigned kBits>
class Histogram {
public:
    using Buckets = std::array<uint64_t, size_t{64 - kBits + 1} << kBits>;

    /// Records one sample. A negative duration counts as zero.
    void add(Duration value) {
        const auto ns = static_cast<uint64_t>(std::max<int64_t>(value.ns, 0));
        ++buckets_[bucket_of(ns)];
        ++count_;
        max_ = std::max(max_, value);
    }
    /// Returns the quantile for `fraction` (0 to 1), rounded up to the end of its bucket but at most max().
    /// Returns zero if there are no samples.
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

    /// Returns the number of samples in each bucket, for serialization.
    const Buckets& buckets() const { return buckets_; }
    /// Adds `count` samples to `bucket`, to rebuild or merge histograms. Ignores a bucket that is out of
    /// range.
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

/// Counts durations in buckets with round decimal bounds, for export to Prometheus.
struct DecimalHistogram {
    /// The inclusive upper bound of each bucket, in microseconds.
    static constexpr std::array<int64_t, 16> kBoundsUs = {100,       250,       500,       1000,      2500,    5000,
                                                          10'000,    25'000,    50'000,    100'000,   250'000, 500'000,
                                                          1'000'000, 2'500'000, 5'000'000, 10'000'000};
    std::array<uint64_t, kBoundsUs.size() + 1> counts{};  // the last bucket has no upper bound
    double sum_seconds = 0;                               // a sum in nanoseconds could overflow within weeks

    /// Records one sample.
    void add(Duration value) {
        size_t bucket = 0;
        while (bucket < kBoundsUs.size() && value.ns > kBoundsUs[bucket] * 1000) ++bucket;
        ++counts[bucket];
        sum_seconds += static_cast<double>(value.ns) / 1e9;
    }
};

}  // namespace raftd
