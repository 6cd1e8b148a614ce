#include "io/lookups.h"

#include <algorithm>
#include <utility>

namespace raftd::io {
namespace {

constexpr Duration kFreshResultWait = milliseconds(100);
constexpr Duration kLookupStallsAfter = seconds(1);

}  // namespace

bool Lookups::start(const std::string& host, Instant now) {
    HostRecord& record = hosts_[host];
    if (record.is_in_flight) return false;
    record.is_in_flight = true;
    record.started_at = now;
    return true;
}

void Lookups::complete(const std::string& host, std::vector<std::string> addresses, std::string error) {
    HostRecord& record = hosts_.at(host);
    if (error.empty()) record.addresses = std::move(addresses);
    record.error = std::move(error);
    ++record.completed_lookups;
    record.is_in_flight = false;
}

HostRecord Lookups::find(const std::string& host, Instant now) const {
    const auto found = hosts_.find(host);
    HostRecord record = found != hosts_.end() ? found->second : HostRecord{};
    const bool is_stalled =
        record.is_in_flight && (record.addresses.empty() || now - record.started_at > kLookupStallsAfter);
    if (is_stalled && record.error.empty()) record.error = "no response from the name server";
    return record;
}

Duration lookup_wait(bool has_addresses, Duration timeout) {
    return has_addresses ? std::min(timeout, kFreshResultWait) : timeout;
}

std::optional<std::string> reason_to_delay_listen(const ListenHost& host) {
    if (host.address.empty()) return "cannot resolve " + host.name + ": " + host.lookup_error;
    if (!host.is_own_address) return host.address + " is not an address of this machine";
    return std::nullopt;
}

}  // namespace raftd::io
