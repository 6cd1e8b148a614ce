// A saved core and the events after it must give the same outputs again; otherwise a black box would show
// another run than the one that failed.
#include "raft/record.h"

#include <gtest/gtest.h>

#include <algorithm>
#include <set>

#include "base/checksum.h"
#include "base/codec.h"
#include "base/random.h"
#include "raft/text.h"
#include "tests/support/raft_cluster.h"
#include "tests/support/raft_one_core.h"

namespace raftd::raft::test {
namespace {

/// What one member was given and what it answered, from the moment it was saved.
struct Tape {
    struct Step {
        std::vector<std::byte> event;  // empty: a collect
        std::vector<std::string> output;
    };
    NodeId of;
    std::vector<std::byte> saved;
    std::vector<Step> steps;
};

void run(Cluster& cluster, Random& random, int steps) {
    for (int step = 0; step < steps; ++step) {
        cluster.advance(cluster.now + milliseconds(static_cast<int64_t>(random.between(1, 40))));
        const auto ids = cluster.ids();
        const NodeId id = ids[random.below(ids.size())], other = ids[random.below(ids.size())];
        const auto leader = cluster.leader();
        if (leader && random.chance(0.7))
            cluster.propose(*leader, random.between(1, 4), 300), cluster.turn(*leader);
        if (random.chance(0.2)) cluster.read(id, ReadId{static_cast<uint64_t>(step) + 1}), cluster.turn(id);
        if (random.chance(0.1)) cluster.drop(id, other, 0);
        if (random.chance(0.03)) cluster.step(id, {}, {cluster.now, ev::Transfer{other}}), cluster.turn(id);
        if (random.chance(0.05))
            cluster.step(id, {}, {cluster.now, ev::Link{other, false}}), cluster.turn(id);
        if (random.chance(0.03)) cluster.compact(id);
        if (random.chance(0.3)) {
            cluster.persist(id, 1);
            for (NodeId from : ids) cluster.deliver(from, id, 0, random.chance(0.1));
        } else {
            cluster.flush();
        }
    }
}

// Between two steps much is owed that the next collect gives out.
TEST(RaftRecord, AllOfACoreIsSavedAtAnyMoment) {
#ifdef __clang__
    GTEST_SKIP() << "NOT TESTED: that equal cores are saved as equal bytes (clang can't clear padding)";
#endif
    Random random(3);
    Cluster cluster({{NodeId{1}}, {NodeId{2}}, {NodeId{3}}}, Options{}, 3);
    size_t saved = 0;
    cluster.on_step = [&](NodeId id, const Event&) {
        if (!cluster.member(id).core) return;
        const std::vector<std::byte> bytes = save(*cluster.member(id).core);
        const auto back = load(bytes);
        ASSERT_TRUE(back);
        EXPECT_EQ(save(*back), bytes);
        ++saved;
    };
    for (NodeId id : cluster.ids()) cluster.start(id);
    run(cluster, random, 400);
    EXPECT_GT(saved, 1000u);
}

// A Core is a value. A copy that lacked or shared some state would spoil a run that tries two event orders.
TEST(RaftRecord, ACopyOfACoreGoesItsOwnWay) {
    OneCore one;
    one.lead();
    Core copy(one.core);
    one.acknowledges(2);
    EXPECT_EQ(one.core.commit(), Index{1});
    one.core = std::move(copy);
    EXPECT_EQ(one.core.role(), Role::leader);
    EXPECT_EQ(one.core.commit(), Index{});
    one.acknowledges(3);
    EXPECT_EQ(one.core.commit(), Index{1});
}

// Golden scripts and black boxes name values by these words.
TEST(RaftText, NoTwoValuesHaveTheSameWords) {
    std::set<std::string> words;
    const auto add = [&](const std::string& text) {
        EXPECT_TRUE(words.insert(text).second) << text;
        EXPECT_EQ(text.find('?'), std::string::npos) << text;
    };
    for (Refusal refusal : {Refusal::not_leading, Refusal::no_own_commit, Refusal::in_progress,
                            Refusal::would_lose_quorum, Refusal::not_caught_up, Refusal::id_used,
                            Refusal::too_many, Refusal::malformed, Refusal::would_stop_appends})
        add(text(refusal));
    for (FollowerMode mode : {FollowerMode::probe, FollowerMode::stream, FollowerMode::snapshot})
        add(text(mode));
    for (Role role : {Role::follower, Role::pre_candidate, Role::candidate, Role::leader}) add(text(role));
    for (ev::Got got : {ev::Got::ok, ev::Got::gone, ev::Got::damaged})
        add(text(Event{{}, ev::Fetched{1, NodeId{2}, Index{3}, Index{4}, 5, got}}));
    for (msg::Why why : {msg::Why::conflict, msg::Why::no_room, msg::Why::repairing, msg::Why::stale_term})
        add(text(msg::Any(msg::AppendNo{Term{1}, {}, Index{}, 1, why})));
}

// People read these lines in a black box. The other value of each flag is in the test of all kinds.
TEST(RaftText, AnEventSaysWhichWayItsFlagsStand) {
    EXPECT_EQ(text(Event{{}, ev::Link{NodeId{3}, false}}), "link n3 down");
    EXPECT_EQ(text(Event{{}, ev::Peer{NodeId{3}, true}}), "peer n3 fit");
    EXPECT_EQ(text(Event{{}, Health{.may_lead = false}}), "health no-lead");
    EXPECT_EQ(text(Event{{}, ev::Readers{false}}), "readers none");
}

// A black box shows what a peer sent, nonsense too. Written as a range, these would look right.
TEST(RaftText, EntriesWithAGapAreNoRange) {
    const EntryMeta entries[] = {{{Term{1}, Index{2}}}, {{Term{1}, Index{3}}}, {{Term{1}, Index{7}}}};
    EXPECT_EQ(text(entries), "[2..3@1 7@1]");
}

TEST(RaftReads, MoreThanCanWaitAreRefused) {
    constexpr uint64_t kMost = 1u << 14;
    const Membership alone{{{NodeId{1}, false, false, 0}, {NodeId{2}, true, false, 0}}, {}, false};
    const ConfigAt genesis{Index{}, alone};
    const Restart restart{
        .hard = {}, .base = {}, .runs = {}, .last = {}, .configs = {&genesis, 1}, .health = {}, .boot = 1};
    Core core(Options{}, NodeId{1}, restart, 7, Instant{1});
    Output output;
    while (core.role() != Role::leader) {  // nothing is committed in its term yet, so reads wait
        const Instant now = core.deadline();
        core.step({now, ev::Tick{}});
        core.collect(output);
        if (output.write) core.step({now, ev::Durable{output.write->id}});
    }
    const Instant now = core.deadline();
    const auto ask = [&](NodeId from, uint64_t id) {
        if (from == NodeId{1})
            core.step({now, ev::Read{ReadId{id}}});
        else
            core.step({now, ev::Message{from, msg::ReadIndex{core.term(), ReadId{id}}, {}}});
    };
    for (uint64_t id = 1; id <= kMost; ++id) ask(NodeId{1}, id);
    core.collect(output);
    EXPECT_TRUE(output.reads_failed.empty());
    ask(NodeId{1}, kMost + 1);
    ask(NodeId{2}, kMost + 2);
    core.collect(output);
    EXPECT_EQ(output.reads_failed, std::vector<ReadId>{ReadId{kMost + 1}});
    const auto refuses = [](const Send& send) {
        const auto* answer = std::get_if<msg::ReadIndexOk>(&send.message);
        return answer != nullptr && !answer->ok && send.to == NodeId{2};
    };
    EXPECT_EQ(std::count_if(output.send.begin(), output.send.end(), refuses), 1);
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
        run(cluster, random, 120);

        Tape tape;
        tape.of = cluster.ids()[random.below(3)];
        saved_leading += cluster.member(tape.of).core->role() == Role::leader ? 1 : 0;
        tape.saved = save(*cluster.member(tape.of).core);
        cluster.on_step = [&](NodeId id, const Event& event) {
            if (id == tape.of) tape.steps.push_back({encode(event), {}});
        };
        cluster.on_collect = [&](NodeId id, const Output& output) {
            if (id == tape.of) tape.steps.push_back({{}, text(output)});
        };
        run(cluster, random, 200);

        auto replayed = load(tape.saved);
        ASSERT_TRUE(replayed);
        Output output;
        for (const Tape::Step& step : tape.steps) {
            if (step.event.empty()) {
                replayed->collect(output);
                ASSERT_EQ(text(output), step.output) << "seed " << seed;
                ++collects;
                continue;
            }
            const auto event = RecordedEvent::decode(step.event);
            ASSERT_TRUE(event);
            replayed->step(event->event());
        }
        EXPECT_EQ(text(replayed->view()), text(cluster.member(tape.of).core->view()));
        EXPECT_EQ(replayed->deadline(), cluster.member(tape.of).core->deadline());
    }
    EXPECT_GT(collects, 5000u);
    EXPECT_GT(saved_leading, 5u);
}

TEST(RaftRecord, EventsKeepEntriesAndConfigurations) {
    const Membership members{{{NodeId{1}, false, true, 3}, {NodeId{2}, true}}, {{NodeId{4}}}, true};
    const std::vector<EntryMeta> entries{{{Term{2}, Index{8}}, 100, nullptr},
                                         {{Term{3}, Index{9}}, 300, &members}};
    const Event event{
        Instant{77},
        ev::Message{NodeId{5}, msg::Append{Term{3}, {Term{1}, Index{7}}, Index{9}, Index{6}, 4}, entries}};
    const auto copy = RecordedEvent::decode(encode(event));
    ASSERT_TRUE(copy);
    EXPECT_EQ(text(copy->event()), text(event));
    EXPECT_EQ(copy->event().now, event.now);
    const auto& message = std::get<ev::Message>(copy->event().what);
    ASSERT_EQ(message.entries.size(), 2u);
    EXPECT_EQ(message.entries[0].membership, nullptr);
    EXPECT_EQ(*message.entries[1].membership, members);
}

// People read these lines in a black box, and the replay goes by what was saved.
TEST(RaftRecord, EachKindOfEventIsReadBackAndHasALine) {
    const Membership pair{{{NodeId{1}}, {NodeId{2}, true}}, {}, false};
    const std::vector<EntryMeta> entries{{{Term{2}, Index{8}}, 100, nullptr}};
    const std::vector<TermRun> runs{{Term{1}, Index{3}}, {Term{2}, Index{5}}};
    const std::vector<ConfigAt> configs{{Index{4}, pair}};
    const EntryId at{Term{2}, Index{9}};
    const std::pair<decltype(Event::what), std::string> all[] = {
        {ev::Tick{}, "tick"},
        {ev::Propose{entries}, "propose [8@2]"},
        {ev::ProposeMembership{pair}, "propose-membership {1 2?}"},
        {ev::Message{NodeId{5}, msg::TimeoutNow{Term{3}}, {}}, "from n5 timeout-now t3"},
        {ev::Durable{WriteId{6}}, "durable #6"},
        {ev::Fetched{7, NodeId{2}, Index{3}, Index{4}, 500, ev::Got::gone},
         "fetched 7 for n2 3..4 bytes=500 gone"},
        {ev::Heard{NodeId{2}, Term{4}}, "heard n2 t4"},
        {ev::Installed{at, pair, NodeId{2}}, "installed 9@2 {1 2?}"},
        {ev::Compacted{at}, "compacted 9@2"},
        {ev::Link{NodeId{3}, true}, "link n3 up"},
        {ev::Peer{NodeId{3}, false}, "peer n3 unfit"},
        {ev::Health{false, true, false, Index{4}, Index{7}}, "health no-vote no-ack hole=4 known-from=7"},
        {ev::Transfer{NodeId{2}}, "transfer n2"},
        {ev::Read{ReadId{11}}, "read 11"},
        {ev::Readers{true}, "readers waiting"},
        {ev::Contradicted{NodeId{2}, Index{9}}, "contradicted by n2 at 9"},
        {ev::Repaired{Index{3}, Index{6}, runs, configs}, "repaired 3..6"},
    };
    static_assert(std::size(all) == std::variant_size_v<decltype(Event::what)>);
    for (size_t kind = 0; kind < std::size(all); ++kind) {
        const Event event{Instant{77}, all[kind].first};
        EXPECT_EQ(event.what.index(), kind);
        EXPECT_EQ(text(event), all[kind].second);
        const auto copy = RecordedEvent::decode(encode(event));
        ASSERT_TRUE(copy) << all[kind].second;
        EXPECT_EQ(text(copy->event()), text(event));
        if (const auto* repaired = std::get_if<ev::Repaired>(&copy->event().what)) {
            EXPECT_TRUE(std::ranges::equal(repaired->runs, runs));
            ASSERT_EQ(repaired->configs.size(), 1u);
            EXPECT_EQ(repaired->configs[0].index, Index{4});
            EXPECT_EQ(repaired->configs[0].members, pair);
        }
    }
}

TEST(RaftRecord, DamagedBytesAreRefused) {
    const std::vector<ConfigAt> configs{{Index{}, {{{NodeId{1}}}, {}, false}}};
    const Core core(Options{}, NodeId{1}, Restart{{}, {}, {}, {}, configs, {}, 1}, 1, Instant{0});
    const std::vector<std::byte> good = save(core);
    ASSERT_TRUE(load(good));
    for (size_t length = 0; length < good.size(); ++length) EXPECT_FALSE(load(ByteView(good).first(length)));
    for (size_t at = 0; at < good.size(); ++at) {
        std::vector<std::byte> bad = good;
        bad[at] ^= std::byte{16};
        EXPECT_FALSE(load(bad)) << at;
        EXPECT_FALSE(RecordedEvent::decode(bad)) << at;
    }
}

// The checksum fits, but another build wrote it, or its counts promise more than there is.
TEST(RaftRecord, SealedBytesOfAnotherShapeAreRefused) {
    const auto sealed = [](ByteView content) {
        ByteWriter writer;
        writer.put_bytes(content);
        writer.put(checksum(content));
        return writer.take();
    };
    const auto sweep = [&](std::vector<std::byte> content, auto reads) {
        content.resize(content.size() - sizeof(uint64_t));
        EXPECT_TRUE(reads(sealed(content)));
        for (size_t length = 0; length < content.size(); ++length)
            EXPECT_FALSE(reads(sealed(ByteView(content).first(length)))) << length;
        content[0] ^= std::byte{1};
        EXPECT_FALSE(reads(sealed(content))) << "another layout";
    };
    sweep(save(OneCore().core), [](ByteView bytes) { return load(bytes).has_value(); });
    const EntryMeta entries[] = {{{Term{1}, Index{1}}}, {{Term{1}, Index{2}}}};
    sweep(encode({Instant{1}, ev::Propose{entries}}),
          [](ByteView bytes) { return RecordedEvent::decode(bytes).has_value(); });
}

// A black box may begin in the middle of a turn. The run that it shows had the checks off, as in a release.
TEST(RaftRecord, AMessageThatIsOwedIsSavedToo) {
    OneCore one;
    one.core.check_invariants(false);
    one.from(2, msg::Vote{Term{2}, {}, false, false});
    std::optional<Core> loaded = load(save(one.core));
    ASSERT_TRUE(loaded);
    Output again;
    loaded->collect(again);
    one.turn();
    ASSERT_EQ(one.sent_to<msg::VoteOk>(2).size(), 1u);
    EXPECT_EQ(text(again), text(one.output));
}

// Its entries are a span into what it owns.
TEST(RaftRecord, AnEventKeepsItsEntriesWhenItIsMoved) {
    const EntryMeta entry{{Term{2}, Index{8}}};
    std::optional<RecordedEvent> kept = RecordedEvent::decode(encode({Instant{1}, ev::Tick{}}));
    kept = RecordedEvent::decode(encode({Instant{2}, ev::Propose{{&entry, 1}}}));
    EXPECT_EQ(text(kept->event()), "propose [8@2]");
}

}  // namespace
}  // namespace raftd::raft::test
