// A plain tar (ustar) of regular files: written header by header, and read as a read-only folder of files, so
// that all code that reads a snapshot folder can read a tar of it. What a backup doesn't need is refused:
// links, devices, folders, extended headers, prefixes. A tar is foreign bytes: sizes are compared with the
// file before memory is taken. Byte diagram: docs/formats.md. Blocking; one thread. Read next:
// snapshot/save_reader.h.
#pragma once

#include <array>
#include <functional>
#include <map>
#include <memory>
#include <string>
#include <vector>

#include "base/result.h"
#include "io/files.h"

namespace raftd::snapshot {

inline constexpr uint64_t kTarBlockBytes = 512;
inline constexpr uint64_t kTarFileBytesMax = (uint64_t{1} << 33) - 1;  // 11 octal digits
inline constexpr uint64_t kTarEndBytes = 2 * kTarBlockBytes;           // of zeros

using TarHeader = std::array<std::byte, kTarBlockBytes>;
/// `folder`: that the file lies in; empty: none. Requires: a name of at most 100 bytes and a folder of at
/// most 155, both without `/`; bytes <= kTarFileBytesMax.
/// `group` is the group name of the file, and has fewer than 32 bytes.
TarHeader tar_header(std::string_view name, uint64_t bytes, uint64_t mtime_s, std::string_view folder = {},
                     std::string_view group = {});
/// Zeros after a file's bytes, up to the next block.
constexpr uint64_t tar_padding(uint64_t bytes) {
    return (kTarBlockBytes - bytes % kTarBlockBytes) % kTarBlockBytes;
}

/// Writes one from begin to end. Every call's error is the sink's.
class TarWriter {
public:
    using Sink = std::function<Result<void>(ByteView)>;
    /// `mtime_s`: of every file, in seconds since 1970. `folder`: that all files lie in, as in tar_header().
    TarWriter(Sink sink, uint64_t mtime_s, std::string folder = {})
        : sink_(std::move(sink)), mtime_s_(mtime_s), folder_(std::move(folder)) {}

    /// Sets the group name in the headers of all following files.
    void set_group(std::string_view group) { group_ = group; }
    /// The next file, of exactly `bytes`. Requires: the one before is complete.
    Result<void> begin(std::string_view name, uint64_t bytes);
    Result<void> add(ByteView bytes);
    Result<void> finish();
    uint64_t bytes() const { return bytes_; }  // that went to the sink

private:
    Result<void> put(ByteView bytes);
    Sink sink_;
    uint64_t mtime_s_;
    std::string folder_, group_;
    uint64_t bytes_ = 0, left_ = 0, padding_ = 0;
};

/// The files of a tar, to be read as `PATH/NAME`, PATH being the tar's own. Everything else is refused by
/// EROFS.
class TarFiles final : public io::Files {
public:
    /// Returns how many bytes a file of this name may have; 0: the name is refused.
    using SizeMax = std::function<uint64_t(std::string_view name)>;
    /// Reads all headers and no content. Errors: not_found, io, bad_input (no tar), damaged (what is refused,
    /// cut off, or there twice), with the offset.
    static Result<std::unique_ptr<TarFiles>> open(io::Files& files, const std::string& path,
                                                  const SizeMax& size_max);
    ~TarFiles() override;

    /// Names and sizes, in the order of the names.
    std::map<std::string, uint64_t> sizes() const;
    uint64_t bytes() const { return bytes_; }  // of the tar
    /// Returns the group name in the first header.
    const std::string& group() const { return group_; }

    io::FileId open(std::string_view path, io::OpenMode mode, int& error) override;
    void close(io::FileId file) override { open_.erase(file); }
    io::FileResult read(io::FileId file, uint64_t offset, MutableBytes into) override;
    io::FileResult size(io::FileId file) override;
    std::vector<std::string> list(std::string_view dir, int& error) override;

    io::FileResult write(io::FileId, uint64_t, ByteView) override { return refused(); }
    io::FileResult sync(io::FileId) override { return refused(); }
    io::FileResult sync_dir(std::string_view) override { return refused(); }
    io::FileResult rename(std::string_view, std::string_view) override { return refused(); }
    io::FileResult remove(std::string_view) override { return refused(); }
    io::FileResult make_dir(std::string_view) override { return refused(); }
    io::FileResult drop_cache(io::FileId) override { return {}; }
    io::FileResult fill_zeros(io::FileId, uint64_t, uint64_t) override { return refused(); }

private:
    struct Entry {
        uint64_t offset = 0, bytes = 0;
    };
    TarFiles(io::Files& files, std::string path, io::FileId file)
        : files_(files), path_(std::move(path)), file_(file) {}
    Result<void> read_headers(const SizeMax& size_max);
    Result<uint64_t> take(uint64_t at, const TarHeader& header, const SizeMax& size_max);
    Result<void> check_end(uint64_t at);
    Error bad(uint64_t at, std::string_view why) const;
    Error unreadable(uint64_t at, int number) const;
    static io::FileResult refused();

    io::Files& files_;
    std::string path_, group_;
    io::FileId file_;
    uint64_t bytes_ = 0;
    std::map<std::string, Entry, std::less<>> entries_;
    std::map<io::FileId, Entry> open_;
    uint32_t last_id_ = 0;
};

}  // namespace raftd::snapshot
