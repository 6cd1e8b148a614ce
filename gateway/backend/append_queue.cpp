#include "gateway/backend/append_queue.h"

#include <set>

#include "base/check.h"
#include "base/checksum.h"
#include "base/format.h"

namespace raftd::gateway {
namespace {

using client::Traffic;

/// A sequenced batch up to this size does not wait for the window of larger ones.
constexpr uint64_t kSmallBatchBytes = 64u << 10;
/// The conditional batches in flight may exceed this total size only if there is just one (see quotas.cpp).
constexpr uint64_t kConditionalBytesMax = 1u << 20;

/// Returns the options for the sequenced appender, whose bytes are limited by the callers' shares instead.
client::SessionOptions without_byte_limit(client::SessionOptions options) {
    options.window_bytes = UINT64_MAX;
    return options;
}

using ConditionSubject = std::pair<TopicId, uint64_t>;  // see AppendQueue::conditions_

/// Keys with the same hash only take turns. The hash is never 0, which stands for the position.
ConditionSubject subject_of_key(TopicId topic, const client::KeyVersion& condition) {
    return {topic, checksum(as_bytes(condition.key)) | 1};
}

/// Returns the subject of the first condition of `batch`, or std::nullopt if it has no condition.
std::optional<ConditionSubject> find_subject(const client::EncodedBatch& batch) {
    for (const client::AtomicTopic& topic : batch.topics) {
        if (topic.expected_position != Position{}) return ConditionSubject{topic.id, 0};
        if (!topic.key_conditions.empty()) return subject_of_key(topic.id, topic.key_conditions.front());
    }
    if (batch.is_conditional()) return ConditionSubject{batch.condition_scope().id(), 0};
    if (batch.key_conditions.empty()) return std::nullopt;
    return subject_of_key(batch.topic_id, batch.key_conditions.front());
}

/// Returns true if `batch` neither decides nor is decided by other conditional batches. The outcome of an atomic append
/// may concern any of its topics, and a deleted topic, a low feature level or a key may take precedence over a
/// position.
bool is_independent(const client::EncodedBatch& batch) { return batch.is_atomic || batch.is_checked(); }

}  // namespace

AppendQueue::AppendQueue(io::Network& network, io::Clock& clock, const client::SessionOptions& options)
    : network_(network),
      clock_(clock),
      options_(options),
      backlog_({.name = "append_backlog", .factor = 3, .is_buffer = true}, network.delays()),
      sequenced_{.appender{network, without_byte_limit(options)},
                 .small_bytes{{.name = "small_appends", .is_buffer = true}, network.delays()},
                 .large_bytes{{.name = "large_appends", .is_buffer = true}, network.delays()},
                 .slots{{.name = "append_slots", .limit = options.window_batches}, network.delays()}} {
    for (Lane& lane : lanes_) lane.current = open_session();
    resize_windows();
}

/// Keeps the windows within the gateway's share of the leader's append queue, which is three quarters of that queue.
/// The bulk, small and sequenced windows together take at most half of the queue. The last quarter covers the
/// conditional batches and the batches that exceed a window.
void AppendQueue::resize_windows() {
    const uint64_t leader_bytes = bulk_.current.session->pool().limits().append_queue_bytes_max;
    const uint64_t bytes =
        leader_bytes == 0 ? options_.window_bytes : std::min(options_.window_bytes, leader_bytes / 5);
    if (bytes == window_bytes_) return;

    window_bytes_ = bytes;
    sequenced_.large_bytes.set_limit(bytes);
    sequenced_.small_bytes.set_limit(bytes / 2);
    backlog_.set_limit(bytes * 2 / 3);  // one caller may queue half a window
}

AppendQueue::LaneSession AppendQueue::open_session() {
    ++options_.seed;
    auto session = std::make_unique<client::Session>(network_, clock_, options_);
    session->require_connection(true);  // Only a connected session learns of new members.
    return {std::move(session), {}};
}

/// Replaces the lane's current session, which continues only until its batches are decided.
void AppendQueue::retire_session(Lane& lane) {
    CHECK(!lane.retired);
    options_.endpoints.clear();  // The original endpoints may all have left the cluster.
    for (const client::ConnectionPool::Link& link : lane.current.session->pool().links())
        options_.endpoints.push_back(link.address);
    lane.retired = std::exchange(lane.current, open_session());
}

/// Keeps the queue sorted by rank, which grows with the bytes that a caller has queued, so that a batch does not wait
/// for the backlog of another caller (fair queueing). The batches of one caller stay in order.
void AppendQueue::insert_fairly(Queue& queue, QueuedBatch batch) {
    constexpr uint64_t kBatchCostBytes = 1024;  // the work for a batch apart from its bytes
    auto position = std::ranges::find(queue.rbegin(), queue.rend(), batch.caller(), &QueuedBatch::caller).base();
    if (!queue.empty()) batch.rank = (position == queue.begin() ? position : std::prev(position))->rank;
    batch.rank += batch.batch.frame.size() + kBatchCostBytes;
    while (position != queue.end() && position->rank <= batch.rank) ++position;
    queue.insert(position, std::move(batch));
}

/// Records a new batch and returns its kind of traffic. A writer stays a bulk writer until its bulk batches are
/// decided, so that no small batch overtakes them.
Traffic AppendQueue::add_undecided(uint64_t ticket, uint64_t bytes, const Origin& origin) {
    const uint64_t bytes_max = proto::small_writer_bytes(small_.current.session->pool().limits().batch_bytes_max);
    WriterLoad& load = writers_[origin.writer];
    const bool is_small = load.bulk_bytes == 0 && std::max(load.small_bytes + bytes, origin.request_bytes) <= bytes_max;
    const Traffic traffic = is_small ? Traffic::small : Traffic::bulk;

    load.bytes_of(traffic) += bytes;
    undecided_.emplace(ticket, UndecidedBatch{origin.writer, bytes, traffic, origin.caller});
    return traffic;
}

void AppendQueue::remove_undecided(uint64_t ticket, Outcome outcome) {
    const UndecidedBatch batch = std::move(undecided_.extract(ticket).mapped());
    // An unknown outcome counts, or else a caller could hide by disconnecting before each response.
    if (outcome != Outcome::refused) written_.add(clock_.now(), batch.caller, batch.bytes);

    WriterLoad& load = writers_.at(batch.writer);
    load.bytes_of(batch.traffic) -= batch.bytes;
    if (load.small_bytes + load.bulk_bytes == 0) writers_.erase(batch.writer);
}

uint64_t AppendQueue::submit(client::EncodedBatch batch,
                             const std::optional<client::SequencedAppender::BatchId>& batch_id, const Origin& origin) {
    const uint64_t ticket = ++last_ticket_;
    const Traffic traffic = add_undecided(ticket, batch.frame.size(), origin);
    Shares::Claim backlog(backlog_, {.name = origin.caller});
    // An ID makes a batch as safe to resend as a sequence number does, and in that lane no refusal stalls other
    // batches.
    const bool is_sequenced = batch_id || batch.has_id;
    if (!is_sequenced) backlog.set(batch.frame.size());

    QueuedBatch queued{ticket, std::move(batch), batch_id.value_or(client::SequencedAppender::BatchId{}),
                       clock_.now() + options_.timeout, std::move(backlog)};

    if (is_sequenced)
        sequenced_.queue.push_back(std::move(queued));
    else if (find_subject(queued.batch))
        insert_fairly(conditional_.queue, std::move(queued));
    else
        insert_fairly(traffic == Traffic::small ? small_.queue : bulk_.queue, std::move(queued));

    results_.emplace(ticket, std::nullopt);
    return ticket;
}

std::optional<client::AppendReceipt> AppendQueue::take_result(uint64_t ticket) {
    CHECK_LE(ticket, last_ticket_);
    const auto it = results_.find(ticket);
    if (it == results_.end() || !it->second) return std::nullopt;
    auto result = std::move(it->second);
    results_.erase(it);
    return result;
}

void AppendQueue::abandon(uint64_t ticket) {
    CHECK_LE(ticket, last_ticket_);
    results_.erase(ticket);

    // A sequenced batch is cancelled here if it is in flight. A queued batch is dropped later, by expire().
    const auto it = sequenced_.in_flight.find(ticket);
    if (it == sequenced_.in_flight.end()) return;
    sequenced_.appender.cancel(it->second.appender_ticket);
    sequenced_.tickets.erase(it->second.appender_ticket);
    sequenced_.in_flight.erase(it);
    remove_undecided(ticket, Outcome::unknown);
}

void AppendQueue::set_signing_secret(std::string secret) {
    signing_secret_ = std::move(secret);
    if (signer_) signer_->set_secret(signing_secret_);
}

bool AppendQueue::is_backlogged(const std::string& caller) {
    return !Shares::Claim(backlog_, {.name = caller}).admits(1);
}

/// Moves a batch into the lane's session. Returns false if the session's window is full, or if it has other batches and
/// would exceed `window_bytes`.
bool AppendQueue::send(Lane& lane, Queue::iterator queued, uint64_t window_bytes) {
    CHECK(!lane.retired);
    const uint64_t used = lane.current.session->appender().bytes();
    if (used != 0 && used + queued->batch.frame.size() > window_bytes) return false;

    const uint64_t ticket = lane.current.session->submit(queued->batch);
    if (ticket == 0) return false;
    lane.current.tickets.emplace(ticket, queued->ticket);
    lane.queue.erase(queued);
    return true;
}

/// Sends batches in the order of the queue. The bulk batches of a series wait until its small batches are decided,
/// because the lanes have different connections.
void AppendQueue::send_plain(Lane& lane, uint64_t window_bytes) {
    if (lane.retired) return;  // A series must not overtake its batches in a retired session.
    for (auto next = lane.queue.begin(); next != lane.queue.end();) {
        const auto queued = next++;
        const WriterLoad& load = writers_.at(undecided_.at(queued->ticket).writer);
        if (&lane == &bulk_ && load.small_bytes != 0) continue;
        if (!send(lane, queued, window_bytes)) return;
    }
}

/// Sends one conditional batch at a time for each topic, and one with an expected LSN. The outcome of such a batch
/// reveals the next position or LSN, which decides most of the batches that wait for it. Atomic appends and the appends
/// for one key take turns in the same way, because every failed condition stalls all other batches of the session.
void AppendQueue::send_conditional() {
    if (conditional_.retired) return;
    for (auto next = conditional_.queue.begin(); next != conditional_.queue.end();) {
        const auto queued = next++;
        const ConditionSubject subject = *find_subject(queued->batch);
        const ConditionInFlight in_flight{queued->ticket, last_ticket_, is_independent(queued->batch)};
        if (conditions_.contains(subject)) continue;
        if (!send(conditional_, queued, std::min(kConditionalBytesMax, window_bytes_))) return;
        conditions_.emplace(subject, in_flight);
    }
}

/// Moves a sequenced batch into its window, or returns false if the batch has to wait. A caller can keep batches in
/// flight by sending them out of order. Therefore any batch is admitted while its caller's share has room, so that even
/// the largest batch never needs the memory of another caller.
bool AppendQueue::send_sequenced(Queue::iterator queued) {
    const uint64_t size = queued->batch.frame.size();
    Shares::Claim bytes(size <= kSmallBatchBytes ? sequenced_.small_bytes : sequenced_.large_bytes, queued->caller());
    if (!bytes.admits(1)) return false;
    std::optional<Shares::Claim> slot = sequenced_.slots.try_claim(queued->caller());
    if (!slot) return false;

    const Traffic traffic = undecided_.at(queued->ticket).traffic;
    const uint64_t ticket = sequenced_.appender.submit(queued->batch, queued->batch_id, clock_.now(), traffic);
    CHECK_NE(ticket, 0u);  // the slots do not exceed the appender's window
    bytes.set(size);
    sequenced_.tickets.emplace(ticket, queued->ticket);
    sequenced_.in_flight.emplace(queued->ticket, SequencedInFlight{ticket, std::move(bytes), std::move(*slot)});
    sequenced_.queue.erase(queued);
    return true;
}

/// Sends the sequenced batches that fit. A batch that has to wait delays only later batches of its producer. Without a
/// producer, it delays the later batches with an ID of its caller.
void AppendQueue::send_sequenced() {
    std::set<std::pair<uint64_t, std::string>> blocked;
    for (auto next = sequenced_.queue.begin(); next != sequenced_.queue.end();) {
        const auto queued = next++;
        const uint64_t producer = queued->batch_id.producer;
        std::pair writer(producer, producer == 0 ? queued->caller().name : std::string());
        if (!blocked.contains(writer) && !send_sequenced(queued)) blocked.insert(std::move(writer));
    }
}

void AppendQueue::refuse(Queue& queue, Queue::iterator queued, client::Refusal refusal, Error cause,
                         Position next_position) {
    client::AppendReceipt result;
    result.count = queued->batch.count;
    result.refusal = refusal;
    result.next_position = next_position;
    result.error = std::make_shared<const Error>(std::move(cause));
    if (queued->batch.series) queued->batch.series->has_failed = true;
    store_result(queued->ticket, std::move(result));
    queue.erase(queued);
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
void AppendQueue::refuse_failed_conditions(uint64_t ticket, const client::AppendReceipt& result) {
    // The receipt names the subject only if that is the topic of an ordinary batch.
    const auto has_ticket = [&](const auto& entry) { return entry.second.ticket == ticket; };
    auto in_flight = conditions_.find({result.topic, 0});
    if (in_flight == conditions_.end() || !has_ticket(*in_flight))
        in_flight = std::ranges::find_if(conditions_, has_ticket);
    const TopicId subject = in_flight->first.first;
    const ConditionInFlight decided = in_flight->second;
    conditions_.erase(in_flight);
    if (decided.is_independent) return;

    // A commit or a failed condition reveals the next position or LSN. Any other outcome reveals nothing.
    const Scope scope(subject);
    const Position first = result.position_in(scope);
    const bool is_committed = result.outcome == Outcome::committed && first != Position{};
    const bool has_failed = result.outcome == Outcome::refused && result.refusal == client::Refusal::condition;
    if (!is_committed && !has_failed) return;
    const Position actual = is_committed ? first + result.count : result.next_position;

    Queue& queue = conditional_.queue;
    for (auto next = queue.begin(); next != queue.end();) {
        const auto queued = next++;
        if (is_independent(queued->batch)) continue;
        if (queued->ticket > decided.last_ticket || queued->batch.condition_scope().id() != subject) continue;
        const Position expected = queued->batch.expected();
        // After a commit, later numbers are left to the leader, because a caller may have pipelined its appends.
        if (expected == actual || (is_committed && expected > actual)) continue;
        const std::string message = fmt::format("the next {} is {}, not {}", scope.unit(), actual, expected);
        refuse(queue, queued, client::Refusal::condition, error(Errc::conflict, message), actual);
    }
}

void AppendQueue::store_result(uint64_t ticket, client::AppendReceipt result) {
    remove_undecided(ticket, result.outcome);
    const auto it = results_.find(ticket);
    if (it == results_.end()) return;
    CHECK(!it->second);  // a batch has one outcome
    it->second = std::move(result);
    has_new_outcome_ = true;
}

void AppendQueue::store_result(TicketMap& tickets, client::AppendReceipt result) {
    const uint64_t ticket = tickets.extract(result.ticket).mapped();
    store_result(ticket, std::move(result));
}

/// Stores the outcomes that one of the lane's sessions has reported. Returns true if any of them is unknown.
bool AppendQueue::collect_results(Lane& lane, LaneSession& sender) {
    bool has_unknown = false;
    client::AppendReceipt result;
    while (sender.session->take_result(result)) {
        has_unknown |= result.outcome == Outcome::unknown;
        if (&lane == &conditional_) refuse_failed_conditions(sender.tickets.at(result.ticket), result);
        store_result(sender.tickets, std::move(result));
    }
    return has_unknown;
}

void AppendQueue::collect_results() {
    for (Lane& lane : lanes_) {
        if (lane.retired) collect_results(lane, *lane.retired);
        // A session that has reported an unknown outcome gets no more batches, so that they cannot displace the result
        // that the caller may still resolve.
        const bool has_unknown = collect_results(lane, lane.current);
        if (has_unknown) retire_session(lane);
        if (lane.retired && lane.retired->tickets.empty()) lane.retired.reset();
    }

    client::AppendReceipt result;
    while (sequenced_.appender.take_result(result)) {
        sequenced_.in_flight.erase(sequenced_.tickets.at(result.ticket));
        store_result(sequenced_.tickets, std::move(result));
    }
}

void AppendQueue::handle(io::Event& event) {
    for (Lane& lane : lanes_) {
        if (lane.retired) lane.retired->session->handle(event);
        lane.current.session->handle(event);
    }
    sequenced_.appender.handle(event);

    // The signatures depend on the cluster's ID and genesis hash, which are known only once a member has responded.
    if (const client::ConnectionPool& links = small_.current.session->pool(); links.has_connected() && !signer_)
        signer_.emplace(*links.cluster(), links.genesis(), signing_secret_);

    collect_results();
}

void AppendQueue::end_turn(Instant now) {
    has_new_outcome_ = false;
    resize_windows();
    for (Queue* queue : {&small_.queue, &bulk_.queue, &conditional_.queue, &sequenced_.queue}) expire(*queue, now);

    send_plain(small_, window_bytes_ / 4);
    send_plain(bulk_, window_bytes_ * 3 / 4);
    send_conditional();
    send_sequenced();

    for (Lane& lane : lanes_) {
        if (lane.retired) lane.retired->session->end_turn(now);
        lane.current.session->end_turn(now);
    }
    if (const Instant when = sequenced_.appender.run(now); when != kNever) clock_.wake_at(when);

    collect_results();
    if (has_new_outcome_) clock_.wake_at(now);  // The requests have already run in this turn.
    DCHECK(check_invariants());
}

void AppendQueue::close_producers() {
    for (Lane& lane : lanes_) lane.current.session->close_producer();
}

bool AppendQueue::check_invariants() const {
    for (const Lane& lane : lanes_)
        CHECK_IMPLIES(lane.retired, !lane.retired->tickets.empty() && lane.current.tickets.empty());
    const LaneSession& sender = conditional_.retired ? *conditional_.retired : conditional_.current;
    CHECK_EQ(conditions_.size(), sender.tickets.size());
    CHECK_EQ(sequenced_.in_flight.size(), sequenced_.appender.size());
    CHECK_EQ(sequenced_.in_flight.size(), sequenced_.tickets.size());
    CHECK_EQ(sequenced_.in_flight.size(), sequenced_.slots.used());
    CHECK_EQ(writers_.empty(), undecided_.empty());

    // The remaining checks take linear time. They wait until the queues are short, because a wrong total persists.
    constexpr size_t kScannedBatchesMax = 32;
    if (undecided_.size() > kScannedBatchesMax) return true;
    for (const Lane& lane : lanes_) CHECK(std::ranges::is_sorted(lane.queue, {}, &QueuedBatch::rank));
    CHECK(std::ranges::is_sorted(sequenced_.queue, {}, &QueuedBatch::ticket));

    uint64_t bytes = 0;
    for (const Lane& lane : lanes_)
        for (const QueuedBatch& queued : lane.queue) bytes += queued.batch.frame.size();
    CHECK_EQ(bytes, backlog_.used());
    return true;
}

}  // namespace raftd::gateway
