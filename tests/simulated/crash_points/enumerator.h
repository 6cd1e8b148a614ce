// Crash point enumeration. A script runs once. Before each call that modifies the disk, the enumerator
// records a crash point: the disk, its cache, and the writes acknowledged so far. For each disk state that a
// power loss could leave there (tests/simulated/crash_points/crash_states.h), a trial restarts the subject, checks that
// all acknowledged data is present, does more work, loses power again and restarts again. Some restarts are
// interrupted by further power losses. Each crash point is also tested as a kill followed by a restart and a
// power loss.
//
// To add a script, implement a Subject and call run_crash_script() from a test.
#pragma once

#include <functional>
#include <map>
#include <memory>
#include <string>

#include "tests/simulated/crash_points/crash_states.h"

namespace raftd::crash {

/// The system under test: a disk, the process that runs on it, and a model of the acknowledged writes.
/// Methods report violations as GoogleTest failures.
class Subject {
public:
    virtual ~Subject() = default;
    virtual sim::SimStorage& disk() = 0;
    /// Returns a copy of the disk and the model. No process runs on the copy.
    virtual std::unique_ptr<Subject> copy() = 0;
    /// Starts a new process and checks the recovered state against the model. Returns false if a power loss
    /// interrupted the start (disk().is_down()).
    virtual bool start() = 0;
    /// Performs more work and adds the acknowledged writes to the model. A power loss may interrupt the work.
    virtual void do_work(Random& random) = 0;
    /// Terminates the process as SIGKILL would.
    virtual void kill() = 0;
    /// Applies a power loss to any state that is stored outside disk(), which has already lost power.
    virtual void on_power_loss(Random&) {}
};

/// A workload whose crash points are enumerated.
struct Script {
    std::string name;
    std::function<std::unique_ptr<Subject>()> prepare;  // returns a running subject; has no crash points
    std::function<void(Subject&)> run;
    double cost = 1;            // relative to a WAL trial; divides the number of disk states
    uint64_t start_calls = 25;  // an interrupted start loses power within this many disk calls
};

struct Options {
    uint64_t disks = 200;  // disk states per script, but at least one per crash point
    uint64_t seed = 1;
    bool backwards = false;  // test the last crash points first
};

/// Counts of the work done for one or more scripts.
struct Stats {
    std::map<std::string, uint64_t> calls;  // the script's disk calls, by kind
    uint64_t mutations = 0;                 // calls that modify the disk
    uint64_t crash_points = 0;              // one before each mutation and one at the end
    uint64_t exhaustive_points = 0;         // crash points for which every subset was tested
    uint64_t disks = 0;                     // distinct disk states tested
    uint64_t torn = 0;                      // disk states with a torn sector
    uint64_t trials = 0, starts = 0, interrupted_starts = 0;
    void add(const Stats& other);
};

/// Tests the crash points of `script`. Stops at the first failure, whose message names the script, the call
/// and the disk state.
Stats enumerate(const Script& script, const Options& options);

/// A sync issued by a script, and the last modification before the sync.
struct SyncCall {
    std::string path;
    bool is_directory = false;
    sim::DiskOp previous_op{};
    std::string previous_path;
    uint64_t offset = 0, bytes = 0;  // the range of the previous operation
};
std::string text_of(const SyncCall& sync);
/// The result of skip_each_sync().
struct SkippedSyncs {
    uint64_t syncs = 0;
    std::vector<SyncCall> undetected;
};
/// Runs the script once per sync with that sync disabled, and returns the syncs whose omission caused no
/// failure.
SkippedSyncs skip_each_sync(const Script& script, const Options& options);

}  // namespace raftd::crash
