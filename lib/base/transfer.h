// The rules for slow transfers (docs/internals/design.md#timeouts). A timeout measures the time without progress,
// a transfer below kTransferRateMin makes none, and the bytes in flight follow the rate at which they complete. Time is
// an input, so the simulator runs the same code. Single-threaded.
#pragma once

#include <algorithm>
#include <cstdint>
#include <optional>

#include "raftd/instant.h"

namespace raftd {

/// The rate in bytes per second below which a transfer counts as stopped. One packet then arrives every 180 ms, which
/// is still well within the default election timeout.
inline constexpr uint64_t kTransferRateMin = 8u << 10;

/// Returns the number of bytes that a transfer at kTransferRateMin moves in `time`.
constexpr uint64_t slowest_transfer_bytes(Duration time) {
    return static_cast<uint64_t>(time.ms()) * kTransferRateMin / 1000;
}
/// Returns how long a transfer of `bytes` takes at kTransferRateMin, rounded down to a millisecond.
constexpr Duration slowest_transfer_time(uint64_t bytes) {
    return milliseconds(static_cast<int64_t>(bytes * 1000 / kTransferRateMin));
}

/// The longest round trip for which timers make room. A host that has been silent for less may only be far away.
inline constexpr Duration kRoundTripMax = milliseconds(600);
/// The round trips until a new connection can carry a request: TCP, TLS 1.3 and the handshake of the protocol.
inline constexpr int64_t kHandshakeRoundTrips = 3;

/// Returns how long to wait for a peer that has `timeout` to react, if the exchange takes `round_trips` on a connection
/// with the measured `round_trip` (io::Network::round_trip()). Every fixed timer for a response goes through this
/// function. A process that hangs nearby costs no extra time, because its kernel still completes the TCP handshake.
constexpr Duration allow_for_distance(Duration timeout, std::optional<Duration> round_trip,
                                      int64_t round_trips = kHandshakeRoundTrips) {
    if (!round_trip) return std::max(timeout, kRoundTripMax);
    return timeout + std::min(*round_trip, kRoundTripMax) * round_trips;
}

/// Decides when the bytes of an incomplete message count as progress.
class ArrivalMeter {
public:
    /// Progress is reported at most this often, and never for a message that arrives faster.
    static constexpr Duration kInterval = milliseconds(20);

    /// Records that `bytes` have arrived. Returns true if the rate since the start of the message, or since the last
    /// time that this function returned true, is at least kTransferRateMin.
    bool add(uint64_t bytes, Instant now) {
        if (!since_) since_ = now;
        bytes_ += bytes;
        if (now - *since_ < kInterval || bytes_ < slowest_transfer_bytes(now - *since_)) return false;

        since_ = now;
        bytes_ = 0;
        return true;
    }
    /// Ends the message. The time until the next bytes arrive does not count.
    void reset() { *this = {}; }

private:
    std::optional<Instant> since_;
    uint64_t bytes_ = 0;
};

/// Limits the bytes in flight to what a link or a disk completes in a given time, and so limits the wait behind them.
///
/// The window is a moving average of the completed bytes. It starts small, and almost doubles with each round trip that
/// is much shorter than that time. It never exceeds what was really completed, so a burst cannot inflate it.
class RateWindow {
public:
    static constexpr uint64_t kBytesMin = 64u << 10;

    /// `delay` is the time in which the bytes of a full window should complete. It must be positive.
    explicit RateWindow(Duration delay) : delay_(delay) {}

    /// Records that `bytes` have completed since the last call.
    void add(uint64_t bytes, Instant now) {
        recent_bytes_ = (remembered_bytes(now) + static_cast<double>(bytes)) * weight(now);
        added_at_ = now;
    }
    /// Returns the size of the window, which is at least kBytesMin.
    uint64_t bytes(Instant now) const { return kBytesMin + static_cast<uint64_t>(remembered_bytes(now) * weight(now)); }

private:
    /// After this many delays without a completion, the old rate says nothing about the current one.
    static constexpr int64_t kMemoryDelays = 4;

    double remembered_bytes(Instant now) const { return now - added_at_ > delay_ * kMemoryDelays ? 0 : recent_bytes_; }
    /// With this weight, a constant rate settles at rate * delay, whether the bytes complete in small or large steps.
    double weight(Instant now) const {
        return static_cast<double>(delay_.ns) /
               static_cast<double>(delay_.ns + std::max<int64_t>((now - added_at_).ns, 0));
    }

    Duration delay_;
    double recent_bytes_ = 0;
    Instant added_at_{};
};

}  // namespace raftd
