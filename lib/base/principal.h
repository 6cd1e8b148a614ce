// Who a peer is by its certificate: a member of one cluster, or a client with rights there. The certificate
// has it as a URI (docs/protocol.md):
//   raftd://<cluster id>/member/3          raftd://<cluster id>/client/append+read/ingest
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

#include "base/result.h"
#include "base/types.h"

namespace raftd {

/// What a client may do. A set, since a client that appends needn't be able to read.
struct Permissions {
    bool read = false;    // records, status, events, checkpoints, a saved snapshot
    bool append = false;  // records
    bool admin = false;   // all of these, and changes to the cluster
    static Permissions all() { return {true, true, true}; }
    bool operator==(const Permissions&) const = default;
};
/// `append+read`, `admin`. A set with `admin` has the others too, and is written as that alone.
std::string text_of(const Permissions& permissions);
/// Nothing when a word is unknown, or there is none.
std::optional<Permissions> parse_permissions(std::string_view text);

/// What a request needs.
enum class Permission : uint8_t {
    any,  // anyone who is known to this cluster
    read,
    append,
    admin,
};
std::string_view name_of(Permission permission);
bool has_permission(const Permissions& permissions, Permission required);

struct Principal {
    ClusterId cluster;
    NodeId member{};            // 0: a client
    Permissions permissions{};  // of a client
    std::string name{};         // of a client: letters, digits and `-_.`, 64 at most
    /// True for a peer whose client certificate also names hosts, which only `raftctl tls gate` issues.
    bool is_gateway = false;
    bool operator==(const Principal&) const = default;
};
/// `client ingest may only read: this needs the right append`, with the hint of who says so.
Error permission_error(const Principal& principal, Permission required, std::string hint);

std::string uri_of(const Principal& principal);
std::optional<Principal> parse_principal(std::string_view uri);

}  // namespace raftd
