// Fetches a range of the log from another member, leader or not, when this member's own bytes of it are
// damaged (H3): what comes is good when it fits the chain on both sides. Asks for it as for a file, by the
// name `entries-FIRST-LAST` (daemon/storage/file_server.h). Loop thread only. Read next:
// daemon/storage/repair.h.
#pragma once

#include <optional>
#include <string>
#include <vector>

#include "daemon/peers/peers.h"
#include "proto/peer.h"

namespace raftd::daemon {

/// Entries between two points of the log, as they come in.
struct EntryRange {
    LogPoint at, to;  // after the last entry taken; after the last one needed
    std::vector<Slice> slices;
    std::vector<TermRun> runs;
    std::vector<ClusterConfig> configs;

    EntryRange(const LogPoint& from, const LogPoint& end) : at(from), to(end) {}
    bool is_complete() const { return at == to; }
    /// False, and nothing is changed: they don't continue from here, end elsewhere or hold other bytes than
    /// their headers say.
    bool append(const Slice& entries);

private:
    bool validate_and_advance(const Slice& entries);
};
/// `entries-FIRST-LAST`
std::string range_name(Index first, Index last);
struct RequestedRange {
    Index first, last;
};
std::optional<RequestedRange> parse_range_name(std::string_view name);

class EntryFetcher {
public:
    EntryFetcher(Context& context, Peers& peers) : context_(context), peers_(peers) {}

    /// Requires: the peer is linked, and !busy().
    void begin(NodeId from, EntryRange range);
    bool is_busy() const { return range_.has_value(); }
    struct Outcome {
        bool complete = false;
        bool definitive = false;  // it answered that it doesn't have them: no use to ask again soon
        std::string reason;
        EntryRange range;  // what is there of it now
    };
    std::optional<Outcome> take_outcome() { return std::exchange(outcome_, std::nullopt); }
    void disconnect();

    void on_bulk_event(const Peers::BulkEvent& change);
    void on_frame(io::ConnId conn, const io::Frame& frame);
    Instant deadline() const;
    void tick(Instant now);

private:
    void send_request();
    void finish(bool definitive, std::string reason);
    Duration timeout() const;

    Context& context_;
    Peers& peers_;
    NodeId source_{};
    io::ConnId conn_ = io::kNoConn;
    std::optional<EntryRange> range_;
    uint64_t request_id_ = 0;
    Instant last_progress_at_{};
    std::optional<Outcome> outcome_;
};

}  // namespace raftd::daemon
