// What a member says of itself: status, events, dump. Loop thread only.
#pragma once

#include "daemon/clients/append.h"
#include "daemon/clients/replies.h"
#include "daemon/files/compaction.h"
#include "daemon/files/snapshot_install.h"
#include "daemon/log/apply.h"
#include "daemon/log/disk_watch.h"
#include "daemon/peers/follower_times.h"
#include "daemon/peers/peers.h"

namespace raftd::pb {
class Request;
class Status;
}  // namespace raftd::pb

namespace raftd::daemon {

class Admin {
public:
    Admin(Context& context, Replica& replica, const wal::Wal& wal, const Peers& peers, Clients& clients,
          const LogReader& reader, const Applier& applier, const Compaction& compaction,
          const Installer& installer, const DiskWatch& disk, const Appends& appends,
          const FollowerTimes& followers);
    void status(const Requester& from, const pb::Request& request);
    void times(const Requester& from, const pb::Request& request);
    void events(const Requester& from, const pb::Request& request);
    void dump(const Requester& from, const pb::Request& request);
    /// What `raftctl debug dump` shows.
    std::string dump_text() const;

private:
    void fill_status(pb::Status& status) const;
    void fill_install(pb::Status& status) const;
    void fill_members(pb::Status& status, const raft::View& view) const;

    Context& context_;
    Replica& replica_;
    const wal::Wal& wal_;
    const Peers& peers_;
    Clients& clients_;
    const LogReader& reader_;
    const Applier& applier_;
    const Compaction& compaction_;
    const Installer& installer_;
    const DiskWatch& disk_;
    const Appends& appends_;
    const FollowerTimes& followers_;
};

}  // namespace raftd::daemon
