// Requests by which members are compared (`raftctl verify`): the chain after an entry, which identifies the
// whole log up to there, and a run that reads back everything on disk. Each member answers for itself, leader
// or not. Loop thread only. Read next: daemon/storage/scrubber.h.
#pragma once

#include <map>

#include "daemon/clients/responses.h"
#include "daemon/log/applier.h"
#include "daemon/storage/scrubber.h"

namespace raftd::pb {
class Chain;
class ChainRequest;
class Request;
}  // namespace raftd::pb

namespace raftd::daemon {

class VerifyRequests {
public:
    static constexpr size_t kReadsMax = 16;  // of the disk, for questions about old entries; more are refused

    VerifyRequests(Context& context, Replica& replica, Clients& clients, wal::Wal& wal, LogReader& reader,
                   const Applier& applier, Scrubber& scrubber);

    void handle_chain(const Requester& from, const pb::Request& request);
    void handle_verify(const Requester& from, const pb::Request& request);

private:
    void on_read_done(uint64_t read_id, Index index, const wal::ReadResult& result);
    bool fill_from_memory(const pb::ChainRequest& request, pb::Chain& chain) const;
    void fill(pb::Chain& chain) const;
    void fill_entry(pb::Chain& chain, const EntryHeader& header) const;
    std::string file_of(Index index) const;

    Context& context_;
    Replica& replica_;
    Clients& clients_;
    wal::Wal& wal_;
    LogReader& reader_;
    const Applier& applier_;
    Scrubber& scrubber_;
    std::map<uint64_t, Requester> reads_;
    uint64_t last_read_id_ = 0;
};

}  // namespace raftd::daemon
