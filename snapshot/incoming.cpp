#include "snapshot/incoming.h"

#include <cerrno>
#include <cstring>

namespace raftd::snapshot {
namespace {

std::string path_of(const std::string& snapshots) { return snapshots + "/" + kIncoming; }

/// `NAME.TAG.part` is a part of NAME.
std::string whole_name(const std::string& name) {
    constexpr size_t kSuffix = 1 + 16 + sizeof(".part") - 1;
    if (!name.ends_with(".part") || name.size() <= kSuffix) return {};
    return name.substr(0, name.size() - kSuffix);
}

}  // namespace

Result<void> note_incoming(io::Files& files, const std::string& snapshots, const SnapshotManifest& manifest) {
    const std::string text = encode_snapshot(manifest);
    const io::FileResult done = io::write_file_atomically(files, snapshots, kIncoming, as_bytes(text));
    if (done.error != 0) return os_error(Errc::io, path_of(snapshots), done.error);
    return {};
}

std::set<std::string> incoming_files(io::Files& files, const std::string& snapshots) {
    std::string text;
    if (io::read_file(files, path_of(snapshots), kManifestBytesMax, text).error != 0) return {};
    Result<SnapshotManifest> manifest = parse_snapshot(text);
    if (!manifest) return {};
    std::set<std::string> names{manifest->state.name};
    for (const ArchiveInfo& archive : manifest->archives) names.insert(archive.name());
    int failed = 0;
    for (const std::string& name : files.list(snapshots, failed))
        if (names.contains(whole_name(name))) names.insert(name);
    names.insert(kIncoming);
    return names;
}

std::vector<std::string> remove_stale_parts(io::Files& files, const std::string& snapshots,
                                            const SnapshotManifest& manifest) {
    const auto current = read_current(files, snapshots);
    auto left = current ? find_leftovers(files, snapshots, *current) : current.error();
    if (!left) return {};
    std::erase_if(*left, [&](const std::string& name) {
        const std::string whole = whole_name(name);
        if (whole.empty()) return manifest.needs(name) || name.ends_with(".tmp") || name == kIncoming;
        if (!manifest.needs(whole) && !(current->snapshot && current->snapshot->needs(whole)))
            (void)files.remove(snapshots + "/" + name);
        return true;
    });
    return std::move(*left);
}

std::vector<std::string> forget_incoming(io::Files& files, const std::string& snapshots) {
    const auto current = read_current(files, snapshots);
    auto left = current ? find_leftovers(files, snapshots, *current) : current.error();
    if (!left) return {};
    std::erase_if(*left, [&](const std::string& name) {
        if (name.ends_with(".part")) (void)files.remove(snapshots + "/" + name);
        return name.ends_with(".part") || name.ends_with(".tmp") || name == kIncoming;
    });
    (void)files.remove(path_of(snapshots));  // last: until then a start knows what is left
    return std::move(*left);
}

}  // namespace raftd::snapshot
