// Finds free ports on this machine by binding to them, and identifies the processes that use the others.
#pragma once

#include <sys/types.h>

#include <filesystem>
#include <optional>
#include <set>
#include <span>
#include <string>
#include <vector>

#include "base/result.h"
#include "cli/local/processes.h"
#include "io/asio/sockets.h"
#include "raftd/types.h"

namespace raftd::cli {

/// Tries to listen on `address`. Returns 0 on success, or the errno value on failure. EADDRNOTAVAIL means
/// that the address does not belong to this machine or that its host name does not resolve. The sockets of
/// `stopping`, the processes that will have exited by the time that the address is needed, count as closed.
int probe_listen_errno(const std::string& address, std::span<const pid_t> stopping = {});
/// Returns true if listeners on `first` and `second` would exclude each other on this machine. Resolves host names.
bool addresses_conflict(const std::string& first, const std::string& second);
/// Returns true if a daemon could listen on `address` now. Also returns true if the address does not belong
/// to this machine, because it cannot be tested then.
bool can_listen(const std::string& address);
/// Returns true if a TCP connection to `address` is established within `timeout`. The kernel accepts connections even
/// for a process that is stalled.
bool accepts_connections(const std::string& address, Duration timeout);
/// Returns the process among `processes` that listens on the port of `address`, or 0 if none is found.
pid_t find_listener(std::span<const pid_t> processes, const std::string& address);
/// Returns a process outside `stopping` that occupies `address`, or 0 if none is found. Resolves the host name.
pid_t find_conflicting_listener(const std::string& address, std::span<const pid_t> stopping);
/// Returns the users who occupy `address` on this machine with processes that this user cannot inspect. There can be
/// two, because /proc does not show whether a socket on [::] also accepts IPv4. Resolves the host name.
std::set<uid_t> list_users_of_hidden_listeners(const std::string& address);
/// Returns the IP address to which `pid` has bound the port of `address`, or std::nullopt if the process
/// does not listen on that port or cannot be inspected.
std::optional<io::asio::SocketAddress> bound_address(pid_t pid, const std::string& address);
/// Returns true if `pid` listens at `address`. For a host name, compares only the port, because a lookup could block.
bool listens_at(pid_t pid, const std::string& address);
/// Returns the addresses (HOST:PORT) on which `pid` listens, in the order of their file descriptors. The result is
/// empty if the process cannot be inspected.
std::vector<std::string> listening_addresses(pid_t pid);
/// Returns why the host name of `address` does not resolve, or an empty string if it does. Blocks for up to
/// `timeout`.
std::string lookup_error(const std::string& address, Duration timeout);

inline constexpr uint32_t kFirstEphemeralPort = 32768;

/// Chooses ports for new members. Skips ports that are in use, that it has already returned, or that a
/// neighboring cluster needs, even if that cluster is stopped.
class PortAllocator {
public:
    /// Reserves the ports in the cluster.toml files of `directory` and its immediate subdirectories, except
    /// those of `replaced_cluster`. If `directory` does not exist, its nearest existing ancestor is used.
    PortAllocator(std::string host, std::filesystem::path directory, ClusterId replaced_cluster = {});

    /// Returns the first free port at or above `first` and below kFirstEphemeralPort.
    /// Errors: bad_input if the host name is invalid, conflict if no port is free.
    Result<uint16_t> allocate(uint32_t first);
    /// Returns true if allocate() could return each of the `count` ports from `first` on.
    bool is_range_free(uint32_t first, uint32_t count) const;
    /// Makes the allocator skip `ports`.
    void reserve(const std::set<uint32_t>& ports) { reserved_.insert(ports.begin(), ports.end()); }

private:
    void reserve_cluster(const std::filesystem::path& directory, ClusterId replaced_cluster);

    std::string host_;
    std::set<uint32_t> reserved_;
};

}  // namespace raftd::cli
