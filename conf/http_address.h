// The meaning of `http` in cluster.toml: the address of the member's gateway, "off", or absent. A member
// without the key has no gateway, but gets one when it is added or replaced.
#pragma once

#include <string_view>

#include "conf/settings.h"

namespace raftd::conf {

/// The value of `http` that disables a member's gateway.
inline constexpr const char* kHttpOff = "off";

inline bool has_gateway(const MemberSpec& member) { return !member.http.empty() && member.http != kHttpOff; }

/// Returns true if listening on `host` means listening on all addresses of the machine.
inline bool is_wildcard_host(std::string_view host) { return host == "0.0.0.0" || host == "::"; }

}  // namespace raftd::conf
