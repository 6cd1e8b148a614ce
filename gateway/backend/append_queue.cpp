#include "gateway/backend/append_queue.h"

#include <set>

#include "base/format.h"

namespace raftd::gateway {
namespace {

/// A request that consists of one batch up to this size does not wait for queued uploads.
constexpr uint64_t kSmallBatchBytes = 64u << 10;
/// The conditional batches in flight may exceed this total size only if there is just one (see quotas.cpp).
constexpr uint64_t kConditionalBytesMax = 1u << 20;

/// Returns the topic whose next position decides the batch's condition, or 0 if the next LSN decides it.
TopicId condition_subject(const client::Batch& batch) { return batch.expected_position != 0 ? batch.topic_id : 0; }

}  // namespace

AppendQueue::AppendQueue(io::Network& network, io::Clock& clock, const client::ClientOptions& options)
    : network_(network), clock_(clock), options_(options), appender_(network, options) {
    open_session(plain_);
    open_session(conditional_);
}

void AppendQueue::open_session(Lane& lane) {
    ++options_.seed;
    if (!lane.sessions.empty()) {  // The original endpoints may all have left the cluster.
        options_.endpoints.clear();
        for (const client::ConnectionPool::Link& link : lane.sessions.back().session->pool().links())
            options_.endpoints.push_back(link.address);
    }
    lane.sessions.push_back({std::make_unique<client::Session>(network_, clock_, options_), {}});
    // Only a connected session learns of new members.
    lane.sessions.back().session->require_connection(true);
}

/// Keeps the queue sorted by rank, which grows with the bytes that a caller has queued, so that a batch does not wait
/// for the backlog of another caller (fair queueing). The batches of one caller stay in order.
void AppendQueue::insert_fairly(Queue& queue, QueuedBatch batch) {
    constexpr uint64_t kBatchCostBytes = 1024;  // the work for a batch apart from its bytes
    auto position = std::ranges::find(queue.rbegin(), queue.rend(), batch.caller, &QueuedBatch::caller).base();
    if (!queue.empty()) batch.rank = (position == queue.begin() ? position : std::prev(position))->rank;
    batch.rank += batch.batch.frame.size() + kBatchCostBytes;
    while (position != queue.end() && position->rank <= batch.rank) ++position;
    queue.insert(position, std::move(batch));
}

uint64_t AppendQueue::submit(client::Batch batch, const std::optional<client::SequencedAppender::BatchId>& batch_id,
                             const std::string& caller) {
    Queue& queue = batch_id ? sequenced_queue_ : batch.is_conditional() ? conditional_.queue : plain_.queue;
    if (!batch_id) queued_bytes_ += batch.frame.size();
    QueuedBatch queued{++last_ticket_, std::move(batch), batch_id.value_or(client::SequencedAppender::BatchId{}),
                       clock_.now() + options_.timeout, caller};
    &queue == &plain_.queue ? insert_fairly(queue, std::move(queued)) : queue.push_back(std::move(queued));
    results_.emplace(last_ticket_, std::nullopt);
    return last_ticket_;
}

std::optional<client::AppendResult> AppendQueue::take_result(uint64_t ticket) {
    const auto it = results_.find(ticket);
    if (it == results_.end() || !it->second) return std::nullopt;
    auto result = std::move(it->second);
    results_.erase(it);
    return result;
}

void AppendQueue::abandon(uint64_t ticket) {
    results_.erase(ticket);
    const auto it = sequenced_in_flight_.find(ticket);
    if (it == sequenced_in_flight_.end()) return;
    appender_.cancel(it->second.appender_ticket);
    appender_tickets_.erase(it->second.appender_ticket);
    release_sequenced(ticket);
}

void AppendQueue::set_signing_secret(std::string secret) {
    signing_secret_ = std::move(secret);
    if (signer_) signer_->set_secret(signing_secret_);
}

bool AppendQueue::is_backlogged() const { return queued_bytes_ >= options_.window_bytes / 2; }

void AppendQueue::dequeue(Queue& queue, Queue::iterator queued) {
    if (&queue != &sequenced_queue_) queued_bytes_ -= queued->batch.frame.size();
    queue.erase(queued);
}

/// Moves a batch into the lane's session. Returns false if the session's window is full.
bool AppendQueue::send(Lane& lane, Queue::iterator queued) {
    LaneSession& current = lane.sessions.back();
    const uint64_t ticket = current.session->submit(queued->batch);
    if (ticket == 0) return false;
    current.tickets.emplace(ticket, queued->ticket);
    dequeue(lane.queue, queued);
    return true;
}

/// Sends batches in the order of the queue, except that a quarter of the window is reserved for small requests.
void AppendQueue::send_plain() {
    if (plain_.sessions.size() > 1) return;  // A series must not overtake its batches in a retired session.
    const client::Appender& window = plain_.sessions.back().session->appender();
    bool are_uploads_blocked = false;
    for (auto next = plain_.queue.begin(); next != plain_.queue.end();) {
        const auto queued = next++;
        if (!queued->batch.series && queued->batch.frame.size() <= kSmallBatchBytes)
            send(plain_, queued);
        else if (!are_uploads_blocked)
            are_uploads_blocked = window.bytes() >= options_.window_bytes / 4 * 3 || !send(plain_, queued);
    }
}

/// Sends one conditional batch at a time for each topic, and one with an expected LSN. The outcome of such a batch
/// reveals the next position or LSN, which decides most of the batches that wait for it.
void AppendQueue::send_conditional() {
    if (conditional_.sessions.size() > 1) return;
    const client::Appender& window = conditional_.sessions.back().session->appender();
    for (auto next = conditional_.queue.begin(); next != conditional_.queue.end();) {
        const auto queued = next++;
        const TopicId subject = condition_subject(queued->batch);
        const uint64_t ticket = queued->ticket;
        if (conditions_.contains(subject)) continue;
        if (window.bytes() != 0 && window.bytes() + queued->batch.frame.size() > kConditionalBytesMax) return;
        if (!send(conditional_, queued)) return;
        conditions_.emplace(subject, ConditionInFlight{ticket, last_ticket_});
    }
}

/// Moves a sequenced batch into the window, or returns false if the batch has to wait. A quarter of the
/// window is reserved for small batches, and a caller gets more only while it holds less than remains free.
bool AppendQueue::send_sequenced(Queue::iterator queued) {
    const uint64_t bytes = queued->batch.frame.size();
    const bool is_small = bytes <= kSmallBatchBytes;
    if (!is_small && appender_.bytes() >= options_.window_bytes / 4 * 3) return false;
    const Shares::key_type key(queued->caller, is_small);
    if (const auto held = shares_.find(key);
        held != shares_.end() && (held->second.bytes + appender_.bytes() >= options_.window_bytes ||
                                  held->second.batches + appender_.size() >= options_.window_batches))
        return false;
    const uint64_t ticket = appender_.submit(queued->batch, queued->batch_id, clock_.now());
    if (ticket == 0) return false;
    const auto share = shares_.try_emplace(key).first;
    share->second.bytes += bytes;
    ++share->second.batches;
    appender_tickets_.emplace(ticket, queued->ticket);
    sequenced_in_flight_.emplace(queued->ticket, SequencedInFlight{ticket, bytes, share});
    dequeue(sequenced_queue_, queued);
    return true;
}

/// Sends the sequenced batches that fit. A batch that has to wait delays only later batches of its producer.
void AppendQueue::send_sequenced() {
    std::set<uint64_t> blocked_producers;
    for (auto next = sequenced_queue_.begin(); next != sequenced_queue_.end();) {
        const auto queued = next++;
        const uint64_t producer = queued->batch_id.producer;
        if (!blocked_producers.contains(producer) && !send_sequenced(queued)) blocked_producers.insert(producer);
    }
}

void AppendQueue::release_sequenced(uint64_t ticket) {
    const SequencedInFlight batch = sequenced_in_flight_.extract(ticket).mapped();
    batch.share->second.bytes -= batch.bytes;
    if (--batch.share->second.batches == 0) shares_.erase(batch.share);
}

void AppendQueue::refuse(Queue& queue, Queue::iterator queued, client::Refusal refusal, Error cause, Lsn observed) {
    client::AppendResult result;
    result.count = queued->batch.count;
    result.refusal = refusal;
    result.observed = observed;
    result.error = std::make_shared<const Error>(std::move(cause));
    if (queued->batch.series) queued->batch.series->has_failed = true;
    store_result(queued->ticket, std::move(result));
    dequeue(queue, queued);
}

/// Refuses the queued batches that have timed out or that follow a failed batch. Also drops the batches of
/// callers that have disconnected, because those batches no longer count against any quota.
void AppendQueue::expire(Queue& queue, Instant now) {
    for (auto next = queue.begin(); next != queue.end();) {
        const auto queued = next++;
        if (now >= queued->expires_at || !results_.contains(queued->ticket))
            refuse(queue, queued, client::Refusal::busy,
                   error(Errc::unavailable, "the append timed out in the gateway's queue"));
        else if (queued->batch.series && queued->batch.series->has_failed)
            refuse(queue, queued, client::Refusal::other,
                   error(Errc::unavailable, "the batch was not sent because an earlier batch failed"));
    }
}

/// Refuses the queued batches whose conditions were false at the moment when the leader decided the conditional batch
/// with `ticket`. This is linearizable for batches that were already queued when the decided batch was sent.
void AppendQueue::refuse_failed_conditions(uint64_t ticket, const client::AppendResult& result) {
    const auto by_position = conditions_.find(result.topic);
    const TopicId subject = by_position != conditions_.end() && by_position->second.ticket == ticket ? result.topic : 0;
    const uint64_t last_ticket = conditions_.extract(subject).mapped().last_ticket;
    const uint64_t first = subject != 0 ? result.first_position : raw(result.first_lsn);
    const bool is_committed = result.outcome == client::Outcome::committed && first != 0;
    const bool has_failed = result.outcome == client::Outcome::refused && result.refusal == client::Refusal::condition;
    if (!is_committed && !has_failed) return;
    const uint64_t actual = is_committed ? first + result.count : raw(result.observed);
    Queue& queue = conditional_.queue;
    for (auto next = queue.begin(); next != queue.end() && next->ticket <= last_ticket;) {
        const auto queued = next++;
        if (condition_subject(queued->batch) != subject) continue;
        const uint64_t expected = subject != 0 ? queued->batch.expected_position : raw(queued->batch.expected_lsn);
        // After a commit, later numbers are left to the leader, because a caller may have pipelined its appends.
        if (expected == actual || (is_committed && expected > actual)) continue;
        const std::string message =
            fmt::format("the next {} is {}, not {}", subject != 0 ? "position" : "LSN", actual, expected);
        refuse(queue, queued, client::Refusal::condition, error(Errc::conflict, message), Lsn{actual});
    }
}

void AppendQueue::store_result(uint64_t ticket, client::AppendResult result) {
    const auto it = results_.find(ticket);
    if (it == results_.end()) return;
    it->second = std::move(result);
    has_new_outcome_ = true;
}

void AppendQueue::store_result(TicketMap& tickets, client::AppendResult result) {
    const uint64_t ticket = tickets.extract(result.ticket).mapped();
    store_result(ticket, std::move(result));
}

void AppendQueue::collect_results(Lane& lane) {
    client::AppendResult result;
    for (LaneSession& entry : lane.sessions)
        while (entry.session->take_result(result)) {
            entry.is_retired |= result.outcome == client::Outcome::unknown;
            if (&lane == &conditional_) refuse_failed_conditions(entry.tickets.at(result.ticket), result);
            store_result(entry.tickets, std::move(result));
        }
    if (lane.sessions.back().is_retired) open_session(lane);
    std::erase_if(lane.sessions, [](const LaneSession& entry) { return entry.is_retired && entry.tickets.empty(); });
}

void AppendQueue::collect_results() {
    collect_results(plain_);
    collect_results(conditional_);
    client::AppendResult result;
    while (appender_.take_result(result)) {
        release_sequenced(appender_tickets_.at(result.ticket));
        store_result(appender_tickets_, std::move(result));
    }
}

void AppendQueue::handle(io::Event& event) {
    for (Lane* lane : {&plain_, &conditional_})
        for (LaneSession& entry : lane->sessions) entry.session->handle(event);
    appender_.handle(event);
    if (const client::ConnectionPool& links = plain_.sessions.back().session->pool(); links.has_connected()) {
        limits_ = links.limits();
        if (!signer_) signer_.emplace(*links.cluster(), links.genesis(), signing_secret_);
    }
    collect_results();
}

void AppendQueue::end_turn(Instant now) {
    has_new_outcome_ = false;
    for (Queue* queue : {&plain_.queue, &conditional_.queue, &sequenced_queue_}) expire(*queue, now);
    send_plain();
    send_conditional();
    send_sequenced();
    for (Lane* lane : {&plain_, &conditional_})
        for (LaneSession& entry : lane->sessions) entry.session->end_turn(now);
    if (const Instant when = appender_.run(now); when != kNever) clock_.wake_at(when);
    collect_results();
    if (has_new_outcome_) clock_.wake_at(now);  // The requests have already run in this turn.
}

void AppendQueue::close_producers() {
    for (Lane* lane : {&plain_, &conditional_}) lane->sessions.back().session->close_producer();
}

}  // namespace raftd::gateway
