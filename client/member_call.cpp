#include "client/member_call.h"

#include "proto/frame.h"

namespace raftd::client {
namespace {

SessionOptions options_for(SessionOptions options, const std::string& endpoint) {
    options.endpoints = {endpoint};
    options.dial_timeout = options.timeout * 2;  // the caller's time-out ends it before
    return options;
}

}  // namespace

MemberCall::MemberCall(io::Network& network, const SessionOptions& options, const std::string& endpoint)
    : network_(network), options_(options_for(options, endpoint)), links_(network_, options_) {}

void MemberCall::send(const pb::Request& request) {
    const std::string message = request.SerializeAsString();
    requests_.push_back(proto::make_message_frame(proto::FrameType::request, ++streams_, as_bytes(message)));
}

bool MemberCall::ended() const {
    using State = Links::State;
    return link().state == State::barred || (link().state == State::idle && !link().result.empty());
}

Reply MemberCall::take() {
    Reply reply;
    reply.member = link().id;
    reply.cluster_name = links_.cluster_name();
    if (!answers_.empty()) {
        reply.answer = std::move(answers_.front());
        answers_.pop_front();
        reply.rtt = rtt_;
        return reply;
    }
    const bool given_up = link().error == Errc::conflict || link().error == Errc::denied;
    reply.code = ended() && given_up ? link().error : Errc::unavailable;
    reply.late = !ended();
    reply.reason = reply.late ? Reason::response_timeout : link().reason;
    reply.failure = link().state == Links::State::dialing ? "no connection" : "no answer";
    if (ended()) reply.failure = link().result;
    return reply;
}

void MemberCall::handle(io::Event& event) {
    if (!links_.handle(event)) return;
    const auto& frame = std::get<io::Frame>(event.what);
    if (static_cast<proto::FrameType>(frame.type) != proto::FrameType::answer) return;
    const ByteView message = proto::message_in(frame.bytes.view());
    rtt_ = event.now - asked_at_;
    if (answers_.emplace_back().ParseFromArray(message.data(), static_cast<int>(message.size()))) return;
    answers_.pop_back();
    links_.fail(*links_.ready(frame.conn), event.now, Errc::failed, "sent a malformed answer");
}

Instant MemberCall::run(Instant now) {
    links_.expire(now);
    if (ended()) return kNever;
    if (shaken() && !requests_.empty()) asked_at_ = now;
    for (; shaken() && !requests_.empty(); requests_.pop_front())
        network_.send(link().conn, {&requests_.front(), 1});
    Wants wants;
    wants.any = true;
    links_.dial(now, wants);
    return links_.deadline();
}

}  // namespace raftd::client
