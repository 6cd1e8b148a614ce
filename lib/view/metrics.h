// What monitoring reads of a cluster, in Prometheus' exposition format 0.0.4. Each name stands in the table
// of docs/reference.md, which a test compares with what is printed: dashboards and alerts rest on them.
#pragma once

#include <string>
#include <utility>
#include <vector>

#include "view/cluster.h"

namespace raftd::view {

struct MetricSample {
    std::vector<std::pair<std::string, std::string>> labels;
    double value = 0;
};
/// All samples of one name; the format wants them together.
struct MetricFamily {
    std::string name, help;
    bool is_counter = false;  // else a gauge
    std::vector<MetricSample> samples;
};

/// Of all members, or of `node` alone; of one that doesn't answer only that it is down. A counter of the
/// daemon that this program doesn't know comes under its own name.
std::vector<MetricFamily> collect_metrics(const ClusterView& view, const std::string& member_name);
/// A family without samples still has its two lines of comment, so that a reader learns what there may be.
std::string format_prometheus(const std::vector<MetricFamily>& families);

}  // namespace raftd::view
