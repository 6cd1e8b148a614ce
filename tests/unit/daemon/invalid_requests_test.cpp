// Requests that raftctl never sends, since it looks at its arguments first. Other clients may.
#include <gtest/gtest.h>

#include "tests/unit/daemon/node_harness.h"

namespace raftd::sim {
namespace {

struct BadRequests : testing::Test {
    NodeHarness harness;
    pb::Request request;

    void SetUp() override {
        harness.options.settings.debug.faults = true;
        harness.options.settings.raft.batch_bytes_max = 64u << 10;
        harness.genesis.max_members = 3;
        harness.start();
        ASSERT_TRUE(harness.wait_for_leadership());
    }
    /// With these words, and nothing gets into the log.
    void expect_refused(Errc code, const std::string& message) {
        const Index last = harness.node().core().last();
        const auto error = harness.rpc(request).error();
        EXPECT_EQ(static_cast<Errc>(error.code()), code) << message;
        EXPECT_NE(error.message().find(message), std::string::npos) << error.message();
        EXPECT_EQ(harness.node().core().last(), last) << message;
    }
};

TEST_F(BadRequests, OfALaterVersion) {
    expect_refused(Errc::bad_input, "doesn't know the request");
    request.mutable_fault()->set_kind(static_cast<pb::FaultRequest::Kind>(99));
    expect_refused(Errc::bad_input, "doesn't know that fault");
}

TEST_F(BadRequests, ForFaults) {
    pb::FaultRequest& fault = *request.mutable_fault();
    fault.set_kind(pb::FaultRequest::DROP);
    for (uint64_t ms : {9ull, 3'600'001ull, 1ull << 61 | 50}) {  // in microseconds, the last one wraps around
        fault.set_for_ms(ms);
        expect_refused(Errc::bad_input, "lasts from");
    }
    fault.set_for_ms(1000);
    for (uint32_t per_million : {0u, 1'000'001u}) {
        fault.set_per_million(per_million);
        expect_refused(Errc::bad_input, "share of messages");
    }
    fault.set_kind(pb::FaultRequest::DELAY);
    for (uint64_t us : {0ull, ~0ull}) {
        fault.set_delay_us(us);
        expect_refused(Errc::bad_input, "is late by");
    }
    fault.add_to("n9");
    expect_refused(Errc::not_found, "no member is called");
    fault.set_to(0, "n1");
    expect_refused(Errc::bad_input, "no link to itself");
}

TEST_F(BadRequests, ForTheReplicatedState) {
    request.mutable_open_producer()->set_epoch(3);
    expect_refused(Errc::bad_input, "an epoch goes with");
    request.mutable_change_cursor()->set_name("reader");
    request.mutable_change_cursor()->set_op(pb::CursorChange::SET);
    expect_refused(Errc::bad_input, "the first LSN is 1");
    pb::CheckpointChunk& part = *request.mutable_put_checkpoint();
    part.set_upto(1);
    part.set_sha256(std::string(32, 'h'));
    part.set_data(std::string(64u << 10, 'd'));
    expect_refused(Errc::bad_input, "has at most 65536 bytes");
}

TEST_F(BadRequests, ForMembers) {
    request = harness.change_members_request({1, 2, 3}, {4});
    expect_refused(Errc::conflict, "--max-members 3");
    request = harness.change_members_request({1, 2, 3}, {});
    request.mutable_change_members()->mutable_target(1)->mutable_incarnation()->set_low(7);
    expect_refused(Errc::conflict, "another data directory");
    request.mutable_change_members()->mutable_target(0)->set_priority(256);
    expect_refused(Errc::bad_input, "a priority is 0 to 255");
}

TEST_F(BadRequests, ThatCantBeReadEndTheConnection) {
    using enum proto::FrameType;
    for (const proto::FrameType type :
         {append, tail_open, tail_credit, proto::FrameType::request, response}) {
        const Slice frame = proto::make_message_frame(type, 1, as_bytes(std::string_view("\xff\xff")));
        for (const io::ConnId conn :
             {harness.connect_client(), harness.open_client_connection()}) {  // after a greeting, and for one
            harness.deliver(conn, frame, false);
            harness.run_for(milliseconds(5));
            EXPECT_TRUE(harness.closed.contains(conn)) << static_cast<int>(type);
        }
    }
    EXPECT_EQ(harness.append_and_wait(AppendDraft::of({"still works"})).code, proto::AppendCode::committed);
}

}  // namespace
}  // namespace raftd::sim
