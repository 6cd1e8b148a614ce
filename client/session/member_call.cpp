#include "client/session/member_call.h"

#include "proto/frame.h"
#include "proto/serialize.h"

namespace raftd::client {
namespace {

SessionOptions single_endpoint_options(SessionOptions options, const std::string& endpoint) {
    options.endpoints = {endpoint};
    options.pin = nullptr;  // a single endpoint must not decide for the session
    options.dial_timeout =
        allow_for_distance(options.timeout * 2, kRoundTripMax);  // so that the caller's timeout expires first
    return options;
}

}  // namespace

MemberCall::MemberCall(io::Network& network, const SessionOptions& options, const std::string& endpoint)
    : network_(network),
      session_pin_(options.pin),
      options_(single_endpoint_options(options, endpoint)),
      pool_(network_, options_) {}

void MemberCall::send(const pb::Request& request) {
    const std::string message = proto::serialize(request);
    requests_.push_back(proto::make_message_frame(proto::FrameType::request, ++last_stream_, as_bytes(message)));
}

bool MemberCall::has_ended() const {
    using State = ConnectionPool::State;
    return link().state == State::rejected || (link().state == State::idle && !link().last_attempt.empty());
}

Reply MemberCall::take_reply() {
    Reply reply;
    reply.member = link().id;
    reply.cluster_name = pool_.cluster_name();
    if (!responses_.empty()) {
        reply.response = std::move(responses_.front());
        responses_.pop_front();
        reply.rtt = rtt_;
        return reply;
    }

    const bool is_permanent = link().error == Errc::conflict || link().error == Errc::denied;
    reply.code = has_ended() && is_permanent ? link().error : Errc::unavailable;
    reply.timed_out = !has_ended();
    reply.reason = reply.timed_out ? Reason::response_timeout : link().reason;
    reply.failure = link().state == ConnectionPool::State::dialing ? "no connection" : "no response";
    if (has_ended()) reply.failure = link().last_attempt;
    if (reply.reason == Reason::user_denied) reply.denial_hint = link().denial_hint;
    return reply;
}

void MemberCall::handle(io::Event& event) {
    if (!pool_.handle(event)) return;
    const auto& frame = std::get<io::Frame>(event.payload);
    if (static_cast<proto::FrameType>(frame.type) != proto::FrameType::response) return;

    const ByteView message = proto::extract_message(frame.bytes.view());
    rtt_ = event.now - sent_at_;
    if (responses_.emplace_back().ParseFromArray(message.data(), static_cast<int>(message.size()))) return;
    responses_.pop_back();
    pool_.fail(*pool_.find_ready(frame.conn), event.now, Errc::failed, "sent a malformed response");
}

Instant MemberCall::run(Instant now) {
    pool_.expire(now);
    // The session may have learned its cluster after this connection was opened.
    const bool is_pinned = session_pin_ && session_pin_->id;
    if (is_connected() && is_pinned && pool_.cluster() != session_pin_->id)
        pool_.fail(*pool_.find_ready(link().conn), now, Errc::conflict,
                   "belongs to cluster " + to_hex(*pool_.cluster()));
    if (has_ended()) return kNever;

    if (is_connected() && !requests_.empty()) sent_at_ = now;
    for (; is_connected() && !requests_.empty(); requests_.pop_front())
        network_.send(link().conn, {&requests_.front(), 1});

    ConnectionDemand demand;
    demand.any = true;
    pool_.dial(now, demand);
    return pool_.deadline();
}

}  // namespace raftd::client
