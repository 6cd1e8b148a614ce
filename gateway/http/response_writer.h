// Sends a response whose size is not known in advance. A small response can be held back until its handler pauses. If
// it is complete by then, it takes one write and has a length, instead of three writes and chunks. Single-threaded.
#pragma once

#include <optional>
#include <string>
#include <string_view>
#include <utility>

#include "io/http.h"

namespace raftd::gateway {

/// Has the functions of io::Http for one streamed response.
class ResponseWriter {
public:
    ResponseWriter(io::Http& http, io::HttpId id) : http_(http), id_(id) {}

    /// Begins the response. If `may_hold` is true, the handler must call flush() before its run() returns.
    void begin(io::HttpResponse head, bool may_hold) {
        held_head_ = std::move(head);
        if (!may_hold) flush();
    }

    void send(std::string_view bytes) {
        if (held_body_.size() + bytes.size() > io::kSmallWriteBytes) flush();
        if (held_head_)
            held_body_ += bytes;
        else
            http_.send_body(id_, bytes);
    }

    /// Sends what has been held back, if anything.
    void flush() {
        if (!held_head_) return;
        http_.begin_response(id_, *held_head_);
        held_head_.reset();
        if (!held_body_.empty()) http_.send_body(id_, std::exchange(held_body_, {}));
    }

    void end() {
        if (!held_head_) return http_.end_response(id_);
        http_.respond(id_, *held_head_, std::move(held_body_));
        held_head_.reset();
    }

    void abort() {
        flush();
        http_.abort_response(id_);
    }

private:
    io::Http& http_;
    const io::HttpId id_;
    std::optional<io::HttpResponse> held_head_;
    std::string held_body_;  // Invariant: is empty without held_head_.
};

}  // namespace raftd::gateway
