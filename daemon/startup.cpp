#include "daemon/startup.h"

#include <algorithm>

#include "base/uuid.h"
#include "conf/load.h"

namespace raftd::daemon {

uint32_t chunk_bytes_for(const conf::NodeSettings& settings) {
    return static_cast<uint32_t>(std::clamp<uint64_t>(settings.log.buffer_bytes / 8, 4096, kChunkBytes));
}

raft::Options core_options(const conf::NodeSettings& settings, const snapshot::Manifest& manifest) {
    raft::Options options;
    options.heartbeat = settings.raft.heartbeat_interval;
    options.election_timeout = settings.raft.election_timeout;
    options.disk_stall_max = settings.raft.election_timeout;
    options.batch_bytes_max = settings.raft.batch_bytes_max;
    options.in_flight_bytes_max = settings.raft.in_flight_bytes_max;
    options.min_members = manifest.min_members;  // max_members counts names: MemberChanges
    return options;
}

Result<std::vector<Configuration>> configs_of(const snapshot::Current& current, const wal::Recovered& found) {
    std::vector<Configuration> configs{configuration_at(current, found.base.index)};
    for (const auto& config : found.configs) {
        auto decoded = decode_configuration(config.index, config.body);
        if (!decoded)
            return error(Errc::damaged, "the membership entry " + std::to_string(raw(config.index)) +
                                            " of the log can't be read");
        configs.push_back(std::move(*decoded));
    }
    if (!current.snapshot) return configs;
    const Index known = committed_in(current, found.last.index);
    for (const snapshot::SnapshotConfig& saved : current.snapshot->configs) {
        const auto behind = std::ranges::lower_bound(configs, saved.index, {}, &Configuration::index);
        const bool there = behind != configs.end() && behind->index == saved.index;
        if (saved.index > found.base.index && saved.index <= known && !there)
            configs.insert(behind, snapshot::configuration_of(saved));
    }
    return configs;
}

std::vector<ConfigAt> for_core(const std::vector<Configuration>& configs) {
    std::vector<ConfigAt> made;
    for (const Configuration& config : configs) made.push_back({config.index, config.membership});
    return made;
}

Index committed_in(const snapshot::Current& current, Index last) {
    return current.snapshot ? std::min(current.snapshot->at.index, last) : Index{};
}

Index known_commit(const snapshot::DataDir& dir, const wal::Recovered& found, Index applied) {
    const Index recorded = dir.boots.durable_end ? dir.boots.durable_end->commit : Index{};
    // The configurations in a hole are unknown, unless the snapshot has them.
    const Index intact = found.holes.empty() ? found.last.index : found.holes.front().from.index;
    return std::max(committed_in(dir.current, found.last.index),
                    std::min(std::max(recorded, applied), intact));
}

Result<void> check_owner(const snapshot::DataDir& dir, const NodeOptions& options) {
    const auto& identity = dir.identity;
    if (options.certified)
        TRY_VOID(check_certificate(identity, *options.certified, options.settings.tls.folder));
    return snapshot::check_owner(identity, dir.path,
                                 options.file ? std::optional(options.file->id) : std::nullopt,
                                 options.settings.name);
}

snapshot::AddressHints addresses_of(const std::optional<conf::ClusterSpec>& file, const Configuration& now) {
    snapshot::AddressHints hints;
    if (!file || Index{file->config_index} < now.index) return hints;
    for (const conf::MemberSpec& member : file->members)
        if (auto known = now.infos.find(member.id); known != now.infos.end())
            hints.push_back(snapshot::hint_for(known->second, member.peer, member.client));
    return hints;
}

Result<MemberInfo> own_place(const Context& context) {
    const snapshot::Identity& me = context.dir.identity;
    const NodeOptions& options = context.options;
    if (auto known = context.members.find(me.id); known != context.members.end()) return known->second;
    MemberInfo info{.id = me.id, .name = me.name, .peer = {}, .client = {}, .incarnation = me.incarnation};
    // With addresses of its own it is to replace the one that the file has.
    const conf::MemberSpec* listed =
        options.file && options.peer.empty() ? conf::find_member(*options.file, me.name) : nullptr;
    const bool other = listed != nullptr && listed->id != NodeId{} && listed->id != me.id;
    info.peer = options.peer, info.client = options.client;
    if (listed != nullptr && !other) info.peer = listed->peer, info.client = listed->client;
    if (!info.peer.empty() || !options.settings.listen_peer.empty()) return info;
    std::string who = me.name + " (id " + std::to_string(raw(me.id)) + ")";
    return error(Errc::conflict,
                 who + " is in no configuration of its log, and " +
                     (other ? "the " + me.name + " of cluster.toml is another (id " +
                                  std::to_string(raw(listed->id)) + ")"
                            : "cluster.toml doesn't have it either") +
                     ": it was removed or replaced, or never added",
                 "raftctl member list shows the members; raftctl member add makes a new one, under a new id");
}

}  // namespace raftd::daemon
