// Tests control requests to the leader, to one member and to all members of an in-memory cluster.
#include <google/protobuf/text_format.h>
#include <gtest/gtest.h>

#include <fstream>
#include <sstream>

#include "client/admin.h"
#include "client/backup_fetcher.h"
#include "client/session/leader_call.h"
#include "client/session/member_call.h"
#include "tests/unit/client/fake_runner.h"

namespace raftd::client {
namespace {

using raftd::fakes::FakeCluster;
using raftd::fakes::FakeMember;
using raftd::fakes::FakeRunner;

struct ClientControlRequest : ::testing::Test {
    FakeCluster cluster{5};
    SessionOptions options;
    pb::Request status, list;
    ClientControlRequest() {
        options.timeout = seconds(2);
        status.mutable_status();
        list.mutable_list_members();
    }
    static Client open(FakeCluster& target, SessionOptions options) {
        options.endpoints = target.addresses();
        return make_client(std::make_unique<FakeRunner>(target), options);
    }
};

TEST_F(ClientControlRequest, CallEachReturnsResponseOrFailurePerMember) {
    cluster.member(2).reachability = FakeMember::Reachability::refuses;
    cluster.member(3).reachability = FakeMember::Reachability::silent;
    cluster.member(4).mute = true;
    cluster.member(5).cluster = ClusterId{1, 1};
    options.cluster = cluster.member(1).cluster;
    const Instant started_at = cluster.now();
    const std::vector<Reply> replies = Admin(open(cluster, options)).call_each(status);
    // The members are queried in parallel, so the total time is a single timeout.
    EXPECT_EQ(cluster.now() - started_at, cluster.latency + options.timeout);  // from the time of connecting
    ASSERT_EQ(replies.size(), 5u);
    ASSERT_TRUE(replies[0].response) << replies[0].failure;
    EXPECT_EQ(replies[0].response->status().node_id(), 1u);
    EXPECT_EQ(replies[0].member, NodeId{1});
    EXPECT_EQ(replies[0].rtt, cluster.latency * 2);  // excludes the handshake
    EXPECT_EQ(replies[1].failure, "connection refused");
    EXPECT_FALSE(replies[1].timed_out);
    EXPECT_EQ(replies[2].failure, "no connection");
    EXPECT_EQ(replies[3].failure, "no response");
    EXPECT_TRUE(replies[2].timed_out && replies[3].timed_out);
    EXPECT_EQ(replies[4].code, Errc::conflict);
    EXPECT_EQ(replies[4].failure, "this is another cluster");
    for (uint64_t id = 1; id <= 5; ++id) {
        EXPECT_LE(cluster.member(id).hellos, 1u);  // no retries
        EXPECT_EQ(cluster.connections(id), 0u);
    }
}

TEST_F(ClientControlRequest, AShortTimeoutAllowsForTheRoundTrip) {
    cluster.latency = milliseconds(150);
    cluster.reported_round_trip = milliseconds(300);
    options.timeout = milliseconds(250);
    options.allows_for_distance = true;
    EXPECT_TRUE(Admin(open(cluster, options)).call_each(status).at(1).response);
    EXPECT_TRUE(Admin(open(cluster, options)).call_leader(list));
}

// Without a configured cluster ID, no member is rejected, and each member reports its own cluster.
TEST_F(ClientControlRequest, CallEachAcceptsAnyClusterWithoutClusterId) {
    cluster.member(2).cluster = ClusterId{1, 1};
    const std::vector<Reply> replies = Admin(open(cluster, options)).call_each(status);
    EXPECT_TRUE(replies[0].response && replies[1].response);
}

TEST_F(ClientControlRequest, InterruptTakesEffectWithin100Ms) {
    cluster.member(3).mute = true;
    const Instant stop = cluster.now() + milliseconds(350);
    options.should_cancel = [&] { return cluster.now() >= stop; };
    const std::vector<Reply> replies = Admin(open(cluster, options)).call_each(status);
    EXPECT_LE(cluster.now() - stop, milliseconds(100));
    EXPECT_TRUE(replies[1].response);
    EXPECT_TRUE(replies[2].timed_out);
}

TEST_F(ClientControlRequest, CallEachLimitsConcurrentConnections) {
    FakeCluster large(150);
    size_t max_connections = 0;
    // The hook does not modify frames. It samples the number of connections at each response.
    large.edit_frame = [&](uint16_t&, uint32_t&, std::vector<std::byte>&) {
        size_t open_now = 0;
        for (uint64_t id = 1; id <= 150; ++id) open_now += large.connections(id);
        max_connections = std::max(max_connections, open_now);
    };
    const std::vector<Reply> replies = Admin(open(large, options)).call_each(status);
    ASSERT_EQ(replies.size(), 150u);
    for (size_t i = 0; i < replies.size(); ++i) EXPECT_EQ(replies[i].member, NodeId{i + 1}) << replies[i].failure;
    EXPECT_GT(max_connections, 10u);
    EXPECT_LE(max_connections, 64u);
}

TEST_F(ClientControlRequest, PipelinedResponsesArriveInOrder) {
    Admin client(open(cluster, options));
    MemberCall& call = client.open_call(cluster.addresses()[1]);
    for (const pb::Request* request : {&status, &list, &status}) call.send(*request);
    EXPECT_TRUE(client.wait(call, options.timeout).response->has_status());
    EXPECT_TRUE(client.wait(call, options.timeout).response->has_member_list());
    cluster.run_for(seconds(30));  // a slow caller
    EXPECT_TRUE(client.wait(call, options.timeout).response->has_status());
    EXPECT_EQ(cluster.member(2).hellos, 1u);
    call.send(status);
    cluster.disconnect(2);
    EXPECT_EQ(client.wait(call, options.timeout).failure, "connection reset");
    EXPECT_FALSE(client.wait(call, options.timeout).response);
}

// Any member can list the members that it knows, but only the current leader's list is up to date.
TEST_F(ClientControlRequest, CallLeaderAcceptsOnlyLeadersMemberList) {
    cluster.member(1).leader = 0;
    for (uint64_t id = 2; id <= 5; ++id) cluster.member(id).leader = 4;
    auto response = Admin(open(cluster, options)).call_leader(list);
    ASSERT_TRUE(response) << response.error().message;
    EXPECT_EQ(response->member_list().next_id(), 4u);
    cluster.set_leader(0);
    const Instant started_at = cluster.now();
    EXPECT_EQ(Admin(open(cluster, options)).call_leader(list).error().code, Errc::unavailable);
    EXPECT_EQ(cluster.now() - started_at, options.timeout);
}

// The leader ends a gateway's lease 250 ms after its connection has closed.
TEST_F(ClientControlRequest, ReturnsStraightToTheLeaderWithANewCertificate) {
    options.dial_stagger = seconds(1);
    for (uint64_t leader = 1; leader <= 5; ++leader) {
        FakeCluster target{5};
        target.set_leader(leader);
        Admin admin(open(target, options));
        ASSERT_TRUE(admin.call_leader(list));
        for (uint64_t id = 1; id <= 5; ++id) {
            target.disconnect(id, FakeMember::Reachability::up, io::CloseReason::local);
            if (id != leader) target.member(id).reachability = FakeMember::Reachability::silent;
        }
        const Instant started_at = target.now();
        ASSERT_TRUE(admin.call_leader(list)) << leader;
        EXPECT_LT(target.now() - started_at, milliseconds(250)) << leader;
    }
}

/// Returns a leader's response for a word in tests/support/lost_attempts.txt, or bytes that count as a lost response.
std::string encode_answer(const std::string& word) {
    if (word == "lost") return "\xff";
    pb::Response response;
    response.mutable_retained();
    if (word == "success") return response.SerializeAsString();

    const std::map<std::string, Errc> codes{{"not_found", Errc::not_found},
                                            {"no_topic", Errc::not_found},
                                            {"denied", Errc::denied},
                                            {"unavailable", Errc::unavailable}};
    pb::Error& refusal = *response.mutable_error();
    refusal.set_code(static_cast<uint32_t>(codes.contains(word) ? codes.at(word) : Errc::conflict));
    if (word == "no_topic") refusal.set_reason(static_cast<uint32_t>(Reason::no_topic));
    if (word == "precondition" || word == "superseded") refusal.mutable_precondition()->set_term(1);
    refusal.set_superseded(word == "superseded");
    return response.SerializeAsString();
}

TEST_F(ClientControlRequest, LostAttemptsHaveTheSharedOutcomes) {
    const std::map<std::string, std::string> requests{{"set_cursor", "change_cursor { op: SET }"},
                                                      {"advance_cursor", "change_cursor { op: ADVANCE }"},
                                                      {"swap_cursor", "change_cursor { op: ADVANCE expected_lsn: 1 }"},
                                                      {"delete_cursor", "change_cursor { op: REMOVE }"},
                                                      {"set_retention", "change_retention {}"},
                                                      {"create_topic", "create_topics {}"},
                                                      {"delete_topic", "delete_topics {}"},
                                                      {"delete_checkpoint", "delete_checkpoint {}"},
                                                      {"trim", "trim {}"},
                                                      {"trim_topic", "trim_topic {}"}};
    const std::map<std::string, Errc> outcomes{{"success", Errc::ok},
                                               {"unknown", Errc::unknown},
                                               {"not_found", Errc::not_found},
                                               {"denied", Errc::denied},
                                               {"unavailable", Errc::unavailable}};
    std::vector<std::string> words;
    size_t attempts = 0;
    cluster.edit_frame = [&](uint16_t& type, uint32_t&, std::vector<std::byte>& payload) {
        if (static_cast<proto::FrameType>(type) != proto::FrameType::response) return;
        attempts = std::min(attempts + 1, words.size() - 3);  // repeats the last answer
        const std::string answer = encode_answer(words[attempts]);
        const Slice frame = proto::make_message_frame(proto::FrameType::response, 0, as_bytes(answer));
        payload.assign(frame.view().begin() + proto::kFrameHeaderBytes, frame.view().end());
    };

    std::ifstream cases(RAFTD_SOURCE_DIR "/tests/support/lost_attempts.txt");
    ASSERT_TRUE(cases);
    for (std::string line; std::getline(cases, line);) {
        if (line.empty() || line.starts_with('#')) continue;
        std::istringstream stream(line);
        words.assign(std::istream_iterator<std::string>(stream), {});
        attempts = 0;
        pb::Request request;
        ASSERT_TRUE(google::protobuf::TextFormat::ParseFromString(requests.at(words.front()), &request));

        const Result<pb::Response> response = Admin(open(cluster, options)).call_leader(request);
        const Errc outcome = response ? static_cast<Errc>(response->error().code()) : response.error().code;
        EXPECT_EQ(outcome, outcomes.at(words.back())) << line;
        EXPECT_EQ(attempts, words.size() - 3) << line;
    }
}

/// Replaces the leader's responses with `responses`. The last one is repeated.
struct ClientErasure : ClientControlRequest {
    ClientErasure() {
        cluster.edit_frame = [this](uint16_t& type, uint32_t&, std::vector<std::byte>& payload) {
            if (static_cast<proto::FrameType>(type) != proto::FrameType::response) return;
            const std::string message = responses[std::min(attempts++, responses.size() - 1)].SerializeAsString();
            const Slice frame = proto::make_message_frame(proto::FrameType::response, 0, as_bytes(message));
            payload.assign(frame.view().begin() + proto::kFrameHeaderBytes, frame.view().end());
        };
    }
    std::vector<pb::Response> responses;
    size_t attempts = 0;
};

TEST_F(ClientErasure, WaitsForAsLongAsThereIsProgress) {
    for (uint64_t progress = 0; progress < 50; ++progress)
        responses.emplace_back().mutable_retained()->mutable_erasure()->set_progress(progress);
    EXPECT_EQ(open(cluster, options).erase({.wait = true}).error().code, Errc::unavailable);
    EXPECT_GT(attempts, responses.size());

    attempts = 0;
    responses.back().mutable_retained()->mutable_erasure()->set_state(pb::Erasure::DONE);
    EXPECT_TRUE(open(cluster, options).erase({.wait = true}));
}

TEST_F(ClientErasure, TakesOptionsOnlyIfItWaits) {
    responses.emplace_back().mutable_retained();
    EXPECT_TRUE(open(cluster, options).erase());
    EXPECT_EQ(open(cluster, options).erase({.superseded = false}).error().code, Errc::bad_input);
}

// Without the totals, reporting a batch as aborted could make the application append it twice.
TEST(ClientResolveSequence, EvictedProducerIsResolvedOnlyFromItsTotals) {
    LeaderResponse response;
    EXPECT_EQ(resolve_sequence(response, 4).status, ResolutionStatus::forgotten);
    response.producer.last_sequence = response.producer.records = 3;
    EXPECT_EQ(resolve_sequence(response, 3).status, ResolutionStatus::committed);
    EXPECT_EQ(resolve_sequence(response, 4).status, ResolutionStatus::aborted);
}

TEST_F(ClientControlRequest, FoundEndpointsLeadToTheClusterAndDoNotHideItsReplacement) {
    FakeCluster single(1);
    options.find_endpoints = [] { return std::vector<std::string>{"moved:1", "unused:1"}; };
    const Client before_move = open(single, options);
    single.member(1).address = "moved:1";
    EXPECT_TRUE(Admin(before_move).call_leader(list));

    FakeCluster replaced(1);
    const Client client = open(replaced, options);
    ASSERT_TRUE(Admin(client).call_leader(list));
    replaced.member(1).cluster = ClusterId{1, 1};
    replaced.disconnect(1, FakeMember::Reachability::up);
    EXPECT_FALSE(Admin(client).call_leader(list));
    EXPECT_TRUE(Admin(client).has_fatal_error());
}

/// A client that stays connected to n2 while n1 is away.
struct ClientMemberAddress : ::testing::TestWithParam<bool> {
    FakeCluster cluster{3};
    std::optional<Client> client;
    ClientMemberAddress() {
        SessionOptions options;
        options.endpoints = {cluster.member(2).address};
        if (GetParam()) options.endpoints.push_back(cluster.member(1).address);
        client.emplace(make_client(std::make_unique<FakeRunner>(cluster), options));
        EXPECT_TRUE(reaches_leader());
    }
    bool reaches_leader() {
        pb::Request request;
        request.mutable_list_members();
        return Admin(*client).call_leader(request).has_value();
    }
    void announce(const std::string& address) {
        cluster.member(1).address = address;
        ++cluster.member(1).config_index;
        ++cluster.member(2).config_index;
        cluster.announce_members(2);
        cluster.run_for(milliseconds(1));
    }
    void restart() { cluster.disconnect(1, FakeMember::Reachability::up); }
    void lend_address_to_another_cluster() {
        cluster.member(1).cluster = ClusterId{1, 1};
        restart();
        EXPECT_FALSE(reaches_leader());
        cluster.member(1).cluster = cluster.member(2).cluster;
    }
};
INSTANTIATE_TEST_SUITE_P(IsEndpoint, ClientMemberAddress, ::testing::Bool());

TEST_P(ClientMemberAddress, FollowsEveryMoveWithoutCollectingAddresses) {
    for (const char* address : {"a:1", "b:1", "a:1", "10.0.0.1:7201", "c:1", "d:1"}) {
        restart();
        announce(address);
        EXPECT_TRUE(reaches_leader()) << address;
        EXPECT_LE(Admin(*client).cluster().members.size(), 4u);
    }
}

TEST_P(ClientMemberAddress, FollowsMoveThatIsAnnouncedBeforeTheConnectionFails) {
    announce("a:1");
    restart();
    EXPECT_TRUE(reaches_leader());
}

TEST_P(ClientMemberAddress, KeepsTheAddressInUseWhenAnUnappliedEditIsAnnounced) {
    restart();
    const std::string in_use = std::exchange(cluster.member(1).address, "a:1");
    cluster.announce_members(2);
    cluster.member(1).address = in_use;
    cluster.member(3).reachability = FakeMember::Reachability::refuses;  // its handshake would correct the address
    EXPECT_TRUE(reaches_leader());
}

TEST_P(ClientMemberAddress, FollowsMoveFromAnAddressThatAnotherClusterTook) {
    lend_address_to_another_cluster();
    announce("a:1");
    EXPECT_TRUE(reaches_leader());
}

TEST_P(ClientMemberAddress, ReturnsToAnAddressThatAnotherClusterGaveBack) {
    lend_address_to_another_cluster();
    EXPECT_TRUE(reaches_leader());
}

TEST_P(ClientMemberAddress, FormerAddressDoesNotHideThatTheClusterWasReplaced) {
    announce("a:1");
    for (uint64_t id = 1; id <= 3; ++id) {
        cluster.member(id).cluster = ClusterId{1, 1};
        cluster.disconnect(id, FakeMember::Reachability::up);
    }
    EXPECT_FALSE(reaches_leader());
    EXPECT_TRUE(Admin(*client).has_fatal_error());
}

// An incomplete backup must not be reported as saved.
TEST(ClientBackupFetcher, RejectsResponsesThatDoNotMatchTheRequests) {
    struct DiscardingSink : BackupSink {
        Result<void> begin_file(std::string_view, uint64_t) override { return {}; }
        Result<void> write(ByteView) override { return {}; }
    } sink;
    pb::BackupStarted info;
    info.set_files(1);
    for (const int files : {0, 1, 2}) {
        BackupFetcher fetcher(info, sink);
        pb::Response listing, chunk;
        for (int i = 0; i < files; ++i) listing.mutable_backup_files()->add_files()->set_bytes(4);
        ASSERT_TRUE(fetcher.next_request());
        EXPECT_EQ(fetcher.on_response(listing).has_value(), files == 1);
        if (files != 1) continue;
        ASSERT_TRUE(fetcher.next_request());
        chunk.mutable_backup_chunk()->set_data("abc");
        EXPECT_FALSE(fetcher.on_response(chunk));
    }
}

}  // namespace
}  // namespace raftd::client
