// Explains the alarms limit_near and limit_reached of members and gateways, for the summary of a cluster,
// `raftctl why`, `raftctl doctor` and the dashboard. See LimitUsage in base/alarm.h.
#pragma once

#include <string>
#include <string_view>
#include <vector>

namespace raftd::view {

struct ClusterView;

/// A limit that is nearly or completely used up.
struct LimitProblem {
    bool is_reached = false;
    bool degrades_cluster = false;
    std::string member;   // empty if the limit applies to the cluster
    std::string message;  // such as "the cluster is near its limit on cursors (8000 of 9900)"
    std::string hint;
};

/// Returns true if `alarm`, in its published form, is limit_near or limit_reached.
bool is_limit_alarm(std::string_view alarm);

/// Returns the problems that the members and gateways in `view` report, starting with the limits that have been
/// reached. A limit of the cluster appears once, although every member reports it.
std::vector<LimitProblem> find_limit_problems(const ClusterView& view);

}  // namespace raftd::view
