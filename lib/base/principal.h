// Authenticated identities and their permissions. A certificate identifies its holder as a member or a client
// of one cluster by a URI (docs/reference/protocol.md):
//   raftd://<cluster id>/member/3          raftd://<cluster id>/client/append+read/ingest
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "base/result.h"
#include "raftd/types.h"

namespace raftd {

/// The set of permissions granted to a client. `append` does not imply `read`.
struct Permissions {
    bool read = false;    // read records, status, events, checkpoints and backups
    bool append = false;  // append records
    bool admin = false;   // read, append and change the cluster
    static Permissions all() { return {true, true, true}; }
    bool operator==(const Permissions&) const = default;
};
/// Formats `permissions` as `read`, `append`, `append+read` or `admin`. Returns an empty string for the empty
/// set.
std::string text_of(const Permissions& permissions);
/// Parses permission names joined by `+`. Returns std::nullopt if `text` is empty or contains an unknown
/// name.
std::optional<Permissions> parse_permissions(std::string_view text);

/// The permission that a request requires.
enum class Permission : uint8_t {
    any,  // any authenticated peer of this cluster
    read,
    append,
    admin,
};
/// Returns the lowercase name of `permission`.
std::string_view name_of(Permission permission);
/// Returns true if `permissions` satisfies `required`. `admin` satisfies every requirement.
bool has_permission(const Permissions& permissions, Permission required);

/// The identity of a peer, as stated in its certificate.
struct Principal {
    ClusterId cluster;
    NodeId member{};            // 0 for a client
    Permissions permissions{};  // clients only
    std::string name{};         // clients only; up to 64 letters, digits and `-_.`, or a host name
    /// True for a certificate from `raftctl tls gateway`, and for one that is listed as a gateway or a member.
    bool is_gateway = false;
    /// The trusted DNS names and IP addresses in a certificate from another certificate authority (access_list.h). Such
    /// a certificate states neither `cluster` nor `member`. Empty for the certificates that raftctl issues.
    std::vector<std::string> hosts{};
    bool operator==(const Principal&) const = default;
};
/// Returns true if `pattern` is `host`, ignoring case, or if it is `*.` followed by `host` without its first label.
bool matches_host(std::string_view pattern, std::string_view host);
/// Returns true if one of `principal.hosts` matches `host`.
bool is_issued_for(const Principal& principal, std::string_view host);
/// Returns an Errc::denied error stating that the client `principal` lacks the permission `required`.
Error permission_error(const Principal& principal, Permission required, std::string hint);

/// Returns the raftd:// URI that identifies `principal` in a certificate.
std::string uri_of(const Principal& principal);
/// Parses a raftd:// URI from a certificate. Returns std::nullopt if the URI is malformed.
std::optional<Principal> parse_principal(std::string_view uri);

}  // namespace raftd
