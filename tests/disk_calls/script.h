// A member's life on its files, the same code over the simulator and over the real system: a first start, log
// writes over several segments, votes, a cut, snapshots, removal of old segments, a clean end. It prints each
// acknowledgement at once, so that even a killed run has reported it; a later run checks what was reported.
#pragma once

#include <functional>
#include <string>
#include <vector>

#include "io/world.h"
#include "snapshot/genesis.h"
#include "wal/wal.h"

namespace raftd::disk_calls {

inline constexpr const char* kWorkDir = "d";  // where all files are, in the present directory

/// How a run ended by itself; others are those of raftd.
enum class ScriptExit : int { done = 0, stalled = 40, refused = 41, data_lost = 42 };

class Script {
public:
    /// `step`: lets the world go on; false when nothing more comes. `say`: one line without its end.
    Script(io::World& world, std::function<bool()> step, std::function<void(const std::string&)> print_line);

    ScriptExit run_workload();
    /// Of a first start and two snapshots alone: blocking calls only, one after another.
    ScriptExit run_blocking_workload();
    /// `said`: the lines of a run that ended somewhere. Starts, and compares.
    ScriptExit verify(const std::vector<std::string>& lines);
    void handle(io::Event& event);

private:
    struct Plan;
    Result<void> create_member();
    Result<wal::RecoveryResult> open();
    bool write(const std::string& name, const LogPoint& before, const std::vector<LogPoint>& points,
               ByteView entries, HardState hard);
    bool write_all(const Plan& plan);
    bool run_until(const std::function<bool()>& done);
    void take_snapshot(const Plan& plan, size_t from, size_t upto);
    Result<void> try_take_snapshot(const Plan& plan, size_t from, size_t upto);
    std::vector<LogPoint> read_all(const LogPoint& base, const LogPoint& last);
    wal::Options options() const;

    io::World& world_;
    std::function<bool()> step_;
    std::function<void(const std::string&)> print_line_;
    snapshot::Genesis genesis_;
    std::unique_ptr<wal::Wal> wal_;
    WriteId submitted_{}, durable_{};
    LogPoint base_;
};

}  // namespace raftd::disk_calls
