#include "base/recent_writers.h"

#include <algorithm>

namespace raftd {
namespace {

uint64_t period_number(Instant now) { return static_cast<uint64_t>(now.ns / RecentWriters::kPeriod.ns); }

}  // namespace

std::vector<ClientBytes> rank_writers(const std::map<std::string, uint64_t>& totals) {
    std::vector<ClientBytes> writers;
    for (const auto& [client, bytes] : totals) writers.push_back({client, bytes});

    std::ranges::stable_sort(writers, std::greater(), &ClientBytes::bytes);
    writers.resize(std::min(writers.size(), kReportedWritersMax));
    return writers;
}

RecentWriters::Count& RecentWriters::Period::find_or_add(std::string_view client) {
    if (const auto found = counts.find(client); found != counts.end()) return found->second;

    // Without the inherited weight, a client that writes much in small steps would always be the next to be replaced.
    Count count;
    if (counts.size() == kClientsMax) {
        const auto lightest =
            std::ranges::min_element(counts, {}, [](const auto& item) { return item.second.weight(); });
        count.inherited = lightest->second.weight();
        counts.erase(lightest);
    }
    return counts.emplace(client, count).first->second;
}

void RecentWriters::add(Instant now, std::string_view client, uint64_t bytes) {
    const uint64_t number = period_number(now);
    Period& period = periods_[number % kPeriods];
    if (period.number != number) period = {number, {}};

    period.find_or_add(client).bytes += bytes;
}

std::vector<ClientBytes> RecentWriters::largest(Instant now) const {
    std::map<std::string, uint64_t> totals;
    for (const Period& period : periods_) {
        if (period.number + kPeriods <= period_number(now)) continue;
        for (const auto& [client, count] : period.counts) totals[client] += count.bytes;
    }
    return rank_writers(totals);
}

}  // namespace raftd
