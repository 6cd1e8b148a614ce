// What clients were told, against what the log holds: where each record stands, and what became of each
// append.
// - an acknowledged append stands at its LSNs, once, on every member, for ever; a refused one never appears
// - LSNs are dense, and each has one record
// - an append acknowledged before another was sent has the smaller LSN
// - a linearizable read sees everything that was acknowledged before it began
// A violated rule throws Violation. Records carry their client and number, so a look at one finds its append.
#pragma once

#include <string>
#include <vector>

#include "sim/checks/invariant_checker.h"

namespace raftd::sim {

/// Number `seq` (from 1) of client `client`.
struct RecordId {
    uint32_t client = 0;
    uint64_t seq = 0;
};

class ClientOracle {
public:
    static constexpr uint32_t kRecordBytesMin = 16;

    ClientOracle(const InvariantChecker& checker, Coverage& coverage)
        : checker_(checker), coverage_(coverage) {}

    /// Begins with these records, of clients of another cluster, from LSN 1 on: none of theirs may follow.
    void add_restored_records(const std::vector<RecordId>& records);
    /// A record of `bytes` (at least kRecordBytesMin) that says who it is.
    static void encode(RecordId id, MutableBytes into, bool is_incompressible = false);
    static bool decode(ByteView record, RecordId& id);

    /// After the highest acknowledged LSN: what is sent from now on must land there or later.
    Lsn acked_end() const { return acked_end_; }
    void on_acked(RecordId first, uint32_t count, Lsn lsn, Lsn lsn_min);
    /// Committed, at LSNs that the cluster no longer remembers: they must turn up by the end.
    void on_acked_without_lsn(RecordId first, uint32_t count);
    void on_refused(RecordId first, uint32_t count);
    void on_unknown(RecordId first, uint32_t count);
    /// A tail of any member gave this record.
    void on_delivered(Lsn lsn, ByteView record);
    uint64_t records_acked() const { return acked_; }
    /// Records below this were trimmed: no member has to give them.
    Lsn first_lsn() const { return checker_.first_lsn(); }
    /// All LSNs below this, except trimmed ones, have been seen by some tail. For the end of a run.
    void check_complete(Lsn end) const;

private:
    enum class AppendStatus : uint8_t { pending, acked, refused, unknown };
    struct RecordState {
        AppendStatus status = AppendStatus::pending;
        uint64_t lsn = 0;
    };
    RecordState& state_of(RecordId id);
    void assign_lsn(RecordId id, uint64_t lsn, const char* verb);
    [[noreturn]] static void fail(const std::string& message);
    static std::string describe(RecordId id);

    const InvariantChecker& checker_;
    Coverage& coverage_;
    std::vector<std::vector<RecordState>> records_by_client_;  // [client][seq]
    std::vector<RecordId> records_by_lsn_;                     // by LSN; client 0: not known yet
    uint32_t first_source_client_ = UINT32_MAX;  // clients with these numbers are the other cluster's
    Lsn acked_end_{1};
    uint64_t acked_ = 0;
};

}  // namespace raftd::sim
