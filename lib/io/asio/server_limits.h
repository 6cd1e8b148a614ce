// The rules that members (network.h) and gateways (stream_server.h) share for resources that no request accounts for:
// responses that wait for their readers, also in the kernel, and the CPU time of TLS handshakes. The caller measures,
// and the code here only decides. Loop thread only.
#pragma once

#include <cstdint>
#include <string>
#include <vector>

#include "base/log.h"
#include "base/shares.h"

namespace raftd::io::asio {

/// Limits the log lines for one kind of refused connection, which anyone can cause many times per second.
class RefusalLog {
public:
    /// Describes one refusal.
    struct Entry {
        std::string_view event, peer, message;
    };
    /// Logs `entry`, or only counts it if the last line is less than a second old.
    void add(LogSink& log, Instant now, const Entry& entry);

private:
    Instant next_line_at_ = kDistantPast;
    uint64_t suppressed_ = 0;  // since the last line
};

/// The responses that one connection has not read.
struct Backlog {
    uint64_t client = 0;  // the same number for all connections of a client
    uint64_t bytes = 0;
    Duration stalled_for{};  // since the connection last accepted data
};

/// Returns the positions in `backlogs` of the connections to close, so that at most `bytes_max` remain. The largest
/// product of bytes and time goes first, which favors those that keep reading. If one client has most of the bytes, its
/// connections go before all others.
std::vector<size_t> choose_slow_readers(const std::vector<Backlog>& backlogs, uint64_t bytes_max);

/// Bounds the kernel's send buffers of all client connections together. Measuring takes a system call per connection,
/// so it is due only once enough was sent that the limit could have been reached.
class SendBufferLimit {
public:
    explicit SendBufferLimit(uint64_t bytes_max) : bytes_max_(bytes_max) {}

    /// Records that a socket has accepted `bytes`.
    void add(uint64_t bytes) { estimate_ += bytes; }
    /// Returns true if the caller must measure all connections and call enforce().
    bool is_due() const { return estimate_ > bytes_max_; }
    /// Returns the positions in `measured` of the connections to reset. The others leave an eighth of the limit free,
    /// so that measuring stays rare.
    std::vector<size_t> enforce(const std::vector<Backlog>& measured);

private:
    const uint64_t bytes_max_;
    uint64_t estimate_ = 0;  // as last measured, plus what was sent since
};

/// Tells the operator when TLS handshakes take more than a quarter of the loop's time.
class HandshakeMonitor {
public:
    /// `delays` and `log` must outlive this object.
    HandshakeMonitor(Delays& delays, LogSink& log) : delays_(delays), log_(log) {}

    /// Records a step of a handshake with `peer` that has taken `spent` and ended at `now`. At most once per second,
    /// logs `handshake_flood` and reports the client `unauthenticated` to Delays.
    void add(const std::string& peer, Duration spent, Instant now);

private:
    Delays& delays_;
    LogSink& log_;
    Instant period_started_at_{};
    Duration spent_{};  // in this period
};

}  // namespace raftd::io::asio
