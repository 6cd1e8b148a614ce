// Checks the write-ahead log in two passes: first the checksum chain and entry bodies of each segment, then
// the log that recovery would assemble from the segments. Also checks that the last entry applied to the
// state store is in that log.
#include <algorithm>
#include <cstring>

#include "base/format.h"
#include "cli/framework/command.h"
#include "cli/fsck/run.h"
#include "snapshot/datadir/cluster_config.h"
#include "snapshot/incoming.h"
#include "state/state.h"
#include "wal/dump.h"
#include "wal/offline.h"
#include "wal/segment_file.h"

namespace raftd::cli {
namespace {

constexpr uint64_t kSegmentBytesMin = 64u << 10;

struct ScannedSegment {
    uint64_t id = 0;
    std::string file;  // relative to the data directory
    wal::SegmentDump dumped;
};

std::vector<ScannedSegment> scan_segments(FsckRun& run) {
    std::vector<ScannedSegment> segments;
    int err = 0;
    const std::string dir = run.path("wal");
    const std::vector<std::string> names = run.context.files.list(dir, err);
    if (err != 0) run.add_finding(Severity::corrupt, "log", "wal", std::strerror(err));

    const size_t first = run.report.findings.size();
    for (const std::string& name : names) {
        const std::string file = "wal/" + name;
        const auto id = wal::parse_segment_name(name);
        if (wal::is_temp_segment_name(name))
            run.add_removable("log", file, "temporary file left by an interrupted write");
        else if (!id)
            run.add_finding(Severity::leftover, "log", file, "is not a segment; ignored");

        if (!id || !run.context.should_continue(run.path(file))) continue;
        auto dumped = wal::dump_segment(run.context.files, run.path(file), wal::DumpFormat::none);
        if (dumped)
            segments.push_back({*id, file, std::move(*dumped)});
        else
            run.add_finding(Severity::corrupt, "log", file, dumped.error().message);
    }

    run.remove_leftovers(first, dir);
    return segments;
}

wal::Options fsck_wal_options(const FsckRun& run) {
    wal::Options options;
    options.dir = run.path("wal");
    options.cluster_id = run.identity->cluster_id;
    options.incarnation = run.identity->incarnation;
    options.base = run.current->base();
    options.segment_bytes = options.first_segment_bytes = kSegmentBytesMin;
    options.allow_holes = true;  // as the daemon does at startup
    options.durable_end = run.durable_end;
    options.was_installing = snapshot::is_installing(run.context.files, run.report.dir);
    return options;
}

/// The result of a read-only recovery of the whole log.
struct AssembledLog {
    wal::RecoveryResult recovered;
    wal::RecoveredFiles files;
    bool is_torn(const std::string& path) const {
        return std::ranges::find(files.leftover_paths, path) != files.leftover_paths.end();
    }
    const wal::Segment* find_segment(uint64_t id) const {
        for (const wal::Segment& segment : files.segments)
            if (segment.key.id == id) return &segment;
        return nullptr;
    }
};

bool can_stop_recovery(wal::SegmentPart part) {
    return part != wal::SegmentPart::footer && part != wal::SegmentPart::unused;
}

std::optional<AssembledLog> assemble_log(FsckRun& run, const std::vector<ScannedSegment>& segments) {
    if (!run.identity || !run.current) return std::nullopt;

    AssembledLog log;
    const wal::Options options = fsck_wal_options(run);
    auto recovery = wal::recover(run.context.files, options, log.recovered, wal::RecoveryMode::read_only);
    if (recovery) {
        log.files = std::move(*recovery);
        run.log_options = options;
        return log;
    }

    if (log.recovered.stats.finished_reset) {
        run.report.facts.emplace_back("log",
                                      "a snapshot installation was interrupted; the next start will complete it");
        return std::nullopt;
    }

    // Do not report corruption that the scan of an individual segment has already found.
    FsckFinding finding = run.add_finding(Severity::corrupt, "log", recovery.error());
    run.report.findings.pop_back();
    for (const ScannedSegment& scanned : segments)
        for (const wal::Corruption& corruption : scanned.dumped.corruptions)
            if (scanned.file == finding.file && can_stop_recovery(corruption.part)) return std::nullopt;
    run.report.findings.push_back(std::move(finding));
    return std::nullopt;
}

Severity classify_corruption(const ScannedSegment& scanned, const wal::Corruption& corruption,
                             const std::optional<AssembledLog>& log) {
    switch (corruption.part) {
        case wal::SegmentPart::footer:
        case wal::SegmentPart::unused: return Severity::repairable;
        case wal::SegmentPart::seal: return log ? Severity::repairable : Severity::corrupt;
        case wal::SegmentPart::marker: return log ? Severity::harmless : Severity::corrupt;
        case wal::SegmentPart::file:
        case wal::SegmentPart::header:
        case wal::SegmentPart::group: break;
    }

    const wal::Segment* segment = log ? log->find_segment(scanned.id) : nullptr;
    // Entries that a later segment has superseded are never read again.
    const bool is_superseded = segment != nullptr && corruption.part == wal::SegmentPart::group && segment->is_sealed &&
                               corruption.last_valid_index >= segment->logical_end.index;
    return is_superseded ? Severity::harmless : Severity::corrupt;
}

/// Adds the findings of the scanned `segments`, and a summary of `log`, which is unset if they could not be assembled.
void report_segments(FsckRun& run, const std::vector<ScannedSegment>& segments,
                     const std::optional<AssembledLog>& log) {
    // A segment that recovery would remove is either incomplete, or precedes the log.
    for (const ScannedSegment& scanned : segments) {
        if (log && log->is_torn(run.path(scanned.file))) {
            const bool is_unreadable =
                std::ranges::count(scanned.dumped.corruptions, wal::SegmentPart::file, &wal::Corruption::part) != 0;
            if (scanned.id > log->files.segments.front().key.id && !is_unreadable) {
                run.add_finding(Severity::leftover, "log", scanned.file, "incomplete segment left by a crash");
                continue;
            }
            // The segment is unused, or the snapshot replaces it, so removing the file repairs its corruption.
            for (const wal::Corruption& corruption : scanned.dumped.corruptions)
                run.add_finding(Severity::repairable, "log", scanned.file, corruption.message, corruption.offset);
            continue;
        }

        if (log && !scanned.dumped.is_unused && log->find_segment(scanned.id) == nullptr) {
            run.add_finding(Severity::leftover, "log", scanned.file, "obsolete segment that a snapshot has replaced");
            continue;
        }

        for (const wal::Corruption& corruption : scanned.dumped.corruptions)
            run.add_finding(classify_corruption(scanned, corruption, log), "log", scanned.file, corruption.message,
                            corruption.offset);

        // If the seal is unreadable, the trailing bytes are a footer and not a torn write.
        const bool has_corrupt_seal =
            std::ranges::count(scanned.dumped.corruptions, wal::SegmentPart::seal, &wal::Corruption::part) != 0;
        if (scanned.dumped.torn_offset && !has_corrupt_seal)
            run.add_finding(Severity::leftover, "log", scanned.file,
                            "the last write is incomplete; the next start will truncate it",
                            scanned.dumped.torn_offset);
    }

    if (!log) return;
    const wal::RecoveryResult& recovered = log->recovered;
    run.report.facts.emplace_back(
        "log", fmt::format("{}, entries {}-{}, term {}, vote {}{}", format_count(log->files.segments.size(), "segment"),
                           raw(recovered.base.index) + 1, recovered.last.index, recovered.hard_state.term,
                           recovered.hard_state.vote,
                           log->files.holes.empty() ? "" : ", " + format_count(log->files.holes.size(), "hole")));
}

/// Reports an old copy that has overwritten newer data, and prevents repairs, which would remove the newer files.
void report_overwriting(FsckRun& run, const AssembledLog& log) {
    const Index last = log.recovered.last.index;
    const auto& entries = log.recovered.configs;
    const auto config = entries.empty() ? std::optional(snapshot::cluster_config_at(*run.current, last))
                                        : state::decode_cluster_config(entries.back().index, entries.back().body);
    if (!config) return;

    const auto checked = snapshot::check_not_overwritten(run.context.files, run.report.dir, *run.current,
                                                         run.identity->id, *config, last);
    if (checked) return;
    run.add_finding(Severity::corrupt, "snapshot", checked.error());
    run.is_metadata_valid = false;
}

/// Rereads the segment `file` and returns true if it is unreadable or `part` is still corrupt.
bool is_still_corrupt(FsckRun& run, const std::string& file, wal::SegmentPart part) {
    auto dumped = wal::dump_segment(run.context.files, run.path(file), wal::DumpFormat::none);
    return !dumped || std::ranges::count(dumped->corruptions, part, &wal::Corruption::part) != 0;
}

/// Runs the daemon's startup recovery, which restores seals from the following segment, removes incomplete
/// segments and truncates a torn tail. Returns false on failure.
bool run_wal_recovery(FsckRun& run, const AssembledLog& log) {
    wal::Options options = *run.log_options;
    if (log.files.spare_id != 0) options.segment_bytes = log.files.spare_bytes;  // keep the existing spare
    wal::RecoveryResult recovered;
    auto result = wal::recover(run.context.files, options, recovered, wal::RecoveryMode::repair);
    if (!result) run.add_finding(Severity::corrupt, "log", result.error());
    return result.has_value();
}

/// Rebuilds a corrupt footer, which recovery leaves as it is. Returns how `corruption` in the segment `file` was
/// repaired, or an empty string if it remains.
std::string finish_repair(FsckRun& run, const std::string& file, const wal::Corruption& corruption, bool is_recovered) {
    // What a failed repair has written may read back intact from the page cache without being durable.
    if (corruption.part == wal::SegmentPart::footer) {
        const bool is_written = !is_still_corrupt(run, file, corruption.part) ||
                                wal::rebuild_footer(run.context.files, run.path(file)).has_value();
        return is_written && !is_still_corrupt(run, file, corruption.part) ? "rebuilt from the segment's entry groups"
                                                                           : "";
    }

    if (!is_recovered || is_still_corrupt(run, file, corruption.part)) return {};
    return corruption.part == wal::SegmentPart::seal ? "rewritten from the next segment's header"
                                                     : "overwritten with zeros";
}

/// If repairs are allowed, runs the recovery of the log, rebuilds corrupt footers, and marks the findings that this
/// fixes.
void repair_log(FsckRun& run, const std::vector<ScannedSegment>& segments, const std::optional<AssembledLog>& log) {
    if (!run.can_repair()) return;
    const bool is_recovered = log && run_wal_recovery(run, *log);

    for (const ScannedSegment& scanned : segments)
        for (const wal::Corruption& corruption : scanned.dumped.corruptions) {
            const auto finding = std::ranges::find_if(run.report.findings, [&](const FsckFinding& each) {
                return each.severity == Severity::repairable && each.file == scanned.file &&
                       each.offset == corruption.offset;
            });
            if (finding != run.report.findings.end())
                finding->repair_action = finish_repair(run, scanned.file, corruption, is_recovered);
        }

    // Mark the files that the recovery has removed, and the torn end that it has truncated.
    int err = 0;
    const std::vector<std::string> remaining = run.context.files.list(run.path("wal"), err);
    for (FsckFinding& finding : run.report.findings) {
        if (finding.part != "log" || !finding.repair_action.empty() || !finding.file.starts_with("wal/")) continue;

        // The names in `remaining` lack the four characters of "wal/".
        const bool is_removed = std::ranges::find(remaining, finding.file.substr(4)) == remaining.end();
        if (finding.severity != Severity::corrupt && is_removed) finding.repair_action = "removed";
        if (finding.severity == Severity::leftover && is_recovered && finding.offset)
            finding.repair_action = "truncated and zeroed";
    }
}

/// Returns the log point after entry `index`, or std::nullopt if the entry cannot be read.
std::optional<LogPoint> log_point_at(const FsckRun& run, Index index) {
    auto walk = wal::OfflineReader::open(run.context.files, *run.log_options);
    if (!walk) return std::nullopt;
    if (index == walk->recovery_result().base.index) return walk->recovery_result().base;
    walk->seek_after(index - 1);
    auto entry = walk->next(1);
    if (!entry || entry->empty()) return std::nullopt;
    EntryCursor cursor(entry->view());
    return point_after(*cursor.next());
}

/// Loads the state as a member does at startup, and returns the store's marker. Fails like State::load().
Result<state::AppliedMarker> verify_state_store(const state::Store& store) {
    TRY_VOID(state::State::load(store));
    TRY(mark, store.marker());
    return mark.value();
}

/// Compares the state store with the log. Returns the reason if a start would discard the store. If the store
/// proves that the log has lost entries, reports the log as damaged instead.
std::optional<std::string> compare_with_log(FsckRun& run, const state::AppliedMarker& mark, LogPoint first,
                                            LogPoint last) {
    if (mark.cluster_id != run.identity->cluster_id || mark.incarnation != run.identity->incarnation)
        return "the state store belongs to another data directory";

    const Index applied = mark.applied.index;
    if (applied < first.index)
        return fmt::format("the state store is at entry {}, which is before the start of the log", applied);

    // The store applies only entries that were in the log, so the log must still have the last applied entry.
    if (applied > last.index)
        run.add_finding(Severity::corrupt, "log", "wal",
                        fmt::format("the log ends at entry {}, but state/ has applied entry {}", last.index, applied));
    else if (const std::optional<LogPoint> point = log_point_at(run, applied); point && *point != mark.applied)
        run.add_finding(Severity::corrupt, "log", "wal",
                        fmt::format("entry {} differs from the entry that state/ has applied", applied));
    return std::nullopt;
}

}  // namespace

void fsck_log(FsckRun& run) {
    const std::vector<ScannedSegment> segments = scan_segments(run);
    const std::optional<AssembledLog> log = assemble_log(run, segments);
    report_segments(run, segments, log);
    if (log && log->files.holes.empty()) report_overwriting(run, *log);
    repair_log(run, segments, log);
}

void fsck_state(FsckRun& run) {
    if (run.context.store == nullptr) return;

    // The block closes the store before a repair removes it.
    std::optional<std::string> reason;
    {
        auto store = run.context.store->open_existing();
        if (!store && store.error().code == Errc::not_found) return;
        if (!store && store.error().code != Errc::damaged)  // such as a lack of permission
            return void(run.add_finding(Severity::leftover, "state", "state",
                                        fmt::format("cannot be opened: {}; skipped", store.error().message)));
        if (!store) {
            reason = store.error().message;
        } else if (auto mark = verify_state_store(**store); mark) {
            auto walk = run.log_options ? wal::OfflineReader::open(run.context.files, *run.log_options)
                                        : Result<wal::OfflineReader>(error(Errc::damaged, "the log is corrupt"));
            if (walk) reason = compare_with_log(run, *mark, walk->recovery_result().base, walk->recovery_result().last);
            if (!reason)
                run.report.facts.emplace_back("state", fmt::format("applied up to entry {}", mark->applied.index));
        } else if (mark.error().code != Errc::not_found) {
            reason = mark.error().message;
        }
    }

    if (!reason) return;
    FsckFinding& finding =
        run.add_finding(Severity::repairable, "state", "state",
                        *reason + "; the next start will rebuild the state store from the snapshot and the log");

    if (!run.can_repair()) return;
    auto removed = run.context.store->remove();
    if (removed)
        finding.repair_action = "removed";
    else
        finding.what += "; cannot be removed: " + removed.error().message;
}

}  // namespace raftd::cli
