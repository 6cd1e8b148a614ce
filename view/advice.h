// Findings and hints of view/diagnosis.cpp that do not depend on the other findings.
#pragma once

#include <string>
#include <vector>

#include "view/diagnosis.h"

namespace raftd::view {

/// Returns `finding` with a hint to restart `members`.
Finding with_restart_hint(Finding finding, std::vector<std::string> members);
/// Returns the finding for a member whose process is running on this machine but does not respond.
Finding diagnose_running_member(const MemberView& member, const LocalProcessInfo& process);

/// Returns the responding member from which a recovery keeps the most records, or null if no member is usable.
const MemberView* choose_survivor(const ClusterView& view);

}  // namespace raftd::view
