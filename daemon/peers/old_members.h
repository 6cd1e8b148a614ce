// Remembers where members of the cluster from which this one was recovered or restored were seen, for the alarm
// `old_member` (docs/internals/design.md#replaced-clusters). With the cluster's own CA, only the host of such a member
// is known, because nothing that it sends is read. Loop thread only. After a recovery, peers.cpp tells them to stop.
#pragma once

#include <map>
#include <string>
#include <vector>

#include "daemon/context.h"

namespace raftd::daemon {

/// The recent contacts with members of earlier clusters.
class OldMembers {
public:
    /// Reads the member's file layout::kOriginFile, which blocks.
    explicit OldMembers(const Context& context);

    /// Returns true if this cluster continues the log of `cluster`, so that the two would issue the same LSNs.
    bool is_predecessor(ClusterId cluster) const;

    /// Raises the alarm for a member that has stated `address` as its peer address, or was reached there.
    void on_seen_at(const std::string& address) { raise("peer=" + address); }
    /// Raises the alarm for a member that has called from the socket address `source`. Returns true if it has started.
    bool on_call_from(const std::string& source) { return raise(verified_detail(source)); }
    /// Raises the alarm if callers keep refusing this member's certificate, as old members do that cannot be stopped.
    void on_distrusted(const io::Distrusted& caller);

    /// Ends the alarm for the peer address `address`, where a member of this cluster now runs.
    void forget_address(const std::string& address) { alarms_.erase("peer=" + address); }
    /// Ends the alarms for the host of the socket address `source`, where a member of this cluster has joined.
    void forget_host(const std::string& source);

    void add_alarms(std::vector<std::string>& alarms) const;

private:
    static std::string verified_detail(const std::string& source);
    static std::string unverified_detail(const std::string& source);
    bool raise(const std::string& detail);

    const Context& context_;
    std::string origin_;                     // the content of layout::kOriginFile
    std::map<std::string, Instant> alarms_;  // the detail of each alarm, and when it ends
    Instant refusals_since_{};
    uint32_t refusals_ = 0;  // of this member's certificate, since `refusals_since_`
};

}  // namespace raftd::daemon
