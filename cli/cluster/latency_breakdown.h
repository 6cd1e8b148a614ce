// Breaks down append latency by step and by member, so that the user can see which disk or network link is
// slow. docs/guides/running.md explains the steps.
#pragma once

#include <array>
#include <optional>
#include <string>
#include <vector>

#include "base/histogram.h"
#include "cli/cluster/connect.h"
#include "cli/framework/command.h"
#include "proto/control.pb.h"

namespace raftd::cli {

/// Measures the latency of each step of an append over an interval, as the difference between two readings of
/// the histograms that every member maintains.
class LatencyBreakdown {
public:
    /// Takes the baseline reading. Members that do not respond are left out of the breakdown.
    explicit LatencyBreakdown(const LocatedCluster& cluster);
    /// Takes the final reading. `client` holds the latency that the client measured in excess of the leader's
    /// own time.
    void finish(const Histogram<3>& client);

    /// Returns a table of the median and the 99th percentile for each step and member. Call finish() first.
    std::string to_text() const;
    /// Adds the client's and the members' percentiles, in milliseconds, to the object `json`. Call finish()
    /// first.
    void add_to_json(Json& json) const;

private:
    enum Step : size_t { turn, queue, sync, follower, network, commit, kSteps };
    struct MemberLatencies {
        uint64_t id;
        std::string name, address;
        std::optional<pb::Times> baseline{};
        std::array<Histogram<3>, kSteps> steps{};
    };
    std::vector<std::optional<pb::Times>> query_members() const;
    void add_reading(MemberLatencies& member, const pb::Times& now);

    std::vector<MemberLatencies> members_;
    Histogram<3> client_;
};

}  // namespace raftd::cli
