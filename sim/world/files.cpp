#include "sim/world/files.h"

#include <algorithm>
#include <cerrno>

#include "base/format.h"

namespace raftd::sim {

using io::FileId;
using io::FileResult;

Inode& SimFiles::inode(FileId file) {
    auto slot = static_cast<uint32_t>(file);
    CHECK_GE(slot, 1u);
    CHECK_LE(slot, handles_.size());
    CHECK(handles_[slot - 1] != nullptr);  // used after close
    return *handles_[slot - 1];
}

/// Throws ProcessExit if the machine has lost power, unless a job is running. Otherwise returns `error`.
FileResult SimFiles::check_power(int error) {
    if (storage_.is_down() && !in_job_) throw ProcessExit(ProcessExit::power_loss, ExitCode::ok, "power cut");
    return {error, 0};
}

/// Ends the process if `error` is not 0. Inside a job, defers the exit and returns the error.
FileResult SimFiles::exit_on_error(int error, const char* operation, std::string_view path) {
    if (error == 0 || storage_.is_down()) return check_power(error);
    ProcessExit exit_reason(ProcessExit::fatal, ExitCode::sync_failed, fmt::format("{} of {} failed", operation, path));
    if (!in_job_) throw exit_reason;
    if (!pending_exit_) pending_exit_ = exit_reason;
    return {error, 0};
}

FileId SimFiles::open(std::string_view path, io::OpenMode mode, int& error) {
    using enum io::OpenMode;
    InodeRef node =
        storage_.open(path, mode == create_new || mode == truncate, mode == create_new, mode == truncate, error);
    check_power(error);
    if (node == nullptr) return io::kNoFile;

    for (size_t i = 0; i < handles_.size(); ++i)
        if (handles_[i] == nullptr) {
            handles_[i] = std::move(node);
            return FileId{static_cast<uint32_t>(i + 1)};
        }
    handles_.push_back(std::move(node));
    return FileId{static_cast<uint32_t>(handles_.size())};
}

void SimFiles::close(FileId file) {
    inode(file);
    handles_[static_cast<uint32_t>(file) - 1] = nullptr;
}

uint32_t SimFiles::open_count() const {
    return static_cast<uint32_t>(std::ranges::count_if(handles_, [](const auto& h) { return h != nullptr; }));
}

FileResult SimFiles::read(FileId file, uint64_t offset, MutableBytes into) {
    FileResult result;
    result.error = storage_.read(inode(file), offset, into, result.bytes);
    check_power(result.error);
    return result;
}

FileResult SimFiles::write(FileId file, uint64_t offset, ByteView bytes) {
    FileResult result;
    result.error = storage_.write(inode(file), offset, bytes, result.bytes);
    check_power(result.error);
    return result;
}

FileResult SimFiles::sync(FileId file) {
    Inode& node = inode(file);
    return exit_on_error(storage_.sync(node), "sync", node.path);
}
FileResult SimFiles::sync_dir(std::string_view path) {
    int error = storage_.sync_dir(path);
    if (error == ENOENT) return check_power(error);  // a real system fails in open(), which is not fatal
    return exit_on_error(error, "sync of directory", path);
}
FileResult SimFiles::rename(std::string_view from, std::string_view to) {
    return check_power(storage_.rename(from, to));
}
FileResult SimFiles::link(std::string_view from, std::string_view to) { return check_power(storage_.link(from, to)); }
FileResult SimFiles::remove(std::string_view path) { return check_power(storage_.remove(path)); }
FileResult SimFiles::create_dir(std::string_view path) { return check_power(storage_.make_dir(path)); }
FileResult SimFiles::size(FileId file) { return {0, inode(file).visible.size()}; }
FileResult SimFiles::drop_cache(FileId file) { return check_power(storage_.drop_cache(inode(file))); }
FileResult SimFiles::fill_zeros(FileId file, uint64_t from, uint64_t to) {
    return check_power(storage_.fill(inode(file), from, to));
}

std::vector<std::string> SimFiles::list(std::string_view dir, int& error) {
    std::vector<std::string> names = storage_.list(dir, error);
    check_power(error);
    return names;
}

}  // namespace raftd::sim
