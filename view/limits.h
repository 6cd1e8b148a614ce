// Explains the alarms limit_near and limit_reached of members and gateways, for the summary of a cluster,
// `raftctl why`, `raftctl doctor` and the dashboard. See LimitUsage in base/alarm.h.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "proto/control.pb.h"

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

/// The limits that a member or a gateway reports.
using LimitStatuses = google::protobuf::RepeatedPtrField<pb::LimitStatus>;
/// Returns the printable name of the client that is at the limit `name`, or an empty string if `limits` name none.
std::string find_limit_client(const LimitStatuses& limits, std::string_view name);

/// Returns the problems that the members and gateways in `view` report, starting with the limits that have been
/// reached. A limit of the cluster appears once, although every member reports it.
std::vector<LimitProblem> find_limit_problems(const ClusterView& view);

}  // namespace raftd::view
