#include "sim/monitors/file_checker.h"

#include <algorithm>

#include "base/layout.h"
#include "sim/monitors/run_checker.h"
#include "sim/world/files.h"

namespace raftd::sim {
namespace {

using snapshot::ArchiveInfo;

constexpr Duration kErasureAuditInterval = seconds(2);
constexpr uint64_t kExcessBytesMax = 4096;

std::string snapshot_path(std::string_view name) { return fmt::format("{}/snapshot/{}", Cluster::kDataDir, name); }

/// Uses a scratch disk, because a call to a member's disk could trigger a fault.
Result<std::string> decompress(ByteView archive) {
    SimStorage storage;
    SimFiles files(storage);
    int error_code = 0;
    const io::FileId file = files.open("/copy", io::OpenMode::truncate, error_code);
    files.write(file, 0, archive);
    files.close(file);
    return decompress_archive(files, "/copy");
}

/// Returns the path of the manifest that a CURRENT file with the content `current` names.
std::string manifest_path(const std::vector<std::byte>& current) {
    const std::string_view line = as_text(ByteView(current));
    return snapshot_path(line.substr(0, line.find(' ')));
}

std::optional<snapshot::SnapshotManifest> parse_manifest(const std::vector<std::byte>& text) {
    Result<snapshot::SnapshotManifest> parsed = snapshot::parse_snapshot_manifest(as_text(ByteView(text)));
    if (!parsed) return std::nullopt;
    return std::move(*parsed);
}

}  // namespace

FileChecker::FileChecker(SimContext& context, Cluster& cluster, const ClientOracle& oracle)
    : SimActor(context), cluster_(cluster), model_(*cluster.checker().retention), oracle_(oracle) {
    cluster_.on_starting = std::bind_front(&FileChecker::on_starting, this);
    model_.on_confirmed = std::bind_front(&FileChecker::check_confirmed, this);
    kernel_.schedule_in(kErasureAuditInterval, actor_, audit_erasure, 0);
}

FileChecker::~FileChecker() {
    cluster_.on_starting = nullptr;
    model_.on_confirmed = nullptr;
    for (const auto& [member, known] : members_) cluster_.storage(member).on_name_changed = nullptr;
}

void FileChecker::fire(uint32_t kind, uint64_t) {
    if (kind == throw_violation) throw *violation_;
    for (const uint32_t member : cluster_.machines()) check_erased(member);
    kernel_.schedule_in(kErasureAuditInterval, actor_, audit_erasure, 0);
}

/// Returns false if a fault has given the member the files of another history.
bool FileChecker::is_trusted(uint32_t member) const {
    return !cluster_.is_stale(member) && !cluster_.checker().is_divergent(member);
}

void FileChecker::on_starting(uint32_t member) {
    cluster_.storage(member).on_name_changed = std::bind_front(&FileChecker::on_name_changed, this, member);

    members_[member].published.reset();
    on_published(member, "starts");
    refresh_durable(member);
    check_durable(member, "at its start");

    const std::optional<Manifest>& manifest = members_[member].published;
    coverage_.hit(CoveragePoint::started_with_later_files, manifest && manifest->cleaning.readable_at != Index{});
}

void FileChecker::on_name_changed(uint32_t member, std::string_view from, std::string_view to) {
    if (violation_ || !from.starts_with(snapshot_path(""))) return;
    const std::string_view name = from.substr(from.rfind('/') + 1);

    // This function runs inside a disk call, which must not throw. A violation is therefore thrown by a separate event.
    try {
        if (to == snapshot_path(layout::kCurrentFile)) on_published(member, "publishes");
        if (snapshot::is_archive_name(name)) on_deleted(member, name);
    } catch (const Violation& violation) {
        violation_ = violation;
        kernel_.schedule_in(Duration{}, actor_, throw_violation, 0);
    }
}

/// Returns nullptr if a fault has destroyed the file before any member's copy was read.
const FileContent* FileChecker::read_content(uint32_t member, const ArchiveInfo& file) {
    const std::string name = file.name();
    if (const auto known = contents_.find(name); known != contents_.end()) return &known->second;

    const Result<std::string> entries = decompress(cluster_.storage(member).durable_bytes(snapshot_path(name)));
    if (entries) return &contents_.emplace(name, FileContent::of(*entries)).first->second;
    // A file must be durable before a manifest lists it. Only injected corruption excuses an unreadable one.
    if (cluster_.is_corrupt_or_stale(member)) return nullptr;
    fail_run("n{} lists {}, but a power loss would leave it unreadable: {}", member, name, entries.error().message);
}

/// Checks the manifest that the member's CURRENT names now.
void FileChecker::on_published(uint32_t member, std::string_view occasion) {
    const SimStorage& storage = cluster_.storage(member);
    Member& known = members_[member];
    const std::optional<Manifest> previous = std::move(known.published);
    known.published = parse_manifest(
        storage.visible_bytes(manifest_path(storage.visible_bytes(snapshot_path(layout::kCurrentFile)))));
    if (!known.published) return;

    const Manifest& manifest = *known.published;
    known.finished_max = std::max(known.finished_max, manifest.cleaning.finished);
    if (!is_trusted(member)) return;

    check_round(member, manifest);
    std::vector<Lsn> kept;
    for (const ArchiveInfo& file : manifest.kept) {
        const FileContent* content = read_content(member, file);
        if (content == nullptr) return;
        kept.insert(kept.end(), content->lsns.begin(), content->lsns.end());
    }
    check_manifest(model_, manifest, kept, fmt::format("n{} {} a wrong snapshot", member, occasion));

    count_sweep(manifest, kept);
    if (previous && previous->at == manifest.at) on_revised(member, *previous, manifest);
}

void FileChecker::count_sweep(const Manifest& manifest, const std::vector<Lsn>& kept) {
    if (coverage_[CoveragePoint::tombstone_removed] != 0) return;
    for (Lsn lsn{1}; lsn < manifest.log_start().lsn_next; ++lsn) {
        if (!model_.compaction().at(lsn).is_final_tombstone() || model_.is_dead(lsn, model_.committed())) continue;
        if (!std::ranges::binary_search(kept, lsn)) return coverage_.hit(CoveragePoint::tombstone_removed);
    }
}

/// Counts and reports what the cleaner has changed between two revisions of one snapshot.
void FileChecker::on_revised(uint32_t member, const Manifest& before, const Manifest& after) {
    if (after.cleaning.started == 0) return;
    coverage_.hit(CoveragePoint::round_skipped, after.cleaning.finished > before.cleaning.finished + 1);
    if (after.cleaning.readable_at > before.cleaning.readable_at) {
        coverage_.hit(CoveragePoint::readable_at_set);
        if (on_readable_at_raised) on_readable_at_raised(member);
    }

    for (const ArchiveInfo& file : after.kept) {
        if (snapshot::contains_archive(before.kept, file)) continue;
        const size_t sources = snapshot::find_overlapping(before.kept, file.first(), file.last()).size() +
                               snapshot::find_overlapping(before.archives, file.first(), file.last()).size();
        if (snapshot::contains_archive(before.archives, file))
            coverage_.hit(CoveragePoint::kept_unchanged);
        else
            coverage_.hit(sources > 1 ? CoveragePoint::kept_merged : CoveragePoint::kept_rewritten);
        if (on_kept) on_kept(member, file);
    }

    for (size_t number = 0; on_replaced && number < before.file_count(); ++number) {
        const ArchiveInfo& source = before.file(number);
        if (!snapshot::contains_archive(after.kept, source) && !snapshot::contains_archive(after.archives, source))
            on_replaced(member, source);
    }
}

void FileChecker::check_round(uint32_t member, const Manifest& manifest) {
    const snapshot::CleaningProgress& progress = manifest.cleaning;
    if (progress.finished == 0) return;
    Round& round = rounds_.try_emplace(progress.finished, Round{member, progress.digest}).first->second;

    // The digest of a round must be the same on all members. The files can be compared only if no later round has begun
    // to change them.
    const bool is_result = progress.started == progress.finished;
    if (is_result && !round.manifest) round.manifest = manifest;
    if (progress.digest != round.digest || (is_result && manifest.kept != round.manifest->kept))
        fail_run("I3: n{} has finished round {} with digest {:x} in {}, but n{} with digest {:x} in {}", member,
                 progress.finished, progress.digest, describe_manifest(manifest), round.member, round.digest,
                 round.manifest ? describe_manifest(*round.manifest) : "a manifest that a later round had changed");
    coverage_.hit(CoveragePoint::rounds_compared, member != round.member);
}

/// A tombstone that did not wait for a member could vanish while that member still serves the key's values.
void FileChecker::check_confirmed(Index at, uint32_t member, uint64_t round) {
    const auto known = members_.find(member);
    const uint64_t finished = known != members_.end() ? known->second.finished_max : 0;
    if (finished < round && !cluster_.is_corrupt_or_stale(member))
        fail_run("entry {} confirms round {} for all members, but n{} has published only round {}", at, round, member,
                 finished);
}

/// Reads the member's durable manifest. Returns true if it has changed since the last call.
bool FileChecker::refresh_durable(uint32_t member) {
    const SimStorage& storage = cluster_.storage(member);
    Member& known = members_[member];
    std::vector<std::byte> current = storage.durable_bytes(snapshot_path(layout::kCurrentFile));
    if (current == known.durable_current) return false;
    known.durable = parse_manifest(storage.durable_bytes(manifest_path(current)));
    known.durable_current = std::move(current);
    return true;
}

void FileChecker::on_deleted(uint32_t member, std::string_view name) {
    if (cluster_.storage(member).has_capacity_limit()) members_[member].deleted_for_space.emplace(name);

    // A deletion can lose records only if the durable manifest still lists the file, for example because its successor
    // is not synced yet. A manifest that has just become durable is checked as well.
    const bool is_new = refresh_durable(member);
    const std::optional<Manifest>& manifest = members_[member].durable;
    if (is_new || (manifest && manifest->find_file(name) != nullptr))
        check_durable(member, fmt::format("after deleting {}", name));
}

/// Checks the files that a power loss would leave. A manifest may list a deleted file only if a trim has passed it
/// before there was a plan, or if the disk may have been full. In both cases, no record in the file may be required.
void FileChecker::check_durable(uint32_t member, std::string_view occasion) {
    const std::optional<Manifest>& manifest = members_[member].durable;
    if (!manifest || !is_trusted(member)) return;

    const SimStorage& storage = cluster_.storage(member);
    const std::vector<std::string> durable = storage.durable_paths();
    const auto is_present = [&](const ArchiveInfo& file) {
        const std::string path = snapshot_path(file.name());
        return storage.exists(path) && std::ranges::binary_search(durable, path);
    };

    // Collect the records that the remaining files have.
    Holdings holdings{{}, manifest->log_start().lsn_next};
    for (size_t number = 0; number < manifest->file_count(); ++number) {
        const ArchiveInfo& file = manifest->file(number);
        const bool is_kept = number < manifest->kept.size();
        if (!is_present(file)) {
            // An injected fault may have destroyed the file.
            if (cluster_.is_corrupt_or_stale(member)) return;
            const bool is_trimmed = !is_kept && file.last() < model_.replayed().first_needed_index();
            if (!is_trimmed && !members_[member].deleted_for_space.contains(file.name()))
                fail_run("I2: {}, n{} has no durable copy of {}, which its durable manifest lists: {}", occasion,
                         member, file.name(), describe_manifest(*manifest));
            if (is_kept) continue;
            // The archives are now complete only after the missing one, so the records of the earlier ones count
            // individually.
            for (Lsn lsn = holdings.archived_from; lsn < file.before.lsn_next; ++lsn) holdings.kept.push_back(lsn);
            holdings.archived_from = file.end.lsn_next;
        } else if (is_kept) {
            const FileContent* content = read_content(member, file);
            if (content == nullptr) return;
            holdings.kept.insert(holdings.kept.end(), content->lsns.begin(), content->lsns.end());
        }
    }

    const Index at = model_.committed();
    const std::string problem =
        find_wrong_omission(model_, holdings, at, [&](Lsn lsn) { return model_.may_be_missing(lsn, at); });
    if (!problem.empty())
        fail_run("{}, n{} would be wrong after a power loss: {}; the manifest is {}", occasion, member, problem,
                 describe_manifest(*manifest));
}

/// Checks the snapshot and the log of a member that reports a new purge as complete. Other files may belong to a
/// snapshot that the member is still fetching.
void FileChecker::check_erased(uint32_t member) {
    if (!cluster_.is_serving(member) || cluster_.is_corrupt_or_stale(member) || !is_trusted(member)) return;

    const daemon::Node& node = *cluster_.node(member);
    const Index purge = node.erased_index();
    if (purge == members_[member].audited_purge || node.snapshot() == nullptr) return;
    members_[member].audited_purge = purge;

    const Lsn before = model_.purge_end(purge);
    const auto check = [&](const std::vector<Lsn>& lsns, const std::string& file) {
        for (const Lsn lsn : lsns)
            if (lsn < before && model_.is_dead(lsn, purge))
                fail_run("n{} reports that the purge of entry {} before LSN {} is complete, but {} still has {}",
                         member, purge, before, file, model_.describe(lsn));
    };

    const SimStorage& storage = cluster_.storage(member);
    for (size_t number = 0; number < node.snapshot()->file_count(); ++number) {
        const ArchiveInfo& file = node.snapshot()->file(number);
        // A job may already have replaced the file.
        if (file.before.lsn_next < before && storage.exists(snapshot_path(file.name())))
            check(read_content(member, file)->lsns, file.name());
    }

    for (const std::string& path : storage.paths())
        if (path.ends_with(".wal")) check(oracle_.find_records(storage.visible_bytes(path)), path);
}

std::string FileChecker::find_erasable(uint32_t member, Index at) const {
    const auto is_due = [&](Lsn lsn) { return model_.is_erasable(lsn, at); };
    const std::string problem = find_record(member, is_due);
    return problem.empty() ? find_key_row(cluster_.storage(member), model_, is_due) : problem;
}

std::string FileChecker::find_record(uint32_t member, const std::function<bool(Lsn)>& is_due,
                                     Unreadable unreadable) const {
    const SimStorage& storage = cluster_.storage(member);
    for (const std::string& path : storage.paths()) {
        const std::vector<std::byte> bytes = storage.visible_bytes(path);
        std::vector<Lsn> lsns = oracle_.find_records(bytes);
        // Compression hides the bytes of a record, and can also join other bytes so that they resemble one.
        if (path.ends_with(".zst")) {
            const Result<std::string> content = decompress(bytes);
            if (!content && unreadable == Unreadable::report)
                return fmt::format("has the unreadable file {}: {}", path, content.error().message);
            if (content) lsns = oracle_.find_records(as_bytes(*content));
        }
        for (const Lsn lsn : lsns)
            if (is_due(lsn)) return fmt::format("has not erased {} from {}", model_.describe(lsn), path);
    }
    return {};
}

std::string FileChecker::find_unfinished(uint32_t member) const {
    const Manifest* manifest = cluster_.node(member)->snapshot();
    const state::State& committed = model_.replayed();
    const uint64_t round = committed.has_plan() ? committed.cleaning().plan()->round : 0;
    if (manifest == nullptr) return round == 0 ? "" : fmt::format("has no snapshot, expected round {}", round);

    if (manifest->cleaning.finished != round || manifest->cleaning.readable_at != Index{})
        return fmt::format("has {}, expected finished={} readable_at=0", describe_manifest(*manifest), round);

    const Index needed = round != 0 ? committed.cleaning().plan()->upto.first : committed.first_needed_index();
    if (manifest->archives.size() > 1 && manifest->archives.front().last() < needed)
        return fmt::format("still has the archive {}, expected none before entry {}", manifest->archives.front().name(),
                           needed);
    return {};
}

std::string FileChecker::find_excess(uint32_t member) {
    const Manifest* manifest = cluster_.node(member)->snapshot();
    uint64_t bytes = 0;
    for (size_t number = 0; manifest != nullptr && number < manifest->file_count(); ++number) {
        const ArchiveInfo& file = manifest->file(number);
        if (!cluster_.storage(member).exists(snapshot_path(file.name()))) return "lacks the file " + file.name();
        if (const FileContent* content = read_content(member, file)) bytes += content->batch_bytes;
    }

    const uint64_t weight = model_.live_weight();
    if (bytes <= 2 * weight + kExcessBytesMax) return {};
    return fmt::format("has {} bytes of batches and gaps, expected at most twice the live weight of {} plus {}, in {}",
                       bytes, weight, kExcessBytesMax, describe_manifest(*manifest));
}

}  // namespace raftd::sim
