// The file `identity.toml`: who this directory belongs to. It ends with a checksum, so that an edit or rot is
// damage and never another identity. Pure functions; any thread.
#pragma once

#include "base/principal.h"
#include "snapshot/datadir/data_dir.h"

namespace raftd::snapshot {

std::string encode_identity(const Identity& identity);
Result<Identity> parse_identity(std::string_view text);
/// Whether the directory `path` belongs to this cluster's member of this name. An absent cluster and an empty
/// name aren't compared. Errors: conflict, with the key to correct.
Result<void> check_owner(const Identity& identity, const std::string& path, std::optional<ClusterId> cluster,
                         const std::string& name);
/// Whether a certificate, found in `folder`, is that of the member whose directory this is. Errors:
/// bad_input.
Result<void> check_certificate(const Identity& identity, const Principal& principal, const std::string& dir);

}  // namespace raftd::snapshot
