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
struct Rights {
    bool read = false;    // records, status, events, checkpoints, a saved snapshot
    bool append = false;  // records
    bool admin = false;   // all of these, and changes to the cluster
    static Rights all() { return {true, true, true}; }
    bool operator==(const Rights&) const = default;
};
/// `append+read`, `admin`. A set with `admin` has the others too, and is written as that alone.
std::string text_of(const Rights& rights);
/// Nothing when a word is unknown, or there is none.
std::optional<Rights> parse_rights(std::string_view text);

/// What a request needs.
enum class Right : uint8_t {
    any,  // anyone who is known to this cluster
    read,
    append,
    admin,
};
std::string_view name_of(Right right);
bool may(const Rights& rights, Right needed);

struct Certified {
    ClusterId cluster;
    NodeId member{};     // 0: a client
    Rights rights{};     // of a client
    std::string name{};  // of a client: letters, digits and `-_.`, 64 at most
    /// True for a peer whose client certificate also names hosts, which only `raftctl tls gate` issues.
    bool is_gateway = false;
    bool operator==(const Certified&) const = default;
};
/// `client ingest may only read: this needs the right append`, with the hint of who says so.
Error denied(const Certified& who, Right needed, std::string hint);

std::string uri_of(const Certified& who);
std::optional<Certified> parse_certified(std::string_view uri);

}  // namespace raftd
