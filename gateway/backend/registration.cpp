#include "gateway/backend/registration.h"

#include "base/check.h"
#include "base/features.h"

namespace raftd::gateway {
namespace {

constexpr Duration kHeartbeatWait = seconds(1), kRefusalRetryDelay = milliseconds(500);
/// If the leader does not confirm the shutdown in this time, it notices the closed connection instead.
constexpr Duration kLeaveTimeout = milliseconds(500);

bool is_own_key_revoked(const client::ConnectionPool& pool) {
    return std::ranges::count(pool.links(), Reason::certificate_revoked, &client::ConnectionPool::Link::reason) != 0;
}

}  // namespace

Registration::Registration(io::Network& network, io::Clock& clock, client::Session& callers,
                           std::optional<pb::GatewayInfo> self, LogSink* log,
                           std::function<void(pb::GatewayHeartbeat&)> describe)
    : callers_(callers),
      session_(network, clock, callers.options()),
      call_(session_.leader_call()),
      self_(self.value_or(pb::GatewayInfo())),
      log_(log),
      describe_(std::move(describe)),
      state_(self ? State::joining : State::stopped),
      confirmed_at_(self ? kDistantPast : kNever) {
    // The lowest bit keeps the incarnation from being 0.
    self_.set_incarnation(Random(session_.options().seed).next() | 1);
}

/// Returns true if a heartbeat is due as soon as `retry_at_` has passed.
bool Registration::needs_heartbeat() const {
    return state_ != State::stopped && !call_.is_active() && callers_.pool().has_connected();
}

bool Registration::run(Instant now) {
    const auto summarize = [this] { return std::tuple(state_, table_.version(), tokens_.version()); };
    const auto before = summarize();

    const std::optional<client::LeaderResponse> response = call_.take_response();
    const bool is_heartbeat_over = response || call_.last_error() || now >= expires_at_;
    if (state_ == State::leaving && is_heartbeat_over) {
        call_.cancel();
        state_ = State::stopped;
        expires_at_ = kNever;
    } else if (response && response->error) {
        on_refusal(*response->error, now);
    } else if (response) {
        callers_.suggest_leader(response->responder);
        on_lease(response->message->gateway_lease(), now);
    }

    if (state_ == State::live && now >= expires_at_) {
        state_ = State::expired;
        expires_at_ = kNever;
        if (log_ != nullptr)
            LogLine(*log_, LogLevel::warn, "lease_expired")(
                "message", call_.last_error() ? call_.last_error()->message : session_.pool().summary());
    }

    // The removal of a member revokes its gateway's key, so no heartbeat reaches the leader to be refused.
    if (state_ == State::expired && confirmed_at_ != kDistantPast && is_own_key_revoked(session_.pool()))
        on_refusal(error(Errc::not_found, "the gateway's certificate was revoked",
                         "stop the gateway if its member was removed or replaced"),
                   now);

    if (needs_heartbeat() && now >= retry_at_) send_heartbeat(now);
    CHECK_EQ(expires_at_ != kNever, state_ == State::live || state_ == State::leaving);
    return summarize() != before;
}

Instant Registration::deadline() const {
    if (call_.has_response()) return kDistantPast;
    return needs_heartbeat() ? std::min(expires_at_, retry_at_) : expires_at_;
}

// The leader confirms a new token only after every gateway with a lease has received it. The leader may end the lease
// in its last third, or when the connection breaks, so only the leader's next response settles an unknown token then.
TokenFreshness Registration::token_freshness(Instant now) const {
    if (confirmed_at_ == kNever) return {};
    const bool is_live = state_ == State::live;
    const bool is_awaited = is_live && !call_.last_error() && now < expires_at_ - (expires_at_ - confirmed_at_) / 3;
    return {.is_known = confirmed_at_ != kDistantPast,
            .is_current = is_live,
            .complete_at = is_awaited ? kNever : confirmed_at_};
}

void Registration::leave(Instant now) {
    const bool is_live = state_ == State::live;
    state_ = is_live ? State::leaving : State::stopped;
    expires_at_ = is_live ? now + allow_for_distance(kLeaveTimeout, session_.pool().round_trip()) : kNever;
    self_.set_state(pb::GatewayInfo::STOPPED);
    if (is_live)
        send_heartbeat(now);
    else
        call_.cancel();
}

void Registration::send_heartbeat(Instant now) {
    pb::Request request;
    pb::GatewayHeartbeat& heartbeat = *request.mutable_gateway_heartbeat();
    *heartbeat.mutable_gateway() = self_;
    describe_(heartbeat);
    heartbeat.set_feature_level(feature_level_max());
    heartbeat.set_table_version(table_.version());
    heartbeat.set_tokens_version(tokens_.version());

    if (state_ == State::live) {
        // A call abandons its connection after half of the session's timeout.
        const Duration wait = std::min({kHeartbeatWait, session_.options().timeout / 4, (expires_at_ - now) / 4});
        heartbeat.set_wait_ms(static_cast<uint64_t>(wait.ms()));
    }

    call_.start(request.SerializeAsString());
}

// The lease is counted from the request, because the response may have waited in a socket while this process was
// paused.
void Registration::on_lease(const pb::GatewayLease& lease, Instant now) {
    const uint64_t epoch_before = coordinator_epoch();
    lease_ = lease;
    if (lease.has_table()) table_ = std::move(*lease_.mutable_table());
    if (lease.has_tokens()) tokens_ = std::move(*lease_.mutable_tokens());
    if (coordinator_epoch() != epoch_before) groups_ = std::move(*lease_.mutable_groups());
    lease_.clear_table();
    lease_.clear_tokens();
    lease_.clear_groups();

    last_refusal_.clear();
    confirmed_at_ = call_.sent_at();
    const Instant expires_at = call_.sent_at() + milliseconds(static_cast<int64_t>(lease.lease_ms()));
    if (expires_at <= now) return;

    expires_at_ = expires_at;
    if (state_ == State::live) return;
    state_ = State::live;
    if (log_ != nullptr) LogLine(*log_, LogLevel::info, "registered")("id", id());
}

void Registration::on_refusal(const Error& cause, Instant now) {
    retry_at_ = now + kRefusalRetryDelay;
    if (cause.code == Errc::not_found && load_id_) {
        const uint64_t current_id = load_id_();
        if (current_id != 0) self_.set_id(current_id);
        if (current_id == 0 && id() != 0) {  // the member was removed, and its successor may need the ports
            state_ = State::stopped;
            expires_at_ = kNever;
            return;
        }
    }

    if (state_ == State::live) expires_at_ = now;
    // A gateway that the leader refuses can still read new records, but no revocation will ever reach it.
    confirmed_at_ = kDistantPast;

    // A refusal repeats with every retry, so it is logged only when its message changes.
    if (cause.message == last_refusal_) return;
    last_refusal_ = cause.message;
    if (log_ == nullptr) return;
    LogLine(*log_, cause.code == Errc::not_found ? LogLevel::warn : LogLevel::error, "not_registered")(
        "message", cause.message)("hint", cause.hint);
}

}  // namespace raftd::gateway
