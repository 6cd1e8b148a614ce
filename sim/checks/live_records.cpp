#include "sim/checks/live_records.h"

#include <algorithm>

#include "base/compacted_batch.h"
#include "sim/checks/invariant_checker.h"

namespace raftd::sim {

Result<std::string> decompress_archive(io::Files& files, const std::string& path) {
    TRY(reader, snapshot::ArchiveReader::open(files, path));
    std::string content;
    for (size_t frame = 0; frame < reader.frames().size(); ++frame) {
        TRY(entries, reader.read_frame(frame));
        content += as_text(entries);
    }
    return content;
}

FileContent FileContent::of(const std::string& entries) {
    FileContent content;
    for (EntryCursor cursor(as_bytes(entries)); const EntryHeader* header = cursor.next();) {
        if (header->kind == EntryKind::batch || snapshot::is_gap(*header)) content.batch_bytes += cursor.entry().size();
        if (header->kind != EntryKind::batch) continue;
        for (BatchReader batch(*header, cursor.body()); const std::optional<BatchRecord> record = batch.next();)
            content.lsns.push_back(Lsn{header->lsn_first + record->offset});
    }
    return content;
}

std::string describe_manifest(const snapshot::SnapshotManifest& manifest) {
    std::string text = fmt::format("{} (finished={} started={} readable_at={} is_pruned={} archives_from={} kept=[",
                                   manifest.name(), manifest.cleaning.finished, manifest.cleaning.started,
                                   manifest.cleaning.readable_at, manifest.is_pruned, manifest.log_start().index + 1);
    for (const snapshot::ArchiveInfo& file : manifest.kept) text += " " + file.name();
    return text + " ])";
}

std::string find_wrong_omission(const RetentionChecker& model, const Holdings& holdings, Index at,
                                const std::function<bool(Lsn)>& may_lack) {
    std::map<uint32_t, Lsn> values;  // the last live value that is present, by key
    auto next_kept = holdings.kept.begin();
    for (Lsn lsn{1}; lsn < holdings.archived_from; ++lsn) {
        const CompactionChecker::Record& record = model.compaction().at(lsn);
        if (next_kept != holdings.kept.end() && *next_kept == lsn) {
            ++next_kept;
            if (record.key != 0 && !record.is_tombstone && !model.is_dead(lsn, at)) values[record.key] = lsn;
        } else if (!may_lack(lsn)) {
            return fmt::format("I2: the files lack {}, which must be present as of entry {}", model.describe(lsn), at);
        } else if (record.is_tombstone && values.contains(record.key)) {
            // A reader that replays these files would bring the deleted key back.
            return fmt::format("I4: the files lack {}, but still have {}", model.describe(lsn),
                               model.describe(values.at(record.key)));
        }
    }

    if (next_kept == holdings.kept.end()) return {};
    return fmt::format("the kept files have LSN {} twice, out of order, or after the archives begin at LSN {}",
                       *next_kept, holdings.archived_from);
}

void check_manifest(const RetentionChecker& model, const snapshot::SnapshotManifest& manifest, std::vector<Lsn> kept,
                    std::string_view subject) {
    const auto fail = [&](const std::string& problem) {
        fail_run("{}: {}; the manifest is {}", subject, problem, describe_manifest(manifest));
    };

    // Files are judged by the newest entry that has shaped them, which may follow the snapshot's own entry.
    const Index at = std::max(manifest.at.index, manifest.cleaning.readable_at);
    if (at > model.committed()) fail(fmt::format("entry {} is not committed; the last is {}", at, model.committed()));
    // The archives must reach back to the gapless point. A pruned manifest does not say which later entry has trimmed
    // its archives, so it is judged by the last committed entry.
    const Index trimmed_at = manifest.is_pruned ? model.committed() : at;
    const RetentionChecker::Points& points = model.points(trimmed_at);
    if (manifest.log_start().index >= points.gapless_index)
        fail(fmt::format("I5: the archives begin at entry {}, but as of entry {} the log is complete from entry {} on",
                         manifest.log_start().index + 1, trimmed_at, points.gapless_index));
    if (!manifest.kept.empty() && !model.points(at).has_plan)
        fail(fmt::format("I5: there are kept files, but no plan as of entry {}", at));

    // A record may be missing if it was dead or superseded at `at`, or if that later trim has removed it.
    const auto may_lack = [&](Lsn lsn) {
        return model.may_be_missing(lsn, at) || (lsn < points.trim_point && model.is_dead(lsn, trimmed_at));
    };
    const Holdings holdings{std::move(kept), manifest.log_start().lsn_next};
    if (const std::string problem = find_wrong_omission(model, holdings, at, may_lack); !problem.empty()) fail(problem);
}

void check_live_records(const RetentionChecker& model, const backup::BackupReader& backup) {
    std::vector<Lsn> kept;
    for (const snapshot::ArchiveInfo& file : backup.snapshot().kept) {
        const Result<std::string> entries = decompress_archive(backup.files(), backup.path() + "/" + file.name());
        if (!entries) fail_run("invalid backup: {}", entries.error().message);
        std::ranges::copy(FileContent::of(*entries).lsns, std::back_inserter(kept));
    }
    check_manifest(model, backup.snapshot(), std::move(kept), "invalid backup");
}

}  // namespace raftd::sim
