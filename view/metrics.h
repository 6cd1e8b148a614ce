// Cluster metrics in the Prometheus exposition format 0.0.4. Dashboards and alerts depend on the metric
// names, so a test compares them with the list in docs/reference/operations.md.
#pragma once

#include <string>
#include <utility>
#include <vector>

#include "view/cluster.h"

namespace raftd::view {

/// One value of a metric, with its labels as (name, value) pairs.
struct MetricSample {
    std::vector<std::pair<std::string, std::string>> labels;
    double value = 0;
    const char* suffix = "";  // appended to the name of a histogram: "_bucket", "_sum" or "_count"
};
/// All samples of one metric. The exposition format requires them to be contiguous.
struct MetricFamily {
    std::string name, help;
    bool is_counter = false;  // false for a gauge or a histogram
    std::vector<MetricSample> samples{};
    bool is_histogram = false;
};

/// Returns the metrics of the member `member_name`, or of all members if the name is empty. The availability
/// metrics, such as raftd_up, always cover all members, because a dead machine cannot report its own member. An
/// unresponsive member has no other metrics. A daemon counter that this version does not know is exported as
/// raftd_KEY_total.
std::vector<MetricFamily> collect_metrics(const ClusterView& view, const std::string& member_name);
/// Formats `families` in the Prometheus text format. A family without samples still gets its HELP and TYPE
/// lines, so that the output lists every available metric.
std::string format_prometheus(const std::vector<MetricFamily>& families);

}  // namespace raftd::view
