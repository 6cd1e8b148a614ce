// A NodeHarness wrapper for tests of client requests. Requests are written in protobuf text format, such as
// "trim { before: 3 }". A test can queue many requests for one turn, on any connection.
#pragma once

#include <google/protobuf/text_format.h>
#include <gtest/gtest.h>

#include "tests/unit/daemon/node_harness.h"

namespace raftd::sim {

struct RequestFixture {
    NodeHarness harness;

    explicit RequestFixture(uint32_t members = 3) : harness(members) {}
    void start_as_leader() {
        harness.start();
        ASSERT_TRUE(harness.wait_for_leadership());
    }
    /// While `on` is true, the peers keep responding but acknowledge no new entries.
    void hold_acks(bool on) {
        for (uint64_t id : {2, 3}) harness.peer(id).acks_upto = on ? last() : Index{~0ull};
    }
    /// While `on` is true, no write or disk job completes.
    void hang_disk(bool on) { harness.disk.hung_until = harness.kernel.now() + seconds(on ? 1'000'000 : 0); }
    /// Advances both clocks of n1 at once, as if its machine had been suspended.
    void advance_clock(Duration time) {
        harness.clock.local_since = harness.clock.local_since + time;
        run_turn();
    }
    /// Runs a turn, which handles everything that was posted.
    void run_turn() { harness.send_request(parse_request("times {}")); }
    Index last() const { return harness.node().core().last(); }

    static pb::Request parse_request(const std::string& text) {
        pb::Request request;
        EXPECT_TRUE(google::protobuf::TextFormat::ParseFromString(text, &request)) << text;
        return request;
    }
    pb::Response rpc(const std::string& text) { return harness.rpc(parse_request(text)); }
    pb::Status status() { return rpc("status {}").status(); }
    void post_frame(io::ConnId conn, const Slice& frame) {
        proto::FrameHeader header;
        std::memcpy(&header, frame.data(), sizeof header);
        harness.post_as_client(io::Frame{conn, header.type, header.flags, header.stream,
                                         Slice::copy_of(frame.view().subspan(sizeof header))});
    }
    /// Queues `request` for the next turn and returns its stream id.
    uint32_t post(io::ConnId conn, const pb::Request& request) {
        const uint32_t stream = new_stream();
        post_frame(conn, message_frame(proto::FrameType::request, stream, request));
        return stream;
    }
    uint32_t post(const std::string& text) { return post(harness.client(), parse_request(text)); }
    uint32_t new_stream() { return ++last_stream_; }
    bool has_response(uint32_t stream) const { return harness.responses.control.contains(stream); }
    pb::Response wait_for_response(uint32_t stream) {
        run_turn();
        EXPECT_TRUE(harness.run_until([&] { return has_response(stream); }));
        return harness.responses.control[stream];
    }
    void disconnect(io::ConnId conn) {
        harness.post_as_client(io::Closed{conn, io::CloseReason::reset});
        run_turn();
    }
    static testing::AssertionResult is_error(const pb::Response& response, Errc code, Reason reason) {
        if (static_cast<Errc>(response.error().code()) == code &&
            static_cast<Reason>(response.error().reason()) == reason)
            return testing::AssertionSuccess();
        return testing::AssertionFailure() << "actual response: " << response.ShortDebugString().substr(0, 300);
    }
    static testing::AssertionResult is_error(const pb::Response& response, Errc code, std::string_view substring) {
        if (static_cast<Errc>(response.error().code()) == code &&
            response.error().message().find(substring) != std::string::npos)
            return testing::AssertionSuccess();
        return testing::AssertionFailure() << "actual response: " << response.ShortDebugString().substr(0, 300);
    }

    /// Appends `records` records, each in its own batch, and waits for them to commit.
    void append(int records, size_t bytes = 1) {
        for (int i = 0; i < records; ++i)
            ASSERT_EQ(harness.append_and_wait(AppendDraft::of({std::string(bytes, 'x')})).code,
                      proto::AppendCode::committed);
    }
    void take_snapshot() {
        const Index at{rpc("take_snapshot {}").snapshot_started().index()};
        ASSERT_TRUE(harness.run_until(
            [&] { return harness.node().snapshot() != nullptr && harness.node().snapshot()->at.index == at; }));
    }
    /// Returns a numeric value from the output of `raftctl debug dump` without running a turn.
    uint64_t dump_value(const std::string& name) const {
        const std::string dump = harness.node().dump();
        return std::stoull(dump.substr(dump.find("\n" + name + "=") + name.size() + 2));
    }

private:
    uint32_t last_stream_ = 1'000'000;  // above the stream ids that the harness uses
};

}  // namespace raftd::sim
