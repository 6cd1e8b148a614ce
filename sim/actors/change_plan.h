// Plans random membership changes for the simulated operator, and counts their outcomes.
#pragma once

#include <array>
#include <functional>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "base/random.h"
#include "client/member_list.h"

namespace raftd::sim {

/// A kind of membership request that the simulated operator can make.
enum class ChangeKind : uint8_t {
    add_learner,
    add_voter,  // adds a learner that is promoted automatically
    promote,
    demote,
    remove,
    remove_leader,
    replace,      // replaces a member with one that has the same name and a new ID
    replace_all,  // replaces all voters
    address,
    priority,
    shrink_to_dead,  // keeps only voters that are down; refused unless they recover
    healed,          // the change that must succeed after healing; never chosen at random
    // Invalid changes, which the cluster must always refuse.
    dead_address,
    wrong_address,
    used_id,
    // Leadership transfers, which do not change the membership.
    transfer,
    transfer_to_learner,
    count_
};
inline constexpr size_t kChangeKinds = static_cast<size_t>(ChangeKind::count_);
std::string_view text_of(ChangeKind kind);
/// Returns true if a completed request of this kind changes the membership.
constexpr bool changes_members(ChangeKind kind) { return kind < ChangeKind::dead_address; }
/// Returns true if a request of this kind is invalid, so that the cluster must refuse it.
constexpr bool must_be_refused(ChangeKind kind) {
    return kind >= ChangeKind::dead_address && kind < ChangeKind::transfer;
}

/// Counts membership requests by kind and outcome, for one run or a batch of runs.
struct ChangeStats {
    enum class Outcome : uint8_t { completed, refused, abandoned, count_ };
    std::array<std::array<uint64_t, static_cast<size_t>(Outcome::count_)>, kChangeKinds> counts{};

    void record(ChangeKind kind, Outcome outcome) { ++counts[static_cast<size_t>(kind)][static_cast<size_t>(outcome)]; }
    void add(const ChangeStats& other);
    /// Returns the number of completed membership changes, excluding leadership transfers.
    uint64_t completed() const;
    /// Returns one line with `kind=completed/refused/abandoned` for each kind.
    std::string text() const;
    /// Parses a line in the format of text() and adds its counts to this object.
    void parse(std::string_view line);
};

using client::TargetMembers;
/// Computes the target membership from the current member list. Returns std::nullopt if the change is no
/// longer applicable.
using TargetBuilder = std::function<std::optional<TargetMembers>(const pb::MemberList&)>;

/// One membership request within a ChangePlan.
struct ChangeStage {
    TargetBuilder target;
    std::vector<uint64_t> must_catch_up{};  // IDs of the members that must catch up before this stage
};
/// The steps of one operator action: a sequence of membership changes, or a leadership transfer.
struct ChangePlan {
    ChangeKind kind;
    std::vector<ChangeStage> stages{};
    uint64_t transfer_to = 0;             // the target of a leadership transfer; 0 for a membership change
    std::vector<uint32_t> readdressed{};  // members to restart at their new addresses afterward
};

/// Gives plan_change() access to the simulated machines.
struct PlanContext {
    Random& random;
    /// Starts a machine for the new member with ID next_id + `offset`, reusing the machine of an earlier
    /// attempt if there is one. Returns the member's description, or std::nullopt if no machine is available.
    std::function<std::optional<pb::MemberInfo>(const pb::MemberList&, size_t offset, const std::string& name)>
        provision;
    std::function<bool(uint64_t id)> is_down;
};
/// Returns a random plan of the given kind for the members in `list`, or std::nullopt if that kind of change
/// is not currently possible.
std::optional<ChangePlan> plan_change(ChangeKind kind, const pb::MemberList& list, PlanContext& context);
/// Returns a random kind of change, weighted so that the cluster usually has three to five voters.
ChangeKind random_change_kind(const pb::MemberList& list, Random& random);

}  // namespace raftd::sim
