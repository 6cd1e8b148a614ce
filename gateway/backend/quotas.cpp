#include "gateway/backend/quotas.h"

#include <algorithm>
#include <span>
#include <utility>

namespace raftd::gateway {
namespace {

/// Queries share a connection with all readers, and a member stops reading a connection at 64 open requests.
constexpr uint64_t kQueriesMax = 32, kCallerQueriesMax = 8, kListsMax = 1;
/// An overdraft holds at most a partial record, the previous record, and a batch of empty records with their offsets.
constexpr uint64_t kOverdraftMib = 4;

/// One use of memory. Every use gets its minimum. Memory beyond the sum of the minimums is divided in proportion to
/// the difference between the two sizes, so a use whose sizes are equal never grows.
struct BudgetRow {
    uint64_t MemoryBudget::*field;
    uint64_t minimum_mib, default_mib;
};

/// Lists all uses of memory except connections, for records and batches of up to 1 MiB. docs/gateway.md repeats
/// the table.
constexpr BudgetRow kBudgetRows[] = {
    // The code, the connections to the members, the cluster's status and events, and the dashboard's history.
    {&MemoryBudget::fixed_bytes, 16, 16},
    // The one response that is being encoded, and its copy.
    {&MemoryBudget::fixed_bytes, 20, 20},
    // The list that the leader has sent. The largest has 10,000 cursors with escaped names and the longest topic names.
    // It is freed before its 12 MiB of JSON are copied, so the copy may use this memory too.
    {&MemoryBudget::fixed_bytes, 6 * kListsMax, 6 * kListsMax},
    // The step that takes an upload over the limit, the conditional batches, and an entry beyond the broadcast's
    // window.
    {&MemoryBudget::fixed_bytes, 4, 4},
    // Sequenced batches count as uploads, but remain in the socket's send queue if their callers disconnect.
    {&MemoryBudget::fixed_bytes, 5, 5},
    {&MemoryBudget::upload_bytes, 4, 23},
    {&MemoryBudget::overdraft_bytes, 2 * kOverdraftMib, 4 * kOverdraftMib},
    // A single reader and a single response are never refused, so the next two minimums cover the largest of each.
    {&MemoryBudget::download_bytes, 11, 19},
    {&MemoryBudget::unread_response_bytes, 12, 12},
    {&MemoryBudget::append_bytes, 3, 15},
    {&MemoryBudget::broadcast_bytes, 2, 6},
    {&MemoryBudget::topic_cache_bytes, 0, 2},
    // The last row applies only to a gateway with a Kafka listener.
    {&MemoryBudget::kafka_state_bytes, 2, 14},
};

}  // namespace

MemoryBudget::MemoryBudget(const conf::GatewaySettings& settings) : margin_bytes(settings.memory_bytes_max / 16) {
    const auto rows = std::span(kBudgetRows).first(std::size(kBudgetRows) - (settings.has_kafka_listener ? 0 : 1));
    uint64_t assigned = margin_bytes + settings.connections_max * conf::kGatewayConnectionBytes, shares = 0;
    for (const BudgetRow& row : rows) {
        assigned += row.minimum_mib << 20;
        shares += row.default_mib - row.minimum_mib;
    }
    const uint64_t share_bytes = (std::max(settings.memory_bytes_max, assigned) - assigned) / shares;
    for (const BudgetRow& row : rows)
        this->*row.field += (row.minimum_mib << 20) + (row.default_mib - row.minimum_mib) * share_bytes;
}

Quotas::Quotas(const conf::GatewaySettings& settings) {
    const MemoryBudget budget(settings);
    overdrafts_max_ = budget.overdraft_bytes / (kOverdraftMib << 20);
    // An eighth of the connections remains for health checks and for clients that have not authenticated yet.
    // Likewise, an eighth of the requests remains for requests other than streams.
    const uint64_t requests = settings.connections_max * 7 / 8;
    pools_ = {{{requests, settings.caller_connections_max, 7},
               {requests * 7 / 8, settings.caller_streams_max, 7},
               {budget.upload_bytes, settings.caller_buffer_bytes_max, 3},
               {budget.download_bytes, settings.caller_buffer_bytes_max, 3},
               {kQueriesMax, kCallerQueriesMax, 3},
               {kListsMax, 1, 1},
               {budget.kafka_state_bytes, UINT64_MAX, 7}}};
}

bool Quotas::consume_progress() { return std::exchange(has_progress_, false); }

std::vector<LimitUsage> Quotas::limits() const {
    constexpr uint64_t kKafkaStepBytes = 4u << 10;  // enough for a typical member of a group
    std::vector<LimitUsage> all;
    // A request needs `step`. The caller that holds the most is the first to be refused.
    const auto add = [&](Resource resource, std::string_view name, std::string_view caller_name, uint64_t step) {
        const Pool& of = pool(resource);
        if (of.total_max == 0) return;
        uint64_t largest = 0;
        for (const auto& [caller, account] : accounts_)
            largest = std::max(largest, account.used[static_cast<size_t>(resource)]);
        const bool is_refusing = of.used + step > of.total_max || largest > of.share * (of.total_max - of.used - step);
        all.push_back({name, of.used, of.total_max, is_refusing});
        if (!caller_name.empty()) all.push_back({caller_name, largest, of.caller_max});
    };
    add(Resource::connections, "requests", "caller_requests", 1);
    add(Resource::streams, "streams", "caller_streams", 1);
    add(Resource::kafka_state_bytes, "kafka_bytes", {}, kKafkaStepBytes);
    return all;
}

Quotas::Usage::Usage(Quotas& quotas, const std::string& caller)
    : quotas_(quotas), account_(quotas.accounts_.try_emplace(caller).first), first_ticket_(++quotas.last_ticket_) {
    ++account_->second.requests;
}

Quotas::Usage::~Usage() {
    for (size_t index = 0; index < kResources; ++index) {
        leave_queue(index);
        set(static_cast<Resource>(index), 0);
    }
    if (--account_->second.requests == 0) quotas_.accounts_.erase(account_);
}

bool Quotas::Usage::fits(size_t index, uint64_t amount) const {
    const Pool& pool = quotas_.pools_[index];
    const uint64_t caller_used = account_->second.used[index];
    // A single record that is larger than a limit must not wait forever.
    if (pool.used + amount > pool.total_max) return pool.used == 0;
    if (caller_used == 0) return true;
    return caller_used + amount <= pool.caller_max && caller_used <= pool.share * (pool.total_max - pool.used - amount);
}

bool Quotas::Usage::try_add(Resource resource, uint64_t amount) {
    if (!fits(static_cast<size_t>(resource), amount)) return false;
    set(resource, held(resource) + amount);
    return true;
}

bool Quotas::Usage::acquire(Resource resource, uint64_t amount, bool may_overdraw) {
    const auto index = static_cast<size_t>(resource);
    const bool is_upload = resource == Resource::upload_bytes;
    std::set<uint64_t>& queue = account_->second.queues[index];
    // Older uploads go first, because finishing them frees memory. Downloads take turns.
    const uint64_t ticket = tickets_[index] != 0 ? tickets_[index] : is_upload ? first_ticket_ : ++quotas_.last_ticket_;
    const bool is_next = queue.empty() || *queue.begin() >= ticket;
    // Queued uploads leave a margin for the small uploads that use try_add().
    const Pool& pool = quotas_.pools_[index];
    const bool has_capacity = fits(index, amount + (is_upload ? std::min(pool.total_max, pool.caller_max) / 16 : 0));
    if (is_upload && has_capacity && is_next) end_overdraft();
    if ((is_next && (has_capacity || (is_upload && may_overdraw && start_overdraft()))) ||
        (is_upload && overdraft_base_)) {
        leave_queue(index);
        set(resource, held(resource) + amount);
        return true;
    }
    if (std::exchange(tickets_[index], ticket) == 0) {
        queue.insert(ticket);
        ++quotas_.pools_[index].waiting;
        quotas_.has_progress_ = true;  // holders that have already run in this turn may now have to yield
    }
    return false;
}

void Quotas::Usage::set(Resource resource, uint64_t amount) {
    const auto index = static_cast<size_t>(resource);
    Pool& pool = quotas_.pools_[index];
    const uint64_t before = std::exchange(held_[index], amount);
    pool.used += amount - before;
    account_->second.used[index] += amount - before;
    if (amount < before && pool.waiting > 0) quotas_.has_progress_ = true;
    if (resource == Resource::upload_bytes && overdraft_base_ && amount <= *overdraft_base_) end_overdraft();
}

bool Quotas::Usage::has_headroom(Resource resource) const {
    const Pool& pool = quotas_.pool(resource);
    return pool.used < pool.total_max / 2 && account_->second.used[static_cast<size_t>(resource)] < pool.caller_max / 2;
}

bool Quotas::Usage::is_over_limit(Resource resource) const {
    const Pool& pool = quotas_.pool(resource);
    if (pool.used == held(resource)) return false;
    return pool.used > pool.total_max || account_->second.used[static_cast<size_t>(resource)] > pool.caller_max;
}

bool Quotas::Usage::start_overdraft() {
    constexpr auto kIndex = static_cast<size_t>(Resource::upload_bytes);
    // Callers that hold much of the upload memory share only half of the overdrafts.
    const bool is_heavy = account_->second.used[kIndex] > quotas_.pools_[kIndex].total_max / 16;
    if (account_->second.has_overdraft || quotas_.overdrafts_ >= quotas_.overdrafts_max_ / (is_heavy ? 2 : 1))
        return false;
    account_->second.has_overdraft = true;
    ++quotas_.overdrafts_;
    overdraft_base_ = held(Resource::upload_bytes);
    return true;
}

void Quotas::Usage::end_overdraft() {
    if (!overdraft_base_) return;
    overdraft_base_.reset();
    account_->second.has_overdraft = false;
    --quotas_.overdrafts_;
    quotas_.has_progress_ = true;
}

void Quotas::Usage::leave_queue(size_t index) {
    if (tickets_[index] == 0) return;
    account_->second.queues[index].erase(std::exchange(tickets_[index], 0));
    if (--quotas_.pools_[index].waiting > 0) quotas_.has_progress_ = true;
}

}  // namespace raftd::gateway
