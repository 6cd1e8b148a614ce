#include "base/shares.h"

#include "base/check.h"

namespace raftd {
namespace {

/// Returns the most by which one client reduces what is available to the others. Whatever one client does, the others
/// keep their part of a buffer.
uint64_t count_max_of(const Shares::Rule& rule) {
    return rule.is_buffer ? rule.limit / (rule.factor + 1) * rule.factor : UINT64_MAX;
}

}  // namespace

void Delays::add(std::string_view resource, const ClientId& culprit) {
    if (culprit.is_urgent() || culprit.name.empty()) return;
    Streak& streak = streaks_[resource];
    if (streak.culprit != culprit || now_ - streak.last_at > kGapMax) {
        streak.culprit = culprit;
        streak.first_at = now_;
    }
    streak.last_at = now_;
}

void Delays::add_alarms(Instant now, std::vector<std::string>& alarms) const {
    const size_t size_max = alarms.size() + kAlarmsMax;
    for (const auto& [resource, streak] : streaks_) {
        if (streak.last_at - streak.first_at < kAlarmTime || now - streak.last_at > kGapMax) continue;
        const std::string detail = "client=" + streak.culprit.name + " resource=" + std::string(resource);
        alarms.push_back(format_alarm(AlarmKind::client_delays_others, detail));
        if (alarms.size() == size_max) return;
    }
}

Shares::Shares(Rule rule, Delays& delays) : rule_(rule), delays_(delays), count_max_(count_max_of(rule)) {}

std::optional<Shares::Claim> Shares::try_claim(const ClientId& client, uint64_t amount) {
    Claim claim(*this, client);
    if (!claim.try_add(amount)) return std::nullopt;
    return claim;
}

void Shares::set_limit(uint64_t limit) {
    if (limit == rule_.limit) return;

    rule_.limit = limit;
    count_max_ = count_max_of(rule_);
    counted_ = 0;
    for (const auto& [client, account] : accounts_) counted_ += count(account.held);
}

LimitUsage Shares::largest(std::string_view name) const {
    LimitUsage usage{name};
    for (const auto& [client, account] : accounts_) {
        if (client.is_urgent() || account.held <= usage.used) continue;
        usage.used = account.held;
        usage.client = client.name;
    }

    usage.max = std::max<uint64_t>(share_of(usage.used), 2);
    return usage;
}

/// Returns the most that the client that has `held` may hold: the largest x with x <= factor * (available - x) + 1.
/// The extra unit lets a client that holds nothing have the last one.
uint64_t Shares::share_of(uint64_t held) const {
    const uint64_t others = counted_ - count(held);
    const uint64_t available = rule_.limit - std::min(rule_.limit, others);
    return (rule_.factor * available + 1) / (rule_.factor + 1);
}

Shares::Claim::Claim(Shares& shares, const ClientId& client)
    : Claim(shares, shares.accounts_.try_emplace(client).first) {}

Shares::Claim::Claim(Shares& shares, Accounts::iterator account) : shares_(&shares), account_(account) {
    ++account_->second.claims;
}

Shares::Claim::Claim(Claim&& other) noexcept
    : shares_(std::exchange(other.shares_, nullptr)),
      account_(other.account_),
      amount_(std::exchange(other.amount_, 0)) {}

Shares::Claim& Shares::Claim::operator=(Claim&& other) noexcept {
    if (this == &other) return *this;
    release();
    shares_ = std::exchange(other.shares_, nullptr);
    account_ = other.account_;
    amount_ = std::exchange(other.amount_, 0);
    return *this;
}

uint64_t Shares::Claim::room() const {
    const uint64_t allowed = share();
    return allowed - std::min(allowed, held_by_client());
}

bool Shares::Claim::admits(uint64_t more) const {
    const Rule& rule = shares_->rule_;
    const uint64_t step = rule.is_buffer ? std::min(more, rule.limit / 2) : more;
    if (fits(step)) return true;

    const Accounts::value_type* leader = shares_->leader_;
    const bool has_majority = leader != nullptr && leader->second.held > shares_->used_ / 2;
    if (has_majority && leader != &*account_) shares_->delays_.add(rule.name, leader->first);
    return false;
}

bool Shares::Claim::try_add(uint64_t more) {
    if (!admits(more)) return false;
    set(amount_ + more);
    return true;
}

void Shares::Claim::set(uint64_t amount) {
    Shares& shares = *shares_;
    uint64_t& held = account_->second.held;

    shares.counted_ -= shares.count(held);
    held += amount - amount_;
    shares.counted_ += shares.count(held);
    shares.used_ += amount - amount_;
    amount_ = amount;

    if (shares.leader_ == nullptr || held > shares.leader_->second.held) shares.leader_ = &*account_;
    DCHECK(amount_ <= held && held <= shares.used_ && shares.counted_ <= shares.used_);
}

Shares::Claim Shares::Claim::add_claim(uint64_t amount) const {
    Claim claim(*shares_, account_);
    claim.set(amount);
    return claim;
}

/// Returns the most that the client may hold now.
uint64_t Shares::Claim::share() const {
    if (!client().is_urgent()) return shares_->share_of(held_by_client());
    const uint64_t limit = shares_->rule_.limit + shares_->rule_.urgent_reserve;
    return limit - std::min(limit, shares_->used_ - held_by_client());
}

bool Shares::Claim::fits(uint64_t more) const {
    const uint64_t others = shares_->counted_ - shares_->count(held_by_client());
    return held_by_client() + more <= share() && (others <= shares_->limit() || client().is_urgent());
}

void Shares::Claim::release() {
    if (shares_ == nullptr) return;

    set(0);
    --account_->second.claims;
    if (account_->second.claims != 0) return;

    if (shares_->leader_ == &*account_) shares_->leader_ = nullptr;
    shares_->accounts_.erase(account_);
}

}  // namespace raftd
