// The parts of a member, besides its log and its core. A part joins the context when it is made, so a new one
// needs only its file and a line in daemon/node_impl.h. They are called in the order in which they were
// made. Loop thread only.
#pragma once

#include <string>
#include <vector>

#include "base/alarm.h"
#include "base/entry.h"
#include "base/instant.h"

namespace raftd::daemon {

struct ClientConn;
struct Context;
struct ApplyResult;

class Component {
public:
    explicit Component(Context& context);
    virtual ~Component() = default;
    Component(const Component&) = delete;

    /// Once a turn, before the core is asked for its output: for what steps the core, or is to go out with
    /// the rest.
    virtual void begin_turn() {}
    /// Once a turn, after that output was carried out: what is committed and applied is known by then.
    virtual void end_turn() {}
    /// The latest time for the next turn.
    virtual Instant deadline() const { return kNever; }
    /// Appends the result of format_alarm() for each alarm that is currently raised.
    virtual void add_alarms(std::vector<std::string>&) const {}

    /// A client's connection has ended, or is about to.
    virtual void on_client_closed(const ClientConn&) {}
};

/// Learns what becomes of entries and reads that this member began.
class LogListener {
public:
    explicit LogListener(Context& context);
    virtual ~LogListener() = default;
    LogListener(const LogListener&) = delete;

    /// An entry was applied, after its commit. Not called for entries that were applied before this start.
    virtual void on_applied(const EntryHeader&, const ApplyResult&) {}
    /// Another member may lead: what this one proposed after `index` has an unknown outcome.
    virtual void on_leadership_lost(Index /*index*/) {}
    /// A linearizable read may see the log up to `index`. The part that asked knows the id; the others ignore
    /// it.
    virtual void on_read_confirmed(ReadId, Index /*index*/) {}
    virtual void on_read_failed(ReadId) {}
};

}  // namespace raftd::daemon
