// The text of HTTP/1.1, both ways: requests out of the bytes of a connection, and the heads of answers. No
// sockets and no clock, so a fuzzer can drive it. The one place that knows Boost.Beast. What the library lets
// pass and two readers may cut in two ways is refused here: a Transfer-Encoding other than chunked, one of
// HTTP/1.0, or one beside a Content-Length. Folded headers and bare CR or LF characters are also rejected.
#pragma once

#include <ctime>
#include <memory>
#include <string>
#include <string_view>

#include "io/http.h"

namespace raftd::io::asio {

class HttpParser {
public:
    explicit HttpParser(uint32_t header_bytes_max);
    ~HttpParser();

    /// Bytes as they came, of this request and perhaps of the next ones.
    void feed(std::string_view bytes) {
        input_.erase(0, std::exchange(parsed_, 0));
        input_ += bytes;
    }
    /// Some of the next request is there.
    bool has_request_begun() const { return unparsed_bytes() > 0 || header_bytes_ > 0; }

    /// True: the head is whole, or has a fault. Requires: it wasn't taken yet.
    bool parse_headers(HttpRequest& into);
    /// Appends up to `bytes_max` of the body; `last` and `fault` as in HttpBodyChunk. False: more has to come
    /// first.
    bool parse_body(HttpBodyChunk& into, size_t bytes_max);
    /// After the head:
    bool is_body_done() const;
    bool keep_alive() const;
    /// Its sender waits for word before it sends the body; on_continue_sent(): that was given.
    bool expects_continue() const { return expects_continue_; }
    void on_continue_sent() { expects_continue_ = false; }
    bool is_http10() const { return is_http10_; }  // HTTP/1.0: knows no chunks
    bool is_head_request() const { return is_head_request_; }
    /// Goes on with the next request. Requires: is_body_done().
    void start_next_request();

private:
    struct BeastParser;
    size_t parse();
    bool check_lines(size_t bytes);
    void release_input();
    size_t unparsed_bytes() const { return input_.size() - parsed_; }

    const uint32_t header_bytes_max_;
    std::unique_ptr<BeastParser> parser_;
    std::string input_;
    size_t parsed_ = 0;  // of it
    size_t header_bytes_ = 0;
    size_t lines_ = 0;  // of the headers, or of the latest chunk header with its trailers
    bool expects_continue_ = false, is_http10_ = false, is_head_request_ = false, has_failed_ = false;
    bool has_parsed_body_ = false;
};

/// As in the field Date; seconds since 1970.
std::string format_http_date(std::time_t now);
/// The head of an answer, up to its empty line.
std::string format_response_head(const HttpResponse& response, const HttpHeaders& extra_headers);

}  // namespace raftd::io::asio
