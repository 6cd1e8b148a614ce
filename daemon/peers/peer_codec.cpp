#include "daemon/peers/peer_codec.h"

#include "base/atomic_append.h"
#include "base/codec.h"
#include "proto/frame.h"

namespace raftd::daemon {
namespace {

using proto::FrameType;
namespace msg = raft::msg;

template <class Fixed>
Slice make_fixed_frame(FrameType type, Fixed& fixed) {
    fixed.size = sizeof fixed;
    return proto::make_frame(type, 0, proto::fixed_bytes(fixed));
}

/// Decodes an AppendEntries frame into `result`, which then shares the frame's bytes. Returns false if it is malformed.
bool decode_append(const io::Frame& frame, PeerMessage& result) {
    proto::AppendEntries fixed;
    if (!proto::read_fixed(frame.bytes.view(), fixed)) return false;
    result.message = msg::AppendEntries{Term{fixed.term},
                                        {Term{fixed.prev_term}, Index{fixed.prev_index}},
                                        Index{fixed.last},
                                        Index{fixed.commit},
                                        fixed.round};
    result.entry_bytes = frame.bytes.suffix(proto::fixed_size(frame.bytes.view()));

    // Each entry has a header, so this check keeps a forged count from causing a huge allocation.
    if (fixed.entry_count > result.entry_bytes.size() / kEntryHeaderBytes) return false;
    result.entries.reserve(fixed.entry_count);

    // The entries must continue `prev` without a gap, and their terms must not decrease or exceed the leader's. Replica
    // verifies the checksums later.
    EntryCursor cursor(result.entry_bytes.view());
    uint64_t index = fixed.prev_index;
    uint64_t term = fixed.prev_term;
    while (const EntryHeader* header = cursor.next()) {
        if (check_header_format(*header) != EntryError::none) return false;
        ++index;
        if (header->index != index || header->term < term || header->term > fixed.term) return false;
        term = header->term;

        const Configuration* membership = nullptr;
        if (header->kind == EntryKind::membership) {
            // `entries` points into `configurations`, which therefore must never be reallocated.
            if (result.configurations.empty()) result.configurations.reserve(fixed.entry_count);
            auto decoded = decode_cluster_config(Index{header->index}, cursor.body());
            if (!decoded || result.configurations.size() == fixed.entry_count) return false;
            membership = &result.configurations.emplace_back(std::move(*decoded)).membership;
        }
        result.entries.push_back(
            {id_of(*header), static_cast<uint32_t>(encoded_bytes(*header)), membership, batches_after(*header) != 0});
    }
    return cursor.remaining() == 0 && result.entries.size() == fixed.entry_count && index == fixed.last;
}

template <class Fixed, class Make>
bool decode_fixed(const io::Frame& frame, PeerMessage& result, Make make) {
    Fixed fixed;
    if (!proto::read_fixed(frame.bytes.view(), fixed)) return false;

    result.message = make(fixed);
    if constexpr (requires { fixed.trailer; }) result.trailer = fixed.trailer;
    return true;
}

}  // namespace

std::optional<PeerMessage> decode_peer_message(const io::Frame& frame) {
    PeerMessage result;
    bool valid = false;
    switch (static_cast<FrameType>(frame.type)) {
        case FrameType::append_entries: valid = decode_append(frame, result); break;
        case FrameType::append_ack:
            valid = decode_fixed<proto::AppendAck>(frame, result, [](const proto::AppendAck& m) {
                const bool is_advancing = (m.trailer.flags & proto::kTrailerAdvancing) != 0;
                return msg::AppendAck{Term{m.term}, Index{m.match}, m.round, m.readers_waiting != 0, is_advancing};
            });
            break;
        case FrameType::append_reject:
            valid = decode_fixed<proto::AppendReject>(frame, result, [](const proto::AppendReject& m) {
                // An unknown reason is treated as a conflict.
                auto reason = m.reason <= 3 ? static_cast<msg::RejectReason>(m.reason) : msg::RejectReason::conflict;
                return msg::AppendReject{
                    Term{m.term}, {Term{m.hint_term}, Index{m.hint_index}}, Index{m.last}, m.round, reason};
            });
            break;
        // In the flags, 1 means a pre-vote, and 2 a leadership transfer.
        case FrameType::request_vote:
            valid = decode_fixed<proto::RequestVote>(frame, result, [](const proto::RequestVote& m) {
                return msg::RequestVote{
                    Term{m.term}, {Term{m.last_term}, Index{m.last_index}}, (m.flags & 1) != 0, (m.flags & 2) != 0};
            });
            break;
        // In the flags, 1 means a pre-vote, and 2 that the vote is granted.
        case FrameType::vote_response:
            valid = decode_fixed<proto::VoteResponse>(frame, result, [](const proto::VoteResponse& m) {
                return msg::VoteResponse{Term{m.term}, (m.flags & 2) != 0, (m.flags & 1) != 0, Index{m.removed_at}};
            });
            break;
        case FrameType::read_index:
            valid = decode_fixed<proto::ReadIndex>(frame, result, [](const proto::ReadIndex& m) {
                return msg::ReadIndex{Term{m.term}, ReadId{m.id}};
            });
            break;
        case FrameType::read_index_response:
            valid = decode_fixed<proto::ReadIndexResponse>(frame, result, [](const proto::ReadIndexResponse& m) {
                return msg::ReadIndexResponse{Term{m.term}, ReadId{m.id}, Index{m.index}, m.ok != 0};
            });
            break;
        case FrameType::timeout_now:
            valid = decode_fixed<proto::TimeoutNow>(
                frame, result, [](const proto::TimeoutNow& m) { return msg::TimeoutNow{Term{m.term}}; });
            break;
        case FrameType::install_snapshot:
            valid = decode_fixed<proto::InstallSnapshot>(frame, result, [](const proto::InstallSnapshot& m) {
                return msg::InstallSnapshot{Term{m.term}, {Term{m.last_included_term}, Index{m.last_included_index}}};
            });
            break;
        default: break;
    }

    if (!valid) return std::nullopt;
    return result;
}

namespace {

struct Encoder {
    uint32_t entry_count;
    uint64_t entry_bytes;
    const proto::Trailer& trailer;

    Slice operator()(const msg::AppendEntries& m) const {
        proto::AppendEntries fixed{sizeof fixed,      entry_count, raw(m.term),   raw(m.prev.term),
                                   raw(m.prev.index), raw(m.last), raw(m.commit), m.round};
        return proto::make_frame_prefix(FrameType::append_entries, 0, proto::fixed_bytes(fixed), entry_bytes);
    }
    Slice operator()(const msg::AppendAck& m) const {
        proto::AppendAck fixed{0, m.readers_waiting ? 1u : 0u, raw(m.term), raw(m.match), m.round, trailer};
        if (m.is_advancing) fixed.trailer.flags |= proto::kTrailerAdvancing;
        return make_fixed_frame(FrameType::append_ack, fixed);
    }
    Slice operator()(const msg::AppendReject& m) const {
        proto::AppendReject fixed{0,
                                  static_cast<uint32_t>(m.reason),
                                  raw(m.term),
                                  raw(m.hint.term),
                                  raw(m.hint.index),
                                  raw(m.last),
                                  m.round,
                                  trailer};
        return make_fixed_frame(FrameType::append_reject, fixed);
    }
    Slice operator()(const msg::RequestVote& m) const {
        proto::RequestVote fixed{0, (m.pre_vote ? 1u : 0u) | (m.transfer ? 2u : 0u), raw(m.term), raw(m.last.term),
                                 raw(m.last.index)};
        return make_fixed_frame(FrameType::request_vote, fixed);
    }
    Slice operator()(const msg::VoteResponse& m) const {
        proto::VoteResponse fixed{0, (m.pre_vote ? 1u : 0u) | (m.granted ? 2u : 0u), raw(m.term), raw(m.removed_at),
                                  trailer};
        return make_fixed_frame(FrameType::vote_response, fixed);
    }
    Slice operator()(const msg::ReadIndex& m) const {
        proto::ReadIndex fixed{0, 0, raw(m.term), raw(m.id)};
        return make_fixed_frame(FrameType::read_index, fixed);
    }
    Slice operator()(const msg::ReadIndexResponse& m) const {
        proto::ReadIndexResponse fixed{0, m.ok ? 1u : 0u, raw(m.term), raw(m.id), raw(m.index)};
        return make_fixed_frame(FrameType::read_index_response, fixed);
    }
    Slice operator()(const msg::TimeoutNow& m) const {
        proto::TimeoutNow fixed{0, 0, raw(m.term)};
        return make_fixed_frame(FrameType::timeout_now, fixed);
    }
    Slice operator()(const msg::InstallSnapshot& m) const {
        proto::InstallSnapshot fixed{0, 0, raw(m.term), raw(m.last_included.term), raw(m.last_included.index)};
        return make_fixed_frame(FrameType::install_snapshot, fixed);
    }
};

}  // namespace

Slice encode_peer_message(const raft::msg::Any& message, uint32_t entry_count, uint64_t entry_bytes,
                          const proto::Trailer& trailer) {
    return std::visit(Encoder{entry_count, entry_bytes, trailer}, message);
}

}  // namespace raftd::daemon
