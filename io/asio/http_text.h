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

class HttpReader {
public:
    explicit HttpReader(uint32_t head_bytes_max);
    ~HttpReader();

    /// Bytes as they came, of this request and perhaps of the next ones.
    void put(std::string_view bytes) {
        input_.erase(0, std::exchange(parsed_, 0));
        input_ += bytes;
    }
    /// Some of the next request is there.
    bool begun() const { return left() > 0 || head_bytes_ > 0; }

    /// True: the head is whole, or has a fault. Requires: it wasn't taken yet.
    bool take_head(HttpRequest& into);
    /// Appends up to `bytes_max` of the body; `last` and `fault` as in HttpBody. False: more has to come
    /// first.
    bool take_body(HttpBody& into, size_t bytes_max);
    /// After the head:
    bool body_done() const;
    bool keep_alive() const;
    /// Its sender waits for word before it sends the body; continued(): that was given.
    bool expects_continue() const { return expects_continue_; }
    void continued() { expects_continue_ = false; }
    bool old() const { return old_; }  // HTTP/1.0: knows no chunks
    bool head_only() const { return head_only_; }
    /// Goes on with the next request. Requires: body_done().
    void next();

private:
    struct Parser;
    size_t parse();
    bool check_lines(size_t bytes);
    void release_input();
    size_t left() const { return input_.size() - parsed_; }

    const uint32_t head_bytes_max_;
    std::unique_ptr<Parser> parser_;
    std::string input_;
    size_t parsed_ = 0;  // of it
    size_t head_bytes_ = 0;
    size_t lines_ = 0;  // of the headers, or of the latest chunk header with its trailers
    bool expects_continue_ = false, old_ = false, head_only_ = false, broken_ = false;
    bool has_parsed_body_ = false;
};

/// As in the field Date; seconds since 1970.
std::string http_date(std::time_t now);
/// The head of an answer, up to its empty line.
std::string http_head(const HttpAnswer& answer, const HttpFields& more);

}  // namespace raftd::io::asio
