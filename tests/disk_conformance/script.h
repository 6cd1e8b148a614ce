// A member's disk workload, which runs unchanged in the simulator and on the real file system:
// initialization, log writes across several segments, votes, a log truncation, snapshots, removal of old
// segments and a clean shutdown. The script prints each acknowledgment immediately, so that the output is
// complete even if the process is killed. A later run verifies the disk against that output.
#pragma once

#include <functional>
#include <string>
#include <vector>

#include "io/world.h"
#include "snapshot/genesis.h"
#include "wal/wal.h"

namespace raftd::disk_calls {

inline constexpr const char* kWorkDir = "d";  // holds all files; relative to the working directory

/// The script's own exit codes. Any other exit code comes from raftd's code.
enum class ScriptExit : int { done = 0, stalled = 40, refused = 41, data_lost = 42 };

class Script {
public:
    /// The workload ends as stalled if one write takes `stall_timeout`. `step` runs one turn of the world and returns
    /// false if no event occurred. `print_line` receives each output line without a newline.
    Script(io::World& world, Duration stall_timeout, std::function<bool()> step,
           std::function<void(const std::string&)> print_line);

    ScriptExit run_workload();
    /// Runs only initialization and two snapshots, which make blocking calls on a single thread.
    ScriptExit run_blocking_workload();
    /// Recovers the data directory and verifies it against `lines`, the output of a run that may have been
    /// interrupted.
    ScriptExit verify(const std::vector<std::string>& lines);
    void handle(io::Event& event);

private:
    struct Plan;
    Result<void> create_member();
    Result<wal::RecoveryResult> open();
    bool write(const std::string& name, const LogPoint& before, const std::vector<LogPoint>& points, ByteView entries,
               HardState hard);
    bool write_all(const Plan& plan);
    bool run_until(const std::function<bool()>& done);
    void take_snapshot(const Plan& plan, size_t from, size_t upto);
    Result<void> try_take_snapshot(const Plan& plan, size_t from, size_t upto);
    std::vector<LogPoint> read_all(const LogPoint& base, const LogPoint& last);
    wal::Options options() const;

    io::World& world_;
    const Duration stall_timeout_;
    std::function<bool()> step_;
    std::function<void(const std::string&)> print_line_;
    snapshot::Genesis genesis_;
    std::unique_ptr<wal::Wal> wal_;
    WriteId submitted_{}, durable_{};
    LogPoint base_;
};

}  // namespace raftd::disk_calls
