// Recognizes what ordinary tools do to a backup file: compressing it, adding messages to it, converting its line ends,
// and unpacking or repacking it. Such a backup is refused, but its error says what happened and how to undo it. These
// functions only explain a failure, and never make the reader accept anything. Read next: backup/tar.h.
#pragma once

#include <optional>
#include <string>
#include <string_view>

#include "base/result.h"
#include "io/files.h"

namespace raftd::backup {

/// The path that messages show for a backup that is read from standard input.
inline constexpr const char* kStdinPath = "standard input";
/// The number of bytes at the start of a file that explain_altered_start() examines.
inline constexpr size_t kExaminedBytes = 16u << 10;

/// Explains how to pack the files of a backup so that the reader accepts them.
inline constexpr const char* kRepackHint =
    "to pack the files of a backup again, run this in the directory that has CURRENT: "
    "tar --format=ustar --exclude=BACKUP --exclude=LOCK -cf ../repacked.tar *";

/// Returns the error for the file `path` if its first bytes, `start`, show that it is compressed, converted or preceded
/// by other data. Otherwise returns std::nullopt. Pure.
std::optional<Error> explain_altered_start(const std::string& path, std::string_view start);
/// Reads the start of the file `path`, and calls the function above.
std::optional<Error> explain_altered_start(io::Files& files, const std::string& path);

/// Returns the error for the file `path`, whose tar file ends at the offset `end` and is followed by `rest`, which need
/// not reach the end of the file. Pure.
Error trailing_data_error(const std::string& path, uint64_t end, std::string_view rest);

/// Fails with bad_input if the directory `dir` has the files of a backup that was unpacked with tar.
Result<void> check_not_unpacked(io::Files& files, const std::string& dir);

/// Returns `failure`, with the advice to upgrade if a newer version has written the data. The hints of the parsers are
/// meant for a member that reads its own files.
Error with_upgrade_hint(Error failure);

}  // namespace raftd::backup
