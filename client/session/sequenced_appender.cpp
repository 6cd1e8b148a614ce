#include "client/session/sequenced_appender.h"

#include <algorithm>
#include <utility>

#include "client/session/append_response.h"
#include "client/session/atomic_topics.h"
#include "client/session/producer.h"
#include "proto/proxied_producer.h"

namespace raftd::client {
namespace {

using proto::AppendCode;

std::string describe_response(const proto::AppendResponseItem& item, uint64_t producer, const EncodedBatch& batch) {
    const std::string label = "producer " + std::to_string(producer), value = std::to_string(item.lsn_first);
    switch (item.code) {
        case AppendCode::not_leader: return "no leader accepted the append";
        case AppendCode::busy: return "the leader is busy";
        case AppendCode::disk_full: return "disk space is low on the leader or on a majority of the members";
        case AppendCode::disk_failed: return describe_disk_failure(item);
        case AppendCode::bad_batch: return "the member rejected the batch as malformed";
        case AppendCode::too_large: return "the batch exceeds the cluster's size limit";
        case AppendCode::denied: return "this client does not have the append permission";
        case AppendCode::condition_failed: {
            const std::string unit = batch.condition_scope().unit();
            return "the expected " + unit + " does not match; the next " + unit + " is " + value;
        }
        case AppendCode::no_topic: return deleted_topic_error(batch.topic).message;
        case AppendCode::fenced: return label + " was reopened: its epoch is now " + value;
        case AppendCode::expired: return label + " does not exist or has expired";
        case AppendCode::out_of_order: return "the last sequence number of " + label + " is " + value;
        case AppendCode::sequence_reused: return label + " already used this sequence number for different data";
        default: return "the leader is temporarily rejecting appends";
    }
}

}  // namespace

uint64_t SequencedAppender::submit(EncodedBatch batch, const BatchId& batch_id, Instant now, Traffic traffic) {
    if (pending_.size() >= options_.window_batches) return 0;
    // An empty window accepts a batch of any size, because a large batch could otherwise never be sent.
    if (bytes_ > 0 && bytes_ + batch.frame.size() > options_.window_bytes) return 0;

    Pending& pending = pending_[++last_ticket_];
    bytes_ += batch.frame.size();
    pending.channel = &channels_[static_cast<size_t>(traffic)];
    pending.result.ticket = last_ticket_;
    pending.result.count = batch.count;
    pending.result.topic = batch.topic_id;
    pending.result.producer = batch_id.producer;
    pending.result.sequence = batch_id.sequence;
    pending.batch = std::move(batch);
    pending.id = batch_id;
    pending.deadline = now + options_.timeout;
    return last_ticket_;
}

bool SequencedAppender::take_result(AppendReceipt& into) {
    if (finished_.empty()) return false;
    into = std::move(finished_.back());
    finished_.pop_back();
    return true;
}

void SequencedAppender::cancel(uint64_t ticket) {
    bytes_ -= pending_.at(ticket).batch.frame.size();
    pending_.erase(ticket);
}

void SequencedAppender::finish(PendingIterator it, Outcome outcome) {
    it->second.result.outcome = outcome;
    if (it->second.batch.is_atomic) report_atomic_topics(it->second.batch, it->second.result);
    bytes_ -= it->second.batch.frame.size();
    finished_.push_back(std::move(it->second.result));
    pending_.erase(it);
}

/// Finishes a rejected batch. The outcome is unknown if an earlier attempt is in doubt, because that
/// attempt's frame may still be in the network.
void SequencedAppender::refuse(PendingIterator it, Error cause) {
    Pending& pending = it->second;
    if (pending.is_in_doubt) cause.code = Errc::unknown;
    pending.result.error = make_shared_error(cause.code, std::move(cause.message), std::move(cause.hint));
    finish(it, pending.is_in_doubt ? Outcome::unknown : Outcome::refused);
}

void SequencedAppender::defer(Pending& pending, std::string message, Instant now) {
    pending.sent = false;
    ++pending.deferrals;
    pending.retry_at = now + options_.backoff_max / 4;
    pending.last_error = make_shared_error(Errc::unavailable, std::move(message));
}

/// Returns true if a batch with the same producer and epoch and a lower sequence number is pending.
bool SequencedAppender::has_pending_predecessor(const Pending& pending) const {
    return std::ranges::any_of(pending_, [&](const auto& entry) {
        const BatchId& other = entry.second.id;
        return other.producer == pending.id.producer && other.epoch == pending.id.epoch &&
               other.sequence < pending.id.sequence;
    });
}

/// Handles a member's result for one attempt to append a batch: finishes the batch, or defers it for another attempt.
void SequencedAppender::on_result(Channel& channel, const proto::AppendResponseItem& item, Position position,
                                  NodeId leader, Instant now) {
    const auto attempt = channel.attempts.extract(item.stream);
    const PendingIterator it = attempt ? pending_.find(attempt.mapped()) : pending_.end();
    // The batch is gone if it was canceled or has timed out.
    if (it == pending_.end()) return;

    Pending& pending = it->second;
    AppendReceipt& result = pending.result;
    const AppendCodeInfo info = classify_append_code(item.code);
    switch (info.outcome) {
        case AttemptOutcome::committed:
            if (item.code != AppendCode::committed) result.is_duplicate = !pending.is_in_doubt;
            result.is_repeated_id = item.code == AppendCode::repeated_id;
            result.first_lsn = Lsn{item.code == AppendCode::repeated_forgotten ? 0 : item.lsn_first};
            result.first_position = position;
            result.term = Term{item.term};
            result.timestamp_ms = item.timestamp_ms;
            return finish(it, Outcome::committed);
        case AttemptOutcome::deferred:
            if (item.code == AppendCode::not_leader) channel.pool.suggest_leader(leader);
            if (info.refusal != Refusal::other) result.refusal = info.refusal;
            return defer(pending, describe_response(item, pending.id.producer, pending.batch), now);
        case AttemptOutcome::unknown:
            pending.is_in_doubt = true;
            return defer(pending, "the leader stepped down before the append was committed", now);
        case AttemptOutcome::refused: break;
    }

    if (item.code == AppendCode::condition_failed)
        result.next_position = Position{item.lsn_first};
    else
        result.observed = item.lsn_first;

    if (item.code == AppendCode::out_of_order) {
        // The rejection may predate the commit of the preceding batch. It is final only if no predecessor was
        // pending at two rejections in a row.
        const bool has_no_predecessor = !has_pending_predecessor(pending);
        const bool is_final = has_no_predecessor && pending.had_no_predecessor;
        pending.had_no_predecessor = has_no_predecessor;
        if (!is_final) return defer(pending, "the preceding batch was not committed", now);
    }

    // No earlier attempt can be committed if the sequence number or the ID belongs to other bytes. A deleted topic
    // proves the same only with a producer, whose duplicates the leader recognizes before it looks for the topic.
    const bool is_reused = item.code == AppendCode::sequence_reused || item.code == AppendCode::id_reused;
    if (is_reused || (item.code == AppendCode::no_topic && pending.id.producer != 0)) pending.is_in_doubt = false;
    result.refusal = info.refusal;
    const std::optional<Error> specific = explain_refusal(pending.batch, item, result);
    refuse(it, specific.value_or(error(info.errc, describe_response(item, pending.id.producer, pending.batch))));
}

void SequencedAppender::handle(io::Event& event) {
    for (Channel& channel : channels_) handle(channel, event);
}

void SequencedAppender::handle(Channel& channel, io::Event& event) {
    if (!channel.pool.handle(event)) return;
    const auto& frame = std::get<io::Frame>(event.payload);
    if (static_cast<proto::FrameType>(frame.type) != proto::FrameType::append_response || frame.conn != channel.conn)
        return;

    AppendResponseView response;
    if (!response.decode(frame.bytes.view())) {
        channel.pool.fail(*channel.pool.find_ready(channel.conn), event.now, Errc::failed, "sent a malformed response");
        return;
    }

    for (uint32_t i = 0; i < response.header.count; ++i)
        on_result(channel, response.item(i), response.position(i), NodeId{response.header.leader}, event.now);
}

/// Marks the in-flight batches as in doubt, because they may have reached the log, and schedules their
/// resend.
void SequencedAppender::on_connection_lost(Channel& channel, Instant now) {
    channel.conn = io::kNoConn;
    channel.attempts.clear();
    for (auto& [ticket, pending] : pending_) {
        if (pending.channel != &channel || !pending.sent) continue;
        pending.is_in_doubt = true;
        defer(pending, "the connection closed or timed out before the response arrived", now);
        pending.retry_at = now;
    }
}

/// Handles the timeouts of the channel's connections and batches.
void SequencedAppender::expire(Channel& channel, Instant now) {
    channel.pool.expire(now);
    if (channel.conn != io::kNoConn && channel.pool.find_ready(channel.conn) == nullptr)
        on_connection_lost(channel, now);

    for (auto it = pending_.begin(); it != pending_.end();) {
        const PendingIterator current = it++;
        Pending& pending = current->second;
        if (pending.channel != &channel) continue;

        // A slow transfer that makes progress postpones the timeout, but only during the first attempts.
        if (pending.deferrals < kSlowAttemptsMax)
            pending.deadline = std::max(pending.deadline, channel.pool.leader_progress_at() + options_.timeout);
        if (now < pending.deadline) continue;

        pending.is_in_doubt |= pending.sent;
        if (!pending.last_error || !channel.pool.has_ready())
            pending.last_error =
                channel.pool.has_ready()
                    ? make_shared_error(Errc::unavailable, "no leader responded")
                    : std::make_shared<const Error>(channel.pool.make_connect_error(Errc::unreachable));
        pending.result.error =
            pending.is_in_doubt
                ? make_shared_error(Errc::unknown, "timed out waiting for a response: " + pending.last_error->message)
                : pending.last_error;
        finish(current, pending.is_in_doubt ? Outcome::unknown : Outcome::refused);
    }
}

/// Returns the lowest pending sequence number of each producer and epoch that has batches on another channel.
SequencedAppender::Sequences SequencedAppender::find_first_elsewhere(const Channel& channel) const {
    Sequences first;
    for (const auto& [ticket, pending] : pending_) {
        if (pending.channel == &channel) continue;
        const BatchId& id = pending.id;
        uint64_t& lowest = first.try_emplace({id.producer, id.epoch}, id.sequence).first->second;
        lowest = std::min(lowest, id.sequence);
    }
    return first;
}

/// Sends each batch as a separate run (kAppendResume in lib/proto/client.h). The sequence numbers alone
/// enforce the order. A batch waits for its predecessors on the other channel, because overtaking them would cost it
/// and its successors a rejection and a delay.
void SequencedAppender::send(Channel& channel, ConnectionPool::Link& link, Instant now) {
    send_buffers_.clear();
    std::optional<Sequences> first_elsewhere;  // Most turns send nothing.
    uint64_t queued = network_.queued_bytes(link.conn);
    for (auto& [ticket, pending] : pending_) {
        if (queued >= io::Network::kHighWaterBytes) break;
        if (pending.channel != &channel || pending.sent || now < pending.retry_at) continue;

        const BatchId& id = pending.id;
        if (!first_elsewhere) first_elsewhere = find_first_elsewhere(channel);
        const auto first = first_elsewhere->find({id.producer, id.epoch});
        if (first != first_elsewhere->end() && first->second < id.sequence) continue;

        last_stream_ = (last_stream_ + 1) & kAppendStreamMask;
        channel.attempts[last_stream_] = ticket;
        const uint64_t sequence = id.content_tag ? proto::tag_sequence(id.sequence, *id.content_tag) : id.sequence;
        pending.batch.append_frame(send_buffers_,
                                   {last_stream_, proto::kAppendResume, id.producer, id.epoch, sequence});
        pending.sent = true;
        queued += pending.batch.frame.size();
    }

    if (!send_buffers_.empty()) network_.send(link.conn, send_buffers_);
    send_buffers_.clear();
}

Instant SequencedAppender::run(Instant now) {
    for (Channel& channel : channels_) expire(channel, now);
    Instant earliest = kNever;
    for (Channel& channel : channels_) earliest = std::min(earliest, run(channel, now));
    return earliest;
}

Instant SequencedAppender::run(Channel& channel, Instant now) {
    const auto is_own = [&](const auto& entry) { return entry.second.channel == &channel; };
    ConnectionDemand demand;
    demand.leader = std::ranges::any_of(pending_, is_own);
    demand.any = true;  // membership changes arrive only over an open connection

    Instant earliest = kNever;
    if (demand.leader) {
        ConnectionPool::Link* const leader = channel.pool.ready_leader();
        ConnectionPool::Link* link = leader;
        if (link == nullptr && !channel.pool.is_leader_pending()) link = channel.pool.next_ready();

        // Keep the old connection until its in-flight batches have a response or are lost.
        const auto is_in_flight = [&](const auto& entry) { return is_own(entry) && entry.second.sent; };
        const bool has_in_flight = std::ranges::any_of(pending_, is_in_flight);
        if (!has_in_flight) channel.attempts.clear();  // their batches were canceled or have timed out
        if (link != nullptr && !has_in_flight) channel.conn = link->conn;

        if (ConnectionPool::Link* chosen = channel.pool.find_ready(channel.conn)) {
            if (leader == nullptr || leader == chosen) send(channel, *chosen, now);  // otherwise let it drain
            channel.pool.watch(*chosen);
        }

        for (const auto& [ticket, pending] : pending_) {
            earliest = std::min(earliest, pending.deadline);
            if (!pending.sent && pending.retry_at > now) earliest = std::min(earliest, pending.retry_at);
        }
    }

    // Keep watching for the responses to canceled batches. Otherwise callers that give up sooner than the silence
    // timeout would never get past a paused leader.
    if (ConnectionPool::Link* link = channel.pool.find_ready(channel.conn);
        link != nullptr && !channel.attempts.empty())
        channel.pool.watch(*link);

    channel.pool.dial(now, demand);
    return std::min(earliest, channel.pool.deadline());
}

}  // namespace raftd::client
