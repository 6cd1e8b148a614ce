// Checks the snapshot directory: verifies the files that CURRENT references and reports all others.
#include "base/format.h"
#include "cli/files/staging_dir.h"
#include "cli/framework/command.h"
#include "cli/fsck/run.h"
#include "snapshot/archive_reader.h"
#include "snapshot/incoming.h"
#include "state/state.h"

namespace raftd::cli {
namespace {

using snapshot::ArchiveInfo;

Result<void> replace_archive_index(io::Files& files, snapshot::ArchiveReader& reader, const std::string& dir) {
    const std::string path = dir + "/" + reader.info().name();
    TRY_VOID(reader.copy_with_new_index(files, path + ".tmp"));
    int err = files.rename(path + ".tmp", path).error;
    if (err == 0) err = files.sync_dir(dir).error;
    if (err != 0) return file_error("replace", path, err);
    return {};
}

/// Reports an archive that failed verification. If its entries are intact, the index can be rebuilt from them.
void report_corrupt_archive(FsckRun& run, const std::string& dir, const ArchiveInfo& archive, const Error& failure) {
    auto reader = failure.code == Errc::damaged ? snapshot::ArchiveReader::open_without_index(
                                                      run.context.files, dir + "/" + archive.name(), archive)
                                                : failure;
    FsckFinding& finding = run.add_finding(reader ? Severity::repairable : Severity::corrupt, "snapshot", failure);

    if (!reader || !run.can_repair()) return;
    if (const Result<void> replaced = replace_archive_index(run.context.files, *reader, dir))
        finding.repair_action = "index rebuilt from the archive's entries";
    else
        finding.what += "; " + replaced.error().message;
}

/// Returns true if the manifest's entry `listed` agrees with the metadata `found` in the file.
bool is_described_by(const ArchiveInfo& found, const ArchiveInfo& listed) {
    if (found != listed || found.weight != listed.weight) return false;
    if (found.kind == snapshot::ArchiveKind::kept && listed.kind != snapshot::ArchiveKind::kept) return false;
    return found.has_internal_entries == listed.has_internal_entries && found.has_checkpoint == listed.has_checkpoint;
}

void check_archive(FsckRun& run, const std::string& dir, const ArchiveInfo& archive) {
    const std::string file = "snapshot/" + archive.name();
    if (!run.context.should_continue(run.path(file))) return;

    auto verified = snapshot::verify_archive(run.context.files, dir, archive.name());
    if (!verified && verified.error().code == Errc::not_found)
        run.add_finding(Severity::corrupt, "snapshot", file, "is listed in the manifest but is missing");
    else if (!verified)
        report_corrupt_archive(run, dir, archive, verified.error());
    else if (!is_described_by(*verified, archive))
        run.add_finding(Severity::corrupt, "snapshot", file, "does not match the manifest", 0);
}

/// Returns why `manifest` contradicts its `state`, or an empty string if it does not.
std::string find_contradiction(const snapshot::SnapshotManifest& manifest, const state::State& state) {
    const uint64_t archive_count = state.archives().marks().back().number;
    if (manifest.archive_count != archive_count)
        return fmt::format("counts {} archives, but {} counts {}", manifest.archive_count, manifest.state.name,
                           archive_count);

    if (manifest.cleaning.readable_at != Index{}) return "";  // a later state has shaped the files
    const state::SharedPlan& plan = state.cleaning().plan();
    if (!plan) return manifest.kept.empty() ? "" : "lists kept files, but the cluster has never cleaned its log";
    if (manifest.cleaning.started > plan->round)
        return fmt::format("has files of round {}, but the last round of cleaning is {}", manifest.cleaning.started,
                           plan->round);

    if (manifest.is_pruned) return "";
    const Index cleaned_upto = manifest.cleaning.started != 0 ? plan->upto.first : Index{};
    const Index first = manifest.log_start().index + 1, needed = std::max(state.first_needed_index(), cleaned_upto);
    if (first <= needed) return "";
    return fmt::format("starts at entry {}, but the topics need the archives from entry {} on", first, needed);
}

void check_state_file(FsckRun& run, const std::string& dir) {
    const snapshot::SnapshotManifest& manifest = *run.current->snapshot;
    const std::string file = "snapshot/" + manifest.state.name;
    if (!run.context.should_continue(run.path(file))) return;

    auto state = snapshot::StateFile::open(run.context.files, dir, manifest.state);
    if (!state) {
        FsckFinding& finding = run.add_finding(Severity::corrupt, "snapshot", state.error());
        if (finding.file.empty()) finding.file = file;
        return;
    }

    if (state->at() != manifest.at)
        run.add_finding(Severity::corrupt, "snapshot", file,
                        "was taken at a different entry than the manifest specifies", 0);
    else if (auto read = state::State::load(*state); !read)
        run.add_finding(Severity::corrupt, "snapshot", file, read.error().message);
    else if (std::string reason = find_contradiction(manifest, *read); !reason.empty())
        run.add_finding(Severity::corrupt, "snapshot", "snapshot/" + run.current->name, std::move(reason));
}

void check_leftovers(FsckRun& run, const std::string& dir) {
    // The files of a snapshot that is being fetched are not in the manifest yet, but they are not leftovers.
    const auto incoming = snapshot::list_incoming_files(run.context.files, dir);
    auto names = snapshot::find_leftovers(run.context.files, dir, *run.current, incoming);
    const size_t first = run.report.findings.size();
    if (!names) return void(run.add_finding(Severity::corrupt, "snapshot", names.error()));

    for (const std::string& name : *names)
        run.add_removable("snapshot", "snapshot/" + name, "is not referenced by CURRENT");
    run.remove_leftovers(first, dir);

    if (!incoming.empty())
        run.report.facts.emplace_back("incoming", fmt::format("a snapshot is being fetched: {} so far",
                                                              format_count(incoming.size() - 1, "file")));
}

}  // namespace

void fsck_snapshot(FsckRun& run) {
    if (!run.current) return;

    const std::string dir = run.path("snapshot");
    std::string summary = "the genesis";
    run.report.is_only_member = run.current->genesis.members.size() == 1;
    if (const auto& manifest = run.current->snapshot) {
        run.report.is_only_member = manifest->configs.back().infos.size() == 1;
        for (size_t i = 0; i < manifest->file_count(); ++i) check_archive(run, dir, manifest->file(i));
        check_state_file(run, dir);
        summary =
            fmt::format("at entry {}, {}", manifest->at.index, format_count(manifest->archives.size(), "archive"));
        if (!manifest->kept.empty()) summary += ", " + format_count(manifest->kept.size(), "kept file");
        if (manifest->cleaning.finished != 0)
            summary += fmt::format(", cleaned in round {}", manifest->cleaning.finished);
    }

    run.report.facts.emplace_back("snapshot", summary);
    check_leftovers(run, dir);
}

}  // namespace raftd::cli
