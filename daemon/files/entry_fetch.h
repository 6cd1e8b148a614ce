// Fetches a range of the log from another member, leader or not, when this member's own bytes of it are
// damaged (H3): what comes is good when it fits the chain on both sides. Asks for it as for a file, by the
// name `entries-FIRST-LAST` (daemon/files/file_server.h). Loop thread only. Read next: daemon/files/repair.h.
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
    std::vector<Slice> pieces;
    std::vector<TermRun> runs;
    std::vector<Configuration> configs;

    EntryRange(const LogPoint& from, const LogPoint& end) : at(from), to(end) {}
    bool whole() const { return at == to; }
    /// False, and nothing is changed: they don't continue from here, end elsewhere or hold other bytes than
    /// their headers say.
    bool take(const Slice& entries);

private:
    bool follow(const Slice& entries);
};
/// `entries-FIRST-LAST`
std::string range_name(Index first, Index last);
struct AskedRange {
    Index first, last;
};
std::optional<AskedRange> parse_range_name(std::string_view name);

class EntryFetch {
public:
    EntryFetch(Context& context, Peers& peers) : context_(context), peers_(peers) {}

    /// Requires: the peer is linked, and !busy().
    void begin(NodeId from, EntryRange range);
    bool busy() const { return range_.has_value(); }
    struct Ended {
        bool whole = false;
        bool definite = false;  // it answered that it doesn't have them: no use to ask again soon
        std::string why;
        EntryRange range;  // what is there of it now
    };
    std::optional<Ended> take_ended() { return std::exchange(ended_, std::nullopt); }
    void hang_up();

    void bulk(const Peers::Bulk& change);
    void frame(io::ConnId conn, const io::Frame& frame);
    Instant deadline() const;
    void tick(Instant now);

private:
    void ask();
    void end(bool definite, std::string why);
    Duration patience() const;

    Context& context_;
    Peers& peers_;
    NodeId source_{};
    io::ConnId conn_ = io::kNoConn;
    std::optional<EntryRange> range_;
    uint64_t request_ = 0;
    Instant moved_at_{};
    std::optional<Ended> ended_;
};

}  // namespace raftd::daemon
