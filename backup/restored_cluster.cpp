#include "backup/restored_cluster.h"

#include <algorithm>
#include <cstring>

#include "base/checksum.h"
#include "base/format.h"
#include "base/layout.h"
#include "conf/edit.h"
#include "conf/load.h"
#include "conf/reserved_dir.h"
#include "conf/units.h"
#include "io/staging_dir.h"
#include "proto/control.pb.h"
#include "wal/offline.h"

namespace raftd::backup {
namespace {

constexpr const char* kNoOverwriteHint = "choose another directory: a restore never overwrites anything";

Result<void> check_restore_dirs(const RestoredCluster& cluster) {
    bool has_local_member = false;
    for (const conf::MemberSpec& member : cluster.spec.members) {
        if (member.data.empty()) continue;
        has_local_member = true;
        TRY_VOID(conf::check_dir_not_reserved(member));
        if (!conf::is_valid_name(member.data))
            return error(
                Errc::bad_input,
                fmt::format("member {}: data = \"{}\" is not a plain directory name, so it cannot be created in {}",
                            member.name, member.data, cluster.dir));
    }
    if (has_local_member) return {};
    return error(Errc::bad_input,
                 "no member of the new cluster has a `data` setting, so none would run on this machine",
                 "set data = \"NAME\" in cluster.toml for each member on this machine");
}

RestorePlan make_restore_plan(const RestoreSource& source, const RestoredCluster& cluster) {
    RestorePlan plan;
    plan.cluster_id = cluster.spec.id;
    plan.cluster_name = cluster.spec.name;
    plan.replaced_clusters = cluster.replaced_clusters;
    plan.restore_point = source.truncation;
    if (source.has_log_entries()) plan.log_end = source.last.index;
    plan.newest_tokens = source.newest_tokens;
    plan.compression_level = cluster.compression_level;
    plan.should_continue = cluster.should_continue;

    // Derive the incarnations, and therefore the genesis, from the end of the log. Members that were restored
    // from different logs then reject each other.
    const ClusterId id{cluster.spec.id.high, cluster.spec.id.low ^ source.last.chain};
    for (const conf::MemberSpec& member : cluster.spec.members)
        plan.members.push_back({member.id, member.name, member.peer, member.client,
                                snapshot::genesis_incarnation(id, member.id), member.learner, member.priority});
    std::ranges::sort(plan.members, {}, [](const auto& member) { return member.id; });
    return plan;
}

/// Creates the data directory without its log, and returns the genesis at which the log must begin.
Result<snapshot::Genesis> create_restored_data_dir(io::Files& files, const std::string& data_dir,
                                                   const RestoreSource& source, const RestorePlan& plan, NodeId self) {
    if (source.backup) {
        TRY(restored, restore_data_dir(files, data_dir, *source.backup, plan, self));
        return std::move(restored.genesis);
    }

    snapshot::Genesis genesis = source.dir.genesis;
    genesis.cluster_id = plan.cluster_id;
    genesis.cluster_name = plan.cluster_name;
    genesis.chain_before = source.dir.base.chain;
    genesis.min_members = 0;  // The minimum applied only to the old membership.
    // A copied log is replayed under its original policy, and end_copied_log() then turns that policy off.
    if (!source.has_log_entries()) genesis.retention = {};
    genesis.members = plan.members;
    genesis.replaced_clusters = plan.replaced_clusters;
    TRY_VOID(snapshot::create_data_dir(files, data_dir, genesis, self));
    return genesis;
}

/// Appends an entry with the term and the timestamp of the preceding entry, which are the same on every machine.
Result<void> append_restore_entry(wal::OfflineWriter& writer, EntryKind kind, ByteView body) {
    EntryHeader header{};
    header.kind = kind;
    header.body_bytes = static_cast<uint32_t>(body.size());
    header.body_checksum = checksum(body);
    finalize_header(header, writer.end(), writer.end().term, writer.end().timestamp_ms);
    std::vector<std::byte> entry(sizeof header);
    std::memcpy(entry.data(), &header, sizeof header);
    entry.insert(entry.end(), body.begin(), body.end());
    return writer.append(entry);
}

/// Appends the entries that end a copied log: a membership entry that supersedes all configurations of the old
/// cluster, and commands that turn the retention policy off, pause the rules and revoke the revoked keys of `tokens`.
/// Returns the index of the membership entry.
///
/// The new leader may propose a trim while it is still replaying the log under the old policy. That trim has no effect,
/// because a trim by the policy is checked against the policy again when it is applied.
Result<Index> end_copied_log(wal::OfflineWriter& writer, const snapshot::Genesis& genesis,
                             const SourceRetention& retention, const pb::TokenTable& tokens) {
    const snapshot::ClusterConfig config = snapshot::genesis_config(genesis);
    TRY_VOID(append_restore_entry(writer, EntryKind::membership,
                                  snapshot::encode_cluster_config(config.membership, config.infos)));
    const Index config_index = writer.end().index;

    pb::Command turn_off, pause;
    pb::RetentionChange& change = *turn_off.mutable_request()->mutable_change_retention();
    change.set_bytes(0);
    change.set_age_ms(0);
    change.set_records(0);
    pause.mutable_request()->mutable_change_rule()->set_op(pb::RuleChange::PAUSE);

    if (retention.has_had_policy)
        TRY_VOID(append_restore_entry(writer, EntryKind::command, as_bytes(turn_off.SerializeAsString())));
    if (retention.needs_pause)
        TRY_VOID(append_restore_entry(writer, EntryKind::command, as_bytes(pause.SerializeAsString())));
    const pb::Command revoke = state::make_revocation_command(tokens, genesis.cluster_id);
    if (!tokens.revoked_keys().empty())
        TRY_VOID(append_restore_entry(writer, EntryKind::command, as_bytes(revoke.SerializeAsString())));
    return config_index;
}

/// Copies the source's log entries into `data_dir` and returns the index of the active configuration.
Result<Index> write_restored_log(io::Files& files, const std::string& data_dir, const RestoreSource& source,
                                 const snapshot::Genesis& genesis, const RestoredCluster& cluster, NodeId self,
                                 const SourceRetention& retention) {
    auto member = std::ranges::find_if(genesis.members, [self](const auto& candidate) { return candidate.id == self; });

    wal::Options options;
    options.dir = data_dir + "/wal";
    options.cluster_id = genesis.cluster_id;
    options.incarnation = member->incarnation;
    options.base = snapshot::genesis_point(genesis);
    options.salt_seed = cluster.salt_seed + raw(self);

    wal::OfflineWriter writer(files, options, {source.last.term, NodeId{}});
    TRY_VOID(for_each_log_chunk(files, source, [&](ByteView entries) -> Result<void> {
        if (!cluster.should_continue()) return error(Errc::failed, "interrupted; nothing was created");
        return writer.append(entries);
    }));

    if (writer.end().index != source.last.index || writer.is_inside_append())
        return error(Errc::conflict, source.dir.path + " changed while it was being read");

    const auto& tokens = source.newest_tokens ? source.newest_tokens : retention.tokens;
    TRY(config_index, source.has_log_entries() ? end_copied_log(writer, genesis, retention, *tokens)
                                               : Result<Index>(writer.end().index));
    TRY_VOID(writer.finish());
    return config_index;
}

/// Returns the content of layout::kOriginFile for a cluster that continues the log of `original`.
std::string format_origin(const snapshot::Genesis& original) {
    std::string text = to_hex(original.cluster_id) + "\n";
    for (const ClusterId cluster : original.replaced_clusters) text += to_hex(cluster) + "\n";
    return text;
}

std::string render_member_settings(const conf::MemberSpec& member, conf::NodeSettings settings) {
    settings.cluster = layout::kClusterFileFromMember;
    settings.name = member.name;
    settings.data_dir = "data";
    return conf::render_node_toml(settings);
}

/// Writes `text` to `path`, which is below one of `dirs`. Creates the directories in between, and adds them to `dirs`.
Result<void> write_member_file(io::Files& files, const std::string& path, const std::string& text,
                               std::vector<std::string>& dirs) {
    std::vector<std::string> missing;
    for (std::string dir = io::parent_dir(path); std::ranges::count(dirs, dir) == 0; dir = io::parent_dir(dir))
        missing.insert(missing.begin(), dir);
    for (const std::string& dir : missing) TRY_VOID(io::create_dir(files, dirs.emplace_back(dir)));

    return io::write_text_file(files, io::parent_dir(path), path.substr(path.rfind('/') + 1).c_str(), text);
}

}  // namespace

bool renumber_members(conf::ClusterSpec& spec, NodeId next_id) {
    auto is_used = [next_id](const conf::MemberSpec& member) { return member.id < next_id; };
    if (std::ranges::none_of(spec.members, is_used)) return false;
    for (conf::MemberSpec& member : spec.members) member.id = member.id + (raw(next_id) - 1);
    return true;
}

Result<snapshot::Genesis> create_restored_cluster(io::Files& files, const RestoreSource& source,
                                                  const RestoredCluster& cluster) {
    TRY_VOID(check_restore_dirs(cluster));
    RestorePlan plan = make_restore_plan(source, cluster);
    TRY(retention, source.has_log_entries() ? read_source_retention(files, source) : SourceRetention{});

    // Everything is built in a staging directory, which gets its final name last. A crash therefore never leaves an
    // incomplete cluster under that name.
    TRY_VOID(io::create_staging_dir(files, cluster.dir, "restore", kNoOverwriteHint));
    cluster.on_staging_created();
    const std::string staging = io::staging_dir_path(cluster.dir);

    snapshot::Genesis genesis;
    conf::ClusterSpec spec = cluster.spec;
    std::vector<std::string> dirs;
    for (const conf::MemberSpec& member : spec.members) {
        if (member.data.empty()) continue;

        const std::string member_dir = dirs.emplace_back(staging + "/" + member.data), data = member_dir + "/data";
        TRY_VOID(io::create_dir(files, member_dir));
        TRY_VOID(io::write_text_file(files, member_dir, layout::kSettingsFile,
                                     render_member_settings(member, cluster.settings)));
        TRY(member_genesis, create_restored_data_dir(files, data, source, plan, member.id));
        TRY(config_index, write_restored_log(files, data, source, member_genesis, cluster, member.id, retention));
        TRY_VOID(io::write_text_file(files, data, layout::kOriginFile, format_origin(source.dir.genesis)));

        // All members must get the same genesis, or they would reject each other. Each member reads the archive with
        // the restore point again, and another process may have replaced that file.
        if (!plan.sibling_dir.empty() && snapshot::genesis_hash(member_genesis) != snapshot::genesis_hash(genesis))
            return error(Errc::damaged, "the source of the restore changed while it was being read",
                         "stop whatever writes to the source, and restore again");
        genesis = std::move(member_genesis);
        // The next member copies its archives from this one.
        plan.sibling_dir = data;
        spec.config_index = raw(config_index);
    }

    for (const auto& [path, text] : cluster.member_files)
        TRY_VOID(write_member_file(files, staging + "/" + path, text, dirs));

    // Record the new config_index, because `member apply` rejects a file that names an older configuration.
    std::string text = conf::render_cluster_toml(spec);
    if (!cluster.cluster_toml.empty()) {
        TRY(edited, conf::edit_cluster_toml(cluster.cluster_toml, spec));
        text = std::move(edited);
    }
    TRY_VOID(io::write_text_file(files, staging, layout::kClusterFile, text));
    TRY_VOID(io::commit_staging_dir(files, cluster.dir, dirs, kNoOverwriteHint));
    return genesis;
}

}  // namespace raftd::backup
