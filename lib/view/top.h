// The live view of `raftctl top` as text: how much the cluster takes in, and which member, disk or link slows
// it down.
#pragma once

#include <deque>
#include <string>

#include "base/instant.h"
#include "view/cluster.h"

namespace raftd::view {

/// What came in a second, over the last minute.
class RateHistory {
public:
    /// `passed`: since the last call; the first one only says where counting begins.
    void sample(const ClusterView& view, Duration elapsed);
    const std::deque<double>& records() const { return records_; }
    const std::deque<double>& bytes() const { return bytes_; }

private:
    uint64_t last_lsn_ = 0, last_bytes_ = 0, last_leader_ = 0;
    std::deque<double> records_, bytes_;  // a second, oldest first
};

/// Eight heights from 0 to the largest value: " ▁▂▃▄▅▆▇█".
std::string format_sparkline(const std::deque<double>& values);
/// Returns the lines below a table of members: one for each running non-member, one for all gateways that are
/// up, and one for each other gateway whose member is up.
std::string format_other_processes(const ClusterView& view, bool color);
/// All of the picture but for what is beyond `width` columns; printable.
std::string format_top(const ClusterView& view, const RateHistory& rates, size_t width, bool color);

}  // namespace raftd::view
