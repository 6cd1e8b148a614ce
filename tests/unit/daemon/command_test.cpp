// H17: an entry that this version does not support may change the state of other members. To avoid diverging,
// a member exits before it applies such an entry.
#include <google/protobuf/text_format.h>
#include <gtest/gtest.h>

#include "tests/support/hex.h"
#include "tests/unit/daemon/fake_leader.h"

namespace raftd::sim {
namespace {

/// Commits the entry on a follower. Returns the follower's exit code, or std::nullopt if it keeps running.
std::optional<ExitCode> exit_code_for_entry(EntryKind kind, const std::string& body) {
    NodeHarness harness;
    FakeLeader leader(harness);
    harness.start();
    EntryHeader draft = make_batch_header(0, as_bytes(body));
    draft.kind = kind;
    leader.log.buffer.append(draft, as_bytes(body), leader.term, LogTime{1'700'000'000'000});
    const Index last = leader.log.last();
    leader.send(last, last);
    EXPECT_TRUE(leader.has_acked(last));
    leader.commit = last;
    leader.send(last + 1, last);
    harness.run_until([&] { return harness.exit_status().has_value() || harness.node().state().applied() == last; });
    if (!harness.exit_status()) return std::nullopt;
    return harness.exit_status()->code;
}

std::string serialize_command(const pb::Request& request) { return state::command_of(request).SerializeAsString(); }

TEST(Commands, UnsupportedEntryStopsMember) {
    pb::Request known, higher, query;
    known.mutable_open_producer()->set_name("\xff");  // a name need not be valid UTF-8
    EXPECT_EQ(exit_code_for_entry(EntryKind::command, serialize_command(known)), std::nullopt);
    higher.mutable_raise_feature()->set_to(1000);
    EXPECT_EQ(exit_code_for_entry(EntryKind::command, serialize_command(higher)), ExitCode::too_new);
    query.mutable_status();
    EXPECT_EQ(exit_code_for_entry(EntryKind::command, serialize_command(query)), ExitCode::too_new);
    // An empty request with field number 999.
    EXPECT_EQ(exit_code_for_entry(EntryKind::command, std::string("\x0a\x03\xba\x3e\x00", 5)), ExitCode::too_new);
    EXPECT_EQ(exit_code_for_entry(EntryKind::command, "nonsense"), ExitCode::too_new);
    EXPECT_EQ(exit_code_for_entry(EntryKind{5}, ""), ExitCode::too_new);
}

/// Returns one command of each kind, with all fields set.
std::vector<pb::Command> sample_commands() {
    std::vector<pb::Command> commands;
    const auto add = [&commands]() -> pb::Request& { return *commands.emplace_back().mutable_request(); };
    pb::OpenProducer& open = *add().mutable_open_producer();
    open.set_name("job"), open.set_id(7), open.set_epoch(3);
    commands.back().add_evict(300), commands.back().add_evict(5), commands.back().set_last_sequence(70'000);
    pb::CloseProducer& close = *add().mutable_close_producer();
    close.set_id(7), close.set_epoch(3);
    add().mutable_trim()->set_before(1042);
    commands.back().set_trim_reason(pb::Command::AGE);
    pb::RetentionChange& policy = *add().mutable_change_retention();
    policy.set_bytes(1u << 30), policy.set_age_ms(0), policy.set_records(1000);
    pb::CursorChange& cursor = *add().mutable_change_cursor();
    cursor.set_op(pb::CursorChange::ADVANCE), cursor.set_name("audit"), cursor.set_lsn(1042);
    cursor.set_hold(true), cursor.set_hold_bytes_max(4096);
    pb::CheckpointChunk& part = *add().mutable_put_checkpoint();
    part.set_upto(1042), part.set_size(5), part.set_sha256("digest"), part.set_offset(2), part.set_data("abc");
    add().mutable_take_snapshot()->set_covers(99);
    add().mutable_raise_feature()->set_to(2);
    add().mutable_create_topics()->add_names("orders");
    pb::TopicInfo& deleted = *add().mutable_delete_topics()->add_topics();
    deleted.set_id(2048), deleted.set_name("orders"), deleted.set_next_position(8);
    add().mutable_change_cursor()->set_topic(2048);
    pb::CommitOffsets& commit = *add().mutable_commit_offsets();
    commit.set_name("kafka/g");
    pb::CommitOffsets::Cursor& offset = *commit.add_cursors();
    offset.set_topic(2048), offset.set_lsn(8);
    add().mutable_commit_offsets()->set_coordinator_epoch(9);
    pb::GatewayInfo& gateway = *add().mutable_change_gateway();
    gateway.set_id(1), gateway.set_name("n"), gateway.set_is_standalone(true), gateway.set_incarnation(2);
    gateway.set_version("v"), gateway.set_url("u"), gateway.set_can_append(true), gateway.set_state(gateway.SILENT);
    pb::KafkaListener& listener = *gateway.add_listeners();
    listener.set_name("l"), listener.set_host("h"), listener.set_port(4);
    commands.back().mutable_cluster_id()->set_low(5);
    pb::StoreGroups& store = *add().mutable_store_groups();
    store.set_epoch(1), store.set_serial(2);
    pb::StoredGroup& group = *store.add_groups();
    group.set_name("g"), group.set_generation(3);
    pb::StoredGroup::Member& member = *group.add_members();
    member.set_id_hash(4), member.set_instance_hash(5), member.set_session_timeout_ms(6);
    member.set_rebalance_timeout_ms(7);
    pb::ChangeTokens& tokens = *add().mutable_change_tokens();
    tokens.add_revoke("r");
    pb::TokenInfo& token = *tokens.add_put();
    token.set_name("n"), token.set_permissions("p"), token.set_hash("h");
    return commands;
}

/// Returns sample_commands(), followed by the commands of retention per topic.
std::vector<pb::Command> all_sample_commands() {
    std::vector<pb::Command> commands = sample_commands();
    for (const char* text :
         {"request { change_rule { op: REMOVE pattern: 'a*' age_ms: 1 } }",
          "request { trim_topic { topic: 1 before: 2 } }",
          "request { erase {} }",
          "request { keep { expire { age_ms: 1 before: 2 } } }",
          "request { keep { advance { first: 1 } } }",
          "request { keep { end_purge { purged_at: 1 } } }",
          "request { change_cursor { pattern: 'a*' accepted_loss: 1 } }",
          "request { take_snapshot {} } is_forced: true",
          "request { change_rule { tombstone_ms: 1 } }",
          "request { change_settings { topic: 1 } }",
          "request { create_topics { settings { retention_ms: 1 tombstone_ms: 2 compaction_lag_ms: 3 } } }",
          "request { keep { clean { clock_ms: 1 confirmed: 2 lags { lag_ms: 3 before: 4 } is_purge: true } } }",
          "request { delete_checkpoint { id: 1 } }",
          "request { trim_topic { lsn: 1 bytes_max: 2 } }",
          "request { change_rule { bytes_max: 1 } }",
          "request { change_settings { settings { retention_bytes: 1 } } }",
          "request { erase { before: 1 } }",
          "request { open_producer {} } owner: 1",
          "request { open_producer { is_proxied: true initial_records: 2 } } is_gateway_only: true",
          "request { commit_offsets { cursors { negative_offset: -2 metadata: 'm' } } }",
          "request { store_groups { groups { members { token_id: 1 } caller: 'c' } } }",
          "request { change_settings { settings { cleanup: COMPACT_AND_DELETE } } }",
          "request { change_rule {} } precondition_serial: 1",
          "request { note_clock { open { steady_ms: 1 idle_ms: 2 } } }",
          "request { create_topics { keeps_partition_counts: true } }",
          "request { delete_checkpoint { only_if_incomplete: true } }",
          "request { open_producer { holder: 2 } }",
          "request { create_topics { creates_partitions: true } }"})
        EXPECT_TRUE(google::protobuf::TextFormat::ParseFromString(text, &commands.emplace_back())) << text;
    return commands;
}

// Existing logs contain commands, so changing a field number would change the meaning of old entries.
TEST(Commands, EncodingMatchesGoldenFile) {
    const std::vector<std::byte> golden = read_hex("commands.hex");
    ByteView remaining(golden);
    std::set<uint32_t> kinds;
    for (const pb::Command& sample : all_sample_commands()) {
        const std::string bytes = sample.SerializeAsString();
        kinds.insert(sample.request().body_case());
        ASSERT_EQ(as_text(remaining.first(std::min(remaining.size(), bytes.size()))), bytes)
            << "kind " << sample.request().body_case();
        remaining = remaining.subspan(bytes.size());
    }
    EXPECT_TRUE(remaining.empty());
    for (uint32_t kind = 16; kind < 256; ++kind) {  // an empty request of each kind, with a two-byte tag
        const char empty[] = {static_cast<char>((kind << 3 & 0x7f) | 0x82), static_cast<char>(kind >> 4), 0};
        pb::Command command;
        ASSERT_TRUE(command.mutable_request()->ParseFromString(std::string(empty, sizeof empty)));
        EXPECT_TRUE(!state::is_supported(command) || kinds.contains(kind))
            << "kind " << kind << " is missing from sample_commands()";
    }
}

// A follower may not have applied the latest feature level, and it knows only its own connections.
TEST(Features, FollowerRedirectsRequestToLeader) {
    NodeHarness harness;
    FakeLeader leader(harness);
    harness.start();
    leader.send(leader.log.last() + 1, leader.log.last());
    pb::Request request;
    request.mutable_features();
    const pb::Error error = harness.rpc(request).error();
    EXPECT_EQ(static_cast<Errc>(error.code()), Errc::unavailable);
    EXPECT_EQ(error.leader(), 2u);
}

}  // namespace
}  // namespace raftd::sim
