// What an S3 bucket needs from the process in which it runs. Signals, the watchdog and child processes belong to the
// program, so the library reaches them only through this interface. See cli/backup/open_bucket.h for raftctl's.
#pragma once

#include <string>

#include "base/result.h"
#include "raftd/instant.h"

namespace raftd::backup {

class S3Process {
public:
    virtual ~S3Process() = default;
    /// Returns true while all requests must fail, because the user wants the program to end.
    virtual bool is_interrupted() = 0;
    /// Returns the monotonic time.
    virtual Instant now() = 0;
    /// Sleeps for `duration`, or until is_interrupted().
    virtual void pause(Duration duration) = 0;
    /// Tells a service manager that the process is not hung. Called many times per second.
    virtual void notify_watchdog() = 0;
    /// Runs `command` in a shell and returns its output. Fails unless it exits with code 0 within `timeout`.
    virtual Result<std::string> read_shell_output(const std::string& command, Duration timeout) = 0;
};

}  // namespace raftd::backup
