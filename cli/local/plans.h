// Decides which members `start`, `stop` and `destroy` act on. These functions read only a Survey and do no I/O, so
// tests/unit/cli/plans_test.cpp covers their cases with tables. `names` holds the command's arguments, and selects all
// local members if it is empty.
#pragma once

#include "cli/local/survey.h"

namespace raftd::cli {

struct StartPlan {
    std::vector<LocalMember> members;  // all that are selected, in the order of cluster.toml
    std::vector<LocalMember> stopped, running;
    bool can_form_quorum = false;  // after the start, provided that all remote voters are running
};
/// Selects the members to start or restart. Errors: those of check_member_dirs(), local_members() and
/// check_accessible().
Result<StartPlan> plan_start(const Survey& survey, const std::vector<std::string>& names);
/// Returns the error of `start` for a `name` that cluster.toml does not list. `client` is the address of that member if
/// the cluster has it.
Error unlisted_member_error(const LocatedCluster& cluster, const std::vector<LocalMember>& on_disk,
                            const std::string& name, const std::optional<std::string>& client);

/// Selects the members to stop. Includes running members that cluster.toml omits or lists with another directory.
/// Errors: those of local_members().
Result<std::vector<LocalMember>> plan_stop(const Survey& survey, const std::vector<std::string>& names);

struct DestroyPlan {
    std::vector<LocalMember> members;  // to remove
    std::vector<LocalMember> former;   // not listed in cluster.toml, and therefore kept
};
/// Selects the members to remove. Fails with conflict if anything of the cluster directory is still running, except for
/// the gateways of `members`. Requires SurveyScope::all_users.
Result<DestroyPlan> plan_destroy(const Survey& survey);

/// Fails with conflict if `state` is a process that was started with another member's raftd.toml.
Result<void> check_process_matches(const MemberProgram& program, const ProcessState& state);
/// Fails with conflict if a selected member or its gateway runs and is not one of `known`, unless it certainly belongs
/// to another cluster directory. Requires SurveyScope::all_users.
Result<void> check_no_other_members(const Survey& survey, const std::vector<LocalMember>& known,
                                    const std::vector<std::string>& names);
/// Returns the unidentified processes of `survey`, without those of `known`. Requires SurveyScope::all_users.
std::vector<pid_t> list_unidentified_processes(const Survey& survey, const std::vector<LocalMember>& known);

}  // namespace raftd::cli
