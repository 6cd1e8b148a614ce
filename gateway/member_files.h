// Lets a gateway run next to a member as a different user. That user is in the member's group and can read
// only the files that share_files() has made group-readable. The gateway needs no write access.
#pragma once

#include <string>

#include "base/result.h"

namespace raftd::gateway {

/// Grants the member's group read access to the files that the gateway needs, and denies the group access to
/// the member's data and to all other keys. `config` is the path of the member's raftd.toml. Must run as the
/// member's user. Fails if the settings are invalid, or if data or a key is accessible to other users and
/// cannot be protected.
Result<void> share_files(const std::string& config);

/// Returns the signing secret in `key_file`. If there is none, fails with a hint that recommends `reissue_command`.
Result<std::string> load_signing_secret(const std::string& key_file, const std::string& reissue_command);

}  // namespace raftd::gateway
