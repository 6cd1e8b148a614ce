// A node's interface to its environment. The node makes requests through World and receives all input through
// Handler::handle(). lib/io/asio and sim/ implement it, and the same object code of daemon/ and client/ runs
// on both.
#pragma once

#include <optional>
#include <string>
#include <variant>

#include "base/log.h"
#include "base/principal.h"
#include "io/admission.h"
#include "io/clock.h"
#include "io/disk.h"
#include "io/network.h"
#include "io/worker.h"

namespace raftd::io {

/// A received frame. `bytes` is the payload after the 16-byte header, and is contiguous and 8-byte aligned.
struct Frame {
    ConnId conn;
    uint16_t type, flags;
    uint32_t stream;
    Slice bytes;
};
/// Reports that the disk request with `token` has completed, or that `job` has run.
struct Completed {
    Token token;
    int error = 0;          // an errno value, or 0
    FileId file = kNoFile;  // the result of create() or recycle()
    std::unique_ptr<Job> job;
};
/// Reports that an incoming (`accepted`) or outgoing connection is established. `peer` is the remote address.
struct Opened {
    ConnId conn;
    ConnClass kind;
    bool accepted;
    std::string peer;
    /// The identity in the peer's certificate. Empty without TLS.
    std::optional<Principal> principal{};
    int64_t certificate_warning_s = 0;  // the Unix time from which it expires soon; 0 without a certificate
    Admission admission{};              // for an accepted connection without TLS; a refused one is not reported at all
};
/// Reports that a connection was lost or could not be established. Not delivered after Network::close().
struct Closed {
    ConnId conn;
    CloseReason close_reason;
    std::string detail{};         // a more specific description than `close_reason`, if any
    Reason cause = Reason::none;  // set if the cause is more specific than `close_reason`

    /// Returns the reason for an Error that reports this event.
    Reason reason() const { return cause != Reason::none ? cause : error_reason(close_reason); }
    std::string text() const { return detail.empty() ? std::string(text_of(close_reason)) : detail; }
};
/// Reports that the connection's send queue has drained after reaching the high-water mark, so more data can
/// be sent.
struct Writable {
    ConnId conn;
};
/// Reports that a frame is still arriving, at kTransferRateMin or faster (base/transfer.h). Whoever waits for a frame
/// restarts its timeout.
struct Receiving {
    ConnId conn;
};
/// Reports that a caller on the peer listener has refused this member's certificate. The connection was never opened,
/// and nothing about the caller is verified.
struct Distrusted {
    ConnId conn;
    std::string peer;
    /// The cluster that the caller asked for. Empty if it named none.
    std::optional<ClusterId> cluster{};
};
/// Reports that the time requested with Clock::wake_at() has been reached.
struct Wakeup {};
/// Requests a shutdown. The first Stop asks for a graceful shutdown, and the second for an immediate one.
struct Stop {};
/// Requests that the process reload its settings and reopen its log file (SIGHUP).
struct Reload {};

/// One input to a Handler, with the time of its delivery.
struct Event {
    Instant now;
    std::variant<Frame, Completed, Opened, Closed, Writable, Receiving, Distrusted, Wakeup, Stop, Reload> payload;
};

/// Receives a node's events. In each turn, the loop calls handle() for the ready events (disk completions
/// first, then peers, then clients) and then calls end_turn() once. A turn is limited to 1 MiB of frames or
/// 4,096 events.
class Handler {
public:
    virtual ~Handler() = default;
    virtual void handle(Event& event) = 0;
    virtual void end_turn(Instant now) = 0;
};

inline constexpr uint64_t kTurnBytesMax = 1u << 20;
inline constexpr uint32_t kTurnEventsMax = 4096;

/// The I/O interfaces and the random seed that a node runs on.
struct World {
    Clock& clock;
    Disk& disk;
    Network& network;
    Worker& worker;
    Files& files;  // blocking; for startup only
    LogSink& log;
    uint64_t seed;
};

}  // namespace raftd::io
