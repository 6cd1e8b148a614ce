// Connections of clients: who gets one, what each has under way, and how answers leave. Their frames go
// through daemon/clients/front_door.h. Loop thread only.
#pragma once

#include <algorithm>
#include <deque>
#include <map>
#include <memory>
#include <vector>

#include "daemon/clients/rights.h"
#include "daemon/clients/shares.h"
#include "daemon/context.h"
#include "proto/client.h"

namespace raftd::daemon {

struct ClientConn {
    io::ConnId id;
    std::string peer;
    /// Nothing: anyone who reaches this listener may do everything.
    std::optional<Certified> certified;
    bool admin = false;       // by admin.sock
    bool was_denied = false;  // logged once
    bool greeted = false;
    Instant heard{};  // the last time
    ClientShare* share = nullptr;
    uint32_t asked = 0;   // control requests without an answer yet
    bool paused = false;  // reading: see Clients::pace()
    // Appends
    std::vector<proto::AppendDoneItem> done;  // answers of this turn
    Duration first_held{};                    // how long the first of them took to be committed
    uint64_t in_flight_bytes = 0;             // admitted, not yet answered
    bool run_ended = true;  // a refusal ended the run: everything is refused until kAppendRun begins another
    // Tails
    uint32_t tails = 0;
    uint32_t saves = 0;             // under way
    uint32_t refusals_waiting = 0;  // of its appends, until what they rest on is known to hold

    bool may_administer() const { return admin || (certified && certified->rights.admin); }
};

class Clients final : public Part {
public:
    explicit Clients(Context& context) : Part(context), context_(context) {}

    bool owns(io::ConnId conn) const { return conns_.contains(conn); }
    /// Nothing: the client may do it. A denial is logged once per connection.
    std::optional<Error> denial(ClientConn& conn, Right needed);
    ClientConn* find(io::ConnId conn);
    void opened(const io::Opened& opened);
    void closed(io::ConnId conn);
    /// Keeps reading only while what this client has under way is bounded. Call when that has changed.
    void pace(ClientConn& conn);
    /// A control request has its answer, of so many bytes.
    void answered(io::ConnId conn, uint64_t bytes);
    uint64_t answered_bytes() const { return answered_bytes_; }  // of all, ever
    /// Places of a kind that this client has; `taken` holds a `conn` for each.
    template <class Taken>
    uint64_t places_of(const ClientConn& conn, const Taken& taken) {
        return static_cast<uint64_t>(std::count_if(taken.begin(), taken.end(), [&](const auto& item) {
            const ClientConn* other = find(item.second.conn);
            return other != nullptr && other->share == conn.share;
        }));
    }
    void send(io::ConnId conn, const Slice& frame);
    void close(io::ConnId conn);  // what is queued still goes out
    void close_all();
    /// The members or the leader changed: every client is told, by another HelloOk.
    void greet_again(NodeId leader);
    size_t count() const { return conns_.size(); }
    size_t tails() const;

    Instant deadline() const override;
    /// Clients that are about to be shut out, since they can't tell by themselves.
    void add_alarms(std::vector<std::string>& alarms) const override;
    void tick(Instant now);

private:
    bool has_place_for(const io::Opened& opened);
    bool make_place();

    Context& context_;
    std::map<io::ConnId, std::unique_ptr<ClientConn>> conns_;
    /// By the certificate's name, or by connection.
    std::map<std::pair<std::string, io::ConnId>, ClientShare> shares_;
    /// The certificate that each has shown last, by its name.
    struct Shown {
        int64_t ends_s;
        Instant at;
    };
    bool is_remembered(const std::string& name, const Shown& shown) const;
    std::map<std::string, Shown> shown_;
    uint64_t answered_bytes_ = 0;
    std::deque<std::pair<Instant, io::ConnId>> ungreeted_;  // in order of their deadlines
};

}  // namespace raftd::daemon
