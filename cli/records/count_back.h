// Finds the start of the last N records for `tail -n`. Members count back in positions, but some positions of a
// compacted topic, and some LSNs of the entire log, have no record. The function blocks.
#pragma once

#include <optional>

#include "raftd/client.h"

namespace raftd::cli {

/// Returns where a read with `options` has to start in order to get its last `count` records, or std::nullopt if it
/// can count positions instead. `options` must select the entire log or a topic with its ID, and `to` is the last
/// position of the read, if it has one. Leaves errors other than outages to the read, which reports them or waits.
Result<std::optional<Location>> count_back_over_gaps(Client& client, const TailOptions& options,
                                                     std::optional<Position> to, uint64_t count);

}  // namespace raftd::cli
