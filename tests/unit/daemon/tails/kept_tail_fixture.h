// A leader with topics that are kept, cleaned and compacted, and the means to read them at the frame level.
#pragma once

#include "base/features.h"
#include "base/record_metadata.h"
#include "snapshot/snapshot_dir.h"
#include "tests/unit/daemon/topic_fixture.h"

namespace raftd::sim {

struct KeptTails : TopicFixture {
    using Code = proto::TailCode;

    TopicId a = kNoTopic, b = kNoTopic, debug = kNoTopic;

    void SetUp() override {
        harness.options.settings.log.buffer_bytes = 64u << 10;
        harness.options.settings.log.scrub_rate = 0;
        harness.options.settings.snapshot.wal_keep_bytes = 0;
        start_as_leader();
        a = create("audit/a"), b = create("audit/b"), debug = create("debug");
        ASSERT_TRUE(rpc("change_rule { pattern: 'audit/*' }").has_retained());
    }
    void TearDown() override { EXPECT_EQ(harness.node().dump().find("alarm=corrupt"), std::string::npos); }
    /// Each round takes five LSNs: three records of `a` in one batch, one of `debug` and one of `b`.
    void add_rounds(int rounds, size_t bytes = 1) {
        for (int i = 0; i < rounds; ++i) add(a, 3, bytes), add(debug, 1, bytes), add(b, 1, bytes);
    }
    /// Adds the LSNs 1 to 150 in three archives, and ten more.
    void fill() {
        for (int i = 0; i < 3; ++i) add_rounds(10, 4000), take_snapshot();
        add_rounds(2);
        ASSERT_TRUE(harness.run_until([&] { return harness.node().state().applied() == last(); }));
    }
    /// Waits until the files omit every dead and superseded record. The default delays prevent any other cleaning.
    void wait_for_files() {
        const Index requested{rpc("erase {}").retained().erase_index()};
        const auto is_settled = [&] {
            if (harness.node().snapshot() == nullptr) return false;
            const state::CleaningState& cleaning = harness.node().state().cleaning();
            const snapshot::SnapshotManifest& snapshot = *harness.node().snapshot();
            return cleaning.erasure().purged_at >= requested && snapshot.at.index >= cleaning.plan()->index &&
                   snapshot.cleaning.finished == cleaning.plan()->round;
        };
        for (int i = 0; i < 100 && !is_settled(); ++i) harness.run_for(milliseconds(200));
        ASSERT_TRUE(is_settled());
    }
    /// Creates a compacted topic.
    TopicId create_table(uint64_t tombstone_ms = 86'400'000) {
        EXPECT_TRUE(
            rpc(fmt::format("change_rule {{ pattern: 'table' tombstone_ms: {} }}", tombstone_ms)).has_retained());
        return create("table");
    }
    /// Appends a batch of one record.
    void write(TopicId topic, const RecordMetadata& metadata, const std::string& value) {
        const std::string item = metadata.encode_if_needed();
        const ByteView items[] = {as_bytes(item)};
        const std::string block = encode_metadata_block(kNoProducerTime, items);
        AppendDraft draft = AppendDraft::of(std::vector{value});
        std::ranges::copy(as_bytes(block), std::back_inserter(draft.body));
        draft.header = make_batch_header(1, draft.body);
        draft.header.flags = kEntryHasMetadata;
        ASSERT_EQ(harness.append_and_wait(draft.with_topic(topic)).code, proto::AppendCode::committed);
    }
    /// Appends a batch of one record for each of the keys 0 to 9.
    void write_keys(TopicId topic) {
        for (int i = 0; i < 10; ++i) write(topic, {.key = std::to_string(i)}, "value");
    }
    /// Creates a compacted topic with the positions 1 to 40, whose LSNs are far apart. Compaction removes 11 to 15 and
    /// 21 to 30, and then 1 to 10 expire.
    TopicId create_expired_table() {
        const TopicId table = create_table();
        for (int position = 1; position <= 40; ++position) {
            const bool is_superseded = (position > 10 && position <= 15) || (position > 20 && position <= 30);
            write(table, {.key = std::to_string(is_superseded ? 40 : position)}, "value"), add(a, 20);
            if (position == 10) harness.run_for(seconds(100));
            if (position != 20) continue;
            // A new frame begins, so a search for a later position does not return the earlier ones.
            for (uint64_t bytes = 0; bytes <= snapshot::kFrameContentBytes; bytes += 40'000) add(a, 1, 40'000);
        }
        wait_for_files();
        expire("table", "tombstone_ms: 86400000");
        return table;
    }
    /// Lets the records of `pattern` that are older than 90 s expire.
    void expire(std::string_view pattern, std::string_view other_limits = "") {
        EXPECT_TRUE(
            rpc(fmt::format("change_rule {{ pattern: '{}' age_ms: 90000 {} }}", pattern, other_limits)).has_retained());
        harness.run_for(seconds(3));
    }
    /// Requires that a tail and a cursor at `position` of the expired table are both trimmed, or both continue.
    void expect_loss_in_table(TopicId table, uint64_t position, bool is_lost) {
        SCOPED_TRACE(position);
        Positions rest = range(position, 40);
        std::erase_if(rest, [](uint64_t each) { return each <= 15 || (each > 20 && each <= 30); });
        EXPECT_EQ(read(table, {Start::lsn, position}), is_lost ? trimmed(16) : (TailResult{rest, Code::end, 40}));
        const TailResult of_set = collect_from_set(open_set({a, table}, kAmpleCredit, position), table);
        EXPECT_EQ(of_set, is_lost ? trimmed(0) : (TailResult{rest, Code::end, 0}));
        EXPECT_EQ(is_cursor_trimmed(table, position), is_lost);
    }
    /// Creates a compacted topic with 11 positions, of which the last has deleted the key at position 10.
    TopicId create_swept_table() {
        const TopicId table = create_table(1);
        write_keys(table);
        write(table, {.is_null = true, .key = "9"}, "");
        for (int round = 0; round < 4; ++round) {
            wait_for_files();
            for (const uint64_t id : {2, 3}) {
                harness.peer(id).extra_trailer.finished_round = harness.node().snapshot()->cleaning.finished;
                harness.peer(id).extra_trailer.kept_digest = harness.node().snapshot()->cleaning.digest;
            }
            harness.run_for(seconds(1));
        }
        return table;
    }
    void trim_topic(TopicId topic, uint64_t before) {
        ASSERT_TRUE(rpc(fmt::format("trim_topic {{ topic: {} before: {} }}", topic, before)).has_retained());
    }
    /// Sets a cursor of `topic`, which must be the only cursor, and returns whether the member lists it as trimmed.
    bool is_cursor_trimmed(TopicId topic, uint64_t position) {
        EXPECT_TRUE(
            rpc(fmt::format("change_cursor {{ name: 'c' lsn: {} topic: {} }}", position, topic)).has_retained());
        for (int i = 0; i < 2; ++i) rpc("cursors {}"), harness.run_for(seconds(2));
        return rpc("cursors {}").retained().cursors(0).is_trimmed();
    }
    void grant(uint32_t stream, uint64_t bytes) {
        send_fixed(proto::FrameType::tail_credit, stream, proto::TailCredit{sizeof(proto::TailCredit), 0, bytes});
    }
    uint64_t now_ms() { return rpc("retention {}").retained().time_ms(); }

    void create_640_idle_topics() {
        for (int request = 0; request < 10; ++request) {
            std::string names;
            for (int i = 0; i < 64; ++i) names += fmt::format("names: 'idle/{}/{}' ", request, i);
            ASSERT_TRUE(rpc("create_topics { " + names + "}").has_topics());
        }
    }

    static Slice pattern_frame(uint32_t stream, std::string_view pattern, const TopicRead& read,
                               uint64_t accepted_loss) {
        const auto size = static_cast<uint32_t>(sizeof(proto::PatternTailOpen) + pattern.size());
        const proto::TailOpen open{size,       read.flags | proto::kTailPattern, read.start, 0, read.value, read.to,
                                   read.credit};
        ByteWriter request;
        request.put(proto::PatternTailOpen{{open, 0}, Lsn{accepted_loss}}), request.put_bytes(as_bytes(pattern));
        return proto::make_frame(proto::FrameType::tail_open, stream, request.view());
    }
    uint32_t open_pattern(std::string_view pattern, const TopicRead& read, uint64_t accepted_loss = 0) {
        const uint32_t stream = new_stream();
        harness.deliver(harness.client(), pattern_frame(stream, pattern, read, accepted_loss), false);
        return stream;
    }
    uint32_t follow_log(Start start, uint64_t value, uint64_t to_lsn = 0) {
        const uint32_t stream = new_stream();
        const proto::TailOpen open{
            sizeof(proto::TailOpenWithOptions), proto::kTailFollow, start, 0, value, to_lsn, kAmpleCredit};
        send_fixed(proto::FrameType::tail_open, stream, proto::TailOpenWithOptions{open, 0});
        return stream;
    }
    /// Reads the entire log. Returns the LSNs if the tail is sparse, and otherwise only how the tail has ended.
    TailResult read_log(const TopicRead& read) {
        const uint32_t stream = new_stream();
        send_fixed(
            proto::FrameType::tail_open, stream,
            proto::TailOpen{sizeof(proto::TailOpen), read.flags, read.start, 0, read.value, read.to, read.credit});
        harness.run_for(milliseconds(500));
        TailResult result;
        for (const NodeHarness::SentFrame& sent : harness.unhandled) {
            if (sent.header.stream != stream) continue;
            const Slice payload = sent.payload();
            ByteReader fixed(payload.view());
            if (sent.type() == proto::FrameType::tail_end) {
                const auto end = fixed.get<proto::TailEnd>();
                result.code = end.code, result.value = end.lsn;
            } else if (read.flags == proto::kTailSparse) {
                const auto data = fixed.get<proto::SparseData>();
                for (EntryCursor cursor(payload.view().subspan(data.size)); const auto* header = cursor.next();)
                    for (uint64_t i = fixed.get<proto::PatternBatch>().skipped; i < header->record_count; ++i)
                        result.positions.push_back(header->lsn_first + i);
            }
        }
        return result;
    }
    /// Opens a set of `topics`, each from the position `from`.
    uint32_t open_set(const std::vector<TopicId>& topics, uint64_t credit = kAmpleCredit, uint64_t from = 1) {
        const auto size =
            static_cast<uint32_t>(sizeof(proto::TailOpenWithOptions) + topics.size() * sizeof(proto::TopicStart));
        const uint32_t flags = proto::kTailTopicSet | proto::kTailLinearizable, stream = new_stream();
        ByteWriter request;
        request.put(proto::TailOpenWithOptions{{size, flags, Start::first, 0, 0, 0, credit}, 0});
        for (const TopicId topic : topics) request.put(proto::TopicStart{topic, Position{from}});
        harness.deliver(harness.client(), proto::make_frame(proto::FrameType::tail_open, stream, request.view()),
                        false);
        return stream;
    }
    /// Returns what a set has received of `topic`. The value is the end that a report of a final gap names, or 0.
    TailResult collect_from_set(uint32_t stream, TopicId topic) {
        harness.run_for(milliseconds(500));
        TailResult result;
        for (const NodeHarness::SentFrame& sent : harness.unhandled) {
            if (sent.header.stream != stream) continue;
            EXPECT_FALSE(result.code) << "a frame after the end";
            const Slice payload = sent.payload();
            ByteReader fixed(payload.view());
            if (sent.type() == proto::FrameType::tail_end) {
                result.code = fixed.get<proto::TailEnd>().code;
                continue;
            }
            const auto data = fixed.get<proto::TopicSetData>();
            for (uint32_t i = 0; i < data.gap_count; ++i)
                if (const auto end = fixed.get<proto::TopicStart>(); end.topic == topic)
                    result.value = raw(end.position);
            for (EntryCursor cursor(payload.view().subspan(data.size)); const auto* header = cursor.next();)
                for (uint64_t i = fixed.get<proto::PatternBatch>().skipped; i < header->record_count; ++i)
                    if (header->topic == topic) result.positions.push_back(raw(header->position) + i);
        }
        return result;
    }
    /// Runs enough turns for the member to stop visiting the idle tails.
    void let_tails_park() {
        for (int i = 0; i < 20; ++i) run_turn();
        harness.run_for(milliseconds(1));  // collects the frames of those turns
    }
    /// Runs for `time` and returns the LSNs that the tail has received. Stores the last frame in `last_frame`.
    TailResult collect_lsns(uint32_t stream, Duration time = milliseconds(500)) {
        harness.run_for(time);
        TailResult result;
        frame_count = 0;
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
            last_frame = fixed.get<proto::PatternData>();
            ++frame_count;
            for (EntryCursor cursor(payload.view().subspan(last_frame.size)); const auto* header = cursor.next();) {
                const auto batch = fixed.get<proto::PatternBatch>();
                EXPECT_TRUE(is_compacted(*header) || header->chain == chain_after(batch.previous_chain, *header));
                for (uint64_t i = batch.skipped; i < header->record_count; ++i)
                    result.positions.push_back(header->lsn_first + i);
            }
        }
        return result;
    }
    TailResult read_audit(const TopicRead& read, uint64_t accepted_loss = 0) {
        return collect_lsns(open_pattern("audit/*", read, accepted_loss));
    }
    /// Returns the LSNs of the audit topics from `first` to `last`, without those of `a` before `first_of_a`.
    static Positions audit(uint64_t first, uint64_t last, uint64_t first_of_a = 1) {
        Positions lsns = range(first, last);
        std::erase_if(lsns, [&](uint64_t lsn) { return lsn % 5 == 4 || (lsn % 5 != 0 && lsn < first_of_a); });
        return lsns;
    }
    static TailResult ended(Positions lsns) { return {std::move(lsns), Code::end, 160}; }
    static TailResult trimmed(uint64_t value, Positions positions = {}) {
        return {std::move(positions), Code::trimmed, value};
    }

    proto::PatternData last_frame{};
    uint64_t frame_count = 0;
};

/// The state has no position marks, and a topic can lose its last record.
struct KeptTailsAtFirstLevel : KeptTails {
    KeptTailsAtFirstLevel() { harness.genesis.feature_level = kFirstFeatureLevel; }
};

}  // namespace raftd::sim
