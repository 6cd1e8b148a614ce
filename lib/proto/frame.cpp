#include "proto/frame.h"

#include "base/check.h"
#include "base/checksum.h"

namespace raftd::proto {
namespace {

uint32_t frame_checksum(FrameHeader header, ByteView fixed) {
    header.checksum = 0;
    uint64_t header_checksum = checksum({reinterpret_cast<const std::byte*>(&header), sizeof header});
    return static_cast<uint32_t>(checksum(fixed, header_checksum));
}

}  // namespace

FrameHeader make_header(FrameType type, uint32_t stream, ByteView fixed, uint64_t payload_bytes) {
    CHECK_GE(fixed.size(), 4u);
    CHECK_LE(payload_bytes, UINT32_MAX - kFrameHeaderBytes);

    FrameHeader header{};
    header.length = kFrameHeaderBytes + static_cast<uint32_t>(payload_bytes);
    header.type = static_cast<uint16_t>(type);
    header.stream = stream;
    header.checksum = frame_checksum(header, fixed);
    return header;
}

const char* text_of(FrameError frame_error) {
    switch (frame_error) {
        case FrameError::none: return "none";
        case FrameError::too_long: return "frame exceeds the size limit";
        case FrameError::too_short: return "too short";
        case FrameError::unknown_type: return "unknown frame type";
        case FrameError::checksum_mismatch: return "checksum mismatch";
    }
    return "?";
}

FrameError check_header(const FrameHeader& header, uint32_t length_max) {
    if (header.length > length_max) return FrameError::too_long;
    if (header.length < kFrameHeaderBytes + 4) return FrameError::too_short;

    // Check the type before waiting for the payload, which may never arrive: the start of a TLS handshake
    // looks like a valid frame length.
    if (header.type == 0 || header.type > kFrameTypeMax) return FrameError::unknown_type;
    return FrameError::none;
}

FrameError check_payload(const FrameHeader& header, ByteView payload) {
    if (payload.size() < 4) return FrameError::too_short;
    uint32_t size = fixed_size(payload);
    if (size < 4 || size > payload.size()) return FrameError::too_short;
    return frame_checksum(header, payload.first(size)) == header.checksum ? FrameError::none
                                                                          : FrameError::checksum_mismatch;
}

Slice make_frame_prefix(FrameType type, uint32_t stream, ByteView fixed, uint64_t rest_bytes) {
    FrameHeader header = make_header(type, stream, fixed, fixed.size() + rest_bytes);
    Slice frame = Chunk::allocate(static_cast<uint32_t>(sizeof header + fixed.size()));
    std::memcpy(frame.data(), &header, sizeof header);
    std::memcpy(frame.data() + sizeof header, fixed.data(), fixed.size());
    return frame;
}

Slice make_frame(FrameType type, uint32_t stream, ByteView fixed, ByteView rest) {
    FrameHeader header = make_header(type, stream, fixed, fixed.size() + rest.size());
    Slice frame = Chunk::allocate(header.length);
    std::memcpy(frame.data(), &header, sizeof header);
    std::memcpy(frame.data() + sizeof header, fixed.data(), fixed.size());
    if (!rest.empty()) std::memcpy(frame.data() + sizeof header + fixed.size(), rest.data(), rest.size());
    return frame;
}

Slice make_message_frame(FrameType type, uint32_t stream, ByteView message) {
    auto size = static_cast<uint32_t>(message.size() + 4);
    Slice frame = Chunk::allocate(kFrameHeaderBytes + size);
    std::byte* payload = frame.data() + kFrameHeaderBytes;
    std::memcpy(payload, &size, 4);
    if (!message.empty()) std::memcpy(payload + 4, message.data(), message.size());

    FrameHeader header = make_header(type, stream, {payload, size}, size);
    std::memcpy(frame.data(), &header, sizeof header);
    return frame;
}

ByteView extract_message(ByteView payload) {
    if (payload.size() < 4) return {};
    uint32_t size = fixed_size(payload);
    if (size < 4 || size > payload.size()) return {};
    return payload.subspan(4, size - 4);
}

}  // namespace raftd::proto
