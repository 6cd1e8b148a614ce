// The member's side of `raftctl verify`, which compares members. Each member responds for itself, whether or
// not it is the leader. Loop thread only. See also daemon/storage/scrubber.h.
#pragma once

#include <map>

#include "daemon/keys/key_verifier.h"
#include "daemon/log/applier.h"
#include "daemon/requests/responses.h"
#include "daemon/storage/scrubber.h"

namespace raftd::pb {
class Chain;
class ChainRequest;
class Request;
class VerifyProgress;
}  // namespace raftd::pb

namespace raftd::daemon {

/// Handles the requests that look up chain checksums and verify this member's files.
class VerifyRequests {
public:
    static constexpr size_t kReadsMax = 16;  // concurrent disk reads; further queries are refused

    VerifyRequests(Context& context, Replica& replica, Clients& clients, wal::Wal& wal, LogReader& reader,
                   const Applier& applier, Scrubber& scrubber, KeyVerifier& keys);

    /// Responds with the chain checksum at the requested index or LSN, which identifies the entire log up to
    /// that entry. If the entry is unavailable, the response gives the reason.
    void handle_chain(const Requester& from, const pb::Request& request);
    /// Starts the verification run with the requested number unless it is the current or most recent run, and
    /// responds with its progress. Responds with Errc::bad_input if the number is 0, and with Errc::conflict
    /// if another requested run is in progress.
    void handle_verify(const Requester& from, const pb::Request& request);

private:
    struct ChainRead {
        Requester from;
        Shares::Claim slot;
    };
    void on_read_done(uint64_t read_id, Index index, const wal::ReadResult& result);
    bool fill_from_memory(const pb::ChainRequest& request, pb::Chain& chain) const;
    void fill(pb::Chain& chain) const;
    void add_key_index(pb::VerifyProgress& verified) const;
    void fill_entry(pb::Chain& chain, const EntryHeader& header) const;
    std::string file_of(Index index) const;

    Context& context_;
    Replica& replica_;
    Clients& clients_;
    wal::Wal& wal_;
    LogReader& reader_;
    const Applier& applier_;
    Scrubber& scrubber_;
    KeyVerifier& keys_;
    Shares read_slots_;
    std::map<uint64_t, ChainRead> reads_;
    uint64_t last_read_id_ = 0;
};

}  // namespace raftd::daemon
