// One request and its answer, as a part of the gate works on it over many turns; and what all of them share.
#pragma once

#include <memory>

#include "client/session.h"
#include "conf/tokens.h"
#include "gate/routes.h"
#include "io/http.h"
#include "view/json.h"

namespace raftd::gate {

class Appends;
class Broadcast;
class LeaderProbe;
class Observer;
class Quotas;
class Rejections;

struct Context {
    io::Http& http;
    io::Clock& clock;
    client::Session& session;  // for all but appends
    Appends& appends;
    Observer& observer;
    Broadcast& broadcast;
    LeaderProbe& probe;
    Quotas& quotas;
    const Rejections& rejections;
    Duration timeout;                                // for an answer that depends on the cluster
    std::map<const Route*, uint64_t> requests = {};  // since the start
    size_t open = 0;                                 // requests that aren't answered yet
};

class Exchange {
public:
    Exchange(Context& context, io::HttpId id) : context_(context), id_(id) {}
    virtual ~Exchange() = default;
    Exchange(const Exchange&) = delete;
    Exchange& operator=(const Exchange&) = delete;

    /// Once a turn, or more often; true: it is over, and may go.
    virtual bool run(Instant now) = 0;
    /// A piece of the body that it has asked for.
    virtual void take(io::HttpBody& /*piece*/) {}
    /// Returns the memory that the exchange holds for the request body, which counts against the caller's
    /// quota.
    virtual uint64_t buffered_bytes() const { return 0; }
    /// Called when the client has disconnected. Returns true if the exchange has to keep running, because the
    /// cluster is still working on a request that counts against the caller's quota.
    virtual bool detach() { return false; }
    /// It ends only when somebody ends it.
    virtual bool endless() const { return false; }
    /// It has nothing to do before the broadcast has news, but to look after its heartbeat.
    virtual bool rests() const { return false; }
    /// When it wants the next turn, whatever happens.
    virtual Instant deadline() const { return kNever; }

    conf::Token token = {};  // by which its visitor came in, if any

protected:
    /// Always true: as run() returns it.
    bool refuse(const Problem& problem);
    /// One JSON document.
    bool answer(const view::Json& document);
    /// Adds the Raftd-Cluster header, which tells the client to which cluster the LSNs in a response belong.
    io::HttpAnswer with_cluster(io::HttpAnswer head) const;

    Context& context_;
    const io::HttpId id_;
};
using ExchangePtr = std::unique_ptr<Exchange>;

/// The document of an error, as all routes give it.
std::string document_of(const Problem& problem);
void answer_problem(io::Http& http, io::HttpId id, const Problem& problem);
/// What an error of the client library is in HTTP, if nothing finer is known.
Problem problem_of(const Error& error);
/// Returns the 429 for an exhausted quota. `settings` names the settings that raise the quota.
Problem busy_problem(std::string what, const std::string& settings);
/// Returns the response for a cursor that the leader refused to set because `lsn` is outside the log: 410 if
/// `lsn` was trimmed, and 416 if it is beyond the end. A 0.1.0 leader sends no reason in `why`. In that case
/// `first_lsn`, the start of the log, decides; if it is unknown too, the status is 503.
Problem cursor_range_problem(Error why, uint64_t lsn, std::optional<uint64_t> first_lsn);
/// Returns a problem if a request that changes something has a header or a body that the gateway would
/// otherwise ignore, although the caller relies on it.
std::optional<Problem> check_headers(const io::HttpRequest& request, const Call& call);

ExchangePtr make_append(Context& context, io::HttpId id, const Call& call, const io::HttpRequest& request,
                        const std::string& caller);
ExchangePtr make_read(Context& context, io::HttpId id, const Call& call, const io::HttpRequest& request,
                      const std::string& caller);
/// Questions to the leader: cursors and producers.
ExchangePtr make_question(Context& context, io::HttpId id, const Call& call, const std::string& caller);
/// What the observer sees.
ExchangePtr make_look(Context& context, io::HttpId id, const Call& call);

}  // namespace raftd::gate
