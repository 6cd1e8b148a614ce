// The helpers of lib/io/staging_dir.h, which most commands that write files use.
#pragma once

#include "io/staging_dir.h"

namespace raftd::cli {

using io::commit_staging_dir;
using io::create_dir;
using io::create_staging_dir;
using io::file_error;
using io::parent_dir;
using io::staging_dir_path;
using io::write_text_file;

}  // namespace raftd::cli
