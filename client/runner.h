// The event loop interface that Client depends on, so that tests can replace the real network and clock.
#pragma once

#include <memory>

#include "client/types.h"
#include "io/world.h"
#include "raftd/client.h"

namespace raftd::client {

/// Provides a session with a network and a clock, and runs its event loop on the caller's thread.
class Runner {
public:
    virtual ~Runner() = default;
    virtual io::Network& network() = 0;
    virtual io::Clock& clock() = 0;
    /// Runs one turn: sends queued data, waits for events until `deadline` at the latest and passes them to
    /// `handler`. Returns true if there were any events.
    virtual bool turn(io::Handler& handler, Instant deadline) = 0;
    /// Returns a file descriptor that becomes readable when turn() has events to handle.
    virtual int wait_fd() = 0;
};

/// Creates a client that performs its I/O through `runner`. Does not validate `options`.
Client make_client(std::unique_ptr<Runner> runner, SessionOptions options);

}  // namespace raftd::client
