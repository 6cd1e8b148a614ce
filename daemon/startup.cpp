#include "daemon/startup.h"

#include <algorithm>

#include "base/access_list.h"
#include "base/format.h"
#include "conf/config_index.h"
#include "conf/load.h"
#include "conf/units.h"

namespace raftd::daemon {

uint32_t chunk_bytes_for(const conf::NodeSettings& settings) {
    return static_cast<uint32_t>(std::clamp<uint64_t>(settings.log.buffer_bytes / 8, 4096, kChunkBytes));
}

raft::Options core_options(const conf::NodeSettings& settings, const snapshot::Genesis& manifest) {
    raft::Options options;
    options.heartbeat = settings.raft.heartbeat_interval;
    options.election_timeout = settings.raft.election_timeout;
    options.disk_stall_max = settings.raft.election_timeout;
    options.batch_bytes_max = settings.raft.message_bytes();
    options.in_flight_bytes_max = settings.raft.in_flight_bytes_max;
    options.min_members = manifest.min_members;  // MemberRequests enforces max_members, which counts names
    return options;
}

Result<std::vector<ClusterConfig>> recover_configs(const snapshot::CurrentManifest& current,
                                                   const wal::RecoveryResult& recovered) {
    std::vector<ClusterConfig> configs{cluster_config_at(current, recovered.base.index)};
    for (const auto& config : recovered.configs) {
        auto decoded = decode_cluster_config(config.index, config.body);
        if (!decoded)
            return error(Errc::damaged, fmt::format("cannot decode membership entry {} in the log", config.index));
        configs.push_back(std::move(*decoded));
    }
    if (!current.snapshot) return configs;

    // Add the committed configurations that the snapshot has but the log lacks, because their entries are corrupt.
    const Index commit = snapshot_commit_index(current, recovered.last.index);
    for (const snapshot::SnapshotConfig& saved : current.snapshot->configs) {
        const auto position = std::ranges::lower_bound(configs, saved.index, {}, &ClusterConfig::index);
        const bool exists = position != configs.end() && position->index == saved.index;
        if (saved.index > recovered.base.index && saved.index <= commit && !exists)
            configs.insert(position, snapshot::to_cluster_config(saved));
    }
    return configs;
}

Index snapshot_commit_index(const snapshot::CurrentManifest& current, Index last) {
    return current.snapshot ? std::min(current.snapshot->at.index, last) : Index{};
}

Index recover_commit_index(const snapshot::DataDir& dir, const wal::RecoveryResult& recovered, Index applied) {
    const Index recorded = dir.boots.durable_end ? dir.boots.durable_end->commit : Index{};
    // The configurations in a hole are unknown, unless the snapshot has them.
    const Index intact = recovered.holes.empty() ? recovered.last.index : recovered.holes.front().from.index;
    return std::max(snapshot_commit_index(dir.current, recovered.last.index),
                    std::min(std::max(recorded, applied), intact));
}

Result<void> check_owner(const snapshot::DataDir& dir, const NodeOptions& options) {
    const auto& identity = dir.identity;
    if (options.principal) TRY_VOID(check_certificate(identity, *options.principal, options.settings.tls.dir));
    return snapshot::check_owner(identity, dir.path,
                                 options.cluster_spec ? std::optional(options.cluster_spec->id) : std::nullopt,
                                 options.settings.name);
}

Result<void> check_peer_host(const Context& context, const Principal& principal) {
    const Result<MemberInfo> self = resolve_self(context);
    const auto address = self ? conf::parse_host_port(self->peer) : std::nullopt;
    return address ? check_own_host(principal, address->host, context.options.settings.tls.dir) : Result<void>();
}

snapshot::AddressHints address_hints_of(const std::optional<conf::ClusterSpec>& spec, const ClusterConfig& config) {
    snapshot::AddressHints hints;
    if (!spec || Index{spec->config_index} < config.index) return hints;
    if (!conf::has_config_index(*spec)) return hints;  // the file may be outdated without anyone knowing

    for (const auto& [id, info] : config.infos) {
        const conf::MemberSpec* block = conf::find_member(*spec, info.name);
        if (block == nullptr) continue;

        // During a replacement, a name without an ID does not say which of the two members is meant.
        const auto has_name = [&](const auto& other) { return other.second.name == block->name; };
        const bool is_meant =
            block->id == NodeId{} ? std::ranges::count_if(config.infos, has_name) == 1 : block->id == id;
        if (is_meant) hints.push_back(snapshot::make_address_hint(info, block->peer, block->client));
    }
    return hints;
}

Result<MemberInfo> resolve_self(const Context& context) {
    const snapshot::Identity& self = context.dir.identity;
    const NodeOptions& options = context.options;
    if (auto it = context.members.find(self.id); it != context.members.end()) return it->second;

    // A member that is not in its own configuration, such as one that is about to join, takes its addresses from
    // elsewhere.
    MemberInfo info{.id = self.id, .name = self.name, .peer = {}, .client = {}, .incarnation = self.incarnation};
    // cluster.toml counts only without explicit addresses. A member that is started with them is replacing the member
    // of that name in the file.
    const conf::MemberSpec* listed =
        options.cluster_spec && options.peer.empty() ? conf::find_member(*options.cluster_spec, self.name) : nullptr;
    const bool id_differs = listed != nullptr && listed->id != NodeId{} && listed->id != self.id;
    info.peer = options.peer;
    info.client = options.client;
    if (listed != nullptr && !id_differs) {
        info.peer = listed->peer;
        info.client = listed->client;
    }
    if (!info.peer.empty() || !options.settings.listen_peer.empty()) return info;

    const std::string listing = id_differs ? fmt::format("cluster.toml lists {} with id {}", self.name, listed->id)
                                           : "cluster.toml does not list the member";
    return error(Errc::conflict,
                 fmt::format("{} (id {}) is not in the cluster configuration stored in its log, and {}: the "
                             "member was removed, replaced or never added",
                             self.name, self.id, listing),
                 "list the members with raftctl member list, or add a new member with raftctl member add");
}

}  // namespace raftd::daemon
