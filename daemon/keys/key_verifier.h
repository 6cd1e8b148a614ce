// The key index's part of `raftctl verify --deep`. It reads each run completely, and compares the count and the sum of
// its rows with those that the log yields now. The second step skips a stale run, whose records are partly gone.
// A run that fails is reported and becomes a gap. Loop thread only.
// Read next: daemon/requests/verify_requests.h.
#pragma once

#include "daemon/keys/key_scan.h"

namespace raftd::daemon {

/// Verifies the runs that exist at the start of a verification, one after another.
class KeyVerifier {
public:
    struct Corruption {
        std::string file;  // relative to the data directory
        std::string message;
        LogRange range;
    };

    KeyVerifier(Context& context, KeyIndex& index, LogReader& reader)
        : context_(context), index_(index), reader_(reader) {}

    /// Starts verifying the runs that have records from `from` on. Requires !is_running().
    void begin(uint64_t run, Lsn from);
    /// Returns the number that the last call of begin() has given to its verification.
    uint64_t run() const { return run_; }
    bool is_running() const { return !parts_.empty(); }
    /// Returns the number of steps since begin(), as a sign of progress.
    uint64_t steps() const { return steps_; }
    const std::vector<Corruption>& corruptions() const { return corruptions_; }

private:
    struct GroupJob;

    void read_group(uint64_t group, const snapshot::KeyRowSum& sum);
    void scan(const LogPoint& before, const snapshot::KeyRowSum& sum);
    void finish_part(const std::string& problem);

    Context& context_;
    KeyIndex& index_;
    LogReader& reader_;
    std::vector<SharedKeyPart> parts_;  // the last one is being verified
    std::shared_ptr<KeyScan> scan_;
    uint64_t run_ = 0, steps_ = 0;
    std::vector<Corruption> corruptions_;
};

}  // namespace raftd::daemon
