// Checks the runs of the key index: their blocks, and that they have the rows which the files of the log yield. A
// member rebuilds a missing run, so every corrupt run is repaired by removing it.
#include "base/format.h"
#include "base/layout.h"
#include "cli/framework/command.h"
#include "cli/fsck/run.h"
#include "snapshot/archive_reader.h"
#include "snapshot/key_run.h"
#include "wal/offline.h"

namespace raftd::cli {
namespace {

using snapshot::KeyRow;
using snapshot::KeyRun;

/// Reads the entries of a stopped member from its kept files, its archives and its segments.
struct StoredLog {
    using Visitor = std::function<void(const EntryHeader&, ByteView)>;

    FsckRun& run;
    wal::OfflineReader segments;

    snapshot::KeptFiles kept_files() const {
        const auto& manifest = run.current->snapshot;
        if (!manifest) return {{}, run.current->base().index};
        return {manifest->kept, manifest->log_start().index};
    }

    /// Visits the entries from `first` to `last` that still exist.
    Result<void> visit(Index first, Index last, const Visitor& visitor) {
        const auto visit_entries = [&](ByteView entries) {
            for (EntryCursor cursor(entries); const EntryHeader* header = cursor.next();)
                if (Index{header->index} >= first && Index{header->index} <= last) visitor(*header, cursor.body());
        };

        const auto& manifest = run.current->snapshot;
        for (size_t i = 0; manifest && i < manifest->file_count(); ++i) {
            const snapshot::ArchiveInfo& file = manifest->file(i);
            if (file.last() < first || file.first() > last) continue;
            TRY(reader, snapshot::ArchiveReader::open(run.context.files, run.path("snapshot"), file));
            for (size_t frame = 0; frame < reader.frames().size(); ++frame) {
                if (reader.frame_end(frame).index < first || reader.frames()[frame].before.index >= last) continue;
                TRY(entries, reader.read_frame(frame));
                visit_entries(entries);
            }
        }

        const Index after = std::max(first - 1, run.current->base().index);
        if (after >= last) return {};
        segments.seek_after(after);
        segments.set_last_index(last);
        for (;;) {
            TRY(entries, segments.next(kChunkBytes));
            if (entries.empty()) return {};
            visit_entries(entries.view());
        }
    }
};

Result<void> verify_key_blocks(io::Files& files, const KeyRun& keys) {
    snapshot::KeyRunReader reader(files, keys);
    snapshot::KeyRowSum sum;
    for (uint64_t group = 0; group < keys.fences.size(); ++group) TRY_VOID(reader.verify_group(group, sum));
    if (sum != keys.rows) return error(Errc::damaged, "the rows have a wrong sum");
    return {};
}

/// Returns true if `keys` has the rows of the log. Fails if the log cannot be read.
Result<bool> has_rows_of_log(StoredLog& log, const KeyRun& keys) {
    // Once records have been removed, the sums differ, and each remaining row is looked up instead. An installed
    // snapshot can bring back dead records that were gone when the run was built, so that part is skipped.
    const snapshot::KeptFiles kept = log.kept_files();
    const bool is_exact = keys.stamp == kept.stamp(keys.before.index, keys.last());
    const uint64_t skipped = is_exact ? 0 : keys.stamp.entries_before_base;
    const Index first = skipped == UINT64_MAX ? std::max(keys.first(), kept.base + 1) : keys.first() + skipped;

    snapshot::KeyRunReader reader(log.run.context.files, keys);
    snapshot::KeyRowSum sum;
    std::vector<KeyRow> rows;
    bool is_complete = true;
    TRY_VOID(log.visit(first, keys.last(), [&](const EntryHeader& header, ByteView body) {
        rows.clear();
        snapshot::append_key_rows(keys.secret, header, body, rows);
        for (const KeyRow& row : rows) {
            sum.add(row);
            if (is_exact) continue;
            const auto found = reader.find({row.hash, row.lsn, row.lsn + 1});
            if (!found || *found != std::vector{row}) is_complete = false;
        }
    }));
    return is_exact ? sum == keys.rows : is_complete;
}

void report_corrupt_run(FsckRun& run, const std::string& file, const Error& failure) {
    const Severity severity = failure.code == Errc::damaged ? Severity::repairable : Severity::leftover;
    FsckFinding& finding = run.add_finding(severity, "keys", failure);
    finding.file = file;
    finding.is_removable = true;
}

}  // namespace

void fsck_keys(FsckRun& run) {
    if (!run.identity) return;
    io::Files& files = run.context.files;
    const std::string dir = run.path(layout::kKeysDir);
    const auto listing =
        snapshot::list_key_runs(files, dir, {run.identity->cluster_id, run.identity->incarnation}, Index{UINT64_MAX});
    if (!listing) return void(run.add_finding(Severity::leftover, "keys", layout::kKeysDir, listing.error().message));

    const size_t first_finding = run.report.findings.size();
    for (const std::string& name : listing->unused) {
        const std::string file = layout::join(layout::kKeysDir, name);
        if (const auto opened = snapshot::open_key_run(files, dir, name); !opened && !name.ends_with(".tmp"))
            report_corrupt_run(run, file, opened.error());
        else
            run.add_removable("keys", file, "is not part of the key index");
    }

    // The other checks report a log that cannot be read. The runs are then checked only by their checksums.
    std::optional<StoredLog> log;
    if (run.log_options && !listing->runs.empty())
        if (auto segments = wal::OfflineReader::open(files, *run.log_options))
            log.emplace(StoredLog{run, std::move(*segments)});

    uint64_t row_count = 0;
    for (const snapshot::SharedKeyRun& keys : listing->runs) {
        const std::string file = layout::join(layout::kKeysDir, keys->name());
        row_count += keys->rows.count;
        if (!run.context.should_continue(keys->path)) continue;

        if (const Result<void> verified = verify_key_blocks(files, *keys); !verified)
            report_corrupt_run(run, file, verified.error());
        else if (log && keys->last() > log->segments.recovery_result().last.index)
            run.add_removable("keys", file, "is ahead of the log");
        else if (const Result<bool> is_equal = log ? has_rows_of_log(*log, *keys) : true; is_equal && !*is_equal)
            report_corrupt_run(run, file, error(Errc::damaged, "does not match the keys in the log"));
    }

    run.remove_leftovers(first_finding, dir);
    if (row_count != 0)
        run.report.facts.emplace_back(
            "keys", fmt::format("{} in {}", format_count(row_count, "row"), format_count(listing->runs.size(), "run")));
}

}  // namespace raftd::cli
