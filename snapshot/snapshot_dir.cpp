#include "snapshot/snapshot_dir.h"

#include <cerrno>

#include "base/checksum.h"
#include "base/format.h"
#include "base/layout.h"
#include "base/uuid.h"
#include "snapshot/file_io.h"
#include "snapshot/file_names.h"

namespace raftd::snapshot {
namespace {

Result<std::string> read_snapshot_file(io::Files& files, const std::string& dir, std::string_view name) {
    return read_required_file(files, dir + "/" + std::string(name), kManifestBytesMax);
}

Error with_file_location(const Error& cause, const std::string& path, std::optional<uint64_t> offset = {}) {
    Error located = error_in_file(cause.code, {path, offset, cause.message}, cause.hint);
    located.reason = cause.reason;
    return located;
}

std::string make_current_line(const std::string& name, const std::string& manifest) {
    return name + " " + to_hex(checksum(as_bytes(manifest))) + "\n";
}

/// Distinguishes a snapshot manifest from a genesis by its first key.
bool is_snapshot_manifest(std::string_view text) { return text.starts_with("{\"archives\":"); }

/// Loads the manifest that `line`, the content of CURRENT, names, and the genesis. Verifies the hashes of both.
Result<CurrentManifest> resolve_current(io::Files& files, const std::string& snapshot_dir, const std::string& line) {
    const size_t space = line.find(' ');
    // After the name come a space, 16 hex digits and a newline. The name must not lead out of the directory.
    if (space == std::string::npos || line.size() != space + 18 || line.find('/') != std::string::npos)
        return error_in_file(Errc::damaged,
                             {layout::current_file(snapshot_dir), 0, "expected a line of the form `name hash`"});

    CurrentManifest current;
    current.name = line.substr(0, space);
    auto manifest_text = read_snapshot_file(files, snapshot_dir, current.name);
    if (!manifest_text) return with_file_location(manifest_text.error(), layout::current_file(snapshot_dir), 0);
    std::string text = std::move(*manifest_text);
    const std::string path = snapshot_dir + "/" + current.name;
    if (to_hex(checksum(as_bytes(text))) + "\n" != line.substr(space + 1))
        return error_in_file(Errc::damaged, {path, 0, "the hash does not match CURRENT"});

    // CURRENT names either the genesis itself or a snapshot manifest, which in turn names the genesis and has its hash.
    current.genesis_name = current.name;
    if (is_snapshot_manifest(text)) {
        auto manifest = parse_snapshot_manifest(text);
        if (!manifest) return with_file_location(manifest.error(), path);
        current.snapshot = std::move(*manifest);
        current.genesis_name = current.snapshot->genesis_name;
        TRY(genesis, read_snapshot_file(files, snapshot_dir, current.genesis_name));
        if (checksum(as_bytes(genesis)) != current.snapshot->genesis_hash)
            return error_in_file(Errc::damaged, {snapshot_dir + "/" + current.genesis_name, 0,
                                                 "the hash does not match the snapshot manifest"});
        text = std::move(genesis);
    }

    auto genesis = parse_genesis(text);
    if (!genesis) return with_file_location(genesis.error(), snapshot_dir + "/" + current.genesis_name);
    current.genesis = std::move(*genesis);

    if (current.snapshot && current.snapshot->at.index < current.genesis.at.index)
        return error_in_file(Errc::damaged, {path, {}, "the snapshot ends before its cluster's genesis"});
    if (current.snapshot && current.snapshot->cluster_id != current.genesis.cluster_id)
        return error_in_file(Errc::damaged, {path, {}, "the snapshot and the genesis belong to different clusters"});
    return current;
}

/// Returns the original content of a CURRENT file with one corrupt byte, or std::nullopt if no manifest fits.
/// A manifest fits if its name and 64-bit hash match `line` in all but one byte, which is practically
/// impossible for a different or corrupt manifest.
std::optional<std::string> correct_current_line(io::Files& files, const std::string& snapshot_dir,
                                                const std::string& line) {
    int err = 0;
    for (const std::string& name : files.list(snapshot_dir, err)) {
        if (!is_manifest_name(name)) continue;
        auto text = read_snapshot_file(files, snapshot_dir, name);
        if (!text) continue;

        std::string corrected = make_current_line(name, *text);
        if (corrected.size() != line.size()) continue;
        size_t mismatches = 0;
        for (size_t i = 0; i < line.size(); ++i) mismatches += line[i] != corrected[i];
        if (mismatches == 1) return corrected;
    }
    return std::nullopt;
}

}  // namespace

const ArchiveInfo* SnapshotManifest::find_file(std::string_view name) const {
    const ArchiveInfo* archive = find_archive(archives, name);
    return archive != nullptr ? archive : find_archive(kept, name);
}

bool SnapshotManifest::needs_file(std::string_view file) const {
    return file == state.name || find_file(file) != nullptr || file == name();
}

Result<CurrentManifest> read_current(io::Files& files, const std::string& snapshot_dir) {
    TRY(line, read_snapshot_file(files, snapshot_dir, layout::kCurrentFile));
    return resolve_current(files, snapshot_dir, line);
}

Result<CurrentManifest> read_and_correct_current(io::Files& files, const std::string& snapshot_dir) {
    TRY(line, read_snapshot_file(files, snapshot_dir, layout::kCurrentFile));
    auto current = resolve_current(files, snapshot_dir, line);
    if (current || current.error().code != Errc::damaged) return current;

    const std::optional<std::string> corrected = correct_current_line(files, snapshot_dir, line);
    if (!corrected) return current;
    auto retried = resolve_current(files, snapshot_dir, *corrected);
    if (retried) retried->corrected_line = *corrected;
    return retried;
}

Result<void> repair_current(io::Files& files, const std::string& snapshot_dir, const CurrentManifest& current) {
    if (current.corrected_line.empty()) return {};
    return write_atomically(files, snapshot_dir, layout::kCurrentFile, as_bytes(current.corrected_line));
}

Result<void> publish(io::Files& files, const std::string& snapshot_dir, const SnapshotManifest& manifest) {
    // Never publish a manifest that the parser would reject, because the member could not start with it.
    if (const std::optional<std::string> reason = find_kept_inconsistency(manifest))
        return error(Errc::failed, fmt::format("{}/{}: {}", snapshot_dir, manifest.name(), *reason));

    const std::string text = encode_snapshot_manifest(manifest);
    if (text.size() > kManifestBytesMax)
        return error(Errc::failed, fmt::format("{}/{}: there are too many archives", snapshot_dir, manifest.name()));

    // Writing the manifest syncs the directory, which also makes the archive and state file names durable.
    TRY_VOID(write_atomically(files, snapshot_dir, manifest.name(), as_bytes(text)));
    // Durable: replacing CURRENT is the commit point of the snapshot (H11).
    return write_atomically(files, snapshot_dir, layout::kCurrentFile,
                            as_bytes(make_current_line(manifest.name(), text)));
}

void update_archive_sizes(io::Files& files, const std::string& snapshot_dir, SnapshotManifest& manifest) {
    for (size_t number = 0; number < manifest.file_count(); ++number) {
        ArchiveInfo& archive = manifest.file(number);
        const io::ScopedFile file(files, snapshot_dir + "/" + archive.name(), io::OpenMode::read);
        if (!file) continue;
        if (const io::FileResult size = files.size(file.id()); size.error == 0) archive.file_bytes = size.bytes;
    }
}

Result<std::vector<std::string>> find_leftovers(io::Files& files, const std::string& snapshot_dir,
                                                const CurrentManifest& current, const std::set<std::string>& keep) {
    std::set<std::string> needed = keep;
    needed.insert({std::string(layout::kCurrentFile), current.name, current.genesis_name});
    if (current.snapshot) {
        needed.insert(current.snapshot->state.name);
        for (size_t i = 0; i < current.snapshot->file_count(); ++i) needed.insert(current.snapshot->file(i).name());
    }

    int err = 0;
    std::vector<std::string> names = files.list(snapshot_dir, err);
    if (err != 0) return file_error("cannot list", snapshot_dir, err);
    std::erase_if(names,
                  [&](const std::string& name) { return !is_snapshot_file_name(name) || needed.contains(name); });
    return names;
}

Result<uint32_t> remove_leftovers(io::Files& files, const std::string& snapshot_dir, const CurrentManifest& current,
                                  const std::set<std::string>& keep) {
    TRY(names, find_leftovers(files, snapshot_dir, current, keep));
    for (const std::string& name : names) {
        const io::FileResult result = files.remove(snapshot_dir + "/" + name);
        if (result.error != 0 && result.error != ENOENT)
            return file_error("cannot remove", snapshot_dir + "/" + name, result.error);
    }
    return static_cast<uint32_t>(names.size());
}

}  // namespace raftd::snapshot
