// Folders that are complete or not there at all: made under another name, synced, and renamed last. Over
// io::Files, so that a test can cut the power at any call. Blocking.
#pragma once

#include <string>
#include <vector>

#include "base/result.h"
#include "io/files.h"

namespace raftd::cli {

/// The name that `folder` has until all is there; a crash leaves it behind.
std::string staging_dir_path(const std::string& dir);
/// Makes the folder of that name. Of several calls at once only one succeeds, and only that one may remove
/// what lies there. `command`: whose it is, for words; `hint`: how to choose another folder. Errors: conflict
/// (`folder` has something in it, or the other is there: a call that still runs, or was interrupted), io.
Result<void> create_staging_dir(io::Files& files, const std::string& dir, const std::string& command,
                                const std::string& hint);
/// Gives it its name, once every folder in it that is named here has been synced. Errors: conflict (`folder`
/// has something in it by now), io.
Result<void> commit_staging_dir(io::Files& files, const std::string& dir,
                                const std::vector<std::string>& dirs_to_sync, const std::string& hint);

/// Errors: io.
Result<void> create_dir(io::Files& files, const std::string& path);
Result<void> write_text_file(io::Files& files, const std::string& dir, const char* name,
                             const std::string& text);
/// Of a path without a slash at its end.
std::string parent_dir(const std::string& path);

}  // namespace raftd::cli
