// Refusals that rest on the log (H8, H12): on an entry that may not be committed yet, or on the word of a
// leader that may have been replaced. Each is sent only once the entry it rests on is committed and a round
// that began after the request has confirmed the leadership (ReadIndex). If the leader steps down first,
// nothing is known, and the answer is `retry`. Loop thread only.
#pragma once

#include <map>
#include <vector>

#include "daemon/context.h"
#include "daemon/log/replica.h"
#include "proto/client.h"

namespace raftd::daemon {

class DeferredRefusals {
public:
    DeferredRefusals(Context& context, Replica& replica) : context_(context), replica_(replica) {}

    struct Refusal {
        io::ConnId conn;
        proto::AppendResponseItem item;
        Index depends_on;  // newest entry that it rests on
    };
    static constexpr size_t kWaitingMax = 8192;  // of all clients together; beyond it: answer `retry`
    /// Begins the round. Requires: leading.
    void add(const Refusal& refusal);
    size_t size() const { return waiting_.size(); }
    void on_read_confirmed(ReadId read);
    void on_read_failed(ReadId read);
    void on_committed(Index upto) { commit_ = upto; }
    void on_leadership_lost();
    /// The next one that can be sent now; it says `retry` if it couldn't be confirmed.
    bool take_ready(Refusal& out);

private:
    struct Waiting {
        Refusal refusal;
        Term term;
        bool confirmed = false;
    };
    Context& context_;
    Replica& replica_;
    std::map<ReadId, Waiting> waiting_;
    std::vector<Refusal> ready_;
    Index commit_{};
};

}  // namespace raftd::daemon
