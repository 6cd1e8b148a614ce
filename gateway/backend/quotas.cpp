#include "gateway/backend/quotas.h"

#include <algorithm>
#include <span>
#include <utility>

#include "base/check.h"
#include "gateway/backend/fiber.h"
#include "io/http.h"
#include "proto/gateways.h"

namespace raftd::gateway {
namespace {

/// Queries of both kinds share a connection with all readers, and a member stops reading a connection at 64 open
/// requests. The rest is for the gateway's own requests, such as its lookup of topic IDs.
constexpr uint64_t kQueriesMax = 32, kCallerQueriesMax = 8, kListsMax = 1;
constexpr uint64_t kProducerQueriesMax = 28, kCallerProducerQueriesMax = 24;
/// A few requests with a stack wait for something other than a query.
constexpr uint64_t kCallerStacksMax = kCallerQueriesMax + 4;
/// An overdraft holds at most a partial record, the previous record, and a batch of empty records with their offsets.
constexpr uint64_t kOverdraftMib = 4;
/// A request needs a few turns, so one busy caller delays the requests of others by a few times kCallerTimePerTurn.
constexpr Duration kCallerTimePerTurn = milliseconds(20);
/// A caller repays excess time in later turns, but not all of it, because the process may have been paused.
constexpr Duration kBusyTimeMax = kCallerTimePerTurn * 10;
/// Limits the steps in a turn even if the clock does not advance, as in the simulator.
constexpr Duration kStepTimeMin = microseconds(5);

/// One use of memory. Every use gets its minimum. Memory beyond the sum of the minimums is divided in proportion to
/// the difference between the two sizes, so a use whose sizes are equal never grows.
struct BudgetRow {
    uint64_t MemoryBudget::*field;
    uint64_t minimum_mib, default_mib;
};

/// Lists all uses of memory except connections, for records of up to 1 MiB. Readers and Kafka producers reserve memory
/// for the largest batch. The margin covers the rest of a batch of 4 MiB in the fixed uses and in overdrafts.
/// docs/reference/settings.md lists what the table does not cover.
constexpr BudgetRow kBudgetRows[] = {
    // The code, the connections to the members, the cluster's status and events, and the dashboard's history.
    {&MemoryBudget::fixed_bytes, 16, 16},
    // The one response that is being encoded, and its copy.
    {&MemoryBudget::fixed_bytes, 20, 20},
    // The list that the leader has sent. The largest is a page of 10,000 cursors with the longest names, escaped.
    // It is freed before its 12 MiB of JSON are copied, so the copy may use this memory too.
    {&MemoryBudget::fixed_bytes, 6 * kListsMax, 6 * kListsMax},
    // The step that takes an upload over the limit, the conditional batches, and an entry beyond the broadcast's
    // window.
    {&MemoryBudget::fixed_bytes, 4, 4},
    // Sequenced batches count as uploads, but remain in the socket's send queue if their callers disconnect.
    {&MemoryBudget::fixed_bytes, 5, 5},
    {&MemoryBudget::upload_bytes, 4, 23},
    {&MemoryBudget::overdraft_bytes, 2 * kOverdraftMib, 4 * kOverdraftMib},
    // A single reader and a single response are never refused, so the minimum covers the largest of each.
    {&MemoryBudget::download_bytes, 23, 31},
    {&MemoryBudget::append_bytes, 2, 11},
    {&MemoryBudget::broadcast_bytes, 2, 6},
    {&MemoryBudget::topic_cache_bytes, 0, 2},
    {&MemoryBudget::stack_bytes, 1, 4},
    // The last kKafkaRows apply only to a gateway with a Kafka listener.
    {&MemoryBudget::kafka_state_bytes, 2, 14},
    {&MemoryBudget::compressed_bytes, 0, 2},
};
constexpr size_t kKafkaRows = 2;

}  // namespace

MemoryBudget::MemoryBudget(const conf::GatewaySettings& settings) : margin_bytes(settings.memory_bytes_max / 16) {
    const auto rows = std::span(kBudgetRows).first(std::size(kBudgetRows) - (settings.kafka.empty() ? kKafkaRows : 0));
    uint64_t assigned = margin_bytes + settings.connections_max * conf::kGatewayConnectionBytes, shares = 0;
    for (const BudgetRow& row : rows) {
        assigned += row.minimum_mib << 20;
        shares += row.default_mib - row.minimum_mib;
    }

    const uint64_t share_bytes = (std::max(settings.memory_bytes_max, assigned) - assigned) / shares;
    for (const BudgetRow& row : rows)
        this->*row.field += (row.minimum_mib << 20) + (row.default_mib - row.minimum_mib) * share_bytes;
}

Quotas::Quotas(const conf::GatewaySettings& settings, Delays& delays)
    : delays_(delays),
      pools_(make_pools(settings, delays)),
      overdrafts_max_(MemoryBudget(settings).overdraft_bytes / (kOverdraftMib << 20)) {}

/// Returns the pools in the order of Resource.
Quotas::Pools Quotas::make_pools(const conf::GatewaySettings& settings, Delays& delays) {
    const MemoryBudget budget(settings);
    const auto pool_of = [&](Shares::Rule rule, uint64_t caller_max) { return Pool{{rule, delays}, caller_max}; };

    // An eighth of the connections remains for health checks and for clients that have not authenticated yet.
    // Likewise, an eighth of the requests remains for requests other than streams.
    const uint64_t requests = settings.connections_max * 7 / 8;
    return {pool_of({"requests", requests, 7}, settings.caller_connections_max),
            pool_of({"streams", requests * 7 / 8, 7}, settings.caller_streams_max),
            // MemoryBudget covers the excess of a caller in the two buffers.
            pool_of({"uploads", budget.upload_bytes, 3, true}, settings.caller_buffer_bytes_max),
            pool_of({"downloads", budget.download_bytes, 3, true}, settings.caller_buffer_bytes_max),
            pool_of({"queries", kQueriesMax, 3}, kCallerQueriesMax),
            pool_of({"producer_queries", kProducerQueriesMax, 7}, kCallerProducerQueriesMax),
            pool_of({"lists", kListsMax, 1}, 1), pool_of({"kafka_bytes", budget.kafka_state_bytes, 7}, UINT64_MAX),
            // One caller can reach the documented limits. The seventh beyond them is for other callers.
            pool_of({"groups", proto::kGroupsMax * 8 / 7 + 1, 7}, proto::kGroupsMax),
            pool_of({"group_members", proto::kGroupMembersMax * 8 / 7 + 1, 7}, proto::kGroupMembersMax),
            pool_of({"stacks", budget.stack_bytes / Fiber::kStackBytes, 3}, kCallerStacksMax), pool_of({"turns"}, 0)};
}

bool Quotas::consume_progress() { return std::exchange(has_progress_, false); }

std::vector<LimitUsage> Quotas::limits() const {
    constexpr uint64_t kKafkaStepBytes = 4u << 10;  // enough for a typical member of a group
    std::vector<LimitUsage> all;
    // A request needs `step`. The caller that holds the most is the first to be refused.
    const auto add = [&](Resource resource, std::string_view name, std::string_view caller_name, uint64_t step) {
        if (limit(resource) == 0) return;
        const LimitUsage largest = pool(resource).shares.largest(name);
        const bool is_refusing = used(resource) + step > limit(resource) || largest.used + step > largest.max;
        all.push_back({name, used(resource), limit(resource), is_refusing, is_refusing ? largest.client : ""});
        if (caller_name.empty()) return;
        all.push_back(
            {.name = caller_name, .used = largest.used, .max = pool(resource).caller_max, .client = largest.client});
    };

    add(Resource::connections, "requests", "caller_requests", 1);
    add(Resource::streams, "streams", "caller_streams", 1);
    add(Resource::kafka_state_bytes, "kafka_bytes", {}, kKafkaStepBytes);
    return all;
}

void Quotas::release(Accounts::iterator account) {
    --account->second.references;
    if (account->second.references == 0) accounts_.erase(account);
}

Quotas::Usage::Usage(Quotas& quotas, const std::string& caller)
    : quotas_(quotas), account_(quotas.accounts_.try_emplace(caller).first), first_ticket_(++quotas.last_ticket_) {
    ++account_->second.references;
}

Quotas::Usage::~Usage() {
    for (size_t index = 0; index < kResources; ++index) {
        if (tickets_[index] != 0) leave_queue(index);
        if (held_[index] != 0) set(static_cast<Resource>(index), 0);
    }
    end_overdraft();
    quotas_.release(account_);
}

/// Returns the claim that all requests of the caller have together.
Shares::Claim& Quotas::Usage::claim(size_t index) const {
    std::optional<Shares::Claim>& slot = account_->second.claims[index];
    if (!slot) slot.emplace(quotas_.pools_[index].shares, ClientId{.name = caller()});
    return *slot;
}

bool Quotas::Usage::fits(size_t index, uint64_t amount) const {
    const uint64_t held = account_->second.held(index);
    // A caller must stay within its quota and its share. A request or record that is larger than the quota must not
    // wait forever, so it is admitted while the caller holds nothing else.
    if (held != 0 && held + amount > quotas_.pools_[index].caller_max) return false;
    return claim(index).admits(amount);
}

bool Quotas::Usage::is_next(size_t index, uint64_t ticket) const {
    const Account& account = account_->second;
    if (!account.queues[index].empty() && *account.queues[index].begin() < ticket) return false;
    // A single list cannot be divided into shares, so the callers take turns.
    return index != static_cast<size_t>(Resource::lists) ||
           std::ranges::none_of(quotas_.pools_[index].waiting,
                                [&](const Account* other) { return other->listed_at < account.listed_at; });
}

bool Quotas::Usage::try_add(Resource resource, uint64_t amount) {
    if (!fits(static_cast<size_t>(resource), amount)) return false;
    set(resource, held(resource) + amount);
    return true;
}

bool Quotas::Usage::acquire(Resource resource, uint64_t amount, bool may_overdraw) {
    const auto index = static_cast<size_t>(resource);
    const bool is_upload = resource == Resource::upload_bytes;

    // Older uploads go first, because finishing them frees memory. Downloads take turns.
    uint64_t ticket = tickets_[index];
    if (ticket == 0) ticket = is_upload ? first_ticket_ : ++quotas_.last_ticket_;
    const bool is_first = is_next(index, ticket);

    // Queued uploads leave a margin for the small uploads that use try_add().
    const Pool& pool = quotas_.pools_[index];
    const bool has_capacity =
        fits(index, amount + (is_upload ? std::min(pool.shares.limit(), pool.caller_max) / 16 : 0));

    if (is_upload && is_first) {
        if (has_capacity)
            end_overdraft();
        else if (may_overdraw)
            try_start_overdraft(amount);
    }

    const bool is_overdrawing = is_upload && overdraft_base_;
    if ((is_first && has_capacity) || is_overdrawing) {
        leave_queue(index);
        set(resource, held(resource) + amount);
        if (resource == Resource::lists) account_->second.listed_at = ++quotas_.last_ticket_;
        return true;
    }

    enter_queue(index, ticket);
    return false;
}

bool Quotas::Usage::wait_for_share(Resource resource) {
    const auto index = static_cast<size_t>(resource);
    const bool is_within = claim(index).is_within_share();
    if (is_within)
        leave_queue(index);
    else
        enter_queue(index, ++quotas_.last_ticket_);
    return is_within;
}

bool Quotas::Usage::acquire_turn() {
    constexpr auto kIndex = static_cast<size_t>(Resource::turns);
    Account& account = account_->second;
    // The caller repays its used time at the rate of kCallerTimePerTurn for each turn that has passed.
    const auto turns = static_cast<int64_t>(quotas_.turn_ - std::exchange(account.turn, quotas_.turn_));
    account.busy = account.busy - std::min(account.busy, kCallerTimePerTurn * turns);

    const uint64_t ticket = tickets_[kIndex] != 0 ? tickets_[kIndex] : ++quotas_.last_ticket_;
    if (account.busy < kCallerTimePerTurn && is_next(kIndex, ticket)) {
        // This request may have been delayed by another caller that used up its time in this turn or the previous one.
        const bool follows_overtime = quotas_.turn_ <= quotas_.overtime_turn_ + 1;
        if (follows_overtime && quotas_.overtime_caller_.name != caller())
            quotas_.delays_.add("turns", quotas_.overtime_caller_);
        leave_queue(kIndex);
        return true;
    }

    if (account.busy >= kCallerTimePerTurn) {
        quotas_.overtime_caller_.name = caller();
        quotas_.overtime_turn_ = quotas_.turn_;
    }
    enter_queue(kIndex, ticket);
    quotas_.has_progress_ = true;
    return false;
}

bool Quotas::Usage::has_time(Instant now) {
    Account& account = account_->second;
    account.busy = account.busy + kStepTimeMin;
    return account.busy + (now - account.running_since) < kCallerTimePerTurn;
}

void Quotas::Usage::set(Resource resource, uint64_t amount) {
    const auto index = static_cast<size_t>(resource);
    const uint64_t before = std::exchange(held_[index], amount);
    if (amount != before) claim(index).set(held_by_caller(resource) + amount - before);

    if (amount < before && quotas_.has_waiters(resource)) quotas_.has_progress_ = true;
    if (resource == Resource::upload_bytes && overdraft_base_ && amount <= *overdraft_base_) end_overdraft();
    DCHECK(check_invariants());
}

bool Quotas::Usage::has_headroom(Resource resource) const {
    const Pool& pool = quotas_.pool(resource);
    return pool.shares.used() < pool.shares.limit() / 2 && held_by_caller(resource) < pool.caller_max / 2;
}

bool Quotas::Usage::is_exceeding(Resource resource) const {
    return quotas_.used(resource) > quotas_.limit(resource) && !claim(static_cast<size_t>(resource)).is_within_share();
}

bool Quotas::Usage::is_over_limit(Resource resource) const {
    const Pool& pool = quotas_.pool(resource);
    return pool.shares.used() != held(resource) &&
           (is_exceeding(resource) || held_by_caller(resource) > pool.caller_max);
}

bool Quotas::Usage::is_delaying_others(Resource resource) const {
    return std::ranges::any_of(quotas_.pool(resource).waiting, [&](const Account* other) {
        return other->held(static_cast<size_t>(resource)) < held_by_caller(resource);
    });
}

void Quotas::Usage::try_start_overdraft(uint64_t amount) {
    // Callers that hold or need much of the upload memory share only half of the overdrafts.
    const bool is_heavy = held_by_caller(Resource::upload_bytes) > quotas_.limit(Resource::upload_bytes) / 16 ||
                          amount > kOverdraftMib << 20;
    if (account_->second.has_overdraft || quotas_.overdrafts_ >= quotas_.overdrafts_max_ / (is_heavy ? 2 : 1)) return;

    account_->second.has_overdraft = true;
    ++quotas_.overdrafts_;
    overdraft_base_ = held(Resource::upload_bytes);
}

void Quotas::Usage::end_overdraft() {
    if (!overdraft_base_) return;
    overdraft_base_.reset();
    account_->second.has_overdraft = false;
    --quotas_.overdrafts_;
    quotas_.has_progress_ = true;
}

void Quotas::Usage::enter_queue(size_t index, uint64_t ticket) {
    if (tickets_[index] != 0) return;
    std::set<uint64_t>& queue = account_->second.queues[index];
    if (queue.empty()) quotas_.pools_[index].waiting.push_back(&account_->second);
    tickets_[index] = ticket;
    queue.insert(ticket);
    quotas_.has_progress_ = true;  // holders that have already run in this turn may now have to yield
    DCHECK(check_invariants());
}

void Quotas::Usage::leave_queue(size_t index) {
    if (tickets_[index] == 0) return;
    std::set<uint64_t>& queue = account_->second.queues[index];
    queue.erase(std::exchange(tickets_[index], 0));
    if (queue.empty()) std::erase(quotas_.pools_[index].waiting, &account_->second);
    if (!quotas_.pools_[index].waiting.empty()) quotas_.has_progress_ = true;
}

bool Quotas::Usage::check_invariants() const {
    const Account& account = account_->second;
    for (size_t index = 0; index < kResources; ++index) {
        const Pool& pool = quotas_.pools_[index];
        CHECK_LE(held_[index], account.held(index));
        CHECK_LE(account.held(index), pool.shares.used());
        CHECK_IMPLIES(tickets_[index] != 0, account.queues[index].contains(tickets_[index]) && !pool.waiting.empty());
    }
    CHECK_IMPLIES(overdraft_base_.has_value(), account.has_overdraft && quotas_.overdrafts_ > 0);
    return true;
}

Quotas::Timer::Timer(const Usage& usage, io::Clock& clock)
    : quotas_(usage.quotas_), account_(usage.account_), clock_(clock) {
    ++account_->second.references;
    account_->second.running_since = clock.now();
}

Quotas::Timer::~Timer() {
    Account& account = account_->second;
    account.busy = std::min(account.busy + (clock_.now() - account.running_since), kBusyTimeMax);
    quotas_.release(account_);
}

bool UnreadOutput::add(uint64_t bytes, uint64_t queued) {
    if (queued <= io::kSmallWriteBytes) return true;
    const bool has_memory = !usage_.is_exceeding(Resource::download_bytes);
    usage_.set(Resource::download_bytes, usage_.held(Resource::download_bytes) + bytes);
    return has_memory;
}

bool UnreadOutput::update(uint64_t queued, Instant now, Duration timeout) {
    constexpr Resource kDownload = Resource::download_bytes;
    // The server frees the sent part of its buffer only once that is half of the buffer.
    usage_.set(kDownload, queued > io::kSmallWriteBytes ? std::min(usage_.held(kDownload), 2 * queued) : 0);

    // The timeout restarts when little is left to send, when more was queued, or when the client has read a full step.
    if (queued <= io::kSmallWriteBytes || queued > step_bytes_ || queued + kTransferStepBytes <= step_bytes_) {
        step_at_ = now;
        step_bytes_ = queued;
        return true;
    }

    const bool is_needed = usage_.is_contended(kDownload) || usage_.is_exceeding(kDownload);
    return now < step_at_ + (is_needed ? std::min(timeout, kContendedStepTime) : timeout);
}

}  // namespace raftd::gateway
