// The flags with which `raftctl token create` and `raftctl tls client` describe what a credential allows. Main thread
// only.
//
// Read next: lib/base/principal.h, which defines permissions and grants.
#pragma once

#include "base/principal.h"
#include "cli/framework/flags.h"

namespace raftd::cli {

/// The values of --permissions, --allow and --topics-max.
struct PermissionFlags {
    Permissions plain = {};
    std::vector<std::string> grants = {};
    uint32_t topics_max = 0;

    /// Declares --permissions for `command`.
    Flag add_plain_to(Command& command);
    /// Declares all three flags for `command`.
    void add_to(Command& command);
    /// Returns the permissions that the flags describe. Fails with `bad_input` if they are missing or invalid.
    Result<Permissions> resolve() const;
};

/// Returns the shell-quoted flags that describe `permissions`.
std::string format_permission_flags(const Permissions& permissions);

}  // namespace raftd::cli
