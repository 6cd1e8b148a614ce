// Client connections: per-connection state, backpressure, and the shares that several components use (base/shares.h).
// Incoming frames are handled by daemon/requests/client_dispatcher.h. Loop thread only.
#pragma once

#include <algorithm>
#include <deque>
#include <map>
#include <memory>
#include <vector>

#include "base/recent_writers.h"
#include "base/shares.h"
#include "daemon/clients/authorization.h"
#include "daemon/context.h"
#include "proto/client.h"

namespace raftd::daemon {

inline constexpr uint64_t kUrgentReserve = 16;  // slots above a limit, for admin.sock and leases

/// The state of one client connection.
struct ClientConn {
    ClientConn(Shares::Claim connection, Shares& append_bytes)
        : client(connection.client()), slot(std::move(connection)), appends(append_bytes, client) {}

    ClientId client;        // whose shares the connection uses
    Shares::Claim slot;     // one of the client's connections
    Shares::Claim appends;  // empty; each pending append derives its claim from this one, which needs no lookup
    io::ConnId id{};
    std::string peer;
    /// The authenticated identity. It is empty if the listener has admitted the client without a certificate.
    std::optional<Principal> principal;
    /// `principal`, or an unnamed identity with the permissions of the client's admission. Never null.
    std::shared_ptr<const Principal> caller;
    /// If the client has a member's certificate from another CA, the Unix time from which it expires soon.
    int64_t member_certificate_warning_s = INT64_MAX;
    bool is_admin_socket = false;  // connected through admin.sock
    bool was_denied = false;       // only the first denial is logged
    bool handshake_done = false;
    bool accepts_progress = false;  // see ProgressReporter
    bool reports_writers = false;   // a gateway that counts these appends by caller, which the member cannot do
    Instant progress_sent_at = kDistantPast;
    Instant last_active_at{};    // when the last frame arrived
    uint32_t open_requests = 0;  // control requests awaiting a response
    bool paused = false;         // reading is paused for backpressure
    // Appends
    std::vector<proto::AppendResponseItem> append_responses;  // queued in this turn
    std::vector<Position> append_positions;  // one per queued response, up to the last nonzero position
    Duration first_commit_latency{};         // commit latency of the first queued response
    uint64_t in_flight_bytes = 0;            // admitted and awaiting a response
    uint32_t waiting_appends = 0;            // received but not admitted yet; see AppendWindow
    uint8_t waiting_lane = 0;                // where they wait
    /// If true, appends are refused until one carries kAppendResume. Keeps pipelined batches from overtaking
    /// a refused batch.
    bool pipeline_broken = true;
    // Tails
    uint32_t tails = 0;
    uint32_t backups = 0;  // in progress

    /// Returns true if the client uses admin.sock or has a certificate with the admin permission.
    bool can_administer() const { return is_admin_socket || (principal && principal->permissions.admin); }
    /// Returns the client whose share pays for a request or tail that names `charged_to`, which may be empty. Only a
    /// gateway can use its callers' shares. Any other sender uses its own share, because a gateway cannot tell that its
    /// certificate from another CA is listed as a client's.
    ClientId payer(std::string_view charged_to) const;
};

/// Returns true if the client has a gateway's certificate, or if its listener does not authenticate.
inline bool may_act_as_gateway(const ClientConn& conn) { return !conn.principal || conn.principal->is_gateway; }

/// Owns all client connections of this member and enforces their limits.
///
/// Invariants, which check_invariants() verifies after each turn:
/// - Each connection holds one slot.
/// - A connection has a deadline until its handshake is done. Only the newest connection is checked, because there may
///   be thousands.
class Clients final : public Component {
public:
    /// Limits the control requests that are in progress. One client may have half of them.
    static constexpr uint64_t kRequestsMax = 16'384;

    explicit Clients(Context& context);
    /// Adopts the limits in the current settings. Call after a reload.
    void update_limits();

    /// Returns true if `conn` is an open client connection.
    bool owns(io::ConnId conn) const { return conns_.contains(conn); }
    /// Returns std::nullopt if `caller`, who uses `conn`, has the permission `needed` on `subject`, and an Errc::denied
    /// error otherwise. Logs the first denial on each connection.
    std::optional<Error> authorize(ClientConn& conn, const Principal& caller, Permission needed, Subject subject = {});
    /// Returns the state of `conn`, or nullptr if it is not an open client connection.
    ClientConn* find(io::ConnId conn);
    /// Registers a new connection, evicting an idle connection if necessary. Rejects the connection as busy
    /// if no slot is available or the member is stopping.
    void on_opened(const io::Opened& opened);
    /// Notifies all components that `conn` was closed and discards its state.
    void on_closed(io::ConnId conn);
    /// Serves the later frames and requests of `conn` before those of other clients, because they renew a lease.
    void make_urgent(ClientConn& conn);
    /// Pauses or resumes reading from `conn` according to its outstanding requests and append bytes. Call
    /// whenever either changes.
    void update_backpressure(ClientConn& conn);
    /// Returns true if `conn` would still be a small writer with `more_bytes` of appends in flight.
    bool is_small_writer(const ClientConn& conn, uint64_t more_bytes) const;
    /// Counts `bytes` of appends as in flight on `conn`, and returns their claim on the append queue.
    Shares::Claim admit_append(ClientConn& conn, uint64_t bytes);
    /// Records that this member has added `bytes` to the log for `client`.
    void count_written(const ClientId& client, uint64_t bytes);
    /// Returns the clients for which count_written() has recorded the most bytes recently.
    std::vector<ClientBytes> largest_writers() const { return writers_.largest(context_.now); }
    /// Records that a control request on `conn` was completed with a response of `bytes` bytes.
    void on_response_sent(io::ConnId conn, uint64_t bytes);
    /// Returns the total size of all control responses since startup.
    uint64_t response_bytes() const { return response_bytes_; }
    void send(io::ConnId conn, const Slice& frame);
    /// Closes `conn`. Frames that are already queued are still sent.
    void close(io::ConnId conn);
    void close_all();
    /// Sends the current membership and `leader`, as another hello_accept frame, to every client that has completed its
    /// handshake.
    void broadcast_cluster_info(NodeId leader);
    /// Calls `visit` with each ClientConn. `visit` must not open or close connections.
    template <class Visit>
    void for_each(Visit visit) {
        for (const auto& [id, conn] : conns_) visit(*conn);
    }
    size_t count() const { return conns_.size(); }
    size_t tail_count() const;
    /// Returns the total size of all clients' appends that are in flight or wait to be admitted.
    uint64_t admitted_bytes() const { return append_bytes_.used(); }

    // The shares that several components use. All other shares belong to the component that they limit.
    const Shares& connections() const { return connections_; }
    Shares& requests() { return requests_; }
    Shares& tails() { return tails_; }
    const Shares& tails() const { return tails_; }

    void begin_turn() override { context_.delays().set_time(context_.now); }
    Instant deadline() const override;
    /// Adds an alarm for each recently seen client whose certificate expires soon, and for the clients that keep
    /// others waiting.
    void add_alarms(std::vector<std::string>& alarms) const override;
    /// Closes the connections whose handshake has timed out.
    void tick(Instant now);

    bool check_invariants() const override;

private:
    std::optional<Shares::Claim> claim_connection(const ClientId& client);
    bool evict_idle_conn();

    Shares connections_, requests_, append_bytes_, tails_;
    std::map<io::ConnId, std::unique_ptr<ClientConn>> conns_;
    /// The certificate that a client presented most recently.
    struct SeenCertificate {
        int64_t warning_s;  // from this Unix time on, the certificate expires soon
        Instant seen_at;
        Shares::Claim connections;  // empty; shows how many the client holds

        bool is_connected() const { return connections.held_by_client() != 0; }
    };
    bool is_remembered(const SeenCertificate& certificate) const;
    std::map<std::string, SeenCertificate> certificates_;
    RecentWriters writers_;
    uint64_t response_bytes_ = 0;
    std::deque<std::pair<Instant, io::ConnId>> handshake_deadlines_;  // earliest first
};

}  // namespace raftd::daemon
