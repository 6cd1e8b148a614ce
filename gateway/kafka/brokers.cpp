#include "gateway/kafka/brokers.h"

#include <algorithm>

#include "base/checksum.h"
#include "base/random.h"

namespace raftd::gateway::kafka {
namespace {

constexpr Duration kBrokerCheckTimeout = seconds(2);
/// Requests wait only this long for a broker that failed its previous check.
constexpr Duration kRecoveryWait = milliseconds(20);

}  // namespace

bool Brokers::refresh(Instant now, Duration age_max) {
    if (now < checked_at_ + age_max) return true;
    if (!is_checking_) start_checks(now);
    return false;
}

void Brokers::start_checks(Instant now) {
    std::vector<Broker> listed = options_.list ? options_.list() : std::vector<Broker>();
    if (std::ranges::count(listed, true, &Broker::is_self) == 0) listed.push_back(options_.self);
    std::vector<Entry> previous = std::exchange(entries_, {});
    for (const Broker& broker : listed) {
        const auto known = std::ranges::find(previous, broker, &Entry::broker);
        Entry& entry = entries_.emplace_back(known != previous.end() ? std::move(*known) : Entry{broker});
        if (broker.is_self || entry.check) continue;
        entry.check = options_.start_check(broker);
        entry.check_started_at = now;
    }
    is_checking_ = true;
}

Instant Brokers::run(Instant now) {
    Instant next = kNever;
    bool is_waiting = false, has_result = false;
    for (Entry& entry : entries_) {
        if (!entry.check) continue;
        const Duration age = now - entry.check_started_at;
        if (const std::optional<std::string> failure = entry.check(); failure || age >= kBrokerCheckTimeout) {
            entry.is_up = failure == "";  // an empty string means success, and std::nullopt a timeout
            entry.check = nullptr;
            has_result = true;
        } else {
            is_waiting |= entry.is_up || age < kRecoveryWait;
            next = std::min(next, now + (age < kRecoveryWait ? milliseconds(1) : kRecoveryWait));
        }
    }
    if (!has_result && !is_checking_) return next;
    if (is_waiting) return next;
    reachable_.clear();
    for (const Entry& entry : entries_)
        if (entry.is_up) reachable_.push_back(entry.broker);
    if (std::exchange(is_checking_, false)) checked_at_ = now;
    return now;  // requests may be waiting for the result
}

// Rendezvous hashing: the broker with the highest score for the partition wins.
const Broker& Brokers::leader_of(std::string_view topic, uint64_t partition) const {
    const uint64_t seed = checksum(as_bytes(topic), partition);
    return *std::ranges::max_element(reachable_, {}, [seed](const Broker& broker) {
        return Random(seed + static_cast<uint64_t>(broker.id)).next();
    });
}

}  // namespace raftd::gateway::kafka
