// Tests the wire format against docs/reference/protocol.md and tests/support/golden/frames.txt. Each hex dump in them
// is rebuilt from the structs and compared, and then tested with every truncation and every bit flip.
#include <gtest/gtest.h>

#include <fstream>
#include <map>
#include <regex>
#include <set>
#include <sstream>

#include "base/checksum.h"
#include "base/uuid.h"
#include "proto/client.h"
#include "proto/control.pb.h"
#include "proto/errors.h"
#include "proto/frame.h"
#include "proto/peer.h"

namespace raftd::proto {
namespace {

std::string hex_of(ByteView bytes) {
    static constexpr char kDigits[] = "0123456789abcdef";
    std::string text;
    for (std::byte byte : bytes) {
        text.push_back(kDigits[static_cast<unsigned>(byte) >> 4]);
        text.push_back(kDigits[static_cast<unsigned>(byte) & 15]);
    }
    return text;
}

/// Returns a document's hex dumps by name, with whitespace removed.
std::map<std::string, std::string> read_hex_dumps(const char* path) {
    std::ifstream file(path);
    std::map<std::string, std::string> texts;
    std::string line, name;
    while (std::getline(file, line)) {
        if (line.rfind("```hex ", 0) == 0)
            name = line.substr(7);
        else if (line == "```")
            name.clear();
        else if (!name.empty())
            texts[name] += std::regex_replace(line, std::regex("\\s"), "");
    }
    return texts;
}

/// Returns the hex dumps of the frames of clients and of members.
std::map<std::string, std::string> documented_frames() {
    auto texts = read_hex_dumps(RAFTD_SOURCE_DIR "/docs/reference/protocol.md");
    texts.merge(read_hex_dumps(RAFTD_SOURCE_DIR "/tests/support/golden/frames.txt"));
    return texts;
}

template <class Fixed>
Slice fixed_frame(FrameType type, uint32_t stream, Fixed fixed) {
    fixed.size = sizeof fixed;
    return make_frame(type, stream, fixed_bytes(fixed));
}

Slice append_done_frame() {
    AppendResponse head{56, 1, 2, 0};
    AppendResponseItem item{1, AppendCode::committed, 5, 3, 1000};
    std::vector<std::byte> fixed(56);
    std::memcpy(fixed.data(), &head, sizeof head);
    std::memcpy(fixed.data() + sizeof head, &item, sizeof item);
    return make_frame(FrameType::append_response, 0, fixed);
}

Slice append_frame() {
    ByteView record = as_bytes("hi");
    std::vector<std::byte> body(body_bytes_for(1, 2));
    encode_body({&record, 1}, body);
    AppendRequest append{sizeof append, kAppendResume, 0, make_batch_header(1, body)};
    return make_frame(FrameType::append, 1, fixed_bytes(append), body);
}

Slice append_numbered_frame() {
    ByteView record = as_bytes("hi");
    std::vector<std::byte> body(body_bytes_for(1, 2));
    encode_body({&record, 1}, body);
    AppendRequest append{sizeof append, kAppendResume, 5, make_batch_header(1, body)};
    append.draft.producer = 17;
    append.draft.producer_epoch = 2;
    append.draft.sequence = 8;
    return make_frame(FrameType::append, 2, fixed_bytes(append), body);
}

Slice append_repeated_frame() {
    AppendResponse head{56, 1, 2, 0};
    AppendResponseItem item{2, AppendCode::repeated, 5, 3, 1000};
    std::vector<std::byte> fixed(56);
    std::memcpy(fixed.data(), &head, sizeof head);
    std::memcpy(fixed.data() + sizeof head, &item, sizeof item);
    return make_frame(FrameType::append_response, 0, fixed);
}

Slice open_producer_frame() {
    pb::Request request;
    request.mutable_open_producer()->set_name("job");
    return make_message_frame(FrameType::request, 1, as_bytes(request.SerializeAsString()));
}

Slice producer_response_frame() {
    pb::Response response;
    response.mutable_producer()->set_id(17);
    response.mutable_producer()->set_epoch(2);
    response.mutable_producer()->set_last_sequence(7);
    response.mutable_producer()->set_records(7);
    response.mutable_producer()->set_name("job");
    return make_message_frame(FrameType::response, 1, as_bytes(response.SerializeAsString()));
}

Slice hello_frame() {
    pb::Hello hello;
    hello.set_magic(0x52414654);
    hello.set_version_min(kProtocolVersion);
    hello.set_version_max(kProtocolVersion);
    return make_message_frame(FrameType::hello, 0, as_bytes(hello.SerializeAsString()));
}

std::map<std::string, Slice> example_frames() {
    constexpr uint32_t kStream = 0x80000001;
    std::map<std::string, Slice> frames;
    frames["hello"] = hello_frame();
    frames["append"] = append_frame();
    frames["append_done"] = append_done_frame();
    frames["append_numbered"] = append_numbered_frame();
    frames["append_repeated"] = append_repeated_frame();
    frames["open_producer"] = open_producer_frame();
    frames["producer_answer"] = producer_response_frame();
    frames["tail_open"] =
        fixed_frame(FrameType::tail_open, kStream, TailOpen{0, kTailFollow, TailFrom::lsn, 0, 7, 0, 8u << 20});
    frames["tail_data"] =
        fixed_frame(FrameType::tail_data, kStream, TailData{0, kTailCaughtUp, 9, 3, 0x1122334455667788, 7, 6, 9, 1});
    frames["topic_tail_open"] = make_frame(
        FrameType::tail_open, kStream,
        fixed_bytes(TopicTailOpen{
            {{sizeof(TopicTailOpen), kTailFollow | kTailTopic, TailFrom::lsn, 0, 3, 0, 8u << 20}, 0}, TopicId{2048}}));
    frames["topic_data"] =
        fixed_frame(FrameType::tail_data, kStream, TopicData{0, kTailCaughtUp, Position{3}, Position{2}, 6});
    frames["tail_credit"] = fixed_frame(FrameType::tail_credit, kStream, TailCredit{0, 0, 256u << 10});
    frames["tail_end"] = fixed_frame(FrameType::tail_end, kStream, TailEnd{0, TailCode::beyond_end, 6});
    frames["tail_close"] = fixed_frame(FrameType::tail_close, kStream, TailClose{0, 0});
    frames["progress"] = fixed_frame(FrameType::progress, 0, Progress{0, 0});
    frames["append_entries"] = fixed_frame(FrameType::append_entries, 0, AppendEntries{0, 0, 3, 2, 9, 9, 8, 4});
    frames["vote"] = fixed_frame(FrameType::request_vote, 0, RequestVote{0, 1, 4, 3, 12});
    return frames;
}

FrameHeader header_of(ByteView frame) {
    FrameHeader header;
    std::memcpy(&header, frame.data(), sizeof header);
    return header;
}

FrameError check_whole_frame(ByteView frame) {
    FrameHeader header = header_of(frame);
    FrameError fault = check_header(header, 17u << 20);
    if (fault != FrameError::none) return fault;
    if (header.length != frame.size()) return FrameError::too_short;
    return check_payload(header, frame.subspan(kFrameHeaderBytes));
}

// Clients in other languages are written from the document alone.
TEST(Wire, FramesMatchDocumentation) {
    auto texts = documented_frames();
    auto frames = example_frames();
    EXPECT_EQ(texts.size(), frames.size());
    for (const auto& [name, frame] : frames) EXPECT_EQ(texts[name], hex_of(frame.view())) << name;
}

TEST(Wire, ExampleFramesAreValid) {
    for (const auto& [name, frame] : example_frames())
        EXPECT_EQ(check_whole_frame(frame.view()), FrameError::none) << name;
}

TEST(Wire, RejectsEveryTruncation) {
    for (const auto& [name, frame] : example_frames())
        for (uint32_t length = kFrameHeaderBytes; length < frame.size(); ++length) {
            std::vector<std::byte> bytes(frame.view().begin(), frame.view().begin() + length);
            EXPECT_NE(check_whole_frame(bytes), FrameError::none) << name << " " << length;
            // If the length field matches the truncated size, the frame must still be rejected.
            std::memcpy(bytes.data(), &length, 4);
            EXPECT_NE(check_whole_frame(bytes), FrameError::none) << name << " " << length;
        }
}

TEST(Wire, DetectsEveryBitFlipInHeaderAndFixedPart) {
    for (const auto& [name, frame] : example_frames()) {
        uint32_t covered = kFrameHeaderBytes + fixed_size(frame.view().subspan(kFrameHeaderBytes));
        for (uint32_t bit = 0; bit < covered * 8; ++bit) {
            std::vector<std::byte> bytes(frame.view().begin(), frame.view().end());
            bytes[bit / 8] ^= std::byte{1} << (bit % 8);
            EXPECT_NE(check_whole_frame(bytes), FrameError::none) << name << " bit " << bit;
        }
    }
}

// The frame checksum does not cover the body.
TEST(Wire, BodyChecksumDetectsEveryBitFlip) {
    Slice frame = append_frame();
    uint32_t from = kFrameHeaderBytes + sizeof(AppendRequest);
    for (uint32_t bit = from * 8; bit < frame.size() * 8; ++bit) {
        std::vector<std::byte> bytes(frame.view().begin(), frame.view().end());
        bytes[bit / 8] ^= std::byte{1} << (bit % 8);
        AppendRequest append;
        ASSERT_TRUE(read_fixed(ByteView(bytes).subspan(kFrameHeaderBytes), append));
        EXPECT_NE(check_body(append.draft, ByteView(bytes).subspan(from)), EntryError::none) << bit;
    }
}

// A newer sender may append fields. An older reader must read the known fields and still locate the data
// after them.
TEST(Wire, AcceptsLongerFixedParts) {
    struct Longer {
        TailCredit base_fields;
        uint64_t added;
    } longer{{sizeof longer, 0, 77}, 5};
    Slice frame = make_frame(FrameType::tail_credit, 3, fixed_bytes(longer), as_bytes("rest"));
    ASSERT_EQ(check_whole_frame(frame.view()), FrameError::none);
    ByteView payload = frame.view().subspan(kFrameHeaderBytes);
    TailCredit credit;
    ASSERT_TRUE(read_fixed(payload, credit));
    EXPECT_EQ(credit.bytes, 77u);
    EXPECT_EQ(as_text(payload.subspan(fixed_size(payload))), "rest");
    TailOpen larger_struct;
    EXPECT_FALSE(read_fixed(payload, larger_struct));
}

TEST(Wire, RejectsInvalidSizesAndTypes) {
    for (uint32_t size : {0u, 3u, 17u, 0x7fffffffu, 0xffffffffu}) {
        TailCredit credit{size, 0, 1};
        ByteView payload = fixed_bytes(credit);
        FrameHeader header{32, 36, 0, 0, 0};
        EXPECT_EQ(check_payload(header, payload), FrameError::too_short) << size;
        TailCredit read;
        EXPECT_FALSE(read_fixed(payload, read));
        EXPECT_TRUE(extract_message(payload).empty());
    }
    EXPECT_EQ(check_header({19, 1, 0, 0, 0}, 1000), FrameError::too_short);
    EXPECT_EQ(check_header({1001, 1, 0, 0, 0}, 1000), FrameError::too_long);
    EXPECT_EQ(check_header({1000, 1, 0, 0, 0}, 1000), FrameError::none);
    for (const uint16_t type : std::initializer_list<uint16_t>{0, 256, 0x1f5})  // 0x1f5 is from a TLS handshake
        EXPECT_EQ(check_header({1000, type, 0, 0, 0}, 1000), FrameError::unknown_type) << type;
}

// Otherwise reading the size field would overrun the buffer.
TEST(Wire, RejectsPayloadShorterThanSizeField) {
    for (size_t length = 0; length < 4; ++length) {
        const std::vector<std::byte> payload(length);
        EXPECT_EQ(check_payload({}, payload), FrameError::too_short);
        EXPECT_TRUE(extract_message(payload).empty());
    }
}

// The message is the only explanation that the log gives for closing a connection.
TEST(Wire, FrameErrorsHaveDistinctMessages) {
    std::set<std::string> messages{"?"};
    for (FrameError fault : {FrameError::none, FrameError::too_long, FrameError::too_short, FrameError::unknown_type,
                             FrameError::checksum_mismatch})
        EXPECT_TRUE(messages.insert(text_of(fault)).second) << text_of(fault);
}

// The code determines the exit code of raftctl, and the hint tells the user what to do next.
TEST(Wire, DecodedErrorKeepsCodeMessageAndHint) {
    pb::Error wire_error;
    wire_error.set_code(static_cast<decltype(wire_error.code())>(Errc::not_found));
    wire_error.set_message("no such cursor");
    wire_error.set_hint("raftctl cursor list");
    const Error decoded = decode_error(wire_error);
    EXPECT_EQ(decoded.code, Errc::not_found);
    EXPECT_EQ(decoded.message, "no such cursor");
    EXPECT_EQ(decoded.hint, "raftctl cursor list");
}

TEST(Wire, MessageFrameRoundTrips) {
    Slice frame = make_message_frame(FrameType::request, 9, as_bytes("message"));
    EXPECT_EQ(as_text(extract_message(frame.view().subspan(kFrameHeaderBytes))), "message");
    EXPECT_EQ(header_of(frame.view()).stream, 9u);
    Slice empty = make_message_frame(FrameType::request, 9, {});
    EXPECT_EQ(check_whole_frame(empty.view()), FrameError::none);
}

TEST(Wire, PrefixPlusBodyEqualsFullFrame) {
    Slice frame = append_frame();
    ByteView payload = frame.view().subspan(kFrameHeaderBytes);
    ByteView body = payload.subspan(sizeof(AppendRequest));
    Slice head = make_frame_prefix(FrameType::append, 1, payload.first(sizeof(AppendRequest)), body.size());
    EXPECT_EQ(hex_of(head.view()) + hex_of(body), hex_of(frame.view()));
}

}  // namespace
}  // namespace raftd::proto
