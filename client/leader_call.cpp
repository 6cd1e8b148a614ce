#include "client/leader_call.h"

#include <algorithm>

#include "proto/control.pb.h"
#include "proto/errors.h"
#include "proto/frame.h"

namespace raftd::client {
namespace {

BatchFacts facts_of(const pb::SequenceAnswer& said) {
    return {Lsn{said.lsn_first()}, said.record_count(), Term{said.term()}, said.timestamp_ms(),
            said.body_checksum()};
}

/// Larger requests upload checkpoints or change the membership, and are safe to repeat.
constexpr size_t kInspectedBytesMax = 4096;

bool is_overwrite(const pb::Request& request) {
    return request.has_change_retention() ||
           (request.has_change_cursor() && request.change_cursor().op() != pb::CursorChange::ADVANCE);
}

bool needs_precondition(const pb::Request& request) {
    const bool takes_name = request.open_producer().id() == 0 && !request.open_producer().name().empty();
    return !request.has_precondition() && (takes_name || request.has_change_cursor() ||
                                           request.has_change_retention() || request.has_trim());
}

/// Returns bytes that set the precondition of the serialized request that they are appended to.
std::string encode_precondition(const pb::Precondition& precondition) {
    pb::Request request;
    *request.mutable_precondition() = precondition;
    return request.SerializeAsString();
}

}  // namespace

std::string open_producer_request(std::string_view name, uint64_t id, uint32_t epoch) {
    pb::Request request;
    request.mutable_open_producer()->set_name(std::string(name));
    request.mutable_open_producer()->set_id(id);
    request.mutable_open_producer()->set_epoch(epoch);
    return request.SerializeAsString();
}

std::string close_producer_request(uint64_t id, uint32_t epoch) {
    pb::Request request;
    request.mutable_close_producer()->set_id(id);
    request.mutable_close_producer()->set_epoch(epoch);
    return request.SerializeAsString();
}

std::string query_producer_request(std::string_view name, uint64_t id, uint64_t sequence, uint32_t before) {
    pb::Request request;
    request.mutable_query_producer()->set_name(std::string(name));
    request.mutable_query_producer()->set_id(id);
    request.mutable_query_producer()->set_sequence(sequence);
    request.mutable_query_producer()->set_before(before);
    return request.SerializeAsString();
}

Slice request_frame(uint32_t stream, std::string_view request) {
    return proto::make_message_frame(proto::FrameType::request, stream, as_bytes(request));
}

// The name of a forgotten one may be known: then nothing of it lands any more.
Resolution judge(const LeaderAnswer& answer, uint64_t sequence) {
    const bool there = answer.producer.id != 0, remembered = answer.producer.records != 0;
    Resolution found;
    found.producer = answer.producer;
    if (!there && !remembered) {
        found.fate = Resolution::Fate::gone;
    } else if (!there && sequence > answer.producer.last) {
        found.fate = Resolution::Fate::never;
    } else if (sequence <= answer.producer.last) {
        found.fate = Resolution::Fate::committed;
        if (answer.sequence) found.first = answer.sequence->first, found.count = answer.sequence->count;
    }
    return found;
}

void LeaderCall::ask(std::string request, bool any) {
    drop();
    request_ = std::move(request);
    pb::Request parsed;
    if (request_.size() <= kInspectedBytesMax) parsed.ParseFromString(request_);
    precondition_ = needs_precondition(parsed) ? encode_precondition(pb::Precondition()) : std::string();
    is_overwrite_ = is_overwrite(parsed);
    has_precondition_ = is_in_doubt_ = false;
    any_ = any;
    why_ = nullptr;
    retry_at_ = Instant{INT64_MIN};
    backoff_ = {};
    redirects_ = 0;
}

void LeaderCall::lose_attempt() {
    ++lost_;
    is_in_doubt_ |= has_precondition_;
}

/// Prepares the next attempt with the leader's new precondition. Fails instead if a lost attempt may have
/// taken effect and another client has overwritten it, because the next attempt would then undo that change.
void LeaderCall::renew_precondition(const pb::Error& refusal) {
    precondition_ = encode_precondition(refusal.precondition());
    has_precondition_ = true;
    if (!is_in_doubt_ || !is_overwrite_ || !refusal.superseded()) return;
    const Error why =
        error(Errc::unknown, "the response was lost, and another client has made a newer change since",
              "check the current value before repeating the change");
    auto whole = std::make_shared<pb::Answer>();
    encode_error(why, *whole->mutable_error());
    answer_.emplace().error = why;
    answer_->whole = std::move(whole);
}

void LeaderCall::drop() {
    if (conn_ != io::kNoConn) lose_attempt();
    conn_ = io::kNoConn;
    request_.clear();
    answer_.reset();
}

std::optional<LeaderAnswer> LeaderCall::take() {
    if (!answer_) return std::nullopt;
    request_.clear();
    return std::exchange(answer_, std::nullopt);
}

void LeaderCall::back_off(Instant now) {
    backoff_ = std::clamp(backoff_ * 2, options_.backoff_min, options_.backoff_max);
    retry_at_ = now + backoff_;
}

bool LeaderCall::receive(const io::Frame& frame, Instant now) {
    if (frame.conn != conn_ || frame.stream != stream_) return false;
    Links::Link* link = links_.ready(conn_);
    conn_ = io::kNoConn;
    if (link != nullptr) read(*link, frame.bytes.view(), now);
    return true;
}

void LeaderCall::read(Links::Link& link, ByteView payload, Instant now) {
    auto whole = std::make_shared<pb::Answer>();
    const pb::Answer& answer = *whole;
    ByteView message = proto::message_in(payload);
    bool good = whole->ParseFromArray(message.data(), static_cast<int>(message.size())) &&
                (any_ || answer.has_error() || answer.has_producer() || answer.has_retained());
    if (!good) {
        lose_attempt();
        why_ = std::make_shared<const Error>(error(Errc::failed, "a member sent a malformed answer"));
        links_.fail(link, now, Errc::failed, "sent a malformed answer");
        return back_off(now);
    }
    if (answer.error().has_precondition() && !precondition_.empty())
        return renew_precondition(answer.error());
    std::optional<Error> refused;
    if (answer.has_error()) {
        const pb::Error& said = answer.error();
        refused = raftd::error_of(said);
        // It may still be carried out: the leader that had it in its log stepped down.
        if (refused->code == Errc::unknown) lose_attempt();
        if (refused->code == Errc::unavailable || refused->code == Errc::unknown)
            return ask_elsewhere(link, NodeId{said.leader()}, std::move(*refused), now);
    }
    // Any member lists the members it knows of; only the leader's word counts.
    if (answer.has_member_list() && NodeId{answer.member_list().leader()} != link.id)
        return ask_elsewhere(link, NodeId{answer.member_list().leader()},
                             error(Errc::unavailable, "no leader answered"), now);
    answer_.emplace().error = std::move(refused);
    answer_->whole = whole;
    answer_->by = link.id;
    if (answer.has_retained()) answer_->retained = {whole, &answer.retained()};
    if (!answer.has_producer()) return;
    const pb::ProducerAnswer& said = answer.producer();
    answer_->producer = {said.id(),      said.epoch(), said.last_sequence(),
                         said.records(), said.name(),  said.unsure()};
    answer_->fenced = said.fenced();
    if (said.has_sequence()) answer_->sequence = facts_of(said.sequence());
    for (const pb::SequenceAnswer& before : said.before()) answer_->before.push_back(facts_of(before));
}

/// `leader`: as `link` has it; 0: it knows of none.
void LeaderCall::ask_elsewhere(const Links::Link& link, NodeId leader, Error why, Instant now) {
    why_ = std::make_shared<const Error>(std::move(why));
    links_.suggest_leader(leader);
    // The first redirect is followed at once; hints that lead in circles are not.
    if (leader == NodeId{} || leader == link.id || redirects_++ > 0) back_off(now);
}

void LeaderCall::run(Instant now) {
    if (!asking() || answer_) return;
    if (conn_ != io::kNoConn && links_.ready(conn_) == nullptr) {
        conn_ = io::kNoConn;
        lose_attempt();
        why_ =
            std::make_shared<const Error>(error(Errc::unavailable, "the connection ended before the answer"));
    }
    if (conn_ != io::kNoConn && now >= asked_at_ + options_.timeout / 2) {
        why_ = std::make_shared<const Error>(error(Errc::unavailable, "the member gave no answer"));
        links_.fail(*links_.ready(conn_), now, Errc::unavailable, "gave no answer");
        conn_ = io::kNoConn;
        lose_attempt();
    }
    if (conn_ != io::kNoConn) return links_.watch(*links_.ready(conn_), links_.patience());
    if (now < retry_at_) return;
    retry_at_ = Instant{INT64_MIN};
    Links::Link* link = links_.ready_leader();
    if (link == nullptr && links_.leader_may_come()) return;
    if (link == nullptr) link = links_.next_ready();
    if (link == nullptr) return;
    conn_ = link->conn;
    stream_ = ++streams_;
    asked_at_ = now;
    Slice frame = request_frame(stream_, request_ + precondition_);
    network_.send(conn_, {&frame, 1});
    links_.watch(*link, links_.patience());
}

Instant LeaderCall::deadline() const {
    if (!asking() || answer_) return kNever;
    if (conn_ != io::kNoConn) return asked_at_ + options_.timeout / 2;
    return retry_at_ == Instant{INT64_MIN} ? kNever : retry_at_;
}

}  // namespace raftd::client
