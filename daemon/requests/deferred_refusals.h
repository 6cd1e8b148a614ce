// Some append refusals depend on the contents of the log (H8, H12). They could be wrong if the relevant entry
// is never committed or the leader has been deposed. Such a refusal is therefore sent only after the entry is
// committed and a ReadIndex round that started after the request has confirmed leadership. If the leader
// steps down first, the response is `retry`. Loop thread only.
#pragma once

#include <map>
#include <vector>

#include "daemon/clients/clients.h"
#include "daemon/log/replica.h"
#include "proto/client.h"

namespace raftd::daemon {

/// Holds back append refusals until the log state that they depend on is committed and leadership is
/// confirmed.
class DeferredRefusals {
public:
    DeferredRefusals(Context& context, Replica& replica);

    /// A response to a refused append, and the connection to send it on.
    struct Refusal {
        io::ConnId conn;
        proto::AppendResponseItem item;
        Index depends_on;     // the last entry that must be committed first
        Position position{};  // for `repeated_id`
    };
    static constexpr size_t kWaitingMax = 8192;  // for all clients
    /// Defers `refusal`, starts a ReadIndex round for it and returns true. Returns false if `client` has used up its
    /// share. Requires that this member is the leader.
    bool try_add(const ClientId& client, const Refusal& refusal);
    void on_read_confirmed(ReadId read);
    void on_read_failed(ReadId read);
    void on_committed(Index upto) { commit_ = upto; }
    void on_leadership_lost();
    /// Removes and returns the refusals that are ready to be sent. A refusal's code is replaced with `retry` if
    /// leadership was lost or could not be confirmed.
    std::vector<Refusal> take_ready();

private:
    struct Waiting {
        Refusal refusal;
        Term term;
        Shares::Claim slot;
        bool confirmed = false;
    };
    Context& context_;
    Replica& replica_;
    Shares slots_;
    std::map<ReadId, Waiting> waiting_;
    std::vector<Refusal> ready_;
    Index commit_{};
};

}  // namespace raftd::daemon
