// Tests invalid requests. raftctl validates its arguments and never sends these, but other clients may.
#include <gtest/gtest.h>

#include "tests/unit/daemon/node_harness.h"

namespace raftd::sim {
namespace {

struct InvalidRequestsTest : testing::Test {
    NodeHarness harness;
    pb::Request request;

    void SetUp() override {
        harness.options.settings.debug.faults = true;
        harness.options.settings.raft.batch_bytes_max = 64u << 10;
        harness.genesis.max_members = 3;
        harness.start();
        ASSERT_TRUE(harness.wait_for_leadership());
    }
    /// Sends `request` and expects an error that has `code` and contains `message`. The log must not grow.
    void expect_refused(Errc code, const std::string& message) {
        const Index last = harness.node().core().last();
        const auto error = harness.rpc(request).error();
        EXPECT_EQ(static_cast<Errc>(error.code()), code) << message;
        EXPECT_NE(error.message().find(message), std::string::npos) << error.message();
        EXPECT_EQ(harness.node().core().last(), last) << message;
    }
};

TEST_F(InvalidRequestsTest, RejectsUnsupportedRequests) {
    expect_refused(Errc::bad_input, "does not support the request");
    request.mutable_fault()->set_kind(static_cast<pb::FaultRequest::Kind>(99));
    expect_refused(Errc::bad_input, "does not support this type of fault");
}

TEST_F(InvalidRequestsTest, RejectsInvalidFaults) {
    pb::FaultRequest& fault = *request.mutable_fault();
    fault.set_kind(pb::FaultRequest::DROP);
    for (uint64_t ms : {9ull, 3'600'001ull, 1ull << 61 | 50}) {  // the last overflows in microseconds
        fault.set_for_ms(ms);
        expect_refused(Errc::bad_input, "duration must be between");
    }
    fault.set_for_ms(1000);
    for (uint32_t per_million : {0u, 1'000'001u}) {
        fault.set_per_million(per_million);
        expect_refused(Errc::bad_input, "percentage of messages");
    }
    fault.set_kind(pb::FaultRequest::DELAY);
    for (uint64_t us : {0ull, ~0ull}) {
        fault.set_delay_us(us);
        expect_refused(Errc::bad_input, "delay must be between");
    }
    fault.add_to("n9");
    expect_refused(Errc::not_found, "no member is named `n9`");
    fault.set_to(0, "n1");
    expect_refused(Errc::bad_input, "no link to itself");
}

TEST_F(InvalidRequestsTest, RejectsInvalidStateChanges) {
    request.mutable_open_producer()->set_epoch(3);
    expect_refused(Errc::bad_input, "an epoch requires a producer ID");
    request.mutable_change_cursor()->set_name("reader");
    request.mutable_change_cursor()->set_op(pb::CursorChange::SET);
    expect_refused(Errc::bad_input, "LSNs start at 1");
    pb::CheckpointChunk& part = *request.mutable_put_checkpoint();
    part.set_name("app");
    part.set_upto(1);
    part.set_sha256(std::string(32, 'h'));
    part.set_data(std::string(64u << 10, 'd'));
    expect_refused(Errc::bad_input, "must be at most 65536 bytes");
}

TEST_F(InvalidRequestsTest, RejectsInvalidMembershipChanges) {
    request = harness.change_members_request({1, 2, 3}, {4});
    expect_refused(Errc::conflict, "--max-members 3");
    request = harness.change_members_request({1, 2, 3}, {});
    request.mutable_change_members()->mutable_target(1)->mutable_incarnation()->set_low(7);
    expect_refused(Errc::conflict, "a different data directory");
    request.mutable_change_members()->mutable_target(0)->set_priority(256);
    expect_refused(Errc::bad_input, "the priority must be between 0 and 255");
}

TEST_F(InvalidRequestsTest, MalformedFrameClosesConnection) {
    using enum proto::FrameType;
    for (const proto::FrameType type : {append, tail_open, tail_credit, proto::FrameType::request, response}) {
        const Slice frame = proto::make_message_frame(type, 1, as_bytes(std::string_view("\xff\xff")));
        for (const io::ConnId conn :
             {harness.connect_client(), harness.open_client_connection()}) {  // with and without a handshake
            harness.deliver(conn, frame, false);
            harness.run_for(milliseconds(5));
            EXPECT_TRUE(harness.closed.contains(conn)) << static_cast<int>(type);
        }
    }
    EXPECT_EQ(harness.append_and_wait(AppendDraft::of({"still works"})).code, proto::AppendCode::committed);
}

}  // namespace
}  // namespace raftd::sim
