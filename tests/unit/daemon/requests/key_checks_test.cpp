// Tests how a leader checks key conditions and IDs (P17). A false condition that passes, or an ID that is stored twice,
// needs a particular order of a lookup, an append and a command, which these tests arrange.
#include "base/append_id.h"
#include "daemon/requests/key_watcher.h"
#include "tests/unit/daemon/event_interceptor.h"
#include "tests/unit/daemon/tails/kept_tail_fixture.h"

namespace raftd::sim {
namespace {

using proto::AppendCode;
using Conditions = std::vector<proto::KeyCondition>;

/// Returns a batch with one record of `value` for each of the metadata `items`.
AppendDraft batch_of(TopicId topic, const std::vector<std::string>& items, const std::string& value) {
    std::vector<ByteView> views;
    for (const std::string& item : items) views.push_back(as_bytes(item));
    const std::string block = encode_metadata_block(kNoProducerTime, views);
    AppendDraft draft = AppendDraft::of(std::vector(items.size(), value));
    std::ranges::copy(as_bytes(block), std::back_inserter(draft.body));
    draft.header = make_batch_header(draft.header.record_count, draft.body);
    draft.header.flags = kEntryHasMetadata;
    return draft.with_topic(topic);
}
std::string item_of(std::string_view key) { return RecordMetadata{.key = key}.encode_if_needed(); }
AppendDraft keyed(TopicId topic, std::string_view key) { return batch_of(topic, {item_of(key)}, "value"); }
AppendDraft update(TopicId topic, const std::string& key, uint64_t version) {
    return keyed(topic, key).with_key_conditions({{topic, Lsn{version}, key}});
}
AppendDraft with_id_flag(AppendDraft draft) {
    draft.flags |= proto::kAppendId;
    return draft;
}
/// The header does not cover the topic's name, so only the member keeps the IDs of topics apart.
AppendDraft identified(TopicId topic, std::string_view id, const std::string& value = "value") {
    AppendIdHasher hasher(id);
    hasher.add("", as_bytes(value), {});
    return with_id_flag(batch_of(topic, {with_stored_id(as_bytes(item_of("k")), hasher.finish())}, value));
}

/// A base class, so that the interceptor outlives the member.
struct InterceptedJobs {
    EventInterceptor jobs;
};

struct KeyChecksTest : InterceptedJobs, KeptTails {
    KeyChecksTest() {
        harness.options.key_index.run_rows = 4;
        harness.wrap_world = [this](Machine& machine) -> io::World& { return jobs.wrap(machine); };
    }

    uint32_t send_on(io::ConnId conn, const AppendDraft& draft) {
        const uint32_t stream = new_stream();
        harness.deliver(conn, draft.frame(stream), false);
        return stream;
    }
    proto::AppendResponseItem response_to(uint32_t stream) {
        EXPECT_TRUE(harness.run_until([&] { return harness.responses.appends.contains(stream); }));
        return harness.responses.appends[stream];
    }
    bool is_waiting(uint32_t stream) {
        harness.run_for(milliseconds(100));
        return !harness.responses.appends.contains(stream);
    }
    uint64_t commit(const AppendDraft& draft) {
        const proto::AppendResponseItem response = harness.append_and_wait(draft);
        EXPECT_EQ(response.code, AppendCode::committed);
        EXPECT_TRUE(harness.run_until([&] { return harness.node().state().applied() == last(); }));
        return response.lsn_first;
    }
    /// Expects that `draft` adds no record and is refused because of `part`. Returns the response's value.
    uint64_t expect_refused(const AppendDraft& draft, AppendCode code, uint64_t part) {
        const Lsn before = harness.node().log_end().lsn_next;
        const proto::AppendResponseItem response = harness.append_and_wait(draft);
        EXPECT_EQ(response.code, code);
        EXPECT_EQ(response.term, part);
        EXPECT_EQ(harness.node().log_end().lsn_next, before);
        return response.lsn_first;
    }
    uint64_t version_of(TopicId topic, const std::string& key) {
        return expect_refused(update(topic, key, UINT64_MAX), AppendCode::key_changed, 2);
    }
    void expect_repeat_of(const proto::AppendResponseItem& first, uint32_t stream) {
        const proto::AppendResponseItem second = response_to(stream);
        EXPECT_EQ(second.code, AppendCode::repeated_id);
        EXPECT_EQ(std::tie(second.lsn_first, second.term, second.timestamp_ms),
                  std::tie(first.lsn_first, first.term, first.timestamp_ms));
        EXPECT_EQ(harness.responses.positions[stream], harness.responses.positions[first.stream]);
    }
    /// Makes the rows and the records so far leave memory.
    void push_to_files() {
        for (int i = 0; i < 12; ++i) commit(batch_of(b, {item_of("filler")}, std::string(20'000, 'x')));
        harness.run_for(seconds(1));
    }
    /// Sends `draft`, whose lookup then waits for the disk until jobs.release().
    uint32_t send_with_slow_lookup(const AppendDraft& draft) {
        push_to_files();
        jobs.hold(io::WorkQueue::read);
        const uint32_t stream = send_on(harness.connect_client(), draft);
        EXPECT_TRUE(is_waiting(stream));
        EXPECT_TRUE(jobs.has_held_job());
        return stream;
    }
    void depose() {
        const Term term = harness.node().core().term() + 1;
        harness.send_append_as(harness.peer(2), {term, {}, Index{}, Index{}, 1}, 0, {});
    }
    void connect_with(const std::string& grants) {
        harness.reconnect_client({harness.genesis.cluster_id, {}, parse_permissions(grants).value(), "tenant"});
    }
};

TEST_F(KeyChecksTest, VersionIsTheLsnOfTheNewestRecordInTheTopic) {
    EXPECT_EQ(expect_refused(update(a, "k", 1), AppendCode::key_changed, 2), 0u);
    const uint64_t first = commit(update(a, "k", 0));
    const uint64_t second = commit(batch_of(a, {item_of("k"), item_of("k"), item_of("")}, "value")) + 1;
    commit(update(debug, "k", 0));
    add(a);

    // The rows are first in memory, then in a run, and then in a run that was opened again.
    for (int stage = 0; stage < 3; ++stage) {
        SCOPED_TRACE(stage);
        if (stage == 1) push_to_files();
        if (stage == 2) restart();
        for (const uint64_t outdated : {uint64_t{0}, first, second - 1})
            EXPECT_EQ(expect_refused(update(a, "k", outdated), AppendCode::key_changed, 2), second);
        EXPECT_EQ(version_of(a, ""), second + 1);
        EXPECT_EQ(version_of(a, "absent"), 0u);
    }
    commit(update(a, "k", second));
}

TEST_F(KeyChecksTest, DeletedKeyHasVersionZeroAndAcceptsItsTombstone) {
    const uint64_t value = commit(keyed(a, "k"));
    write(a, {.is_null = true, .key = "k"}, "");
    EXPECT_EQ(expect_refused(update(a, "k", value), AppendCode::key_changed, 2), 0u);
    commit(keyed(b, "other").with_key_conditions({{a, Lsn{}, "k"}, {a, Lsn{value + 1}, "k"}}));
}

TEST_F(KeyChecksTest, UncommittedRecordCountsAndDelaysTheRefusal) {
    commit(update(a, "earlier", 0));
    hold_acks(true);
    const uint32_t plain = harness.send_append(keyed(a, "k"));
    const Index before = last();
    harness.send_append(update(a, "k", 2));
    harness.send_append(update(a, "other", 0));
    const uint32_t late = harness.send_append(update(a, "k", 2));
    EXPECT_TRUE(is_waiting(late));
    EXPECT_EQ(last(), before + 2) << "a condition does not wait for the commit of earlier records";

    hold_acks(false);
    EXPECT_EQ(response_to(plain).lsn_first, 2u);
    EXPECT_EQ(response_to(late).code, AppendCode::key_changed);
    EXPECT_EQ(response_to(late).lsn_first, 3u);
}

TEST_F(KeyChecksTest, RecordAmongTooManyUnappliedRowsCounts) {
    commit(update(a, "earlier", 0));
    hold_acks(true);
    harness.send_append(batch_of(a, std::vector(daemon::KeyWatcher::kUnappliedRowsMax + 1, item_of("k")), ""));
    const uint32_t stream = harness.send_append(update(a, "k", 0));
    EXPECT_TRUE(is_waiting(stream));
    hold_acks(false);
    EXPECT_EQ(response_to(stream).code, AppendCode::key_changed);
}

TEST_F(KeyChecksTest, RecordsThatAreAppliedDuringTheLookupCount) {
    const uint64_t version = commit(keyed(a, "k"));
    const uint32_t stream = send_with_slow_lookup(update(a, "k", version));
    const size_t count = daemon::KeyWatcher::kUnappliedRowsMax + 1;
    const uint64_t newest = commit(batch_of(a, std::vector(count, item_of("k")), "")) + count - 1;
    push_to_files();
    jobs.release();
    EXPECT_EQ(response_to(stream).code, AppendCode::key_changed);
    EXPECT_EQ(response_to(stream).lsn_first, newest);
}

TEST_F(KeyChecksTest, LaterAppendsOfTheConnectionWaitAndEndWithTheRun) {
    const uint64_t version = commit(keyed(a, "k"));
    push_to_files();
    jobs.hold(io::WorkQueue::read);
    std::vector<uint32_t> streams;
    for (AppendDraft draft : {update(a, "k", version), keyed(a, "x"), update(a, "x", 0), keyed(a, "y")}) {
        draft.flags &= ~proto::kAppendResume;
        streams.push_back(harness.send_append(draft));
    }
    EXPECT_TRUE(is_waiting(streams[1]));

    jobs.release();
    const AppendCode codes[] = {AppendCode::committed, AppendCode::committed, AppendCode::key_changed,
                                AppendCode::retry};
    for (size_t i = 0; i < streams.size(); ++i) EXPECT_EQ(response_to(streams[i]).code, codes[i]) << i;
    EXPECT_LT(response_to(streams[0]).lsn_first, response_to(streams[1]).lsn_first);
}

// With one job for each lookup, each append would also get its own write and its own messages.
TEST_F(KeyChecksTest, LookupsOfOneTurnShareAJob) {
    std::vector<AppendDraft> drafts;
    for (const char* key : {"k", "l", "m"}) drafts.push_back(update(a, key, commit(keyed(a, key))));
    push_to_files();
    jobs.hold_after(1);
    std::vector<uint32_t> streams;
    for (const AppendDraft& draft : drafts)
        post_frame(harness.client(), draft.frame(streams.emplace_back(new_stream())));
    run_turn();
    for (const uint32_t stream : streams) EXPECT_EQ(response_to(stream).code, AppendCode::committed);
}

struct SmallQueueKeyChecksTest : KeyChecksTest {
    SmallQueueKeyChecksTest() { harness.options.settings.limits.append_queue_bytes_max = 30'000; }
};

// If the refusal also ended the waiting appends, a client that sends the same appends again would never succeed.
TEST_F(SmallQueueKeyChecksTest, FullQueueRefusesOnlyTheLaterAppends) {
    const uint64_t version = commit(keyed(a, "k"));
    push_to_files();
    jobs.hold(io::WorkQueue::read);
    std::vector<uint32_t> streams;
    for (AppendDraft draft : {update(a, "k", version), AppendDraft::of({std::string(29'900, 'x')}), keyed(a, "x")}) {
        draft.flags &= ~proto::kAppendResume;
        streams.push_back(harness.send_append(draft));
    }
    EXPECT_EQ(response_to(streams[1]).code, AppendCode::busy);
    jobs.release();
    EXPECT_EQ(response_to(streams[0]).code, AppendCode::committed);
    EXPECT_EQ(response_to(streams[2]).code, AppendCode::retry);
}

TEST_F(KeyChecksTest, WaitingAppendsEndWithTheirConnectionOrTheLeadership) {
    const uint64_t version = commit(keyed(a, "k"));
    const uint32_t stream = send_with_slow_lookup(update(a, "k", version));
    const uint64_t charged = harness.node().memory_usage().admitted;
    const io::ConnId other = harness.connect_client();
    send_on(other, update(a, "k", version));
    EXPECT_EQ(harness.node().memory_usage().admitted, 2 * charged);
    disconnect(other);
    EXPECT_EQ(harness.node().memory_usage().admitted, charged);

    depose();
    EXPECT_EQ(response_to(stream).code, AppendCode::not_leader);
    EXPECT_EQ(harness.node().memory_usage().admitted, 0u);
    jobs.release();
    ASSERT_TRUE(harness.wait_for_leadership());
    EXPECT_EQ(version_of(a, "k"), version);
}

TEST_F(KeyChecksTest, NewLeaderKnowsTheUncommittedRecordsOfEarlierTerms) {
    hold_acks(true);
    const uint32_t first = harness.send_append(identified(a, "id"));
    EXPECT_TRUE(is_waiting(first));
    depose();
    EXPECT_EQ(response_to(first).code, AppendCode::unknown);
    ASSERT_TRUE(harness.run_until([&] { return harness.node().core().accepts_proposals(); }));

    const uint32_t second = harness.send_append(identified(a, "id"));
    const uint32_t conditional = harness.send_append(update(a, "k", 0));
    EXPECT_TRUE(is_waiting(second));
    hold_acks(false);
    EXPECT_EQ(response_to(second).code, AppendCode::repeated_id);
    EXPECT_EQ(response_to(conditional).code, AppendCode::key_changed);
}

// A client's loop of trims would otherwise block everybody.
TEST_F(KeyChecksTest, LookupWaitsForEarlierCommandsOnly) {
    const uint64_t version = commit(update(debug, "k", 0));
    add(debug);
    hold_acks(true);
    const Index command = last() + 1;
    post(fmt::format("trim {{ before: {} }}", version + 1));
    run_turn();
    ASSERT_TRUE(harness.run_until([&] { return last() == command; }));
    const uint32_t outdated = harness.send_append(update(debug, "k", version));
    const uint32_t current = harness.send_append(update(debug, "k", 0));
    post("create_topics { names: 'later' }");
    run_turn();
    EXPECT_TRUE(is_waiting(outdated));
    ASSERT_EQ(last(), command + 1);

    for (const uint64_t id : {2, 3}) harness.peer(id).match = command;
    EXPECT_TRUE(harness.run_until([&] { return last() == command + 2; }));
    hold_acks(false);
    EXPECT_EQ(response_to(outdated).code, AppendCode::key_changed);
    EXPECT_EQ(response_to(current).code, AppendCode::committed);
}

TEST_F(KeyChecksTest, TrimDuringTheLookupRemovesTheVersion) {
    const uint64_t version = commit(keyed(debug, "k"));
    const uint32_t stream = send_with_slow_lookup(update(debug, "k", version));
    trim(version + 1);
    jobs.release();
    EXPECT_EQ(response_to(stream).code, AppendCode::key_changed);
    EXPECT_EQ(response_to(stream).lsn_first, 0u);
}

TEST_F(KeyChecksTest, TrimOrDeletionForgetsKeysAndIds) {
    commit(identified(a, "id"));
    add(a);
    trim_topic(a, 2);
    EXPECT_EQ(version_of(a, "k"), 0u);
    const uint64_t version = commit(identified(a, "id"));

    const AppendDraft elsewhere = identified(b, "id").with_key_conditions({{a, Lsn{version}, "k"}});
    const proto::AppendResponseItem first = harness.append_and_wait(elsewhere);
    rpc(deletion_of(a));
    expect_repeat_of(first, harness.send_append(elsewhere));
    expect_refused(identified(a, "id"), AppendCode::no_topic, 1);
    expect_refused(keyed(b, "k").with_key_conditions({{a, Lsn{}, "k"}}), AppendCode::no_topic, 2);

    a = create("audit/a");
    EXPECT_EQ(version_of(a, "k"), 0u);
    commit(identified(a, "id"));
}

TEST_F(KeyChecksTest, AtomicConditionsReferToTheTimeBeforeTheAppend) {
    const uint64_t version = commit(keyed(debug, "unwritten"));
    const Conditions conditions{{a, Lsn{}, "k"}, {b, Lsn{}, "k"}, {debug, Lsn{version}, "unwritten"}};
    AppendDraft request = atomic_of({keyed(a, "k"), keyed(b, "k"), keyed(a, "k")});
    const uint64_t first = commit(request.with_key_conditions(conditions));
    EXPECT_EQ(expect_refused(request, AppendCode::key_changed, 4), first + 2);
    request.with_key_conditions({{a, Lsn{first + 2}, "k"}, {b, Lsn{first + 1}, "k"}, {debug, Lsn{}, "unwritten"}});
    EXPECT_EQ(expect_refused(request, AppendCode::key_changed, 6), version);
}

TEST_F(KeyChecksTest, MalformedOrExcessivePartIsNamed) {
    AppendDraft truncated = update(a, "k", 0);
    truncated.extension.pop_back();
    // Without the value 1, the client would take this member for one that does not know key conditions.
    EXPECT_EQ(expect_refused(truncated, AppendCode::bad_batch, 0), 1u);
    expect_refused(keyed(a, "k").with_key_conditions({}), AppendCode::bad_batch, 0);
    expect_refused(update(kNoTopic, "k", 0), AppendCode::bad_batch, 2);
    expect_refused(with_id_flag(keyed(a, "k")), AppendCode::bad_batch, 1);
    expect_refused(with_id_flag(atomic_of({keyed(a, "k"), identified(b, "id")})), AppendCode::bad_batch, 1);
    expect_refused(update(a, std::string(proto::kKeyConditionsBytesMax, 'k'), 0), AppendCode::too_large, 0);

    const Conditions most(kAtomicConditionsMax, {a, Lsn{}, "absent"});
    expect_refused(keyed(a, "k").with_topic(a, 1).with_key_conditions(most), AppendCode::too_large, most.size() + 1);
    commit(keyed(a, "k").with_key_conditions(most));
}

TEST_F(KeyChecksTest, KnownIdGetsTheFirstResultWhereverItsRecordIs) {
    add(a);
    expect_refused(identified(a, "id").with_key_conditions({{a, Lsn{9}, "k"}}), AppendCode::key_changed, 2);
    for (const TopicId topic : {a, debug, kNoTopic}) {
        SCOPED_TRACE(raw(topic));
        // The first append makes its own condition false.
        AppendDraft draft = identified(topic, "id");
        if (topic != kNoTopic) draft.with_key_conditions({{topic, Lsn{}, "k"}});

        hold_acks(true);
        const uint32_t original = harness.send_append(draft), concurrent = harness.send_append(draft);
        EXPECT_TRUE(is_waiting(concurrent));
        hold_acks(false);
        const proto::AppendResponseItem first = response_to(original);
        ASSERT_EQ(first.code, AppendCode::committed);
        expect_repeat_of(first, concurrent);

        for (int stage = 0; stage < 3; ++stage) {
            if (stage == 1) push_to_files();
            if (stage == 2) take_snapshot(), restart();
            expect_repeat_of(first, harness.send_append(draft));
            expect_refused(identified(topic, "id", "other"), AppendCode::id_reused, 1);
        }
    }
}

TEST_F(KeyChecksTest, IdWhoseRecordLeavesMemoryDuringTheLookupIsNotStoredAgain) {
    commit(keyed(a, "k"));
    const uint32_t slow = send_with_slow_lookup(identified(a, "id"));
    AppendDraft unchecked = identified(a, "id");
    unchecked.flags = proto::kAppendResume;
    const proto::AppendResponseItem first = harness.append_and_wait(unchecked);
    push_to_files();
    jobs.release();
    EXPECT_EQ(response_to(slow).code, AppendCode::retry);
    expect_repeat_of(first, harness.send_append(identified(a, "id")));
}

// A caller would take the LSN of the copy for the version of its own record.
TEST_F(KeyChecksTest, CopyOfAnIdNeverReplacesTheFirstResult) {
    AppendDraft copy = identified(a, "id");
    copy.flags = proto::kAppendResume;
    commit(keyed(a, "k"));
    const uint32_t before_both = send_with_slow_lookup(identified(a, "id"));
    const proto::AppendResponseItem first = harness.append_and_wait(copy);
    commit(copy);
    jobs.release();
    EXPECT_EQ(response_to(before_both).code, AppendCode::retry);

    const uint32_t before_copy = send_with_slow_lookup(identified(a, "id"));
    commit(copy);
    jobs.release();
    expect_repeat_of(first, before_copy);
}

TEST_F(KeyChecksTest, TrimDuringTheLookupDoesNotHideTheNextRecordWithAnId) {
    AppendDraft copy = identified(debug, "id");
    copy.flags = proto::kAppendResume;
    const uint64_t oldest = commit(copy);
    const proto::AppendResponseItem next = harness.append_and_wait(copy);
    const uint32_t stream = send_with_slow_lookup(identified(debug, "id"));
    trim(oldest + 1);
    jobs.release();
    EXPECT_EQ(response_to(stream).code, AppendCode::retry);
    expect_repeat_of(next, harness.send_append(identified(debug, "id")));
}

TEST_F(KeyChecksTest, RepeatedIdNeedsNoSpaceAndUsesNoSequenceNumber) {
    const pb::ProducerResponse producer = rpc("open_producer { name: 'p' }").producer();
    const auto numbered = [&](std::string_view id, uint64_t sequence) -> AppendDraft {
        return with_id_flag(atomic_of({identified(a, id), keyed(b, "k")}))
            .with_producer(producer.id(), producer.epoch(), sequence);
    };
    const proto::AppendResponseItem first = harness.append_and_wait(numbered("id", 1));
    EXPECT_EQ(harness.append_and_wait(numbered("id", 1)).code, AppendCode::repeated);
    expect_repeat_of(first, harness.send_append(numbered("id", 2)));
    commit(numbered("next", 2));

    for (const uint64_t id : {2, 3}) harness.peer(id).trailer_flags = proto::kTrailerDiskFull;
    harness.run_for(milliseconds(300));
    expect_repeat_of(first, harness.send_append(numbered("id", 0).with_producer(0, 0, 0)));
    expect_refused(identified(a, "new"), AppendCode::disk_full, 0);
}

TEST_F(KeyChecksTest, TopicThatIsOrWasCompactedRefusesOnlyNewIds) {
    const proto::AppendResponseItem first = harness.append_and_wait(identified(a, "id"));
    for (const char* rule :
         {"change_rule { pattern: 'audit/*' tombstone_ms: 9 }", "change_rule { pattern: 'audit/*' }"}) {
        ASSERT_TRUE(rpc(rule).has_retained());
        expect_repeat_of(first, harness.send_append(identified(a, "id")));
        expect_refused(identified(a, "new"), AppendCode::topic_compacted, 1);
    }
}

struct CleaningKeyChecksTest : KeyChecksTest {
    CleaningKeyChecksTest() {
        harness.options.key_index = {};
        harness.options.settings.snapshot.clean_delay = milliseconds(100);
    }
};

// The rows stay in memory, so the index still has those of the removed records.
TEST_F(CleaningKeyChecksTest, RowOfARemovedRecordDoesNotCount) {
    const TopicId table = create_table(1);
    const uint64_t kept = commit(keyed(table, "kept"));
    const uint64_t tombstone = commit(batch_of(table, {item_of("k")}, std::string(50'000, 'x'))) + 1;
    write(table, {.is_null = true, .key = "k"}, "");
    take_snapshot();
    ASSERT_TRUE(harness.run_until([&] {
        const snapshot::CleaningProgress& progress = harness.node().snapshot()->cleaning;
        for (const uint64_t id : {2, 3}) {
            harness.peer(id).extra_trailer.finished_round = progress.finished;
            harness.peer(id).extra_trailer.kept_digest = progress.digest;
        }
        const state::SharedPlan& plan = harness.node().state().cleaning().plan();
        const state::PlanRow* row = plan ? plan->find(table) : nullptr;
        return row != nullptr && raw(row->sweep_before) > tombstone && progress.finished == plan->round;
    }));

    EXPECT_EQ(expect_refused(update(table, "k", tombstone), AppendCode::key_changed, 2), 0u);
    commit(update(table, "k", 0));
    commit(update(table, "kept", kept));
}

TEST_F(KeyChecksTest, KeyConditionNeedsReadAndIdNeedsAppend) {
    const uint64_t version = commit(identified(b, "id"));
    commit(identified(debug, "id"));
    commit(identified(kNoTopic, "id"));
    const auto requiring = [&](TopicId topic, uint64_t lsn) -> AppendDraft {
        return keyed(a, "k").with_key_conditions({{topic, Lsn{lsn}, "k"}});
    };

    connect_with("append:audit/a+read:audit/b");
    commit(requiring(b, version));
    commit(identified(a, "id"));
    expect_refused(requiring(a, 0), AppendCode::denied, 2);
    expect_refused(identified(b, "id"), AppendCode::denied, 1);
    expect_refused(identified(kNoTopic, "id"), AppendCode::denied, 1);

    // A hidden topic looks like a missing one, whatever it contains.
    expect_refused(identified(debug, "id"), AppendCode::no_topic, 1);
    for (const uint64_t lsn : {uint64_t{0}, version + 1})
        EXPECT_EQ(expect_refused(requiring(debug, lsn), AppendCode::no_topic, 2), 0u);

    connect_with("append");
    expect_refused(requiring(b, version), AppendCode::denied, 2);
}

TEST_F(KeyChecksTest, GapRefusesOnlyTheChecksThatItCouldFalsify) {
    harness.storage.fault_hook = [](uint64_t, const DiskCall& call) {
        return DiskFault{call.creates && call.path.starts_with("/data/keys/") ? EIO : 0};
    };
    push_to_files();
    const proto::AppendResponseItem first = harness.append_and_wait(identified(a, "id"));
    push_to_files();
    ASSERT_FALSE(harness.node().key_index_report().gaps.empty());
    for (const uint64_t id : {2, 3}) harness.peer(id).trailer_flags = proto::kTrailerKeyGaps;
    harness.run_for(seconds(2));

    EXPECT_EQ(expect_refused(update(a, "k", 0), AppendCode::indexing, 2), 0u);
    expect_refused(identified(a, "id"), AppendCode::indexing, 1);
    commit(update(debug, "k", 0));

    harness.storage.fault_hook = {};
    ASSERT_TRUE(harness.run_until([&] { return harness.node().key_index_report().gaps.empty(); }));
    expect_repeat_of(first, harness.send_append(identified(a, "id")));
}

TEST_F(KeyChecksTest, UnreadableRecordOfAnIdIsNotMistakenForAMissingOne) {
    commit(identified(a, "id"));
    push_to_files();
    take_snapshot();
    push_to_files();
    for (const uint64_t id : {2, 3}) harness.peer(id).trailer_flags = proto::kTrailerKeyGaps;
    harness.storage.fault_hook = [](uint64_t, const DiskCall& call) {
        return DiskFault{call.path.starts_with("/data/keys/") ? 0 : EMFILE};
    };
    expect_refused(identified(a, "id"), AppendCode::indexing, 1);
}

// An installed snapshot can be behind the plan, and then has values whose tombstones the other members have removed.
TEST_F(KeyChecksTest, LeaderWithUnsweptFilesRaisesTheAlarmAndHandsOver) {
    const TopicId table = create_swept_table();
    snapshot::SnapshotManifest manifest = *harness.node().snapshot();
    ++manifest.revision;
    manifest.cleaning.finished = harness.node().state().cleaning().plan()->swept_round - 1;
    SimFiles files(harness.storage);
    ASSERT_TRUE(snapshot::publish(files, "/data/snapshot", manifest));
    harness.storage.fault_hook = [](uint64_t, const DiskCall& call) {  // keeps the member from finishing the round
        return DiskFault{call.creates && call.path.starts_with("/data/snapshot/") ? EIO : 0};
    };
    for (const uint64_t id : {2, 3}) harness.peer(id).trailer_flags = proto::kTrailerKeyGaps;
    start_as_leader();
    harness.run_for(seconds(1));

    commit(update(a, "k", 0));
    expect_refused(update(table, "9", 0), AppendCode::indexing, 2);
    EXPECT_TRUE(harness.run_until([&] { return harness.node().dump().find("alarm=indexing") != std::string::npos; }));
    harness.peer(3).trailer_flags = 0;
    EXPECT_TRUE(harness.run_until([&] { return harness.node().key_index_report().counts.handovers != 0; }));
}

struct UnindexedKeyChecksTest : KeyChecksTest {
    UnindexedKeyChecksTest() { harness.options.settings.log.index_keys = false; }
};

TEST_F(UnindexedKeyChecksTest, LeaderWithoutAnIndexRefusesEveryCheck) {
    for (const uint64_t id : {2, 3}) harness.peer(id).trailer_flags = proto::kTrailerKeyGaps;
    harness.run_for(milliseconds(300));
    EXPECT_EQ(expect_refused(update(a, "k", 0), AppendCode::indexing, 2), 1u);
    EXPECT_EQ(expect_refused(identified(a, "id"), AppendCode::indexing, 1), 1u);
}

struct Level5KeyChecksTest : KeyChecksTest {
    Level5KeyChecksTest() { harness.genesis.feature_level = 5; }
};

TEST_F(Level5KeyChecksTest, RaiseEnablesChecksOfEarlierRecords) {
    const uint64_t version = commit(keyed(a, "k"));
    for (const AppendDraft& draft : {update(a, "k", version), identified(a, "id")})
        EXPECT_EQ(expect_refused(draft, AppendCode::needs_feature, 0), daemon::kKeyIndexLevel);
    ASSERT_FALSE(rpc("raise_feature {}").has_error());
    harness.run_for(seconds(1));
    EXPECT_EQ(version_of(a, "k"), version);
}

}  // namespace
}  // namespace raftd::sim
