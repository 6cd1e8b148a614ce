#include "snapshot/incoming.h"

#include "snapshot/file_names.h"

namespace raftd::snapshot {
namespace {

std::string incoming_path(const std::string& snapshot_dir) { return snapshot_dir + "/" + kIncomingName; }

}  // namespace

Result<void> write_incoming_manifest(io::Files& files, const std::string& snapshot_dir,
                                     const SnapshotManifest& manifest) {
    const std::string text = encode_snapshot_manifest(manifest);
    const io::FileResult result = io::write_file_atomically(files, snapshot_dir, kIncomingName, as_bytes(text));
    if (result.error != 0) return os_error(Errc::io, incoming_path(snapshot_dir), result.error);
    return {};
}

std::set<std::string> list_incoming_files(io::Files& files, const std::string& snapshot_dir) {
    std::string text;
    if (io::read_file(files, incoming_path(snapshot_dir), kManifestBytesMax, text).error != 0) return {};
    Result<SnapshotManifest> manifest = parse_snapshot_manifest(text);
    if (!manifest) return {};

    std::set<std::string> names{manifest->state.name};
    for (size_t i = 0; i < manifest->file_count(); ++i) names.insert(manifest->file(i).name());

    int err = 0;
    for (const std::string& name : files.list(snapshot_dir, err))
        if (names.contains(std::string(strip_partial_suffix(name)))) names.insert(name);
    names.insert(kIncomingName);
    return names;
}

std::vector<std::string> remove_stale_partial_files(io::Files& files, const std::string& snapshot_dir,
                                                    const SnapshotManifest& manifest) {
    const auto current = read_current(files, snapshot_dir);
    auto leftovers = current ? find_leftovers(files, snapshot_dir, *current) : current.error();
    if (!leftovers) return {};

    // A partial download is never returned: it is removed here, or one of the two snapshots can still use it.
    std::erase_if(*leftovers, [&](const std::string& name) {
        const std::string_view final_name = strip_partial_suffix(name);
        if (final_name.empty()) return manifest.needs_file(name) || name.ends_with(".tmp") || name == kIncomingName;
        if (!manifest.needs_file(final_name) && !(current->snapshot && current->snapshot->needs_file(final_name)))
            (void)files.remove(snapshot_dir + "/" + name);
        return true;
    });
    return std::move(*leftovers);
}

std::vector<std::string> clear_incoming(io::Files& files, const std::string& snapshot_dir) {
    const auto current = read_current(files, snapshot_dir);
    auto leftovers = current ? find_leftovers(files, snapshot_dir, *current) : current.error();
    if (!leftovers) return {};

    std::erase_if(*leftovers, [&](const std::string& name) {
        if (name.ends_with(".part")) (void)files.remove(snapshot_dir + "/" + name);
        return name.ends_with(".part") || name.ends_with(".tmp") || name == kIncomingName;
    });

    // Remove this file last, so that startup can identify the remaining files after a crash.
    (void)files.remove(incoming_path(snapshot_dir));
    return std::move(*leftovers);
}

}  // namespace raftd::snapshot
