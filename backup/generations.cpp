#include "backup/generations.h"

#include <algorithm>
#include <cerrno>
#include <filesystem>

#include "base/format.h"
#include "base/layout.h"
#include "io/staging_dir.h"
#include "snapshot/archive.h"
#include "snapshot/file_names.h"
#include "snapshot/state_file.h"
#include "view/location.h"

namespace raftd::backup {
namespace {

constexpr std::string_view kGenerationPrefix = "before-";

std::string path_in(const std::string& dir, const std::string& name) { return dir + "/" + name; }

/// The name has no colon, which FAT and SMB forbid. Names sort in order of time.
std::string format_generation_name(int64_t time_ms) {
    std::string time = view::format_time_ms(time_ms);
    time.erase(time.find('.'));
    std::erase_if(time, [](char c) { return c == '-' || c == ':'; });
    return fmt::format("{}{}Z", kGenerationPrefix, time);
}

std::optional<WallTime> parse_generation_name(std::string name) {
    if (name.ends_with(kUnverifiedSuffix)) name.resize(name.size() - kUnverifiedSuffix.size());
    if (name.size() != format_generation_name(0).size()) return std::nullopt;
    const std::string time = name.substr(kGenerationPrefix.size());
    const Result<int64_t> time_ms =
        view::parse_time_ms(fmt::format("{}-{}-{}:{}:{}", time.substr(0, 4), time.substr(4, 2), time.substr(6, 5),
                                        time.substr(11, 2), time.substr(13)));
    if (!time_ms || format_generation_name(*time_ms) != name) return std::nullopt;
    return WallTime{static_cast<uint64_t>(*time_ms)};
}

}  // namespace

bool has_generation_name(const std::string& path) {
    return parse_generation_name(std::filesystem::path(path).filename().string()).has_value();
}

Result<std::vector<std::string>> Generations::list() const {
    int err = 0;
    std::vector<std::string> names = files_.list(dir_, err);
    if (err != 0) return io::file_error("list", dir_, err);
    std::erase_if(names, [](const std::string& name) { return !has_generation_name(name); });
    return names;
}

Result<std::string> Generations::add(const std::vector<std::string>& names, const std::string& current_line,
                                     WallTime now, std::string_view suffix) {
    constexpr int64_t kSecondMs = 1000;
    TRY(existing, list());
    int64_t time_ms = static_cast<int64_t>(raw(now)) + kSecondMs;
    const auto has_time = [&](const std::string& each) { return each.starts_with(format_generation_name(time_ms)); };
    while (std::ranges::any_of(existing, has_time)) time_ms += kSecondMs;
    const std::string name = format_generation_name(time_ms).append(suffix), path = path_in(dir_, name);

    // Durable: commit_staging_dir() syncs the links before the rename, and the rename before it returns.
    const std::string staging = io::staging_dir_path(path);
    TRY_VOID(io::create_dir(files_, staging));
    Result<void> added = fill(staging, names);
    if (added && !current_line.empty())
        added = io::write_text_file(files_, staging, layout::kCurrentFile, current_line);
    if (added) added = io::commit_staging_dir(files_, path, {}, "save again");
    if (added) return name;

    (void)remove(staging);  // frees the space of copies; the next save repeats this if it fails
    return added.error();
}

Result<void> Generations::fill(const std::string& staging, const std::vector<std::string>& names) {
    for (const std::string& name : names) {
        const std::string from = path_in(dir_, name), to = path_in(staging, name);

        // The small files are copied. A crash during their replacement can leave the old file under the name NAME.tmp,
        // which the next save overwrites in place.
        const bool is_immutable = snapshot::is_archive_name(name) || snapshot::is_state_file_name(name);
        const int err = is_immutable ? io::link_or_copy(files_, from, to) : io::copy_file(files_, from, to);
        if (err != 0 && err != ENOENT) return io::file_error("keep the previous backup's file", from, err);
    }
    return {};
}

Result<void> Generations::repair(const std::string& name) {
    TRY(generations, list());
    for (const std::string& generation : generations) {
        const std::string generation_dir = path_in(dir_, generation), path = path_in(generation_dir, name);
        if (!io::ScopedFile(files_, path, io::OpenMode::read)) continue;

        const std::string temporary = path + ".tmp";
        files_.remove(temporary);  // A killed save may have left the file behind.
        int err = io::link_or_copy(files_, path_in(dir_, name), temporary);
        if (err == 0) err = files_.rename(temporary, path).error;
        if (err == 0) err = files_.sync_dir(generation_dir).error;
        if (err != 0) return io::file_error("repair", path, err);
    }
    return {};
}

Result<uint64_t> Generations::remove_before(std::optional<WallTime> time, std::vector<std::string>& spared) {
    TRY(generations, list());
    uint64_t count = 0;
    for (const std::string& name : generations) {
        if (time && *parse_generation_name(name) >= *time) break;
        if (name.ends_with(kUnverifiedSuffix)) {
            spared.push_back(name);
            continue;
        }
        TRY(was_backup, remove(path_in(dir_, name)));
        count += was_backup;
    }
    return count;
}

Result<void> Generations::remove_unfinished() {
    int err = 0;
    for (const std::string& name : files_.list(dir_, err)) {
        const std::string stem = name.substr(0, name.find('.'));
        if (has_generation_name(stem) && name == io::staging_dir_path(stem)) TRY_VOID(remove(path_in(dir_, name)));
    }
    if (err != 0) return io::file_error("list", dir_, err);
    return {};
}

/// Deletes raftd's files in the directory `path`, and the directory if it is then empty. Returns true if the directory
/// had the file CURRENT.
Result<bool> Generations::remove(const std::string& path) {
    int err = 0;
    const std::vector<std::string> names = files_.list(path, err);
    if (err == ENOTDIR) return false;
    if (err != 0) return io::file_error("list", path, err);

    // CURRENT goes first, so that a crash cannot leave a directory that seems to contain a backup.
    const bool has_current = std::ranges::find(names, layout::kCurrentFile) != names.end();
    if (has_current) err = files_.remove(layout::current_file(path)).error;
    if (has_current && err == 0) err = files_.sync_dir(path).error;
    if (err != 0) return io::file_error("remove", layout::current_file(path), err);

    for (const std::string& name : names) {
        if (name != kLabelName && !snapshot::is_snapshot_file_name(name)) continue;
        err = files_.remove(path_in(path, name)).error;
        if (err != 0 && err != ENOENT) return io::file_error("remove", path_in(path, name), err);
    }

    err = files_.remove(path).error;
    if (err != 0 && err != ENOTEMPTY) return io::file_error("remove", path, err);
    return has_current;
}

}  // namespace raftd::backup
