// Fills the data directory of a new single-member cluster as if the member had run for a long time. Writes
// the write-ahead log, archives and a snapshot of the older entries, and the state store. Used by the startup
// and read benchmarks and by a unit test.
#pragma once

#include <cstdint>
#include <string>

#include "base/result.h"

namespace raftd::bench {

struct LongLogOptions {
    uint64_t records = 1'000'000;
    uint64_t record_bytes = 100;
    uint64_t batch_records = 1;     // records per entry
    double archived_fraction = 0;   // fraction that exists only in archives, rounded up to an archive
    uint64_t archive_records = 0;   // records per archive; 0 selects the default size
    uint64_t unstored_entries = 0;  // entries at the end of the log that the store has not applied
    uint64_t producers = 0;         // number of producers, used round-robin; 0 for none
    uint64_t topic_interval = 0;    // if not 0, the first of every so many batches belongs to the topic `rare`
    uint64_t segment_bytes = 64u << 20;
    uint64_t first_ms = 1'700'000'000'000;  // timestamps start here and advance 1 ms per entry
};

struct LongLogSummary {
    uint64_t entries = 0, records = 0, first_lsn = 1, archives = 0, archived_records = 0;
    uint64_t first_ms = 0, last_ms = 0;  // range of the entry timestamps
    uint64_t producers = 0, digest = 0;  // from the replicated state
};

/// Fills `path`, a data directory that `raftctl init` has just created. Blocks until done. Fails with
/// `conflict` if the log is not empty, or with an error from snapshot::prepare_startup() or wal::open().
Result<LongLogSummary> make_long_log(const std::string& path, const LongLogOptions& options);

/// Writes the `bytes` bytes of record `lsn` to `into`: the LSN in decimal, followed by filler.
void fill_record(uint64_t lsn, char* into, uint64_t bytes);

}  // namespace raftd::bench
