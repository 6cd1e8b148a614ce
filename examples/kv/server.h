// A single-threaded TCP server that reads one JSON command per line and writes the responses in the same
// order. Each connection can pipeline commands and uses a bounded amount of memory.
#pragma once

#include <csignal>
#include <list>
#include <memory>
#include <set>
#include <string>

#include "kv/replica.h"

namespace kv {

/// One client connection. Commands take effect in order: consecutive reads or consecutive writes may run
/// concurrently, but a read never overlaps a write.
class Connection : public std::enable_shared_from_this<Connection> {
public:
    explicit Connection(int fd) : fd_(fd) {}
    ~Connection();
    Connection(const Connection&) = delete;
    Connection& operator=(const Connection&) = delete;

    int fd() const { return fd_; }
    /// Returns the poll() events to wait for on fd().
    short poll_events(bool stopping) const;
    void receive();
    /// Passes complete command lines to `replica`, up to the in-flight limit. Returns true if any line was
    /// consumed.
    bool run(Replica& replica);
    void send();
    /// Sends the error `message` instead of executing any command. Destroy the connection afterward.
    void refuse(const std::string& message);
    /// Returns true if the connection is broken, or if its input has ended and all responses have been sent.
    bool is_finished(bool stopping) const;

private:
    struct Slot {
        std::string response;  // response line; empty while the command is in progress
    };

    Replica::Callback reserve_response_slot();
    void respond_error(const std::string& message);
    void flush_responses();

    int fd_;
    std::string in_, out_;
    std::deque<Slot> in_flight_;  // commands whose responses are not yet in out_, in order
    uint64_t first_slot_ = 0;     // sequence number of in_flight_.front()
    bool is_writing_ = false;     // true if the commands in flight are writes
    bool input_closed_ = false;   // no more input will be read
    bool is_broken_ = false;
};

/// Accepts client connections and runs the event loop.
class Server {
public:
    /// Creates a server that listens on `host_port`. It serves root, its own user, and `users`, which are user IDs or
    /// `*` for anyone. Errors: bad_input if the address is invalid, io.
    static raftd::Result<Server> listen(const std::string& host_port, std::set<std::string> users);
    Server(Server&& other) noexcept;
    ~Server();

    /// Returns the listening address as HOST:PORT, with the assigned port if port 0 was requested.
    const std::string& address() const { return address_; }
    /// Serves clients until `stopping` is set, then completes the commands in progress. Fails if
    /// Replica::turn() fails.
    raftd::Result<void> run(Replica& replica, const volatile sig_atomic_t& stopping);

private:
    Server(int fd, std::string address, std::set<std::string> users)
        : fd_(fd), address_(std::move(address)), users_(std::move(users)) {}
    std::string find_refusal(int fd) const;
    void wait(Replica& replica, bool stopping, bool more);
    void accept_all();

    int fd_;
    std::string address_;
    std::set<std::string> users_;
    std::list<std::shared_ptr<Connection>> connections_;
};

}  // namespace kv
