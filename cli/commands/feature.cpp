// `raftctl feature`: what the programs of all members support, and switching it on.
#include "cli/cluster/consent.h"
#include "cli/cluster/discover.h"
#include "cli/cluster/membership.h"
#include "cli/text/flags.h"
#include "proto/errors.h"

namespace raftd::cli {
namespace {

struct FeatureOptions {
    uint32_t to = 0;  // --to; 0: the highest that all members support
};

/// The features as the leader has them.
Result<pb::Features> ask(const Context& context, const LocatedCluster& found, const pb::Request& request) {
    TRY(answer, ask_leader(context, found, request));
    if (answer.has_features()) return answer.features();
    return error_of(answer.error());
}

std::string sentence_of(const pb::Features& features) {
    return "feature level " + std::to_string(features.level());
}

/// The highest level that all members support: a raise goes up to it.
uint32_t highest_of_all(const pb::Features& features) {
    uint32_t highest = features.level_max();
    for (const pb::MemberFeatures& member : features.members())
        highest = std::min(highest, member.level_max());
    return std::max(highest, features.level());
}

Json json_of(const pb::Features& features) {
    Json members = Json::array();
    for (const pb::MemberFeatures& member : features.members())
        members.add(Json::object()
                        .add("id", member.id())
                        .add("name", member.name())
                        .add("level_max", if_any(member.level_max())));
    return Json::object()
        .add("level", features.level())
        .add("raisable_to", highest_of_all(features))
        .add("raised", features.raised())
        .add("members", members);
}

Exit feature_show(const Context& context) {
    auto found = find_cluster(context);
    if (!found) return fail(context, found.error());
    pb::Request request;
    request.mutable_features();
    auto features = ask(context, *found, request);
    if (!features) return fail(context, features.error());
    if (context.output != Output::text) {
        print_json(json_of(*features));
        return finish_output(context, Exit::done);
    }
    std::string text = sentence_of(*features) + "\n";
    for (const pb::MemberFeatures& member : features->members())
        text += member.name() + "  " +
                (member.level_max() == 0 ? "not connected" : "up to " + std::to_string(member.level_max())) +
                "\n";
    write_out(text);
    if (highest_of_all(*features) > features->level()) note_hint(context, "raftctl feature raise");
    return finish_output(context, Exit::done);
}

Exit feature_raise(const Context& context, const FeatureOptions& options) {
    auto found = find_cluster(context);
    if (!found) return fail(context, found.error());
    if (auto meant = check_meant(context, *found); !meant) return fail(context, meant.error());
    pb::Request request;
    request.mutable_raise_feature()->set_to(options.to);
    auto features = ask(context, *found, request);
    if (!features) return fail(context, features.error());
    if (context.output != Output::text)
        print_json(json_of(*features));
    else
        write_summary(context, sentence_of(*features) + "\n");
    if (!features->raised() && context.output == Output::text) note(context, "nothing to raise");
    return finish_output(context, Exit::done);
}

}  // namespace

void add_feature(Command& raftctl) {
    Command& command = raftctl.add({.name = "feature",
                                    .arguments = "show|raise",
                                    .group = "running",
                                    .summary = "show and raise the cluster's feature level",
                                    .examples = "raftctl feature show\nraftctl feature raise"});
    command
        .add({.name = "show",
              .summary = "show the cluster's feature level, and each member's",
              .examples = "raftctl feature show\nraftctl feature show -o json"})
        .runs(feature_show);
    Command& raise = command.add({.name = "raise",
                                  .summary = "enable what a new version brings, once all members run it",
                                  .examples = "raftctl feature raise\nraftctl feature raise --to 2"});
    raise.number("--to N", raise.runs(feature_raise).to,
                 "default: the highest level that all members support", {1, 1000});
}

}  // namespace raftd::cli
