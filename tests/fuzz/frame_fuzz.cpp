// Fuzzes the parsing of a frame stream. Invalid input must be rejected without using more memory than its
// size.
#include "base/entry.h"
#include "proto/client.h"
#include "proto/frame.h"
#include "proto/key_conditions.h"
#include "proto/peer.h"
#include "tests/fuzz/require.h"

using namespace raftd;

extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t size) {
    ByteView remaining(reinterpret_cast<const std::byte*>(data), size);
    proto::FrameHeader header;
    while (remaining.size() >= sizeof(header)) {
        std::memcpy(&header, remaining.data(), sizeof(header));
        if (proto::check_header(header, 1u << 20) != proto::FrameError::none) return 0;
        if (header.length > remaining.size()) return 0;
        const ByteView payload = remaining.subspan(sizeof(header), header.length - sizeof(header));
        remaining = remaining.subspan(header.length);
        // A bad checksum normally closes the connection. Ignore it so that the fuzzer reaches the decoders.
        proto::check_payload(header, payload);
        proto::extract_message(payload);
        proto::AppendRequest append;
        if (!proto::read_fixed(payload, append)) continue;

        // Key conditions have only one encoding, which unknown fields may follow.
        const ByteView extension = payload.first(proto::fixed_size(payload)).subspan(sizeof append);
        if (const auto conditions = proto::decode_key_conditions(extension)) {
            const std::vector<std::byte> encoded = proto::encode_key_conditions(*conditions);
            require(as_text(extension).starts_with(as_text(encoded)));
        }

        const ByteView body = payload.subspan(proto::fixed_size(payload));
        if (append.draft.body_bytes != body.size() || check_header_format(append.draft) != EntryError::none) continue;
        if (check_body(append.draft, body) != EntryError::none) continue;
        RecordReader records(append.draft, body);
        while (records.next()) {
        }
    }
    return 0;
}
