// A simulated process that sends arbitrary frames and records the frames that it receives. Tests use it for
// requests that the client library would never send.
#pragma once

#include <deque>

#include "sim/world/machine.h"
#include "sim/world/network.h"
#include "tests/support/frames.h"

namespace raftd::sim {

class RawClient : public io::Handler {
public:
    /// `host` must be a unique host number above 100.
    RawClient(Kernel& kernel, SimNetwork& network, uint32_t host)
        : machine_(kernel, storage_, disk_, clock_, network, host, host) {
        machine_.set_handler(this);
    }

    struct ReceivedFrame {
        io::ConnId conn;
        uint16_t type;
        Slice bytes;
    };
    std::deque<ReceivedFrame> received;  // all frames that are not in `responses`
    Responses responses;

    void listen(io::ConnClass kind, const std::string& address) {
        machine_.run([&] { machine_.io().network.listen(kind, address); });
    }
    void send(io::ConnId conn, const Slice& frame) {
        machine_.run([&] { machine_.io().network.send(conn, {&frame, 1}); });
    }
    /// Connects to `member` as a client. Frames are queued until the connection is open.
    void connect_to(const std::string& member) {
        machine_.run([&] { conn_ = machine_.io().network.connect(io::ConnClass::client, member + ":7002"); });
        opened_ = false;
        waiting_.assign(1, message_frame(proto::FrameType::hello, 0, client_hello()));
    }
    /// Sends a request and returns the stream of its response, as do open_tail() and send_append().
    uint32_t send_request(const pb::Request& request) {
        send_when_open(message_frame(proto::FrameType::request, ++stream_, request));
        return stream_;
    }
    uint32_t open_tail(const proto::TailOpen& open) {
        send_when_open(proto::make_frame(proto::FrameType::tail_open, ++stream_, proto::fixed_bytes(open)));
        return stream_;
    }
    uint32_t send_append(const AppendDraft& draft) {
        send_when_open(draft.frame(++stream_));
        return stream_;
    }

    void handle(io::Event& event) override {
        if (auto* opened = std::get_if<io::Opened>(&event.payload); opened != nullptr && opened->conn == conn_) {
            opened_ = true;
            for (const Slice& frame : waiting_) machine_.io().network.send(conn_, {&frame, 1});
            waiting_.clear();
        }
        auto* frame = std::get_if<io::Frame>(&event.payload);
        if (frame != nullptr && !responses.on_frame(frame->type, frame->stream, frame->bytes.view()))
            received.push_back({frame->conn, frame->type, frame->bytes});
    }
    void end_turn(Instant) override {}

private:
    void send_when_open(const Slice& frame) {
        if (opened_)
            send(conn_, frame);
        else
            waiting_.push_back(frame);
    }

    SimStorage storage_;
    DiskModel disk_;
    ClockModel clock_;
    Machine machine_;
    io::ConnId conn_{};
    uint32_t stream_ = 0;
    bool opened_ = false;
    std::vector<Slice> waiting_;
};

}  // namespace raftd::sim
