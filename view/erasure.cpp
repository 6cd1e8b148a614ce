#include "view/erasure.h"

namespace raftd::view {
namespace {

const char* erasure_state_name(pb::Erasure::State state) {
    if (state == pb::Erasure::DONE) return "done";
    return state == pb::Erasure::BLOCKED ? "blocked" : "running";
}

Json erasure_member_to_json(const pb::Erasure::Member& member) {
    const auto is_erased = member.has_is_erased() ? std::optional(member.is_erased()) : std::nullopt;
    return Json::object().add("name", member.name()).add("erased", is_erased);
}

Json obstacle_to_json(const pb::Erasure::Obstacle& obstacle) {
    return Json::object()
        .add("kind", obstacle.kind())
        .add("subject", obstacle.subject())
        .add("message", obstacle.message())
        .add("hint", obstacle.hint());
}

}  // namespace

void add_erasure(Json& json, const pb::Erasure& erasure) {
    json.add("state", erasure_state_name(erasure.state()))
        .add("obstacles", obstacles_to_json(erasure))
        .add("members", Json::array_of(erasure.members(), erasure_member_to_json));
}

Json obstacles_to_json(const pb::Erasure& erasure) { return Json::array_of(erasure.obstacles(), obstacle_to_json); }

Json remnants_to_json(const pb::Erasure& erasure) { return Json::array_of(erasure.remnants(), obstacle_to_json); }

}  // namespace raftd::view
