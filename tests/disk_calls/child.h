// Runs this program again, as `test_disk_calls MODE`, over the real file system in a folder of its own, with
// the shim preloaded.
#pragma once

#include <string>
#include <vector>

namespace raftd::disk_calls {

struct ChildResult {
    int exit_code = -1;  // its code; -1: by a signal
    int signal = 0;      // 9 also when it took too long
    bool timed_out = false;
    std::vector<std::string> output, calls;  // lines of its output, and of the shim's trace
    bool has_hit_fault() const;              // the fault was reached
};

/// A folder for one member's life, removed in the end.
class ChildRunner {
public:
    /// `read_from_memory`: of the system's memory file system where there is one, since syncs take no time
    /// there.
    explicit ChildRunner(bool in_memory = false);
    ~ChildRunner();
    ChildRunner(const ChildRunner&) = delete;
    ChildRunner& operator=(const ChildRunner&) = delete;
    /// Starts a run. `fault`: as the shim takes it; empty: none. `input`: lines that --check gets.
    void start(const std::string& mode, const std::string& fault, const std::vector<std::string>& input = {});
    /// Waits for its end, and ends it when that takes too long, or `hangs` and the fault was met.
    ChildResult wait(int timeout_ms, bool expect_hang = false);
    ChildResult run(const std::string& mode, const std::string& fault, int timeout_ms,
                    const std::vector<std::string>& input = {}) {
        start(mode, fault, input);
        return wait(timeout_ms);
    }

private:
    std::string run_prefix() const { return path_ + "/" + std::to_string(runs_); }
    bool exits_within(int pidfd, int timeout_ms, bool expect_hang) const;

    std::string path_;
    int runs_ = 0, child_ = -1;
};

/// The exit code of a mode that needs something which this file system lacks.
inline constexpr int kExitUnsupported = 200;

/// What main() does when asked for a mode; its exit code.
int run_mode(const std::string& mode);

}  // namespace raftd::disk_calls
