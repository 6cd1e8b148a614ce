#include "io/asio/resolver.h"

#include <netdb.h>
#include <pthread.h>
#include <sys/eventfd.h>

#include <algorithm>
#include <cerrno>
#include <chrono>
#include <condition_variable>
#include <cstring>
#include <map>
#include <mutex>
#include <set>
#include <system_error>

#include "io/asio/threads.h"

namespace raftd::io::asio {
namespace {

constexpr std::chrono::seconds kLookupStallsAfter(1);

struct HostEntry {
    Resolution last;
    bool is_in_flight = false;
    std::chrono::steady_clock::time_point started_at;
};

struct HostTable {
    std::mutex mutex;
    std::condition_variable completed;
    std::map<std::string, HostEntry> hosts;
    std::set<int> subscribers;
};

/// Returns the table of this process. The table is never destroyed, because lookups may outlive main(). A
/// forked child gets an empty table, because it does not inherit the threads of the lookups in flight.
HostTable& host_table() {
    static HostTable* table = [] {
        ::pthread_atfork(nullptr, nullptr, [] { new (&host_table()) HostTable; });
        return new HostTable;
    }();
    return *table;
}

/// Calls getaddrinfo(), which blocks unless `flags` contains AI_NUMERICHOST.
Resolution query_system(const std::string& host, int flags) {
    Resolution result;
    addrinfo hints{};
    hints.ai_socktype = SOCK_STREAM;
    hints.ai_flags = AI_NUMERICSERV | flags;
    addrinfo* list = nullptr;
    if (const int code = ::getaddrinfo(host.c_str(), "0", &hints, &list); code != 0) {
        result.error = code == EAI_SYSTEM ? std::generic_category().message(errno) : ::gai_strerror(code);
        return result;
    }
    for (const addrinfo* each = list; each != nullptr; each = each->ai_next) {
        SocketAddress& address = result.addresses.emplace_back();
        std::memcpy(&address.storage, each->ai_addr, each->ai_addrlen);
        address.bytes = each->ai_addrlen;
    }
    ::freeaddrinfo(list);
    return result;
}

/// Records the result of a lookup and wakes all blocked callers and subscribers. The caller must hold the
/// table's mutex.
void complete_lookup(HostTable& table, HostEntry& entry, Resolution result) {
    if (result.error.empty()) entry.last.addresses = std::move(result.addresses);
    entry.last.error = std::move(result.error);
    ++entry.last.completed_lookups;
    entry.is_in_flight = false;
    table.completed.notify_all();
    for (const int descriptor : table.subscribers) (void)::eventfd_write(descriptor, 1);
}

/// Starts a lookup unless one is in flight. The caller must hold the table's mutex.
void launch_lookup(HostTable& table, HostEntry& entry, const std::string& host) {
    if (std::exchange(entry.is_in_flight, true)) return;
    entry.started_at = std::chrono::steady_clock::now();
    try {
        start_thread("raftd-lookup", [&table, &entry, host] {
            Resolution result = query_system(host, 0);
            std::lock_guard lock(table.mutex);
            complete_lookup(table, entry, std::move(result));
        }).detach();
    } catch (const std::system_error& failure) {
        complete_lookup(table, entry, {{}, "cannot start a thread: " + failure.code().message()});
    }
}

Resolution resolution_of(const HostEntry& entry) {
    Resolution result = entry.last;
    const bool is_stalled =
        entry.is_in_flight && (result.addresses.empty() ||
                               std::chrono::steady_clock::now() - entry.started_at > kLookupStallsAfter);
    if (is_stalled && result.error.empty()) result.error = "no response from the name server";
    return result;
}

/// Returns a numeric host's own address. For a name, returns the result of `action(table, entry, lock)`.
template <class Action>
Resolution with_host_entry(const Address& address, const Action& action) {
    Resolution result = query_system(address.host, AI_NUMERICHOST);
    if (result.addresses.empty()) {
        HostTable& table = host_table();
        std::unique_lock lock(table.mutex);
        result = action(table, table.hosts[address.host], lock);
    }
    const auto port = static_cast<uint16_t>(std::strtoul(address.service.c_str(), nullptr, 10));
    for (SocketAddress& each : result.addresses) set_port(each, port);
    return result;
}

}  // namespace

Resolution last_resolution(const Address& address) {
    return with_host_entry(address, [](HostTable&, HostEntry& entry, auto&) { return resolution_of(entry); });
}

Resolution start_lookup(const Address& address) {
    return with_host_entry(address, [&](HostTable& table, HostEntry& entry, auto&) {
        Resolution before = resolution_of(entry);
        launch_lookup(table, entry, address.host);
        return before;
    });
}

Resolution resolve_blocking(const Address& address, Duration timeout) {
    return with_host_entry(address, [&](HostTable& table, HostEntry& entry, auto& lock) {
        const uint64_t before = entry.last.completed_lookups;
        launch_lookup(table, entry, address.host);
        const Duration wait = entry.last.addresses.empty() ? timeout : std::min(timeout, kFreshLookupWait);
        table.completed.wait_until(lock, entry.started_at + std::chrono::nanoseconds(wait.ns),
                                   [&] { return entry.last.completed_lookups != before; });
        return resolution_of(entry);
    });
}

void subscribe_to_lookups(int descriptor) {
    std::lock_guard lock(host_table().mutex);
    host_table().subscribers.insert(descriptor);
}

void unsubscribe_from_lookups(int descriptor) {
    std::lock_guard lock(host_table().mutex);
    host_table().subscribers.erase(descriptor);
}

}  // namespace raftd::io::asio
