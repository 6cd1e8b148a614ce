// Shared helpers for the tests of lib/io/asio: a handler that records events, a temporary directory, and a
// function that drives several loops from one thread until a condition holds.
#pragma once

#include <arpa/inet.h>
#include <gtest/gtest.h>
#include <sys/socket.h>
#include <unistd.h>

#include <cstdlib>
#include <filesystem>
#include <fstream>
#include <functional>
#include <map>
#include <set>
#include <string>
#include <vector>

#include "io/asio/loop.h"
#include "proto/frame.h"

namespace raftd::io::asio {

struct CapturingLog final : LogSink {
    bool is_enabled(LogLevel) const override { return true; }
    void write(LogLevel, std::string_view line) override { lines.emplace_back(line); }
    std::vector<std::string> lines;
};

struct TempDir {
    TempDir() {
        std::string pattern = (std::filesystem::temp_directory_path() / "raftd-test-XXXXXX").string();
        path = ::mkdtemp(pattern.data());
    }
    ~TempDir() { std::filesystem::remove_all(path); }
    std::string operator/(const std::string& name) const { return path + "/" + name; }
    std::string path;
};

/// Returns options whose timeouts do not expire if the test's thread is paused for a few seconds.
inline LoopOptions patient_options() { return {.connect_timeout = seconds(600), .linger = seconds(600)}; }

/// An event loop and a record of all events that it has delivered.
class TestWorld final : public Handler {
public:
    explicit TestWorld(LoopOptions options = patient_options()) : loop(options, log), world(loop.world()) {}

    void handle(Event& event) override {
        if (auto* frame = std::get_if<Frame>(&event.payload)) {
            if (on_frame) on_frame(*frame);
            if (keep_frames) frames.push_back(std::move(*frame));
        }
        if (auto* done = std::get_if<Completed>(&event.payload)) completed.push_back(std::move(*done));
        if (auto* opened_event = std::get_if<Opened>(&event.payload)) opened.push_back(*opened_event);
        if (auto* closed_event = std::get_if<Closed>(&event.payload)) closed.push_back(*closed_event);
        if (std::holds_alternative<Writable>(event.payload)) ++writable;
        if (std::holds_alternative<Receiving>(event.payload)) ++receiving;
        if (std::holds_alternative<Wakeup>(event.payload)) wakeups.push_back(event.now);
        if (std::holds_alternative<Stop>(event.payload)) ++stops;
        if (std::holds_alternative<Reload>(event.payload)) ++reloads;
    }
    void end_turn(Instant) override {
        ++turns;
        if (on_turn_end) on_turn_end();
    }
    const Completed* find(Token token) const {
        for (const Completed& completion : completed)
            if (completion.token == token) return &completion;
        return nullptr;
    }

    CapturingLog log;
    Loop loop;
    World& world;
    std::function<void(Frame&)> on_frame;
    std::function<void()> on_turn_end;
    bool keep_frames = true;
    uint32_t receiving = 0;
    std::vector<Frame> frames;
    std::vector<Completed> completed;
    std::vector<Opened> opened;
    std::vector<Closed> closed;
    std::vector<Instant> wakeups;
    int writable = 0, stops = 0, reloads = 0, turns = 0;
};

/// A plain blocking socket, for simulating peers that misbehave.
struct RawSocket {
    RawSocket(const RawSocket&) = delete;
    /// Connects from the loopback address that is `host` above 127.0.0.1. A `receive_bytes` of 0 keeps the default.
    explicit RawSocket(const std::string& address, uint32_t host = 0, int receive_bytes = 0)
        : descriptor(::socket(AF_INET, SOCK_STREAM, 0)) {
        if (receive_bytes != 0) ::setsockopt(descriptor, SOL_SOCKET, SO_RCVBUF, &receive_bytes, sizeof receive_bytes);
        if (host > 0) {
            const sockaddr_in local{AF_INET, 0, {htonl(INADDR_LOOPBACK + host)}, {}};
            EXPECT_EQ(::bind(descriptor, reinterpret_cast<const sockaddr*>(&local), sizeof local), 0);
        }
        sockaddr_in remote{};
        remote.sin_family = AF_INET;
        remote.sin_port = htons(static_cast<uint16_t>(std::stoi(address.substr(address.rfind(':') + 1))));
        remote.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
        connected = ::connect(descriptor, reinterpret_cast<const sockaddr*>(&remote), sizeof remote) == 0;
    }
    ~RawSocket() { reset(); }
    void reset() {
        if (descriptor >= 0) ::close(descriptor);
        descriptor = -1;
    }
    void write(const Slice& frame) const { write(as_text(frame.view())); }
    void write(std::string_view bytes) const {
        EXPECT_EQ(::send(descriptor, bytes.data(), bytes.size(), MSG_NOSIGNAL), static_cast<ssize_t>(bytes.size()));
    }
    int descriptor;
    bool connected = false;
};

/// Returns the bytes that the kernel has not delivered on the connections that were accepted at `address`, including
/// closed ones.
inline uint64_t kernel_send_bytes(const std::string& address) {
    const auto port = static_cast<unsigned>(std::stoi(address.substr(address.rfind(':') + 1)));
    std::ifstream table("/proc/net/tcp");
    uint64_t total = 0;
    std::set<unsigned> seen;  // the table repeats lines if other processes open sockets while it is being read
    for (std::string line; std::getline(table, line);) {
        unsigned local_port = 0, remote_port = 0, bytes = 0;
        const int fields = std::sscanf(line.c_str(), "%*u: %*x:%x %*x:%x %*x %x", &local_port, &remote_port, &bytes);
        if (fields != 3 || local_port != port) continue;
        if (seen.insert(remote_port).second) total += bytes;
    }
    return total;
}

/// Runs turns of all `worlds` until `done` returns true. Returns false after 60 seconds, which no passing
/// test needs.
inline bool run_until(std::initializer_list<TestWorld*> worlds, const std::function<bool()>& done) {
    Clock& clock = (*worlds.begin())->world.clock;
    Instant deadline = clock.now() + seconds(60);
    while (!done()) {
        if (clock.now() > deadline) return false;
        for (TestWorld* world : worlds)
            world->loop.turn(*world,
                             worlds.size() == 1 ? clock.now() + milliseconds(20) : clock.now() + microseconds(200));
    }
    return true;
}

/// Returns the header of a frame of `length` bytes, without the payload.
inline std::string frame_header_only(uint32_t length) {
    proto::FrameHeader header{};
    header.length = length;
    header.type = static_cast<uint16_t>(proto::FrameType::append);
    return {reinterpret_cast<const char*>(&header), sizeof header};
}
inline Slice make_append_frame(uint32_t stream, const std::string& body) {
    uint32_t fixed = 4;
    return proto::make_frame(proto::FrameType::append, stream, {reinterpret_cast<const std::byte*>(&fixed), 4},
                             as_bytes(body));
}
inline std::string body_of(const Slice& payload) { return std::string(as_text(payload.view()).substr(4)); }
inline void send_frame(TestWorld& world, ConnId conn, uint32_t stream, const std::string& body) {
    Slice frame = make_append_frame(stream, body);
    world.world.network.send(conn, {&frame, 1});
}
/// Returns `bytes` pseudorandom bytes that are determined by `seed`.
inline std::string random_body(size_t bytes, uint64_t seed) {
    std::string text(bytes, '\0');
    uint64_t state = seed * 0x9e3779b97f4a7c15 + 1;
    for (char& c : text) {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        c = static_cast<char>(state);
    }
    return text;
}

}  // namespace raftd::io::asio
