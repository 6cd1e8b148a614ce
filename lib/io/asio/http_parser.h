// Parses HTTP/1.1 requests and formats response headers. It uses no sockets or clock, so it can be fuzzed,
// and it is the only user of Boost.Beast.
//
// To prevent request smuggling, the parser rejects ambiguous input that Beast accepts: a Transfer-Encoding
// other than chunked, in HTTP/1.0 or together with Content-Length, as well as folded headers and bare CR or
// LF characters.
#pragma once

#include <ctime>
#include <memory>
#include <string>
#include <string_view>

#include "io/http.h"

namespace raftd::io::asio {

/// An incremental parser for the requests of one connection.
class HttpParser {
public:
    explicit HttpParser(uint32_t header_bytes_max);
    ~HttpParser();

    /// Appends received bytes, which may include later pipelined requests.
    void feed(std::string_view bytes) {
        input_.erase(0, std::exchange(parsed_, 0));
        input_ += bytes;
    }
    /// Returns true if any part of the next request has arrived.
    bool has_request_begun() const { return unparsed_bytes() > 0 || header_bytes_ > 0; }
    /// Returns an estimate of the memory that the input and the parsed headers use.
    size_t buffer_bytes() const;

    /// Parses the request line and headers into `into`. Returns true if they are complete or
    /// `into.parse_error` is set, and false if more input is needed. After it returns true, call it again
    /// only for the next request.
    bool parse_headers(HttpRequest& into);
    /// Appends up to `bytes_max` bytes of the body to `into` and sets its `is_last` and `parse_error`.
    /// Returns false if more input is needed.
    bool parse_body(HttpBodyChunk& into, size_t bytes_max);
    bool keep_alive() const;
    /// Returns true if the client is waiting for `100 Continue` and on_continue_sent() has not been called.
    bool expects_continue() const { return expects_continue_; }
    void on_continue_sent() { expects_continue_ = false; }
    bool is_http10() const { return is_http10_; }  // HTTP/1.0 has no chunked encoding
    bool is_head_request() const { return is_head_request_; }
    /// Resets the parser for the next request. The body must have been read completely.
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
    size_t parsed_ = 0;  // bytes of input_ already parsed
    size_t header_bytes_ = 0;
    size_t lines_ = 0;  // of the headers, or of the latest chunk header with its trailers
    bool expects_continue_ = false, is_http10_ = false, is_head_request_ = false, has_failed_ = false;
    bool has_parsed_body_ = false;
};

/// Formats a Unix time as the value of a Date header.
std::string format_http_date(std::time_t now);
/// Returns the status line and headers of a response, including the terminating empty line.
std::string format_response_head(const HttpResponse& response, const HttpHeaders& extra_headers);

}  // namespace raftd::io::asio
