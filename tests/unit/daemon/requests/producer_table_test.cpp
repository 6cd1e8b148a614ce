// Compares the projected producer table with a reference that applies the entire log to a fresh state. If
// they differed, a leader would append a retry twice or reject the correct next batch (H8 d).
#include <gtest/gtest.h>

#include <cstring>
#include <map>

#include "base/random.h"
#include "daemon/requests/producer_table.h"
#include "proto/control.pb.h"
#include "state/state_format.h"
#include "tests/support/memory_store.h"
#include "tests/support/state_log.h"

namespace raftd::daemon {
namespace {

using VerdictKind = DedupResult::Kind;

struct TableFixture {
    state::StateLimits limits{.producers_max = 4, .results_each_max = 3, .results_total_max = 8, .producer_idle_ms = 0};
    state::State state{limits, LogPoint{}, kFirstFeatureLevel};
    ProducerTable table{state};
    std::vector<std::pair<EntryHeader, std::vector<std::byte>>> log;  // entry i has index i + 1
    std::vector<LogPoint> points{LogPoint{}};

    Index end() const { return Index{log.size()}; }
    Index add(EntryHeader draft, std::vector<std::byte> body) {
        draft.body_bytes = static_cast<uint32_t>(body.size());
        finalize_header(draft, points.back(), Term{1}, LogTime{1000 + log.size()});
        points.push_back(point_after(draft));
        log.emplace_back(draft, std::move(body));
        return end();
    }
    Index batch(uint64_t producer, uint32_t epoch, uint64_t sequence, uint64_t checksum) {
        EntryHeader draft{};
        draft.kind = EntryKind::batch;
        draft.record_count = 1;
        draft.producer = producer;
        draft.producer_epoch = epoch;
        draft.sequence = sequence;
        draft.body_checksum = checksum;
        return add(draft, std::vector<std::byte>(5));
    }
    Index command(const pb::Command& proposal) {
        EntryHeader draft{};
        draft.kind = EntryKind::command;
        const std::string text = proposal.SerializeAsString();
        return add(draft, {as_bytes(text).begin(), as_bytes(text).end()});
    }
    Index open(uint64_t id = 0) {
        pb::Command command;
        command.mutable_request()->mutable_open_producer()->set_id(id);
        return this->command(command);
    }
    Index close(uint64_t id, uint32_t epoch) {
        pb::Command command;
        command.mutable_request()->mutable_close_producer()->set_id(id);
        command.mutable_request()->mutable_close_producer()->set_epoch(epoch);
        return this->command(command);
    }
    void push_all() {
        while (table.last_index() < end()) {
            const auto& [header, body] = log[raw(table.last_index())];
            table.push(header, body);
        }
    }
    void apply_to(Index upto) {
        while (state.applied() < upto) {
            const auto& [header, body] = log[raw(state.applied())];
            state.apply(header, header.kind == EntryKind::batch ? ByteView{} : ByteView(body));
        }
        table.on_applied(state.applied());
    }
    void truncate_to(Index upto) {
        log.resize(raw(upto));
        points.resize(raw(upto) + 1);
        if (table.last_index() > upto) table.reset();  // as when a new term begins
    }
};

/// Computes the expected verdict by applying the entire log to a fresh state.
struct ReferenceTable {
    state::State state;
    std::map<std::pair<uint64_t, uint64_t>, std::pair<Index, uint64_t>> batches;  // (id, sequence) -> index, checksum
    explicit ReferenceTable(const TableFixture& fixture) : state(fixture.limits, LogPoint{}, 2) {
        for (const auto& [header, body] : fixture.log) {
            const state::Producer* before = state.producers().find(header.producer);
            bool is_applied = header.kind == EntryKind::batch && before != nullptr &&
                              before->epoch == header.producer_epoch && before->last_sequence + 1 == header.sequence;
            state.apply(header, header.kind == EntryKind::batch ? ByteView{} : ByteView(body));
            if (is_applied) batches[{header.producer, header.sequence}] = {Index{header.index}, header.body_checksum};
        }
    }
    uint64_t evicted_last_sequence(const std::string& name) const {
        const state::EvictedProducer* evicted = state.producers().evicted().find(name);
        return evicted == nullptr ? 0 : evicted->last_sequence;
    }
    VerdictKind expected_verdict(const TableFixture& fixture, uint64_t id, uint32_t epoch, uint64_t sequence,
                                 uint64_t checksum) const {
        const state::Producer* producer = state.producers().find(id);
        if (producer == nullptr) return VerdictKind::expired;
        if (producer->epoch != epoch) return VerdictKind::fenced;
        if (sequence == producer->last_sequence + 1) return VerdictKind::next;
        if (sequence == 0 || sequence > producer->last_sequence) return VerdictKind::out_of_order;
        if (!batches.contains({id, sequence})) {  // appended under the same name before eviction
            const state::Producer* known = fixture.state.producers().find(id);
            const state::BatchResult* response = known != nullptr ? known->result_of(sequence) : nullptr;
            return response != nullptr && response->body_checksum != checksum ? VerdictKind::sequence_reused
                                                                              : VerdictKind::duplicate;
        }
        auto [index, sum] = batches.at({id, sequence});
        if (index > fixture.state.applied())
            return sum == checksum ? VerdictKind::pending : VerdictKind::sequence_reused;
        const state::BatchResult* response = fixture.state.producers().find(id)->result_of(sequence);
        return response != nullptr && sum != checksum ? VerdictKind::sequence_reused : VerdictKind::duplicate;
    }
};

TEST(ProducerTable, MatchesReferenceThatAppliesEntireLog) {
    std::map<VerdictKind, int> counts;
    for (uint64_t seed = 1; seed <= 300; ++seed) {
        Random random(seed);
        TableFixture fixture;
        bool is_leader = true;
        auto any_id = [&] { return random.below(raw(fixture.end()) + 2); };
        for (int step = 0; step < 80; ++step) {
            ReferenceTable before(fixture);
            switch (random.below(10)) {
                case 0:
                case 1: {
                    pb::Command command;
                    pb::OpenProducer& open = *command.mutable_request()->mutable_open_producer();
                    if (random.chance(0.4)) open.set_name(random.chance(0.5) ? "a" : "b");
                    if (!open.name().empty()) command.set_last_sequence(before.evicted_last_sequence(open.name()));
                    if (random.chance(0.2)) open.set_id(any_id());
                    if (random.chance(0.2)) command.add_evict(any_id()), command.add_evict(any_id());
                    fixture.command(command);
                    break;
                }
                case 2:
                    if (uint64_t id = any_id()) {
                        const state::Producer* known = before.state.producers().find(id);
                        fixture.close(id, known != nullptr && random.chance(0.8) ? known->epoch : 7);
                    }
                    break;
                case 3: fixture.batch(any_id() + 1, 1, random.below(4), random.below(3)); break;  // usually invalid
                case 4:
                    fixture.apply_to(Index{random.between(raw(fixture.state.applied()), raw(fixture.end()))});
                    break;
                case 5:
                    if (random.chance(0.3))
                        fixture.truncate_to(Index{random.between(raw(fixture.state.applied()), raw(fixture.end()))});
                    break;
                case 6:
                    if (random.chance(0.1)) fixture.table.reset();
                    break;
                default:
                    for (const auto& [id, producer] : before.state.producers().all())
                        if (random.chance(0.5))
                            fixture.batch(id, producer.epoch, producer.last_sequence + 1, random.below(3));
            }
            is_leader = random.chance(0.7);
            if (!is_leader) continue;
            fixture.push_all();
            ASSERT_EQ(fixture.table.last_index(), fixture.end());
            ReferenceTable reference(fixture);
            ASSERT_EQ(fixture.table.producer_count(), reference.state.producers().count())
                << "seed " << seed << " step " << step;
            for (int lookup = 0; lookup < 20; ++lookup) {
                uint64_t id = any_id();
                const state::Producer* known = reference.state.producers().find(id);
                uint32_t epoch = known != nullptr && random.chance(0.8) ? known->epoch : 1;
                uint64_t last = known != nullptr ? known->last_sequence : 0;
                uint64_t sequence = last + 2 - std::min<uint64_t>(random.below(8), last + 2);
                uint64_t sum = random.below(3);
                VerdictKind expected = reference.expected_verdict(fixture, id, epoch, sequence, sum);
                DedupResult actual = fixture.table.look_up(id, epoch, sequence, sum);
                ASSERT_EQ(static_cast<int>(actual.kind), static_cast<int>(expected))
                    << "seed " << seed << " step " << step << " producer " << id << " sequence " << sequence;
                ASSERT_LE(actual.index, fixture.end());
                if (actual.kind == VerdictKind::pending) {
                    ASSERT_EQ(actual.index, reference.batches.at({id, sequence}).first);
                }
                if (actual.kind == VerdictKind::fenced) {
                    ASSERT_EQ(actual.value, known->epoch);
                }
                if (actual.kind == VerdictKind::out_of_order) {
                    ASSERT_EQ(actual.value, known->last_sequence);
                }
                if (actual.kind == VerdictKind::duplicate && actual.result != nullptr &&
                    reference.batches.contains({id, sequence})) {
                    ASSERT_EQ(actual.result->index, raw(reference.batches.at({id, sequence}).first));
                }
                ++counts[actual.kind];
            }
            for (const char* name : {"a", "b"}) {
                pb::OpenProducer open;
                open.set_name(name);
                ASSERT_EQ(fixture.table.would_register(open),
                          reference.state.producers().find(std::string_view(name)) == nullptr);
                if (fixture.table.would_register(open)) {
                    ASSERT_EQ(fixture.table.evicted_last_sequence(name), reference.evicted_last_sequence(name))
                        << seed << " " << step;
                }
            }
        }
    }
    EXPECT_EQ(counts.size(), 7u);
    for (const auto& [kind, count] : counts) EXPECT_GT(count, 200) << static_cast<int>(kind);
}

// A rejection depends on an entry that may not be committed yet, so the response must wait for that entry
// (H12).
TEST(ProducerTable, RejectionsReportEntryTheyDependOn) {
    TableFixture fixture;
    uint64_t id = raw(fixture.open());
    fixture.batch(id, 1, 1, 10);
    fixture.push_all();
    fixture.apply_to(Index{1});
    EXPECT_EQ(fixture.table.look_up(id, 1, 3, 0).index, Index{2});
    EXPECT_EQ(fixture.table.look_up(id, 1, 1, 11).index, Index{2});
    fixture.open(id);
    fixture.push_all();
    EXPECT_EQ(fixture.table.look_up(id, 1, 2, 0).index, Index{3});
    fixture.close(id, 2);
    fixture.push_all();
    EXPECT_EQ(fixture.table.look_up(id, 2, 2, 0).kind, VerdictKind::expired);
    EXPECT_EQ(fixture.table.look_up(id, 2, 2, 0).index, Index{4});
    fixture.truncate_to(Index{3});  // rolls back the close
    fixture.push_all();
    EXPECT_EQ(fixture.table.look_up(id, 2, 2, 0).kind, VerdictKind::next);
    EXPECT_TRUE(fixture.table.has_unapplied_entry(id));
    fixture.apply_to(Index{3});
    EXPECT_FALSE(fixture.table.has_unapplied_entry(id));
    EXPECT_EQ(fixture.table.look_up(id, 2, 2, 0).kind, VerdictKind::next);
}

// The state applies entries that the table never saw, as on a member that catches up before it becomes
// leader.
TEST(ProducerTable, FollowsAStateThatIsAhead) {
    TableFixture fixture;
    uint64_t id = raw(fixture.open());
    for (uint64_t sequence = 1; sequence <= 5; ++sequence) fixture.batch(id, 1, sequence, sequence);
    fixture.apply_to(fixture.end());
    EXPECT_EQ(fixture.table.last_index(), fixture.end());
    EXPECT_EQ(fixture.table.producer_count(), 1u);
    EXPECT_EQ(fixture.table.look_up(id, 1, 6, 0).kind, VerdictKind::next);
    EXPECT_EQ(fixture.table.look_up(id, 1, 5, 5).result->index, 6u);
    EXPECT_EQ(fixture.table.look_up(id, 1, 1, 77).kind, VerdictKind::duplicate);  // the result has expired
    EXPECT_EQ(fixture.table.look_up(id, 1, 1, 77).result, nullptr);
}

TEST(ProducerTable, OpenExceedingLimitsHasNoEffect) {
    StateLog log;
    state::State state({}, LogPoint{}, kFirstFeatureLevel);
    const uint64_t id = apply(state, log.open_producer()).producer.id;
    ProducerTable table(state);
    for (const LoggedEntry& entry :
         {log.open_producer(std::string(state::kProducerNameBytesMax + 1, 'x')),
          log.open_producer("jobs", std::vector<uint64_t>(state::kEvictionsPerCommandMax + 1, id))}) {
        table.push(entry.header, entry.body);
        EXPECT_EQ(table.producer_count(), 1u);
    }
}

TEST(ProducerTable, ProducerAtMaximumEpochCannotBeReopened) {
    StateLog log;
    state::State original({}, LogPoint{}, kFirstFeatureLevel, StateLog::configuration({1}));
    const uint64_t id = apply(original, log.open_producer("jobs")).producer.id;
    apply(original, log.batch(id, 1, 1));
    snapshot::MemoryStore store;
    store.write(original.encode()).value();
    std::string& stored = store.keys.at(state::state_key('p', id));
    state::ProducerRecord record;
    std::memcpy(&record, stored.data(), sizeof record);
    record.epoch = UINT32_MAX;
    std::memcpy(stored.data(), &record, sizeof record);
    const Result<state::State> state = state::State::load({}, store);
    ASSERT_TRUE(state);

    ProducerTable table(*state);
    const LoggedEntry entry = log.open_producer("jobs");
    table.push(entry.header, entry.body);
    EXPECT_EQ(table.look_up(id, UINT32_MAX, 2, 0).kind, DedupResult::Kind::next);
}

}  // namespace
}  // namespace raftd::daemon
