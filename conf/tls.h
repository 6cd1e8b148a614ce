// Interprets the lists in the `[tls]` section of raftd.toml, which apply to certificates from another certificate
// authority. Read next: lib/base/access_list.h.
#pragma once

#include "base/access_list.h"
#include "conf/settings.h"

namespace raftd::conf {

/// Parses the three lists of `settings`. Members take precedence over gateways, and gateways over clients. Fails with
/// bad_input if an entry is invalid.
inline Result<AccessList> parse_access_list(const TlsSettings& settings) {
    AccessList access;
    TRY_VOID(access.add(AccessList::Role::member, settings.members));
    TRY_VOID(access.add(AccessList::Role::gateway, settings.gateways));
    TRY_VOID(access.add(AccessList::Role::client, settings.clients));
    return access;
}

}  // namespace raftd::conf
