// For commands that can write the bytes of a file, such as a backup, to standard output. No message may end up among
// those bytes, but `nohup` and `2>&1` make standard error the same file or pipe. Main thread only.
#pragma once

namespace raftd::cli {

/// Discards the command's messages during its lifetime, if they would otherwise be mixed with the data on standard
/// output. The error that ends the command still appears, because the data is then incomplete anyway.
class DataOutputGuard {
public:
    /// Does nothing unless `writes_data` is true.
    explicit DataOutputGuard(bool writes_data);
    ~DataOutputGuard() { end(); }
    DataOutputGuard(const DataOutputGuard&) = delete;
    DataOutputGuard& operator=(const DataOutputGuard&) = delete;

    /// Returns true if a warning would be discarded, so that one that matters has to become an error.
    static bool is_discarding();
    /// Stops discarding messages, if a guard is doing so.
    static void end();
};

}  // namespace raftd::cli
