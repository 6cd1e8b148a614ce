// The part of an input that a producer has appended before: `append --resume` skips it, and compares it with
// what the cluster remembers of the last batches, so that another input isn't taken for the same one.
#pragma once

#include <string>
#include <vector>

#include "client/types.h"

namespace raftd::cli {

class ResumeSkipper {
public:
    ResumeSkipper() = default;
    /// `records`: that the producer has appended. `batches`: its last ones, newest first.
    ResumeSkipper(uint64_t records, std::vector<client::BatchInfo> batches);

    uint64_t skipped() const { return skipped_; }
    uint64_t remaining() const { return records_ - skipped_; }
    /// Returns the end of a message, such as "3 records, and job has appended 10 before".
    std::string describe_shortfall(const std::string& producer) const;
    /// The next record of the input, which is in the log already. Requires: left() > 0. Errors: bad_input,
    /// when something else is.
    Result<void> skip(ByteView record);

private:
    uint64_t records_ = 0, skipped_ = 0;
    uint64_t compared_ = 0;  // records before the oldest of `batches_`, and in those that are done
    std::vector<client::BatchInfo> batches_;  // newest first; those to come
    std::vector<std::string> partial_batch_;  // what has come of the next one
};

}  // namespace raftd::cli
