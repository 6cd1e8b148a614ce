#include "io/asio/http_text.h"

#include <algorithm>
#include <boost/beast/http/buffer_body.hpp>
#include <boost/beast/http/empty_body.hpp>
#include <boost/beast/http/parser.hpp>
#include <boost/beast/http/write.hpp>
#include <sstream>

namespace raftd::io::asio {
namespace {

namespace beast = boost::beast;
namespace http = boost::beast::http;

/// Of a chunk's own line, and of what follows the last chunk: nobody needs more.
constexpr size_t kChunkHeadBytesMax = 8192;
/// A parsed header takes about 100 bytes of memory, however short the header is.
constexpr size_t kHeaderLinesMax = 128;
constexpr size_t kKeptInputBytes = 2048;

std::string lower(std::string_view text) {
    std::string out(text);
    std::transform(out.begin(), out.end(), out.begin(),
                   [](char c) { return c >= 'A' && c <= 'Z' ? static_cast<char>(c + 32) : c; });
    return out;
}

HttpFault fault_of(const beast::error_code& code) {
    return code == http::error::header_limit ? HttpFault::head_too_long : HttpFault::malformed;
}

}  // namespace

struct HttpReader::Parser : http::request_parser<http::buffer_body> {
    beast::error_code code;
};

HttpReader::HttpReader(uint32_t head_bytes_max) : head_bytes_max_(head_bytes_max) { next(); }
HttpReader::~HttpReader() = default;

void HttpReader::next() {
    parser_ = std::make_unique<Parser>();
    parser_->header_limit(head_bytes_max_);
    parser_->body_limit(boost::none);  // who reads the body knows how much it may have
    head_bytes_ = lines_ = 0;
    release_input();
    expects_continue_ = old_ = head_only_ = broken_ = has_parsed_body_ = false;
}

bool HttpReader::body_done() const { return parser_->is_done(); }
bool HttpReader::keep_alive() const { return !broken_ && parser_->is_done() && parser_->keep_alive(); }

/// Bytes that the parser took; its code is set.
size_t HttpReader::parse() {
    parser_->code = {};
    const size_t taken =
        parser_->put(boost::asio::const_buffer(input_.data() + parsed_, left()), parser_->code);
    parsed_ += taken;
    return taken;
}

/// Counts the lines in the last `bytes` that were parsed. Returns false if they contain a folded line or a
/// bare CR or LF, which a proxy may interpret differently (RFC 9112, sections 2.2 and 5.2).
bool HttpReader::check_lines(size_t bytes) {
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
void HttpReader::release_input() {
    if (input_.capacity() <= std::max(kKeptInputBytes, 4 * left())) return;
    std::string(input_, std::exchange(parsed_, 0)).swap(input_);
}

bool HttpReader::take_head(HttpRequest& into) {
    // Some clients send an empty line after a body; it isn't the begin of anything.
    const auto rest = [this] { return std::string_view(input_).substr(parsed_); };
    while (head_bytes_ == 0 && rest().starts_with("\r\n")) parsed_ += 2;
    if (head_bytes_ == 0 && rest() == "\r") return false;
    while (!parser_->is_header_done()) {
        if (left() == 0) return false;
        const size_t taken = parse();
        head_bytes_ += taken;
        if (!check_lines(taken)) parser_->code = http::error::bad_line_ending;
        const bool more = parser_->code == http::error::need_more;
        const bool long_head =
            head_bytes_ + (more ? left() : 0) > head_bytes_max_ || lines_ > kHeaderLinesMax;
        if (more && !long_head) return false;
        if (parser_->code || long_head) {
            broken_ = true;
            into.fault = long_head ? HttpFault::head_too_long : fault_of(parser_->code);
            parser_->get().clear();
            return true;
        }
    }
    const auto& head = parser_->get();
    into.method = head.method_string();
    head_only_ = head.method() == http::verb::head;
    if (head_only_) into.method = "GET";
    into.target = head.target();
    for (const auto& field : head) into.fields.emplace_back(lower(field.name_string()), field.value());
    old_ = head.version() < 11;
    expects_continue_ = !old_ && lower(into.field("expect")) == "100-continue";
    const bool coded = head.find(http::field::transfer_encoding) != head.end();
    const bool clear =
        !coded || (parser_->chunked() && !old_ && lower(into.field("transfer-encoding")) == "chunked" &&
                   head.find(http::field::content_length) == head.end());
    if (!clear || head.version() > 11) {
        broken_ = true;
        into.fault = HttpFault::malformed;
    }
    if (!parser_->chunked()) into.body_bytes = parser_->content_length().value_or(0);
    parser_->get().clear();
    return true;
}

bool HttpReader::take_body(HttpBody& into, size_t bytes_max) {
    // All of the room is made at once: a body may come in chunks of a byte.
    size_t used = into.bytes.size();
    const bool is_small_read = bytes_max <= kSmallReadBytes;
    bytes_max = std::min(bytes_max, used + left());
    const auto shrink = [&] {
        into.bytes.resize(used);
        if (is_small_read) release_input();
        return used != 0;
    };
    while (!parser_->is_done() && !broken_) {
        if (left() == 0 || used >= bytes_max) return shrink();
        // Beast asserts if it sees the last chunk twice with fewer than the five bytes of an empty body.
        if (parser_->chunked() && !has_parsed_body_ && left() < 5 && input_[parsed_] == '0') return shrink();
        into.bytes.resize(bytes_max);
        auto& body = parser_->get().body();
        body.data = into.bytes.data() + used;
        body.size = bytes_max - used;
        const size_t taken = parse();
        // Each call parses either body bytes or one chunk header. The last chunk header includes the
        // trailers.
        const bool is_data = std::exchange(used, bytes_max - body.size) != bytes_max - body.size;
        has_parsed_body_ |= taken > 0;
        lines_ = 0;
        if (!is_data && (!check_lines(taken) || lines_ > kHeaderLinesMax))
            parser_->code = http::error::bad_chunk;
        parser_->get().clear();
        const bool waits =
            parser_->code == http::error::need_more || parser_->code == http::error::need_buffer;
        broken_ = (parser_->code && !waits) ||
                  (taken == 0 && left() > kChunkHeadBytesMax && parser_->code == http::error::need_more);
        if (!broken_ && taken == 0) return shrink();
    }
    shrink();
    into.last = parser_->is_done() && !broken_;
    if (broken_) into.fault = HttpFault::malformed;
    return true;
}

std::string http_date(std::time_t now) {
    std::tm parts{};
    ::gmtime_r(&now, &parts);
    char text[40];
    return {text, std::strftime(text, sizeof text, "%a, %d %b %Y %H:%M:%S GMT", &parts)};
}

std::string http_head(const HttpAnswer& answer, const HttpFields& more) {
    http::response<http::empty_body> head(static_cast<http::status>(answer.status), 11);
    for (const HttpFields* fields : {&answer.fields, &more})
        for (const auto& [name, value] : *fields) head.insert(name, value);
    std::ostringstream text;
    text << head.base();
    return text.str();
}

}  // namespace raftd::io::asio
