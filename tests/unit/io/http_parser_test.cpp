// Tests HTTP request parsing: fragmented input, message framing, and invalid input that Boost.Beast accepts.
#include "io/asio/http_parser.h"

#include <gtest/gtest.h>

#include <string>
#include <vector>

namespace raftd::io::asio {
namespace {

struct ParsedRequest {
    HttpRequest head;
    std::string body;
    bool is_complete = false, keep_alive = false;
    HttpParseError error = HttpParseError::none;
};

/// Parses all requests in `bytes`, which is fed in chunks of `chunk_size`. The last request may be
/// incomplete.
std::vector<ParsedRequest> parse(std::string_view bytes, size_t chunk_size = SIZE_MAX) {
    HttpParser reader(8192);
    std::vector<ParsedRequest> requests;
    bool has_head = false;
    for (size_t at = 0; at < bytes.size(); at += std::min(chunk_size, bytes.size())) {
        reader.feed(bytes.substr(at, chunk_size));
        for (;;) {
            if (!has_head) {
                HttpRequest head;
                if (!reader.parse_headers(head)) break;
                requests.emplace_back().head = head;
                requests.back().error = head.parse_error;
                if (head.parse_error != HttpParseError::none) return requests;
                has_head = true;
            }
            HttpBodyChunk body{};
            if (!reader.parse_body(body, 1000)) break;
            requests.back().body += body.bytes;
            requests.back().error = body.parse_error;
            if (body.parse_error != HttpParseError::none) return requests;
            if (!body.is_last) continue;
            requests.back().is_complete = true;
            requests.back().keep_alive = reader.keep_alive();
            reader.start_next_request();
            has_head = false;
        }
    }
    return requests;
}

HttpParseError header_error(const std::string& headers, const char* version = "1.1") {
    const auto parsed = parse(std::string("POST / HTTP/") + version + "\r\nHost: a\r\n" + headers + "\r\nabc");
    return parsed.empty() ? HttpParseError::timed_out : parsed.front().error;
}

// Fragmentation must not affect the result, and the bytes after a body must start the next request.
TEST(HttpParser, ReturnsSameRequestsForAnyFragmentation) {
    const std::string bytes =
        "POST /a?b HTTP/1.1\r\nHost: x\r\nContent-Length: 5\r\n\r\nhello"
        "\r\nPUT /c HTTP/1.1\r\nhOST: y\r\nTransfer-Encoding: "
        "chunked\r\n\r\n3\r\nabc\r\n2;x=y\r\nde\r\n0\r\nT: 1\r\n\r\n"
        "GET /d HTTP/1.1\r\nHost: z\r\nConnection: close\r\n\r\n";
    for (size_t chunk_size : {1ul, 2ul, 7ul, 50ul, SIZE_MAX}) {
        const auto requests = parse(bytes, chunk_size);
        ASSERT_EQ(requests.size(), 3u) << chunk_size;
        EXPECT_EQ(requests[0].head.target + requests[0].body, "/a?bhello");
        EXPECT_EQ(requests[0].head.body_bytes, 5u);
        EXPECT_EQ(requests[1].head.method + requests[1].body, "PUTabcde");
        EXPECT_EQ(requests[1].head.body_bytes, std::nullopt);
        EXPECT_EQ(requests[1].head.header("host"), "y");
        EXPECT_TRUE(requests[1].keep_alive);
        EXPECT_TRUE(requests[2].is_complete);
        EXPECT_FALSE(requests[2].keep_alive);
    }
}

// A proxy could frame such a message differently, which would allow request smuggling.
TEST(HttpParser, RejectsAmbiguousFraming) {
    EXPECT_EQ(header_error("Content-Length: 3\r\n"), HttpParseError::none);
    for (const char* headers :
         {"Content-Length: 3\r\nTransfer-Encoding: chunked\r\n", "Transfer-Encoding: chunked\r\nContent-Length: 3\r\n",
          "Transfer-Encoding: gzip\r\nContent-Length: 3\r\n", "Transfer-Encoding: gzip\r\n",
          "Transfer-Encoding: gzip, chunked\r\n", "Transfer-Encoding: chunked, gzip\r\n",
          "Content-Length: 3\r\nContent-Length: 4\r\n", "Content-Length: 3x\r\n", "Content-Length: -3\r\n",
          "Content-Length : 3\r\n"})
        EXPECT_EQ(header_error(headers), HttpParseError::malformed) << headers;
    EXPECT_EQ(header_error("Transfer-Encoding: chunked\r\n", "1.0"), HttpParseError::malformed);
}

TEST(HttpParser, RejectsFoldedHeadersAndBareLineFeeds) {
    const std::string start = "POST / HTTP/1.1\r\nTransfer-Encoding: chunked\r\n";
    for (const char* rest :
         {"X: a\r\n b\r\n\r\n0\r\n\r\n", "X:\r\n\tb\r\n\r\n0\r\n\r\n", "X: a\nY: b\r\n\r\n0\r\n\r\n",
          "\r\n1;a=\"\n\"\r\nx\r\n0\r\n\r\n", "\r\n0;a=\"\n\"\r\n\r\n", "\r\n0\r\nT: a\r\n b\r\n\r\n"})
        for (size_t chunk_size : {1ul, SIZE_MAX})
            EXPECT_EQ(parse(start + rest, chunk_size).at(0).error, HttpParseError::malformed) << rest;
    EXPECT_EQ(parse(start + "\r\n5\r\n\n\r\n \r\r\n0\r\n\r\n").at(0).body, "\n\r\n \r");
}

TEST(HttpParser, EnforcesSizeLimits) {
    std::string tiny;
    for (int i = 0; i < 200; ++i) tiny += "a:\r\n";
    EXPECT_EQ(header_error(tiny), HttpParseError::headers_too_large);
    EXPECT_EQ(header_error("X: " + std::string(9000, 'x') + "\r\n"), HttpParseError::headers_too_large);
    const auto line = parse("GET /" + std::string(9000, 'x'));
    ASSERT_EQ(line.size(), 1u);
    EXPECT_EQ(line[0].error, HttpParseError::headers_too_large);
    std::string many;
    for (int i = 0; i < 500; ++i) many += "X-" + std::to_string(i) + ": 0123456789\r\n";
    EXPECT_EQ(header_error(many), HttpParseError::headers_too_large);
    const auto chunk =
        parse("POST / HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n1;" + std::string(20'000, 'x'), 1000);
    EXPECT_EQ(chunk.at(0).error, HttpParseError::malformed);
    EXPECT_EQ(parse("POST / HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\nzz\r\n").at(0).error,
              HttpParseError::malformed);
}

}  // namespace
}  // namespace raftd::io::asio
