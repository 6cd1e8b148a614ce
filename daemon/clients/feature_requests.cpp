#include "daemon/clients/feature_requests.h"

#include <algorithm>

#include "base/features.h"
#include "proto/control.pb.h"

namespace raftd::daemon {

void FeatureChanges::show(const Requester& from, const pb::Request&) { answer(from, false); }

uint32_t FeatureChanges::highest_of_all() const {
    uint32_t highest = feature_level_max();
    for (const auto& [id, info] : context_.members)
        if (id != context_.dir.identity.id) highest = std::min(highest, peers_.features(id).value_or(0));
    return highest;
}

uint32_t FeatureChanges::newest_of_any() const {
    uint32_t newest = feature_level_max();
    for (const auto& [id, info] : context_.members)
        newest = std::max(newest, peers_.features(id).value_or(0));
    return newest;
}

/// The members that keep the cluster from `level`, with the reason of each: `n2 (older program, level 1)`.
std::string FeatureChanges::who_lacks(uint32_t level) const {
    std::string who;
    for (const auto& [id, info] : context_.members) {
        bool me = id == context_.dir.identity.id;
        std::optional<uint32_t> has = me ? std::optional(feature_level_max()) : peers_.features(id);
        if (has && *has >= level) continue;
        who += (who.empty() ? "" : ", ") + info.name +
               (has ? " (older program, level " + std::to_string(*has) + ")" : " (not connected)");
    }
    return who;
}

void FeatureChanges::raise(const Requester& from, const pb::Request& request) {
    const uint32_t now = state_.feature_level();
    uint32_t level = request.raise_feature().to();
    if (level == 0) level = std::max(highest_of_all(), now);
    // Refused below, with the names of those who lack it.
    if (request.raise_feature().to() == 0 && level == now && newest_of_any() > now) ++level;
    if (level <= now) return answer(from, false);
    if (std::string who = who_lacks(level); !who.empty())
        return refuse(clients_, from,
                      error(Errc::conflict,
                            "feature level " + std::to_string(level) + " is not supported by " + who +
                                "; the level stays " + std::to_string(now),
                            "start or upgrade those members first; raftctl feature show lists them"));
    auto raised = [this](const Requester& to, const Effects& effects) {
        answer(to, effects.feature_level.has_value());  // another request may have come first
    };
    pb::Command command = command_of(request);
    command.mutable_request()->mutable_raise_feature()->set_to(level);
    if (auto placed = pending_.propose(from, command, raised))
        context_.log(LogLevel::info, "feature_raise")("level", level)("index", placed->index);
}

void FeatureChanges::answer(const Requester& to, bool raised) const {
    pb::Answer said;
    pb::Features& features = *said.mutable_features();
    features.set_level(state_.feature_level());
    features.set_level_max(feature_level_max());
    for (const auto& [id, info] : context_.members) {
        pb::MemberFeatures& member = *features.add_members();
        member.set_id(raw(id));
        member.set_name(info.name);
        bool me = id == context_.dir.identity.id;
        member.set_level_max(me ? feature_level_max() : peers_.features(id).value_or(0));
    }
    features.set_leader(raw(replica_.core().leader()));
    features.set_raised(raised);
    daemon::answer(clients_, to, said);
}

}  // namespace raftd::daemon
