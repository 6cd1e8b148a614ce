// A Stage for tests of what clients ask. Requests are written in protobuf's text format, such as
// "trim { before: 3 }". Many of them can come in one turn, and on any connection.
#pragma once

#include <google/protobuf/text_format.h>
#include <gtest/gtest.h>

#include "tests/support/stage.h"

namespace raftd::sim {

struct AskingRig {
    Stage stage;

    explicit AskingRig(uint32_t members = 3) : stage(members) {}
    void lead() {
        stage.start();
        ASSERT_TRUE(stage.lead());
    }
    /// The others acknowledge nothing more of the log, but go on answering.
    void hold_acks(bool on) {
        for (uint64_t id : {2, 3}) stage.peer(id).acks_upto = on ? last() : Index{~0ull};
    }
    /// Neither writes nor jobs finish.
    void hang_disk(bool on) { stage.disk.hung_until = stage.kernel.now() + seconds(on ? 1'000'000 : 0); }
    /// Both clocks of n1 jump ahead, as if its machine had slept.
    void skip(Duration time) {
        stage.clock.local_since = stage.clock.local_since + time;
        turn();
    }
    /// What was posted is handled now.
    void turn() { stage.ask(request_of("times {}")); }
    Index last() const { return stage.node().core().last(); }

    static pb::Request request_of(const std::string& text) {
        pb::Request request;
        EXPECT_TRUE(google::protobuf::TextFormat::ParseFromString(text, &request)) << text;
        return request;
    }
    pb::Answer asked(const std::string& text) { return stage.asked(request_of(text)); }
    pb::Status status() { return asked("status {}").status(); }
    void post_frame(io::ConnId conn, const Slice& frame) {
        proto::FrameHeader header;
        std::memcpy(&header, frame.data(), sizeof header);
        stage.post_as_client(io::Frame{conn, header.type, header.flags, header.stream,
                                       Slice::copy_of(frame.view().subspan(sizeof header))});
    }
    /// For the next turn; returns the stream.
    uint32_t post(io::ConnId conn, const pb::Request& request) {
        const uint32_t stream = new_stream();
        post_frame(conn, message_frame(proto::FrameType::request, stream, request));
        return stream;
    }
    uint32_t post(const std::string& text) { return post(stage.client(), request_of(text)); }
    uint32_t new_stream() { return ++stream_last_; }
    bool is_answered(uint32_t stream) const { return stage.heard.answers.contains(stream); }
    pb::Answer answer_to(uint32_t stream) {
        turn();
        EXPECT_TRUE(stage.until([&] { return is_answered(stream); }));
        return stage.heard.answers[stream];
    }
    void hang_up(io::ConnId conn) {
        stage.post_as_client(io::Closed{conn, io::CloseReason::reset});
        turn();
    }
    static testing::AssertionResult refuses(const pb::Answer& answer, Errc code, Reason reason) {
        if (static_cast<Errc>(answer.error().code()) == code &&
            static_cast<Reason>(answer.error().reason()) == reason)
            return testing::AssertionSuccess();
        return testing::AssertionFailure() << "the answer is: " << answer.ShortDebugString().substr(0, 300);
    }
    static testing::AssertionResult refuses(const pb::Answer& answer, Errc code, std::string_view words) {
        if (static_cast<Errc>(answer.error().code()) == code &&
            answer.error().what().find(words) != std::string::npos)
            return testing::AssertionSuccess();
        return testing::AssertionFailure() << "the answer is: " << answer.ShortDebugString().substr(0, 300);
    }

    /// Each record is a batch.
    void append(int records, size_t bytes = 1) {
        for (int i = 0; i < records; ++i)
            ASSERT_EQ(stage.appended(Draft::of({std::string(bytes, 'x')})).code,
                      proto::AppendCode::committed);
    }
    void take_snapshot() {
        const Index at{asked("take_snapshot {}").snapshot_begun().index()};
        ASSERT_TRUE(stage.until(
            [&] { return stage.node().snapshot() != nullptr && stage.node().snapshot()->at.index == at; }));
    }
    /// Of `raftctl debug dump`, without a turn.
    uint64_t dumped(const std::string& name) const {
        const std::string dump = stage.node().dump();
        return std::stoull(dump.substr(dump.find("\n" + name + "=") + name.size() + 2));
    }

private:
    uint32_t stream_last_ = 1'000'000;  // above those of the stage
};

}  // namespace raftd::sim
