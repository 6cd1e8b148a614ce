// All changes that raftctl makes in folders go through these functions. They work with the rights of the
// folder's owner (owner.h) and never write through a link that somebody else may have put there. Blocking.
#pragma once

#include <filesystem>
#include <string>
#include <string_view>

#include "base/result.h"
#include "cli/files/owner.h"
#include "io/asio/files.h"
#include "io/asio/process.h"

namespace raftd::cli {

/// Blocking files as everywhere else.
class OwnerFiles final : public io::asio::PosixFiles {
public:
    using PosixFiles::PosixFiles;
    io::FileId open(std::string_view path, io::OpenMode mode, int& error) override;
    io::FileResult sync_dir(std::string_view path) override;
    io::FileResult rename(std::string_view from, std::string_view to) override;
    io::FileResult rename_no_replace(std::string_view from, std::string_view to) override;
    io::FileResult remove(std::string_view path) override;
    io::FileResult create_dir(std::string_view path) override;
    std::vector<std::string> list(std::string_view dir, int& error) override;
};

/// What makes a long work vain if it is found at its end: the folder isn't there, or this user can't write in
/// it, or its disk has less room than `bytes`. Errors: not_found, denied, io.
Result<void> check_writable_dir(const std::filesystem::path& dir, uint64_t bytes = 0);

/// The file that `path` names, perhaps by links, and that may be written; it needn't exist. Errors: bad_input
/// (no name, a device, a pipe, a folder), denied (a link of somebody who couldn't write there), those of
/// check_place().
Result<std::filesystem::path> resolve_output_file(const std::filesystem::path& path);

/// A file's new content, under a temporary name until it is complete: after a crash there is the old file or
/// the new one. A file that existed keeps owner, group and mode, except that no key becomes readable for
/// everybody; a new one is for its owner alone. A link stays, and its target is replaced.
class AtomicFileWriter {
public:
    /// Errors: as resolve_output_file(); bad_input (a device, a pipe, a folder).
    static Result<AtomicFileWriter> open(const std::filesystem::path& path);
    AtomicFileWriter(AtomicFileWriter&& other) noexcept
        : path_(std::move(other.path_)),
          temp_path_(std::exchange(other.temp_path_, {})),
          fd_(std::exchange(other.fd_, -1)),
          offset_(other.offset_) {}
    AtomicFileWriter& operator=(AtomicFileWriter&&) = delete;
    ~AtomicFileWriter();  // without finish() nothing has changed
    Result<void> append(ByteView bytes);
    Result<void> commit();

private:
    AtomicFileWriter(std::filesystem::path path, std::string temp_path, int fd)
        : path_(std::move(path)), temp_path_(std::move(temp_path)), fd_(fd) {}
    std::filesystem::path path_;
    std::string temp_path_;
    int fd_;
    uint64_t offset_ = 0;
};
/// All of it in one go.
Result<void> replace_file(const std::filesystem::path& path, std::string_view content);

/// A descriptor to write to a file: from its end on, or emptied. Errors: io, also of a link and of what is no
/// regular file.
enum class WriteMode : uint8_t { append, truncate };
Result<int> open_for_writing(const std::filesystem::path& path, WriteMode mode);

void remove_file(const std::filesystem::path& path);  // or an empty folder; links aren't followed
void remove_tree(const std::filesystem::path& path);

/// A member's folder stands for the data directory in it.
std::string resolve_data_dir(const std::string& path);
/// io::asio::DirectoryLock::acquire(), with the rights of the folder's owner. LOCK stays.
Result<io::asio::DirectoryLock> acquire_dir_lock(const std::string& data_dir);
/// The same, but leaves no LOCK in a folder of something else: not_found. Errors
/// besides: denied, where this user can't read all files.
Result<io::asio::DirectoryLock> lock_data_dir(const std::string& data_dir);

}  // namespace raftd::cli
