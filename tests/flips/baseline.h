// What a member's undamaged data directory holds, read once by the product's readers; what they say of a
// damaged one is compared with it (tests/flips/readers.h).
#pragma once

#include "snapshot/archive_reader.h"
#include "snapshot/datadir/data_dir.h"
#include "tests/flips/stopped_cluster.h"
#include "wal/wal.h"

namespace raftd::flips {

struct Baseline {
    snapshot::DataDir dir;
    std::string snapshot, genesis;  // manifests, encoded
    // The log: what a start finds, and each entry behind its base.
    HardState hard;
    LogPoint base, last;
    std::vector<TermRun> runs;
    std::vector<wal::RecoveryResult::Config> configs;
    std::vector<std::byte> entries;
    std::vector<uint64_t> offsets;  // where each begins in `entries`, and the end
    std::vector<LogPoint> points;   // the log behind base, behind the first entry, and so on
    // The snapshot: each archive's frames, by the archive's name.
    std::map<std::string, std::vector<std::string>> frames;
    // The replicated state, as it is and as it was at the snapshot: the log makes the one of the other.
    using Keys = std::map<std::string, std::string>;
    std::map<Index, std::pair<snapshot::AppliedMarker, Keys>> states;

    /// Entries (after, upto] as they are encoded.
    ByteView entries_between(Index after, Index upto) const;
    const LogPoint* point_at(Index index) const;  // null: the log doesn't have it
};

/// As a member opens it: with holes.
wal::Options log_options(const snapshot::DataDir& dir);
std::map<std::string, std::string> keys_of(const snapshot::Store& store);
/// Requires: all of it is whole.
Baseline read_baseline(SimStorage& disk, SimStorage& state);

}  // namespace raftd::flips
