// Tests members that send garbage in well-formed frames (P9). The client must not crash, a tail must not
// return a wrong record, and the session must recover once the responses are valid again.
#include <google/protobuf/stubs/logging.h>
#include <gtest/gtest.h>

#include "base/random.h"
#include "client/session/session.h"
#include "tests/support/fake_cluster.h"

namespace raftd::client {
namespace {

using raftd::fakes::FakeCluster;

void mangle_bytes(Random& random, std::vector<std::byte>& payload) {
    switch (random.below(5)) {
        case 0: payload.resize(random.below(payload.size() + 1)); return;
        case 1: payload.insert(payload.end(), random.below(40), std::byte{0xff}); return;
        case 2: {  // set a fixed-size field to an extreme value
            if (payload.size() < 8) return;
            uint64_t extremes[] = {0, 1, UINT32_MAX, UINT64_MAX, UINT64_MAX - 1, 1ull << 63, 7};
            uint64_t value = extremes[random.below(std::size(extremes))];
            std::memcpy(payload.data() + random.below(payload.size() - 7), &value, random.chance(0.5) ? 4 : 8);
            return;
        }
        default:
            for (uint64_t n = random.between(1, 4); n > 0 && !payload.empty(); --n)
                payload[random.below(payload.size())] = static_cast<std::byte>(random.next());
    }
}

TEST(ClientMalformedResponse, CausesNoCrashOrWrongRecord) {
    uint64_t mangled = 0;
    for (uint64_t seed = 1; seed <= 300; ++seed) {
        FakeCluster cluster(3);
        SessionOptions options;
        options.endpoints = cluster.addresses();
        options.seed = seed;
        options.exactly_once = false;  // the client cannot detect corrupt producer state
        Random random(seed);
        // The client cannot detect a wrong member identity in a handshake, so recovery is required only if
        // the handshakes are intact.
        bool is_handshake_intact = seed % 2 == 0;
        std::vector<std::string> texts;
        for (int i = 1; i <= 60; ++i) {
            cluster.log().add_text({"a" + std::to_string(i), "b" + std::to_string(i)});
            texts.push_back("a" + std::to_string(i));
            texts.push_back("b" + std::to_string(i));
        }
        cluster.edit_frame = [&](uint16_t& type, uint32_t& stream, std::vector<std::byte>& payload) {
            bool is_handshake = type == static_cast<uint16_t>(proto::FrameType::hello_accept);
            if (random.chance(0.8) || (is_handshake && is_handshake_intact)) return;
            ++mangled;
            if (random.chance(0.05)) type = static_cast<uint16_t>(random.below(50));
            if (random.chance(0.05)) stream = static_cast<uint32_t>(random.next());
            mangle_bytes(random, payload);
        };
        for (uint64_t id = 1; id <= 3; ++id) cluster.member(id).frame_bytes_max = 300;
        Session session(cluster, cluster, options);
        cluster.attach(session);
        TailRequest tail_options;
        tail_options.from = Lsn{1};
        TailId id = session.open_tail(tail_options);
        std::vector<std::string> received;
        for (int round = 0; round < 40; ++round) {
            session.submit(EncodedBatch::encode(as_bytes("x")));
            cluster.run_for(milliseconds(5));
            StreamRecord records[16];
            while (size_t count = session.tail(id).next(records))
                for (size_t i = 0; i < count; ++i) received.emplace_back(as_text(records[i].data));
            AppendReceipt result;
            while (session.take_result(result)) {
            }
        }
        // An attacker could forge a matching chain and checksums, but random corruption does not.
        for (size_t i = 0; i < std::min(received.size(), texts.size()); ++i) ASSERT_EQ(received[i], texts[i]) << seed;

        cluster.edit_frame = nullptr;
        cluster.run_for(seconds(25));
        AppendReceipt result;
        while (session.take_result(result)) {
        }
        uint64_t ticket = session.submit(EncodedBatch::encode(as_bytes("after")));
        ASSERT_TRUE(cluster.run_until([&] { return session.take_result(result) && result.ticket == ticket; })) << seed;
        EXPECT_TRUE(!is_handshake_intact || result.outcome == Outcome::committed)
            << "seed " << seed << ": " << (result.error ? result.error->message : "");
    }
    EXPECT_GT(mangled, 3000u);
}

}  // namespace
}  // namespace raftd::client
