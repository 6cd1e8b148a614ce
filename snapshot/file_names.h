// Distinguishes raftd's own files from those of other programs, such as `.DS_Store`, a NAS's `.snapshot` or an
// editor's backup copy. Code that lists a directory may delete only the names that raftd could have created, and must
// ignore all other names. All functions are pure and thread-safe.
#pragma once

#include <string_view>

namespace raftd::snapshot {

/// Returns true if `name` has the form of a manifest's file name, `manifest-S.json` or `manifest-S-REVISION.json`.
bool is_manifest_name(std::string_view name);
/// Returns NAME for a partial download named `NAME.TAG.part`, or an empty string for any other name.
std::string_view strip_partial_suffix(std::string_view name);
/// Returns true if raftd creates files named `name` in a snapshot directory, including temporary files.
bool is_snapshot_file_name(std::string_view name);
/// Returns true if raftd creates files named `name` in keys/: `FIRST-LAST-SALT.run`, with or without `.tmp`.
bool is_key_file_name(std::string_view name);
/// Returns true if `name` is hidden or is typical of the entries that file systems, file servers and editors create.
/// A directory that has only such entries counts as empty.
bool is_system_entry_name(std::string_view name);

}  // namespace raftd::snapshot
