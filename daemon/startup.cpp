#include "daemon/startup.h"

#include <algorithm>

#include "base/uuid.h"
#include "conf/load.h"

namespace raftd::daemon {

uint32_t chunk_bytes_for(const conf::NodeSettings& settings) {
    return static_cast<uint32_t>(std::clamp<uint64_t>(settings.log.buffer_bytes / 8, 4096, kChunkBytes));
}

raft::Options core_options(const conf::NodeSettings& settings, const snapshot::Genesis& manifest) {
    raft::Options options;
    options.heartbeat = settings.raft.heartbeat_interval;
    options.election_timeout = settings.raft.election_timeout;
    options.disk_stall_max = settings.raft.election_timeout;
    options.batch_bytes_max = settings.raft.batch_bytes_max;
    options.in_flight_bytes_max = settings.raft.in_flight_bytes_max;
    options.min_members = manifest.min_members;  // max_members counts names: MemberRequests
    return options;
}

Result<std::vector<ClusterConfig>> recover_configs(const snapshot::CurrentManifest& current,
                                                   const wal::RecoveryResult& recovered) {
    std::vector<ClusterConfig> configs{cluster_config_at(current, recovered.base.index)};
    for (const auto& config : recovered.configs) {
        auto decoded = decode_cluster_config(config.index, config.body);
        if (!decoded)
            return error(Errc::damaged, "the membership entry " + std::to_string(raw(config.index)) +
                                            " of the log can't be read");
        configs.push_back(std::move(*decoded));
    }
    if (!current.snapshot) return configs;
    const Index commit = snapshot_commit_index(current, recovered.last.index);
    for (const snapshot::SnapshotConfig& saved : current.snapshot->configs) {
        const auto position = std::ranges::lower_bound(configs, saved.index, {}, &ClusterConfig::index);
        const bool exists = position != configs.end() && position->index == saved.index;
        if (saved.index > recovered.base.index && saved.index <= commit && !exists)
            configs.insert(position, snapshot::to_cluster_config(saved));
    }
    return configs;
}

std::vector<ConfigEntry> to_core_configs(const std::vector<ClusterConfig>& configs) {
    std::vector<ConfigEntry> entries;
    for (const ClusterConfig& config : configs) entries.push_back({config.index, config.membership});
    return entries;
}

Index snapshot_commit_index(const snapshot::CurrentManifest& current, Index last) {
    return current.snapshot ? std::min(current.snapshot->at.index, last) : Index{};
}

Index recover_commit_index(const snapshot::DataDir& dir, const wal::RecoveryResult& recovered,
                           Index applied) {
    const Index recorded = dir.boots.durable_end ? dir.boots.durable_end->commit : Index{};
    // The configurations in a hole are unknown, unless the snapshot has them.
    const Index intact = recovered.holes.empty() ? recovered.last.index : recovered.holes.front().from.index;
    return std::max(snapshot_commit_index(dir.current, recovered.last.index),
                    std::min(std::max(recorded, applied), intact));
}

Result<void> check_owner(const snapshot::DataDir& dir, const NodeOptions& options) {
    const auto& identity = dir.identity;
    if (options.principal)
        TRY_VOID(check_certificate(identity, *options.principal, options.settings.tls.folder));
    return snapshot::check_owner(
        identity, dir.path, options.cluster_spec ? std::optional(options.cluster_spec->id) : std::nullopt,
        options.settings.name);
}

snapshot::AddressHints address_hints_of(const std::optional<conf::ClusterSpec>& spec,
                                        const ClusterConfig& config) {
    snapshot::AddressHints hints;
    if (!spec || Index{spec->config_index} < config.index) return hints;
    for (const conf::MemberSpec& member : spec->members)
        if (auto it = config.infos.find(member.id); it != config.infos.end())
            hints.push_back(snapshot::make_address_hint(it->second, member.peer, member.client));
    return hints;
}

Result<MemberInfo> resolve_self(const Context& context) {
    const snapshot::Identity& self = context.dir.identity;
    const NodeOptions& options = context.options;
    if (auto it = context.members.find(self.id); it != context.members.end()) return it->second;
    MemberInfo info{
        .id = self.id, .name = self.name, .peer = {}, .client = {}, .incarnation = self.incarnation};
    // With addresses of its own it is to replace the one that the file has.
    const conf::MemberSpec* listed = options.cluster_spec && options.peer.empty()
                                         ? conf::find_member(*options.cluster_spec, self.name)
                                         : nullptr;
    const bool id_differs = listed != nullptr && listed->id != NodeId{} && listed->id != self.id;
    info.peer = options.peer, info.client = options.client;
    if (listed != nullptr && !id_differs) info.peer = listed->peer, info.client = listed->client;
    if (!info.peer.empty() || !options.settings.listen_peer.empty()) return info;
    std::string description = self.name + " (id " + std::to_string(raw(self.id)) + ")";
    return error(Errc::conflict,
                 description + " is in no configuration of its log, and " +
                     (id_differs ? "the " + self.name + " of cluster.toml is another (id " +
                                       std::to_string(raw(listed->id)) + ")"
                                 : "cluster.toml doesn't have it either") +
                     ": it was removed or replaced, or never added",
                 "raftctl member list shows the members; raftctl member add makes a new one, under a new id");
}

}  // namespace raftd::daemon
