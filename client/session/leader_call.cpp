#include "client/session/leader_call.h"

#include <algorithm>

#include "proto/control.pb.h"
#include "proto/errors.h"
#include "proto/frame.h"

namespace raftd::client {
namespace {

BatchInfo decode_batch_info(const pb::SequenceInfo& batch) {
    return {Lsn{batch.lsn_first()}, batch.record_count(),  Term{batch.term()},
            batch.timestamp_ms(),   batch.body_checksum(), Position{batch.position()}};
}

ResolutionStatus decide_outcome(const LeaderResponse& response, uint64_t sequence, uint32_t epoch) {
    using enum ResolutionStatus;
    const ProducerInfo& producer = response.producer;
    const bool is_used = sequence <= producer.last_sequence;

    // A query by name may still find the totals of an evicted producer, which cannot commit any more batches.
    if (producer.id == 0 && producer.records == 0) return forgotten;
    if (producer.id == 0) return is_used ? committed : aborted;

    if (epoch == 0 || epoch == producer.epoch) return is_used ? committed : pending;
    if (!is_used) return aborted;

    // A later epoch may have given the number to another batch.
    if (!response.epoch_end) return forgotten;
    return sequence <= *response.epoch_end ? committed : aborted;
}

/// Returns true if only the leader sends a response of this kind.
bool is_from_leader(const pb::Response& response) {
    return response.has_producer() || response.has_retained() || response.has_topics() ||
           response.has_gateway_lease() || response.has_gateways() || response.has_tokens();
}

/// Returns bytes that set the precondition of the serialized request that they are appended to.
std::string encode_precondition(const pb::Precondition& precondition) {
    pb::Request request;
    *request.mutable_precondition() = precondition;
    return request.SerializeAsString();
}

/// Returns bytes that set `charged_to` in the serialized request that they are appended to.
std::string encode_account(std::string_view caller) {
    pb::Request request;
    request.set_charged_to(proto::account_name(caller));
    return request.SerializeAsString();
}

}  // namespace

void set_expected_position(pb::Request& request, Position expected) {
    request.mutable_change_cursor()->set_expected_lsn(raw(expected));
}

std::string open_producer_request(std::string_view name, uint64_t id, uint32_t epoch, uint32_t holder) {
    pb::Request request;
    request.mutable_open_producer()->set_name(std::string(name));
    request.mutable_open_producer()->set_id(id);
    request.mutable_open_producer()->set_epoch(epoch);
    request.mutable_open_producer()->set_holder(holder);
    return request.SerializeAsString();
}

std::string close_producer_request(uint64_t id, uint32_t epoch) {
    pb::Request request;
    request.mutable_close_producer()->set_id(id);
    request.mutable_close_producer()->set_epoch(epoch);
    return request.SerializeAsString();
}

std::string query_producer_request(std::string_view name, uint64_t id, uint64_t sequence, uint32_t before,
                                   uint32_t epoch) {
    pb::Request request;
    request.mutable_query_producer()->set_name(std::string(name));
    request.mutable_query_producer()->set_id(id);
    request.mutable_query_producer()->set_sequence(sequence);
    request.mutable_query_producer()->set_before(before);
    request.mutable_query_producer()->set_epoch(epoch);
    return request.SerializeAsString();
}

Slice make_request_frame(uint32_t stream, std::string_view request) {
    return proto::make_message_frame(proto::FrameType::request, stream, as_bytes(request));
}

SequenceStatus resolve_sequence(const LeaderResponse& response, uint64_t sequence, uint32_t epoch) {
    SequenceStatus resolution;
    resolution.status = decide_outcome(response, sequence, epoch);
    if (resolution.status != ResolutionStatus::committed || !response.batch) return resolution;

    resolution.first_lsn = unless_zero(response.batch->first_lsn);
    resolution.count = response.batch->count;
    resolution.first_position = unless_zero(response.batch->first_position);
    return resolution;
}

LeaderCall::LeaderCall(io::Network& network, ConnectionPool& pool, const SessionOptions& options, uint32_t& last_stream,
                       std::string_view charged_to)
    : network_(network),
      pool_(pool),
      options_(options),
      last_stream_(last_stream),
      account_(encode_account(charged_to)) {}

void LeaderCall::start(std::string request, bool accept_any) {
    cancel();
    request_ = std::move(request);

    pb::Request parsed;
    parsed.ParseFromString(request_);
    properties_ = proto::properties_of(parsed);
    precondition_.clear();
    // The first attempt carries the empty precondition. The leader refuses it and issues a valid one in the response.
    if (properties_.needs_precondition && !parsed.has_precondition()) precondition_ = encode_precondition({});
    awaits_precondition_ = properties_.needs_precondition && parsed.precondition().term() == 0;

    is_in_doubt_ = false;
    accept_any_ = accept_any;
    may_retry_ = true;
    last_error_ = nullptr;
    retry_at_ = kDistantPast;
    backoff_.reset();
    redirects_ = 0;
}

void LeaderCall::record_lost_attempt() {
    // Only a change can take effect, and not if its precondition is the empty one, which the leader always refuses.
    is_in_doubt_ |= properties_.is_command && !properties_.is_read_only && !awaits_precondition_;
}

/// Prepares the next attempt with the leader's new precondition. Returns false if the caller has supplied the
/// precondition, or if another client may have overwritten a lost attempt, whose change the next attempt would undo.
bool LeaderCall::renew_precondition(const pb::Error& refusal) {
    if (precondition_.empty()) return false;
    if (is_in_doubt_ && properties_.is_overwrite && refusal.superseded()) return false;
    precondition_ = encode_precondition(refusal.precondition());
    awaits_precondition_ = false;
    return true;
}

/// Turns the leader's response to the last attempt into the outcome of all attempts.
void LeaderCall::account_for_lost_attempt(pb::Response& response) const {
    // A lost attempt to open a producer may have raised the epoch that fences this attempt.
    if (response.producer().fenced())
        encode_error(error(Errc::conflict, "the producer has another epoch"), *response.mutable_error());
    if (!response.has_error()) return;

    Error refusal = decode_error(response.error());
    // The lost attempt may have removed the target, and in any case the target is gone, as the caller wanted.
    if (properties_.is_removal && refusal.code == Errc::not_found) {
        response.mutable_retained();  // replaces the error
        return;
    }

    if (response.error().superseded()) refusal.message = "another client has since made a newer change";
    encode_error(proto::unknown_outcome(refusal), *response.mutable_error());
}

void LeaderCall::cancel() {
    if (conn_ != io::kNoConn) record_lost_attempt();
    conn_ = io::kNoConn;
    request_.clear();
    response_.reset();
}

Error LeaderCall::give_up() {
    cancel();
    const Error cause = last_error_ ? *last_error_ : error(Errc::unavailable, "no leader responded");
    return is_in_doubt_ ? proto::unknown_outcome(cause) : cause;
}

std::optional<LeaderResponse> LeaderCall::take_response() {
    if (!response_) return std::nullopt;
    request_.clear();
    return std::exchange(response_, std::nullopt);
}

void LeaderCall::back_off(Instant now) {
    retry_at_ = now + backoff_.fail({options_.backoff_min, options_.backoff_max});
}

bool LeaderCall::on_frame(const io::Frame& frame, Instant now) {
    if (frame.conn != conn_ || frame.stream != stream_) return false;
    ConnectionPool::Link* link = pool_.find_ready(conn_);
    conn_ = io::kNoConn;
    if (link != nullptr)
        on_response(*link, frame.bytes.view(), now);
    else
        record_lost_attempt();
    return true;
}

/// Stores the response as the result of the call, or arranges another attempt if it is not the leader's final answer.
void LeaderCall::on_response(ConnectionPool::Link& link, ByteView payload, Instant now) {
    auto parsed_response = std::make_shared<pb::Response>();
    const pb::Response& response = *parsed_response;
    ByteView message = proto::extract_message(payload);
    bool is_valid = parsed_response->ParseFromArray(message.data(), static_cast<int>(message.size())) &&
                    (accept_any_ || response.has_error() || is_from_leader(response));
    if (!is_valid) {
        record_lost_attempt();
        last_error_ = std::make_shared<const Error>(error(Errc::failed, "a member sent a malformed response"));
        pool_.fail(link, now, Errc::failed, "sent a malformed response");
        return back_off(now);
    }

    // Try again if the leader has issued a new precondition, or if the error may be temporary.
    if (response.error().has_precondition() && renew_precondition(response.error())) return;
    if (response.has_error()) {
        const pb::Error& wire_error = response.error();
        Error failure = decode_error(wire_error);
        // The leader stepped down with the request in its log, so the request may still take effect.
        if (failure.code == Errc::unknown) record_lost_attempt();
        // Waiting does not free a cursor slot, but a lost attempt may still create the cursor.
        const bool is_final = failure.reason == Reason::cursor_limit && !is_in_doubt_;
        if ((failure.code == Errc::unavailable && !is_final) || failure.code == Errc::unknown)
            return redirect(link, NodeId{wire_error.leader()}, std::move(failure), now);
    }

    // Every member can list the membership, but only the leader's list is authoritative.
    if (response.has_member_list() && NodeId{response.member_list().leader()} != link.id)
        return redirect(link, NodeId{response.member_list().leader()}, error(Errc::unavailable, "no leader responded"),
                        now);

    // The other members may be unable to name the leader, for example after a removal.
    if (is_from_leader(response)) pool_.suggest_leader(link.id);
    if (is_in_doubt_) account_for_lost_attempt(*parsed_response);

    response_.emplace().message = parsed_response;
    if (response.has_error()) response_->error = decode_error(response.error());
    response_->may_have_created = is_in_doubt_ && properties_.is_creation;
    response_->responder = link.id;
    if (response.has_retained()) response_->retention = {parsed_response, &response.retained()};
    if (!response.has_producer()) return;

    const pb::ProducerResponse& producer = response.producer();
    response_->producer = {producer.id(),      producer.epoch(), producer.last_sequence(),
                           producer.records(), producer.name(),  producer.uncertain()};
    response_->fenced = producer.fenced();
    response_->holder = producer.holder();
    if (producer.has_epoch_end()) response_->epoch_end = producer.epoch_end();
    if (producer.has_sequence()) response_->batch = decode_batch_info(producer.sequence());
    for (const pb::SequenceInfo& before : producer.before())
        response_->earlier_batches.push_back(decode_batch_info(before));
}

/// Schedules a retry. `leader` is the hint from the member on `link`, or 0 if that member knows of no leader.
void LeaderCall::redirect(const ConnectionPool::Link& link, NodeId leader, Error cause, Instant now) {
    last_error_ = std::make_shared<const Error>(std::move(cause));
    pool_.suggest_leader(leader);
    // Follow the first redirect immediately, but back off on later ones in case they form a loop.
    const bool is_redirect = leader != NodeId{} && leader != link.id;
    if (is_redirect) ++redirects_;
    if (!is_redirect || redirects_ > 1) back_off(now);
}

void LeaderCall::run(Instant now) {
    if (!is_active() || response_) return;

    if (conn_ != io::kNoConn && pool_.find_ready(conn_) == nullptr) {
        conn_ = io::kNoConn;
        record_lost_attempt();
        last_error_ = std::make_shared<const Error>(
            error(Errc::unavailable, "the connection closed or timed out before the response arrived"));
    }
    if (conn_ != io::kNoConn && now >= deadline()) {
        last_error_ = std::make_shared<const Error>(error(Errc::unavailable, "the member did not respond"));
        pool_.fail(*pool_.find_ready(conn_), now, Errc::unavailable, "did not respond");
        conn_ = io::kNoConn;
        record_lost_attempt();
    }

    // Only one attempt is in flight at a time.
    if (conn_ != io::kNoConn) return pool_.watch(*pool_.find_ready(conn_));
    if (!may_retry_) return cancel();
    if (now < retry_at_) return;
    retry_at_ = kDistantPast;

    // Prefer the leader, and wait if it may still become ready. Otherwise any member can redirect to the leader.
    ConnectionPool::Link* link = pool_.ready_leader();
    if (link == nullptr && pool_.is_leader_pending()) return;
    if (link == nullptr) link = pool_.next_ready();
    if (link == nullptr) return;

    conn_ = link->conn;
    stream_ = ++last_stream_;
    sent_at_ = now;
    // Concatenating serialized protobuf messages merges their fields.
    Slice frame = make_request_frame(stream_, request_ + precondition_ + account_);
    network_.send(conn_, {&frame, 1});
    pool_.watch(*link);
}

Instant LeaderCall::deadline() const {
    if (!is_active() || response_) return kNever;
    if (conn_ != io::kNoConn) return std::max(sent_at_, pool_.leader_progress_at()) + pool_.timeout() / 2;
    return retry_at_ == kDistantPast ? kNever : retry_at_;
}

}  // namespace raftd::client
