#include "io/asio/resolver.h"

#include <netdb.h>
#include <pthread.h>
#include <sys/eventfd.h>

#include <cerrno>
#include <chrono>
#include <condition_variable>
#include <cstring>
#include <mutex>
#include <set>
#include <system_error>

#include "io/asio/threads.h"
#include "io/lookups.h"

namespace raftd::io::asio {
namespace {

struct HostTable {
    std::mutex mutex;
    std::condition_variable completed;
    Lookups lookups;
    std::set<int> subscribers;
};

/// Returns the table of this process. The table is never destroyed, because lookups may outlive main(). A
/// forked child gets an empty table, because it does not inherit the threads of the lookups in flight.
HostTable& host_table() {
    static HostTable* table = [] {
        // Holding the mutex during the fork orders the reset after the last access of every lookup thread.
        const auto lock = [] { host_table().mutex.lock(); };
        const auto unlock = [] { host_table().mutex.unlock(); };
        const auto reset = [] {
            host_table().mutex.unlock();
            new (&host_table()) HostTable;
        };
        ::pthread_atfork(lock, unlock, reset);
        return new HostTable;
    }();
    return *table;
}

Instant steady_now() { return {std::chrono::nanoseconds(std::chrono::steady_clock::now().time_since_epoch()).count()}; }

/// Calls getaddrinfo(), which blocks unless `flags` contains AI_NUMERICHOST. Each address in the result holds
/// the bytes of a sockaddr.
HostRecord query_system(const std::string& host, int flags) {
    HostRecord result;
    addrinfo hints{};
    hints.ai_socktype = SOCK_STREAM;
    hints.ai_flags = AI_NUMERICSERV | flags;

    addrinfo* list = nullptr;
    if (const int code = ::getaddrinfo(host.c_str(), "0", &hints, &list); code != 0) {
        result.error = code == EAI_SYSTEM ? std::generic_category().message(errno) : ::gai_strerror(code);
        return result;
    }

    for (const addrinfo* each = list; each != nullptr; each = each->ai_next)
        result.addresses.emplace_back(reinterpret_cast<const char*>(each->ai_addr), each->ai_addrlen);
    ::freeaddrinfo(list);
    return result;
}

/// Wakes all blocked callers and subscribers. The caller must hold the table's mutex.
void notify_completion(HostTable& table) {
    table.completed.notify_all();
    for (const int descriptor : table.subscribers) (void)::eventfd_write(descriptor, 1);
}

/// Starts a lookup unless one is in flight. The caller must hold the table's mutex.
void launch_lookup(HostTable& table, const std::string& host) {
    if (!table.lookups.start(host, steady_now())) return;

    try {
        start_thread("raftd-lookup", [&table, host] {
            HostRecord result = query_system(host, 0);
            std::lock_guard lock(table.mutex);
            table.lookups.complete(host, std::move(result.addresses), std::move(result.error));
            notify_completion(table);
        }).detach();
    } catch (const std::system_error& failure) {
        table.lookups.complete(host, {}, "cannot start a thread: " + failure.code().message());
        notify_completion(table);
    }
}

/// Returns a numeric host's own address. For a name, converts the record that `action(table, lock)` returns.
template <class Action>
Resolution with_host_table(const Address& address, const Action& action) {
    HostRecord record = query_system(address.host, AI_NUMERICHOST);
    if (record.addresses.empty()) {
        HostTable& table = host_table();
        std::unique_lock lock(table.mutex);
        record = action(table, lock);
    }

    Resolution result{{}, std::move(record.error), record.completed_lookups};
    const auto port = static_cast<uint16_t>(std::strtoul(address.service.c_str(), nullptr, 10));
    for (const std::string& bytes : record.addresses) {
        SocketAddress& each = result.addresses.emplace_back();
        std::memcpy(&each.storage, bytes.data(), bytes.size());
        each.bytes = static_cast<socklen_t>(bytes.size());
        set_port(each, port);
    }
    return result;
}

}  // namespace

Resolution last_resolution(const Address& address) {
    return with_host_table(address,
                           [&](HostTable& table, auto&) { return table.lookups.find(address.host, steady_now()); });
}

Resolution start_lookup(const Address& address) {
    return with_host_table(address, [&](HostTable& table, auto&) {
        HostRecord before = table.lookups.find(address.host, steady_now());
        launch_lookup(table, address.host);
        return before;
    });
}

Resolution resolve_blocking(const Address& address, Duration timeout) {
    return with_host_table(address, [&](HostTable& table, auto& lock) {
        const auto current = [&] { return table.lookups.find(address.host, steady_now()); };
        const HostRecord before = current();
        launch_lookup(table, address.host);

        const Instant until = current().started_at + lookup_wait(!before.addresses.empty(), timeout);
        table.completed.wait_for(lock, std::chrono::nanoseconds((until - steady_now()).ns),
                                 [&] { return current().completed_lookups != before.completed_lookups; });
        return current();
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
