// Renders the screen of `raftctl top`: the cluster's throughput, each member's lag and latencies, and
// consumer lag.
#pragma once

#include <deque>
#include <string>
#include <string_view>

#include "raftd/instant.h"
#include "view/cluster.h"

namespace raftd::view {

/// The append throughput of a cluster over the last 60 samples.
class RateHistory {
public:
    /// Records the throughput since the previous call, which was `elapsed` ago. The first call that sees a
    /// leader only sets the baseline. Records 0 if there is no established leader.
    void sample(const ClusterView& view, Duration elapsed);
    /// Returns the samples in records per second, oldest first.
    const std::deque<double>& records() const { return records_; }
    /// Returns the samples in bytes per second, oldest first.
    const std::deque<double>& bytes() const { return bytes_; }

private:
    uint64_t last_lsn_ = 0, last_bytes_ = 0, last_leader_ = 0;
    std::deque<double> records_, bytes_;
};

/// Returns one character of " ▁▂▃▄▅▆▇█" per value, scaled from 0 to the largest value.
std::string format_sparkline(const std::deque<double>& values);
/// Returns the lines below a table of members: one for each running non-member, one for all gateways that are
/// up, one for each other gateway whose member is up, and one for the continuous backup.
std::string format_other_processes(const ClusterView& view, bool color);
/// Formats a member's lag in records, followed by the time if that is at least a second, such as "6500 (12.3 s)".
std::string format_lag(const MemberView& member);
/// Formats the lag in records of a cursor in `topic`. The lag of a pattern counts the LSNs of other topics too, and is
/// therefore marked as an upper bound, as in "<=120".
std::string format_lag_records(uint64_t lag_records, std::string_view topic);
/// Formats a cursor's lag in time, such as "1.5 s". Returns "trimmed" if the record at the cursor was trimmed,
/// and "unknown" if `lag_ms` is empty for another reason.
std::string format_lag_time(std::optional<uint64_t> lag_ms, bool is_trimmed);
/// Returns the complete screen, escaped for a terminal, with each line clipped to `width` columns.
std::string format_top(const ClusterView& view, const RateHistory& rates, size_t width, bool color);

}  // namespace raftd::view
