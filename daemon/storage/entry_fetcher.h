// Fetches log entries from any other member to replace a corrupt local copy (H3). The entries are accepted if
// they match the chain at both ends of the range. The request uses the file transfer protocol with the name
// `entries-FIRST-LAST` (daemon/storage/file_server.h). Loop thread only. See also daemon/storage/repair.h.
#pragma once

#include <optional>
#include <string>
#include <vector>

#include "daemon/peers/peers.h"
#include "proto/peer.h"

namespace raftd::daemon {

/// Collects and validates the entries between two known log points.
struct EntryRange {
    LogPoint at, to;  // after the last entry received, and after the last entry needed
    std::vector<Slice> slices;
    std::vector<TermRun> runs;
    std::vector<ClusterConfig> configs;

    EntryRange(const LogPoint& from, const LogPoint& end) : at(from), to(end) {}
    bool is_complete() const { return at == to; }
    /// Adds the encoded `entries` to the range. Returns false and leaves the range unchanged if they do not
    /// continue the chain, fail their checksums, or conflict with the end point.
    bool append(const Slice& entries);

private:
    bool validate_and_advance(const Slice& entries);
};
/// Returns `entries-FIRST-LAST`, the pseudo file name that requests a range of log entries.
std::string range_name(Index first, Index last);
/// An inclusive range of entry indexes that another member has requested.
struct RequestedRange {
    Index first, last;
};
/// Parses a name of the form `entries-FIRST-LAST`. Returns std::nullopt for any other name or an invalid
/// range.
std::optional<RequestedRange> parse_range_name(std::string_view name);

/// Fetches one range of log entries at a time from another member, over a bulk connection.
class EntryFetcher {
public:
    EntryFetcher(Context& context, Peers& peers) : context_(context), peers_(peers) {}

    /// Starts fetching the rest of `range` from the member `from`. Requires that the member is connected and
    /// is_busy() is false.
    void begin(NodeId from, EntryRange range);
    bool is_busy() const { return range_.has_value(); }
    /// The result of a fetch. `reason` describes the failure if the range is incomplete.
    struct Outcome {
        bool complete = false;
        bool definitive = false;  // the source cannot supply the entries, so an early retry is pointless
        std::string reason;
        EntryRange range;  // includes the entries received so far
    };
    /// Returns the result of a finished fetch once, and std::nullopt otherwise.
    std::optional<Outcome> take_outcome() { return std::exchange(outcome_, std::nullopt); }
    /// Closes the connection and abandons the current fetch without an outcome.
    void disconnect();

    void on_bulk_event(const Peers::BulkEvent& change);
    void on_frame(io::ConnId conn, const io::Frame& frame);
    /// Restarts the timeout if entries are arriving on `conn`.
    void on_receiving(io::ConnId conn) {
        if (conn == conn_) last_progress_at_ = context_.now;
    }
    Instant deadline() const;
    /// Fails the current fetch if the source has not responded in time.
    void tick(Instant now);

private:
    void send_request();
    void finish(bool definitive, std::string reason);

    Context& context_;
    Peers& peers_;
    io::ConnId conn_ = io::kNoConn;
    std::optional<EntryRange> range_;
    uint64_t request_id_ = 0;
    Instant last_progress_at_{};
    std::optional<Outcome> outcome_;
};

}  // namespace raftd::daemon
