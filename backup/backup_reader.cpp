#include "backup/backup_reader.h"

#include "backup/altered_backup.h"
#include "base/format.h"
#include "base/layout.h"
#include "snapshot/file_names.h"

namespace raftd::backup {
namespace {

/// Also admits the kept files of version 0.3.0, so that its backups are refused for their format and not as corrupt.
/// In any other backup, such a file is refused because no manifest can list it.
uint64_t tar_entry_bytes_max(std::string_view name) {
    return name.ends_with(".kept.zst") ? snapshot::kArchiveFileBytesMax : snapshot::backup_file_bytes_max(name);
}

/// Returns the best explanation of why the headers of the tar file `path` were rejected with `failure`.
Error explain_rejected_tar(io::Files& files, const std::string& path, const Error& failure) {
    if (failure.code != Errc::damaged && failure.code != Errc::bad_input) return failure;
    if (const std::optional<Error> altered = explain_altered_start(files, path)) return *altered;

    // A newer version may add other kinds of files, and only its manifest tells that from corruption.
    const auto tar = TarFiles::open(files, path, [](std::string_view name) {
        const uint64_t bytes_max = tar_entry_bytes_max(name);
        return bytes_max != 0 ? bytes_max : kTarFileBytesMax;
    });
    if (!tar) return failure;
    const auto current = snapshot::read_current(**tar, path);
    return !current && current.error().code == Errc::too_new ? with_upgrade_hint(current.error()) : failure;
}

}  // namespace

Result<BackupReader> BackupReader::open(io::Files& files, const std::string& path) {
    BackupReader backup;
    backup.path_ = path;
    auto tar = TarFiles::open(files, path, tar_entry_bytes_max);
    if (!tar) return explain_rejected_tar(files, path, tar.error());
    backup.tar_ = std::move(*tar);

    auto current = snapshot::read_current(*backup.tar_, path);
    if (!current) {
        Error failure = with_upgrade_hint(current.error());
        if (failure.code != Errc::too_new) failure.hint = "this backup is unusable; try another backup";
        return failure;
    }

    backup.current_ = std::move(*current);
    if (!backup.current_.snapshot) return error(Errc::damaged, path + ": contains a genesis manifest but no snapshot");
    TRY_VOID(backup.check_file_list());
    return backup;
}

Result<BackupReader> BackupReader::open_directory(io::Files& files, const std::string& path) {
    TRY(current, snapshot::read_current(files, path));
    if (!current.snapshot) return error(Errc::not_found, path + ": contains a genesis manifest but no snapshot");
    return of_directory(files, path, std::move(current));
}

BackupReader BackupReader::of_directory(io::Files& files, const std::string& path, snapshot::CurrentManifest current) {
    BackupReader backup;
    backup.path_ = path;
    backup.directory_files_ = &files;
    backup.current_ = std::move(current);
    return backup;
}

Result<void> BackupReader::check_file_list() const {
    std::map<std::string, uint64_t> present = tar_->sizes();
    auto corrupt = [this](const std::string& reason) { return error(Errc::damaged, path_ + ": " + reason); };
    for (const std::string& name : {std::string(layout::kCurrentFile), current_.name, current_.genesis_name})
        present.erase(name);  // already verified by read_current()

    // Cross off each file that the manifest lists. Whatever remains does not belong in the backup.
    std::map<std::string, uint64_t> listed{{snapshot().state.name, snapshot().state.bytes}};
    for (size_t i = 0; i < snapshot().file_count(); ++i)
        listed.emplace(snapshot().file(i).name(), snapshot().file(i).file_bytes);
    for (const auto& [name, bytes] : listed) {
        auto it = present.find(name);
        if (it == present.end()) return corrupt(fmt::format("{} is listed in the manifest but is missing", name));
        if (it->second != bytes)
            return corrupt(fmt::format("{} has {} bytes, but the manifest specifies {}", name, it->second, bytes));
        present.erase(it);
    }
    if (!present.empty()) return corrupt(fmt::format("{} is not listed in the manifest", present.begin()->first));
    return {};
}

Result<snapshot::ArchiveReader> BackupReader::open_archive(const snapshot::ArchiveInfo& expected) const {
    const std::string path = path_ + "/" + expected.name();
    if (has_corrupt_index(expected)) return snapshot::ArchiveReader::open_without_index(files(), path, expected);

    TRY(reader, snapshot::ArchiveReader::open(files(), path));
    // Only a kept file may omit entries.
    const bool omits_needed_entries =
        expected.kind == snapshot::ArchiveKind::log && reader.info().kind == snapshot::ArchiveKind::kept;
    if (reader.info() == expected && !omits_needed_entries) return reader;
    return error(Errc::damaged,
                 fmt::format("{}/{} at byte 0: the archive does not match the manifest", path_, expected.name()));
}

Result<snapshot::StateFile> BackupReader::open_state() const {
    TRY(state, snapshot::StateFile::open(files(), path_, snapshot().state));
    if (state.at() == snapshot().at) return state;
    return error(Errc::damaged, fmt::format("{}/{}: the log position of the state does not match the snapshot", path_,
                                            snapshot().state.name));
}

Result<void> BackupReader::verify(const std::function<bool(size_t file_number)>& should_continue) const {
    return verify_files(should_continue, [](const snapshot::ArchiveInfo&, const Error&) { return false; });
}

Result<std::vector<std::string>> BackupReader::verify_entries(
    const std::function<bool(size_t file_number)>& should_continue) {
    std::vector<std::string> warnings;
    const auto has_intact_entries = [&](const snapshot::ArchiveInfo& archive, const Error& failure) {
        if (failure.code != Errc::damaged ||
            !snapshot::ArchiveReader::open_without_index(files(), path_ + "/" + archive.name(), archive))
            return false;
        corrupt_indexes_.insert(archive.name());
        warnings.push_back(failure.message + "; all entries are intact, and the index will be rebuilt from them");
        return true;
    };
    TRY_VOID(verify_files(should_continue, has_intact_entries));
    return warnings;
}

Result<void> BackupReader::verify_files(
    const std::function<bool(size_t file_number)>& should_continue,
    const std::function<bool(const snapshot::ArchiveInfo&, const Error&)>& can_tolerate) const {
    // The manifest parser has checked that the archives are contiguous and end at the snapshot position.
    const LogPoint& begin = snapshot().log_start();
    const LogPoint first = snapshot::genesis_point(genesis());
    if (!genesis().is_restored() && begin.index == Index{} && begin != first)
        return error(Errc::damaged, path_ + ": the first archive does not start at the genesis");

    for (size_t i = 0; i < snapshot().file_count(); ++i) {
        if (!should_continue(i)) return error(Errc::failed, "interrupted");
        auto reader = open_archive(snapshot().file(i));
        const Result<void> verified = reader ? reader->verify() : reader.error();
        if (!verified && !can_tolerate(snapshot().file(i), verified.error())) return verified;
    }
    TRY_VOID(open_state());
    return {};
}

bool looks_like_backup(io::Files& files, const std::string& path) {
    const io::ScopedFile file(files, path, io::OpenMode::read);
    if (!file) return false;
    char magic[5] = {};
    // The magic is at offset 257 of the first tar header.
    const io::FileResult result = files.read(file.id(), 257, {reinterpret_cast<std::byte*>(magic), sizeof magic});
    return result.error == 0 && std::string_view(magic, sizeof magic) == "ustar";
}

bool starts_with_backup_file(io::Files& files, const std::string& path) {
    if (!looks_like_backup(files, path)) return false;

    const io::ScopedFile file(files, path, io::OpenMode::read);
    if (!file) return false;

    char name[snapshot::kBackupNameBytesMax + 1] = {};
    // A tar header starts with the name, which is padded with zeros.
    const io::FileResult result =
        files.read(file.id(), 0, {reinterpret_cast<std::byte*>(name), snapshot::kBackupNameBytesMax});
    return result.error == 0 && tar_entry_bytes_max(name) != 0;
}

}  // namespace raftd::backup
