// The rule that a member without TLS listens only on loopback addresses, unless its operator has allowed otherwise.
// The daemon applies the rule at startup, and `raftctl config check` applies it in advance. All functions are pure.
#pragma once

#include <string>
#include <vector>

#include "base/format.h"
#include "base/result.h"
#include "conf/settings.h"
#include "conf/units.h"

namespace raftd::conf {

/// Returns the peer address and the client address on which a member listens. `self` has the addresses `peer` and
/// `client` at which others reach the member.
template <class Member>
std::vector<std::string> listen_addresses(const NodeSettings& settings, const Member& self) {
    return {settings.listen_peer.empty() ? self.peer : settings.listen_peer,
            settings.listen_client.empty() ? self.client : settings.listen_client};
}

/// Fails with Errc::bad_input unless `settings` allow a member to listen on all of `addresses`.
inline Result<void> check_exposure(const NodeSettings& settings, const std::vector<std::string>& addresses) {
    if (!settings.tls.dir.empty() || settings.is_exposed()) return {};
    for (const std::string& address : addresses)
        if (!is_loopback(address))
            return error(Errc::bad_input,
                         fmt::format("{} is not a loopback address: without TLS, anyone who can reach it "
                                     "could read and append records",
                                     address),
                         "create certificates with raftctl tls init; or, on a trusted network, set exposure "
                         "= \"unencrypted\" in the [listen] section of raftd.toml");
    return {};
}

}  // namespace raftd::conf
