// The rotation by which saves check a large backup at a bounded cost (docs/internals/design.md#evidence).
//
// Each save checks the next share of the files, and stores the name of the last one as the *position* for the next
// save. Any text is a valid position, and files may come and go between saves. Backups in directories and in buckets
// use the same rotation. Pure.
#pragma once

#include <algorithm>
#include <string>
#include <vector>

#include "backup/bucket.h"

namespace raftd::backup {

/// Puts `files`, which must be ordered by name, into the order in which the rotation reaches them after `position`.
/// `info_of` returns the ObjectInfo of a file.
template <class File, class InfoOf>
void rotate_to(std::vector<File>& files, const std::string& position, InfoOf info_of) {
    // The rotation runs backward, because it would never reach the end of a log that grows faster than it is read.
    std::ranges::reverse(files);
    const auto was_read = [&](const File& file) { return info_of(file).name >= position; };
    std::rotate(files.begin(), std::ranges::partition_point(files, was_read), files.end());
}

/// Reduces `files`, which rotate_to() has ordered, to about `bytes_max`, and advances `position` past them.
template <class File, class InfoOf>
void take_share(std::vector<File>& files, std::string& position, uint64_t bytes_max, InfoOf info_of) {
    size_t count = 0;
    for (uint64_t bytes = 0; count < files.size() && bytes < bytes_max; ++count) bytes += info_of(files[count]).bytes;
    files.resize(count);
    if (count != 0) position = info_of(files.back()).name;
}

}  // namespace raftd::backup
