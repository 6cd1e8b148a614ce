// Encodes and parses `identity.toml`, which records the owner of a data directory. The file ends with a
// checksum, so an edit or bit rot is detected as corruption instead of yielding a different identity. All
// functions are pure and thread-safe.
#pragma once

#include "base/principal.h"
#include "snapshot/datadir/data_dir.h"

namespace raftd::snapshot {

/// Returns the content of identity.toml for `identity`, including the checksum.
std::string encode_identity(const Identity& identity);
/// Parses the content of identity.toml and verifies its checksum. Errors: damaged, too_new.
Result<Identity> parse_identity(std::string_view text);
/// Checks that `identity`, read from the data directory `path`, belongs to member `name` of `cluster`. An
/// unset `cluster` or an empty `name` is not compared. Errors: conflict, with a hint that names the setting
/// to fix.
Result<void> check_owner(const Identity& identity, const std::string& path, std::optional<ClusterId> cluster,
                         const std::string& name);
/// Checks that the certificate loaded from `dir`, whose subject is `principal`, was issued to the member
/// `identity`. Errors: bad_input.
Result<void> check_certificate(const Identity& identity, const Principal& principal, const std::string& dir);

}  // namespace raftd::snapshot
