#include "daemon/peers/peer_codec.h"

#include <gtest/gtest.h>

#include "base/random.h"
#include "proto/frame.h"

namespace raftd::daemon {
namespace {

namespace msg = raft::msg;

io::Frame make_test_frame(const Slice& encoded, ByteView rest = {}) {
    proto::FrameHeader header;
    std::memcpy(&header, encoded.data(), sizeof header);
    std::string payload(as_text(encoded.view().subspan(sizeof header)));
    payload += as_text(rest);
    EXPECT_EQ(header.length, sizeof header + payload.size());
    return {io::ConnId{1}, header.type, 0, 0, Slice::copy_of(as_bytes(payload))};
}

std::string encode_entries_after(LogPoint point, int count) {
    std::string bytes;
    for (int i = 0; i < count; ++i) {
        std::array<std::byte, 5> body{};
        uint32_t record_bytes = 1;
        std::memcpy(body.data(), &record_bytes, 4);
        EntryHeader header = make_batch_header(1, body);
        finalize_header(header, point, Term{4}, LogTime{9});
        point = point_after(header);
        bytes.append(reinterpret_cast<const char*>(&header), sizeof header);
        bytes.append(as_text(body));
    }
    return bytes;
}

TEST(PeerCodec, RoundTripsEveryMessage) {
    proto::Trailer trailer{1, 2, 3, 4, 5, 6, 0, 7, 8};
    auto round_trip = [&](const msg::Any& message) {
        auto decoded = decode_peer_message(make_test_frame(encode_peer_message(message, 0, 0, trailer)));
        EXPECT_TRUE(decoded.has_value()) << message.index();
        EXPECT_EQ(decoded->message.index(), message.index());
        EXPECT_EQ(decoded->trailer.value_or(trailer).state_digest, 8u);
        return decoded->message;
    };
    auto ack = std::get<msg::AppendAck>(round_trip(msg::AppendAck{Term{7}, Index{8}, 9, true}));
    EXPECT_EQ(ack.match, Index{8});
    EXPECT_TRUE(ack.readers_waiting);
    auto reject = std::get<msg::AppendReject>(
        round_trip(msg::AppendReject{Term{7}, {Term{2}, Index{3}}, Index{4}, 5, msg::RejectReason::disk_full}));
    EXPECT_EQ(reject.hint, (EntryId{Term{2}, Index{3}}));
    EXPECT_EQ(reject.reason, msg::RejectReason::disk_full);
    auto vote = std::get<msg::RequestVote>(round_trip(msg::RequestVote{Term{3}, {Term{2}, Index{1}}, true, false}));
    EXPECT_TRUE(vote.pre_vote);
    EXPECT_FALSE(vote.transfer);
    auto vote_response = std::get<msg::VoteResponse>(round_trip(msg::VoteResponse{Term{3}, true, false, Index{}}));
    EXPECT_TRUE(vote_response.granted);
    round_trip(msg::ReadIndex{Term{1}, ReadId{2}});
    round_trip(msg::ReadIndexResponse{Term{1}, ReadId{2}, Index{3}, true});
    round_trip(msg::TimeoutNow{Term{1}});
    auto offer = std::get<msg::InstallSnapshot>(round_trip(msg::InstallSnapshot{Term{5}, {Term{4}, Index{9}}}));
    EXPECT_EQ(offer.last_included, (EntryId{Term{4}, Index{9}}));
}

TEST(PeerCodec, AppendCarriesItsEntries) {
    std::string entries = encode_entries_after({Index{10}, Term{3}, 77, Lsn{5}, LogTime{0}}, 3);
    msg::AppendEntries append{Term{4}, {Term{3}, Index{10}}, Index{13}, Index{9}, 2};
    auto decoded =
        decode_peer_message(make_test_frame(encode_peer_message(append, 3, entries.size(), {}), as_bytes(entries)));
    ASSERT_TRUE(decoded);
    ASSERT_EQ(decoded->entries.size(), 3u);
    EXPECT_EQ(decoded->entries[2].id, (EntryId{Term{4}, Index{13}}));
    EXPECT_EQ(as_text(decoded->entry_bytes.view()), entries);
}

// Decoded entries point into a vector of configurations, which an unannounced extra entry would reallocate.
TEST(PeerCodec, RejectsAppendWithWrongCountOrInvalidConfiguration) {
    const auto decodes = [](ByteView body, uint32_t announced) {
        LogPoint point{Index{10}, Term{3}, 77, Lsn{5}, LogTime{0}};
        std::string entries;
        for (int i = 0; i < 2; ++i) {
            EntryHeader header = make_batch_header(0, body);
            header.kind = EntryKind::membership;
            finalize_header(header, point, Term{4}, LogTime{9});
            point = point_after(header);
            entries.append(reinterpret_cast<const char*>(&header), sizeof header).append(as_text(body));
        }
        const msg::AppendEntries append{Term{4}, {Term{3}, Index{10}}, Index{12}, Index{9}, 2};
        return decode_peer_message(
                   make_test_frame(encode_peer_message(append, announced, entries.size(), {}), as_bytes(entries)))
            .has_value();
    };
    const NodeId id{1};
    const std::vector<std::byte> body = snapshot::encode_cluster_config(
        {{{id}}, {}, false}, {{id, {id, "n1", "n1:7001", "n1:7002", {1, 2}, false, 0}}});
    EXPECT_TRUE(decodes(body, 2));
    for (uint32_t announced : {0, 1, 3}) EXPECT_FALSE(decodes(body, announced)) << announced;
    EXPECT_FALSE(decodes(as_bytes("no configuration"), 2));
}

// A later version may add reasons. On a conflict, the leader searches for the index where the logs match.
TEST(PeerCodec, DecodesUnknownRejectReasonAsConflict) {
    const msg::AppendReject reject{Term{7}, {}, Index{4}, 5, msg::RejectReason{4}};
    const auto decoded = decode_peer_message(make_test_frame(encode_peer_message(reject, 0, 0, {})));
    ASSERT_TRUE(decoded);
    EXPECT_EQ(std::get<msg::AppendReject>(decoded->message).reason, msg::RejectReason::conflict);
}

// Peer frames are untrusted input. Decoding must either fail or return a consistent message.
TEST(PeerCodec, MutatedFramesAreRejectedOrConsistent) {
    std::string entries = encode_entries_after({Index{10}, Term{3}, 77, Lsn{5}, LogTime{0}}, 3);
    msg::AppendEntries append{Term{4}, {Term{3}, Index{10}}, Index{13}, Index{9}, 2};
    io::Frame good = make_test_frame(encode_peer_message(append, 3, entries.size(), {}), as_bytes(entries));
    Random random(1);
    for (int i = 0; i < 20'000; ++i) {
        io::Frame frame = good;
        frame.bytes = Slice::copy_of(good.bytes.view());
        for (uint64_t n = random.between(1, 4); n > 0; --n)
            frame.bytes.data()[random.below(frame.bytes.size())] = static_cast<std::byte>(random.next());
        if (random.chance(0.3))
            frame.bytes = frame.bytes.subslice(0, static_cast<uint32_t>(random.below(frame.bytes.size())));
        frame.type = static_cast<uint16_t>(random.between(15, 24));
        auto decoded = decode_peer_message(frame);
        if (!decoded) continue;
        const auto* parsed = std::get_if<msg::AppendEntries>(&decoded->message);
        if (parsed == nullptr) continue;
        EXPECT_EQ(raw(parsed->prev.index) + decoded->entries.size(), raw(parsed->last));
        for (size_t k = 0; k < decoded->entries.size(); ++k) {
            EXPECT_EQ(raw(decoded->entries[k].id.index), raw(parsed->prev.index) + 1 + k);
            EXPECT_LE(decoded->entries[k].id.term, parsed->term);
        }
    }
}

}  // namespace
}  // namespace raftd::daemon
