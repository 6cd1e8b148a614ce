// Describes a requested membership change and computes its two steps: new members join as learners, and then
// the voters change in one joint consensus step (thesis 4.3). Edits are idempotent, so applying the same edit
// again resumes an interrupted change. This file performs no I/O.
#pragma once

#include <map>
#include <set>
#include <string>
#include <vector>

#include "client/member_list.h"
#include "conf/load.h"

namespace raftd::cli {

using client::copy_members;
using client::TargetMembers;

/// The members that a command adds, modifies and removes.
struct MemberEdit {
    std::vector<conf::MemberSpec> upserts;  // new members, and the desired state of modified members
    std::set<NodeId> removals;
    /// Lines for describe_edit() about gateways, which are not part of the membership.
    std::vector<std::string> gateway_changes = {};
    /// False if the edit comes from a file without `config_index`, which may be outdated without anyone knowing.
    bool has_base = true;
    /// What the edit turns off only because its file omits a key, as phrases for the confirmation prompt.
    std::vector<std::string> implied_losses = {};
    bool empty() const { return upserts.empty() && removals.empty(); }
};

/// Converts `member` to its cluster.toml form, without `data` and `http`. A learner that awaits promotion
/// counts as a voter.
conf::MemberSpec to_member_spec(const pb::MemberInfo& member);
/// Returns the member of `list` with the given ID, or nullptr if there is none.
const pb::MemberInfo* find_by_id(const pb::MemberList& list, NodeId id);
/// Returns true if the newest settled one of `lists`, which come from different members, shows that `id` was removed.
bool shows_removal(const std::vector<pb::MemberList>& lists, NodeId id);
/// Returns the first member of `list` with the given name, or nullptr if there is none.
const pb::MemberInfo* find_by_name(const pb::MemberList& list, const std::string& name);

/// Returns the edit that turns the membership `list` into the members of `file`. A member of `file` without
/// an ID refers to the member with the same name, or else to a new member. Returns a `bad_input` error if the
/// file changes a member's name or ID.
Result<MemberEdit> diff_members(const pb::MemberList& list, const conf::ClusterSpec& file);
/// Returns a description, such as "n4 joined", of each change between `before` and `current_list` that
/// applying `file` would undo. `before` is the membership when the file was last updated. Changes that agree
/// with the file, such as the steps of an interrupted apply, are not reported.
std::vector<std::string> find_reverted_changes(const TargetMembers& before, const pb::MemberList& current_list,
                                               const conf::ClusterSpec& file);
/// Returns one line for each change that `edit` makes to `list`, such as "~ n2: peer 127.0.0.1:7102 ->
/// 10.0.0.2:7102".
std::vector<std::string> describe_edit(const pb::MemberList& list, const MemberEdit& edit);
/// Returns the text for the confirmation prompt that lists each removal, demotion and changed address in `edit`, such
/// as "remove n4, demote n3". Returns an empty string if there are none.
std::string describe_disruptions(const pb::MemberList& list, const MemberEdit& edit);
/// For each member that cannot help to commit an append, a sentence that says why.
using Impairments = std::map<NodeId, std::string>;
/// Returns a warning such as "2 voters: the cluster can no longer tolerate a voter failure" if changing the
/// voters of `list` to those of `after` leaves fewer than three voters, or reduces the unimpaired voters to a
/// bare majority or less. Returns an empty string otherwise, and also if `list` already has fewer than three
/// voters.
std::string tolerance_warning(const pb::MemberList& list, const TargetMembers& after, const Impairments& impaired);
/// Returns the text for the confirmation prompt ("leave 2 voters: ...") if the cluster would no longer
/// survive the loss of a voter after the removals in `edit` (see tolerance_warning()). Otherwise returns an
/// empty string. Demotions are reversible and do not count.
std::string describe_tolerance_loss(const pb::MemberList& list, const MemberEdit& edit,
                                    const Impairments& impaired = {});

/// Adapts `edit`, which was computed from `base`, to `current_list`, so that concurrent changes to fields
/// that the edit does not modify are preserved. Returns a `conflict` error if the ID of a new member has
/// since been assigned to another member.
Result<MemberEdit> rebase_edit(const pb::MemberList& base, const pb::MemberList& current_list, const MemberEdit& edit);

/// Returns the membership after the first step of `edit`, which changes addresses and priorities and adds the
/// new members as learners. If exactly one voter joins and no member leaves, that learner is marked for
/// automatic promotion, and no second step is needed. Every member in `edit` must have an ID.
TargetMembers members_after_joins(const pb::MemberList& list, const MemberEdit& edit);
/// Returns the membership after the second and final step of `edit`, which removes members and changes roles.
/// Every member in `edit` must have an ID.
TargetMembers members_after_edit(const pb::MemberList& list, const MemberEdit& edit);

/// Returns true if `on_disk`, the member found in a local data directory, was created by an earlier run that
/// did not finish adding it. `listed_id` is the ID that cluster.toml lists for the same name.
bool is_unfinished_join(const pb::MemberList& list, const conf::MemberSpec& on_disk, NodeId listed_id);

}  // namespace raftd::cli
