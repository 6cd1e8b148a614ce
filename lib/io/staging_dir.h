// Creates a directory atomically: the contents are written to a staging directory, which is synced and then
// renamed. File access is blocking and goes through io::Files, so tests can simulate a power loss at any
// call.
#pragma once

#include <string>
#include <vector>

#include "base/result.h"
#include "io/files.h"

namespace raftd::io {

/// Returns `path` followed by `suffix`, for a temporary file in the same directory. Shortens the last component of
/// `path` if the name would otherwise be too long for a file system.
std::string temporary_path(const std::string& path, const std::string& suffix);
/// Returns the path of the staging directory for `dir`. A crash can leave that directory behind.
std::string staging_dir_path(const std::string& dir);
/// Creates the staging directory for `dir`. Among concurrent callers, only one succeeds, and only that caller
/// may delete the staging directory. `command` names the operation in error messages, and `hint` explains how
/// to choose another directory.
///
/// Errors: conflict if `dir` is not empty or the staging directory already exists; io.
Result<void> create_staging_dir(Files& files, const std::string& dir, const std::string& command,
                                const std::string& hint);
/// Syncs `dirs_to_sync` and the staging directory, and then durably renames the staging directory to `dir`.
/// Errors: conflict (with `hint`) if `dir` is no longer empty; io.
Result<void> commit_staging_dir(Files& files, const std::string& dir, const std::vector<std::string>& dirs_to_sync,
                                const std::string& hint);

/// Creates the directory `path` without syncing its parent. Fails with io, including if `path` exists.
Result<void> create_dir(Files& files, const std::string& path);
/// Atomically writes `text` to the file `name` in `dir`. Errors: io.
Result<void> write_text_file(Files& files, const std::string& dir, const char* name, const std::string& text);
/// Returns the parent of `path`, or "." for a bare name. `path` must not end with a slash.
std::string parent_dir(const std::string& path);

/// Returns an `io` error that reads "cannot VERB PATH", followed by the description of the errno value `err`.
Error file_error(const char* verb, const std::string& path, int err);

}  // namespace raftd::io
