// Runs the product's readers on a data directory with one flipped bit and compares the results with the
// baseline. The readers must return the original data, report corruption with file and offset, or report a
// hole with correct boundaries. The checks read only the affected file and never write. They cover every
// reader that a member uses: startup, client reads, the scrub, and transfers to other members.
#pragma once

#include "tests/simulated/bit_flips/baseline.h"
#include "wal/recovery.h"

namespace raftd::flips {

/// The combined result of the readers for one flipped bit.
struct Verdict {
    enum Kind : uint8_t {
        intact,      // no data is lost; `text` may contain warnings
        corrupt,     // a hole or a corrupt snapshot file, which other members can repair
        refused,     // startup fails with an error that names the file
        undetected,  // a reader accepted wrong data or misreported the corruption
    };
    Kind kind = intact;
    std::string text;  // all reader output that can affect the member's later behavior
};

class Readers {
public:
    /// Keeps references to the arguments. The disks may change between calls to check().
    Readers(const Baseline& baseline, SimStorage& disk, SimStorage& state);
    /// Runs the readers for the file that contains `bit`. The caller must have flipped the bit.
    Verdict check(const Bit& bit);

private:
    Verdict check_metadata(const std::string& path);
    Verdict check_boots(const std::string& path);
    Verdict check_archive(const std::string& path, uint64_t byte);
    Verdict check_state_file(const std::string& path);
    Verdict check_store();
    Verdict check_log(const std::string& path);
    std::string find_difference(const wal::RecoveryResult& recovered, const wal::RecoveredFiles& files) const;
    bool read(const wal::Segment& segment, wal::ReadRequest::By by, uint64_t value, Index& next, Verdict& verdict);
    void read_segment(const wal::RecoveredFiles& files, uint64_t id, Verdict& verdict);
    void scan_for_holes(const wal::RecoveredFiles& files, size_t segment, Index corrupt_index, Verdict& verdict);
    bool matches_baseline(const wal::Hole& hole) const;

    const Baseline& baseline_;
    SimStorage& disk_;
    SimStorage& state_;
    sim::SimFiles files_{disk_};
    const wal::Options log_options_;
    Slice read_buffer_;
};

}  // namespace raftd::flips
