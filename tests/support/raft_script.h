// Runs golden scripts on a cluster of Raft cores. A script consists of comments, blank lines and blocks. A
// block has commands, a `----` line and the expected output. The output of a command in parentheses is
// ignored. The invariants are checked after each command. After the last block, all faults are healed and the
// members must converge. tests/simulated/scenarios/raft/README.md lists the commands.
#pragma once

#include <string>

#include "tests/support/raft_cluster.h"

namespace raftd::raft::test {

struct ScriptResult {
    std::string failure;    // empty if the script passed
    std::string rewritten;  // the script with its actual output
};

/// Runs commands one at a time, for programs that generate scripts.
class ScriptRun {
public:
    ScriptRun();
    ~ScriptRun();
    /// Runs `command` and returns its output. Throws Violation if an invariant fails, and ScriptError if the
    /// command is invalid in the current state.
    std::vector<std::string> run(const std::string& command);
    /// Returns the cluster. Throws ScriptError if the `cluster` command has not run yet.
    Cluster& cluster();
    bool has_cluster() const;
    /// Heals all faults and runs the cluster. Throws ScriptError if the members do not converge.
    void converge();

private:
    struct Impl;
    std::unique_ptr<Impl> impl_;
};

/// Observes a script up to its last line, excluding the convergence check that follows.
class ScriptObserver {
public:
    virtual ~ScriptObserver() = default;
    virtual void on_comment(size_t line, const std::string& text) = 0;
    /// Called before each command. Line numbers start at 1.
    virtual void before_command(size_t line, const std::string& command) = 0;
    virtual void after_command(Cluster& cluster) = 0;
};

ScriptResult run_script(const std::string& text, ScriptObserver* observer = nullptr);

}  // namespace raftd::raft::test
