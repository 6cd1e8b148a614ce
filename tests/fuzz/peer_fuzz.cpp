// Fuzzes the peer message decoder. The first byte is the frame type. An accepted message must contain all of
// its entries and survive a round trip through the encoder.
#include "daemon/peers/peer_codec.h"
#include "proto/frame.h"
#include "tests/fuzz/require.h"

using namespace raftd;

namespace {

io::Frame frame_of(uint16_t type, Slice payload) {
    io::Frame frame{};
    frame.type = type;
    frame.bytes = std::move(payload);
    return frame;
}

}  // namespace

extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t size) {
    if (size == 0) return 0;
    const ByteView payload({reinterpret_cast<const std::byte*>(data) + 1, size - 1});
    const auto decoded = daemon::decode_peer_message(frame_of(data[0], Slice::copy_of(payload)));
    if (!decoded) return 0;
    uint64_t bytes = 0;
    for (const raft::EntryMeta& entry : decoded->entries) {
        bytes += entry.bytes;
        if (entry.membership != nullptr) require(!entry.membership->current.empty());
    }
    require(bytes == decoded->entry_bytes.size());

    const Slice head = daemon::encode_peer_message(decoded->message, static_cast<uint32_t>(decoded->entries.size()),
                                                   bytes, decoded->trailer.value_or(proto::Trailer{}));
    std::vector<std::byte> encoded(head.view().begin() + proto::kFrameHeaderBytes, head.view().end());
    encoded.insert(encoded.end(), decoded->entry_bytes.view().begin(), decoded->entry_bytes.view().end());
    const auto redecoded = daemon::decode_peer_message(frame_of(data[0], Slice::copy_of(encoded)));
    require(redecoded && redecoded->message.index() == decoded->message.index());
    require(redecoded->entries.size() == decoded->entries.size());
    return 0;
}
