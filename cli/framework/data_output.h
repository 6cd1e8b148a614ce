// For commands that can write the bytes of a file, such as a backup, to standard output. No message may end up among
// those bytes, but `nohup` and `2>&1` make standard error the same file or pipe. Main thread only.
#pragma once

namespace raftd::cli {

/// Discards the command's messages during its lifetime, if they would otherwise be mixed with the data on standard
/// output. An error that the command returns is printed later and still appears, because the data is then useless.
class DataOutputGuard {
public:
    /// Does nothing unless `writes_data` is true.
    explicit DataOutputGuard(bool writes_data);
    ~DataOutputGuard();
    DataOutputGuard(const DataOutputGuard&) = delete;
    DataOutputGuard& operator=(const DataOutputGuard&) = delete;

private:
    int saved_stderr_ = -1;  // -1 unless standard error has been replaced
};

}  // namespace raftd::cli
