// Connections of clients: who gets one, what each has under way, and how answers leave. Their frames go
// through daemon/clients/client_dispatcher.h. Loop thread only.
#pragma once

#include <algorithm>
#include <deque>
#include <map>
#include <memory>
#include <vector>

#include "daemon/clients/authorization.h"
#include "daemon/clients/quota.h"
#include "daemon/context.h"
#include "proto/client.h"

namespace raftd::daemon {

struct ClientConn {
    io::ConnId id;
    std::string peer;
    /// Nothing: anyone who reaches this listener may do everything.
    std::optional<Principal> principal;
    bool is_admin_socket = false;  // by admin.sock
    bool was_denied = false;       // logged once
    bool handshake_done = false;
    Instant last_active_at{};  // the last time
    ClientUsage* usage = nullptr;
    uint32_t open_requests = 0;  // control requests without an answer yet
    bool paused = false;         // reading: see Clients::update_backpressure()
    // Appends
    std::vector<proto::AppendResponseItem> append_responses;  // answers of this turn
    Duration first_commit_latency{};  // how long the first of them took to be committed
    uint64_t in_flight_bytes = 0;     // admitted, not yet answered
    bool pipeline_broken =
        true;  // a refusal ended the run: everything is refused until kAppendResume begins another
    // Tails
    uint32_t tails = 0;
    uint32_t backups = 0;            // under way
    uint32_t deferred_refusals = 0;  // of its appends, until what they rest on is known to hold

    bool can_administer() const { return is_admin_socket || (principal && principal->permissions.admin); }
};

class Clients final : public Component {
public:
    explicit Clients(Context& context) : Component(context), context_(context) {}

    bool owns(io::ConnId conn) const { return conns_.contains(conn); }
    /// Nothing: the client may do it. A denial is logged once per connection.
    std::optional<Error> authorize(ClientConn& conn, Permission needed);
    ClientConn* find(io::ConnId conn);
    void on_opened(const io::Opened& opened);
    void on_closed(io::ConnId conn);
    /// Keeps reading only while what this client has under way is bounded. Call when that has changed.
    void update_backpressure(ClientConn& conn);
    /// A control request has its answer, of so many bytes.
    void on_response_sent(io::ConnId conn, uint64_t bytes);
    uint64_t response_bytes() const { return response_bytes_; }  // of all, ever
    /// Places of a kind that this client has; `taken` holds a `conn` for each.
    template <class Taken>
    uint64_t count_owned_by(const ClientConn& conn, const Taken& items) {
        return static_cast<uint64_t>(std::count_if(items.begin(), items.end(), [&](const auto& item) {
            const ClientConn* other = find(item.second.conn);
            return other != nullptr && other->usage == conn.usage;
        }));
    }
    void send(io::ConnId conn, const Slice& frame);
    void close(io::ConnId conn);  // what is queued still goes out
    void close_all();
    /// The members or the leader changed: every client is told, by another HelloOk.
    void broadcast_cluster_info(NodeId leader);
    size_t count() const { return conns_.size(); }
    size_t tail_count() const;

    Instant deadline() const override;
    /// Clients that are about to be shut out, since they can't tell by themselves.
    void add_alarms(std::vector<std::string>& alarms) const override;
    void tick(Instant now);

private:
    bool make_room_for(const io::Opened& opened);
    bool evict_idle_conn();

    Context& context_;
    std::map<io::ConnId, std::unique_ptr<ClientConn>> conns_;
    /// By the certificate's name, or by connection.
    std::map<std::pair<std::string, io::ConnId>, ClientUsage> usage_;
    /// The certificate that each has shown last, by its name.
    struct SeenCertificate {
        int64_t expiry_s;
        Instant seen_at;
    };
    bool is_remembered(const std::string& name, const SeenCertificate& certificate) const;
    std::map<std::string, SeenCertificate> certificates_;
    uint64_t response_bytes_ = 0;
    std::deque<std::pair<Instant, io::ConnId>> handshake_deadlines_;  // in order of their deadlines
};

}  // namespace raftd::daemon
