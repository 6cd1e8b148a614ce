// What a command wants changed in the members, and the two steps that lead there: new members join as
// learners, then the votes move in one joint change (thesis 4.3). Whatever interrupts a change, the same edit
// leads on from where it stopped. Pure.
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

struct MemberEdit {
    std::vector<conf::MemberSpec> upserts;  // new members, and present ones as they shall be
    std::set<NodeId> removals;
    /// Lines for describe() about gateways, which are not part of the membership.
    std::vector<std::string> gateway_changes = {};
    bool empty() const { return upserts.empty() && removals.empty(); }
};

conf::MemberSpec to_member_spec(const pb::MemberInfo& member);
const pb::MemberInfo* find_by_id(const pb::MemberList& list, NodeId id);
const pb::MemberInfo* find_by_name(const pb::MemberList& list, const std::string& name);

/// From the cluster's members to those of a file. A block without an id is of the member that has its name,
/// else of a new one. Errors: bad_input (a member would get another name).
Result<MemberEdit> diff_members(const pb::MemberList& list, const conf::ClusterSpec& file);
/// What others changed since the file was in step with the members `before`: applying the file would undo it.
/// Steps of an interrupted change to this very file aren't that.
std::vector<std::string> find_reverted_changes(const TargetMembers& before,
                                               const pb::MemberList& current_list,
                                               const conf::ClusterSpec& file);
/// One line for each difference: "~ n2: peer 127.0.0.1:7102 -> 10.0.0.2:7102".
std::vector<std::string> describe_edit(const pb::MemberList& list, const MemberEdit& edit);
/// For each member that cannot help to commit an append, a sentence that says why.
using Impairments = std::map<NodeId, std::string>;
/// Returns a warning such as "2 voters: the cluster no longer survives the loss of one" if changing the
/// voters of `list` to those of `after` uses up the cluster's fault tolerance. Otherwise returns an empty
/// string.
std::string tolerance_warning(const pb::MemberList& list, const TargetMembers& after,
                              const Impairments& impaired);
/// Returns the text for the confirmation prompt ("leave 2 voters: ...") if the removals in `edit` use up the
/// cluster's fault tolerance. Otherwise returns an empty string. Demotions are reversible and do not count.
std::string describe_tolerance_loss(const pb::MemberList& list, const MemberEdit& edit,
                                    const Impairments& impaired = {});

/// The edit for a list that others changed meanwhile: of present members only the fields that it was about.
/// `base`: the list that it was worked out from. Errors: conflict (somebody else has a new member's id by
/// now).
Result<MemberEdit> rebase_edit(const pb::MemberList& base, const pb::MemberList& current_list,
                               const MemberEdit& edit);

/// The steps. All members have ids by then.
/// First: addresses and priorities are changed, and new members receive the log. If one voter joins and
/// nobody leaves, the leader makes it a voter by itself, so that needs no second step.
TargetMembers members_after_joins(const pb::MemberList& list, const MemberEdit& edit);
/// Second: the members as wanted.
TargetMembers members_after_edit(const pb::MemberList& list, const MemberEdit& edit);

/// Whether `made`, whose data directory is here, is what an earlier call made for this new member and didn't
/// bring to its end. `listed`: the id that cluster.toml has under its name.
bool is_unfinished_join(const pb::MemberList& list, const conf::MemberSpec& on_disk, NodeId listed_id);

}  // namespace raftd::cli
