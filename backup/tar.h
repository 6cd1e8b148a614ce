// Writes and reads tar (ustar) files that contain only regular files. The reader presents a tar file as a
// read-only directory, so code that reads a snapshot directory can also read a backup.
//
// A tar file is untrusted input. The reader rejects features that backups do not use (links, devices,
// directories, extended headers and prefixes) and checks sizes against the file before allocating memory. All
// I/O blocks. Not thread-safe. See docs/internals/formats.md for the byte layout.
#pragma once

#include <array>
#include <cerrno>
#include <functional>
#include <map>
#include <memory>
#include <string>
#include <vector>

#include "base/result.h"
#include "io/files.h"

namespace raftd::backup {

inline constexpr uint64_t kTarBlockBytes = 512;
inline constexpr uint64_t kTarFileBytesMax = (uint64_t{1} << 33) - 1;  // 11 octal digits
inline constexpr uint64_t kTarEndBytes = 2 * kTarBlockBytes;           // zeros that mark the end

using TarHeader = std::array<std::byte, kTarBlockBytes>;
/// Returns the tar header for a file of `bytes` bytes, at most kTarFileBytesMax. `name` may have up to 100
/// bytes and the optional parent directory `dir` up to 155; neither may contain `/`. `group` is the file's
/// group name and must be shorter than 32 bytes.
TarHeader make_tar_header(std::string_view name, uint64_t bytes, uint64_t mtime_s, std::string_view dir = {},
                          std::string_view group = {});
/// Returns the number of zeros that pad a file of `bytes` bytes to the next tar block boundary.
constexpr uint64_t tar_padding(uint64_t bytes) { return (kTarBlockBytes - bytes % kTarBlockBytes) % kTarBlockBytes; }

/// Streams a tar file to a sink. The methods fail only if the sink fails, and return the sink's error.
class TarWriter {
public:
    using Sink = std::function<Result<void>(ByteView)>;
    /// Creates a writer that gives every file the modification time `mtime_s` (Unix time in seconds) and,
    /// unless `dir` is empty, the parent directory `dir`.
    TarWriter(Sink sink, uint64_t mtime_s, std::string dir = {})
        : sink_(std::move(sink)), mtime_s_(mtime_s), directory_(std::move(dir)) {}

    /// Sets the group name in the headers of all following files.
    void set_group(std::string_view group) { group_ = group; }
    /// Starts a file of exactly `bytes` bytes. The previous file must be complete.
    Result<void> begin_file(std::string_view name, uint64_t bytes);
    /// Appends content to the current file, followed by padding once the file is complete.
    Result<void> add(ByteView bytes);
    /// Writes the end-of-archive marker. The last file must be complete.
    Result<void> finish();
    uint64_t bytes() const { return bytes_; }  // bytes written to the sink so far

private:
    Result<void> emit(ByteView bytes);
    Sink sink_;
    uint64_t mtime_s_;
    std::string directory_, group_;
    uint64_t bytes_ = 0, remaining_ = 0, padding_ = 0;
};

/// A file system in which every operation that would modify a file fails with EROFS.
class ReadOnlyFiles : public io::Files {
public:
    io::FileResult write(io::FileId, uint64_t, ByteView) final { return {EROFS}; }
    io::FileResult sync(io::FileId) final { return {EROFS}; }
    io::FileResult sync_dir(std::string_view) final { return {EROFS}; }
    io::FileResult rename(std::string_view, std::string_view) final { return {EROFS}; }
    io::FileResult remove(std::string_view) final { return {EROFS}; }
    io::FileResult create_dir(std::string_view) final { return {EROFS}; }
    io::FileResult drop_cache(io::FileId) final { return {}; }
    io::FileResult fill_zeros(io::FileId, uint64_t, uint64_t) final { return {EROFS}; }
};

/// Exposes each file of the tar file PATH as `PATH/NAME`.
class TarFiles final : public ReadOnlyFiles {
public:
    /// Returns the maximum size of the file `name`, or 0 to reject the name.
    using SizeLimitFn = std::function<uint64_t(std::string_view name)>;
    /// Opens the tar file at `path` and validates all headers without reading file contents. Errors:
    /// not_found; io; bad_input if the file is not a tar file; damaged, with the offset, if an entry is
    /// unsupported, truncated or duplicated.
    static Result<std::unique_ptr<TarFiles>> open(io::Files& files, const std::string& path,
                                                  const SizeLimitFn& size_limit);
    ~TarFiles() override;

    /// Returns the size in bytes of each contained file, keyed by name.
    std::map<std::string, uint64_t> sizes() const;
    uint64_t bytes() const { return bytes_; }  // size of the tar file
    /// Returns the group name in the first header.
    const std::string& group() const { return group_; }

    io::FileId open(std::string_view path, io::OpenMode mode, int& error) override;
    void close(io::FileId file) override { open_files_.erase(file); }
    io::FileResult read(io::FileId file, uint64_t offset, MutableBytes into) override;
    io::FileResult size(io::FileId file) override;
    std::vector<std::string> list(std::string_view dir, int& error) override;

private:
    struct Entry {
        uint64_t offset = 0, bytes = 0;
    };
    TarFiles(io::Files& files, std::string path, io::FileId file)
        : files_(files), path_(std::move(path)), file_(file) {}
    Result<void> read_headers(const SizeLimitFn& size_limit);
    Result<uint64_t> parse_header(uint64_t offset, const TarHeader& header, const SizeLimitFn& size_limit);
    Result<void> check_end(uint64_t offset);
    Error corruption_error(uint64_t offset, std::string_view reason) const;
    Error truncation_error(uint64_t offset, const std::string& name) const;
    /// Returns the error for a valid tar entry that a backup never has.
    Error unsupported_entry_error(uint64_t offset, std::string_view reason) const;
    Error read_error(uint64_t offset, int err) const;

    io::Files& files_;
    std::string path_, group_;
    io::FileId file_;
    uint64_t bytes_ = 0;
    std::map<std::string, Entry, std::less<>> entries_;
    std::map<io::FileId, Entry> open_files_;
    uint32_t last_id_ = 0;
};

}  // namespace raftd::backup
