// Maps the host names in a certificate from another certificate authority (CA) to an identity and permissions. Such a
// CA signs for anyone, so nothing else in the certificate grants anything (docs/internals/design.md#other-cas).
//
// Read next: lib/io/asio/tls_keys.cpp, which applies the list during the handshake.
#pragma once

#include "base/principal.h"

namespace raftd {

/// The host names that are trusted as members, gateways and clients.
class AccessList {
public:
    enum class Role : uint8_t { member, gateway, client };

    /// Adds the comma-separated entries of `text`, which are `NAME` for members, `NAME[=PERMISSIONS]` for gateways and
    /// `NAME=PERMISSIONS` for clients. A name may start with `*.`. Only clients may have grants. Fails with bad_input
    /// at the first invalid entry.
    Result<void> add(Role role, std::string_view text);
    bool has_members() const;
    /// Returns the identity that the first matching entry gives to a certificate for `hosts`, or std::nullopt if no
    /// entry matches. The result has only the hosts that are listed for that role, and is named after the first match.
    /// A wildcard in `hosts` matches only an entry with the same wildcard. If `members_only` is true, the entries of
    /// gateways and clients are ignored.
    std::optional<Principal> identify(const std::vector<std::string>& hosts, bool members_only) const;
    bool operator==(const AccessList&) const = default;

private:
    struct Entry {
        Role role;
        std::string pattern;
        Permissions permissions;
        bool operator==(const Entry&) const = default;
    };
    std::vector<Entry> entries_;
};

/// Returns true if `name` is a DNS name whose first label may be `*`. Returns false for an IP address.
bool is_dns_pattern(std::string_view name);
/// Fails with bad_input if a member's own certificate in `dir` is from another CA and is not valid for `host`.
Result<void> check_own_host(const Principal& principal, const std::string& host, const std::string& dir);

}  // namespace raftd
