#include "daemon/tails/tail_service.h"

#include <algorithm>

#include "daemon/tails/open_tail.h"
#include "proto/frame.h"
#include "proto/requests.h"

namespace raftd::daemon {
namespace {

using proto::TailCode;

constexpr int64_t kLagMsMax = int64_t{UINT32_MAX} * 2;  // larger than any max_lag_ms
/// Parking and waking cost as much as several visits, so a tail that receives one append after another stays active.
constexpr uint32_t kIdleVisitsMin = 16;

/// Returns the caller to whom the tail_open frame `bytes` charges its tail, or std::nullopt if it names none.
std::optional<std::string_view> find_charged_to(ByteView bytes) {
    proto::TailOpenWithOptions request;
    if (!proto::read_fixed(bytes, request) || (request.options & proto::kTailChargedTo) == 0) return std::nullopt;
    return as_text(bytes.subspan(request.open.size));
}

}  // namespace

TailService::TailService(Context& context, Replica& replica, LogReader& reader, TopicIndex& topic_index,
                         KeyIndex& key_index, Clients& clients, const state::State& state)
    : Component(context), LogListener(context), shared_{context,   replica, reader, topic_index,
                                                        key_index, clients, state} {}

bool TailService::on_open(ClientConn& conn, const io::Frame& frame) {
    proto::TailOpen open;
    if (!proto::read_fixed(frame.bytes.view(), open)) return false;
    const TailKey key{conn.id, frame.stream};
    if (active_.contains(key) || parked_.contains(key)) return false;

    // A gateway can charge the tail to the share of its caller.
    const std::optional<std::string_view> charged_to = find_charged_to(frame.bytes.view());
    if (charged_to && !proto::is_account_name(*charged_to)) {
        send_tail_end(shared_.clients, key, TailCode::bad_request);
        return true;
    }
    std::optional<Shares::Claim> claim = shared_.clients.tails().try_claim(conn.payer(charged_to.value_or("")));
    if (context_.stopping || !claim) {
        send_tail_end(shared_.clients, key, TailCode::busy);
        return true;
    }

    ++open_count_;
    const std::shared_ptr<Tail> tail =
        open_tail(shared_, conn, frame, open, std::make_shared<const Shares::Claim>(std::move(*claim)));
    if (!tail) return false;
    ++conn.tails;

    // The core requires read ids to be unique across restarts.
    const ReadId read_id{context_.dir.boots.own.number << 40 | open_count_};
    const bool follows = (open.flags & proto::kTailFollow) != 0;
    const Duration max_lag = milliseconds(follows ? 0 : open.max_lag_ms);
    Slot& slot = active_.emplace(key, Slot{tail, read_id, max_lag}).first->second;
    if (tail->is_done()) return true;

    // Decide how fresh this member must be. A topic that it does not know may just have been created, which only a new
    // read index can tell. A limit on the lag can reuse the latest round.
    if ((open.flags & proto::kTailLinearizable) != 0 || tail->names_unknown_topic())
        start_round(key, slot);
    else if (max_lag > Duration{} && last_confirmed_)
        slot.round = *last_confirmed_;  // visit() checks the age
    else if (max_lag > Duration{})
        start_round(key, slot);
    return true;
}

void TailService::deny(const ClientConn& conn, uint32_t stream) {
    send_tail_end(shared_.clients, {conn.id, stream}, TailCode::denied);
}

bool TailService::on_credit(ClientConn& conn, const io::Frame& frame) {
    proto::TailCredit grant;
    if (!proto::read_fixed(frame.bytes.view(), grant)) return false;

    // The tail may be parked, and only an active tail can use its credit.
    wake({conn.id, frame.stream});
    const auto found = active_.find({conn.id, frame.stream});
    if (found == active_.end()) return true;  // the tail has already ended
    found->second.tail->add_credit(grant.bytes);
    return true;
}

bool TailService::on_close(ClientConn& conn, const io::Frame& frame) {
    wake({conn.id, frame.stream});
    if (active_.erase({conn.id, frame.stream}) != 0) --conn.tails;
    return true;
}

void TailService::on_client_closed(const ClientConn& conn) {
    // Waking a tail also removes it from `waits_`.
    for (auto at = parked_.lower_bound({conn.id, 0}); at != parked_.end() && at->first.first == conn.id;)
        wake((at++)->first);
    active_.erase(active_.lower_bound({conn.id, 0}), active_.upper_bound({conn.id, UINT32_MAX}));
}

/// Starts a ReadIndex round for the tail in `slot`.
void TailService::start_round(const TailKey& key, Slot& slot) {
    slot.tail->on_read_index_requested();
    slot.round = {context_.now, context_.world.clock.wall()};
    slot.owns_round = true;
    pending_rounds_.emplace(slot.read_id, WaitingTail{key, slot.tail->claim()});
    shared_.replica.step(context_.now, raft::ev::Read{slot.read_id});
}

/// Forgets the round `read`. Returns the slot of the tail that waits for it, or nullptr if there is none.
TailService::Slot* TailService::finish_round(ReadId read) {
    const auto round = pending_rounds_.extract(read);
    return round.empty() ? nullptr : find_slot(round.mapped());
}

void TailService::on_read_confirmed(ReadId read, Index index) {
    Slot* slot = finish_round(read);
    if (slot == nullptr) return;
    slot->tail->on_read_index_confirmed();
    slot->round.index = index;
    slot->confirmed_at = context_.now;
    if (!last_confirmed_ || last_confirmed_->started < slot->round.started) last_confirmed_ = slot->round;
}

void TailService::on_read_failed(ReadId read) {
    const Slot* slot = finish_round(read);
    if (slot == nullptr) return;
    slot->tail->end(slot->max_lag > Duration{} ? TailCode::lagging : TailCode::unavailable);
}

/// Returns true if the tail's round may be older than the client accepts, allowing for a clock that runs slow by 1/64.
bool TailService::exceeds_max_lag(const Slot& slot) const {
    if (slot.max_lag == Duration{}) return false;
    const Duration steady = context_.now - slot.round.started;
    const int64_t wall_ms = unix_ms(context_.world.clock.wall()) - unix_ms(slot.round.started_wall);
    const Duration wall = milliseconds(std::clamp<int64_t>(wall_ms, 0, kLagMsMax));
    const Duration elapsed = std::max(steady, wall);
    return elapsed + Duration{elapsed.ns / 64} > slot.max_lag;
}

Instant TailService::catch_up_deadline(const Slot& slot) const {
    return std::max(slot.round.started, slot.confirmed_at) + context_.progress_timeout();
}

std::vector<io::ConnId> TailService::conns_awaiting_read_index() const {
    std::vector<io::ConnId> conns;
    for (const auto& [read, waiting] : pending_rounds_) conns.push_back(waiting.key.first);
    return conns;
}

void TailService::on_applied(const EntryHeader& header, const state::ApplyResult& effects) {
    const Index index{header.index};
    // A gap in the indexes means that a snapshot has replaced the state, which may have changed any floor.
    if (effects.topic_retention || !effects.deleted_topics.empty() || index != shared_.last_applied + 1)
        shared_.last_floor_change = index;
    shared_.last_applied = index;
    if (header.topic != kNoTopic && !parked_.empty()) appended_topics_.push_back(header.topic);
}

bool TailService::serve(const LogPoint& committed) {
    shared_.committed = committed;
    wake_tails();

    // The tails that had to wait in earlier turns go first, so that the order of the keys cannot starve them.
    for (TurnBudget* budget : budgets_.all()) budget->bytes = TurnBudget::kBytesMax;
    bool needs_turn = serve_awaiting_reads();
    for (TurnBudget* budget : budgets_.all()) needs_turn |= serve_awaiting_budget(*budget);

    has_waiters_ = false;
    for (auto next = active_.begin(); next != active_.end();) {
        const auto at = next++;
        const Tail& tail = *at->second.tail;
        ++visit_count_;
        // A tail that is still queued has no budget in this turn.
        const bool has_more = at->second.awaits_budget || visit(at->first, at->second);
        DCHECK(tail.check_invariants());
        needs_turn |= has_more;

        if (tail.is_done()) {
            if (ClientConn* conn = shared_.clients.find(at->first.first)) --conn->tails;
            active_.erase(at);
            continue;
        }

        // Decide what the tail waits for.
        if (tail.phase() == Tail::Phase::catching_up || tail.waits_for_commit()) has_waiters_ = true;
        if (tail.is_read_deferred()) needs_turn |= await_read(at->first, at->second);
        if (has_more) await_budget(at->first, at->second);
        if (!at->second.awaits_budget) park_if_idle(at);
    }
    return needs_turn;
}

/// Returns the slot of the tail for which `waiting` was queued, or nullptr if that tail is gone.
TailService::Slot* TailService::find_slot(const WaitingTail& waiting) {
    const auto found = active_.find(waiting.key);
    return found != active_.end() && found->second.tail->claim() == waiting.claim ? &found->second : nullptr;
}

/// Visits the tails whose deferred reads may start now. Returns true if another turn is needed immediately.
bool TailService::serve_awaiting_reads() {
    const auto can_read = [this](const WaitingTail& waiting) { return shared_.disk.admits(waiting.claim->client()); };
    bool needs_turn = false;
    while (const std::optional<WaitingTail> next = awaiting_reads_.take_if(can_read)) {
        Slot* slot = find_slot(*next);
        if (slot == nullptr) continue;
        slot->awaits_read = false;
        slot->tail->resume_deferred_read();
        needs_turn |= visit(next->key, *slot);
    }
    return needs_turn;
}

/// Spends `budget` on the tails that wait for it. Returns true if another turn is needed immediately.
///
/// One tail can use up the budget. A client's turn therefore covers all its waiting tails, or many tails with little to
/// send would get only a fraction of what that one tail gets.
bool TailService::serve_awaiting_budget(TurnBudget& budget) {
    bool needs_turn = false;
    TailClaim previous;
    while (budget.bytes != 0 && !budget.waiting.empty()) {
        std::optional<WaitingTail> next = previous ? budget.waiting.take_from(previous->client()) : std::nullopt;
        if (!next) next = budget.waiting.take();
        previous = next->claim;
        Slot* slot = find_slot(*next);
        if (slot == nullptr) continue;
        slot->awaits_budget = false;
        needs_turn |= visit(next->key, *slot);
    }
    return needs_turn || !budget.waiting.empty();
}

/// Queues a tail that has more to do, unless it is queued.
void TailService::await_budget(const TailKey& key, Slot& slot) {
    if (slot.awaits_budget) return;
    slot.awaits_budget = true;
    slot.tail->select_budget(budgets_).waiting.push(slot.tail->client(), {key, slot.tail->claim()});
}

/// Queues a tail whose read is deferred, unless it is queued. Returns true if the reads in its way have completed since
/// it was deferred. Otherwise their completion causes the next turn.
bool TailService::await_read(const TailKey& key, Slot& slot) {
    if (slot.awaits_read) return false;
    slot.awaits_read = true;
    awaiting_reads_.push(slot.tail->client(), {key, slot.tail->claim()});
    return shared_.disk.admits(slot.tail->client());
}

/// Gives a tail its share of the turn. Returns true if the tail needs another turn immediately.
bool TailService::visit(const TailKey& key, Slot& slot) {
    Tail& tail = *slot.tail;
    if (tail.is_done()) return false;
    if (tail.phase() == Tail::Phase::catching_up && exceeds_max_lag(slot)) {
        // If the tail's own read index is not reached in time, this member lags more than the client accepts. A read
        // index that was reused from another tail may simply be too old.
        if (slot.owns_round)
            tail.end(TailCode::lagging);
        else
            start_round(key, slot);
        return !tail.is_done();
    }

    uint64_t& budget = tail.select_budget(budgets_).bytes;
    if (budget == 0 && tail.is_expensive_to_start()) return true;

    // The tail may start once this member has every entry up to the read index.
    if (tail.phase() == Tail::Phase::catching_up) {
        if (slot.round.index <= std::min(shared_.committed.index, tail.last_readable())) {
            tail.seek(budget);
        } else if (context_.now >= catch_up_deadline(slot)) {
            // This member may stay behind for a long time, for example with a full disk. Let the client try another.
            tail.end(TailCode::lagging);
        }
    }

    const uint64_t frames_before = context_.counters.tail_frames;
    const bool has_more = !tail.is_done() && tail.serve(budget);
    if (context_.counters.tail_frames != frames_before) budget -= std::min(budget, TurnBudget::kBytesPerSend);
    return has_more;
}

Instant TailService::deadline() const {
    Instant at = reports_at_;
    for (const auto& [key, slot] : active_) {
        at = std::min(at, slot.tail->deadline());
        if (slot.tail->phase() != Tail::Phase::catching_up) continue;
        at = std::min(at, catch_up_deadline(slot));
        if (slot.max_lag > Duration{}) at = std::min(at, slot.round.started + slot.max_lag + milliseconds(1));
    }
    return at;
}

/// Parks the active tail at `at` if the tail has been idle for a while and only new entries can change that.
void TailService::park_if_idle(Slots::iterator at) {
    Slot& slot = at->second;
    if (slot.tail->idle_visits() < kIdleVisitsMin) return slot.tail->count_idle_visit();
    std::optional<TailWait> wait = slot.tail->find_wait();
    if (!wait) return;
    slot.wait = std::move(*wait);
    waits_.add(at->first, slot.wait);
    if (slot.tail->has_unreported_progress()) schedule_reports();
    parked_.insert(active_.extract(at));
}

/// Makes the tail `key` active if it is parked, and advances it to scanned_.
void TailService::wake(const TailKey& key) {
    auto node = parked_.extract(key);
    if (node.empty()) return;
    const auto at = active_.insert(std::move(node)).position;
    waits_.remove(at->first, at->second.wait);
    at->second.tail->skip_to(scanned_);
}

/// Wakes the tails that are concerned by anything that has happened since the previous call.
void TailService::wake_tails() {
    const state::State& state = shared_.state;

    // A change of floors or files can end any tail, so it wakes all of them.
    const TailInputs inputs{shared_.floors_changed(), shared_.trim_point(), shared_.reader.base().index,
                            shared_.has_later_files(), shared_.has_unswept_files()};
    if (inputs_ != inputs)
        while (!parked_.empty()) wake(parked_.begin()->first);
    inputs_ = inputs;

    // Wake the tails that wait for a point of the log or for a batch of certain topics.
    std::vector<TailKey> keys;
    // After a restart, the state can be ahead of the known commit index.
    waits_.find_reached(shared_.committed.index > state.applied() ? shared_.committed : state.point(), keys);
    std::ranges::sort(appended_topics_);
    appended_topics_.erase(std::unique(appended_topics_.begin(), appended_topics_.end()), appended_topics_.end());
    for (TopicId topic : appended_topics_) waits_.find_readers(topic, state.topics().name_of(topic), keys);
    appended_topics_.clear();
    for (const TailKey& key : keys) wake(key);

    // Advance `scanned_` only now. The tails that were woken above must still examine the new entries.
    const bool has_new_records = scanned_.lsn_next != state.point().lsn_next;
    scanned_ = state.point();
    if (context_.now >= reports_at_)
        wake_reporters();
    else if (has_new_records && waits_.has_reporters())
        schedule_reports();
    if (context_.options.simulated) check_parked();
}

/// Parked tails report their progress together, after a delay. A report at once would delay the acknowledgment of every
/// append that follows a pause.
void TailService::schedule_reports() { reports_at_ = std::min(reports_at_, context_.now + Tail::kProgressInterval); }

void TailService::wake_reporters() {
    reports_at_ = kNever;
    std::vector<TailKey> keys;
    waits_.find_reporters(keys);
    for (const TailKey& key : keys) {
        wake(key);
        active_.at(key).tail->expedite_report();
    }
}

/// Checks that no parked tail has anything to send. The cost is linear in the number of tails.
void TailService::check_parked() const {
    for (const auto& [key, slot] : parked_) {
        CHECK(!slot.tail->is_done() && !active_.contains(key));
        slot.tail->check_parked();
    }
}

bool TailService::check_invariants() const {
    if (parked_.empty()) {
        CHECK(waits_.is_empty());
    } else {
        const auto& [key, slot] = *parked_.begin();
        CHECK(!active_.contains(key) && !slot.tail->is_done());
        CHECK(!slot.awaits_budget && !slot.awaits_read);
        CHECK(slot.tail->phase() == Tail::Phase::streaming || slot.tail->phase() == Tail::Phase::awaiting_start);
    }
    if (!active_.empty()) {
        const Slot& slot = active_.begin()->second;
        const bool awaits_round = slot.tail->phase() == Tail::Phase::confirming && !slot.tail->is_done();
        CHECK(awaits_round == pending_rounds_.contains(slot.read_id));
        CHECK_IMPLIES(slot.awaits_read, slot.tail->is_read_deferred() && !awaiting_reads_.empty());
    }
    return shared_.disk.check_invariants();
}

}  // namespace raftd::daemon
