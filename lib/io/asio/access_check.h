// Decides whether a new connection is served without a credential, and whether one that this process has dialed may be
// used. StreamSocket::accept() requires an AccessCheck, so no listener can omit the decision, and RealNetwork submits
// every outgoing connection. The decision is taken once per connection, on the loop thread.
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

    /// Returns the decision about the connection `socket`, which was accepted from `queue` and comes from `remote`.
    Admission admit(AcceptQueue& queue, int socket, const SocketAddress& remote, bool uses_tls);
    /// Returns the decision about whoever is at the other end of `socket`, which has just connected without TLS. The
    /// refusal is empty if the connection has already been closed.
    Admission admit_callee(int socket);
    /// Returns how many slow lookups the decisions have needed so far.
    uint64_t slow_lookups() const { return owners_.table_reads(); }

private:
    bool is_admitted(uid_t user) const;
    std::string describe_unlisted(uid_t user) const;

    AccessRules rules_;
    SocketOwners owners_;
};

/// Returns the HelloReject frame for a caller whom a member has not admitted. It reveals nothing about the cluster.
Slice encode_refusal(const Admission& admission);

}  // namespace raftd::io::asio
