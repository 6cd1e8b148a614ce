// The directory name that no member may have, for the code that creates members. Pure.
#pragma once

#include <filesystem>

#include "base/result.h"
#include "conf/settings.h"

namespace raftd::conf {

/// Fails with bad_input if the directory of `member` would be the cluster's directory of certificates. Moving or
/// removing that member would take the CA's keys along.
inline Result<void> check_dir_not_reserved(const MemberSpec& member) {
    const std::filesystem::path path = std::filesystem::path(member.data).lexically_normal();
    if (path.empty() || *path.begin() != "tls") return {};
    return error(Errc::bad_input, "the directory `tls` is reserved for certificates, so no member can use it",
                 "choose another name for the member and its directory");
}

}  // namespace raftd::conf
