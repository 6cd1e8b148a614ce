// Decides whether a new connection is served without a credential. StreamSocket::accept() requires an AccessCheck, so
// no listener can omit the decision. It is taken once per connection, on the loop thread.
//
// Read next: socket_owners.h.
#pragma once

#include "base/bytes.h"
#include "io/admission.h"
#include "io/asio/access_rules.h"
#include "io/asio/socket_owners.h"

namespace raftd::io::asio {

/// Applies AccessRules to the connections of any number of listeners.
class AccessCheck {
public:
    explicit AccessCheck(AccessRules rules);

    /// Returns the decision about the connection `socket`, which `listener` has accepted from `remote`.
    Admission admit(int listener, int socket, const SocketAddress& remote, bool uses_tls);

private:
    AccessRules rules_;
    SocketOwners owners_;
};

/// Returns the HelloReject frame for a caller whom a member has not admitted. It reveals nothing about the cluster.
Slice encode_refusal(const Admission& admission);

}  // namespace raftd::io::asio
