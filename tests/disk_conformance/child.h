// Runs this program as a child process (`test_disk_calls MODE`) in a temporary directory on the real file
// system, with the shim preloaded.
#pragma once

#include <string>
#include <vector>

namespace raftd::disk_calls {

struct ChildResult {
    int exit_code = -1;  // -1 if a signal terminated the child
    int signal = 0;      // 9 (SIGKILL) after a timeout
    bool timed_out = false;
    std::vector<std::string> output, calls;  // lines of the child's output and of the shim's trace
    bool has_hit_fault() const;              // true if the fault was injected
};

/// Runs child processes, one at a time, in a temporary directory that the destructor removes.
class ChildRunner {
public:
    /// If `in_memory` is true, uses /dev/shm when it is available, because syncs take no time there.
    explicit ChildRunner(bool in_memory = false);
    ~ChildRunner();
    ChildRunner(const ChildRunner&) = delete;
    ChildRunner& operator=(const ChildRunner&) = delete;
    /// Starts a child. `fault` is the value of RAFTD_SHIM_FAULT, or empty for no fault. `input` holds the
    /// lines that are passed to --check.
    void start(const std::string& mode, const std::string& fault, const std::vector<std::string>& input = {});
    /// Waits for the child to exit. Kills the child after `timeout_ms` or, if `expect_hang` is true, shortly
    /// after the fault is injected.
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

/// The exit code of a mode that requires a feature that this file system lacks.
inline constexpr int kExitUnsupported = 200;

/// Runs `mode` in the child process and returns the exit code.
int run_mode(const std::string& mode);

}  // namespace raftd::disk_calls
