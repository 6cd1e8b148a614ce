#include "io/staging_dir.h"

#include <algorithm>
#include <cerrno>
#include <climits>
#include <filesystem>

#include "base/os_error.h"
#include "base/shell_quote.h"

namespace raftd::io {

Error file_error(const char* verb, const std::string& path, int err) {
    return os_error(Errc::io, std::string("cannot ") + verb + " " + path, err);
}

std::string temporary_path(const std::string& path, const std::string& suffix) {
    const size_t name_start = path.rfind('/') + 1;  // 0 without a slash
    size_t end = std::min(path.size(), name_start + NAME_MAX - suffix.size());
    // Some file systems reject a name with a part of a UTF-8 sequence.
    while (end > name_start && (static_cast<unsigned char>(path[end]) & 0xc0) == 0x80) --end;
    return path.substr(0, end) + suffix;
}

std::string staging_dir_path(const std::string& dir) { return temporary_path(dir, ".unfinished"); }

std::string parent_dir(const std::string& path) {
    std::string parent = std::filesystem::path(path).parent_path().string();
    return parent.empty() ? "." : parent;
}

Result<void> create_dir(Files& files, const std::string& path) {
    if (int err = files.create_dir(path).error; err != 0) return file_error("create", path, err);
    return {};
}

Result<void> write_text_file(Files& files, const std::string& dir, const char* name, const std::string& text) {
    FileResult result = write_file_atomically(files, dir, name, as_bytes(text));
    if (result.error != 0) return file_error("write", dir + "/" + name, result.error);
    return {};
}

Result<void> create_staging_dir(Files& files, const std::string& dir, const std::string& command,
                                const std::string& hint) {
    int err = 0;
    const std::vector<std::string> entries = files.list(dir, err);
    if (err != ENOENT && (err != 0 || !entries.empty())) return error(Errc::conflict, dir + " already exists", hint);

    const std::string staging = staging_dir_path(dir);
    // Creating the directory is also the existence check. A separate check would race with other processes.
    err = files.create_dir(staging).error;
    if (err == EEXIST)
        return error(Errc::conflict,
                     staging + " exists: another " + command + " is writing it, or an interrupted run left it behind",
                     "if no other " + command + " is running: rm -r " + shell_quote(staging));
    if (err != 0) return file_error("create", staging, err);
    return {};
}

Result<void> commit_staging_dir(Files& files, const std::string& dir, const std::vector<std::string>& dirs_to_sync,
                                const std::string& hint) {
    const std::string staging = staging_dir_path(dir);

    // Everything in the directory must be durable before the rename makes it visible under its final name.
    for (const std::string& path : dirs_to_sync)
        if (int err = files.sync_dir(path).error; err != 0) return file_error("sync", path, err);
    for (const std::string& path : {staging, parent_dir(staging)})
        if (int err = files.sync_dir(path).error; err != 0) return file_error("sync", path, err);

    const int rename_err = files.rename(staging, dir).error;  // can replace only an empty directory
    if (rename_err == ENOTEMPTY || rename_err == EEXIST || rename_err == ENOTDIR)
        return error(Errc::conflict, dir + " already exists", hint);
    if (rename_err != 0) return file_error("rename", staging, rename_err);

    if (int err = files.sync_dir(parent_dir(dir)).error; err != 0) return file_error("sync", parent_dir(dir), err);
    return {};
}

}  // namespace raftd::io
