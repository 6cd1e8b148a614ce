// `raftctl feature` shows the feature levels that members and gateways support, and raises the cluster's level.
#include <algorithm>

#include "base/features.h"
#include "cli/cluster/confirm.h"
#include "cli/framework/flags.h"
#include "cli/local/discover.h"
#include "cli/membership/membership.h"
#include "proto/errors.h"

namespace raftd::cli {
namespace {

struct FeatureOptions {
    uint32_t to = 0;  // --to; 0 means the highest level that all members and gateways support
};

/// Sends `request` to the leader and returns the feature levels from its response.
Result<pb::Features> query_features(const Context& context, const LocatedCluster& cluster, const pb::Request& request) {
    TRY(response, query_leader(context, cluster, request));
    if (response.has_features()) return response.features();
    return decode_error(response.error());
}

std::string format_feature_level(const pb::Features& features) {
    return "feature level " + std::to_string(features.level());
}

/// Returns the highest level that all members and gateways support, but at least the current level.
uint32_t highest_common_level(const pb::Features& features) {
    uint32_t highest = features.level_max();
    for (const pb::MemberFeatures& member : features.members()) highest = std::min(highest, member.level_max());
    for (const pb::MemberFeatures& gateway : features.gateways()) highest = std::min(highest, gateway.level_max());
    return std::max(highest, features.level());
}

Json features_to_json(const pb::Features& features) {
    Json members = Json::array();
    for (const pb::MemberFeatures& member : features.members())
        members.add(Json::object()
                        .add("id", member.id())
                        .add("name", member.name())
                        .add("level_max", null_if_empty(member.level_max())));

    Json gateways = Json::array();
    for (const pb::MemberFeatures& gateway : features.gateways())
        gateways.add(Json::object().add("name", gateway.name()).add("level_max", null_if_empty(gateway.level_max())));

    return Json::object()
        .add("level", features.level())
        .add("raisable_to", highest_common_level(features))
        .add("raised", features.raised())
        .add("members", members)
        .add("gateways", gateways);
}

/// Describes the levels of a member or a gateway. The leader reports 0 if it does not know them.
std::string format_levels(uint32_t level_max, const char* if_unknown) {
    return level_max == 0 ? if_unknown : "up to " + std::to_string(level_max);
}

Result<Report> feature_show(const Context& context) {
    TRY(cluster, find_cluster(context));
    pb::Request request;
    request.mutable_features();
    TRY(features, query_features(context, cluster, request));

    Report report(features_to_json(features));
    report.line("{}", format_feature_level(features));
    for (const pb::MemberFeatures& member : features.members())
        report.line("{}  {}", member.name(), format_levels(member.level_max(), "not connected"));
    for (const pb::MemberFeatures& gateway : features.gateways())
        report.line("gateway {}  {}", gateway.name(), format_levels(gateway.level_max(), "not known yet"));
    if (highest_common_level(features) > features.level()) report.hint("raftctl feature raise");
    return report;
}

Result<Report> feature_raise(const Context& context, const FeatureOptions& options) {
    TRY(cluster, find_cluster(context));
    // The level cannot be lowered again, so it must be clear which cluster is meant.
    TRY_VOID(check_unambiguous_target(context, cluster));
    pb::Request request;
    request.mutable_raise_feature()->set_to(options.to);
    TRY(features, query_features(context, cluster, request));

    Report report(features_to_json(features));
    report.summary(format_feature_level(features) + "\n");
    if (features.raised()) return report;

    report.note("the feature level is unchanged");
    if (options.to == 0 && features.level() < feature_level_max())
        report.hint("the members run an older version than this raftctl; upgrade and restart them first");
    return report;
}

}  // namespace

void add_feature(Command& raftctl) {
    Command& command = raftctl.add_subcommand({.name = "feature",
                                               .arguments = "show|raise",
                                               .group = "running",
                                               .summary = "show and raise the cluster's feature level",
                                               .examples = "raftctl feature show\nraftctl feature raise"});

    command
        .add_subcommand({.name = "show",
                         .summary = "show the feature levels of the cluster, members and gateways",
                         .examples = "raftctl feature show\nraftctl feature show -o json"})
        .set_handler(feature_show);

    Command& raise = command.add_subcommand({.name = "raise",
                                             .summary = "enable new features after an upgrade; cannot be undone",
                                             .examples = "raftctl feature raise\nraftctl feature raise -o json"});
    raise.add_number("--to N", raise.set_handler(feature_raise).to,
                     "target level; default: the highest that all members and gateways support", {1, 1000});
}

}  // namespace raftd::cli
