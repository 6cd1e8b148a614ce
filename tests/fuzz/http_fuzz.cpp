// Fuzzes the HTTP parser, whose result must not depend on chunk boundaries. Also fuzzes the gateway's
// routing, host check, authorization, record splitter and token file parser.
#include "gateway/api/routes.h"
#include "gateway/http/auth.h"
#include "io/asio/http_parser.h"
#include "tests/fuzz/require.h"
#include "view/records.h"

using namespace raftd;

namespace {

struct ParseSummary {
    std::string text;
    bool refused = false;
};

ParseSummary read_requests(std::string_view bytes, size_t chunk_size, std::vector<io::HttpRequest>* requests) {
    io::asio::HttpParser reader(8192);
    std::string text;
    bool has_head = false;
    while (!bytes.empty()) {
        reader.feed(bytes.substr(0, chunk_size));
        bytes.remove_prefix(std::min(chunk_size, bytes.size()));
        for (;;) {
            if (!has_head) {
                io::HttpRequest head;
                if (!reader.parse_headers(head)) break;
                if (head.parse_error != io::HttpParseError::none) return {text, true};
                text += head.method + " " + head.target + "\n";
                if (requests != nullptr) requests->push_back(head);
                has_head = true;
            }
            io::HttpBodyChunk body{};
            if (!reader.parse_body(body, 100)) break;
            require(body.bytes.size() <= 100);
            text += body.bytes;
            if (body.parse_error != io::HttpParseError::none) return {text, true};
            if (!body.is_last) continue;
            reader.start_next_request();
            has_head = false;
        }
    }
    return {text, false};
}

}  // namespace

extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t size) {
    const std::string_view bytes(reinterpret_cast<const char*>(data), size);
    std::vector<io::HttpRequest> requests;
    const ParseSummary at_once = read_requests(bytes, SIZE_MAX, &requests);
    for (size_t chunk_size : {size_t{1}, size_t{7}}) {
        const ParseSummary chunked = read_requests(bytes, chunk_size, nullptr);
        require(chunked.text.starts_with(at_once.text) || at_once.text.starts_with(chunked.text));
        require(chunked.text == at_once.text || chunked.refused || at_once.refused);
    }
    for (const io::HttpRequest& request : requests) {
        gateway::check_host_and_origin(request, {});
        gateway::ParsedRequest parsed;
        const auto rejection = gateway::parse_request(request.method, gateway::strip_authority(request.target), parsed);
        require(rejection.has_value() || parsed.route != nullptr);
        if (rejection) continue;
        // No tokens are configured.
        require(gateway::authorize({}, request, parsed) || !parsed.route->permission);
    }
    if (const auto tokens = conf::parse_tokens(bytes)) {
        const auto reparsed = conf::parse_tokens(conf::render_tokens(*tokens));
        require(reparsed && *reparsed == *tokens);
    }
    for (const auto framing : {view::Framing::lines, view::Framing::nul, view::Framing::length}) {
        view::RecordSplitter splitter(framing, 1000);
        std::vector<ByteView> records;
        if (splitter.feed(as_bytes(bytes.substr(0, size / 2)), records)) records.clear();
        if (splitter.feed(as_bytes(bytes.substr(size / 2)), records)) records.clear();
        if (!splitter.finish(records)) continue;
        for (ByteView record : records) require(record.size() <= 1000);
    }
    return 0;
}
