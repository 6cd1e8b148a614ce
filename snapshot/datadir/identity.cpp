#include "snapshot/datadir/identity.h"

#include <charconv>
#include <map>

#include "base/checksum.h"
#include "base/features.h"
#include "base/format.h"
#include "base/layout.h"
#include "base/uuid.h"

namespace raftd::snapshot {
namespace {

constexpr uint64_t kIdentityFormat = 2;
constexpr std::string_view kComment =
    "# Who this data directory belongs to. Written once by raftctl; an edit makes it damaged.\n";
constexpr std::string_view kChecksumKey = "checksum = \"";

Error corrupt_identity_error(std::string_view reason) {
    return error_in_file(Errc::damaged, {layout::kIdentityFile, 0, std::string(reason)});
}

using KeyValues = std::map<std::string, std::string, std::less<>>;

// Parses a strict subset of TOML: comments, `key = "text"` and `key = number`, without escapes.
Result<KeyValues> parse_key_values(std::string_view text) {
    KeyValues values;
    while (!text.empty()) {
        size_t end = text.find('\n');
        if (end == std::string_view::npos) return corrupt_identity_error("the last line is truncated");
        std::string_view line = text.substr(0, end);
        text.remove_prefix(end + 1);
        if (line.empty() || line.front() == '#') continue;

        size_t equals = line.find(" = ");
        if (equals == std::string_view::npos)
            return corrupt_identity_error("expected a line of the form `key = value`");
        std::string_view value = line.substr(equals + 3);
        if (value.size() >= 2 && value.front() == '"' && value.back() == '"') value = value.substr(1, value.size() - 2);
        values.emplace(line.substr(0, equals), value);
    }
    return values;
}

Result<uint64_t> get_number(const KeyValues& values, std::string_view key) {
    auto it = values.find(key);
    uint64_t value = 0;
    if (it == values.end()) return corrupt_identity_error(std::string(key) + " is missing");
    const std::string& text = it->second;
    auto [end, ec] = std::from_chars(text.data(), text.data() + text.size(), value);
    if (ec != std::errc{} || end != text.data() + text.size())
        return corrupt_identity_error(std::string(key) + " is not a number");
    return value;
}
Result<Uuid> get_uuid(const KeyValues& values, std::string_view key) {
    auto it = values.find(key);
    std::optional<Uuid> id = it == values.end() ? std::nullopt : parse_uuid(it->second);
    if (!id) return corrupt_identity_error(std::string(key) + " is missing or is not a valid ID");
    return *id;
}
Result<std::string> get_string(const KeyValues& values, std::string_view key) {
    auto it = values.find(key);
    if (it == values.end()) return corrupt_identity_error(std::string(key) + " is missing");
    return it->second;
}

}  // namespace

std::string encode_identity(const Identity& identity) {
    std::string text(kComment);
    text += fmt::format("format = {}\n", kIdentityFormat);
    text += fmt::format("cluster_id = \"{}\"\n", to_hex(identity.cluster_id));
    text += fmt::format("cluster_name = \"{}\"\n", identity.cluster_name);
    text += fmt::format("id = {}\n", identity.id);
    text += fmt::format("name = \"{}\"\n", identity.name);
    text += fmt::format("incarnation = \"{}\"\n", to_hex(identity.incarnation));
    uint64_t sum = checksum(as_bytes(text));
    return text + std::string(kChecksumKey) + to_hex(sum) + "\"\n";
}

Result<Identity> parse_identity(std::string_view text) {
    TRY(values, parse_key_values(text));

    // The checksum is verified first, so that a corrupt format number is not mistaken for another version.
    size_t last = text.rfind(kChecksumKey);
    TRY(sum, get_string(values, "checksum"));
    if (last == std::string_view::npos || sum != to_hex(checksum(as_bytes(text.substr(0, last)))))
        return corrupt_identity_error("checksum mismatch");

    TRY(format, get_number(values, "format"));
    if (format < kIdentityFormat) return too_old_error("the data directory");
    if (format > kIdentityFormat)
        return error(Errc::too_new, fmt::format("identity.toml has format {}, but this version supports only format {}",
                                                format, kIdentityFormat));

    TRY(cluster_id, get_uuid(values, "cluster_id"));
    TRY(cluster_name, get_string(values, "cluster_name"));
    TRY(id, get_number(values, "id"));
    TRY(name, get_string(values, "name"));
    TRY(incarnation, get_uuid(values, "incarnation"));
    return Identity{cluster_id, std::move(cluster_name), NodeId{id}, std::move(name), incarnation};
}

Result<void> check_owner(const Identity& identity, const std::string& path, std::optional<ClusterId> cluster,
                         const std::string& name) {
    const bool is_other_cluster = cluster && *cluster != identity.cluster_id;
    if (!is_other_cluster && (name.empty() || name == identity.name)) return {};
    return error(Errc::conflict,
                 fmt::format("{}: belongs to member {} of cluster {} ({}), not to {}", path, identity.name,
                             identity.cluster_name, to_hex(identity.cluster_id),
                             is_other_cluster ? "cluster " + to_hex(*cluster) : "member " + name),
                 is_other_cluster ? "correct the id in cluster.toml, or data_dir in raftd.toml"
                                  : "a member cannot be renamed; correct the name in cluster.toml and "
                                    "raftd.toml, or data_dir in raftd.toml");
}

Result<void> check_certificate(const Identity& identity, const Principal& principal, const std::string& dir) {
    if (!principal.hosts.empty()) return {};  // a certificate from another CA has no IDs; see check_own_host()
    if (principal.cluster == identity.cluster_id && principal.member == identity.id) return {};

    const bool is_client = principal.member == NodeId{};
    const std::string owner =
        is_client ? "client " + principal.name : fmt::format("the member with id {}", principal.member);
    const std::string cluster = principal.cluster == identity.cluster_id
                                    ? std::string()
                                    : fmt::format(" of another cluster ({})", to_hex(principal.cluster));
    return error(Errc::bad_input,
                 fmt::format("{}: the certificate belongs to {}{}, but this member is {} with id {}", dir, owner,
                             cluster, identity.name, identity.id),
                 fmt::format("issue a new certificate with raftctl tls renew {}", identity.name));
}

}  // namespace raftd::snapshot
