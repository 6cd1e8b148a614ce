// A RequestFixture with helpers that create topics, append to them and read them at the frame level.
#pragma once

#include "base/codec.h"
#include "base/compacted_batch.h"
#include "base/format.h"
#include "tests/unit/daemon/request_fixture.h"

namespace raftd::sim {

struct TopicFixture : RequestFixture, testing::Test {
    using Start = proto::TailFrom;
    using Positions = std::vector<uint64_t>;
    static constexpr uint64_t kAmpleCredit = 1u << 30;

    TopicId create(const std::string& name) {
        const pb::Response response = rpc("create_topics { names: '" + name + "' }");
        EXPECT_EQ(response.topics().topics_size(), 1) << response.ShortDebugString();
        return response.topics().topics().empty() ? kNoTopic : TopicId{response.topics().topics(0).id()};
    }
    static std::string deletion_of(TopicId topic) {
        return fmt::format("delete_topics {{ topics {{ id: {} }} }}", topic);
    }
    /// Commits a batch of `count` records of `bytes` bytes to `topic`, which may be kNoTopic.
    void add(TopicId topic, size_t count = 1, size_t bytes = 1) {
        const std::vector<std::string> records(count, std::string(bytes, 'x'));
        ASSERT_EQ(harness.append_and_wait(AppendDraft::of(records).with_topic(topic)).code,
                  proto::AppendCode::committed);
    }
    void trim(uint64_t before) {
        ASSERT_EQ(rpc(fmt::format("trim {{ before: {} }}", before)).retained().first_lsn(), before);
    }
    /// Shuts n1 down, which saves its state, and starts it again as the leader.
    void restart() {
        harness.stop();
        ASSERT_TRUE(harness.run_until([&] { return harness.node().is_stopped(); }));
        start_as_leader();
        ASSERT_TRUE(harness.run_until([&] { return harness.node().state().applied() == last(); }));
    }

    template <class Fixed>
    void send_fixed(proto::FrameType type, uint32_t stream, const Fixed& fixed) {
        harness.deliver(harness.client(), proto::make_frame(type, stream, proto::fixed_bytes(fixed)), false);
    }
    struct TopicRead {
        Start start = Start::first;
        uint64_t value = 0, to = 0;
        uint32_t flags = 0;
        uint64_t credit = kAmpleCredit;
        uint64_t options = 0;  // only for a tail of one topic
    };
    uint32_t open_tail(TopicId topic, const TopicRead& read) {
        const uint32_t stream = new_stream();
        const proto::TailOpen open{sizeof(proto::TopicTailOpen),
                                   read.flags | proto::kTailTopic,
                                   read.start,
                                   0,
                                   read.value,
                                   read.to,
                                   read.credit};
        send_fixed(proto::FrameType::tail_open, stream, proto::TopicTailOpen{{open, read.options}, topic});
        topic_of_stream_[stream] = topic;
        return stream;
    }
    struct TailResult {
        Positions positions;  // positions of the records that a client would deliver
        std::optional<proto::TailCode> code;
        uint64_t value = 0;  // the value in the TailEnd frame
        bool operator==(const TailResult&) const = default;
        friend std::ostream& operator<<(std::ostream& out, const TailResult& result) {
            return out << testing::PrintToString(result.positions) << " code "
                       << (result.code ? static_cast<int>(*result.code) : -1) << " value " << result.value;
        }
    };
    /// Runs for `time` and returns everything that the tail has received. Verifies the frames like a client.
    TailResult collect(uint32_t stream, Duration time = milliseconds(100)) {
        harness.run_for(time);
        TailResult result;
        Position next{};
        for (const NodeHarness::SentFrame& sent : harness.unhandled) {
            if (sent.header.stream != stream) continue;
            EXPECT_FALSE(result.code) << "a frame after the end";
            const Slice payload = sent.payload();
            ByteReader fixed(payload.view());
            if (sent.type() == proto::FrameType::tail_end) {
                const auto end = fixed.get<proto::TailEnd>();
                result.code = end.code, result.value = end.lsn;
                continue;
            }
            const auto data = fixed.get<proto::TopicData>();
            const bool has_gaps = (data.flags & proto::kTailHasGaps) != 0;
            EXPECT_TRUE(next == Position{} || data.position == next || (has_gaps && data.position > next))
                << data.position << " follows " << next;
            next = data.position;
            for (EntryCursor cursor(payload.view().subspan(data.size)); const EntryHeader* header = cursor.next();) {
                const auto previous_chain = fixed.get<uint64_t>();
                EXPECT_TRUE(is_compacted(*header) || header->chain == chain_after(previous_chain, *header));
                if (has_gaps) next = std::max(next, header->position);
                EXPECT_EQ(header->topic, topic_of_stream_.at(stream));
                EXPECT_TRUE(header->position <= next && next < header->position + header->record_count) << next;
                for (; next < header->position + header->record_count; ++next) result.positions.push_back(raw(next));
            }
        }
        return result;
    }
    /// Opens a tail and returns its result once it has ended.
    TailResult read(TopicId topic, const TopicRead& request) {
        harness.unhandled.clear();
        const uint32_t stream = open_tail(topic, request);
        harness.run_until([&] {
            return !harness.unhandled.empty() && harness.unhandled.back().type() == proto::FrameType::tail_end;
        });
        return collect(stream, {});
    }
    static Positions range(uint64_t first, uint64_t last) {
        Positions positions;
        while (first <= last) positions.push_back(first++);
        return positions;
    }
    /// Returns the result of a tail that delivers the positions from `first` to the topic's `last` position.
    static TailResult through(uint64_t first, uint64_t last) {
        return {range(first, last), proto::TailCode::end, last};
    }

private:
    std::map<uint32_t, TopicId> topic_of_stream_;
};

}  // namespace raftd::sim
