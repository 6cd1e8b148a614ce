// Framing for the wire protocol (docs/reference/protocol.md). A frame is a 16-byte header followed by a payload. The
// payload starts with a fixed part, whose first field is its own size as a u32. The frame checksum covers the
// header and the fixed part; entry bodies have their own checksums.
#pragma once

#include <algorithm>
#include <cstdint>

#include "base/bytes.h"

namespace raftd::proto {

/// The type of a frame. The values must never change. Receiving an unknown type closes the connection.
enum class FrameType : uint16_t {
    // Handshake, on every connection
    hello = 1,
    hello_accept = 2,
    hello_reject = 3,
    // From a volume without a data directory to a peer address, instead of a handshake
    join_request = 4,
    join_response = 5,
    // Between members
    append_entries = 16,
    append_ack = 17,
    append_reject = 18,
    request_vote = 19,
    vote_response = 20,
    read_index = 21,
    read_index_response = 22,
    timeout_now = 23,
    install_snapshot = 24,
    file_request = 25,  // on a bulk connection
    file_chunk = 26,    // the response to file_request
    // Between a client and a member
    append = 32,
    append_response = 33,
    tail_open = 34,
    tail_data = 35,
    tail_credit = 36,
    tail_end = 37,
    tail_close = 38,
    progress = 39,  // only for a client that has set Hello.accepts_progress
    request = 40,   // protobuf Request
    response = 41,  // protobuf Response
};

inline constexpr uint16_t kFrameTypeMax = 255;  // no future version will use a higher type

/// The header at the start of every frame.
struct FrameHeader {
    uint32_t length;  // size of the frame in bytes, including this header
    uint16_t type;
    uint16_t flags;     // 0
    uint32_t stream;    // chosen by the requester and echoed in the response; 0 if unused
    uint32_t checksum;  // low 32 bits of XXH3-64 of this header (with checksum 0) and the fixed part
};
static_assert(sizeof(FrameHeader) == 16);
inline constexpr uint32_t kFrameHeaderBytes = sizeof(FrameHeader);
/// The number of bytes by which a frame may exceed the largest body or group of entries.
inline constexpr uint32_t kFrameSlackBytes = 64u << 10;

/// Returns the header, including the checksum, for a payload of `payload_bytes` bytes that starts with the
/// fixed part `fixed`.
FrameHeader make_header(FrameType type, uint32_t stream, ByteView fixed, uint64_t payload_bytes);

/// The result of validating a frame.
enum class FrameError : uint8_t { none, too_long, too_short, unknown_type, checksum_mismatch };
/// Returns a short description of `frame_error` for use in messages.
const char* text_of(FrameError frame_error);
/// Validates the length and type in `header`. Call this before allocating memory for the payload. Returns
/// FrameError::none if both are in range. Every type from 1 to kFrameTypeMax passes, even if FrameType does
/// not define it.
FrameError check_header(const FrameHeader& header, uint32_t length_max);
/// Validates the size of the fixed part of `payload` and the frame checksum. Returns FrameError::none if both
/// are valid.
FrameError check_payload(const FrameHeader& header, ByteView payload);

/// Returns a complete frame that consists of a header, `fixed` and `rest`.
Slice make_frame(FrameType type, uint32_t stream, ByteView fixed, ByteView rest = {});
/// Returns the header and fixed part of a frame. The caller must send the remaining `rest_bytes` bytes
/// separately.
Slice make_frame_prefix(FrameType type, uint32_t stream, ByteView fixed, uint64_t rest_bytes);
/// Returns a frame that carries the serialized protobuf `message`. The checksum covers the entire message.
Slice make_message_frame(FrameType type, uint32_t stream, ByteView message);
/// Returns the protobuf message in the payload of a frame from make_message_frame(), or an empty view if the
/// size prefix is invalid.
ByteView extract_message(ByteView payload);

/// Copies the fixed part of `payload` into `fixed`, ignoring any extra fields from a newer sender. Returns false if the
/// fixed part is too short or its size exceeds the payload.
template <class Fixed>
bool read_fixed(ByteView payload, Fixed& fixed) {
    uint32_t size = 0;
    if (payload.size() < sizeof(Fixed)) return false;
    std::memcpy(&size, payload.data(), 4);
    if (size < sizeof(Fixed) || size > payload.size()) return false;

    std::memcpy(&fixed, payload.data(), sizeof(Fixed));
    return true;
}
/// Returns the size in bytes of the fixed part of `payload`. `payload` must have at least 4 bytes.
inline uint32_t fixed_size(ByteView payload) {
    uint32_t size = 0;
    std::memcpy(&size, payload.data(), 4);
    return size;
}
/// Returns a view of the bytes of the struct `fixed`.
template <class Fixed>
ByteView fixed_bytes(const Fixed& fixed) {
    return {reinterpret_cast<const std::byte*>(&fixed), sizeof(Fixed)};
}

}  // namespace raftd::proto
