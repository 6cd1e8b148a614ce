// An io::Stream without sockets. The client of a connection writes to and reads from a FakeSocket.
#pragma once

#include <deque>
#include <functional>
#include <map>
#include <memory>
#include <utility>

#include "base/check.h"
#include "io/http.h"
#include "io/stream.h"

namespace raftd::fakes {

/// The server's end of one connection, with the kernel's buffers for both directions.
struct FakeSocket {
    std::string to_gateway = {}, to_client = {};
    bool is_closed_by_client = false;
    bool is_stalled = false;  // `to_client` counts as not sent
    /// Notifies the server of a change. Is empty once the server has closed the connection or was killed.
    std::function<void()> wake = {};
    size_t read_bytes = io::kSmallReadBytes;  // the size of the server's outstanding read, or 0
    uint64_t total_read_bytes = 0;
};

/// Accepts connections from accept(), and completes their reads in poll().
class FakeStream final : public io::Stream {
public:
    /// `wake` must schedule a turn of the server.
    explicit FakeStream(std::function<void()> wake) : wake_(std::move(wake)) {}
    ~FakeStream() override {
        for (const auto& [id, socket] : sockets_) socket->wake = nullptr;
    }

    /// Opens a connection from the address `peer`. Requires that `is_accepting` is true.
    std::shared_ptr<FakeSocket> accept(std::string peer, std::optional<Principal> principal = {},
                                       uint32_t listener = 0) {
        CHECK(is_accepting);
        const io::StreamId id{++last_id_};
        events_.push_back({io::StreamEvent::Kind::opened, id, {}, std::move(peer), std::move(principal), listener});
        events_.back().admission.is_granted = true;
        sockets_[id] = std::make_shared<FakeSocket>(FakeSocket{.wake = wake_});
        return sockets_[id];
    }
    /// Creates the events for the outstanding reads that can complete. Call this before each turn.
    void poll() {
        for (const auto& [id, socket] : sockets_) {
            if (socket->read_bytes == 0 || (socket->to_gateway.empty() && !socket->is_closed_by_client)) continue;
            const std::string bytes = socket->to_gateway.substr(0, std::exchange(socket->read_bytes, 0));
            socket->to_gateway.erase(0, bytes.size());
            socket->total_read_bytes += bytes.size();
            events_.push_back({bytes.empty() ? io::StreamEvent::Kind::closed : io::StreamEvent::Kind::data, id, bytes});
        }
    }

    bool is_accepting = false;

    Result<void> start_accepting() override {
        is_accepting = true;
        return {};
    }
    Result<void> stop_accepting() override {
        is_accepting = false;
        return {};
    }
    bool take_event(io::StreamEvent& into) override {
        if (events_.empty()) return false;
        into = std::move(events_.front());
        events_.pop_front();
        return true;
    }
    void read(io::StreamId id, size_t bytes_max) override {
        if (!sockets_.contains(id)) return;
        FakeSocket& socket = *sockets_[id];
        CHECK_EQ(socket.read_bytes, 0u);  // only one read may be outstanding
        socket.read_bytes = bytes_max;
        if (!socket.to_gateway.empty() || socket.is_closed_by_client) wake_();
    }
    void write(io::StreamId id, std::string bytes) override {
        if (sockets_.contains(id)) sockets_[id]->to_client += bytes;
    }
    uint64_t queued_bytes(io::StreamId id) override {
        return sockets_.contains(id) && sockets_[id]->is_stalled ? sockets_[id]->to_client.size() : 0;
    }
    bool has_peer_closed(io::StreamId id) override {
        return !sockets_.contains(id) || sockets_[id]->is_closed_by_client;
    }
    void mark_authenticated(io::StreamId, const std::string&) override {}
    void close(io::StreamId id) override {
        if (const auto socket = sockets_.extract(id)) socket.mapped()->wake = nullptr;
    }

private:
    const std::function<void()> wake_;
    std::map<io::StreamId, std::shared_ptr<FakeSocket>> sockets_;
    std::deque<io::StreamEvent> events_;
    uint64_t last_id_ = 0;
};

}  // namespace raftd::fakes
