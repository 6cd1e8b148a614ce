// The gate: the log for everybody who speaks HTTP. Requests in, calls of the client library and answers out.
// It has no socket and no clock of its own, so the same code runs against a cluster in memory. It keeps
// nothing that a reader or writer would miss: the position is in the request or in the cluster, so it may be
// killed at any moment. Single-threaded. Read next: routes.h (what there is to ask), append.cpp, read.cpp.
#pragma once

#include <map>

#include "gate/appends.h"
#include "gate/broadcast.h"
#include "gate/entrance.h"
#include "gate/exchange.h"
#include "gate/leader_probe.h"
#include "gate/observer.h"
#include "gate/requests.h"

namespace raftd::gate {

struct GateOptions {
    client::SessionOptions session;
    std::optional<conf::ClusterSpec> spec = {};  // names the members when none of them answers
    std::optional<Certified> certified = {};     // with TLS: the gate's own certificate
    conf::GatewaySettings settings = {};
    LogSink* log = nullptr;  // for rejections
    MonitorOptions monitor = {};
};

class Gate : public io::Handler {
public:
    Gate(io::Network& network, io::Clock& clock, io::Http& http, const GateOptions& options);

    void handle(io::Event& event) override;
    /// Also to be called when `http` has something and no event came.
    void end_turn(Instant now) override;

    /// With TLS from now on, if it wasn't before; take_tokens() follows then.
    void take_certificate(const Certified& own) {
        if (!guard_) guard_.emplace();
        guard_->own = own;
    }
    /// Sets the secret that signs producer keys and receipts. All gateways of a cluster need the same secret.
    void set_signing_secret(std::string secret) { appends_.set_signing_secret(std::move(secret)); }
    /// As the file has them now; what a visitor began by one that isn't there any more ends. An error: nobody
    /// new gets in by a token.
    void take_tokens(Result<conf::Tokens> tokens);

    /// Another cluster answers at all endpoints, as after a restore: only a new process can serve that.
    bool replaced() const {
        const auto why = session_.links().hopeless();
        return why && why->code == Errc::conflict;
    }
    /// Last of all: lets the cluster forget what this process alone needed.
    void say_farewell() { appends_.say_farewell(); }
    /// Aborts the streams. What was appended is still answered, as far as that is quick.
    void stop();
    /// Nothing is under way any more.
    bool idle() const { return exchanges_.empty() && resting_.empty() && appends_.idle(); }
    /// A second request to stop has come, or the first one is over.
    bool stopping() const { return stops_ > 0; }
    bool stopped(Instant now) const { return stops_ > 1 || (stops_ > 0 && (idle() || now >= stop_by_)); }

private:
    void take_events();
    void ask(io::HttpId id, const io::HttpRequest& request);
    std::optional<Problem> check(const io::HttpRequest& request, Call& call, conf::Token& token) const;
    ExchangePtr begin(io::HttpId id, const Call& call, const io::HttpRequest& request,
                      const std::string& caller);
    bool run_exchanges(Instant now);

    io::Clock& clock_;
    const conf::GatewaySettings settings_;
    Quotas quotas_;
    Rejections rejections_;
    Requests http_;
    std::optional<Guard> guard_;  // with TLS
    client::Session session_;
    Appends appends_;
    Observer observer_;
    Broadcast broadcast_;
    LeaderProbe probe_;
    Context context_;
    std::map<io::HttpId, ExchangePtr> exchanges_;
    std::map<io::HttpId, ExchangePtr> resting_;  // thousands, perhaps: most turns are none of theirs
    Instant woken_at_{};
    uint32_t stops_ = 0;
    Instant stop_by_{};
};

}  // namespace raftd::gate
