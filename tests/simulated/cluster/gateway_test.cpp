// Tests the gateway against simulated members. Leaders die, connections break and the gateway restarts, while
// the HTTP clients follow docs/reference/http.md.
#include <sstream>

#include "sim/gateways/process.h"
#include "tests/support/sim_fixture.h"

namespace raftd::sim {
namespace {

/// A gateway process that serves only HTTP.
class HttpGateway final : public GatewayProcess {
public:
    HttpGateway(SimFixture& world, uint32_t host, uint64_t seed, Duration timeout = seconds(5))
        : GatewayProcess(
              world, host,
              {.session = {.endpoints = world.cluster.committed_addresses(), .timeout = timeout, .seed = seed}}) {}
    io::HttpId send(const std::string& method, const std::string& target, const std::string& body = {},
                    io::HttpHeaders headers = {}, size_t chunk_bytes = SIZE_MAX) {
        wake();
        return http().send_request(method, target, body, std::move(headers), chunk_bytes);
    }
    const fakes::FakeResponse& response(io::HttpId id) { return http().responses.at(id); }
};

constexpr uint32_t kGatewayHost = 180;

struct GatewayWorld : SimFixture {
    explicit GatewayWorld(uint64_t seed) : SimFixture(seed), random(seed * 31) {
        start_all();
        restart_gateway();
    }
    void restart_gateway() {
        gateway.reset();
        gateway = std::make_unique<HttpGateway>(*this, kGatewayHost, ++starts);
    }
    /// Retries the request until the status is 200. Restarts the gateway if a response takes longer than a
    /// random deadline.
    fakes::FakeResponse request_until_ok(const std::string& method, const std::string& target,
                                         const std::string& body = {}) {
        for (int attempt = 0; attempt < 200; ++attempt) {
            const io::HttpId id = gateway->send(method, target, body);
            const Instant deadline = kernel.now() + milliseconds(static_cast<int64_t>(random.below(8000)));
            while (!gateway->response(id).is_finished() && kernel.now() < deadline) run_for(milliseconds(1));
            if (!gateway->response(id).is_finished()) {
                restart_gateway();
                ++kills;
            } else if (gateway->response(id).status == 200) {
                return gateway->response(id);
            } else {
                const int status = gateway->response(id).status;
                EXPECT_TRUE(status == 429 || status == 503 || status == 504) << gateway->response(id).body;
            }
        }
        ADD_FAILURE() << "no successful response to " << target;
        return {};
    }
    void disrupt_leader() {
        const uint32_t leader_id = leader();
        if (leader_id == 0) return;
        if (random.below(2) == 0) {
            cluster.kill(leader_id);
            cluster.start_in(leader_id, seconds(3));
        } else {
            isolate(leader_id, true);
            run_for(milliseconds(static_cast<int64_t>(random.below(3000))));
            isolate(leader_id, false);
        }
    }
    /// Sends one request and waits for its response.
    fakes::FakeResponse request(const std::string& method, const std::string& target) {
        const io::HttpId id = gateway->send(method, target);
        run_until([&] { return gateway->response(id).is_finished(); });
        return gateway->response(id);
    }
    /// Blocks or unblocks the members' responses to the gateway.
    void block_responses(bool is_blocked) {
        for (uint32_t member = 1; member <= cluster.count(); ++member)
            network.block_link(member, kGatewayHost, is_blocked);
    }
    /// Injects one fault, which often lasts longer than the gateway's timeout, and heals it.
    void inject_outage() {
        const uint64_t kind = random.below(8);
        if (kind == 0) return disrupt_leader();
        const Duration duration = milliseconds(3000 + static_cast<int64_t>(random.below(6000)));
        for (const bool is_active : {true, false}) {
            if (kind == 1 || kind > 4) block_responses(is_active);
            for (uint32_t member = 1; member <= cluster.count(); ++member) {
                if (kind == 2 || kind > 4) network.block_link(kGatewayHost, member, is_active);
                if (kind == 3) isolate(member, is_active);
                if (kind == 4 && is_active && cluster.is_up(member)) {
                    cluster.kill(member);
                    cluster.start_in(member, duration);
                }
            }
            if (is_active) run_for(duration);
        }
    }

    Random random;
    std::unique_ptr<HttpGateway> gateway;
    uint64_t starts = 0;
    uint32_t kills = 0;
};

// Verifies exactly-once appends over plain HTTP while leaders and the gateway fail.
TEST(SimGateway, SequencedBatchesAreCommittedExactlyOnce) {
    uint32_t kills = 0;
    for (uint64_t seed = 1; seed <= 6; ++seed) {
        GatewayWorld world(seed);
        const fakes::FakeResponse opened = world.request_until_ok("POST", "/v1/producers?name=job");
        const std::string batch = "/v1/records?producer=" + opened.value("id") + "&key=" + opened.value("key") +
                                  "&epoch=" + opened.value("epoch") + "&sequence=";
        std::string expected;
        for (int i = 1; i <= 40; ++i) {
            if (world.random.below(5) == 0) world.disrupt_leader();
            const std::string done = world.request_until_ok("POST", batch + std::to_string(i), std::to_string(i)).body;
            EXPECT_NE(done.find("\"count\":1,"), std::string::npos) << done;
            expected += std::to_string(i) + "\n";
        }
        EXPECT_EQ(world.request_until_ok("GET", "/v1/records?from=first&format=lines").body, expected)
            << "seed " << seed;
        kills += world.kills;
    }
    EXPECT_GT(kills, 5u);  // the test needs enough gateway restarts to be meaningful
}

struct GatewayUpload {
    std::string name;
    uint64_t records = 0;
    io::HttpId id{};
    fakes::FakeResponse response = {};
    uint64_t claimed = 0;  // the number of committed records according to the gateway
};

/// Starts a chunked upload that becomes many batches. Some have a condition, and some end in an invalid
/// record.
GatewayUpload start_upload(GatewayWorld& world, const std::string& name) {
    GatewayUpload upload{name, 1 + world.random.below(120)};
    std::string body, target = "/v1/records?format=length";
    for (uint64_t i = 0; i < upload.records; ++i) {
        const std::string record = name + ":" + std::to_string(i);
        body += std::string(3, '\0') + static_cast<char>(record.size()) + record;
    }
    if (world.random.chance(0.3)) body += "\xff\xff\xff\xff";
    if (world.random.chance(0.2))
        target += "&expect_lsn=" + std::to_string(raw(world.cluster.checker().committed_lsn_end()));
    upload.id =
        world.gateway->send("POST", target, body, {{"transfer-encoding", "chunked"}}, 8 + world.random.below(40));
    return upload;
}

// The status and at most one follow-up request tell exactly which records of a body are ever committed.
TEST(SimGateway, ResponsesMatchCommittedRecords) {
    std::map<std::string, int> outcomes;
    for (uint64_t seed = 1; seed <= 12; ++seed) {
        GatewayWorld world(seed);
        std::vector<GatewayUpload> uploads;
        for (int round = 0; round < 10; ++round) {
            const size_t first = uploads.size();
            for (int i = 0; i < 5; ++i) {
                uploads.push_back(start_upload(world, std::to_string(uploads.size())));
                world.run_for(microseconds(static_cast<int64_t>(world.random.below(3000))));
            }
            world.inject_outage();
            const std::span<GatewayUpload> started = std::span(uploads).subspan(first);
            for (GatewayUpload& upload : started) {
                world.run_until([&] { return world.gateway->response(upload.id).is_finished(); });
                upload.response = world.gateway->response(upload.id);
            }
            if (world.random.chance(0.3)) world.restart_gateway();
            for (GatewayUpload& upload : started) {
                const fakes::FakeResponse& response = upload.response;
                ++outcomes[std::to_string(response.status)];
                if (response.status == 200) upload.claimed = upload.records;
                if (response.status == 422) upload.claimed = std::stoull(response.value("committed"));
                if (response.status != 424) continue;
                const fakes::FakeResponse resolved = world.request_until_ok("GET", response.value("resolve").substr(4));
                ++outcomes[resolved.value("outcome")];
                upload.claimed = std::stoull(resolved.value("committed"));
            }
            world.request_until_ok("GET", "/v1/retention");
        }
        world.run_for(seconds(20));  // gives delayed batches time to commit
        std::map<std::string, uint64_t> committed;
        std::istringstream log(world.request_until_ok("GET", "/v1/records?from=first&format=lines").body);
        for (std::string record; std::getline(log, record);) {
            const std::string name = record.substr(0, record.find(':'));
            ASSERT_EQ(record, name + ":" + std::to_string(committed[name]++)) << "seed " << seed;
        }
        for (const GatewayUpload& upload : uploads)
            EXPECT_EQ(committed[upload.name], upload.claimed) << "seed " << seed << ": " << upload.response.body;
    }
    for (const char* result : {"200", "412", "422", "424", "503", "committed", "partial", "aborted"})
        EXPECT_GT(outcomes[result], 0) << "no upload had the result " << result;
}

TEST(SimGateway, PreconditionExpiresAfterChangeOrNewTerm) {
    GatewayWorld world(1);
    const std::pair<std::string, std::string> changes[] = {{"PUT", "/v1/cursors/c?lsn=1&"},
                                                           {"PUT", "/v1/cursors/c?lsn=1&advance&"},
                                                           {"DELETE", "/v1/cursors/c?"},
                                                           {"POST", "/v1/producers?name=job&"}};
    for (const auto& change : changes) {
        const auto send = [&](const std::string& precondition) {
            return world.request(change.first, change.second + "precondition=" + precondition);
        };
        const std::string delayed = send("new").value("precondition"), used = send("new").value("precondition");
        EXPECT_LT(send(used).status, 300) << change.second;
        EXPECT_EQ(send(used).value("code"), "precondition_expired");
        EXPECT_EQ(send(delayed).value("code"), "superseded");
    }
    const std::string target = "/v1/cursors/other?lsn=1&precondition=";
    const std::string of_old_term = world.request("PUT", target + "new").value("precondition");
    const uint32_t old_leader = world.leader();
    world.cluster.kill(old_leader);
    world.run_until([&] { return world.leader() != 0 && world.leader() != old_leader; });
    world.request_until_ok("GET", "/v1/retention");
    for (int i = 0; i < 50; ++i) world.request("PUT", target + "new");  // passes the old serial
    EXPECT_EQ(world.request("PUT", target + of_old_term).status, 412);
}

TEST(SimGateway, CursorCompareAndSet) {
    GatewayWorld world(1);
    world.request_until_ok("POST", "/v1/records", "record");
    const auto put = [&](const std::string& query) { return world.request("PUT", "/v1/cursors/c?" + query); };
    for (const std::string invalid : {"", "x", "-1", "1x", "99999999999999999999"})
        EXPECT_EQ(put("lsn=1&expect_lsn=" + invalid).status, 400) << invalid;
    EXPECT_EQ(put("lsn=1&advance&hold").status, 400);
    EXPECT_EQ(put("lsn=1&advance&hold=false").status, 400);
    EXPECT_EQ(put("lsn=1&expect_lsn=0").status, 204);
    const fakes::FakeResponse mismatch = put("lsn=2&expect_lsn=0");
    EXPECT_EQ(mismatch.status, 412);
    EXPECT_EQ(mismatch.value("code"), "condition_failed");
    const fakes::FakeResponse cursor = world.request("GET", "/v1/cursors/c");
    EXPECT_EQ(cursor.value("lag_records"), "1");
    EXPECT_EQ(cursor.value("trimmed"), "false");
    const std::string advance = "lsn=2&advance&expect_lsn=1&precondition=";
    const std::string precondition = put(advance + "new").value("precondition");
    for (int attempt = 0; attempt < 2; ++attempt) EXPECT_EQ(put(advance + precondition).status, 204) << attempt;
    EXPECT_EQ(world.request("GET", "/v1/cursors/c").value("lag_seconds"), "0");
}

/// Returns `size` bytes that differ between seeds and between the parts of a checkpoint.
std::string checkpoint_data(uint64_t seed, size_t size) {
    std::string data;
    for (uint64_t i = 0; data.size() < size; ++i) data += std::to_string(seed) + ":" + std::to_string(i) + " ";
    data.resize(size);
    return data;
}

TEST(SimGateway, CheckpointStatusesMatchTheCatalog) {
    GatewayWorld world(1);
    const auto put = [&](const std::string& upto, const std::string& data) {
        const io::HttpId id = world.gateway->send("PUT", "/v1/checkpoints/" + upto + "?name=app", data, {}, 50'000);
        world.run_until([&] { return world.gateway->response(id).is_finished(); });
        return world.gateway->response(id);
    };
    world.request_until_ok("POST", "/v1/records?format=lines", "a\nb\nc\n");
    EXPECT_EQ(world.request("GET", "/v1/checkpoints/latest?name=app").status, 404);
    EXPECT_EQ(put("4", "early").status, 416);
    EXPECT_EQ(put("1", "").value("sha256"), "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855");
    const std::string data = checkpoint_data(1, 200'000);
    const fakes::FakeResponse stored = put("3", data);
    ASSERT_EQ(stored.status, 200) << stored.body;
    EXPECT_EQ(put("3", data).body, stored.body);
    EXPECT_EQ(put("3", "other").value("code"), "conflict");
    EXPECT_EQ(put("2", "older").status, 409);
    EXPECT_EQ(world.request("GET", "/v1/checkpoints/2?name=app").status, 404);
    const fakes::FakeResponse empty = world.request("GET", "/v1/checkpoints/1?name=app");
    EXPECT_TRUE(empty.status == 200 && empty.ended && empty.body.empty());
    const fakes::FakeResponse latest = world.request("GET", "/v1/checkpoints/latest?name=app");
    EXPECT_TRUE(latest.ended && latest.body == data);
    EXPECT_EQ(latest.header("Content-Length"), "200000");
    EXPECT_EQ(latest.header("Raftd-Upto"), "3");
    EXPECT_EQ(latest.header("Raftd-Sha256"), stored.value("sha256"));
}

TEST(SimGateway, DeletionRemovesOnlyTheNamedCheckpoint) {
    GatewayWorld world(1);
    world.request_until_ok("POST", "/v1/records?format=lines", "a\nb\n");
    for (const std::string upto : {"1", "2"})
        world.request_until_ok("PUT", "/v1/checkpoints/" + upto + "?name=app", "state");
    EXPECT_EQ(world.request("DELETE", "/v1/checkpoints/latest?name=app").status, 400);
    for (const int status : {204, 404}) EXPECT_EQ(world.request("DELETE", "/v1/checkpoints/2?name=app").status, status);
    EXPECT_EQ(world.request("GET", "/v1/checkpoints/latest?name=app").header("Raftd-Upto"), "1");
}

TEST(SimGateway, InterruptedCheckpointUploadIsUnknownAndResumes) {
    GatewayWorld world(1);
    world.request_until_ok("POST", "/v1/records", "record");
    const std::string data = checkpoint_data(2, 300'000);
    const auto& catalog = world.state(world.leader()).retention().checkpoints().all();
    const io::HttpId id = world.gateway->send("PUT", "/v1/checkpoints/1?name=app", data);
    for (int step = 0; step < 500'000 && catalog.empty(); ++step) world.run_for(microseconds(10));
    world.block_responses(true);
    world.run_until([&] { return world.gateway->response(id).is_finished(); });
    EXPECT_EQ(world.gateway->response(id).status, 504);
    world.block_responses(false);
    EXPECT_EQ(world.request_until_ok("GET", "/v1/checkpoints").value("complete"), "false");
    EXPECT_EQ(world.request("GET", "/v1/checkpoints/latest?name=app").status, 404);
    world.disrupt_leader();
    world.request_until_ok("PUT", "/v1/checkpoints/1?name=app", data);
    EXPECT_TRUE(world.request_until_ok("GET", "/v1/checkpoints/1?name=app").body == data);
}

TEST(SimGateway, InterruptedCheckpointDownloadIsAborted) {
    GatewayWorld world(1);
    world.request_until_ok("POST", "/v1/records", "record");
    const std::string data = checkpoint_data(3, 1'500'000);  // more than the tail's window
    world.request_until_ok("PUT", "/v1/checkpoints/1?name=app", data);
    const io::HttpId id = world.gateway->send("GET", "/v1/checkpoints/1?name=app");
    for (int step = 0; step < 500'000 && !world.gateway->response(id).begun; ++step) world.run_for(microseconds(10));
    world.block_responses(true);
    world.run_until([&] { return world.gateway->response(id).is_finished(); });
    const fakes::FakeResponse& response = world.gateway->response(id);
    EXPECT_TRUE(response.aborted && response.body.size() < data.size() && data.starts_with(response.body));
}

// Without a precondition from its caller, the gateway retries through the same code as the C++ client.
TEST(SimGateway, ARetryDoesNotOverwriteANewerChange) {
    GatewayWorld world(1);
    world.request_until_ok("POST", "/v1/records", "record");
    world.gateway.reset();
    world.gateway = std::make_unique<HttpGateway>(world, kGatewayHost, 98, seconds(30));
    HttpGateway other(world, kGatewayHost + 1, 99);
    const auto& retention = world.state(world.leader()).retention();
    const uint64_t before = world.cluster.checker().committed();
    const io::HttpId older = world.gateway->send("PUT", "/v1/cursors/audit?lsn=1");
    while (raw(world.cluster.node(world.leader())->core().last()) <= before) world.run_for(microseconds(10));
    world.block_responses(true);
    const io::HttpId newer = other.send("PUT", "/v1/cursors/audit?lsn=2&hold");
    world.run_for(seconds(16));  // The gateway gives up its first attempt after half of its timeout.
    ASSERT_EQ(other.response(newer).status, 204);
    world.block_responses(false);
    world.run_until([&] { return world.gateway->response(older).is_finished(); });
    EXPECT_EQ(world.gateway->response(older).status, 424) << world.gateway->response(older).body;
    EXPECT_TRUE(retention.cursors().of_log().at("audit").hold);
}

// All streams of a gateway depend on its connections to the members. Bounded streams have their own tails.
TEST(SimGateway, StreamsContinueWithinThreeSecondsIfAMemberIsPausedOrCutOff) {
    for (uint32_t run = 0; run < 12; ++run) {
        GatewayWorld world(1 + run / 6);
        world.gateway.reset();
        world.gateway = std::make_unique<HttpGateway>(world, kGatewayHost, 1, seconds(10));
        HttpGateway &gateway = *world.gateway, writer(world, kGatewayHost + 1, 2, seconds(10));
        const auto append = [&](const std::string& text) {
            const io::HttpId id = writer.send("POST", "/v1/records?topic=t", text);
            world.run_until([&] { return writer.response(id).is_finished(); });
            ASSERT_EQ(writer.response(id).status, 200);
        };
        append("one");
        std::vector<io::HttpId> streams;
        for (const std::string query : {"", "&topic=t", "&count=9", "&count=8", "&count=7", "&topic=t&count=9"})
            streams.push_back(gateway.send("GET", "/v1/records?from=first&follow&format=lines" + query));
        const auto have_received = [&](const std::string& body) {
            return std::ranges::all_of(streams, [&](io::HttpId id) { return gateway.response(id).body == body; });
        };
        world.run_until([&] { return have_received("one\n"); });
        world.run_for(seconds(1));
        const uint32_t member = 1 + run % 3;
        if (run % 6 < 3)
            world.cluster.set_paused(member, true);
        else
            world.isolate(member, true);
        const Instant failed_at = world.kernel.now();
        streams.push_back(gateway.send("GET", "/v1/records?from=first&follow&format=lines&topic=t"));
        append("two");
        world.run_until([&] { return have_received("one\ntwo\n"); });
        EXPECT_LE((world.kernel.now() - failed_at).ns, seconds(3).ns) << "run " << run;
    }
}

}  // namespace
}  // namespace raftd::sim
