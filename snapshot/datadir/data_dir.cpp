// A data directory is created in this order: the manifest, CURRENT, boots and finally identity.toml. The
// directory is complete if and only if identity.toml exists.
#include "snapshot/datadir/data_dir.h"

#include <algorithm>
#include <cerrno>

#include "base/checksum.h"
#include "base/format.h"
#include "base/layout.h"
#include "base/uuid.h"
#include "snapshot/datadir/boots.h"
#include "snapshot/datadir/identity.h"
#include "snapshot/file_io.h"
#include "snapshot/file_names.h"
#include "snapshot/incoming.h"

namespace raftd::snapshot {
namespace {

constexpr uint64_t kSmallFileBytesMax = 16u << 20;

std::string join_path(std::string_view dir, std::string_view name) {
    return std::string(dir) + "/" + std::string(name);
}
std::string parent_dir(std::string_view path) {
    size_t slash = path.rfind('/');
    if (slash == std::string_view::npos) return ".";
    return slash == 0 ? "/" : std::string(path.substr(0, slash));
}
/// Adds the data directory `dir` to an error from a parser, which knows only the name of its file.
Error with_data_dir(const Error& cause, std::string_view dir) {
    if (!cause.file) return wrap_error(cause, cause.code, std::string(dir) + ": " + cause.message, cause.hint);
    FileProblem problem = *cause.file;
    problem.path = join_path(dir, problem.path);
    return error_in_file(cause.code, std::move(problem), cause.hint);
}

/// Syncs a file, if it exists, and drops it from the page cache, so that later reads show what is on the
/// disk.
Result<void> sync_and_drop_cache(io::Files& files, const std::string& path) {
    const io::ScopedFile file(files, path, io::OpenMode::read);
    if (!file && (file.error() == ENOENT || file.error() == ENOTDIR)) return {};
    if (!file) return file_error("cannot read", path, file.error());
    int err = files.sync(file.id()).error;
    if (err == 0) err = files.drop_cache(file.id()).error;
    if (err != 0) return file_error("cannot sync", path, err);
    return {};
}

/// Makes durable what a killed process may have left in the page cache only: a rename of CURRENT or `boots`,
/// and a copy of `boots` that was written in place. Startup removes files and overwrites the other copy based
/// on what it reads, so a power loss must not undo it. The other files are synced before they are renamed.
Result<void> sync_data_dir(io::Files& files, std::string_view path) {
    for (const std::string& dir : {join_path(path, "snapshot"), std::string(path)})
        if (const int err = files.sync_dir(dir).error; err != 0 && err != ENOENT && err != ENOTDIR)
            return file_error("cannot sync", dir, err);
    return sync_and_drop_cache(files, layout::boots_file(path));
}

Result<void> create_empty_dir(io::Files& files, const std::string& path) {
    io::FileResult result = files.create_dir(path);
    if (result.error != 0 && result.error != EEXIST) return file_error("cannot create", path, result.error);

    int err = 0;
    std::vector<std::string> names = files.list(path, err);
    if (err != 0) return file_error("cannot list", path, err);
    std::erase_if(names, is_system_entry_name);  // the directory may be a mount point
    if (!names.empty())
        return error(Errc::conflict,
                     fmt::format("data directory {} is not empty (it contains {})", path, names.front()),
                     "choose another directory; an existing data directory is never overwritten");
    return {};
}

const GenesisMember* find_member(const Genesis& genesis, NodeId id) {
    for (const GenesisMember& member : genesis.members)
        if (member.id == id) return &member;
    return nullptr;
}

Result<void> check_identity_matches_genesis(const DataDir& data_dir) {
    const Identity& identity = data_dir.identity;
    if (identity.cluster_id != data_dir.genesis.cluster_id)
        return error(Errc::damaged,
                     fmt::format("{}/identity.toml belongs to cluster {}, but the manifest belongs to cluster {}",
                                 data_dir.path, to_hex(identity.cluster_id), to_hex(data_dir.genesis.cluster_id)));

    const GenesisMember* member = find_member(data_dir.genesis, identity.id);
    if (member != nullptr && member->incarnation != identity.incarnation)
        return error(Errc::damaged,
                     fmt::format("{}/identity.toml has incarnation {}, but the manifest has {}", data_dir.path,
                                 to_hex(identity.incarnation), to_hex(member->incarnation)));
    return {};
}

}  // namespace

Result<void> create_data_dir(io::Files& files, std::string_view path, const Genesis& genesis, NodeId self) {
    const GenesisMember* member = find_member(genesis, self);
    if (member == nullptr) return error(Errc::bad_input, fmt::format("member {} is not in the manifest", self));
    return create_data_dir(
        files, path, genesis,
        Identity{genesis.cluster_id, genesis.cluster_name, member->id, member->name, member->incarnation});
}

Result<void> create_data_dir(io::Files& files, std::string_view path, const Genesis& genesis,
                             const Identity& identity) {
    TRY_VOID(begin_data_dir(files, path));

    const std::string snapshot_dir = join_path(path, "snapshot"), name = genesis_file_name(genesis);
    TRY_VOID(write_genesis(files, snapshot_dir, genesis));
    std::string current = name + " " + to_hex(checksum(as_bytes(encode_genesis(genesis)))) + "\n";
    TRY_VOID(write_atomically(files, snapshot_dir, layout::kCurrentFile, as_bytes(current)));

    return finish_data_dir(files, path, identity);
}

Result<void> begin_data_dir(io::Files& files, std::string_view path) {
    TRY_VOID(create_empty_dir(files, std::string(path)));
    const std::string snapshot_dir = join_path(path, "snapshot");
    if (auto result = files.create_dir(snapshot_dir); result.error != 0)
        return file_error("cannot create", snapshot_dir, result.error);
    return {};
}

Result<void> write_genesis(io::Files& files, const std::string& snapshot_dir, const Genesis& genesis) {
    return write_atomically(files, snapshot_dir, genesis_file_name(genesis), as_bytes(encode_genesis(genesis)));
}

Result<void> finish_data_dir(io::Files& files, std::string_view path, const Identity& identity) {
    TRY_VOID(write_boots(files, path, BootState{}));
    TRY_VOID(write_atomically(files, path, layout::kIdentityFile, as_bytes(encode_identity(identity))));

    // The data directory's own name is durable only once its parent is synced.
    if (auto result = files.sync_dir(parent_dir(path)); result.error != 0)
        return file_error("cannot sync", parent_dir(path), result.error);
    return {};
}

Result<DataDir> inspect_data_dir(io::Files& files, std::string_view path) {
    DataDir data_dir;
    data_dir.path = std::string(path);

    int err = 0;
    std::vector<std::string> names = files.list(path, err);
    if (err == ENOENT)
        return error(Errc::not_found, "cannot find the data directory " + data_dir.path,
                     "create one with raftctl init; never recreate a lost data directory with the same member ID");
    if (err != 0) return file_error("cannot list", data_dir.path, err);
    if (std::find(names.begin(), names.end(), layout::kIdentityFile) == names.end())
        return error(Errc::conflict,
                     fmt::format("data directory {} is incomplete or was emptied (no identity.toml)", data_dir.path),
                     "check that its disk is mounted and that data_dir in raftd.toml is correct; if this member was "
                     "never started, remove the directory and run raftctl init again; if its data is lost, rebuild it "
                     "from the other members with raftctl member replace NAME --local");

    TRY(text, read_required_file(files, layout::identity_file(path), kSmallFileBytesMax));
    auto identity = parse_identity(text);
    if (!identity) return with_data_dir(identity.error(), path);
    data_dir.identity = std::move(*identity);

    const std::string snapshot_dir = join_path(path, "snapshot");
    TRY(current, read_and_correct_current(files, snapshot_dir));
    data_dir.current = std::move(current);
    data_dir.genesis = data_dir.current.genesis;
    TRY_VOID(check_identity_matches_genesis(data_dir));
    data_dir.base = data_dir.current.base();

    std::string bytes;
    const std::string boots_path = layout::boots_file(path);
    err = read_boots(files, boots_path, bytes);
    if (err == ENOENT) return error(Errc::damaged, boots_path + " is missing");
    if (err != 0) return file_read_error(boots_path, err);
    auto boots = parse_boots(as_bytes(bytes));
    if (!boots) return with_data_dir(boots.error(), path);
    data_dir.boots = std::move(boots->boots);

    if (!data_dir.current.corrected_line.empty())
        data_dir.warnings.push_back(layout::current_file(snapshot_dir) +
                                    ": one byte is corrupt; the correct value was recovered from the manifest");
    if (boots->is_copy_corrupt)
        data_dir.warnings.push_back(layout::boots_file(path) +
                                    ": one of its two copies is corrupt or was only partially written");
    return data_dir;
}

Result<DataDir> prepare_startup(io::Files& files, std::string_view path, uint64_t nonce) {
    TRY_VOID(sync_data_dir(files, path));
    TRY(data_dir, inspect_data_dir(files, path));
    if (data_dir.current.snapshot) update_archive_sizes(files, join_path(path, "snapshot"), *data_dir.current.snapshot);

    // Remember the nonces of earlier starts, and count this one.
    if (data_dir.boots.own.number > 0)
        data_dir.boots.previous_nonces.insert(data_dir.boots.previous_nonces.begin(), data_dir.boots.own.nonce);
    if (data_dir.boots.previous_nonces.size() > BootState::kPreviousNoncesMax)
        data_dir.boots.previous_nonces.resize(BootState::kPreviousNoncesMax);
    // The upper half of the nonce identifies the directory and never changes. The lower half is new for each start.
    const uint64_t directory_nonce = data_dir.boots.own.number > 0 ? data_dir.boots.own.nonce : nonce;
    data_dir.boots.own = {data_dir.boots.own.number + 1, directory_nonce >> 32 << 32 | (nonce & UINT32_MAX)};
    return data_dir;
}

Result<void> check_not_overwritten(io::Files& files, const std::string& path, const CurrentManifest& current,
                                   NodeId self, const state::ClusterConfig& config, Index last) {
    // Any other member can have fetched a later snapshot.
    const bool is_only_member = config.infos.size() == 1 && config.infos.contains(self);
    if (!is_only_member || is_installing(files, path)) return {};

    // Copying old files over a directory replaces CURRENT, but leaves the newer manifest behind as a leftover.
    const std::string snapshot_dir = join_path(path, "snapshot");
    const auto leftovers = find_leftovers(files, snapshot_dir, current);
    if (!leftovers) return {};  // then they cannot be removed either
    for (const std::string& name : *leftovers) {
        const std::string file = join_path(snapshot_dir, name);
        std::string text;
        if (!is_manifest_name(name) || io::read_file(files, file, kManifestBytesMax, text).error != 0) continue;
        const auto later = parse_snapshot_manifest(text);
        if (!later || later->cluster_id != current.genesis.cluster_id || later->at.index <= last) continue;

        return error(Errc::conflict,
                     fmt::format("an old copy has overwritten newer data: the log ends at entry {}, but {} is a "
                                 "snapshot at entry {}",
                                 last, file, later->at.index),
                     fmt::format("restore the newest backup into an empty directory; to continue from the old copy "
                                 "and lose the later records, remove {}",
                                 file));
    }
    return {};
}

Result<void> commit_startup(io::Files& files, DataDir& dir) {
    const std::string snapshot_dir = join_path(dir.path, "snapshot");
    TRY_VOID(repair_current(files, snapshot_dir, dir.current));

    // The files of an interrupted installation are not leftovers, so that the transfer can resume.
    const std::set<std::string> incoming = list_incoming_files(files, snapshot_dir);
    dir.was_installing = !incoming.empty();
    // A state file is written under its final name, and an installation reuses it without another sync.
    // If the file cannot be opened, the installation fetches it again.
    for (const std::string& name : incoming)
        if (is_state_file_name(name)) (void)sync_and_drop_cache(files, join_path(snapshot_dir, name));

    if (auto removed = remove_leftovers(files, snapshot_dir, dir.current, incoming); !removed)
        dir.warnings.push_back(removed.error().message);  // leftovers only waste space

    // The boot number must be durable, because a peer that has seen it rejects all lower numbers.
    return write_boots(files, dir.path, dir.boots);
}

Result<void> mark_replaced(io::Files& files, std::string_view path, ClusterId successor) {
    const std::string marker = join_path(path, layout::kReplacedFile);
    const io::ScopedFile file(files, marker, io::OpenMode::truncate);
    if (!file) return file_error("cannot create", marker, file.error());
    (void)files.write(file.id(), 0, as_bytes(to_hex(successor) + "\n"));  // the content only improves the message
    if (const int err = files.sync(file.id()).error) return file_error("cannot sync", marker, err);
    if (const int err = files.sync_dir(path).error) return file_error("cannot sync", std::string(path), err);
    return {};
}

Result<void> check_not_replaced(io::Files& files, std::string_view path) {
    const std::string marker = join_path(path, layout::kReplacedFile);
    std::string text;
    const int err = io::read_file(files, marker, kSmallFileBytesMax, text).error;
    if (err == ENOENT) return {};
    if (err != 0) return file_error("cannot read", marker, err);
    return describe_replacement(path, parse_uuid(text.substr(0, text.find('\n'))));
}

Error describe_replacement(std::string_view path, std::optional<ClusterId> successor) {
    return error(Errc::conflict,
                 fmt::format("the member in {} must not run, because a recovery has replaced its cluster{}", path,
                             successor ? " with cluster " + to_hex(*successor) : ""),
                 "keep a copy of that directory, which may have records that the new cluster lacks; then join the new "
                 "cluster with a blank volume, or run `member add` in the new cluster's directory. To keep the old "
                 "cluster instead, follow \"Undo a recovery\" in recovery.md");
}

}  // namespace raftd::snapshot
