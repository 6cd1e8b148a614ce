// Divides the gateway's connections, memory and time among its callers, independently of the protocol. A caller is an
// authenticated name, or a client address on a gateway without authentication.
//
// There is one rule (design.md#fairness): everything that a connection makes the gateway hold is charged to its caller
// until it is released, and only a caller above its share waits. Middleware applies the rule to HTTP requests, and
// kafka::Connection to Kafka requests. The shares are those of lib/base/shares.h; this file adds the quotas from the
// settings, the order of waiting requests, and time. Single-threaded.
#pragma once

#include <array>
#include <map>
#include <optional>
#include <set>
#include <string>
#include <vector>

#include "base/alarm.h"
#include "base/shares.h"
#include "base/transfer.h"
#include "conf/gateway.h"
#include "io/clock.h"

namespace raftd::gateway {

/// A resource that the gateway limits both per caller and in total.
enum class Resource : uint8_t {
    connections,
    streams,
    upload_bytes,
    download_bytes,
    queries,            // requests about cursors, topics, producers and retention that are in flight to the leader
    producer_queries,   // like `queries`, for the producers of Kafka clients, which need one for each partition
    lists,              // those queries whose response lists cursors or topics, which can take megabytes
    kafka_state_bytes,  // consumer groups, and the state of producers and readers that Kafka connections keep
    groups,             // consumer groups, by the caller that created them
    group_members,
    stacks,  // of fibers, each with Fiber::kStackBytes
    turns,   // is never held, but has a queue; see Quotas::Usage::acquire_turn()
};

/// Divides memory_bytes_max among everything in the gateway that needs memory, according to the table in quotas.cpp.
struct MemoryBudget {
    explicit MemoryBudget(const conf::GatewaySettings& settings);

    /// Returns the size of a send window. Half as many bytes may wait for the window (AppendQueue::is_backlogged()).
    uint64_t append_window_bytes() const { return append_bytes * 2 / 3; }

    uint64_t margin_bytes = 0;       // unassigned, to cover the allocator's overhead and fragmentation
    uint64_t fixed_bytes = 0;        // for the program and the buffers whose size does not depend on the limit
    uint64_t upload_bytes = 0;       // for request bodies, including checkpoints
    uint64_t overdraft_bytes = 0;    // for uploads that exceed upload_bytes; see Quotas::Usage::acquire()
    uint64_t download_bytes = 0;     // for the readers' own tails, encoded records and unread responses
    uint64_t append_bytes = 0;       // for unsequenced batches, which can outlive their requests
    uint64_t broadcast_bytes = 0;    // for TailFanout
    uint64_t topic_cache_bytes = 0;  // for the IDs of topic names
    uint64_t stack_bytes = 0;        // see Resource::stacks
    uint64_t kafka_state_bytes = 0;  // see Resource::kafka_state_bytes; 0 without a Kafka listener
    uint64_t compressed_bytes = 0;   // for kafka::BatchCompressor; 0 without a Kafka listener
};

/// Tracks the use of each Resource per caller and in total. Requests acquire resources through Quotas::Usage.
class Quotas {
public:
    class Usage;
    class Timer;

    /// Reports the callers that keep others waiting to `delays`, which must outlive this object.
    Quotas(const conf::GatewaySettings& settings, Delays& delays);

    /// Returns how much of `resource` all callers hold together.
    uint64_t used(Resource resource) const { return pool(resource).shares.used(); }
    /// Returns the limit on used(). Overdrafts, one large step and Usage::set() can exceed the limit.
    uint64_t limit(Resource resource) const { return pool(resource).shares.limit(); }
    /// Returns true if a request is waiting for `resource` in Usage::acquire().
    bool has_waiters(Resource resource) const { return !pool(resource).waiting.empty(); }
    /// Gives every caller its time for another turn of the event loop.
    void start_turn() { ++turn_; }
    /// Returns true if a waiting request may have become able to proceed since the previous call.
    bool consume_progress();
    /// Returns the use of the resources whose exhaustion fails requests. Requests wait for the other resources.
    std::vector<LimitUsage> limits() const;

private:
    static constexpr size_t kResources = 12;
    struct Account {
        uint64_t held(size_t index) const { return claims[index] ? claims[index]->amount() : 0; }

        std::array<std::optional<Shares::Claim>, kResources> claims;  // each is created on first use
        std::array<std::set<uint64_t>, kResources> queues;            // tickets of waiting requests
        uint32_t references = 0;
        bool has_overdraft = false;
        uint64_t listed_at = 0;  // `last_ticket_` when the caller last acquired Resource::lists
        uint64_t turn = 0;       // the turn to which `busy` refers
        Duration busy{};         // time used in that turn, including any excess from earlier turns
        Instant running_since{};
    };
    using Accounts = std::map<std::string, Account>;
    struct Pool {
        Shares shares;
        uint64_t caller_max = 0;
        std::vector<const Account*> waiting = {};  // Invariant: the accounts whose queue is not empty
    };
    using Pools = std::array<Pool, kResources>;

    static Pools make_pools(const conf::GatewaySettings& settings, Delays& delays);
    const Pool& pool(Resource resource) const { return pools_[static_cast<size_t>(resource)]; }
    void release(Accounts::iterator account);

    Delays& delays_;
    Pools pools_;
    Accounts accounts_;
    uint64_t last_ticket_ = 0, turn_ = 0;
    ClientId overtime_caller_;    // the last caller that had used up its time in a turn
    uint64_t overtime_turn_ = 0;  // that turn
    uint64_t overdrafts_ = 0, overdrafts_max_;
    bool has_progress_ = false;
};

/// The resources that one request holds. The destructor releases them.
///
/// Invariants:
/// - A request holds no more than its caller, and a caller no more than all callers together.
/// - The ticket of a waiting request is in its caller's queue, and the pool then has a waiting caller.
/// - The overdraft of a request is recorded for its caller and in the total.
class Quotas::Usage {
public:
    Usage(Quotas& quotas, const std::string& caller);
    ~Usage();
    Usage(const Usage&) = delete;
    Usage& operator=(const Usage&) = delete;

    const std::string& caller() const { return account_->first; }
    /// Returns how much of `resource` this request holds.
    uint64_t held(Resource resource) const { return held_[static_cast<size_t>(resource)]; }
    /// Returns how much all requests of this request's caller hold together.
    uint64_t held_by_caller(Resource resource) const { return account_->second.held(static_cast<size_t>(resource)); }
    /// Adds `amount` and returns true if the limits allow it. Does not wait for earlier requests.
    bool try_add(Resource resource, uint64_t amount);
    /// Adds `amount` and returns true if the limits allow it and no earlier request of the caller is waiting.
    /// Otherwise queues this request and returns false; call again in a later turn. Half-received uploads
    /// could wait for each other forever, so one upload per caller may exceed the limits until it has made
    /// progress. That exception is called an overdraft, and applies only if `may_overdraw` is true.
    bool acquire(Resource resource, uint64_t amount, bool may_overdraw = true);
    /// Returns true if the caller is within its share of `resource`. Otherwise queues this request like acquire().
    bool wait_for_share(Resource resource);
    /// Returns true if this request may run under a Timer. Returns false and queues the request if its caller has used
    /// up its time in this turn, or has requests that have waited longer. In that case, call again in every turn.
    bool acquire_turn();
    /// Counts one step of work under a Timer. Returns false if the next step should wait for another turn.
    bool has_time(Instant now);
    /// Removes this request from the wait queue for `resource`, if acquire() has queued it.
    void stop_waiting(Resource resource) { leave_queue(static_cast<size_t>(resource)); }
    /// Sets how much of `resource` the request holds, even if `amount` exceeds the limits.
    void set(Resource resource, uint64_t amount);
    /// Returns true if less than half of the caller's quota and of the total is in use.
    bool has_headroom(Resource resource) const;
    /// Returns true if the total is exceeded and the caller is above its share.
    bool is_exceeding(Resource resource) const;
    /// Returns true if is_exceeding() or the caller's quota is exceeded, unless this request is the only holder.
    bool is_over_limit(Resource resource) const;
    /// Returns true if a caller that holds less of `resource` is waiting for it.
    bool is_delaying_others(Resource resource) const;
    /// Returns true if this request should yield `resource` after a time slice, because is_delaying_others() is true or
    /// a request of the same caller is waiting.
    bool is_contended(Resource resource) const {
        return !account_->second.queues[static_cast<size_t>(resource)].empty() || is_delaying_others(resource);
    }

private:
    friend class Timer;
    Shares::Claim& claim(size_t index) const;
    bool fits(size_t index, uint64_t amount) const;
    bool is_next(size_t index, uint64_t ticket) const;
    void enter_queue(size_t index, uint64_t ticket);
    void try_start_overdraft(uint64_t amount);
    void end_overdraft();
    void leave_queue(size_t index);
    bool check_invariants() const;

    Quotas& quotas_;
    const Accounts::iterator account_;
    const uint64_t first_ticket_;
    std::array<uint64_t, kResources> held_{}, tickets_{};  // a ticket of 0 means not waiting
    std::optional<uint64_t> overdraft_base_;               // upload bytes held when the overdraft started
};

/// Charges the time from its construction to its destruction to a caller. Timers of one caller must not overlap.
class Quotas::Timer {
public:
    /// `usage` identifies the caller, and may be destroyed before the timer.
    Timer(const Usage& usage, io::Clock& clock);
    ~Timer();
    Timer(const Timer&) = delete;
    Timer& operator=(const Timer&) = delete;

private:
    Quotas& quotas_;
    const Accounts::iterator account_;
    io::Clock& clock_;
};

/// While memory is scarce, a transfer that holds memory must advance by kTransferStepBytes within kContendedStepTime.
inline constexpr Duration kContendedStepTime = seconds(5);
inline constexpr uint64_t kTransferStepBytes = slowest_transfer_bytes(kContendedStepTime);

/// Charges the complete responses that one connection has not sent yet to its caller, as Resource::download_bytes.
class UnreadOutput {
public:
    UnreadOutput(Quotas& quotas, const std::string& caller) : usage_(quotas, caller) {}

    /// Charges a response of `bytes`, after whose write the connection has `queued` unsent bytes. Returns false if the
    /// connection must be closed because there was no memory left for its caller.
    bool add(uint64_t bytes, uint64_t queued);
    /// Releases the memory once the responses have left. Returns false if the connection must be closed because it has
    /// not sent kTransferStepBytes within `timeout`, or within kContendedStepTime while the memory is needed.
    bool update(uint64_t queued, Instant now, Duration timeout);
    /// Returns true if nothing is charged.
    bool is_empty() const { return usage_.held(Resource::download_bytes) == 0; }

private:
    Quotas::Usage usage_;
    Instant step_at_{};
    uint64_t step_bytes_ = 0;  // the value of `queued` at `step_at_`
};

}  // namespace raftd::gateway
