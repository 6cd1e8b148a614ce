// Builds and parses client frames for tests that use the protocol directly.
#pragma once

#include <map>
#include <string>
#include <vector>

#include "base/atomic_append.h"
#include "base/codec.h"
#include "proto/client.h"
#include "proto/control.pb.h"
#include "proto/frame.h"
#include "proto/key_conditions.h"
#include "raftd/instant.h"

namespace raftd::sim {

template <class Message>
Slice message_frame(proto::FrameType type, uint32_t stream, const Message& message) {
    std::string text = message.SerializeAsString();
    return proto::make_message_frame(type, stream, as_bytes(text));
}
template <class Message>
Message parse_message(ByteView payload) {
    Message message;
    ByteView bytes = proto::extract_message(payload);
    message.ParseFromArray(bytes.data(), static_cast<int>(bytes.size()));
    return message;
}

inline pb::Hello client_hello() {
    pb::Hello hello;
    hello.set_magic(0x52414654);
    hello.set_version_min(proto::kProtocolVersion);
    hello.set_version_max(proto::kProtocolVersion);
    return hello;
}

/// An append request whose fields a test can set to invalid values.
struct AppendDraft {
    EntryHeader header;
    std::vector<std::byte> body;
    uint64_t expect_lsn = 0;
    uint32_t flags = proto::kAppendResume;
    std::vector<std::byte> extension{};  // follows the AppendRequest within the fixed part

    static AppendDraft of(const std::vector<std::string>& records) {
        std::vector<ByteView> views;
        size_t payload = 0;
        for (const std::string& record : records) views.push_back(as_bytes(record)), payload += record.size();
        AppendDraft draft;
        draft.body.resize(body_bytes_for(views.size(), payload));
        encode_body(views, draft.body);
        draft.header = make_batch_header(static_cast<uint32_t>(views.size()), draft.body);
        return draft;
    }
    AppendDraft& with_producer(uint64_t producer, uint32_t epoch, uint64_t sequence) {
        header.producer = producer, header.producer_epoch = epoch, header.sequence = sequence;
        return *this;
    }
    AppendDraft& with_expected_lsn(uint64_t lsn) {
        expect_lsn = lsn;
        return *this;
    }
    AppendDraft& with_topic(TopicId topic, uint64_t expected_position = 0) {
        header.topic = topic, header.position = Position{expected_position};
        return *this;
    }
    AppendDraft& with_key_conditions(const std::vector<proto::KeyCondition>& conditions) {
        flags |= proto::kAppendKeyConditions, extension = proto::encode_key_conditions(conditions);
        return *this;
    }
    Slice frame(uint32_t stream) const {
        const auto size = static_cast<uint32_t>(sizeof(proto::AppendRequest) + extension.size());
        ByteWriter fixed;
        fixed.put(proto::AppendRequest{size, flags, expect_lsn, header});
        fixed.put_bytes(extension);
        return proto::make_frame(proto::FrameType::append, stream, fixed.view(), body);
    }
};

/// Returns the atomic append that consists of `parts`.
inline AppendDraft atomic_of(const std::vector<AppendDraft>& parts) {
    std::vector<Draft> drafts;
    AppendDraft request{{}, {}, 0, proto::kAppendResume | proto::kAppendAtomic};
    for (const AppendDraft& part : parts) {
        drafts.push_back({part.header, part.body});
        const ByteView header = proto::fixed_bytes(part.header);
        request.body.insert(request.body.end(), header.begin(), header.end());
        request.body.insert(request.body.end(), part.body.begin(), part.body.end());
    }
    request.header = make_atomic_header(drafts);
    return request;
}

/// The responses that a client has received, by stream.
struct Responses {
    std::map<uint32_t, pb::Response> control;
    std::map<uint32_t, proto::AppendResponseItem> appends;
    std::map<uint32_t, uint64_t> leader_hints;  // the leader hint of each append response
    std::map<uint32_t, uint64_t> positions;     // the topic position of each append response, or 0
    std::vector<uint32_t> control_order;        // the streams of `control`, in arrival order
    std::vector<uint32_t> append_order;         // the streams of `appends`, in arrival order
    Duration held{};                            // commit latency in the latest append response

    /// Records the frame. Returns false if it is not a control response or an append response.
    bool on_frame(uint16_t type, uint32_t stream, ByteView payload) {
        if (type == static_cast<uint16_t>(proto::FrameType::response)) {
            control[stream] = parse_message<pb::Response>(payload);
            control_order.push_back(stream);
            return true;
        }
        if (type != static_cast<uint16_t>(proto::FrameType::append_response)) return false;
        proto::AppendResponse fixed;
        if (!proto::read_fixed(payload, fixed)) return false;
        held = Duration{static_cast<int64_t>(fixed.commit_latency_ns)};
        for (uint32_t i = 0; i < fixed.count; ++i) {
            proto::AppendResponseItem item;
            std::memcpy(&item, payload.data() + sizeof fixed + i * sizeof item, sizeof item);
            appends[item.stream] = item;
            const size_t position_at = sizeof fixed + fixed.count * sizeof item + i * sizeof(uint64_t);
            uint64_t& position = positions[item.stream] = 0;
            if (position_at < fixed.size) std::memcpy(&position, payload.data() + position_at, sizeof position);
            leader_hints[item.stream] = fixed.leader;
            append_order.push_back(item.stream);
        }
        return true;
    }
};

}  // namespace raftd::sim
