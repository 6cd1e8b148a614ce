// Decides where a new local member goes. A member takes over the directory that cluster.toml names if its data
// directory is empty. Otherwise it gets a directory next to that one, with its predecessor's settings and with its data
// on the same disk. Existing data is never moved or deleted. Read cli/membership/new_member.h first.
#pragma once

#include "cli/files/directory_builder.h"
#include "cli/local/local_member.h"

namespace raftd::cli {

/// Sets `member.data` to the directory for the new member, and writes the settings that the member inherits. The
/// caller then creates the data directory. `list` is the current membership. Errors: conflict if the predecessor's data
/// occupies a whole disk that still works; bad_input if its settings are invalid; io.
Result<void> place_member(const Context& context, const LocatedCluster& cluster, const pb::MemberList& list,
                          conf::MemberSpec& member, DirectoryBuilder& builder);

}  // namespace raftd::cli
