// Implements Connection, which reads command lines from a client and writes the responses.
#include <poll.h>
#include <sys/socket.h>
#include <unistd.h>

#include <cerrno>

#include "kv/server.h"

namespace kv {
namespace {

// These limits bound a connection's memory to about 5 MiB: one line, one read, kInFlightMax responses and the
// unsent output.
constexpr size_t kLineBytesMax = 64u << 10;
constexpr size_t kReadBytes = 64u << 10;
constexpr size_t kInFlightMax = 64;             // commands in progress
constexpr size_t kUnsentBytesMax = 256u << 10;  // backpressure: accept no commands above this size

}  // namespace

Connection::~Connection() { ::close(fd_); }

short Connection::poll_events(bool stopping) const {
    const bool can_read = !input_closed_ && !stopping && in_.size() <= kLineBytesMax;
    return static_cast<short>((can_read ? POLLIN : 0) | (out_.empty() ? 0 : POLLOUT));
}

bool Connection::is_finished(bool stopping) const {
    if (is_broken_) return true;
    const bool input_finished = stopping || (input_closed_ && in_.find('\n') == std::string::npos);
    return input_finished && in_flight_.empty() && out_.empty();
}

void Connection::receive() {
    if (input_closed_ || in_.size() > kLineBytesMax) return;
    char bytes[kReadBytes];
    const ssize_t count = ::recv(fd_, bytes, sizeof bytes, MSG_DONTWAIT);
    if (count > 0) in_.append(bytes, static_cast<size_t>(count));
    if (count == 0) input_closed_ = true;
    if (count < 0 && errno != EAGAIN && errno != EINTR) is_broken_ = true;
}

bool Connection::run(Replica& replica) {
    size_t begin = 0;
    bool too_long = false;
    while (in_flight_.size() < kInFlightMax && out_.size() < kUnsentBytesMax) {
        const size_t end = in_.find('\n', begin);
        if (end == std::string::npos) break;
        const std::string_view line = std::string_view(in_).substr(begin, end - begin);
        too_long = line.size() > kLineBytesMax;
        if (too_long) break;

        auto command = parse_command(line);
        const bool writes = command && command->op != Command::Op::get;
        // Reads and writes must not overlap, so wait for the commands in flight.
        if (!in_flight_.empty() && command && writes != is_writing_) break;
        begin = end + 1;

        if (!command) {
            respond_error(command.error().message);
            continue;
        }

        is_writing_ = writes;
        Replica::Callback callback = reserve_response_slot();
        if (writes)
            replica.write(std::move(*command), std::move(callback));
        else
            replica.read(std::move(command->key), std::move(callback));
    }
    in_.erase(0, begin);

    // An unfinished line counts too, or a client that never sends a newline would block the connection forever.
    too_long |= in_.size() > kLineBytesMax && in_.find('\n') == std::string::npos;
    if (too_long) {
        respond_error("the line is longer than " + std::to_string(kLineBytesMax) + " bytes");
        in_.clear();
        input_closed_ = true;  // ignore any further input from this client
    }
    return begin > 0;
}

Replica::Callback Connection::reserve_response_slot() {
    in_flight_.emplace_back();
    const uint64_t number = first_slot_ + in_flight_.size() - 1;
    // The connection may be closed before the response is ready.
    return [weak = weak_from_this(), number](const Json& response) {
        auto self = weak.lock();
        if (!self) return;
        self->in_flight_[number - self->first_slot_].response = response.dump() + "\n";
        self->flush_responses();
    };
}

void Connection::respond_error(const std::string& message) {
    in_flight_.push_back({Json{{"error", message}}.dump() + "\n"});
    flush_responses();
}

void Connection::refuse(const std::string& message) {
    respond_error(message);
    send();
}

void Connection::flush_responses() {
    for (; !in_flight_.empty() && !in_flight_.front().response.empty(); ++first_slot_) {
        out_ += in_flight_.front().response;
        in_flight_.pop_front();
    }
}

void Connection::send() {
    if (out_.empty()) return;
    const ssize_t count = ::send(fd_, out_.data(), out_.size(), MSG_DONTWAIT | MSG_NOSIGNAL);
    if (count > 0) out_.erase(0, static_cast<size_t>(count));
    if (count < 0 && errno != EAGAIN && errno != EINTR) is_broken_ = true;
}

}  // namespace kv
