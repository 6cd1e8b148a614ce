#include "snapshot/backup/backup_reader.h"

#include <algorithm>

namespace raftd::snapshot {
namespace {

constexpr uint64_t kCurrentBytesMax = 256;
// Content that doesn't compress grows a little, and the index follows it.
constexpr uint64_t kArchiveFileBytesMax = kArchiveContentBytesMax + (8u << 20);
constexpr size_t kNameBytesMax = 100;

bool is_manifest_name(std::string_view name) {
    constexpr std::string_view kBegin = "manifest-", kEnd = ".json";
    if (!name.starts_with(kBegin) || !name.ends_with(kEnd) || name.size() <= kBegin.size() + kEnd.size())
        return false;
    name = name.substr(kBegin.size(), name.size() - kBegin.size() - kEnd.size());
    return name.find_first_not_of("0123456789-") == std::string_view::npos;
}

}  // namespace

uint64_t backup_file_bytes_max(std::string_view name) {
    if (name.size() > kNameBytesMax) return 0;
    if (name == "CURRENT") return kCurrentBytesMax;
    if (is_manifest_name(name)) return kManifestBytesMax;
    if (is_state_file_name(name)) return kStateFileBytesMax;
    return is_archive_name(name) ? kArchiveFileBytesMax : 0;
}

Result<BackupReader> BackupReader::open(io::Files& files, const std::string& path) {
    BackupReader backup;
    backup.path_ = path;
    TRY(tar, TarFiles::open(files, path, backup_file_bytes_max));
    backup.tar_ = std::move(tar);
    auto current = read_current(*backup.tar_, path);
    if (!current) {
        Error failure = current.error();
        failure.hint = "this backup can't be used; another one may be whole";
        return failure;
    }
    backup.current_ = std::move(*current);
    if (!backup.current_.snapshot) return error(Errc::damaged, path + ": it holds a genesis and no snapshot");
    TRY_VOID(backup.check_file_list());
    return backup;
}

Result<BackupReader> BackupReader::open_directory(io::Files& files, const std::string& path) {
    BackupReader backup;
    backup.path_ = path;
    backup.directory_files_ = &files;
    TRY(current, read_current(files, path));
    if (!current.snapshot) return error(Errc::not_found, path + ": it holds a genesis and no snapshot");
    backup.current_ = std::move(current);
    return backup;
}

Result<void> BackupReader::check_file_list() const {
    std::map<std::string, uint64_t> present = tar_->sizes();
    auto corrupt = [this](const std::string& reason) { return error(Errc::damaged, path_ + ": " + reason); };
    for (const std::string& name : {std::string("CURRENT"), current_.name, current_.genesis_name})
        present.erase(name);  // read already
    std::map<std::string, uint64_t> listed{{snapshot().state.name, snapshot().state.bytes}};
    for (const ArchiveInfo& archive : snapshot().archives) listed.emplace(archive.name(), archive.file_bytes);
    for (const auto& [name, bytes] : listed) {
        auto it = present.find(name);
        if (it == present.end()) return corrupt("it lacks " + name + ", which its manifest names");
        if (it->second != bytes) return corrupt(name + " hasn't the size that the manifest names");
        present.erase(it);
    }
    if (!present.empty())
        return corrupt("it holds " + present.begin()->first + ", which its manifest doesn't name");
    return {};
}

Result<ArchiveReader> BackupReader::open_archive(size_t number) const {
    const ArchiveInfo& expected = snapshot().archives.at(number);
    TRY(reader, ArchiveReader::open(files(), path_ + "/" + expected.name()));
    if (reader.info() == expected) return reader;
    return error(Errc::damaged,
                 path_ + "/" + expected.name() + " at byte 0: not the archive that the manifest names");
}

Result<StateFile> BackupReader::open_state() const {
    TRY(state, StateFile::open(files(), path_, snapshot().state));
    if (state.at() == snapshot().at) return state;
    return error(Errc::damaged, path_ + "/" + snapshot().state.name + ": is of another entry");
}

Result<void> BackupReader::verify(const std::function<bool(size_t open_archive)>& should_continue) const {
    // The manifest's parser has checked that archives join, and end where the snapshot is.
    const LogPoint& begin = snapshot().log_start();
    const LogPoint first = genesis_point(genesis());
    if (!genesis().is_restored() && begin.index == Index{} && begin != first)
        return error(Errc::damaged, path_ + ": its first archive doesn't begin with its genesis");
    for (size_t i = 0; i < snapshot().archives.size(); ++i) {
        if (!should_continue(i)) return error(Errc::failed, "interrupted");
        TRY(reader, open_archive(i));
        TRY_VOID(reader.verify());
    }
    TRY_VOID(open_state());
    return {};
}

bool looks_like_backup(io::Files& files, const std::string& path) {
    int err = 0;
    const io::FileId file = files.open(path, io::OpenMode::read, err);
    if (file == io::kNoFile) return false;
    char magic[5] = {};
    const io::FileResult result = files.read(
        file, 257, {reinterpret_cast<std::byte*>(magic), sizeof magic});  // of a tar's first header
    files.close(file);
    return result.error == 0 && std::string_view(magic, sizeof magic) == "ustar";
}

}  // namespace raftd::snapshot
