// One connection of a Kafka client: framing, authentication, backpressure and the order of responses.
//
// Requests are handled in order. Consecutive Produce requests overlap once their batches have been decoded and queued;
// any other request starts when all earlier ones are finished. The connection charges each request, its decoded form,
// its response and its time to the caller (backend/quotas.h), so a handler accounts only for what it allocates beyond
// those.
//
// Once the client has closed the connection, only Produce requests with acks=0 are executed. Single-threaded.
#pragma once

#include <deque>

#include "gateway/kafka/exchange.h"
#include "io/stream.h"

namespace raftd::gateway::kafka {

/// The number of requests by name.
using RequestCounts = std::map<std::string_view, uint64_t>;

/// Reads the requests of one client, runs their handlers and sends the responses.
///
/// Invariants:
/// - The number of requests in progress is bounded, and only a Produce request overlaps with an earlier request.
/// - A closed stream means that the client is gone.
/// - A new identity comes from a completed SASL exchange, which cannot be repeated.
class Connection {
public:
    /// `opened` is the stream's first event. `http_address` appears in the log if a client uses the wrong port.
    Connection(Services& services, io::Stream& streams, const io::StreamEvent& opened, std::string_view listener,
               const std::string& http_address, RequestCounts& counts);

    /// Handles a later event of the connection's stream.
    void on_event(io::StreamEvent& event);
    /// Stops reading requests, and closes the connection once the requests in progress are finished.
    void drain();
    /// Returns true if the client has acted as the member of a group, and has no request in progress.
    bool is_idle_group_member() const { return has_member_request_ && exchanges_.empty(); }
    /// Closes the connection immediately, and abandons its requests.
    void close();
    /// Closes the connection immediately if it was authenticated with a credential that `tokens` has revoked.
    void close_if_revoked(const TokenVerifier& tokens);

    /// Advances the requests. Returns true if a request was started or finished.
    bool run(Instant now);
    /// Returns true if run() need not be called until deadline(), an event, drain(), or new records that the connection
    /// awaits.
    bool can_park() const;
    /// Returns true if a fetch is waiting for new records in one of `topics`.
    bool awaits_any(std::span<const TopicId> topics) const;
    /// Returns the time at which run() must be called even if no event arrives.
    Instant deadline() const { return deadline_; }
    /// Returns true if the connection has no work left and can be destroyed.
    bool is_finished() const { return is_finished_; }

private:
    struct Api;
    static std::span<const Api> apis();
    static const Api* find_api(int16_t key);

    bool run_exchanges(Instant now, size_t newest_count);
    bool start_next_request(Instant now);
    bool receive_request(Instant now);
    bool check_prefix(Exchange& exchange, int32_t size);
    bool can_serve(int16_t key) const;
    void dispatch(Exchange& exchange);
    void request_data(size_t bytes);
    void authenticate(const std::string& caller, const Permissions& permissions, uint64_t credential_id = 0);
    void authenticate_certificate(const Principal& holder);
    void handle_api_versions(Exchange& exchange);
    void handle_sasl_handshake(Exchange& exchange, const SaslHandshakeRequest& request);
    void handle_sasl_authenticate(Exchange& exchange, const SaslAuthenticateRequest& request);
    void refuse_metadata(Exchange& exchange, const MetadataRequest& request);
    void check_timeouts(Instant now);
    void send_response(Exchange& exchange);
    void account_for_output(Instant now);
    bool needs_peer_check(Instant now) const;
    void check_peer(Instant now);
    void drop_abandoned_requests();
    void drop(std::string_view reason, const std::string& detail);
    bool check_invariants() const;

    Services& services_;
    const Backend& backend_;
    io::Stream& streams_;
    const io::StreamId id_;
    const std::string peer_;
    const std::string refusal_;  // why a gateway without TLS does not serve the client; otherwise empty
    const Origin origin_;
    const std::string& http_address_;
    RequestCounts& counts_;

    std::unique_ptr<Client> client_;
    bool is_authenticated_ = false, has_sasl_handshake_ = false, may_use_sasl_ = true;
    std::optional<VerifiedToken> new_identity_;  // takes effect when no request is in progress

    bool has_member_request_ = false;

    std::string input_;
    std::unique_ptr<Exchange> incoming_;  // the request whose size is known but whose bytes are not complete
    std::deque<std::unique_ptr<Exchange>> exchanges_;
    bool is_reading_ = true;         // a read is outstanding
    bool is_peer_gone_ = false;      // the client has closed the connection, but its data may not all have been read
    bool is_stream_closed_ = false;  // no more data will arrive
    bool has_checked_peer_ = false;  // in the current call to run()
    bool is_deferred_ = false;       // the connection waits for its caller's next turn
    bool is_draining_ = false, is_finished_ = false;
    Instant peer_checked_at_{};
    const Instant opened_at_;
    Instant active_at_;  // when the last request was started or finished
    // A request must advance in steps of kTransferStepBytes. These fields hold the time of the last step, and the size
    // of `input_` at that time.
    Instant input_step_at_{};
    uint64_t input_step_bytes_ = 0;
    Instant deadline_{};
};

}  // namespace raftd::gateway::kafka
