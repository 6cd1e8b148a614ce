// Tests the checkpoint requests that the gateway rejects without the leader's help.
// tests/simulated/cluster/gateway_test.cpp covers the transfers.
#include "tests/unit/gateway/gateway_fixture.h"

namespace raftd::gateway {
namespace {

using GatewayCheckpoints = GatewayTest;

/// Returns the headers of an upload whose body has `size` bytes.
io::HttpRequest checkpoint_upload(uint64_t size) {
    return {.method = "PUT",
            .target = "/v1/checkpoints/1?name=app",
            .headers = {{"host", "localhost"}, {"content-length", std::to_string(size)}},
            .body_bytes = size};
}

TEST_F(GatewayCheckpoints, RejectInvalidRequests) {
    const auto put = [&](const std::string& upto, io::HttpHeaders headers = {}) {
        return wait_for_response(
                   http.send_request("PUT", "/v1/checkpoints/" + upto + "?name=app", "state", std::move(headers)))
            .status;
    };
    for (const std::string upto : {"0", "-1", "1x", "newest", "99999999999999999999"}) {
        EXPECT_EQ(put(upto), 400) << upto;
        EXPECT_EQ(get("/v1/checkpoints/" + upto + "?name=app").status, 400) << upto;
    }
    EXPECT_EQ(put("latest"), 400);
    EXPECT_EQ(put("1", {{"transfer-encoding", "chunked"}}), 411);
    EXPECT_EQ(put("1", {{"content-encoding", "gzip"}}), 415);
    EXPECT_EQ(put("1", {{"content-type", "multipart/form-data"}}), 415);
    EXPECT_EQ(wait_for_response(http.send_request(checkpoint_upload(kCheckpointBytesMax + 1))).status, 413);
    const io::HttpId slow = http.send_request(checkpoint_upload(5), "state");
    http.break_body(slow, io::HttpParseError::timed_out);
    EXPECT_EQ(wait_for_response(slow).status, 408);
}

TEST_F(GatewayCheckpoints, AnUploadMustFitTheMemoryForUploads) {
    settings.memory_bytes_max = 128u << 20;
    settings.connections_max = 384;
    start();
    const auto& rejected = wait_for_response(http.send_request(checkpoint_upload(kCheckpointBytesMax)));
    EXPECT_EQ(rejected.status, 413);
    EXPECT_TRUE(body_has(rejected, "memory_bytes_max")) << rejected.body;
}

TEST_F(GatewayCheckpoints, UploadsReserveTheirWholeSize) {
    const auto start_stalled = [&] {
        const io::HttpId id = http.send_request(checkpoint_upload(kCheckpointBytesMax));
        http.stall_body(id);
        run_until([&] { return response(id).is_finished(); }, seconds(1));
        return id;
    };
    const io::HttpId first = start_stalled();
    EXPECT_EQ(response(first).status, 0);
    EXPECT_EQ(response(start_stalled()).status, 429);
    http.disconnect(first);
    EXPECT_EQ(response(start_stalled()).status, 0);
}

}  // namespace
}  // namespace raftd::gateway
