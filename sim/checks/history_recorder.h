// Connects the simulated network to a run's History.
#pragma once

#include "daemon/peers/peer_codec.h"
#include "sim/history/history.h"
#include "sim/world/network.h"

namespace raftd::sim {

/// Records Raft messages and blocked links between members in a History, and forwards every frame to the
/// observer `next`.
class HistoryRecorder : public FrameObserver {
public:
    HistoryRecorder(const Kernel& kernel, History& history, FrameObserver& next)
        : kernel_(kernel), history_(history), next_(next) {}

    void on_sent(uint32_t from, uint32_t to, io::ConnClass kind, const proto::FrameHeader& header,
                 ByteView payload) override {
        if (auto message = decode_peer_message(from, to, header, payload))
            history_.on_sent(kernel_.now(), from, to, message->message);
        next_.on_sent(from, to, kind, header, payload);
    }
    void on_arrived(uint32_t from, uint32_t to, const proto::FrameHeader& header, ByteView payload) override {
        if (auto message = decode_peer_message(from, to, header, payload))
            history_.on_arrived(kernel_.now(), from, to, message->message);
        next_.on_arrived(from, to, header, payload);
    }
    void on_link_blocked(uint32_t from, uint32_t to, bool blocked) override {
        if (are_members(from, to)) history_.on_link_blocked(kernel_.now(), from, to, blocked);
    }

private:
    static constexpr uint32_t kFirstClientHost = 100;
    static bool are_members(uint32_t from, uint32_t to) { return from < kFirstClientHost && to < kFirstClientHost; }
    static std::optional<daemon::PeerMessage> decode_peer_message(uint32_t from, uint32_t to,
                                                                  const proto::FrameHeader& header, ByteView payload) {
        if (!are_members(from, to)) return std::nullopt;
        return daemon::decode_peer_message({{}, header.type, header.flags, header.stream, Slice::copy_of(payload)});
    }

    const Kernel& kernel_;
    History& history_;
    FrameObserver& next_;
};

}  // namespace raftd::sim
