#include "daemon/requests/feature_requests.h"

#include <algorithm>

#include "base/features.h"
#include "base/format.h"
#include "proto/control.pb.h"

namespace raftd::daemon {
namespace {

/// Returns the level for a request that names none: the highest that all members and gateways are known to support.
uint32_t choose_level(const pb::Features& features) {
    uint32_t common = features.level_max(), highest = features.level_max();
    for (const pb::MemberFeatures& member : features.members()) {
        common = std::min(common, member.level_max());
        highest = std::max(highest, member.level_max());
    }
    for (const pb::MemberFeatures& gateway : features.gateways()) common = std::min(common, gateway.level_max());
    if (common > features.level()) return common;

    // If only some members support a higher level, try that level, so that the error names what prevents it.
    return std::min(highest, features.level() + 1);
}

/// Fails unless all members and gateways are known to support `level`.
Result<void> check_all_support(const pb::Features& features, uint32_t level) {
    std::vector<std::string> lacking, unknown;
    for (const pb::MemberFeatures& member : features.members()) {
        if (member.level_max() == 0)
            lacking.push_back(member.name() + " (not connected)");
        else if (member.level_max() < level)
            lacking.push_back(fmt::format("{} (older version, level {})", member.name(), member.level_max()));
    }
    for (const pb::MemberFeatures& gateway : features.gateways()) {
        if (gateway.level_max() == 0)
            unknown.push_back(gateway.name());
        else if (gateway.level_max() < level)
            lacking.push_back(fmt::format("gateway {} (older version, level {})", gateway.name(), gateway.level_max()));
    }

    if (!lacking.empty())
        return error(Errc::conflict,
                     fmt::format("feature level {} is not supported by {}; the level remains {}", level,
                                 fmt::join(lacking, ", "), features.level()),
                     "start or upgrade those members, and upgrade or stop those gateways");

    // The client retries, because such a gateway soon sends a heartbeat or loses its lease.
    if (!unknown.empty())
        return error(Errc::unavailable,
                     fmt::format("the leader does not know the feature level of gateway {} yet", unknown.front()));
    return {};
}

}  // namespace

void FeatureRequests::handle_show(const Requester& from, const pb::Request&) {
    if (gateways_.check_ready(from)) send_features(from, false);
}

void FeatureRequests::handle_raise(const Requester& from, const pb::Request& request) {
    if (!pending_.check_accepting(from) || !gateways_.check_ready(from)) return;

    const pb::Features features = describe();
    const uint32_t level = request.raise_feature().to() != 0 ? request.raise_feature().to() : choose_level(features);
    if (level <= features.level()) return send_features(from, false);
    if (const Result<void> supported = check_all_support(features, level); !supported)
        return send_error(clients_, from, supported.error(), context_.dir.identity.id);

    auto on_applied = [this](const Requester& to, const state::ApplyResult& effects) {
        send_features(to, effects.feature_level.has_value());  // another request may have come first
    };
    pb::Command command = state::command_of(request);
    command.mutable_request()->mutable_raise_feature()->set_to(level);
    const std::optional<EntryHeader> entry = pending_.propose(from, command, on_applied);
    if (!entry) return;

    // From now on, no older gateway may register, although the raise is not applied yet.
    gateways_.require_feature_level(level);
    context_.log(LogLevel::info, "feature_raise")("level", level)("index", entry->index);
}

pb::Features FeatureRequests::describe() const {
    pb::Features features;
    features.set_level(state_.feature_level());
    features.set_level_max(feature_level_max());
    for (const auto& [id, info] : context_.members) {
        pb::MemberFeatures& member = *features.add_members();
        member.set_id(raw(id));
        member.set_name(info.name);
        const bool is_self = id == context_.dir.identity.id;
        member.set_level_max(is_self ? feature_level_max() : peers_.feature_level(id).value_or(0));
    }
    gateways_.add_gateways(features);
    return features;
}

void FeatureRequests::send_features(const Requester& to, bool raised) const {
    pb::Response response;
    *response.mutable_features() = describe();
    response.mutable_features()->set_raised(raised);
    daemon::send_response(clients_, to, response);
}

}  // namespace raftd::daemon
