// The maximum sizes of the files of a snapshot. Whoever receives such a file, from a member or in a backup, checks its
// size before reading it. Pure.
#pragma once

#include <string_view>

#include "base/layout.h"
#include "snapshot/archive_reader.h"
#include "snapshot/file_names.h"
#include "snapshot/snapshot_dir.h"

namespace raftd::snapshot {

inline constexpr uint64_t kCurrentFileBytesMax = 256;
// Allows for the index and for the slight expansion of incompressible content.
inline constexpr uint64_t kArchiveFileBytesMax =
    kArchiveContentBytesMax + kArchiveEntriesMax * sizeof(TimedRow) + (8u << 20);
inline constexpr size_t kBackupNameBytesMax = 100;

/// Returns the maximum size of the file `name` in a backup, or 0 if a backup must not contain such a file.
inline uint64_t backup_file_bytes_max(std::string_view name) {
    if (name.size() > kBackupNameBytesMax) return 0;
    if (name == layout::kCurrentFile) return kCurrentFileBytesMax;
    if (is_manifest_name(name)) return kManifestBytesMax;
    if (is_state_file_name(name)) return kStateFileBytesMax;
    return is_archive_name(name) ? kArchiveFileBytesMax : 0;
}

}  // namespace raftd::snapshot
