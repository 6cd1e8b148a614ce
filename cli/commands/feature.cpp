// `raftctl feature` shows the feature levels that members and gateways support, and raises the cluster's level.
#include <algorithm>
#include <set>

#include "base/features.h"
#include "base/format.h"
#include "cli/cluster/confirm.h"
#include "cli/framework/flags.h"
#include "cli/local/discover.h"
#include "cli/membership/membership.h"
#include "cli/records/topic_lookups.h"
#include "client/partitions.h"
#include "proto/errors.h"
#include "state/partition_names.h"

namespace raftd::cli {
namespace {

struct FeatureOptions {
    uint32_t to = 0;  // --to; 0 means the highest level that all members and gateways support
    ConfirmOptions confirm;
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

/// Returns the topics whose names end in `:NUMBER`, but that are no partitions.
Result<std::vector<std::string>> find_numbered_topics(Client& client) {
    std::vector<std::string> names;
    TRY_VOID(visit_topics(client, {}, [&](const std::vector<TopicInfo>& topics) {
        std::set<TopicId> partitions;
        for (size_t index = 0; index < topics.size(); ++index) {
            const TopicInfo& topic = topics[index];
            if (base_name_of(topic.name) != topic.name && !partitions.contains(topic.id)) names.push_back(topic.name);
            if (!topic.has_partitions) continue;
            for (const TopicInfo& partition : client::collect_partitions(topics, index))
                partitions.insert(partition.id);
        }
    }));
    return names;
}

/// Returns what programs could no longer do after the raise, as the loss for confirm().
Result<std::string> preview_raise(const Context& context, const LocatedCluster& cluster, uint32_t to) {
    pb::Request request;
    request.mutable_features();
    TRY(features, query_features(context, cluster, request));
    const uint32_t target = to != 0 ? to : features.level_max();
    if (features.level() >= state::kPartitionNamesLevel || target < state::kPartitionNamesLevel) return std::string();

    TRY(connection, connect(context));
    TRY(names, find_numbered_topics(connection.client));
    if (names.empty()) return std::string();
    return fmt::format(
        "reserve names that end in :NUMBER for partitions, so that programs can no longer create topics like {}, "
        "although the existing ones keep working",
        format_short_list(names));
}

Result<Report> feature_raise(const Context& context, const FeatureOptions& options) {
    TRY(cluster, find_cluster(context));
    // The level cannot be lowered again, so it must be clear which cluster is meant.
    TRY_VOID(check_unambiguous_target(context, cluster));
    // A client that may not list the topics may not raise the level either, which the leader explains better.
    const Result<std::string> loss = preview_raise(context, cluster, options.to);
    if (!loss && (loss.error().code != Errc::denied || options.confirm.dry_run)) return loss.error();
    if (auto end = confirm(context, cluster, options.confirm, loss ? *loss : "")) return *end;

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
    FeatureOptions& options = raise.set_handler(feature_raise);
    raise.add_number("--to N", options.to, "target level; default: the highest that all members and gateways support",
                     {1, 1000});
    raise.add_confirm_flags(options.confirm);
}

}  // namespace raftd::cli
