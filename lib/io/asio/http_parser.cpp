#include "io/asio/http_parser.h"

#include <algorithm>
#include <boost/beast/http/buffer_body.hpp>
#include <boost/beast/http/empty_body.hpp>
#include <boost/beast/http/parser.hpp>
#include <boost/beast/http/write.hpp>
#include <sstream>

#include "base/text.h"

namespace raftd::io::asio {
namespace {

namespace beast = boost::beast;
namespace http = boost::beast::http;

/// The size limit for a chunk header, and for the trailers after the last chunk.
constexpr size_t kChunkHeaderBytesMax = 8192;
/// A parsed header takes about 100 bytes of memory, however short the header is.
constexpr size_t kHeaderLinesMax = 128, kParsedHeaderBytes = 100;
constexpr size_t kKeptInputBytes = 2048;

HttpParseError to_parse_error(const beast::error_code& code) {
    return code == http::error::header_limit ? HttpParseError::headers_too_large : HttpParseError::malformed;
}

}  // namespace

struct HttpParser::BeastParser : http::request_parser<http::buffer_body> {
    beast::error_code code;
};

HttpParser::HttpParser(uint32_t header_bytes_max) : header_bytes_max_(header_bytes_max) { start_next_request(); }
HttpParser::~HttpParser() = default;

void HttpParser::start_next_request() {
    parser_ = std::make_unique<BeastParser>();
    parser_->header_limit(header_bytes_max_);
    parser_->body_limit(boost::none);  // the application enforces the body limit
    header_bytes_ = lines_ = 0;
    release_input();
    expects_continue_ = is_http10_ = is_head_request_ = has_failed_ = has_parsed_body_ = false;
}

size_t HttpParser::buffer_bytes() const { return input_.capacity() + header_bytes_ + lines_ * kParsedHeaderBytes; }

bool HttpParser::keep_alive() const { return !has_failed_ && parser_->is_done() && parser_->keep_alive(); }

/// Runs the Beast parser on the buffered input, stores its error code and returns the number of bytes
/// consumed.
size_t HttpParser::parse() {
    parser_->code = {};
    const size_t consumed =
        parser_->put(boost::asio::const_buffer(input_.data() + parsed_, unparsed_bytes()), parser_->code);
    parsed_ += consumed;
    return consumed;
}

/// Counts the lines in the last `bytes` that were parsed. Returns false if they contain a folded line or a
/// bare CR or LF, which a proxy may interpret differently (RFC 9112, sections 2.2 and 5.2).
bool HttpParser::check_lines(size_t bytes) {
    const std::string_view text = std::string_view(input_).substr(parsed_ - bytes, bytes);
    for (size_t i = 0; i < text.size(); ++i) {
        if (text[i] != '\r' && text[i] != '\n') continue;
        if (text.substr(i, 2) != "\r\n") return false;
        ++i, ++lines_;
        if (i + 1 < text.size() && (text[i + 1] == ' ' || text[i + 1] == '\t')) return false;
    }
    return true;
}

/// Frees the part of the input buffer that an earlier, larger read needed.
void HttpParser::release_input() {
    if (input_.capacity() <= std::max(kKeptInputBytes, 4 * unparsed_bytes())) return;
    std::string(input_, std::exchange(parsed_, 0)).swap(input_);
}

bool HttpParser::parse_headers(HttpRequest& into) {
    // Skip the empty line that some clients send after a body.
    const auto rest = [this] { return std::string_view(input_).substr(parsed_); };
    while (header_bytes_ == 0 && rest().starts_with("\r\n")) parsed_ += 2;
    if (header_bytes_ == 0 && rest() == "\r") return false;

    while (!parser_->is_header_done()) {
        if (unparsed_bytes() == 0) return false;
        const size_t consumed = parse();
        header_bytes_ += consumed;
        if (!check_lines(consumed)) parser_->code = http::error::bad_line_ending;

        const bool needs_more = parser_->code == http::error::need_more;
        const bool is_too_large =
            header_bytes_ + (needs_more ? unparsed_bytes() : 0) > header_bytes_max_ || lines_ > kHeaderLinesMax;
        if (needs_more && !is_too_large) return false;
        if (parser_->code || is_too_large) {
            has_failed_ = true;
            into.parse_error = is_too_large ? HttpParseError::headers_too_large : to_parse_error(parser_->code);
            parser_->get().clear();
            return true;
        }
    }

    const auto& message = parser_->get();
    into.method = message.method_string();
    is_head_request_ = message.method() == http::verb::head;
    if (is_head_request_) into.method = "GET";
    into.target = message.target();
    for (const auto& field : message) into.headers.emplace_back(to_lower(field.name_string()), field.value());

    is_http10_ = message.version() < 11;
    expects_continue_ = !is_http10_ && to_lower(into.header("expect")) == "100-continue";

    // Reject a body whose end a proxy could find elsewhere, which would allow request smuggling.
    const bool has_transfer_encoding = message.count(http::field::transfer_encoding) != 0;
    const bool is_unambiguous = !has_transfer_encoding || (parser_->chunked() && !is_http10_ &&
                                                           to_lower(into.header("transfer-encoding")) == "chunked" &&
                                                           message.count(http::field::content_length) == 0);
    if (!is_unambiguous || message.version() > 11) {
        has_failed_ = true;
        into.parse_error = HttpParseError::malformed;
    }

    if (!parser_->chunked()) into.body_bytes = parser_->content_length().value_or(0);
    parser_->get().clear();
    return true;
}

bool HttpParser::parse_body(HttpBodyChunk& into, size_t bytes_max) {
    // Resize the buffer only once, because a body may arrive in one-byte chunks.
    size_t used = into.bytes.size();
    const bool is_small_read = bytes_max <= kSmallReadBytes;
    bytes_max = std::min(bytes_max, used + unparsed_bytes());
    const auto shrink = [&] {
        into.bytes.resize(used);
        if (is_small_read) release_input();
        return used != 0;
    };

    while (!parser_->is_done() && !has_failed_) {
        if (unparsed_bytes() == 0 || used >= bytes_max) return shrink();

        // Beast asserts if it sees the last chunk twice with fewer than the five bytes of an empty body.
        const bool is_at_first_chunk = parser_->chunked() && !has_parsed_body_;
        if (is_at_first_chunk && unparsed_bytes() < 5 && input_[parsed_] == '0') return shrink();

        into.bytes.resize(bytes_max);
        auto& body = parser_->get().body();
        body.data = into.bytes.data() + used;
        body.size = bytes_max - used;
        const size_t consumed = parse();

        // Each call parses either body bytes or one chunk header. The last chunk header includes the
        // trailers.
        const bool is_data = std::exchange(used, bytes_max - body.size) != bytes_max - body.size;
        has_parsed_body_ |= consumed > 0;
        lines_ = 0;
        if (!is_data && (!check_lines(consumed) || lines_ > kHeaderLinesMax)) parser_->code = http::error::bad_chunk;
        parser_->get().clear();

        const bool needs_input = parser_->code == http::error::need_more || parser_->code == http::error::need_buffer;
        has_failed_ = (parser_->code && !needs_input) || (consumed == 0 && unparsed_bytes() > kChunkHeaderBytesMax &&
                                                          parser_->code == http::error::need_more);
        if (!has_failed_ && consumed == 0) return shrink();
    }

    shrink();
    into.is_last = parser_->is_done() && !has_failed_;
    if (has_failed_) into.parse_error = HttpParseError::malformed;
    return true;
}

std::string format_http_date(std::time_t now) {
    std::tm parts{};
    ::gmtime_r(&now, &parts);
    char text[40];
    return {text, std::strftime(text, sizeof text, "%a, %d %b %Y %H:%M:%S GMT", &parts)};
}

std::string format_response_head(const HttpResponse& response, const HttpHeaders& extra_headers) {
    http::response<http::empty_body> head(static_cast<http::status>(response.status), 11);
    for (const HttpHeaders* headers : {&response.headers, &extra_headers})
        for (const auto& [name, value] : *headers) head.insert(name, value);
    std::ostringstream text;
    text << head.base();
    return text.str();
}

}  // namespace raftd::io::asio
