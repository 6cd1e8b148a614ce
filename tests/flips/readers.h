// What the product's readers say of a data directory with one wrong bit, judged by what it held before: the
// same, or damage by file and offset, or a hole with both ends right. They read only the file with the bit,
// since the others haven't changed, and change nothing themselves. Each reader that a member uses is among
// them: of a start, of clients' reads, of the scrub, of what other members are given.
#pragma once

#include "tests/flips/baseline.h"
#include "wal/recovery.h"

namespace raftd::flips {

struct Verdict {
    enum Kind : uint8_t {
        intact,      // nothing is missing; `text` may have notes
        corrupt,     // a hole, or a file of the snapshot: for the others to repair
        refused,     // a start ends, by the file's name
        undetected,  // a reader believed what never was
    };
    Kind kind = intact;
    std::string text;  // all that they say: what a member's further life can depend on
};

class Readers {
public:
    /// The disks may change under it, a bit at a time.
    Readers(const Baseline& baseline, SimStorage& disk, SimStorage& state);
    Verdict check(const Bit& bit);

private:
    Verdict check_metadata(const std::string& path);
    Verdict check_boots(const std::string& path);
    Verdict check_archive(const std::string& path, uint64_t byte);
    Verdict check_state_file(const std::string& path);
    Verdict check_store();
    Verdict check_log(const std::string& path);
    std::string find_difference(const wal::RecoveryResult& recovered, const wal::RecoveredFiles& files) const;
    bool read(const wal::Segment& segment, wal::ReadRequest::By by, uint64_t value, Index& next,
              Verdict& verdict);
    void read_segment(const wal::RecoveredFiles& files, uint64_t id, Verdict& verdict);
    void scan_for_holes(const wal::RecoveredFiles& files, size_t segment, Index corrupt_index,
                        Verdict& verdict);
    bool matches_baseline(const wal::Hole& hole) const;

    const Baseline& baseline_;
    SimStorage& disk_;
    SimStorage& state_;
    sim::SimFiles files_{disk_};
    const wal::Options log_options_;
    Slice read_buffer_;  // for reads
};

}  // namespace raftd::flips
