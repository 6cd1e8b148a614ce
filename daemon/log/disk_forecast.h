// Forecasts when a member's disk will be full, from samples on the monotonic clock. Performs no I/O and uses constant
// memory. The further ahead a forecast looks, the longer the growth must have been observed.
//
// Read next: docs/internals/design.md#disk-forecast.
#pragma once

#include <deque>
#include <optional>
#include <vector>

#include "raftd/instant.h"

namespace raftd::daemon {

/// Detects steady growth of a size. Keeps only the minimum of each period, which hides temporary peaks.
class GrowthTrend {
public:
    explicit GrowthTrend(Duration period) : period_(period) {}

    /// Adds a sample. `now` must not decrease.
    void add(Instant now, double bytes);
    /// Returns the growth in bytes per second that three of the last four periods have reached, which one burst cannot
    /// raise. Returns 0 if there are fewer periods, or if the size has fallen in any of them or since.
    double bytes_per_second() const;
    /// Discards all samples.
    void clear() { periods_.clear(); }

private:
    struct Period {
        Instant start;
        double bytes_min;
    };
    Duration period_;
    std::deque<Period> periods_;  // oldest first; the last one is incomplete
};

/// The size limits of partitions, and what can grow in spite of them. All sizes are before compression.
struct PartitionLimits {
    double sum_bytes = 0;      // the sum of all limits; 0 if there is none
    double missing_bytes = 0;  // how much the partitions can grow until each has reached its limit
    double other_bytes = 0;    // the size of all records ever appended without such a limit; only differences matter
    double held_bytes = 0;     // the size of the records that a hold or a checkpoint keeps, even beyond a limit
};

/// The state of a member's disk at one moment.
struct DiskSample {
    uint64_t free_bytes = 0;       // of the file system
    uint64_t available_bytes = 0;  // the part of `free_bytes` that appends may use
    uint64_t wal_bytes = 0;        // including preallocated segments
    uint64_t snapshot_bytes = 0;   // of the archives and kept files
    uint64_t record_bytes = 0;     // of the records from the trim point on, before compression
    /// The part of `snapshot_bytes` that topic rules keep before the trim point. The retention policy does not limit
    /// these files, so their growth counts separately.
    uint64_t exempt_bytes = 0;
    /// How much and how long the records can grow until they reach a limit of the retention policy. Each is zero once
    /// they have reached it, and unset if there is no such limit.
    std::optional<uint64_t> bytes_until_limit{};
    std::optional<double> seconds_until_limit{};
    PartitionLimits limits{};
};

/// Combines the growth of the member's records with that of other files on the file system.
class DiskForecast {
public:
    DiskForecast();

    /// Adds a sample. `now` must not decrease.
    void add(Instant now, const DiskSample& sample);
    /// Returns the time from the last sample until no space is available. Returns std::nullopt if there is none
    /// already, if the use is not growing, or if the growth has not lasted long enough for a forecast that far ahead.
    std::optional<Duration> time_until_full() const;

private:
    /// The trends at one time scale.
    struct Scale {
        Duration horizon;  // the longest forecast that these trends justify
        GrowthTrend records, exempt_files, other_files;
        GrowthTrend limit_sum, other_records, held_records;  // see PartitionLimits
    };
    /// Returns the seconds until the disk is full according to `scale`, which may be infinite.
    double seconds_until_full(const Scale& scale) const;

    std::vector<Scale> scales_;
    DiskSample last_;
};

}  // namespace raftd::daemon
