// Requests of HTTP, however the network cuts them: what Boost.Beast lets through, and where bodies end.
#include "io/asio/http_text.h"

#include <gtest/gtest.h>

#include <string>
#include <vector>

namespace raftd::io::asio {
namespace {

struct ParsedRequest {
    HttpRequest head;
    std::string body;
    bool whole = false, keeps = false;
    HttpFault fault = HttpFault::none;
};

/// All requests in `bytes`, which arrive in pieces; the last one may be cut off.
std::vector<ParsedRequest> parse(std::string_view bytes, size_t piece = SIZE_MAX) {
    HttpReader reader(8192);
    std::vector<ParsedRequest> all;
    bool has_head = false;
    for (size_t at = 0; at < bytes.size(); at += std::min(piece, bytes.size())) {
        reader.put(bytes.substr(at, piece));
        for (;;) {
            if (!has_head) {
                HttpRequest head;
                if (!reader.take_head(head)) break;
                all.emplace_back().head = head;
                all.back().fault = head.fault;
                if (head.fault != HttpFault::none) return all;
                has_head = true;
            }
            HttpBody body{};
            if (!reader.take_body(body, 1000)) break;
            all.back().body += body.bytes;
            all.back().fault = body.fault;
            if (body.fault != HttpFault::none) return all;
            if (!body.last) continue;
            all.back().whole = true;
            all.back().keeps = reader.keep_alive();
            reader.next();
            has_head = false;
        }
    }
    return all;
}

HttpFault fault_of_head(const std::string& fields, const char* version = "1.1") {
    const auto parsed = parse(std::string("POST / HTTP/") + version + "\r\nHost: a\r\n" + fields + "\r\nabc");
    return parsed.empty() ? HttpFault::too_slow : parsed.front().fault;
}

// Where the network cuts must not show, and what follows a body is the next request.
TEST(HttpReader, PiecesOfAnySizeGiveTheSameRequests) {
    const std::string bytes =
        "POST /a?b HTTP/1.1\r\nHost: x\r\nContent-Length: 5\r\n\r\nhello"
        "\r\nPUT /c HTTP/1.1\r\nhOST: y\r\nTransfer-Encoding: "
        "chunked\r\n\r\n3\r\nabc\r\n2;x=y\r\nde\r\n0\r\nT: 1\r\n\r\n"
        "GET /d HTTP/1.1\r\nHost: z\r\nConnection: close\r\n\r\n";
    for (size_t piece : {1ul, 2ul, 7ul, 50ul, SIZE_MAX}) {
        const auto all = parse(bytes, piece);
        ASSERT_EQ(all.size(), 3u) << piece;
        EXPECT_EQ(all[0].head.target + all[0].body, "/a?bhello");
        EXPECT_EQ(all[0].head.body_bytes, 5u);
        EXPECT_EQ(all[1].head.method + all[1].body, "PUTabcde");
        EXPECT_EQ(all[1].head.body_bytes, std::nullopt);
        EXPECT_EQ(all[1].head.field("host"), "y");
        EXPECT_TRUE(all[1].keeps);
        EXPECT_TRUE(all[2].whole);
        EXPECT_FALSE(all[2].keeps);
    }
}

// A proxy before us may cut such a message in another place, and then somebody's request hides in another's
// body.
TEST(HttpReader, RefusesWhatTwoReadersCutInTwoWays) {
    EXPECT_EQ(fault_of_head("Content-Length: 3\r\n"), HttpFault::none);
    for (const char* fields :
         {"Content-Length: 3\r\nTransfer-Encoding: chunked\r\n",
          "Transfer-Encoding: chunked\r\nContent-Length: 3\r\n",
          "Transfer-Encoding: gzip\r\nContent-Length: 3\r\n", "Transfer-Encoding: gzip\r\n",
          "Transfer-Encoding: gzip, chunked\r\n", "Transfer-Encoding: chunked, gzip\r\n",
          "Content-Length: 3\r\nContent-Length: 4\r\n", "Content-Length: 3x\r\n", "Content-Length: -3\r\n",
          "Content-Length : 3\r\n"})
        EXPECT_EQ(fault_of_head(fields), HttpFault::malformed) << fields;
    EXPECT_EQ(fault_of_head("Transfer-Encoding: chunked\r\n", "1.0"), HttpFault::malformed);
}

TEST(HttpReader, RejectsFoldedHeadersAndBareLineFeeds) {
    const std::string start = "POST / HTTP/1.1\r\nTransfer-Encoding: chunked\r\n";
    for (const char* rest :
         {"X: a\r\n b\r\n\r\n0\r\n\r\n", "X:\r\n\tb\r\n\r\n0\r\n\r\n", "X: a\nY: b\r\n\r\n0\r\n\r\n",
          "\r\n1;a=\"\n\"\r\nx\r\n0\r\n\r\n", "\r\n0;a=\"\n\"\r\n\r\n", "\r\n0\r\nT: a\r\n b\r\n\r\n"})
        for (size_t piece : {1ul, SIZE_MAX})
            EXPECT_EQ(parse(start + rest, piece).at(0).fault, HttpFault::malformed) << rest;
    EXPECT_EQ(parse(start + "\r\n5\r\n\n\r\n \r\r\n0\r\n\r\n").at(0).body, "\n\r\n \r");
}

TEST(HttpReader, BoundsWhatItKeeps) {
    std::string tiny;
    for (int i = 0; i < 200; ++i) tiny += "a:\r\n";
    EXPECT_EQ(fault_of_head(tiny), HttpFault::head_too_long);
    EXPECT_EQ(fault_of_head("X: " + std::string(9000, 'x') + "\r\n"), HttpFault::head_too_long);
    const auto line = parse("GET /" + std::string(9000, 'x'));
    ASSERT_EQ(line.size(), 1u);
    EXPECT_EQ(line[0].fault, HttpFault::head_too_long);
    std::string many;
    for (int i = 0; i < 500; ++i) many += "X-" + std::to_string(i) + ": 0123456789\r\n";
    EXPECT_EQ(fault_of_head(many), HttpFault::head_too_long);
    const auto chunk =
        parse("POST / HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n1;" + std::string(20'000, 'x'), 1000);
    EXPECT_EQ(chunk.at(0).fault, HttpFault::malformed);
    EXPECT_EQ(parse("POST / HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\nzz\r\n").at(0).fault,
              HttpFault::malformed);
}

}  // namespace
}  // namespace raftd::io::asio
