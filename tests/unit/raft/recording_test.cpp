// Replaying recorded events on a saved core must reproduce the original outputs. Otherwise a black box would
// not show the run that failed.
#include "raft/recording.h"

#include <gtest/gtest.h>

#include <algorithm>
#include <set>

#include "base/checksum.h"
#include "base/codec.h"
#include "base/random.h"
#include "raft/text.h"
#include "tests/support/raft_cluster.h"
#include "tests/unit/raft/single_core.h"

namespace raftd::raft::test {
namespace {

/// The inputs and outputs of a member since its state was saved.
struct CoreTrace {
    struct Step {
        std::vector<std::byte> event;  // empty for a call to collect_output()
        std::vector<std::string> output;
    };
    NodeId node_id;
    std::vector<std::byte> saved;
    std::vector<Step> steps;
};

void run_random_steps(Cluster& cluster, Random& random, int steps) {
    for (int step = 0; step < steps; ++step) {
        cluster.advance(cluster.now + milliseconds(static_cast<int64_t>(random.between(1, 40))));
        const auto ids = cluster.ids();
        const NodeId id = ids[random.below(ids.size())], other = ids[random.below(ids.size())];
        const auto leader = cluster.leader();
        if (leader && random.chance(0.7)) cluster.propose(*leader, random.between(1, 4), 300), cluster.turn(*leader);
        if (random.chance(0.2)) cluster.read(id, ReadId{static_cast<uint64_t>(step) + 1}), cluster.turn(id);
        if (random.chance(0.1)) cluster.drop(id, other, 0);
        if (random.chance(0.03)) cluster.step(id, {}, {cluster.now, ev::TransferLeadership{other}}), cluster.turn(id);
        if (random.chance(0.05)) cluster.step(id, {}, {cluster.now, ev::LinkChanged{other, false}}), cluster.turn(id);
        if (random.chance(0.03)) cluster.take_snapshot(id);
        if (random.chance(0.3)) {
            cluster.persist(id, 1);
            for (NodeId from : ids) cluster.deliver(from, id, 0, random.chance(0.1));
        } else {
            cluster.flush();
        }
    }
}

// Between steps, the core holds pending output for the next collect_output(), which must also be saved.
TEST(RaftRecord, CoreRoundTripsAtEveryStep) {
#ifdef __clang__
    GTEST_SKIP() << "NOT TESTED: that equal cores are saved as equal bytes (clang cannot clear padding)";
#endif
    Random random(3);
    Cluster cluster({{NodeId{1}}, {NodeId{2}}, {NodeId{3}}}, Options{}, 3);
    size_t saved = 0;
    cluster.on_step = [&](NodeId id, const Event&) {
        if (!cluster.member(id).core) return;
        const std::vector<std::byte> bytes = save_core(*cluster.member(id).core);
        const auto loaded = load_core(bytes);
        ASSERT_TRUE(loaded);
        EXPECT_EQ(save_core(*loaded), bytes);
        ++saved;
    };
    for (NodeId id : cluster.ids()) cluster.start(id);
    run_random_steps(cluster, random, 400);
    EXPECT_GT(saved, 1000u);
}

// Core is a value type. A copy that lacked or shared state would invalidate runs that try two event orders.
TEST(RaftRecord, CopiedCoreIsIndependent) {
    SingleCore node;
    node.become_leader();
    Core copy(node.core);
    node.ack_from(2);
    EXPECT_EQ(node.core.commit(), Index{1});
    node.core = std::move(copy);
    EXPECT_EQ(node.core.role(), Role::leader);
    EXPECT_EQ(node.core.commit(), Index{});
    node.ack_from(3);
    EXPECT_EQ(node.core.commit(), Index{1});
}

// Golden scripts and black boxes identify values by these strings.
TEST(RaftText, ValuesHaveDistinctText) {
    std::set<std::string> texts;
    const auto add = [&](const std::string& text) {
        EXPECT_TRUE(texts.insert(text).second) << text;
        EXPECT_EQ(text.find('?'), std::string::npos) << text;
    };
    for (ChangeRefusal refusal :
         {ChangeRefusal::not_leader, ChangeRefusal::no_commit_in_term, ChangeRefusal::in_progress,
          ChangeRefusal::would_lose_quorum, ChangeRefusal::not_caught_up, ChangeRefusal::id_reused,
          ChangeRefusal::too_many_members, ChangeRefusal::malformed, ChangeRefusal::would_stop_appends})
        add(to_text(refusal));
    for (FollowerMode mode : {FollowerMode::probe, FollowerMode::stream, FollowerMode::snapshot}) add(to_text(mode));
    for (Role role : {Role::follower, Role::pre_candidate, Role::candidate, Role::leader}) add(to_text(role));
    for (ev::FetchStatus status : {ev::FetchStatus::ok, ev::FetchStatus::dropped, ev::FetchStatus::corrupt})
        add(to_text(Event{{}, ev::Fetched{1, NodeId{2}, Index{3}, Index{4}, 5, status}}));
    for (msg::RejectReason reason : {msg::RejectReason::conflict, msg::RejectReason::disk_full,
                                     msg::RejectReason::repairing, msg::RejectReason::stale_term})
        add(to_text(msg::Any(msg::AppendReject{Term{1}, {}, Index{}, 1, reason})));
}

// The opposite value of each flag is covered by RoundTripsAndFormatsEveryEventKind.
TEST(RaftText, EventTextShowsFlagValues) {
    EXPECT_EQ(to_text(Event{{}, ev::LinkChanged{NodeId{3}, false}}), "link n3 down");
    EXPECT_EQ(to_text(Event{{}, ev::PeerHealth{NodeId{3}, true}}), "peer n3 fit");
    EXPECT_EQ(to_text(Event{{}, Health{.can_lead = false}}), "health no-lead");
    EXPECT_EQ(to_text(Event{{}, ev::ReadersWaiting{false}}), "readers none");
}

// A black box must show invalid input from a peer. Formatted as a range, these entries would appear valid.
TEST(RaftText, NoncontiguousEntriesAreNotFormattedAsRange) {
    const EntryMeta entries[] = {{{Term{1}, Index{2}}}, {{Term{1}, Index{3}}}, {{Term{1}, Index{7}}}};
    EXPECT_EQ(to_text(entries), "[2..3@1 7@1]");
}

TEST(RaftReads, LeaderRejectsReadsOverPendingLimit) {
    constexpr uint64_t kReadsMax = 1u << 14;
    const Configuration alone{{{NodeId{1}, false, false, 0}, {NodeId{2}, true, false, 0}}, {}, false};
    const ConfigEntry genesis{Index{}, alone};
    const RecoveredState restart{
        .hard = {}, .base = {}, .runs = {}, .last = {}, .configs = {&genesis, 1}, .health = {}, .boot = 1};
    Core core(Options{}, NodeId{1}, restart, 7, Instant{1});
    Output output;
    while (core.role() != Role::leader) {  // reads wait until the first commit of the term
        const Instant now = core.deadline();
        core.step({now, ev::Tick{}});
        core.collect_output(output);
        if (output.write) core.step({now, ev::Durable{output.write->id}});
    }
    const Instant now = core.deadline();
    const auto request_read = [&](NodeId from, uint64_t id) {
        if (from == NodeId{1})
            core.step({now, ev::Read{ReadId{id}}});
        else
            core.step({now, ev::Message{from, msg::ReadIndex{core.term(), ReadId{id}}, {}}});
    };
    for (uint64_t id = 1; id <= kReadsMax; ++id) request_read(NodeId{1}, id);
    core.collect_output(output);
    EXPECT_TRUE(output.reads_failed.empty());
    request_read(NodeId{1}, kReadsMax + 1);
    request_read(NodeId{2}, kReadsMax + 2);
    core.collect_output(output);
    EXPECT_EQ(output.reads_failed, std::vector<ReadId>{ReadId{kReadsMax + 1}});
    const auto is_rejection = [](const OutgoingMessage& send) {
        const auto* response = std::get_if<msg::ReadIndexResponse>(&send.message);
        return response != nullptr && !response->ok && send.to == NodeId{2};
    };
    EXPECT_EQ(std::count_if(output.send.begin(), output.send.end(), is_rejection), 1);
}

TEST(RaftRecord, SavedStateAndEventsGiveTheSameOutputs) {
    size_t collects = 0, saved_leading = 0;
    for (uint64_t seed = 1; seed <= 40; ++seed) {
        Random random(seed);
        Options options;
        options.batch_bytes_max = 1000;
        options.in_flight_bytes_max = 4000;
        const std::vector<Member> members{{NodeId{1}}, {NodeId{2}}, {NodeId{3}}};
        Cluster cluster(members, options, seed);
        for (NodeId id : cluster.ids()) cluster.start(id);
        run_random_steps(cluster, random, 120);

        CoreTrace trace;
        trace.node_id = cluster.ids()[random.below(3)];
        saved_leading += cluster.member(trace.node_id).core->role() == Role::leader ? 1 : 0;
        trace.saved = save_core(*cluster.member(trace.node_id).core);
        cluster.on_step = [&](NodeId id, const Event& event) {
            if (id == trace.node_id) trace.steps.push_back({encode_event(event), {}});
        };
        cluster.on_collect = [&](NodeId id, const Output& output) {
            if (id == trace.node_id) trace.steps.push_back({{}, to_text(output)});
        };
        run_random_steps(cluster, random, 200);

        auto replayed = load_core(trace.saved);
        ASSERT_TRUE(replayed);
        Output output;
        for (const CoreTrace::Step& step : trace.steps) {
            if (step.event.empty()) {
                replayed->collect_output(output);
                ASSERT_EQ(to_text(output), step.output) << "seed " << seed;
                ++collects;
                continue;
            }
            const auto event = RecordedEvent::decode(step.event);
            ASSERT_TRUE(event);
            replayed->step(event->event());
        }
        EXPECT_EQ(to_text(replayed->status()), to_text(cluster.member(trace.node_id).core->status()));
        EXPECT_EQ(replayed->deadline(), cluster.member(trace.node_id).core->deadline());
    }
    EXPECT_GT(collects, 5000u);
    EXPECT_GT(saved_leading, 5u);
}

TEST(RaftRecord, EventsKeepEntriesAndConfigurations) {
    const Configuration members{{{NodeId{1}, false, true, 3}, {NodeId{2}, true}}, {{NodeId{4}}}, true};
    const std::vector<EntryMeta> entries{{{Term{2}, Index{8}}, 100, nullptr}, {{Term{3}, Index{9}}, 300, &members}};
    const Event event{
        Instant{77},
        ev::Message{NodeId{5}, msg::AppendEntries{Term{3}, {Term{1}, Index{7}}, Index{9}, Index{6}, 4}, entries}};
    const auto copy = RecordedEvent::decode(encode_event(event));
    ASSERT_TRUE(copy);
    EXPECT_EQ(to_text(copy->event()), to_text(event));
    EXPECT_EQ(copy->event().now, event.now);
    const auto& message = std::get<ev::Message>(copy->event().payload);
    ASSERT_EQ(message.entries.size(), 2u);
    EXPECT_EQ(message.entries[0].membership, nullptr);
    EXPECT_EQ(*message.entries[1].membership, members);
}

TEST(RaftRecord, RoundTripsAndFormatsEveryEventKind) {
    const Configuration pair{{{NodeId{1}}, {NodeId{2}, true}}, {}, false};
    const std::vector<EntryMeta> entries{{{Term{2}, Index{8}}, 100, nullptr}};
    const std::vector<TermRun> runs{{Term{1}, Index{3}}, {Term{2}, Index{5}}};
    const std::vector<ConfigEntry> configs{{Index{4}, pair}};
    const EntryId at{Term{2}, Index{9}};
    const std::pair<decltype(Event::payload), std::string> cases[] = {
        {ev::Tick{}, "tick"},
        {ev::Propose{entries}, "propose [8@2]"},
        {ev::ProposeMembership{pair}, "propose-membership {1 2?}"},
        {ev::Message{NodeId{5}, msg::TimeoutNow{Term{3}}, {}}, "from n5 timeout-now t3"},
        {ev::Durable{WriteId{6}}, "durable #6"},
        {ev::Fetched{7, NodeId{2}, Index{3}, Index{4}, 500, ev::FetchStatus::dropped},
         "fetched 7 for n2 3..4 bytes=500 gone"},
        {ev::SnapshotProgress{NodeId{2}, Term{4}}, "heard n2 t4"},
        {ev::SnapshotInstalled{at, pair, NodeId{2}}, "installed 9@2 {1 2?}"},
        {ev::Dropped{at}, "dropped 9@2"},
        {ev::LinkChanged{NodeId{3}, true}, "link n3 up"},
        {ev::PeerHealth{NodeId{3}, false}, "peer n3 unfit"},
        {ev::Health{false, true, false, Index{4}, Index{7}}, "health no-vote no-ack hole=4 known-from=7"},
        {ev::TransferLeadership{NodeId{2}}, "transfer n2"},
        {ev::Read{ReadId{11}}, "read 11"},
        {ev::ReadersWaiting{true}, "readers waiting"},
        {ev::ChainMismatch{NodeId{2}, Index{9}}, "contradicted by n2 at 9"},
        {ev::Repaired{Index{3}, Index{6}, runs, configs}, "repaired 3..6"},
        {ev::Receiving{NodeId{2}}, "receiving from n2"},
        {ev::SendWindow{NodeId{2}, 100}, "window n2 bytes=100"},
    };
    static_assert(std::size(cases) == std::variant_size_v<decltype(Event::payload)>);
    for (size_t kind = 0; kind < std::size(cases); ++kind) {
        const Event event{Instant{77}, cases[kind].first};
        EXPECT_EQ(event.payload.index(), kind);
        EXPECT_EQ(to_text(event), cases[kind].second);
        const auto copy = RecordedEvent::decode(encode_event(event));
        ASSERT_TRUE(copy) << cases[kind].second;
        EXPECT_EQ(to_text(copy->event()), to_text(event));
        if (const auto* repaired = std::get_if<ev::Repaired>(&copy->event().payload)) {
            EXPECT_TRUE(std::ranges::equal(repaired->runs, runs));
            ASSERT_EQ(repaired->configs.size(), 1u);
            EXPECT_EQ(repaired->configs[0].index, Index{4});
            EXPECT_EQ(repaired->configs[0].members, pair);
        }
    }
}

TEST(RaftRecord, RejectsCorruptData) {
    const std::vector<ConfigEntry> configs{{Index{}, {{{NodeId{1}}}, {}, false}}};
    const Core core(Options{}, NodeId{1}, RecoveredState{{}, {}, {}, {}, configs, {}, 1}, 1, Instant{0});
    const std::vector<std::byte> good = save_core(core);
    ASSERT_TRUE(load_core(good));
    for (size_t length = 0; length < good.size(); ++length) EXPECT_FALSE(load_core(ByteView(good).first(length)));
    for (size_t at = 0; at < good.size(); ++at) {
        std::vector<std::byte> bad = good;
        bad[at] ^= std::byte{16};
        EXPECT_FALSE(load_core(bad)) << at;
        EXPECT_FALSE(RecordedEvent::decode(bad)) << at;
    }
}

// The checksum is valid, but the data was written by another build or is shorter than its counts specify.
TEST(RaftRecord, RejectsWrongLayoutWithValidChecksum) {
    const auto sealed = [](ByteView content) {
        ByteWriter writer;
        writer.put_bytes(content);
        writer.put(checksum(content));
        return writer.take();
    };
    const auto check_all_lengths = [&](std::vector<std::byte> content, auto parses) {
        content.resize(content.size() - sizeof(uint64_t));
        EXPECT_TRUE(parses(sealed(content)));
        for (size_t length = 0; length < content.size(); ++length)
            EXPECT_FALSE(parses(sealed(ByteView(content).first(length)))) << length;
        content[0] ^= std::byte{1};
        EXPECT_FALSE(parses(sealed(content))) << "different layout";
    };
    check_all_lengths(save_core(SingleCore().core), [](ByteView bytes) { return load_core(bytes).has_value(); });
    const EntryMeta entries[] = {{{Term{1}, Index{1}}}, {{Term{1}, Index{2}}}};
    check_all_lengths(encode_event({Instant{1}, ev::Propose{entries}}),
                      [](ByteView bytes) { return RecordedEvent::decode(bytes).has_value(); });
}

// A black box can start in the middle of a turn. Invariant checks are disabled, as in a release build.
TEST(RaftRecord, SavesPendingMessages) {
    SingleCore node;
    node.core.set_invariant_checks(false);
    node.receive(2, msg::RequestVote{Term{2}, {}, false, false});
    std::optional<Core> loaded = load_core(save_core(node.core));
    ASSERT_TRUE(loaded);
    Output replayed;
    loaded->collect_output(replayed);
    node.turn();
    ASSERT_EQ(node.sent_to<msg::VoteResponse>(2).size(), 1u);
    EXPECT_EQ(to_text(replayed), to_text(node.output));
}

// The event's entries are a span into storage that the RecordedEvent owns.
TEST(RaftRecord, MovedEventKeepsEntries) {
    const EntryMeta entry{{Term{2}, Index{8}}};
    std::optional<RecordedEvent> recorded = RecordedEvent::decode(encode_event({Instant{1}, ev::Tick{}}));
    recorded = RecordedEvent::decode(encode_event({Instant{2}, ev::Propose{{&entry, 1}}}));
    EXPECT_EQ(to_text(recorded->event()), "propose [8@2]");
}

}  // namespace
}  // namespace raftd::raft::test
