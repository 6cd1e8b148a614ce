// Decides where a new local member goes. A member takes over the directory that cluster.toml names if its data
// directory is empty. Otherwise it gets a directory next to that one, with its predecessor's settings and with its data
// on the same disk. Existing data is never moved or deleted. Read cli/membership/new_member.h first.
#pragma once

#include "cli/files/directory_builder.h"
#include "cli/local/local_member.h"

namespace raftd::cli {

/// Returns the default settings, except for those on which `member` must agree with `model`, a current member: the
/// timing, the size limits of appends and, if `member` needs it, the permission to listen without TLS.
conf::NodeSettings inherit_shared_settings(const conf::NodeSettings& model, const conf::MemberSpec& member);
/// Returns inherit_shared_settings() for the first local member of `list` whose settings are readable, if there is one.
std::optional<conf::NodeSettings> find_shared_settings(const LocatedCluster& cluster, const pb::MemberList& list,
                                                       const conf::MemberSpec& member);
/// Returns the settings with which the new local `member` would start, apart from its paths and listening ports.
/// Changes nothing. Errors: bad_input if those settings are invalid.
Result<conf::NodeSettings> predict_settings(const LocatedCluster& cluster, const pb::MemberList& list,
                                            const conf::MemberSpec& member);

/// Sets `member.data` to the directory for the new member, and writes the settings that the member inherits,
/// or `defaults` if those are lost. The caller then creates the data directory. `list` is the current membership.
/// Errors: conflict if the predecessor's data occupies a whole disk that still works; bad_input if its settings are
/// invalid; io.
Result<void> place_member(const Context& context, const LocatedCluster& cluster, const pb::MemberList& list,
                          const conf::NodeSettings& defaults, conf::MemberSpec& member, DirectoryBuilder& builder);

}  // namespace raftd::cli
