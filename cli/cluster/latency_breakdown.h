// Where the time of appends went during a measurement, step by step and member by member, so that a user sees
// whose disk or network is slow. It is the difference of two readings of the histograms that members keep
// anyway. docs/running.md explains the steps.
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

class LatencyBreakdown {
public:
    /// Takes the first reading, of the members that answer.
    explicit LatencyBreakdown(const LocatedCluster& match);
    /// Takes the second one. `client`: what the client measured beyond the leader's time.
    void finish(const Histogram<3>& client);

    std::string to_text() const;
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
