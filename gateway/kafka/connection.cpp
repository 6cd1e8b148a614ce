#include "gateway/kafka/connection.h"

#include "base/check.h"
#include "base/format.h"
#include "gateway/kafka/brokers.h"
#include "io/http.h"

namespace raftd::gateway::kafka {
namespace {

constexpr int16_t kProduceKey = 0, kFetchKey = 1, kListOffsetsKey = 2, kMetadataKey = 3, kOffsetCommitKey = 8;
constexpr int16_t kHeartbeatKey = 12, kJoinGroupKey = 11, kLeaveGroupKey = 13, kSyncGroupKey = 14;
constexpr int16_t kSaslHandshakeKey = 17, kDeleteRecordsKey = 21, kSaslAuthenticateKey = 36;
constexpr int32_t kKafkaRequestBytesMax = 16 << 20, kUnauthenticatedRequestBytesMax = 64 << 10;
constexpr size_t kPrefixBytes = 14;  // the size, and a header with an empty client ID
constexpr size_t kLargeReadBytes = 64u << 10, kPipelinedRequestsMax = 64;
/// The estimated memory for an array element and its part of the response. A partition in a Produce request also has
/// the state of its batch and possibly an error message, and a new topic has its settings.
template <class Request>
constexpr uint64_t kDecodedElementBytes =
    std::is_same_v<Request, ProduceRequest> || std::is_same_v<Request, CreateTopicsRequest> ? 512 : 256;
constexpr uint64_t kExchangeBytes = 4u << 10;  // the fixed memory of a request and its handler
constexpr uint64_t kStringCopies = 4;          // of a name, in the decoded request, a lookup and the response
constexpr Duration kAuthenticationTimeout = seconds(10), kKafkaIdleTimeout = seconds(600);
/// An idle connection keeps its tail for kReadAheadTime, and its subscriptions for kSubscriptionTime.
constexpr Duration kReadAheadTime = seconds(1), kSubscriptionTime = seconds(30);
constexpr Duration kTimeoutCheckInterval = seconds(1);
/// How often a connection checks for its client while batches wait for their outcomes. That makes the check free for a
/// busy producer, and still drops the batches that were queued when the gateway was paused.
constexpr Duration kPeerCheckInterval = milliseconds(50);

/// Returns true for the requests that a client may send before it has authenticated.
bool is_handshake_request(int16_t key) {
    return key == kApiVersionsKey || key == kSaslHandshakeKey || key == kSaslAuthenticateKey;
}

/// Returns true if a request starts even while its caller is above its share of the memory for responses. Such a
/// response is small, is proportional to the request, or has its memory reserved by the handler.
bool has_bounded_response(int16_t key) {
    return key == kProduceKey || key == kFetchKey || key == kOffsetCommitKey || key == kHeartbeatKey ||
           is_handshake_request(key);
}

/// Returns true for the requests that the member of a group sends to its coordinator.
bool is_member_request(int16_t key) {
    return key == kOffsetCommitKey || key == kJoinGroupKey || key == kHeartbeatKey || key == kLeaveGroupKey ||
           key == kSyncGroupKey;
}

/// Returns true if `exchange` is a Produce request with acks=0, or authenticates the client for such requests.
bool outlives_client(const Exchange& exchange) {
    const int16_t key = exchange.header.api_key;
    if (key != kProduceKey) return key == kSaslHandshakeKey || key == kSaslAuthenticateKey;

    std::optional<std::string> transactional_id;
    int16_t acks = 0;
    Codec codec = Codec::decoder(exchange.body(), exchange.header.body_version());
    codec.since(3, transactional_id);
    codec(acks);
    return acks == 0;
}

/// Decodes the request once there is memory for the decoded form, and passes it to `handler`.
template <class Request>
void decode_request(Exchange& exchange, std::function<void(Exchange&, Request)> handler) {
    exchange.await([&exchange, handler, bytes = uint64_t{0}](Instant) mutable {
        // A request is decoded to find out how much memory it needs. If it has to wait for that memory, it is discarded
        // and decoded again later.
        if (bytes != 0 && !exchange.charge_decoded(bytes)) return false;

        Request request;
        Codec codec = Codec::decoder(exchange.body(), exchange.header.body_version());
        codec(request);
        if (!codec.is_valid()) {
            exchange.disconnect(
                "kafka_malformed",
                fmt::format("the request is truncated, or exceeds {} array elements or {} bytes of names",
                            Codec::kElementsMax, Codec::kStringBytesMax));
            return true;
        }

        const uint64_t needed = codec.element_count() * kDecodedElementBytes<Request> +
                                codec.string_bytes() * kStringCopies + codec.copied_bytes();
        // The fixed cost of a connection covers one small request.
        const bool is_covered = exchange.is_oldest() && needed <= io::kSmallWriteBytes;
        if (bytes == 0 && !is_covered) {
            bytes = kExchangeBytes + needed + std::min(exchange.request_bytes(), io::kSmallReadBytes);
            if (!exchange.charge_decoded(bytes)) return false;
        }

        handler(exchange, std::move(request));
        return true;
    });
}

template <class Request>
std::function<void(Connection&, Exchange&)> with_request(void (*handler)(Exchange&, Request)) {
    return [handler](Connection&, Exchange& exchange) { decode_request<Request>(exchange, handler); };
}

template <class Request>
std::function<void(Connection&, Exchange&)> with_request(void (Connection::*handler)(Exchange&, const Request&)) {
    return [handler](Connection& connection, Exchange& exchange) {
        decode_request<Request>(exchange, std::bind_front(handler, &connection));
    };
}

}  // namespace

struct Connection::Api {
    ApiVersionsResponse::Api versions;
    std::function<void(Connection&, Exchange&)> start;
    /// The handler checks and filters each topic and group by name. Otherwise, limited clients cannot send the request.
    bool checks_grants = false;
};

/// Returns the supported requests. Each row starts with Kafka's API key and the lowest and highest supported version.
std::span<const Connection::Api> Connection::apis() {
    constexpr bool kChecksGrants = true;
    static const Api kApis[] = {
        // Produce 0 to 2 and SaslHandshake 0 are rejected, but librdkafka disables features unless they are listed.
        {{kProduceKey, 0, 9}, with_request(handle_produce), kChecksGrants},
        {{kFetchKey, 4, 12}, with_request(handle_fetch), kChecksGrants},
        {{kListOffsetsKey, 1, 6}, with_request(handle_list_offsets), kChecksGrants},
        {{kMetadataKey, 0, 9}, with_request(handle_metadata), kChecksGrants},
        {{kOffsetCommitKey, 2, 8}, with_request(handle_offset_commit), kChecksGrants},
        {{9, 1, 6}, with_request(handle_offset_fetch), kChecksGrants},
        {{10, 0, 3}, with_request(handle_find_coordinator), kChecksGrants},
        {{kJoinGroupKey, 0, 9}, with_request(handle_join_group), kChecksGrants},
        {{kHeartbeatKey, 0, 4}, with_request(handle_heartbeat), kChecksGrants},
        {{kLeaveGroupKey, 0, 4}, with_request(handle_leave_group), kChecksGrants},
        {{kSyncGroupKey, 0, 5}, with_request(handle_sync_group), kChecksGrants},
        {{15, 0, 5}, with_request(handle_describe_groups), kChecksGrants},
        {{16, 0, 4}, with_request(handle_list_groups), kChecksGrants},
        {{kSaslHandshakeKey, 0, 1}, with_request(&Connection::handle_sasl_handshake), kChecksGrants},
        {{kApiVersionsKey, 0, 3}, &Connection::handle_api_versions, kChecksGrants},
        {{19, 2, 5}, with_request(handle_create_topics), kChecksGrants},
        {{20, 1, 4}, with_request(handle_delete_topics), kChecksGrants},
        {{kDeleteRecordsKey, 0, 2}, with_request(handle_delete_records), kChecksGrants},
        {{22, 0, 2}, with_request(handle_init_producer_id), kChecksGrants},
        {{29, 0, 2}, with_request(handle_describe_acls), kChecksGrants},
        {{32, 1, 4}, with_request(handle_describe_configs), kChecksGrants},
        {{33, 0, 2}, with_request(handle_alter_configs), kChecksGrants},
        {{35, 0, 2}, with_request(handle_describe_log_dirs), kChecksGrants},
        {{kSaslAuthenticateKey, 0, 2}, with_request(&Connection::handle_sasl_authenticate), kChecksGrants},
        {{37, 0, 2}, with_request(handle_create_partitions), kChecksGrants},
        {{42, 0, 2}, with_request(handle_delete_groups), kChecksGrants},
        {{44, 0, 1}, with_request(handle_incremental_alter_configs), kChecksGrants},
        {{47, 0, 0}, with_request(handle_offset_delete), kChecksGrants},
        {{60, 0, 1}, with_request(handle_describe_cluster), kChecksGrants},
        // Unless this request is listed, librdkafka with group.protocol=consumer waits forever and reports nothing.
        {{68, 0, 1}, [](Connection&, Exchange& exchange) { refuse_consumer_group_heartbeat(exchange); }, kChecksGrants},
    };
    return kApis;
}

const Connection::Api* Connection::find_api(int16_t key) {
    const auto found = std::ranges::find(apis(), key, [](const Api& api) { return api.versions.key; });
    return found == apis().end() ? nullptr : &*found;
}

Connection::Connection(Services& services, io::Stream& streams, const io::StreamEvent& opened,
                       std::string_view listener, const std::string& http_address, RequestCounts& counts)
    : services_(services),
      backend_(services.backend),
      streams_(streams),
      id_(opened.id),
      peer_(opened.peer),
      refusal_(backend_.auth || opened.admission.is_granted ? "" : "the gateway " + opened.admission.refusal),
      origin_{listener, backend_.registration.table().epoch()},
      http_address_(http_address),
      counts_(counts),
      client_(std::make_unique<Client>(backend_, "")),
      opened_at_(backend_.clock.now()),
      active_at_(opened_at_) {
    if (!backend_.auth && opened.admission.is_granted)
        authenticate(peer_, opened.admission.permissions());
    else if (backend_.auth && opened.principal)
        authenticate_certificate(*opened.principal);
}

void Connection::authenticate_certificate(const Principal& holder) {
    const bool allows_stale = services_.coordinator.is_handing_over();  // the client can then only get errors
    const Result<void> verified = backend_.auth->tokens.verify_key(holder.key_id, allows_stale);
    if (verified) return authenticate(holder.name, holder.permissions, holder.key_id);
    drop(verified.error().code == Errc::denied ? "kafka_authentication" : "kafka_unavailable",
         verified.error().message);
}

/// Replaces `client_` with a Client for `caller`. Requires that no request is in progress, because each Exchange refers
/// to `client_`.
void Connection::authenticate(const std::string& caller, const Permissions& permissions, uint64_t credential_id) {
    client_ = nullptr;
    client_ = std::make_unique<Client>(backend_, caller);
    client_->permissions = permissions;
    client_->credential_id = credential_id;

    if (!client_->usage.try_add(Resource::connections, 1))
        return drop("kafka_connection_limit", "too many connections; see caller_connections_max and connections_max");
    is_authenticated_ = true;
    streams_.mark_authenticated(id_, caller);
}

void Connection::on_event(io::StreamEvent& event) {
    if (event.kind == io::StreamEvent::Kind::closed) is_peer_gone_ = is_stream_closed_ = true;
    if (event.kind != io::StreamEvent::Kind::data) return;
    is_reading_ = false;
    input_ += event.bytes;
}

void Connection::drain() { is_draining_ = true; }

void Connection::close_if_revoked(const TokenVerifier& tokens) {
    if (tokens.is_revoked(new_identity_ ? new_identity_->id : client_->credential_id))
        drop("kafka_authentication", "the token or certificate was revoked");
}

void Connection::drop(std::string_view reason, const std::string& detail) {
    if (!is_finished_)
        backend_.rejections.add(backend_.clock.now(),
                                {reason, peer_, backend_.auth ? client_->usage.caller() : "", "", detail});
    close();
}

void Connection::close() {
    is_finished_ = true;
    streams_.close(id_);
}

bool Connection::can_park() const {
    return !incoming_ && !is_deferred_ && !client_->has_download &&
           (exchanges_.empty() || exchanges_.front()->is_waiting_for_records());
}

bool Connection::awaits_any(std::span<const TopicId> topics) const {
    if (exchanges_.empty() || !exchanges_.front()->is_waiting_for_records()) return false;
    const std::span<const TopicId> awaited = exchanges_.front()->awaited_topics();
    return std::ranges::any_of(topics, [&](TopicId topic) { return std::ranges::binary_search(awaited, topic); });
}

bool Connection::run(Instant now) {
    if (is_finished_) return false;

    // The session sends and resends queries after this call, so even a deferred connection must drop them first.
    has_checked_peer_ = false;
    if (needs_peer_check(now)) check_peer(now);
    drop_abandoned_requests();

    is_deferred_ = !client_->usage.acquire_turn();
    if (is_deferred_) return false;

    const Quotas::Timer timer(client_->usage, backend_.clock);
    const bool is_idle = is_authenticated_ && exchanges_.empty() && !incoming_ && client_->readers.empty();
    deadline_ = now + (is_idle ? kSubscriptionTime : kTimeoutCheckInterval);

    bool has_progress = run_exchanges(now, exchanges_.size());
    for (size_t count = 0; !is_finished_ && start_next_request(now); ++count) {
        run_exchanges(now, 1);
        active_at_ = now;
        has_progress = true;
        if (count < kPipelinedRequestsMax && client_->usage.has_time(backend_.clock.now()) &&
            !client_->usage.is_contended(Resource::turns))
            continue;
        deadline_ = now;  // lets other connections run
        break;
    }

    // Prepares the next response while the client works on the previous one. Sending that one comes first.
    const bool is_between_requests = !is_finished_ && exchanges_.empty();
    if (is_between_requests && client_->backlog && streams_.queued_bytes(id_) == 0)
        client_->backlog->fill(kFetchBytesMax);

    for (const std::unique_ptr<Exchange>& exchange : exchanges_)
        if (!exchange->is_finished()) deadline_ = std::min(deadline_, exchange->deadline());

    // A producer with acks=0 may disconnect right after its last request, which must still be read and appended.
    const bool is_done = exchanges_.empty() ? is_draining_ || (is_stream_closed_ && is_reading_)
                                            : is_draining_ && exchanges_.front()->is_long_poll();
    if (is_done && client_->output.is_empty()) close();
    if (!is_finished_) check_timeouts(now);
    DCHECK(check_invariants());
    return has_progress;
}

bool Connection::check_invariants() const {
    CHECK_LE(exchanges_.size(), kPipelinedRequestsMax);
    CHECK_IMPLIES(exchanges_.size() > 1, exchanges_.back()->header.api_key == kProduceKey);
    CHECK_IMPLIES(is_stream_closed_, is_peer_gone_);
    CHECK_IMPLIES(new_identity_.has_value(), has_sasl_handshake_ && !may_use_sasl_);
    return true;
}

/// Returns true if the requests in progress must not continue without a check for the client.
bool Connection::needs_peer_check(Instant now) const {
    if (exchanges_.empty()) return false;
    const Exchange& newest = *exchanges_.back();
    const bool is_due = now >= peer_checked_at_ + kPeerCheckInterval;
    // Fetches and long polls change nothing, so the check only frees their memory, as a pending read would.
    if (newest.is_long_poll() || newest.header.api_key == kFetchKey) return is_due && !is_reading_;
    return is_due || !newest.is_pipelined();
}

/// Detects a close even if it follows requests that have not been read, as it does after the gateway was paused.
void Connection::check_peer(Instant now) {
    if (is_peer_gone_ || has_checked_peer_) return;
    has_checked_peer_ = true;
    peer_checked_at_ = now;
    is_peer_gone_ = streams_.has_peer_closed(id_);
}

/// Drops the requests of a client that has gone. It may have repeated them elsewhere and then made newer changes.
/// Batches that precede a request with acks=0 stay, because dropping them would fail that request too.
void Connection::drop_abandoned_requests() {
    while (is_peer_gone_ && !exchanges_.empty() && !exchanges_.back()->outlives_client()) exchanges_.pop_back();
}

/// Runs the oldest request and the `newest_count` newest ones in order, and sends the responses that are due. Returns
/// true if a request was finished.
bool Connection::run_exchanges(Instant now, size_t newest_count) {
    bool has_finished = false;
    while (!exchanges_.empty() && !is_finished_) {
        Exchange& oldest = *exchanges_.front();
        oldest.mark_oldest();
        oldest.run(now);
        if (!oldest.is_finished()) break;

        send_response(oldest);
        if (oldest.closes_connection()) {
            is_draining_ = true;
            exchanges_.clear();
        } else {
            exchanges_.pop_front();
        }
        has_finished = true;
    }

    const size_t size = exchanges_.size();
    for (size_t index = size > newest_count ? size - newest_count : 1; index < size && !is_finished_; ++index)
        exchanges_[index]->run(now);

    // Each request refers to `client_`, so a new identity can replace it only when no request is in progress.
    if (new_identity_ && exchanges_.empty() && !is_finished_) {
        const VerifiedToken identity = *std::exchange(new_identity_, std::nullopt);
        authenticate(identity.holder->name, identity.holder->permissions, identity.id);
    }

    if (has_finished) active_at_ = now;  // The duration of a slow fetch is not idle time.
    account_for_output(now);
    return has_finished;
}

void Connection::send_response(Exchange& exchange) {
    // A write would provoke a reset, which can destroy requests with acks=0 that have not been read yet.
    if (is_peer_gone_) return;
    std::string response = exchange.take_response();
    if (response.empty()) return;

    const uint64_t bytes = response.capacity();
    streams_.write(id_, std::move(response));
    if (!client_->output.add(bytes, streams_.queued_bytes(id_)) && !client_->has_download)
        drop("not_reading", "the caller's unread responses exceed its share of the memory");
}

/// Counts unread responses against the download quota, and releases the memory for reading ahead when it is not needed.
void Connection::account_for_output(Instant now) {
    const uint64_t queued = streams_.queued_bytes(id_);

    const bool is_contended = client_->usage.is_contended(Resource::download_bytes);
    const int16_t key = exchanges_.empty() ? int16_t{-1} : exchanges_.front()->header.api_key;
    const bool may_read_records = key == kFetchKey || key == kListOffsetsKey || key == kDeleteRecordsKey;
    const bool is_reading_ahead = client_->backlog && !is_contended && now < active_at_ + kReadAheadTime;
    if (!may_read_records && !is_reading_ahead) client_->release_download();

    if (!client_->output.update(queued, now, backend_.settings.body_timeout))
        return drop("not_reading", "the client reads its responses too slowly");
    if (queued > io::kSmallWriteBytes || client_->has_download)
        deadline_ = std::min(deadline_, now + kTimeoutCheckInterval);
}

/// Starts the next request if it has arrived and may run. Returns true if a request was started.
bool Connection::start_next_request(Instant now) {
    // No request starts while the client has much of the earlier responses left to read (backpressure).
    if (is_draining_ || streams_.queued_bytes(id_) > io::kSmallWriteBytes) return false;
    if (!exchanges_.empty() && (!exchanges_.back()->is_pipelined() || exchanges_.size() >= kPipelinedRequestsMax)) {
        if (input_.empty()) request_data(io::kSmallReadBytes);  // detects a disconnect
        return false;
    }

    if (!receive_request(now)) return false;
    const int16_t key = incoming_->header.api_key;
    if (key != kProduceKey && !exchanges_.empty()) return false;
    if (!has_bounded_response(key) && !is_peer_gone_ && !incoming_->has_memory_for_response()) return false;
    if (key != kFetchKey) check_peer(now);

    exchanges_.push_back(std::move(incoming_));
    dispatch(*exchanges_.back());
    drop_abandoned_requests();
    return true;
}

void Connection::request_data(size_t bytes) {
    if (is_reading_) return;
    is_reading_ = true;
    streams_.read(id_, bytes);
}

/// Returns true once `incoming_` has all of its bytes.
bool Connection::receive_request(Instant now) {
    if (incoming_ && incoming_->state() == Exchange::State::received) return true;
    if (input_.size() < kPrefixBytes) {
        request_data(io::kSmallReadBytes);
        return false;
    }

    int32_t size = 0;
    Codec::decoder(input_)(size);
    if (!incoming_) {
        incoming_ = std::make_unique<Exchange>(services_, *client_, peer_, origin_);
        if (!check_prefix(*incoming_, size)) {
            incoming_.reset();
            drain();
            return false;
        }
        input_step_bytes_ = 0;
        input_step_at_ = now;
    }

    // A large request is charged in full before the rest of it is read. The wait for that memory does not count against
    // the client's timeout.
    const size_t total = static_cast<size_t>(size) + 4;
    if (total > io::kSmallReadBytes) {
        if (!incoming_->charge_request(total)) {
            input_step_at_ = now;
            return false;
        }
        if (input_.capacity() < total) input_.reserve(total + io::kSmallWriteBytes);
    }

    if (input_.size() >= input_step_bytes_ + kTransferStepBytes) {
        input_step_at_ = now;
        input_step_bytes_ = input_.size();
    }
    if (input_.size() < total) {
        request_data(std::clamp(total - input_.size(), io::kSmallReadBytes, kLargeReadBytes));
        deadline_ = std::min(deadline_, now + kTimeoutCheckInterval);
        return false;
    }

    // A large request takes over the buffer, so that its bytes are not copied.
    if (total > io::kSmallReadBytes) {
        std::string request = std::exchange(input_, input_.substr(total));
        request.resize(total);
        incoming_->set_request(std::move(request));
    } else {
        incoming_->set_request(input_.substr(0, total));
        input_.erase(0, total);
    }
    return true;
}

/// Checks the start of a request before any memory is allocated for the rest. Logs the reason if it returns false.
bool Connection::check_prefix(Exchange& exchange, int32_t size) {
    Codec::decoder(std::string_view(input_).substr(4))(exchange.header);
    const int16_t key = exchange.header.api_key, version = exchange.header.version;
    const Api* api = find_api(key);

    const bool is_http = std::all_of(input_.begin(), input_.begin() + 3, [](char c) { return c >= 'A' && c <= 'Z'; });
    const int32_t size_max = is_authenticated_ ? kKafkaRequestBytesMax : kUnauthenticatedRequestBytesMax;
    // Only the listed versions are supported, except that a newer ApiVersions request gets the list as its response.
    const bool is_supported = api != nullptr && version >= api->versions.version_min &&
                              (version <= api->versions.version_max || key == kApiVersionsKey);

    if (is_http) {
        exchange.disconnect("kafka_wrong_protocol",
                            "this port speaks the Kafka protocol; send HTTP requests to " + http_address_);
    } else if (input_.starts_with("\x16\x03")) {  // the start of a TLS handshake record
        exchange.disconnect("kafka_wrong_protocol", "the client uses TLS, but this gateway does not");
    } else if (exchange.api_name = request_name(key); size < int32_t{kPrefixBytes} - 4 || size > size_max) {
        exchange.disconnect("kafka_too_large",
                            fmt::format("the request has a size of {} bytes, but the limit is {} and the minimum is {}",
                                        size, size_max, kPrefixBytes - 4));
    } else if (!is_supported) {
        exchange.disconnect("kafka_unsupported",
                            fmt::format("version {} of API key {} is not supported", version, key));
    } else if (!refusal_.empty()) {
        if (!is_handshake_request(key) && key != kMetadataKey) exchange.disconnect("kafka_authentication", refusal_);
    } else if (!is_authenticated_ && !is_handshake_request(key)) {
        exchange.disconnect(
            "kafka_authentication",
            "authentication required: use a client certificate, or SASL/PLAIN with a token as the password");
    }
    return !exchange.closes_connection();
}

/// Returns true if the gateway has a lease, or if the request needs none.
bool Connection::can_serve(int16_t key) const {
    if (backend_.registration.state() == Registration::State::live) return true;
    if (key == kApiVersionsKey) return true;  // clients conclude from no response that the broker is very old
    // During a handover, a member may authenticate in order to receive NOT_COORDINATOR.
    return services_.coordinator.is_handing_over() &&
           (is_member_request(key) || key == kSaslHandshakeKey || key == kSaslAuthenticateKey);
}

void Connection::dispatch(Exchange& exchange) {
    if (!exchange.start()) return exchange.disconnect("kafka_malformed", "the request header is truncated");
    if (outlives_client(exchange)) exchange.mark_outliving_client();

    const int16_t key = exchange.header.api_key;
    may_use_sasl_ &= is_handshake_request(key);
    ++counts_[exchange.api_name];
    has_member_request_ |= is_member_request(key);

    if (!can_serve(key))
        return exchange.disconnect("kafka_unavailable", "the gateway has no lease from the cluster's leader");
    if (!is_authenticated_ && key == kMetadataKey) return with_request(&Connection::refuse_metadata)(*this, exchange);
    if (client_->permissions.is_limited() && !find_api(key)->checks_grants)
        return exchange.disconnect("kafka_unsupported",
                                   "clients that are limited to patterns cannot send this request");
    find_api(key)->start(*this, exchange);
}

// A client first sends its newest version. If that version is too new, the response uses version 0, from which the
// client can still read the list of supported versions (KIP-511). The request is not decoded, because its layout may be
// unknown.
void Connection::handle_api_versions(Exchange& exchange) {
    ApiVersionsResponse response;
    for (const Api& api : apis()) response.apis.push_back(api.versions);

    if (exchange.header.version > find_api(kApiVersionsKey)->versions.version_max) {
        exchange.header.version = 0;
        response.error = ErrorCode::unsupported_version;
    }
    exchange.respond(std::move(response));
}

void Connection::handle_sasl_handshake(Exchange& exchange, const SaslHandshakeRequest& request) {
    ErrorCode error = ErrorCode::none;
    if (exchange.header.version == 0)
        error = ErrorCode::unsupported_version;
    else if (!may_use_sasl_ || has_sasl_handshake_)
        error = ErrorCode::illegal_sasl_state;
    else if (request.mechanism != "PLAIN")
        error = ErrorCode::unsupported_sasl_mechanism;

    exchange.respond(SaslHandshakeResponse{error, {"PLAIN"}});
    has_sasl_handshake_ = true;
    if (error != ErrorCode::none)
        exchange.close_afterward("kafka_authentication",
                                 "expected one SaslHandshake of version 1 with the mechanism PLAIN");
}

// The message is an authorization ID, a user name and a password, separated by null bytes (RFC 4616). Only the password
// matters. A gateway without TLS ignores the password, because it has already decided by the client's user.
void Connection::handle_sasl_authenticate(Exchange& exchange, const SaslAuthenticateRequest& request) {
    const std::string_view fields = request.message.data, password = fields.substr(fields.rfind('\0') + 1);
    const bool allows_stale = services_.coordinator.is_handing_over();  // the client can then only get errors
    const Result<VerifiedToken> token =
        backend_.auth ? backend_.auth->tokens.verify(password, backend_.clock.now(), allows_stale) : VerifiedToken();

    const bool follows_handshake = has_sasl_handshake_ && may_use_sasl_;
    if (follows_handshake) may_use_sasl_ = false;
    Failure failure;
    if (!follows_handshake)
        failure = {ErrorCode::illegal_sasl_state, "SaslAuthenticate must directly follow SaslHandshake"};
    else if (!refusal_.empty())
        failure = {ErrorCode::sasl_authentication_failed, refusal_};
    else if (!token && token.error().code != Errc::denied)  // clients would not retry after an authentication error
        return exchange.disconnect("kafka_unavailable", token.error().message);
    else if (!token)
        failure = {ErrorCode::sasl_authentication_failed,
                   "the token is unknown or was revoked; pass a token from `raftctl token create` as the password"};

    exchange.respond(SaslAuthenticateResponse{failure.code, failure.message});
    if (failure.message) return exchange.close_afterward("kafka_authentication", *failure.message);
    if (backend_.auth) new_identity_ = *token;
}

// Clients retry after a disconnect until they time out, but report this error at once. The protocol has no room for a
// message here. The Java client ignores a response without brokers.
void Connection::refuse_metadata(Exchange& exchange, const MetadataRequest& request) {
    MetadataResponse response{Brokers(backend_.registration, origin_.listener).all()};
    for (const std::string& name : request.topics.value_or(std::vector<std::string>()))
        response.topics.push_back({ErrorCode::topic_authorization_failed, name});
    exchange.respond(std::move(response));

    // The connection stays open, because a client's first request often names no topic.
    backend_.rejections.add(backend_.clock.now(), {"kafka_authentication", peer_, "", "", refusal_});
}

void Connection::check_timeouts(Instant now) {
    const Duration timeout = backend_.settings.body_timeout;
    if (!is_authenticated_ && now >= opened_at_ + kAuthenticationTimeout)
        return drop("kafka_authentication", refusal_.empty() ? "the client did not authenticate in time" : refusal_);

    if (incoming_ && incoming_->state() == Exchange::State::receiving && is_reading_) {
        const Duration step_time = incoming_->holds_scarce_memory() ? std::min(kContendedStepTime, timeout) : timeout;
        if (now >= input_step_at_ + step_time) return drop("kafka_timeout", "the request was sent too slowly");
    }

    if (!exchanges_.empty() || incoming_) return;
    if (now >= active_at_ + kSubscriptionTime) {
        client_->readers.clear();
        client_->charge_state();
    }
    if (now >= active_at_ + kKafkaIdleTimeout) close();
}

}  // namespace raftd::gateway::kafka
