#include "gate/appends.h"

#include <set>

namespace raftd::gate {
namespace {

constexpr uint64_t kQueuedBytesMax = 8u << 20;
/// A request that consists of one batch up to this size does not wait for queued uploads.
constexpr uint64_t kSmallBatchBytes = 64u << 10;

}  // namespace

Appends::Appends(io::Network& network, io::Clock& clock, const client::SessionOptions& options)
    : network_(network), clock_(clock), options_(options), given_(network, options) {
    open_session(plain_);
    open_session(conditional_);
}

void Appends::open_session(Lane& lane) {
    ++options_.seed;
    if (!lane.sessions.empty()) {  // The original endpoints may all have left the cluster.
        options_.endpoints.clear();
        for (const client::Links::Link& link : lane.sessions.back().session->links().all())
            options_.endpoints.push_back(link.address);
    }
    lane.sessions.push_back({std::make_unique<client::Session>(network_, clock_, options_), {}});
    lane.sessions.back().session->want_member(true);  // Only a connected session learns of new members.
}

uint64_t Appends::submit(client::Batch batch, const std::optional<client::GivenAppends::Number>& number,
                         const std::string& caller) {
    Queue& queue = number ? numbered_ : batch.expect != Lsn{} ? conditional_.queue : plain_.queue;
    if (!number) queued_bytes_ += batch.frame.size();
    queue.push_back({++last_ticket_, std::move(batch), number.value_or(client::GivenAppends::Number{}),
                     clock_.now() + options_.timeout, caller});
    waited_for_.emplace(last_ticket_, std::nullopt);
    return last_ticket_;
}

std::optional<client::Appended> Appends::take(uint64_t ticket) {
    const auto found = waited_for_.find(ticket);
    if (found == waited_for_.end() || !found->second) return std::nullopt;
    auto outcome = std::move(found->second);
    waited_for_.erase(found);
    return outcome;
}

void Appends::forget(uint64_t ticket) {
    waited_for_.erase(ticket);
    const auto found = numbered_in_flight_.find(ticket);
    if (found == numbered_in_flight_.end()) return;
    given_.cancel(found->second.given_ticket);
    given_tickets_.erase(found->second.given_ticket);
    release_numbered(ticket);
}

void Appends::set_signing_secret(std::string secret) {
    signing_secret_ = std::move(secret);
    if (signer_) signer_->set_secret(signing_secret_);
}

bool Appends::is_backlogged() const { return queued_bytes_ >= kQueuedBytesMax; }

void Appends::dequeue(Queue& queue, Queue::iterator queued) {
    if (&queue != &numbered_) queued_bytes_ -= queued->batch.frame.size();
    queue.erase(queued);
}

/// Moves a batch into the lane's session. Returns false if the session's window is full.
bool Appends::send(Lane& lane, Queue::iterator queued) {
    Numbering& current = lane.sessions.back();
    const uint64_t ticket = current.session->submit(queued->batch);
    if (ticket == 0) return false;
    current.tickets.emplace(ticket, queued->ticket);
    dequeue(lane.queue, queued);
    return true;
}

/// Sends batches in order of arrival, except that a quarter of the window is reserved for small requests.
void Appends::send_plain() {
    if (plain_.sessions.size() > 1) return;  // A series must not overtake its batches in a retired session.
    const client::Appender& window = plain_.sessions.back().session->appends();
    bool are_uploads_blocked = false;
    for (auto next = plain_.queue.begin(); next != plain_.queue.end();) {
        const auto queued = next++;
        if (!queued->batch.series && queued->batch.frame.size() <= kSmallBatchBytes)
            send(plain_, queued);
        else if (!are_uploads_blocked)
            are_uploads_blocked = window.bytes() >= options_.window_bytes / 4 * 3 || !send(plain_, queued);
    }
}

/// Sends one conditional batch at a time. Its outcome reveals the next LSN, which decides most of the others.
void Appends::send_conditional() {
    if (conditional_.queue.empty() || conditional_.is_sending()) return;
    ticket_at_condition_ = last_ticket_;
    send(conditional_, conditional_.queue.begin());
}

/// Moves a numbered batch into the window, or returns false if the batch has to wait. A quarter of the window
/// is reserved for small batches, and a caller gets more only while it holds less than remains free.
bool Appends::send_numbered(Queue::iterator queued) {
    const uint64_t bytes = queued->batch.frame.size();
    const bool is_small = bytes <= kSmallBatchBytes;
    if (!is_small && given_.bytes() >= options_.window_bytes / 4 * 3) return false;
    const Shares::key_type key(queued->caller, is_small);
    if (const auto held = shares_.find(key);
        held != shares_.end() && (held->second.bytes + given_.bytes() >= options_.window_bytes ||
                                  held->second.batches + given_.size() >= options_.window_batches))
        return false;
    const uint64_t ticket = given_.submit(queued->batch, queued->number, clock_.now());
    if (ticket == 0) return false;
    const auto share = shares_.try_emplace(key).first;
    share->second.bytes += bytes;
    ++share->second.batches;
    given_tickets_.emplace(ticket, queued->ticket);
    numbered_in_flight_.emplace(queued->ticket, NumberedInFlight{ticket, bytes, share});
    dequeue(numbered_, queued);
    return true;
}

/// Sends the numbered batches that fit. A batch that has to wait delays only later batches of its producer.
void Appends::send_numbered() {
    std::set<uint64_t> blocked_producers;
    for (auto next = numbered_.begin(); next != numbered_.end();) {
        const auto queued = next++;
        const uint64_t producer = queued->number.producer;
        if (!blocked_producers.contains(producer) && !send_numbered(queued))
            blocked_producers.insert(producer);
    }
}

void Appends::release_numbered(uint64_t ticket) {
    const NumberedInFlight batch = numbered_in_flight_.extract(ticket).mapped();
    batch.share->second.bytes -= batch.bytes;
    if (--batch.share->second.batches == 0) shares_.erase(batch.share);
}

void Appends::refuse(Queue& queue, Queue::iterator queued, client::Refusal refusal, Error why, Lsn next) {
    client::Appended outcome;
    outcome.count = queued->batch.count;
    outcome.refusal = refusal;
    outcome.observed = next;
    outcome.why = std::make_shared<const Error>(std::move(why));
    if (queued->batch.series) queued->batch.series->has_failed = true;
    store(queued->ticket, std::move(outcome));
    dequeue(queue, queued);
}

/// Refuses the queued batches that have timed out or that follow a failed batch. Also drops the batches of
/// callers that have disconnected, because those batches no longer count against any quota.
void Appends::expire(Queue& queue, Instant now) {
    for (auto next = queue.begin(); next != queue.end();) {
        const auto queued = next++;
        if (now >= queued->expires_at || !waited_for_.contains(queued->ticket))
            refuse(queue, queued, client::Refusal::busy,
                   error(Errc::unavailable, "the append timed out in the gateway's queue"));
        else if (queued->batch.series && queued->batch.series->has_failed)
            refuse(queue, queued, client::Refusal::other,
                   error(Errc::unavailable, "not sent because an earlier batch failed"));
    }
}

/// Refuses the queued batches whose conditions were false at the moment when the leader decided `outcome`.
/// This is linearizable for batches that were already queued when the decided batch was sent.
void Appends::refuse_failed_conditions(const client::Appended& outcome) {
    const bool is_committed = outcome.outcome == client::Outcome::committed && outcome.first != Lsn{};
    const bool has_failed =
        outcome.outcome == client::Outcome::refused && outcome.refusal == client::Refusal::condition;
    if (!is_committed && !has_failed) return;
    const Lsn next_lsn = is_committed ? outcome.last() + 1 : outcome.observed;
    Queue& queue = conditional_.queue;
    for (auto next = queue.begin(); next != queue.end() && next->ticket <= ticket_at_condition_;) {
        const auto queued = next++;
        const Lsn expected = queued->batch.expect;
        // After a commit, later LSNs are left to the leader, because a caller may have pipelined its appends.
        if (expected == next_lsn || (is_committed && expected > next_lsn)) continue;
        refuse(queue, queued, client::Refusal::condition,
               error(Errc::conflict, "the next LSN is " + std::to_string(raw(next_lsn)) + ", not " +
                                         std::to_string(raw(expected))),
               next_lsn);
    }
}

void Appends::store(uint64_t ticket, client::Appended outcome) {
    const auto found = waited_for_.find(ticket);
    if (found == waited_for_.end()) return;
    found->second = std::move(outcome);
    has_new_outcome_ = true;
}

void Appends::store(Tickets& tickets, client::Appended outcome) {
    const uint64_t ticket = tickets.extract(outcome.ticket).mapped();
    store(ticket, std::move(outcome));
}

void Appends::collect(Lane& lane) {
    client::Appended outcome;
    for (Numbering& one : lane.sessions)
        while (one.session->take(outcome)) {
            one.retired |= outcome.outcome == client::Outcome::unknown;
            if (&lane == &conditional_) refuse_failed_conditions(outcome);
            store(one.tickets, std::move(outcome));
        }
    if (lane.sessions.back().retired) open_session(lane);
    std::erase_if(lane.sessions, [](const Numbering& one) { return one.retired && one.tickets.empty(); });
}

void Appends::collect() {
    collect(plain_);
    collect(conditional_);
    client::Appended outcome;
    while (given_.take(outcome)) {
        release_numbered(given_tickets_.at(outcome.ticket));
        store(given_tickets_, std::move(outcome));
    }
}

void Appends::handle(io::Event& event) {
    for (Lane* lane : {&plain_, &conditional_})
        for (Numbering& one : lane->sessions) one.session->handle(event);
    given_.handle(event);
    if (const client::Links& links = plain_.sessions.back().session->links(); links.met()) {
        limits_ = links.limits();
        if (!signer_) signer_.emplace(*links.cluster(), links.genesis(), signing_secret_);
    }
    collect();
}

void Appends::end_turn(Instant now) {
    has_new_outcome_ = false;
    for (Queue* queue : {&plain_.queue, &conditional_.queue, &numbered_}) expire(*queue, now);
    send_plain();
    send_conditional();
    send_numbered();
    for (Lane* lane : {&plain_, &conditional_})
        for (Numbering& one : lane->sessions) one.session->end_turn(now);
    if (const Instant at = given_.run(now); at != kNever) clock_.wake_at(at);
    collect();
    if (has_new_outcome_) clock_.wake_at(now);  // The requests have already run in this turn.
}

void Appends::say_farewell() {
    for (Lane* lane : {&plain_, &conditional_}) lane->sessions.back().session->say_farewell();
}

}  // namespace raftd::gate
