// The random number that tells one history from another with the same genesis, such as that of a cluster that was
// created again from the same cluster file. A backup compares it if a trim has removed the entries that it would
// compare otherwise (backup/backup_dir.h). Part of the replicated state. Performs no I/O. Not thread-safe.
//
// The number needs no entry of its own. A leader whose state has none offers one with its commands, so an idle cluster
// still writes nothing. Read next: Replica::propose() in daemon/log/replica.cpp.
#pragma once

#include <cstdint>

namespace raftd::state {

/// The feature level from which on a history has a number.
inline constexpr uint32_t kHistoryIdLevel = 7;

/// The number of a history, and the hash of the genesis at which that history starts. It is stored as it is in memory.
///
/// A restored or recovered cluster inherits the state or the log of its original, but has another genesis. It thus gets
/// a number of its own, which differs even between two restores of one backup.
struct HistoryId {
    uint64_t genesis = 0;
    uint64_t number = 0;  // 0 if there is none

    /// Returns the number of the history that starts at `genesis_hash`, or 0 if it has none yet.
    uint64_t number_for(uint64_t genesis_hash) const;
    /// Takes the ID that a command offers, unless it is empty or its genesis already has a number. A leader keeps
    /// offering until it has applied a number, and so does its successor.
    void accept(const HistoryId& offer);
};

}  // namespace raftd::state
