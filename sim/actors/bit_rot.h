// Corruption of a member's files at rest: flipped bits, overwritten sectors and ranges of blocks, and sectors
// that cannot be read. Corruption that is confined to groups after the recorded durable end looks like a torn
// write, so it is not injected (docs/reference/guarantees.md, P5). An unreadable sector must be noticed anywhere.
#pragma once

#include <optional>
#include <string>

#include "sim/world/storage.h"
#include "snapshot/datadir/data_dir.h"

namespace raftd::sim {

/// Corrupts one part of the data directory `dir`. Returns "KIND of PATH", or std::nullopt if the chosen part
/// does not exist. The kind "end" is a range of blocks that extends to the end of the log.
std::optional<std::string> inject_bit_rot(SimStorage& storage, const std::string& dir, Random& random);

/// Makes a sector unreadable that a stopped member can do without: in the preallocated segment, after the end of the
/// log, or in one copy of `boots`. Returns the name of the fault, or null if the chosen part is not redundant now.
const char* make_redundant_sector_unreadable(SimStorage& storage, const std::string& dir, Random& random);

/// Returns the synced content of the file `boots` in `dir`, or an empty value if the file is missing or
/// corrupt.
snapshot::BootState synced_boots(const SimStorage& storage, const std::string& dir);

/// Corrupts the group of the log in `dir` that contains the entry `index`. Returns false if there is no such group, or
/// if no later entry proves that it was synced.
bool rot_entry(SimStorage& storage, const std::string& dir, Index index);

}  // namespace raftd::sim
