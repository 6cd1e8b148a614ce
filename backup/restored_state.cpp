#include "backup/restored_state.h"

#include "base/check.h"
#include "base/format.h"

namespace raftd::backup {
namespace {

Error corrupt_state_error(const BackupReader& backup, std::string_view reason) {
    return error(Errc::damaged, fmt::format("{}/{}: {}", backup.path(), backup.snapshot().state.name, reason));
}

Result<void> check_against_manifest(const BackupReader& backup, const state::State& saved) {
    const snapshot::SnapshotManifest& manifest = backup.snapshot();
    if (saved.archives().open().entries != 0 || saved.feature_level() != manifest.feature_level)
        return corrupt_state_error(backup, "the state is not at an archive boundary or has the wrong feature level");
    if (saved.archives().marks().back().number != manifest.archive_count)
        return corrupt_state_error(backup, "the number of archives does not match the manifest");
    if (manifest.cleaning.readable_at == Index{} && !explains_files(saved, manifest))
        return corrupt_state_error(backup, "the kept files do not match the plan");
    return {};
}

Result<state::LaterEntries> read_later_entries(const BackupReader& backup, const RestorePoint& point,
                                               const std::function<bool()>& should_continue) {
    state::LaterEntries later(point.at);
    for (const snapshot::ArchiveInfo& archive :
         std::span(backup.snapshot().archives).subspan(point.complete_archives)) {
        TRY(reader, backup.open_archive(archive));
        for (size_t frame = 0; frame < reader.frames().size(); ++frame) {
            TRY(content, reader.read_frame(frame));
            for (EntryCursor cursor(content); const EntryHeader* header = cursor.next();)
                later.add(*header, cursor.body());
        }
        if (!should_continue()) return error(Errc::failed, "interrupted; nothing was created");
    }
    return later;
}

}  // namespace

Result<state::State> load_saved_state(const BackupReader& backup) {
    TRY(file, backup.open_state());
    Result<state::State> saved = state::State::load(file);
    if (!saved) return corrupt_state_error(backup, saved.error().message);
    return saved;
}

Result<Lsn> read_gapless_lsn(const BackupReader& backup) {
    TRY(saved, load_saved_state(backup));
    return saved.gapless_lsn();
}

bool explains_files(const state::State& state, const snapshot::SnapshotManifest& manifest) {
    const state::SharedPlan& plan = state.cleaning().plan();
    if (!plan) return manifest.cleaning.started == 0 && manifest.kept.empty();
    const bool are_files_covered = manifest.kept.empty() || manifest.kept.back().last() < plan->upto.first;
    return manifest.cleaning.started <= plan->round && are_files_covered;
}

Error files_ahead_of_log_error(const BackupReader& backup) {
    return error(
        Errc::conflict,
        fmt::format("{}: the files lack records that were removed as of entry {}, which the restored log would "
                    "not include",
                    backup.path(), backup.snapshot().cleaning.readable_at),
        "choose a later point, or use the data directory of another member or a backup");
}

Result<RestoredState> load_restored_state(const BackupReader& backup, const std::optional<RestorePoint>& point,
                                          const std::function<bool()>& should_continue) {
    TRY(saved, load_saved_state(backup));
    TRY_VOID(check_against_manifest(backup, saved));
    if (!point) return RestoredState{std::move(saved), {}};

    CHECK_LE(point->complete_archives + (point->has_partial_archive ? 1 : 0), backup.snapshot().archives.size());
    TRY(later, read_later_entries(backup, *point, should_continue));
    Result<state::TopicLosses> losses = saved.cut_off(later, count_archives(backup.snapshot(), *point));
    if (!losses) return corrupt_state_error(backup, losses.error().message);
    return RestoredState{std::move(saved), std::move(*losses)};
}

}  // namespace raftd::backup
