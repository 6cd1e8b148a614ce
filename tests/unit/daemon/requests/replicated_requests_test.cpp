// Tests replicated requests that the leader cannot accept or that have no effect. The client must be able to
// tell the cases apart, because it retries in the first case and gives up in the second.
#include "base/format.h"
#include "tests/unit/daemon/request_fixture.h"

namespace raftd::sim {
namespace {

struct ReplicatedRequestsTest : RequestFixture, testing::Test {
    static std::string cursor_request(const std::string& name, uint64_t lsn = 1) {
        return "change_cursor { name: '" + name + "' lsn: " + std::to_string(lsn) + " }";
    }
    static pb::Request checkpoint_part(uint64_t upto, uint64_t size, uint64_t offset, size_t bytes) {
        pb::Request request;
        pb::CheckpointChunk& chunk = *request.mutable_put_checkpoint();
        chunk.set_name("app");
        chunk.set_upto(upto), chunk.set_size(size), chunk.set_offset(offset);
        chunk.set_sha256(std::string(32, 'h'));
        chunk.set_data(std::string(bytes, 'd'));
        return request;
    }
    Principal make_principal(const std::string& name, const Permissions& permissions = Permissions::all()) const {
        return {.cluster = harness.genesis.cluster_id, .permissions = permissions, .name = name};
    }
    static std::string open_request(const std::string& name) { return "open_producer { name: '" + name + "' }"; }
    /// Starts n1 as leader and registers the maximum of 20 producers from one client. Returns their ids.
    std::vector<uint64_t> lead_with_all_producers() {
        harness.options.state_limits.producers_max = 20;
        start_as_leader();
        std::vector<uint64_t> ids;
        for (int i = 0; i < 20; ++i) ids.push_back(rpc(open_request("p" + std::to_string(i))).producer().id());
        return ids;
    }
    bool has_producer(uint64_t id) const { return harness.node().state().producers().find(id) != nullptr; }
};

TEST_F(ReplicatedRequestsTest, StoppingLeaderRejectsRequests) {
    --harness.genesis.feature_level;
    start_as_leader();
    for (uint64_t id : {2, 3})
        harness.peer(id).trailer_flags = proto::kTrailerDiskStalled;  // prevents a leadership transfer
    harness.run_for(milliseconds(300));
    hold_acks(true);
    harness.send_append(AppendDraft::of({"it waits for this"}));
    harness.stop();
    const Index before = last();
    for (const std::string& text : std::vector<std::string>{cursor_request("c"), "cursors {}", "raise_feature {}",
                                                            "close_producer { id: 1 epoch: 1 }"})
        EXPECT_TRUE(is_error(rpc(text), Errc::unavailable, "not accepting requests")) << text;
    EXPECT_EQ(last(), before);
    const pb::Response invalid = rpc("close_producer { id: 1 }");
    EXPECT_TRUE(is_error(invalid, Errc::bad_input, "requires its ID and epoch"));
    EXPECT_EQ(invalid.error().leader(), 0u) << "the leader must not redirect to itself";
}

// The leader cannot read the entries that determine which producers exist.
TEST_F(ReplicatedRequestsTest, LeaderWithUnappliedLogRejectsProducerClose) {
    start_as_leader();
    const uint64_t id = rpc(open_request("job")).producer().id();
    for (uint64_t peer : {2, 3})
        harness.peer(peer).trailer_flags = proto::kTrailerDiskStalled;  // prevents a leadership transfer
    harness.store = SimStoreDisk();
    harness.start();
    harness.storage.fault_hook = [](uint64_t, const DiskCall& call) {
        return DiskFault{call.op == DiskOp::open && !call.creates && call.path.starts_with("/data/wal/") ? EMFILE : 0};
    };
    const raft::Core& core = harness.node().core();
    ASSERT_TRUE(
        harness.run_until([&] { return core.role() == raft::Role::leader && core.status().commit == core.last(); }));
    ASSERT_TRUE(harness.node().core().accepts_proposals());
    const std::string close = "close_producer { id: " + std::to_string(id) + " epoch: 1 }";
    EXPECT_TRUE(is_error(rpc(close), Errc::unavailable, "not accepting requests"));
    harness.storage.fault_hook = nullptr;
    ASSERT_TRUE(harness.run_until([&] { return harness.node().state().applied() == last(); }));
    ASSERT_TRUE(harness.wait_for_leadership());
    EXPECT_EQ(rpc(close).error().message(), "");
}

// The previous leader may have given the cursor a hold.
TEST_F(ReplicatedRequestsTest, NewLeaderRejectsReaderCursorChangeUntilFirstCommit) {
    for (uint64_t id : {2, 3}) harness.peer(id).acks_upto = Index{};
    harness.start();
    ASSERT_TRUE(harness.run_until([&] { return harness.node().core().accepts_proposals(); }));
    harness.reconnect_client(make_principal("reader", {.read = true}));
    EXPECT_TRUE(is_error(rpc(cursor_request("c")), Errc::unavailable, "has not applied earlier requests"));
    hold_acks(false);
    ASSERT_TRUE(harness.wait_for_leadership());
    EXPECT_TRUE(rpc(cursor_request("c")).has_retained());
}

TEST_F(ReplicatedRequestsTest, InFlightCursorsCountTowardLimit) {
    harness.options.state_limits.retention.cursors_max = 2;
    start_as_leader();
    post(cursor_request("a")), post(cursor_request("b"));
    EXPECT_TRUE(is_error(wait_for_response(post(cursor_request("c"))), Errc::unavailable, "busy"));
    harness.run_for(milliseconds(50));
    const pb::RetentionInfo retention = rpc("cursors {}").retained();
    ASSERT_EQ(retention.cursors_size(), 2);
    EXPECT_EQ(retention.cursors(1).name(), "b");
}

TEST_F(ReplicatedRequestsTest, SettingsMustNotContradictARule) {
    start_as_leader();
    ASSERT_TRUE(harness.run_until([&] { return harness.node().state().applied() == last(); }));
    ASSERT_TRUE(rpc("change_rule { pattern: 'exact' age_ms: 1000 }").has_retained());
    ASSERT_TRUE(rpc("change_rule { pattern: 'p*' age_ms: 1000 bytes_max: 500 }").has_retained());
    const auto create = [&](const char* name, const char* settings, const char* permissions = "admin") {
        return rpc(fmt::format("caller_permissions: '{}' create_topics {{ names: '{}' settings {{ {} }} }}",
                               permissions, name, settings));
    };
    EXPECT_TRUE(is_error(create("exact", "retention_ms: 2000"), Errc::conflict, Reason::policy_violation));
    EXPECT_TRUE(is_error(create("p1", "cleanup: COMPACT", "append:p*"), Errc::conflict, "rule for p*"));
    EXPECT_TRUE(create("p1", "retention_bytes: 500", "append:p*").has_topics());
    const pb::Response overridden = create("p2", "retention_ms: 2000", "append:p*+admin:p*");
    ASSERT_EQ(overridden.topics().topics_size(), 1);
    EXPECT_EQ(overridden.topics().topics(0).policy().source(), pb::TopicPolicy::SETTINGS);
    EXPECT_EQ(overridden.topics().topics(0).policy().bytes_max(), 500u);

    const pb::Response exact = create("exact", "retention_ms: 1000");
    ASSERT_EQ(exact.topics().topics_size(), 1);
    const auto change = [&](const char* settings) {
        return rpc(
            fmt::format("change_settings {{ topic: {} settings {{ {} }} }}", exact.topics().topics(0).id(), settings));
    };
    EXPECT_TRUE(is_error(change("retention_bytes: 9"), Errc::conflict, Reason::policy_violation));
    EXPECT_TRUE(change("retention_ms: 0").has_retained());
}

// An earlier response would allow a read that misses the change, and a refusal would let other clients overtake.
TEST_F(ReplicatedRequestsTest, PreconditionForSettingsWaitsForTheUncommittedChange) {
    start_as_leader();
    const std::string change = fmt::format("change_settings {{ topic: {} settings {{ retention_ms: 1000 }} }}",
                                           rpc("create_topics { names: 't' }").topics().topics(0).id());
    const auto compete = [&] {
        hold_acks(true);
        post(change);
        const uint32_t stream = post(change + " precondition {}");
        harness.run_for(milliseconds(100));
        EXPECT_FALSE(has_response(stream));
        return stream;
    };
    uint32_t waiting = compete();
    hold_acks(false);
    const std::string issued = wait_for_response(waiting).error().precondition().ShortDebugString();
    EXPECT_TRUE(rpc(change + " precondition { " + issued + " }").has_retained());

    waiting = compete();
    for (uint64_t id : {2, 3}) harness.peer(id).intercept = [](auto&&...) { return true; };
    EXPECT_TRUE(is_error(wait_for_response(waiting), Errc::unavailable, "leader change"));
}

TEST_F(ReplicatedRequestsTest, DeletionOfAnUploadSparesACompleteCheckpoint) {
    start_as_leader();
    append(5);
    const uint64_t id = harness.rpc(checkpoint_part(4, 20, 0, 10)).retained().checkpoints(0).id();
    ASSERT_FALSE(harness.rpc(checkpoint_part(4, 20, 10, 10)).has_error());
    const std::string deletion = fmt::format("delete_checkpoint {{ id: {} only_if_incomplete: true }}", id);
    EXPECT_TRUE(is_error(rpc(deletion), Errc::conflict, "not deleted"));
    EXPECT_TRUE(rpc(fmt::format("delete_checkpoint {{ id: {} }}", id)).has_retained());
}

TEST_F(ReplicatedRequestsTest, ErasureNamesItsObstacleUntilThatIsRemoved) {
    start_as_leader();
    append(5);
    ASSERT_TRUE(rpc("create_topics { names: 't' settings { retention_ms: 1000 } }").has_topics());  // makes a plan
    ASSERT_TRUE(rpc("change_cursor { name: 'c' lsn: 4 hold: true }").has_retained());
    const pb::Response upload = harness.rpc(checkpoint_part(4, 30, 0, 10));
    ASSERT_EQ(upload.retained().checkpoints_size(), 1);
    ASSERT_FALSE(rpc("take_snapshot {}").has_error());
    const uint64_t id = upload.retained().checkpoints(0).id();
    const auto obstacles = [&] {
        const pb::Response response = rpc("retention { before: 3 }");
        std::string text;
        for (const auto& each : response.retained().erasure().obstacles()) text += each.kind() + "=" + each.subject();
        return text;
    };
    ASSERT_TRUE(rpc("trim { before: 3 }").has_retained());
    EXPECT_NE(obstacles().find("upload=4"), std::string::npos) << obstacles();
    const std::string deletion = fmt::format("delete_checkpoint {{ id: {} }}", id);
    EXPECT_TRUE(rpc(deletion).has_retained());
    EXPECT_TRUE(is_error(rpc(deletion), Errc::not_found, "does not exist"));
    const pb::Response erasure = rpc("erase {}");
    EXPECT_EQ(erasure.retained().erase_before(), 3u);
    EXPECT_EQ(obstacles(), "hold=c");
    ASSERT_TRUE(rpc("change_cursor { op: REMOVE name: 'c' }").has_retained());
    EXPECT_EQ(obstacles(), "");
}

TEST_F(ReplicatedRequestsTest, RejectedRetentionRequestsReportReason) {
    start_as_leader();
    append(5);
    ASSERT_TRUE(rpc("trim { before: 3 }").has_retained());
    EXPECT_TRUE(is_error(rpc("trim { before: 7 }"), Errc::not_found, Reason::beyond_end));
    EXPECT_TRUE(is_error(rpc(cursor_request("c", 7)), Errc::not_found, Reason::beyond_end));
    EXPECT_TRUE(is_error(rpc(cursor_request("c", 2)), Errc::not_found, Reason::trimmed));
    EXPECT_TRUE(is_error(rpc(cursor_request(std::string(129, 'c'), 3)), Errc::bad_input, "1 to 128 bytes"));
    EXPECT_TRUE(is_error(rpc("put_checkpoint { upto: 4 sha256: 'short' }"), Errc::bad_input, "SHA-256"));
    EXPECT_TRUE(is_error(harness.rpc(checkpoint_part(4, 30, 10, 10)), Errc::not_found, "the upload was discarded"));
    ASSERT_TRUE(harness.rpc(checkpoint_part(4, 30, 0, 10)).has_retained());
    EXPECT_TRUE(is_error(harness.rpc(checkpoint_part(4, 30, 20, 10)), Errc::conflict, "chunk is out of order"));
    EXPECT_TRUE(is_error(harness.rpc(checkpoint_part(4, 30, 10, 21)), Errc::failed, "had no effect"));
    EXPECT_EQ(harness.rpc(checkpoint_part(5, 10, 0, 10)).retained().checkpoints_size(), 1)
        << "the response lists only the uploaded checkpoint";
    const pb::RetentionInfo retention = rpc("checkpoints { name: '*' }").retained();
    ASSERT_EQ(retention.checkpoints_size(), 2);
    EXPECT_EQ(retention.checkpoints(0).received(), 10u);
}

TEST_F(ReplicatedRequestsTest, StatusReportsSizeOfRetainedRecords) {
    start_as_leader();
    const auto data_bytes = [&] { return rpc("status {}").status().data_bytes(); };
    EXPECT_TRUE(rpc("status {}").status().has_data_bytes());
    EXPECT_EQ(data_bytes(), 0u);
    append(4, 1000);
    const uint64_t before_trim = data_bytes();
    EXPECT_EQ(before_trim, 4 * (kEntryHeaderBytes + body_bytes_for(1, 1000)));
    ASSERT_TRUE(rpc("trim { before: 3 }").has_retained());
    EXPECT_EQ(data_bytes(), before_trim / 2);
}

// Operators use these sizes to decide what to trim.
TEST_F(ReplicatedRequestsTest, ReportsSizesBeforeTrim) {
    start_as_leader();
    for (int i = 0; i < 2; ++i) {
        append(4, 1000);
        take_snapshot();
    }
    const pb::RetentionInfo retention = rpc("retention { before: 100 }").retained();
    const uint64_t entry_bytes = retention.data_bytes() / 8;
    EXPECT_EQ(retention.below_bytes(), retention.data_bytes());
    const auto first_kept_lsn = [&](uint64_t bytes) {
        return rpc("retention { keep_bytes: " + std::to_string(bytes) + " }").retained().keep_lsn();
    };
    EXPECT_EQ(first_kept_lsn(1), 8u);
    EXPECT_EQ(first_kept_lsn(2 * entry_bytes), 7u);
    EXPECT_EQ(first_kept_lsn(5 * entry_bytes + 1), 3u);
    EXPECT_EQ(first_kept_lsn(100 * entry_bytes), 1u);
}

TEST_F(ReplicatedRequestsTest, UploadsAreThrottledBeforeSmallChanges) {
    constexpr size_t kUploadPart = 900u << 10;
    start_as_leader();
    append(1);
    hold_acks(true);
    uint32_t fourth = 0;
    for (uint64_t i = 0; i < 4; ++i)
        fourth = harness.send_request(checkpoint_part(1, 5 * kUploadPart, i * kUploadPart, kUploadPart));
    const pb::Request fifth = checkpoint_part(1, 5 * kUploadPart, 4 * kUploadPart, kUploadPart);
    EXPECT_TRUE(is_error(harness.rpc(fifth), Errc::unavailable, "busy"));
    const uint32_t small = harness.send_request(parse_request(cursor_request("c")));
    hold_acks(false);
    for (uint32_t stream : {fourth, small}) EXPECT_TRUE(wait_for_response(stream).has_retained());
    EXPECT_TRUE(harness.rpc(fifth).has_retained());
}

TEST_F(ReplicatedRequestsTest, UploadOfOneClientLeavesRoomForAnother) {
    constexpr size_t kUploadPart = 900u << 10;
    const auto part = [&](uint64_t i) { return checkpoint_part(1, 5 * kUploadPart, i * kUploadPart, kUploadPart); };
    start_as_leader();
    append(1);
    const io::ConnId other = harness.connect_client();
    hold_acks(true);
    for (uint64_t i = 0; i < 4; ++i) harness.send_request(part(i));
    EXPECT_TRUE(is_error(harness.rpc(part(4)), Errc::unavailable, "busy"));
    const uint32_t accepted = post(other, part(4));
    run_turn();
    hold_acks(false);
    EXPECT_TRUE(wait_for_response(accepted).has_retained());
}

TEST_F(ReplicatedRequestsTest, InFlightLimitLeavesCapacityForAdminSocket) {
    start_as_leader();
    const io::ConnId admin = harness.connect_client({}, io::ConnClass::admin);
    hold_acks(true);
    const pb::Request open = parse_request("open_producer {}");
    for (int i = 0; i < 8192; ++i) post(harness.client(), open);
    const uint32_t refused = post(harness.client(), open), accepted = post(admin, open);
    EXPECT_TRUE(is_error(wait_for_response(refused), Errc::unavailable, "busy"));
    hold_acks(false);
    EXPECT_TRUE(wait_for_response(accepted).has_producer());
    EXPECT_EQ(harness.node().state().producers().count(), 8193u);
    // Computing the digest of such a large state would block the event loop.
    pb::VerifyProgress verify_progress;
    ASSERT_TRUE(harness.run_until([&] {
        verify_progress = rpc("verify { run: 1 }").verify_progress();
        return verify_progress.done();
    }));
    EXPECT_EQ(verify_progress.applied_index(), 0u);
}

// The leader must send heartbeats between the responses, and the remaining responses must not wait for a
// heartbeat.
TEST_F(ReplicatedRequestsTest, LargeResponsesAreSpreadOverTurns) {
    start_as_leader();
    for (int i = 0; i < 299; ++i) post(cursor_request(std::string(120, 'c') + std::to_string(i)));
    ASSERT_TRUE(wait_for_response(post(cursor_request("last"))).has_retained());
    const io::ConnId departing = harness.connect_client();
    harness.peer(3).mute = true;
    harness.peer(2).intercept = [&](NodeHarness::FakePeer& peer, const NodeHarness::SentFrame&,
                                    const daemon::PeerMessage& message) {
        const auto& sent = std::get<raft::msg::AppendEntries>(message.message);
        harness.send_as(peer, raft::msg::AppendAck{sent.term, sent.last, sent.round, false});
        disconnect(departing);  // in the turn after the reads are confirmed
        peer.mute = true;
        return true;
    };
    std::vector<uint32_t> streams;
    for (int i = 0; i < 130; ++i)
        streams.push_back(post(i < 60 ? departing : harness.client(), parse_request("cursors {}")));
    run_turn();
    harness.run_for(milliseconds(1));
    EXPECT_TRUE(has_response(streams.front()));
    EXPECT_FALSE(has_response(streams[59]));
    EXPECT_TRUE(has_response(streams.back()));
}

// The other open request may never commit, in which case the producer would have been fenced for no reason.
TEST_F(ReplicatedRequestsTest, InFlightOpenDoesNotFenceProducer) {
    start_as_leader();
    const std::string reopen =
        "open_producer { id: " + std::to_string(rpc(open_request("job")).producer().id()) + " epoch: 1 }";
    hold_acks(true);
    const uint32_t pending = harness.send_request(parse_request(open_request("job")));
    EXPECT_TRUE(is_error(rpc(reopen), Errc::unavailable, "being opened by another client"));
    hold_acks(false);
    EXPECT_EQ(wait_for_response(pending).producer().epoch(), 2u);
    EXPECT_TRUE(rpc(reopen).producer().fenced());
}

TEST_F(ReplicatedRequestsTest, QueryReturnsOnlyRetainedSequences) {
    harness.options.state_limits.results_each_max = 2;
    start_as_leader();
    const uint64_t id = rpc(open_request("job")).producer().id();
    for (uint64_t sequence = 1; sequence <= 5; ++sequence)
        harness.append_and_wait(AppendDraft::of({"a"}).with_producer(id, 1, sequence));
    const pb::ProducerResponse info = rpc("query_producer { name: 'job' sequence: 5 before: 9 }").producer();
    ASSERT_EQ(info.before_size(), 1);
    EXPECT_EQ(info.before(0).lsn_first(), 4u);
}

// The applied state still shows the producer as idle. After an eviction its retry would be rejected, and the
// outcome of the batch would remain unknown (H9).
TEST_F(ReplicatedRequestsTest, DoesNotEvictProducerWithInFlightBatch) {
    harness.options.state_limits.producer_idle_ms = 100;
    const std::vector<uint64_t> ids = lead_with_all_producers();
    harness.run_for(milliseconds(200));
    harness.send_append(AppendDraft::of({"a"}).with_producer(ids[0], 1, 1));
    EXPECT_TRUE(rpc(open_request("one more")).has_producer());
    EXPECT_TRUE(has_producer(ids[0]));
    EXPECT_FALSE(has_producer(ids[1]));
}

TEST_F(ReplicatedRequestsTest, EvictsLeastRecentlyUsedProducerOfGreediestClient) {
    const std::vector<uint64_t> ids = lead_with_all_producers();
    harness.run_for(milliseconds(10));
    harness.append_and_wait(AppendDraft::of({"a"}).with_producer(ids[0], 1, 1));
    harness.send_append(AppendDraft::of({"under way"}).with_producer(ids[1], 1, 1));
    harness.reconnect_client(make_principal("modest"));
    const uint64_t modest_id = rpc(open_request("first")).producer().id();
    EXPECT_TRUE(rpc(open_request("second")).has_producer());
    for (size_t i = 0; i < 5; ++i) EXPECT_EQ(has_producer(ids[i]), i != 2 && i != 3) << i;
    // While each of those producers has a batch in flight, no producer of any client is evicted.
    hold_acks(true);
    for (size_t i = 0; i < ids.size(); ++i)
        if (has_producer(ids[i])) harness.send_append(AppendDraft::of({"a"}).with_producer(ids[i], 1, i < 2 ? 2 : 1));
    EXPECT_TRUE(is_error(rpc(open_request("third")), Errc::unavailable, "producer slots are in use"));
    EXPECT_TRUE(has_producer(modest_id));
}

// A member that does not support the level would stop at the entry that raises it (H17).
TEST_F(ReplicatedRequestsTest, RaisesFeatureLevelOnlyIfAllMembersSupportIt) {
    const uint32_t max_level = harness.genesis.feature_level--;
    start_as_leader();
    const auto raise = [](uint32_t to) { return "raise_feature { to: " + std::to_string(to) + " }"; };
    EXPECT_TRUE(is_error(rpc(raise(max_level + 1)), Errc::conflict,
                         "n1 (older version, level " + std::to_string(max_level) + "), n2 (older"));
    harness.disconnect(harness.peer(3));
    for (uint32_t to : {0u, max_level})
        EXPECT_TRUE(is_error(rpc(raise(to)), Errc::conflict, "supported by n3 (not connected);")) << to;
    EXPECT_EQ(rpc(raise(max_level - 1)).features().level(), max_level - 1);
    harness.connect(harness.peer(3));
    const uint32_t first = post(raise(0)), second = post(raise(0));
    EXPECT_TRUE(wait_for_response(first).features().raised());
    for (const pb::Response& response : {wait_for_response(second), rpc(raise(0))}) {
        EXPECT_EQ(response.features().level(), max_level);
        EXPECT_FALSE(response.features().raised());
    }
}

/// Appends to a single-member cluster until an append fails because the next segment cannot be created.
void append_until_no_segment(RequestFixture& fixture) {
    const AppendDraft draft = AppendDraft::of({std::string(32u << 10, 'x')});
    for (int i = 0; i < 40 && fixture.harness.append_and_wait(draft).code == proto::AppendCode::committed; ++i)
        fixture.harness.run_for(milliseconds(5));
}

// In both cases `df` shows free space, so the member must report the actual cause.
TEST(SegmentCreationFailure, ReportsWhyRequestsAreRejected) {
    RequestFixture no_inodes(1), removed(1);
    no_inodes.start_as_leader();
    no_inodes.harness.storage.set_has_free_inodes(false);
    append_until_no_segment(no_inodes);
    EXPECT_TRUE(RequestFixture::is_error(no_inodes.rpc("open_producer {}"), Errc::unavailable, "no free inodes"));
    removed.start_as_leader();
    removed.harness.storage.fault_hook = [](uint64_t, const DiskCall& call) {
        return DiskFault{call.op == DiskOp::open ? ENOENT : 0};
    };
    append_until_no_segment(removed);
    EXPECT_EQ(removed.status().appends_refused(), "log_removed");
}

}  // namespace
}  // namespace raftd::sim
