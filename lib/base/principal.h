// Authenticated identities and their permissions. A certificate identifies its holder as a member or a client
// of one cluster by a URI (docs/reference/protocol.md):
//   raftd://<cluster id>/member/3          raftd://<cluster id>/client/append+read/ingest
//
// has_permission() takes every decision about access, for members and gateways alike. All functions are pure.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "base/pattern.h"
#include "base/result.h"
#include "raftd/types.h"

namespace raftd {

/// The permission that a request requires.
enum class Permission : uint8_t {
    any,  // any authenticated peer of this cluster that is not limited
    read,
    append,
    admin,
    cursor,    // use a cursor or a consumer group; the plain `read` permission includes this
    describe,  // learn that a topic exists; every permission for the topic includes this
    monitor,   // see metrics and events, but no records; the plain `read` permission includes this
};
/// Returns the lowercase name of `permission`.
std::string_view name_of(Permission permission);

/// Allows one action on the topics, or the cursors and consumer groups, that match a pattern.
struct Grant {
    Permission action;  // read, append, admin or cursor; none of them implies another
    Pattern pattern;
    bool operator==(const Grant&) const = default;
};
inline constexpr size_t kGrantsMax = 16;
/// Parses `ACTION:PATTERN`. Fails with `bad_input` if the action is unknown or the pattern is invalid.
Result<Grant> parse_grant(std::string_view text);

/// What a client may do. A client has either plain permissions, which apply to the entire cluster, or grants. A client
/// with grants is called limited (docs/internals/design.md#grants).
struct Permissions {
    bool read = false;    // read records, status, events, checkpoints and backups
    bool append = false;  // append records; does not imply `read`
    bool admin = false;   // read, append and change the cluster
    std::vector<Grant> grants = {};
    uint32_t topics_max = 0;  // if not 0, replaces table_share() for topics, and counts those in the `append` grants
    bool monitor = false;     // see metrics and events; never set together with `read`, which includes this
    static Permissions all() { return {true, true, true}; }
    bool is_limited() const { return !grants.empty(); }
    bool operator==(const Permissions&) const = default;
};
/// Returns how much a limited client may hold of a table that all clients share and whose limit is `limit`.
constexpr uint64_t table_share(uint64_t limit) { return (limit + 3) / 4; }
/// Formats `permissions` as `monitor`, `read`, `append`, `append+monitor`, `append+read` or `admin`, or like
/// `read:order/*+cursor:shop+topics:10`. Returns an empty string for the empty set.
std::string text_of(const Permissions& permissions);
/// Parses the result of text_of(). Returns std::nullopt if `text` is empty or invalid, has more than kGrantsMax grants,
/// combines grants with plain permissions, or limits the number of topics without an `append` grant.
std::optional<Permissions> parse_permissions(std::string_view text);

/// What a request refers to: a topic, a pattern of topics, or for Permission::cursor the name of a cursor. The empty
/// name stands for the entire log or the cluster, which no grant covers.
class Subject {
public:
    Subject(std::string_view name = {}) : name_(name) {}
    Subject(const std::string& name) : name_(name) {}
    /// Returns the subject that every grant covers. It suits only a request that returns nothing about topics or
    /// cursors, or whose handler goes on to check each name.
    static Subject some() {
        Subject subject;
        subject.is_some_ = true;
        return subject;
    }
    std::string_view name() const { return name_; }
    bool is_some() const { return is_some_; }

private:
    std::string_view name_;
    bool is_some_ = false;
};
/// Returns true if `permissions` allow the action `required` on `subject`. Plain permissions apply to every subject. A
/// pattern needs one grant that covers all of it. The cursor `kafka/GROUP` is covered by the grants that match GROUP.
bool has_permission(const Permissions& permissions, Permission required, Subject subject = {});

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
    /// Identifies the public key in the certificate, and includes kKeyIdFlag. Is 0 for the holder of a token, and for
    /// the certificates that cannot be revoked: those of members, and those that another authority issued to gateways.
    uint64_t key_id = 0;
    /// Ignores `key_id`, because a new key does not change the identity.
    bool operator==(const Principal& other) const;
};
/// The bit that is set in the ID of every key and in that of no token, so that one number identifies any credential.
inline constexpr uint64_t kKeyIdFlag = uint64_t{1} << 63;
/// Returns true if `text` has 1 to 64 letters, digits and `-_.`.
bool is_plain_name(std::string_view text);
/// Returns true if `pattern` is `host`, ignoring case, or if it is `*.` followed by `host` without its first label.
bool matches_host(std::string_view pattern, std::string_view host);
/// Returns true if one of `principal.hosts` matches `host`.
bool is_issued_for(const Principal& principal, std::string_view host);
/// Returns an Errc::denied error stating that the client `principal` lacks the permission `required` on `subject`.
/// A limited client gets a hint about grants instead of `hint`.
Error permission_error(const Principal& principal, Permission required, std::string hint, Subject subject = {});

/// Returns the raftd:// URI that identifies `principal` in a certificate.
std::string uri_of(const Principal& principal);
/// Parses a raftd:// URI from a certificate. Returns std::nullopt if the URI is malformed.
std::optional<Principal> parse_principal(std::string_view uri);

}  // namespace raftd
