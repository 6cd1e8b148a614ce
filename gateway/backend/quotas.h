// Divides the gateway's connections and memory among its callers, independently of the protocol.
// A caller is an authenticated name, or a client address on a gateway without authentication. A caller never
// gets all that is left of a resource, so a caller that arrives later is still served. Single-threaded.
#pragma once

#include <array>
#include <map>
#include <optional>
#include <set>
#include <string>
#include <vector>

#include "base/alarm.h"
#include "conf/gateway.h"

namespace raftd::gateway {

/// A resource that the gateway limits both per caller and in total.
enum class Resource : uint8_t {
    connections,
    streams,
    upload_bytes,
    download_bytes,
    queries,            // requests about cursors, topics, producers and retention that are in flight to the leader
    lists,              // those queries whose response lists cursors or topics, which can take megabytes
    kafka_state_bytes,  // consumer groups, and the state of producers and readers that Kafka connections keep
};

/// Divides memory_bytes_max among everything in the gateway that needs memory, according to the table in quotas.cpp.
struct MemoryBudget {
    explicit MemoryBudget(const conf::GatewaySettings& settings);

    /// Returns the size of a send window. Half as many bytes may wait for the window (AppendQueue::is_backlogged()).
    uint64_t append_window_bytes() const { return append_bytes * 2 / 3; }

    uint64_t margin_bytes = 0;           // unassigned, to cover the allocator's overhead and fragmentation
    uint64_t fixed_bytes = 0;            // for the program and the buffers whose size does not depend on the limit
    uint64_t upload_bytes = 0;           // for request bodies, including checkpoints
    uint64_t overdraft_bytes = 0;        // for uploads that exceed upload_bytes; see Quotas::Usage::acquire()
    uint64_t download_bytes = 0;         // for the readers' own tails and encoded records
    uint64_t unread_response_bytes = 0;  // for responses that clients have not read yet
    uint64_t append_bytes = 0;           // for unsequenced batches, which can outlive their requests
    uint64_t broadcast_bytes = 0;        // for TailFanout
    uint64_t topic_cache_bytes = 0;      // for the IDs of topic names
    uint64_t kafka_state_bytes = 0;      // see Resource::kafka_state_bytes; 0 without a Kafka listener
};

/// Tracks the use of each Resource per caller and in total. Requests acquire resources through Quotas::Usage.
class Quotas {
public:
    class Usage;

    explicit Quotas(const conf::GatewaySettings& settings);

    /// Returns how much of `resource` all callers hold together.
    uint64_t used(Resource resource) const { return pool(resource).used; }
    /// Returns the limit on used(). Overdrafts and Usage::set() can exceed the limit.
    uint64_t limit(Resource resource) const { return pool(resource).total_max; }
    /// Returns true if a request is waiting for `resource` in Usage::acquire(). Current holders should then
    /// yield the resource after a time slice.
    bool is_contended(Resource resource) const { return pool(resource).waiting > 0; }
    /// Returns true if a waiting request may have become able to proceed since the previous call.
    bool consume_progress();
    /// Returns the use of the resources whose exhaustion fails requests. Requests wait for the other resources.
    std::vector<LimitUsage> limits() const;

private:
    static constexpr size_t kResources = 7;
    struct Pool {
        uint64_t total_max, caller_max;
        uint64_t share;  // a caller gets more only while it holds at most this many times what remains free
        uint64_t used = 0, waiting = 0;
    };
    struct Account {
        std::array<uint64_t, kResources> used{};
        std::array<std::set<uint64_t>, kResources> queues;  // tickets of waiting requests
        uint32_t requests = 0;
        bool has_overdraft = false;
    };
    const Pool& pool(Resource resource) const { return pools_[static_cast<size_t>(resource)]; }

    std::array<Pool, kResources> pools_;
    std::map<std::string, Account> accounts_;
    uint64_t last_ticket_ = 0;
    uint64_t overdrafts_ = 0, overdrafts_max_;
    bool has_progress_ = false;
};

/// The resources that one request holds. The destructor releases them.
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
    uint64_t held_by_caller(Resource resource) const { return account_->second.used[static_cast<size_t>(resource)]; }
    /// Adds `amount` and returns true if the limits allow it. Does not wait for earlier requests.
    bool try_add(Resource resource, uint64_t amount);
    /// Adds `amount` and returns true if the limits allow it and no earlier request of the caller is waiting.
    /// Otherwise queues this request and returns false; call again in a later turn. Half-received uploads
    /// could wait for each other forever, so one upload per caller may exceed the limits until it has made
    /// progress. That exception is called an overdraft, and applies only if `may_overdraw` is true.
    bool acquire(Resource resource, uint64_t amount, bool may_overdraw = true);
    /// Removes this request from the wait queue for `resource`, if acquire() has queued it.
    void stop_waiting(Resource resource) { leave_queue(static_cast<size_t>(resource)); }
    /// Sets how much of `resource` the request holds, even if `amount` exceeds the limits.
    void set(Resource resource, uint64_t amount);
    /// Returns true if less than half of the caller's quota and of the total is in use.
    bool has_headroom(Resource resource) const;
    /// Returns true if the caller's quota or the total is exceeded, unless this request is the only holder.
    bool is_over_limit(Resource resource) const;

private:
    bool fits(size_t index, uint64_t amount) const;
    bool start_overdraft();
    void end_overdraft();
    void leave_queue(size_t index);

    Quotas& quotas_;
    const std::map<std::string, Account>::iterator account_;
    const uint64_t first_ticket_;
    std::array<uint64_t, kResources> held_{}, tickets_{};  // a ticket of 0 means not waiting
    std::optional<uint64_t> overdraft_base_;               // upload bytes held when the overdraft started
};

}  // namespace raftd::gateway
