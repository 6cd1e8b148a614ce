// Loads the TLS keys that a member's settings name. raftd and raftctl both use this function, so that raftctl refuses
// exactly the certificates that the member would refuse. The simulator has no such files.
#pragma once

#include "conf/tls.h"
#include "io/asio/tls.h"

namespace raftd::daemon {

/// Returns the keys in `settings.tls.dir`, which may be from raftctl or from another certificate authority, or null if
/// TLS is off. Fails with not_found, denied or bad_input if a file is unusable or if the other members would reject the
/// certificate. Pass false for `checks_dates` at startup, which a wrong clock after a power loss must not prevent.
inline Result<std::shared_ptr<const io::asio::TlsKeys>> load_member_keys(const conf::NodeSettings& settings,
                                                                         bool checks_dates) {
    if (settings.tls.dir.empty()) return std::shared_ptr<const io::asio::TlsKeys>();
    TRY(access, conf::parse_access_list(settings.tls));
    return io::asio::TlsKeys::load_member(settings.tls.dir, access, checks_dates);
}

}  // namespace raftd::daemon
