// Tests topics in the replicated state and in a point-in-time restore. A position that is lost when the state is saved
// or restored would be assigned a second time.
#include "backup/restore.h"
#include "state/state_format.h"
#include "tests/support/backup_source.h"
#include "tests/support/faulty_files.h"

namespace raftd::snapshot {
namespace {

struct TopicState : testing::Test {
    using Positions = std::map<std::string, uint64_t>;
    BackupSource cluster{1};
    state::State& state = cluster.state;
    daemon::StateLog& log = cluster.log;

    TopicId create(const std::string& name) {
        pb::Request request;
        request.mutable_create_topics()->add_names(name);
        cluster.apply_entry(log.add_request(request));
        return state.topics().find(name)->id;
    }
    void remove(TopicId id) {
        pb::Request request;
        pb::TopicInfo& topic = *request.mutable_delete_topics()->add_topics();
        topic.set_id(raw(id)), topic.set_name(std::string(state.topics().name_of(id)));
        cluster.apply_entry(log.add_request(request));
    }
    /// Returns the next positions in `then` of the topics that have not been deleted since.
    Positions surviving_positions(const state::State& then) const {
        Positions positions;
        then.topics().visit({}, [&](const state::NamedTopic& topic) {
            if (state.topics().find(topic.record.id) != nullptr)
                positions.emplace(topic.name, raw(topic.record.next_position));
        });
        return positions;
    }
    /// Appends two empty records.
    void append(TopicId topic, uint64_t producer = 0, uint64_t sequence = 0) {
        const std::vector<std::byte> body(8);
        EntryHeader draft = make_batch_header(2, body);
        draft.topic = topic,
        draft.position = topic != kNoTopic ? state.topics().find(topic)->next_position : Position{};
        draft.producer = producer, draft.producer_epoch = producer != 0, draft.sequence = sequence;
        cluster.apply_entry(log.add(EntryKind::batch, body, draft));
    }
    uint64_t open_producer() {
        cluster.apply_entry(log.open_producer("writer"));
        return raw(log.end.index);
    }
    void set_cursor(TopicId topic, uint64_t position) {
        pb::Request request;
        pb::CursorChange& change = *request.mutable_change_cursor();
        change.set_name("audit"), change.set_topic(raw(topic)), change.set_lsn(position);
        cluster.apply_entry(log.add_request(request));
    }
    /// Makes a gateway the coordinator of consumer groups, and returns its epoch.
    uint64_t elect_coordinator() {
        pb::Request request;
        pb::GatewayInfo& gateway = *request.mutable_change_gateway();
        gateway.set_id(1), gateway.set_incarnation(1), gateway.set_state(gateway.LIVE), gateway.set_can_append(true);
        gateway.add_listeners()->set_name("default");
        daemon::apply(state, log.add_gateway_request(request, cluster.genesis.cluster_id));
        return state.gateways().contents(cluster.genesis.cluster_id).table().epoch();
    }
    /// Applies a commit of the group `g`, and returns its result unless the commit was ignored.
    std::optional<state::RetentionResult::Rejection> commit(uint64_t epoch,
                                                            const std::map<TopicId, uint64_t>& positions) {
        pb::Request request;
        pb::CommitOffsets& offsets = *request.mutable_commit_offsets();
        offsets.set_name("kafka/g"), offsets.set_coordinator_epoch(epoch);
        for (const auto& [topic, position] : positions) {
            pb::CommitOffsets::Cursor& cursor = *offsets.add_cursors();
            cursor.set_topic(raw(topic)), cursor.set_lsn(position);
        }
        const state::ApplyResult result = daemon::apply(state, log.add_request(request));
        return result.retention ? std::optional(result.retention->rejection) : std::nullopt;
    }
    MemoryStore save() const {
        MemoryStore store;
        EXPECT_TRUE(store.write(state.encode()));
        return store;
    }
    static Positions next_positions(const state::State& of) {
        Positions positions;
        for (size_t rank = 0; rank < of.topics().size(); ++rank)
            positions.emplace(of.topics().at_rank(rank).name, raw(of.topics().at_rank(rank).record.next_position));
        return positions;
    }
};

TEST_F(TopicState, NameMayStartWithUnderscores) {
    pb::Request request;
    request.mutable_create_topics()->add_names("__heartbeat");
    cluster.apply_entry(log.add_request(request));
    EXPECT_EQ(state::State::load(cluster.limits, save()).value().topics().size(), 1u);
}

TEST_F(TopicState, AppliesAllOfAGroupsCommitOrNothing) {
    using Rejection = state::RetentionResult::Rejection;
    const TopicId orders = create("orders"), users = create("users");
    const uint64_t coordinator = elect_coordinator();
    EXPECT_EQ(commit(coordinator, {{kNoTopic, 1'000'000}, {orders, 7}, {users + 1, 1}}), Rejection::none);
    EXPECT_EQ(state::State::load(cluster.limits, save()).value().digest(), state.digest());
    cluster.apply_entry(log.set_cursor("kafka/g", raw(log.end.lsn_next), true));
    EXPECT_EQ(commit(coordinator, {{kNoTopic, 1}, {orders, 1}}), Rejection::held);
    cluster.limits.retention.offsets_max = 1;
    state = std::move(state::State::load(cluster.limits, save()).value());
    EXPECT_EQ(commit(coordinator, {{orders, 1}, {users, 1}}), Rejection::offsets_full);
    EXPECT_EQ(state.retention().cursors().find(orders, "kafka/g")->position, Position{7});
    EXPECT_EQ(commit(coordinator, {{orders, 2}}), Rejection::none);
    EXPECT_EQ(commit(coordinator - 1, {{orders, 3}}), std::nullopt);
    EXPECT_EQ(state.retention().cursors().find(orders, "kafka/g")->position, Position{2});
}

TEST_F(TopicState, SurvivesSavingAndLoading) {
    const TopicId orders = create("orders"), users = create("users");
    const uint64_t producer = open_producer();
    // The first block of results has no positions, and the other two blocks have some.
    for (uint64_t sequence = 1; sequence <= 140; ++sequence)
        append(sequence > 100 && sequence % 2 == 0 ? orders : kNoTopic, producer, sequence);
    set_cursor(kNoTopic, 3), set_cursor(orders, 41), set_cursor(users, 1);
    const MemoryStore store = save();
    EXPECT_FALSE(store.keys.contains(state::results_key(producer, 0, state::kPositionKeys)));
    const state::State loaded = state::State::load(cluster.limits, store).value();
    EXPECT_EQ(loaded.digest(), state.digest());
    EXPECT_EQ(next_positions(loaded), (Positions{{"orders", 41}, {"users", 1}}));
    for (uint64_t sequence = 1; sequence <= 140; ++sequence)
        EXPECT_EQ(loaded.producers().find(producer)->result_of(sequence)->position,
                  Position{sequence > 100 && sequence % 2 == 0 ? sequence - 101 : 0});
    EXPECT_EQ(loaded.retention().cursors().of_log().at("audit").position, Position{3});
    EXPECT_EQ(loaded.retention().cursors().of(orders).at("audit").position, Position{41});
    EXPECT_EQ(loaded.retention().cursors().count(), state.retention().cursors().count());

    remove(orders);
    EXPECT_NE(state.digest(), loaded.digest());
    EXPECT_EQ(state.retention().cursors().count(), loaded.retention().cursors().count() - 1);
    EXPECT_TRUE(state::State::load(cluster.limits, save()));
}

TEST_F(TopicState, LoadRejectsInconsistentKeys) {
    const TopicId topic = create("orders");
    const uint64_t producer = open_producer();
    append(topic, producer, 1);
    set_cursor(topic, 3);
    const std::string positions = state::results_key(producer, 0, state::kPositionKeys),
                      cursor = state::cursor_key("audit", topic);
    const MemoryStore intact = save();
    const std::pair<std::string, std::string> changes[] = {
        {positions, ""},
        {positions, std::string(16, '\1')},
        {state::results_key(producer, 1, state::kPositionKeys), intact.keys.at(positions)},
        {cursor, state::encode_cursor_record({4, 0, 1000, 0, 0})},
        {cursor, state::encode_cursor_record({3, 0, 1000, 1, 0})},
        {state::cursor_key("audit", topic + 1), intact.keys.at(cursor)},
        {state::state_key(state::kTopicKeys, raw(topic + 1)),
         intact.keys.at(state::state_key(state::kTopicKeys, raw(topic)))},
    };
    for (const auto& change : changes) {
        MemoryStore store = intact;
        store.keys[change.first] = change.second;
        const auto loaded = state::State::load(cluster.limits, store);
        EXPECT_TRUE(!loaded && loaded.error().code == Errc::damaged) << &change - changes;
    }
}

TEST_F(TopicState, BatchWithWrongPositionChangesNothing) {
    EntryHeader draft{};
    draft.record_count = 1, draft.topic = create("orders"), draft.position = Position{2};
    EXPECT_TRUE(daemon::apply(state, log.add(EntryKind::batch, {}, draft)).has_invalid_position);
    EXPECT_EQ(next_positions(state), (Positions{{"orders", 1}}));
}

// The oracle is the topic table that the original cluster had after each batch.
TEST_F(TopicState, RestoreKeepsTopicsAsOfEachBatch) {
    std::map<uint64_t, state::State> expected;  // by last LSN
    const uint64_t producer = open_producer();
    uint64_t sequence = 0;
    Random random(11);
    for (int step = 0; step < 120; ++step) {
        const std::string name(1, static_cast<char>('a' + random.below(5)));
        const state::TopicRecord* topic = state.topics().find(name);
        if (topic == nullptr) {
            set_cursor(create(name), 1);
        } else if (name > "b" && random.chance(0.25)) {
            remove(topic->id);
        } else {
            append(random.chance(0.8) ? topic->id : kNoTopic, producer, ++sequence);
            expected.emplace(raw(log.end.lsn_next) - 1, state::State::load(cluster.limits, save()).value());
        }
    }
    cluster.add_archives(1);
    fakes::FaultyFiles files;
    files.create_dir("/member");
    cluster.write_snapshot(files, "/member");
    const backup::BackupReader backup = backup::BackupReader::open_directory(files, "/member").value();
    for (const auto& [lsn, then] : expected) {
        SCOPED_TRACE(lsn);
        const backup::RestorePlan plan{
            .cluster_id = {7, 8},
            .cluster_name = "other",
            .members = {{NodeId{7}, "m1", "h:1", "h:2", {5, 6}, false, 0}},
            .restore_point = backup::find_restore_point(backup, {backup::RestoreTarget::By::lsn, lsn}).value()};
        const std::string dir = "/restored" + std::to_string(lsn);
        const backup::RestoreResult result = backup::restore_data_dir(files, dir, backup, plan, NodeId{7}).value();
        const auto restored = state::State::load(
            cluster.limits, StateFile::open(files, dir + "/snapshot", result.snapshot.state).value());
        ASSERT_TRUE(restored) << restored.error().message;
        ASSERT_EQ(next_positions(*restored), surviving_positions(then));
        for (const auto& [name, position] : surviving_positions(then)) {
            EXPECT_EQ(restored->topics().find(name)->id, then.topics().find(name)->id);
            EXPECT_GE(restored->topics().find(name)->last_index, then.topics().find(name)->last_index);
        }
        EXPECT_EQ(restored->retention().cursors().count(), 0u);
        EXPECT_TRUE(verify_archive(files, dir + "/snapshot", result.snapshot.archives.back().name()));
    }
}

// A topic may have been created or deleted between the last batch and the time.
TEST_F(TopicState, RestoreKeepsTopicsAsOfEachTime) {
    std::map<uint64_t, state::State> expected;  // by time
    for (int step = 0; step < 40; ++step) {
        const std::string name(1, static_cast<char>('a' + step % 3));
        const state::TopicRecord* topic = state.topics().find(name);
        if (topic == nullptr)
            create(name);
        else if (step % 4 == 0 || name == "a")
            append(topic->id);
        else
            remove(topic->id);
        expected.emplace(raw(log.end.timestamp_ms) + 1, state::State::load(cluster.limits, save()).value());
    }
    cluster.add_archives(1);
    fakes::FaultyFiles files;
    files.create_dir("/member");
    cluster.write_snapshot(files, "/member");
    const backup::BackupReader backup = backup::BackupReader::open_directory(files, "/member").value();
    for (const auto& [ms, then] : expected) {
        const backup::RestorePlan plan{
            .cluster_id = {7, 8},
            .cluster_name = "other",
            .members = {{NodeId{7}, "m1", "h:1", "h:2", {5, 6}, false, 0}},
            .restore_point = backup::find_restore_point(backup, {backup::RestoreTarget::By::time_ms, ms}).value()};
        const std::string dir = "/restored" + std::to_string(ms);
        const backup::RestoreResult result = backup::restore_data_dir(files, dir, backup, plan, NodeId{7}).value();
        const auto restored = state::State::load(
            cluster.limits, StateFile::open(files, dir + "/snapshot", result.snapshot.state).value());
        ASSERT_TRUE(restored) << restored.error().message;
        EXPECT_EQ(next_positions(*restored), surviving_positions(then)) << ms;
    }
}

}  // namespace
}  // namespace raftd::snapshot
