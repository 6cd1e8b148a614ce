#include "backup/restore_source.h"

#include <algorithm>

#include "backup/backup_dir.h"
#include "base/atomic_append.h"
#include "base/features.h"
#include "base/format.h"
#include "proto/control.pb.h"
#include "snapshot/incoming.h"
#include "state/command.h"
#include "wal/offline.h"

namespace raftd::backup {
namespace {

constexpr uint64_t kLogChunkBytes = 8u << 20;

Result<wal::OfflineReader> open_member_log(io::Files& files, const snapshot::DataDir& dir) {
    wal::Options options;
    options.dir = dir.path + "/wal";
    options.cluster_id = dir.identity.cluster_id;
    options.incarnation = dir.identity.incarnation;
    options.base = dir.base;
    options.durable_end = dir.boots.durable_end;
    options.was_installing = snapshot::is_installing(files, dir.path);
    options.allow_lost_end = true;
    options.allow_holes = true;  // Reading a hole fails, but the records before it can still be recovered.
    return wal::OfflineReader::open(files, options);
}

/// Makes `source.config` the newest configuration, and raises `source.next_id` above the IDs in `config`.
void add_config(snapshot::ClusterConfig config, RestoreSource& source) {
    for (const auto& [id, info] : config.infos) source.next_id = std::max(source.next_id, id + 1);
    if (config.index >= source.config.index) source.config = std::move(config);
}

Result<void> add_config(Index index, ByteView body, RestoreSource& source) {
    auto config = snapshot::decode_cluster_config(index, body);
    if (!config)
        return error(Errc::damaged, fmt::format("{}: cannot decode the membership entry at index {}",
                                                source.bucket ? source.backup->path() : source.dir.path, index));
    add_config(std::move(*config), source);
    return {};
}

Result<void> load_membership(const wal::RecoveryResult& log, RestoreSource& source) {
    source.next_id = source.dir.identity.id + 1;
    add_config(snapshot::cluster_config_at(source.dir.current, source.dir.base.index), source);
    for (const auto& entry : log.configs) TRY_VOID(add_config(entry.index, entry.body, source));
    return {};
}

RestoreSource describe_backup(const BackupReader& backup) {
    RestoreSource source;
    source.dir.genesis = backup.genesis();
    source.dir.base = source.last = backup.snapshot().at;
    source.config = snapshot::to_cluster_config(backup.snapshot().configs.back());
    return source;
}

Result<void> check_still_member(const RestoreSource& member) {
    if (member.config.infos.contains(member.dir.identity.id)) return {};
    return error(Errc::conflict,
                 fmt::format("{}: {} was removed from its cluster at entry {}, so its log may be incomplete",
                             member.dir.path, member.dir.identity.name, member.config.index),
                 "use the data directory of a member that was not removed");
}

/// Describes a member's data directory as the source of a restore. A log that is missing or has lost its end causes a
/// warning, not an error.
Result<RestoreSource> read_member_log(io::Files& files, snapshot::DataDir dir) {
    RestoreSource member;
    member.dir = std::move(dir);
    member.member_name = member.dir.identity.name;
    member.has_log = true;
    member.warnings = member.dir.warnings;
    member.first_lsn = member.dir.base.lsn_next;
    member.gapless_lsn = member.first_lsn;

    const auto warn_of_loss = [&](const std::string& loss) {
        if (!loss.empty())
            member.warnings.push_back(loss + "; the new cluster will lack any later records and will reuse their LSNs");
    };

    const auto walk = open_member_log(files, member.dir);
    if (!walk && walk.error().code == Errc::not_found) {  // Only the snapshot is left.
        member.last = member.dir.base;
        warn_of_loss(walk.error().message);
        TRY_VOID(load_membership(wal::RecoveryResult{}, member));
        return member;
    }
    if (!walk) return walk.error();

    member.last = walk->recovery_result().last;
    member.warnings.insert(member.warnings.end(), walk->warnings().begin(), walk->warnings().end());
    warn_of_loss(walk->recovery_result().lost_end);
    TRY_VOID(load_membership(walk->recovery_result(), member));
    return member;
}

/// Adds `backup` to `source` and updates the first LSN and the next member ID from its archives and state.
Result<void> attach_backup(BackupReader backup, RestoreSource& source) {
    TRY(saved, load_saved_state(backup));
    TRY(min_next_id, next_member_id(backup, saved));
    // Entries after the snapshot point also free archives. Only trims do so unless a round of cleaning has started.
    source.gapless_lsn = std::max(saved.gapless_lsn(), backup.snapshot().log_start().lsn_next);
    const bool has_only_trims = !saved.has_plan() && backup.snapshot().cleaning.started == 0;
    source.first_lsn = has_only_trims ? source.gapless_lsn : saved.trim_point();
    source.next_id = std::max(source.next_id, min_next_id);
    source.backup = std::move(backup);
    return {};
}

/// Returns the state from which the log of `source` continues. That is the end of the source if it has no log.
Result<RestoredState> load_base_state(const RestoreSource& source, const std::function<bool()>& should_continue) {
    if (source.backup) return load_restored_state(*source.backup, source.truncation, should_continue);
    const snapshot::Genesis& genesis = source.dir.genesis;
    state::State initial({}, source.dir.base, genesis.feature_level, snapshot::genesis_config(genesis),
                         genesis.retention);
    return RestoredState{std::move(initial), {}};
}

/// Applies the log of `source` to `replayed`, as the new cluster will, and calls `on_command` after each command.
Result<void> replay_log(
    io::Files& files, const RestoreSource& source, state::State& replayed,
    const std::function<void(const EntryHeader&, const pb::Request&, const state::ApplyResult&)>& on_command) {
    return for_each_log_chunk(files, source, [&](ByteView entries) -> Result<void> {
        for (EntryCursor cursor(entries); const EntryHeader* header = cursor.next();) {
            if (Index{header->index} != replayed.applied() + 1)
                return error(Errc::damaged, fmt::format("the log continues with entry {}, but the state is at entry {}",
                                                        header->index, replayed.applied()));
            const state::ApplyResult effects = replayed.apply(*header, cursor.body());
            if (header->kind == EntryKind::command)
                on_command(*header, state::decode_command(cursor.body()).request(), effects);
        }
        return {};
    });
}

/// Checks that `replayed` includes the entry by which the files were cleaned. The index alone does not prove that,
/// because the log of a member that has adopted a peer's files may end with entries that were never committed.
Result<void> check_log_explains_files(const BackupReader& backup, const state::State& replayed) {
    const snapshot::SnapshotManifest& manifest = backup.snapshot();
    if (replayed.applied() >= manifest.cleaning.readable_at && explains_files(replayed, manifest)) return {};
    return files_ahead_of_log_error(backup);
}

/// Returns true if `manifest` does not tell which later entry has removed its archives. Trims remove archives only
/// until there is a plan, so those trims precede the entry as of which a round has cleaned the files.
bool is_pruned_by_unknown_entry(const snapshot::SnapshotManifest& manifest) {
    const bool is_cleaned_ahead = manifest.cleaning.readable_at != Index{} && manifest.cleaning.started != 0;
    return manifest.is_pruned && !is_cleaned_ahead;
}

/// Returns true if a command has trimmed the log, or is of a kind that can remove topics or their records.
bool is_deletion(const pb::Request& request, const state::ApplyResult& effects) {
    if (effects.retention && effects.retention->trimmed_to != Lsn{}) return true;
    if (request.has_delete_topics() || request.has_trim_topic() || request.keep().has_expire()) return true;
    return request.has_change_settings() || request.change_rule().op() == pb::RuleChange::REMOVE;
}

/// Returns `refusal`, which refers to later records, unless the source has no record after its gaps.
Error explain_early_target(const RestoreSource& source, Error refusal) {
    const bool has_only_gaps = source.gapless_lsn > Lsn{1} && source.gapless_lsn >= source.last.lsn_next;
    if (refusal.code != Errc::not_found || !has_only_gaps) return refusal;
    return error(Errc::not_found,
                 fmt::format("--to cannot cut off any record, because records up to the last one (LSN {}) may have "
                             "been trimmed, compacted or erased",
                             raw(source.last.lsn_next) - 1),
                 "omit --to for the newest point, or restore an earlier backup");
}

/// Moves `end` to the last end of an append in `entries`, if they have one.
void advance_to_last_end(ByteView entries, LogPoint& end) {
    for (EntryCursor cursor(entries); const EntryHeader* header = cursor.next();)
        if (batches_after(*header) == 0) end = point_after(*header);
}

/// Drops the entries after `last_end`, which begin an atomic append that the source does not complete (H31). Only a bug
/// or a program of version 0.4.0 can leave such a log.
void drop_torn_append(const LogPoint& last_end, RestoreSource& source) {
    if (source.last.index == last_end.index) return;
    source.warnings.push_back(
        fmt::format("the log ends inside an atomic append, so the new cluster will lack the records {} to {}",
                    last_end.lsn_next, raw(source.last.lsn_next) - 1));
    source.last = last_end;
}

}  // namespace

Result<RestoreSource> open_backup_source(io::Files& files, const std::string& path) {
    const bool is_dir = is_backup_dir(files, path);
    TRY(backup, is_dir ? open_backup_dir(files, path) : BackupReader::open(files, path));
    RestoreSource source = describe_backup(backup);

    source.backup_has_tls = backup.has_tls();
    if (is_dir) {
        TRY(label, read_backup_label(files, path));
        source.backup_has_tls = label.has_tls;
    }
    TRY_VOID(attach_backup(std::move(backup), source));
    return source;
}

Result<RestoreSource> open_bucket_source(BucketReader& bucket, const std::optional<RestoreTarget>& upto) {
    TRY(selection, bucket.select(upto));

    RestoreSource source = describe_backup(selection.backup);
    source.bucket = &bucket;
    source.backup_has_tls = selection.has_tls;
    source.complete_at = selection.complete_at;
    source.warnings = std::move(selection.warnings);
    TRY_VOID(attach_backup(std::move(selection.backup), source));

    // Read the log once now. That verifies it, and finds its end and its membership entries.
    source.has_log = selection.last != source.last.index;
    LogPoint last_end = source.last;
    const auto scan = [&](ByteView entries) -> Result<void> {
        advance_to_last_end(entries, last_end);
        for (EntryCursor cursor(entries); const EntryHeader* header = cursor.next();) {
            source.last = point_after(*header);
            if (header->kind == EntryKind::membership) TRY_VOID(add_config(source.last.index, cursor.body(), source));
        }
        return {};
    };
    TRY_VOID(bucket.read_log(source.last, selection.last, scan));

    // With a target, truncate_source() chooses the end.
    if (!upto) drop_torn_append(last_end, source);
    return source;
}

Result<RestoreSource> open_member_source(io::Files& files, const std::string& data_dir) {
    TRY(dir, snapshot::inspect_data_dir(files, data_dir));
    if (dir.genesis.is_restored() && !dir.current.snapshot)
        return error(Errc::conflict, data_dir + ": the member never received the restored data, so it has no log",
                     "use the data directory of a member that had caught up");

    TRY(member, read_member_log(files, std::move(dir)));
    TRY_VOID(check_still_member(member));

    if (!member.dir.current.snapshot) return member;
    auto backup = BackupReader::of_directory(files, data_dir + "/snapshot", member.dir.current);
    TRY_VOID(attach_backup(std::move(backup), member));
    return member;
}

Result<void> for_each_log_chunk(io::Files& files, const RestoreSource& source,
                                const std::function<Result<void>(ByteView entries)>& visit) {
    if (!source.has_log_entries()) return {};
    if (source.bucket != nullptr) return source.bucket->read_log(source.dir.base, source.last.index, visit);

    TRY(walk, open_member_log(files, source.dir));
    walk.seek_after(source.dir.base.index);  // Earlier entries are in the archives.
    walk.set_last_index(source.last.index);

    // `usable` follows the last complete append that was read, so that an error can say how much is still usable.
    for (LogPoint usable = source.dir.base;;) {
        Result<Slice> entries = walk.next(kLogChunkBytes);
        if (!entries && entries.error().code == Errc::damaged && usable.lsn_next > source.gapless_lsn)
            return wrap_error(entries.error(), Errc::damaged, entries.error().message,
                              fmt::format("use another surviving member, or add --to {} to keep only the "
                                          "records before the corruption",
                                          raw(usable.lsn_next) - 1));
        if (!entries) return entries.error();
        if (entries->empty()) return {};

        TRY_VOID(state::check_supported(entries->view()));
        TRY_VOID(visit(entries->view()));
        advance_to_last_end(entries->view(), usable);
    }
}

void ignore_log_after(io::Files& files, RestoreSource& source, Lsn lsn) {
    std::optional<LogPoint> end;
    if (source.has_log && lsn < source.dir.base.lsn_next) end = source.dir.base;

    // If this fails before it reaches `lsn`, verify_source() reports the error.
    const Result<void> read = for_each_log_chunk(files, source, [&](ByteView entries) {
        EntryCursor cursor(entries);
        while (const EntryHeader* header = cursor.next())
            if (!end && batches_after(*header) == 0 && point_after(*header).lsn_next > lsn) end = point_after(*header);
        return Result<void>();
    });
    if (!read && end) source.last = *end;
}

Result<void> verify_source(io::Files& files, RestoreSource& source,
                           const std::function<bool(size_t archive)>& should_continue) {
    if (source.backup) {
        TRY(warnings, source.backup->verify_entries(should_continue));
        source.warnings.insert(source.warnings.end(), warnings.begin(), warnings.end());
    }
    if (!source.has_log_entries()) return {};

    LogPoint last_end = source.dir.base;
    TRY_VOID(for_each_log_chunk(files, source, [&](ByteView entries) {
        advance_to_last_end(entries, last_end);
        return Result<void>();
    }));
    drop_torn_append(last_end, source);
    return {};
}

Result<void> truncate_source(io::Files& files, RestoreSource& source, const RestoreTarget& upto) {
    if (source.has_log && source.backup && source.bucket == nullptr) {
        // Checking the first record is not enough, because an archive may have been kept only for a
        // checkpoint.
        if (is_pruned_by_unknown_entry(source.backup->snapshot()))
            return error(Errc::conflict,
                         source.dir.path +
                             ": cannot restore to an earlier point because archives have been trimmed since the last "
                             "snapshot",
                         "restore the full log, start the new cluster, back it up, and restore that backup with --to");
    }

    const bool is_lsn = upto.by == RestoreTarget::By::lsn;
    if (source.has_log && is_lsn && upto.value >= raw(source.last.lsn_next))
        return error(Errc::not_found,
                     fmt::format("record {} is beyond the end of the member's log; the last record is {}", upto.value,
                                 raw(source.last.lsn_next) - 1));

    // A target after the member's snapshot keeps that snapshot, even if it keeps no later entry.
    const LogPoint& base = source.dir.base;
    std::optional<LogPoint> last_kept;
    const bool is_after_snapshot =
        !source.backup || upto.value >= (is_lsn ? raw(base.lsn_next) : raw(base.timestamp_ms));
    if (source.complete_at != Index{} || (source.has_log && is_after_snapshot)) last_kept = base;
    // Find the last entry to keep in the log. The entries that complete a pruned snapshot are kept in any case.
    TRY_VOID(for_each_log_chunk(files, source, [&](ByteView entries) {
        EntryCursor cursor(entries);
        while (const EntryHeader* header = cursor.next())
            if (is_within_target(upto, *header) || Index{header->index} <= source.complete_at)
                last_kept = point_after(*header);
        return Result<void>();
    }));

    if (last_kept && last_kept->lsn_next <= source.first_lsn && source.bucket == nullptr)
        return explain_early_target(
            source,
            error(Errc::not_found,
                  fmt::format("no complete append ends at or before the restore target; the first record in the "
                              "member's log is {}",
                              source.first_lsn)));

    const Index last = last_kept ? last_kept->index : Index{};
    if (source.backup && last < source.backup->snapshot().cleaning.readable_at)
        return files_ahead_of_log_error(*source.backup);

    if (last_kept) {
        source.last = *last_kept;
        return {};
    }

    // The target is within the archives, so the log is dropped altogether.
    const Result<RestorePoint> truncation = find_restore_point(*source.backup, upto);
    if (!truncation) return explain_early_target(source, truncation.error());
    source.truncation = *truncation;
    source.last = truncation->at;
    source.has_log = false;
    return {};
}

Result<SourceRetention> read_source_retention(io::Files& files, const RestoreSource& source,
                                              const std::function<bool()>& should_continue) {
    TRY(base, load_base_state(source, should_continue));
    state::State& replayed = base.state;

    SourceRetention retention;
    retention.topic_losses = std::move(base.losses);
    retention.has_had_policy = replayed.retention().policy().is_bounded();
    const pb::GatewayState& gateways = replayed.gateways().contents(source.dir.genesis.cluster_id);
    retention.has_token_command = !gateways.tokens().tokens().empty();
    retention.has_kafka_groups = !gateways.groups().empty();

    const auto on_command = [&](const EntryHeader& header, const pb::Request& request,
                                const state::ApplyResult& effects) {
        if (is_deletion(request, effects)) retention.last_deletion = header;
        retention.has_had_policy |= request.has_change_retention();
        retention.has_token_command |= !request.change_tokens().put().empty();
        retention.has_kafka_groups |= request.has_store_groups();
    };
    TRY_VOID(replay_log(files, source, replayed, on_command));
    if (source.backup) TRY_VOID(check_log_explains_files(*source.backup, replayed));

    retention.first_lsn = replayed.trim_point();
    retention.gapless_lsn = replayed.gapless_lsn();
    retention.policy = replayed.retention().policy();
    for (const auto& [name, cursor] : replayed.retention().cursors().of_log())
        if (cursor.hold) retention.holds.emplace(name, cursor);
    for (const auto& [topic, cursors] : replayed.retention().cursors().all())
        for (const auto& [name, cursor] : cursors)
            retention.cursors.push_back(
                {name, topic == kNoTopic ? cursor.read().pattern : std::string(replayed.topics().name_of(topic)),
                 cursor.position});

    retention.has_earlier_records = state::has_earlier_records(replayed.topics(), replayed.trim_point());
    retention.needs_pause = replayed.topic_retention().can_remove_records(replayed.topics());
    retention.clock_history = replayed.clock_history();
    retention.tokens =
        std::make_shared<pb::TokenTable>(replayed.gateways().contents(source.dir.genesis.cluster_id).tokens());
    retention.feature_level = replayed.feature_level();
    return retention;
}

}  // namespace raftd::backup
