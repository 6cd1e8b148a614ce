// Golden scripts over a cluster of cores. A file is comments, blocks and blank lines; a block is commands,
// then a line `----`, then the output they must have. A command in parentheses runs without output. After
// each command the invariants are checked; after the last block everything heals and the members must come to
// agree. The commands: tests/scenarios/raft/README.md.
#pragma once

#include <string>

#include "tests/support/raft_cluster.h"

namespace raftd::raft::test {

struct ScriptResult {
    std::string failure;    // empty: passed
    std::string rewritten;  // the file with the output it had
};

/// Commands one by one, for a program that writes a script.
class ScriptRun {
public:
    ScriptRun();
    ~ScriptRun();
    /// The output. Throws Violation when an invariant breaks, and Wrong when the command makes no sense now.
    std::vector<std::string> run(const std::string& command);
    /// Requires: the command `cluster` was run.
    Cluster& cluster();
    bool has_cluster() const;
    /// All heals, and the members come to agree; throws Wrong when they don't.
    void converge();

private:
    struct Impl;
    std::unique_ptr<Impl> impl_;
};

/// Sees a script run, up to its last line: not how everything heals after it.
class ScriptObserver {
public:
    virtual ~ScriptObserver() = default;
    virtual void on_comment(size_t line, const std::string& text) = 0;
    /// Before each command; line numbers begin with 1.
    virtual void before_command(size_t line, const std::string& command) = 0;
    virtual void after_command(Cluster& cluster) = 0;
};

ScriptResult run_script(const std::string& text, ScriptObserver* observer = nullptr);

}  // namespace raftd::raft::test
