// Estimates how much space ranges of records take, for the status and for responses about retention. The replicated
// state knows exact sizes only at archive boundaries, and does not record what compaction has removed. Loop thread
// only.
#pragma once

#include "daemon/log/log_reader.h"
#include "state/state.h"

namespace raftd::pb {
class RetentionInfo;
}

namespace raftd::daemon {

/// Returns the encoded size of the `counted` records with LSNs in [begin, end).
uint64_t bytes_between(const state::State& state, Lsn begin, Lsn end, state::Counted counted);
/// Returns the LSN at which the newest `keep_bytes` bytes of `counted` records begin. If other entries count toward a
/// size limit of `keep_bytes` and would cause a trim to a later LSN, returns that LSN.
Lsn lsn_of_newest(const state::State& state, uint64_t keep_bytes, state::Counted counted);
/// Returns the approximate encoded size of the records that have been applied, and neither trimmed nor removed by
/// cleaning. Records in the kept files of `reader` count with their uncompressed size, like all others.
uint64_t retained_record_bytes(const state::State& state, const LogReader& reader);
/// The live records before the trim point, which belong to topics with their own age.
struct EarlierRecords {
    uint64_t count_max = 0;
    uint64_t bytes = 0;  // approximate, and without those that retained_record_bytes() counts
};
/// Estimates the EarlierRecords. Takes time for each topic.
EarlierRecords estimate_earlier_records(const state::State& state, const LogReader& reader);
/// Returns the approximate encoded size of the records that cannot be cleaned because of a hold or a checkpoint.
uint64_t held_record_bytes(const state::State& state);
/// Adds each rule to `info`, with the number and size of its topics, and the same for the topics whose policy comes
/// from their settings. Takes time for each topic.
void add_rule_infos(const state::State& state, const LogReader& reader, pb::RetentionInfo& info);

}  // namespace raftd::daemon
