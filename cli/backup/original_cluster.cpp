#include "cli/backup/original_cluster.h"

#include <cerrno>

#include "base/format.h"
#include "cli/backup/open_bucket.h"
#include "cli/local/initial_members.h"
#include "cli/local/ports.h"

namespace raftd::cli {

std::set<uint32_t> list_original_ports(const backup::RestoreSource& source) {
    std::set<uint32_t> ports;
    for (const auto& [id, member] : source.config.infos) {
        if (const auto peer = conf::parse_host_port(member.peer)) ports.insert(peer->port);
        if (const auto client = conf::parse_host_port(member.client))
            ports.insert({uint32_t{client->port}, uint32_t{client->port} + kClientPortOffset});
    }
    return ports;
}

uint32_t find_original_base_port(const backup::RestoreSource& source) {
    std::set<uint32_t> ports;
    for (const auto& [id, member] : source.config.infos) {
        const auto peer = conf::parse_host_port(member.peer);
        const bool can_allocate = peer && uint32_t{peer->port} + 3 * kClientPortOffset < kFirstEphemeralPort;
        if (can_allocate && probe_listen_errno(member.peer) != EADDRNOTAVAIL) ports.insert(peer->port);
    }
    return ports.empty() ? 0 : *ports.begin();
}

std::optional<std::string> find_original_loopback_host(const backup::RestoreSource& source) {
    for (const auto& [id, member] : source.config.infos) {
        if (!conf::is_loopback(member.peer)) continue;
        const int err = probe_listen_errno(member.peer);
        if (err != EADDRNOTAVAIL && err != EAFNOSUPPORT) return conf::parse_host_port(member.peer).value().host;
    }
    return std::nullopt;
}

Result<void> check_no_later_backup(const std::string& location, Duration timeout) {
    if (!backup::is_bucket_location(location))
        return error(Errc::bad_input,
                     fmt::format("invalid value `{}` for --unless-saved: expected s3://BUCKET/PREFIX", location));

    TRY(bucket, open_bucket(location, timeout));
    backup::BucketCatalog catalog(*bucket, std::nullopt);
    using Kind = backup::BackupObject::Kind;
    for (const Kind kind : {Kind::manifest, Kind::part}) {
        TRY(objects, catalog.list(kind, {}, Index{UINT64_MAX}, 1));
        if (objects.empty()) continue;
        return error(Errc::conflict,
                     location +
                         " already contains a backup, so a later cluster has existed, whose records this "
                         "restore would lack",
                     "restore that backup instead, and choose a new prefix for the new cluster's own; with Helm, set "
                     "restore.from and backup.into");
    }
    return {};
}

}  // namespace raftd::cli
