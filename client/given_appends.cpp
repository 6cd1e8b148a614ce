#include "client/given_appends.h"

#include <algorithm>
#include <utility>

#include "client/producer.h"

namespace raftd::client {
namespace {

using proto::AppendCode;

constexpr uint32_t kStreamMask = 0x7fffffff;

}  // namespace

uint64_t GivenAppends::submit(Batch batch, const Number& number, Instant now) {
    if (open_.size() >= options_.window_batches) return 0;
    if (bytes_ > 0 && bytes_ + batch.frame.size() > options_.window_bytes) return 0;
    Open& open = open_[++last_ticket_];
    bytes_ += batch.frame.size();
    open.result.ticket = last_ticket_;
    open.result.count = batch.count;
    open.result.producer = number.producer;
    open.result.sequence = number.sequence;
    open.batch = std::move(batch);
    open.number = number;
    open.until = now + options_.timeout;
    return last_ticket_;
}

bool GivenAppends::take(Appended& into) {
    if (finished_.empty()) return false;
    into = std::move(finished_.back());
    finished_.pop_back();
    return true;
}

void GivenAppends::cancel(uint64_t ticket) {
    bytes_ -= open_.at(ticket).batch.frame.size();
    open_.erase(ticket);
}

void GivenAppends::finish(Place at, Outcome outcome) {
    at->second.result.outcome = outcome;
    bytes_ -= at->second.batch.frame.size();
    finished_.push_back(std::move(at->second.result));
    open_.erase(at);
}

/// What an earlier attempt left in doubt, a later refusal doesn't settle: the network may still hold its
/// frame.
void GivenAppends::refuse(Place at, Refusal refusal, Errc code, std::string why) {
    Open& open = at->second;
    open.result.refusal = refusal;
    open.result.why = shared_error(open.maybe ? Errc::unknown : code, std::move(why));
    finish(at, open.maybe ? Outcome::unknown : Outcome::refused);
}

void GivenAppends::put_off(Open& open, std::string why, Instant now) {
    open.sent = false;
    open.retry_at = now + options_.backoff_max / 4;
    open.trouble = shared_error(Errc::unavailable, std::move(why));
}

/// A batch with a lower number of the same producer is still on its way.
bool GivenAppends::follows_another(const Open& open) const {
    return std::any_of(open_.begin(), open_.end(), [&](const auto& one) {
        const Number& other = one.second.number;
        return other.producer == open.number.producer && other.epoch == open.number.epoch &&
               other.sequence < open.number.sequence;
    });
}

void GivenAppends::take_item(const proto::AppendDoneItem& item, NodeId leader, Instant now) {
    const uint64_t back = (last_ticket_ - item.stream) & kStreamMask;
    const Place at = open_.find(last_ticket_ - back);
    if (at == open_.end() || !at->second.sent) return;
    Open& open = at->second;
    Appended& result = open.result;
    switch (item.code) {
        case AppendCode::repeated:
        case AppendCode::repeated_forgotten: result.repeated = !open.maybe; [[fallthrough]];
        case AppendCode::committed:
            result.first = Lsn{item.code == AppendCode::repeated_forgotten ? 0 : item.lsn_first};
            result.term = Term{item.term};
            result.timestamp_ms = item.timestamp_ms;
            return finish(at, Outcome::committed);
        case AppendCode::not_leader:
            links_.suggest_leader(leader);
            return put_off(open, "no leader took it", now);
        case AppendCode::busy:
            result.refusal = Refusal::busy;
            return put_off(open, "the leader is busy", now);
        case AppendCode::disk_full:
            result.refusal = Refusal::disk_full;
            return put_off(open, "too little disk space is left at the leader, or on most members", now);
        case AppendCode::retry:
        case AppendCode::refused: return put_off(open, "the leader took no appends for the moment", now);
        case AppendCode::bad_batch:
        case AppendCode::too_large:
        case AppendCode::denied:
        case AppendCode::condition_failed:
        case AppendCode::fenced:
        case AppendCode::expired:
        case AppendCode::out_of_order:
        case AppendCode::sequence_reused: return take_refusal(at, item, now);
        case AppendCode::unknown: break;
    }
    open.maybe = true;  // a code that is newer than this program says nothing about the log either
    put_off(open, "the leader stepped down before it was committed", now);
}

/// It won't land unless somebody changes something.
void GivenAppends::take_refusal(Place at, const proto::AppendDoneItem& item, Instant now) {
    Open& open = at->second;
    const std::string id = "producer " + std::to_string(open.number.producer);
    open.result.observed = Lsn{item.lsn_first};
    switch (item.code) {
        case AppendCode::bad_batch:
            return refuse(at, Refusal::other, Errc::bad_input, "the member found the batch malformed");
        case AppendCode::too_large:
            return refuse(at, Refusal::too_large, Errc::bad_input, "it is larger than the cluster allows");
        case AppendCode::denied:
            return refuse(at, Refusal::other, Errc::denied, "this program may not append");
        case AppendCode::condition_failed:
            return refuse(at, Refusal::condition, Errc::conflict,
                          "the next LSN is " + std::to_string(item.lsn_first));
        case AppendCode::fenced:
            return refuse(at, Refusal::fenced, Errc::conflict,
                          id + " was opened again: its epoch is " + std::to_string(item.lsn_first));
        case AppendCode::expired:
            return refuse(at, Refusal::expired, Errc::conflict, "there is no " + id + ", or not any more");
        case AppendCode::out_of_order:
            // A refusal may come late, and speak of when the one before hadn't landed: the next one counts.
            if (!std::exchange(open.alone, !follows_another(open)) || !open.alone)
                return put_off(open, "the batch before it didn't land", now);
            return refuse(at, Refusal::out_of_order, Errc::conflict,
                          "the last sequence of " + id + " is " + std::to_string(item.lsn_first));
        case AppendCode::sequence_reused:
            open.maybe = false;  // whatever came of an attempt, these bytes aren't there
            return refuse(at, Refusal::reused, Errc::conflict,
                          id + " has appended something else under this sequence");
        default: return;
    }
}

void GivenAppends::handle(io::Event& event) {
    if (!links_.handle(event)) return;
    const auto& frame = std::get<io::Frame>(event.what);
    if (static_cast<proto::FrameType>(frame.type) != proto::FrameType::append_done || frame.conn != conn_)
        return;
    const ByteView payload = frame.bytes.view();
    proto::AppendDone done;
    const bool good =
        proto::read_fixed(payload, done) &&
        proto::fixed_size(payload) >= sizeof done + uint64_t{done.count} * sizeof(proto::AppendDoneItem);
    if (!good) {
        links_.fail(*links_.ready(conn_), event.now, Errc::failed, "sent a malformed answer");
        return;
    }
    for (uint32_t i = 0; i < done.count; ++i) {
        proto::AppendDoneItem item;
        std::memcpy(&item, payload.data() + sizeof done + i * sizeof item, sizeof item);
        take_item(item, NodeId{done.leader}, event.now);
    }
}

/// The connection is gone; what was on it may have reached the log.
void GivenAppends::lose(Instant now) {
    conn_ = io::kNoConn;
    for (auto& [ticket, open] : open_) {
        if (!open.sent) continue;
        open.maybe = true;
        put_off(open, "the connection ended before the answer", now);
        open.retry_at = now;
    }
}

void GivenAppends::end_late(Instant now) {
    for (auto at = open_.begin(); at != open_.end();) {
        const Place late = at++;
        Open& open = late->second;
        if (now < open.until) continue;
        open.maybe |= open.sent;
        if (!open.trouble || !links_.any_ready())
            open.trouble = links_.any_ready()
                               ? shared_error(Errc::unavailable, "no leader answered")
                               : std::make_shared<const Error>(links_.failure(Errc::unreachable));
        open.result.why = open.maybe ? shared_error(Errc::unknown, "no answer in time: " + open.trouble->what)
                                     : open.trouble;
        finish(late, open.maybe ? Outcome::unknown : Outcome::refused);
    }
}

/// Each begins a run of its own (proto/client.h, kAppendRun): what order they must have, their numbers say.
void GivenAppends::send(Links::Link& link, Instant now) {
    parts_.clear();
    uint64_t queued = network_.queued_bytes(link.conn);
    for (auto& [ticket, open] : open_) {
        if (queued >= io::Network::kHighWaterBytes) break;
        if (open.sent || now < open.retry_at) continue;
        open.batch.add_to(parts_, {static_cast<uint32_t>(ticket) & kStreamMask, proto::kAppendRun,
                                   open.number.producer, open.number.epoch, open.number.sequence});
        open.sent = true;
        queued += open.batch.frame.size();
    }
    if (!parts_.empty()) network_.send(link.conn, parts_);
    parts_.clear();
}

Instant GivenAppends::run(Instant now) {
    links_.expire(now);
    if (conn_ != io::kNoConn && links_.ready(conn_) == nullptr) lose(now);
    end_late(now);
    Wants wants;
    wants.leader = !open_.empty();
    wants.any = true;  // membership changes arrive only over an open connection
    Instant at = kNever;
    if (!open_.empty()) {
        Links::Link* const leader = links_.ready_leader();
        Links::Link* link = leader;
        if (link == nullptr && !links_.leader_may_come()) link = links_.next_ready();
        // Those on the old connection are answered there, or lost with it.
        const bool under_way =
            std::any_of(open_.begin(), open_.end(), [](const auto& one) { return one.second.sent; });
        if (link != nullptr && !under_way) conn_ = link->conn;
        if (Links::Link* chosen = links_.ready(conn_)) {
            if (leader == nullptr || leader == chosen) send(*chosen, now);  // else none is added there
            links_.watch(*chosen, links_.patience());
        }
        for (const auto& [ticket, open] : open_) {
            at = std::min(at, open.until);
            if (!open.sent && open.retry_at > now) at = std::min(at, open.retry_at);
        }
    }
    links_.dial(now, wants);
    return std::min(at, links_.deadline());
}

}  // namespace raftd::client
