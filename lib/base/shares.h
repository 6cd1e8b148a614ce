// Divides what clients compete for (design.md#fairness). Shares limits what a client holds, FairQueue decides whose
// work is next, and both tell Delays which client keeps the others waiting. docs/internals/shares.md lists every use.
// Single-threaded.
#pragma once

#include <algorithm>
#include <cstdint>
#include <deque>
#include <map>
#include <optional>
#include <string>
#include <string_view>
#include <tuple>
#include <utility>
#include <vector>

#include "base/alarm.h"
#include "raftd/instant.h"

namespace raftd {

/// Identifies the owner of a share.
struct ClientId {
    enum class Kind : uint8_t {
        urgent,   // admin.sock, or a connection that renews a lease; never waits behind the other kinds
        gateway,  // what a gateway does for itself or for several callers at once
        client,
    };
    Kind kind = Kind::client;
    std::string name{};       // of the credential, or the address without TLS; empty before the TLS handshake
    uint64_t connection = 0;  // distinguishes the clients of a member that have no credential

    bool is_urgent() const { return kind == Kind::urgent; }
    bool operator==(const ClientId&) const = default;
    /// Compares the names last, because that is the slowest step.
    auto operator<=>(const ClientId& other) const {
        return std::tie(kind, connection, name) <=> std::tie(other.kind, other.connection, other.name);
    }
};

/// Finds the clients that keep others waiting. Remembers one client for each resource.
class Delays {
public:
    static constexpr Duration kAlarmTime = seconds(60);
    static constexpr Duration kGapMax = seconds(10);  // a longer time without a delay ends a streak
    static constexpr size_t kAlarmsMax = 3;           // a gateway's alarms must fit into its heartbeat

    /// Sets the time that add() records. Call once per turn.
    void set_time(Instant now) { now_ = now; }
    /// Records that another client was refused or has to wait while `culprit` has most of `resource`, which must be a
    /// string literal. Another culprit starts a new streak. A culprit that is urgent or has no name is ignored.
    void add(std::string_view resource, const ClientId& culprit);
    /// Appends `client_delays_others client=NAME resource=RESOURCE` for up to kAlarmsMax streaks that have lasted
    /// kAlarmTime and have not ended at `now`.
    void add_alarms(Instant now, std::vector<std::string>& alarms) const;

private:
    struct Streak {
        ClientId culprit;
        Instant first_at{}, last_at{};
    };
    std::map<std::string_view, Streak> streaks_;  // by resource
    Instant now_{};
};

/// A limited amount of slots or bytes. A client may hold `factor` times what would remain free, so one client takes at
/// most factor / (factor + 1) of the limit. Must outlive its claims.
class Shares {
public:
    struct Rule {
        std::string_view name;  // a string literal; published in alarms
        uint64_t limit = 0;
        uint64_t factor = 1;
        /// Holders release a buffer soon. A client's excess then does not count against the others, and a step of more
        /// than half of the limit is admitted as half, so that it does not wait forever.
        bool is_buffer = false;
        uint64_t urgent_reserve = 0;  // urgent clients are bound only by `limit` plus this amount
    };
    class Claim;

    Shares(Rule rule, Delays& delays);
    Shares(const Shares&) = delete;
    Shares& operator=(const Shares&) = delete;

    /// Returns a claim of `amount` for `client`, or std::nullopt if Claim::try_add() would fail.
    std::optional<Claim> try_claim(const ClientId& client, uint64_t amount = 1);
    /// Changes the limit. Existing claims remain valid.
    void set_limit(uint64_t limit);
    uint64_t limit() const { return rule_.limit; }
    /// Returns the sum of all claims. Urgent clients, one large step and Claim::set() can take it above the limit.
    uint64_t used() const { return used_; }
    /// Returns the largest client that is not urgent, what it holds, and the amount at which it is refused. That amount
    /// is at least 2, because a client's first unit is subject only to the limit. Visits all clients.
    LimitUsage largest(std::string_view name) const;

private:
    struct Account {
        uint64_t held = 0;
        uint32_t claims = 0;  // Invariant: not 0
    };
    using Accounts = std::map<ClientId, Account>;

    /// Returns how much of a client's `held` reduces the shares of the other clients.
    uint64_t count(uint64_t held) const { return std::min(held, count_max_); }
    uint64_t share_of(uint64_t held) const;

    Rule rule_;
    Delays& delays_;
    Accounts accounts_;
    uint64_t count_max_;
    uint64_t used_ = 0;
    uint64_t counted_ = 0;                          // Invariant: the sum of count() over all accounts
    const Accounts::value_type* leader_ = nullptr;  // held the most when an account last changed; may be null
};

/// A part of one client's share, which the destructor releases. Only the constructor looks up the client.
class Shares::Claim {
public:
    /// Creates an empty claim.
    Claim(Shares& shares, const ClientId& client);
    Claim(Claim&& other) noexcept;
    Claim& operator=(Claim&& other) noexcept;
    ~Claim() { release(); }

    const ClientId& client() const { return account_->first; }
    uint64_t amount() const { return amount_; }
    /// Returns the sum of all claims of the client.
    uint64_t held_by_client() const { return account_->second.held; }
    /// Returns how much more the client's share allows, which is 0 if the client is above its share.
    uint64_t room() const;
    /// Returns false if the client holds more than its share, or if the other clients alone exceed the limit.
    bool is_within_share() const { return fits(0); }
    /// Returns true if the client may take `more`. A refusal is reported to Delays if another client holds more than
    /// half of what is in use.
    bool admits(uint64_t more) const;
    /// Adds `more` and returns true if admits() does.
    bool try_add(uint64_t more);
    /// Sets the amount regardless of the share, for memory that is already in use.
    void set(uint64_t amount);
    /// Returns another claim of the same client, for `amount` regardless of the share.
    Claim add_claim(uint64_t amount) const;

private:
    Claim(Shares& shares, Accounts::iterator account);
    uint64_t share() const;
    bool fits(uint64_t more) const;
    void release();

    Shares* shares_;  // null after a move
    Accounts::iterator account_;
    uint64_t amount_ = 0;
};

/// Work that waits to be served. Clients take turns, one item each, and the items of a client stay in order. Urgent
/// clients go before all others. The queue has no limit of its own, so each item must hold a Claim or stand for one.
///
/// Invariant: each client with items is in exactly one round, once.
template <class Item>
class FairQueue {
public:
    /// A client with fewer items is never reported to Delays, because such a backlog is normal.
    static constexpr size_t kBacklogItemsMin = 16;

    /// `name` must be a string literal. It is published in alarms.
    FairQueue(std::string_view name, Delays& delays) : name_(name), delays_(delays) {}
    FairQueue(const FairQueue&) = delete;
    FairQueue& operator=(const FairQueue&) = delete;

    bool empty() const { return size_ == 0; }
    size_t size() const { return size_; }

    /// Adds `item` after the client's other items. A client without items joins at the end of the round.
    void push(const ClientId& client, Item item) {
        auto line = lines_.lower_bound(client);
        if (line == lines_.end() || line->first != client) {
            line = add_line(line, client);
            (client.is_urgent() ? urgent_round_ : round_).push_back(line);
        }
        line->second.push_back(std::move(item));
        ++size_;
    }

    /// Removes the next item, and moves its client to the end of the round. If that client has more than half of all
    /// items while another client is waiting, reports it to Delays. Returns std::nullopt if the queue is empty.
    std::optional<Item> take() {
        return take_if([](const Item&) { return true; });
    }

    /// Like take(), but passes over the clients whose first item does not satisfy `is_ready`. They keep their places.
    /// `is_ready` must not change the queue.
    template <class Predicate>
    std::optional<Item> take_if(Predicate is_ready) {
        for (Round* round : {&urgent_round_, &round_}) {
            const auto place = std::ranges::find_if(*round, [&](Line line) { return is_ready(line->second.front()); });
            if (place != round->end()) return take_at(*round, place);
        }
        return std::nullopt;
    }

    /// Like take(), but removes the next item of `client`, whoever is next. Takes constant time after the lookup if
    /// `client` was served last.
    std::optional<Item> take_from(const ClientId& client) {
        const Line line = lines_.find(client);
        if (line == lines_.end()) return std::nullopt;
        Round& round = client.is_urgent() ? urgent_round_ : round_;
        return take_at(round, std::prev(std::find(round.rbegin(), round.rend(), line).base()));
    }

    /// Returns true if `predicate(client, first item)` holds for a waiting client.
    template <class Predicate>
    bool any_of(Predicate predicate) const {
        return std::ranges::any_of(lines_,
                                   [&](const auto& line) { return predicate(line.first, line.second.front()); });
    }

    /// Removes the items that satisfy `predicate`. Visits all items.
    template <class Predicate>
    void erase_if(Predicate predicate) {
        for (auto& [client, items] : lines_) size_ -= std::erase_if(items, predicate);
        for (Round* round : {&urgent_round_, &round_})
            std::erase_if(*round, [](Line line) { return line->second.empty(); });
        std::erase_if(lines_, [](const auto& line) { return line.second.empty(); });
    }

private:
    using Lines = std::map<ClientId, std::deque<Item>>;
    using Line = typename Lines::iterator;
    using Round = std::deque<Line>;
    static constexpr size_t kSpareLinesMax = 128;

    Line add_line(Line before, const ClientId& client) {
        if (spare_lines_.empty()) return lines_.try_emplace(before, client);
        typename Lines::node_type spare = std::move(spare_lines_.back());
        spare_lines_.pop_back();
        spare.key() = client;
        return lines_.insert(before, std::move(spare));
    }

    Item take_at(Round& round, typename Round::iterator place) {
        const Line line = *place;
        std::deque<Item>& items = line->second;
        const bool is_dominant = items.size() >= kBacklogItemsMin && items.size() > size_ / 2;
        if (is_dominant && lines_.size() > 1) delays_.add(name_, line->first);

        Item item = std::move(items.front());
        items.pop_front();
        --size_;

        round.erase(place);
        if (!items.empty())
            round.push_back(line);
        else if (spare_lines_.size() < kSpareLinesMax)
            spare_lines_.push_back(lines_.extract(line));
        else
            lines_.erase(line);
        return item;
    }

    const std::string_view name_;
    Delays& delays_;
    Lines lines_;
    std::vector<typename Lines::node_type> spare_lines_;  // empty lines, kept so that push() rarely allocates
    Round urgent_round_, round_;
    size_t size_ = 0;
};

}  // namespace raftd
