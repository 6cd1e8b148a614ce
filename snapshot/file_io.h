// File operations that report failures as an Error, and the rule for which failed reads are corruption.
#pragma once

#include "base/result.h"
#include "io/files.h"

namespace raftd::snapshot {

/// Returns an Errc::io error such as "cannot read PATH: REASON", where `action` is "cannot read".
inline Error file_error(std::string_view action, const std::string& path, int err) {
    return os_error(Errc::io, std::string(action) + " " + path, err);
}

/// Classifies a read that has failed with the errno value `err`. A bad sector, or a wrong checksum that the file system
/// has noticed first, is corruption like wrong bytes, and needs the same repair.
constexpr Errc code_of_read_error(int err) {
    return err == EIO || err == EBADMSG || err == EUCLEAN ? Errc::damaged : Errc::io;
}

/// Returns the error for a failed read of the file `path`.
inline Error file_read_error(const std::string& path, int err) {
    return os_error(code_of_read_error(err), "cannot read " + path, err);
}

/// Replaces the file `name` in `dir` so that a crash leaves either the old or the new content.
inline Result<void> write_atomically(io::Files& files, std::string_view dir, std::string_view name, ByteView content) {
    const int err = io::write_file_atomically(files, dir, name, content).error;
    if (err != 0) return file_error("cannot write", std::string(dir) + "/" + std::string(name), err);
    return {};
}

/// Reads a file of at most `bytes_max` bytes. A missing file is reported as corruption.
inline Result<std::string> read_required_file(io::Files& files, const std::string& path, uint64_t bytes_max) {
    std::string content;
    const int err = io::read_file(files, path, bytes_max, content).error;
    if (err == ENOENT) return error(Errc::damaged, path + " is missing");
    if (err != 0) return file_read_error(path, err);
    return content;
}

}  // namespace raftd::snapshot
