// Fuzzes the HTTP parser, whose result must not depend on chunk boundaries. Also fuzzes the gateway's
// routing, host check, authorization, record splitter and JSON record parser.
#include "base/record_metadata.h"
#include "gateway/api/routes.h"
#include "gateway/http/auth.h"
#include "io/asio/http_parser.h"
#include "tests/fuzz/require.h"
#include "view/record_decoder.h"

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

/// A valid line must keep its meaning when it is formatted for a reader and parsed again.
void check_json_record(std::string_view line) {
    const auto parsed = view::parse_record_json(line);
    if (!parsed) return;
    const std::optional<view::InputRecord>& record = *parsed;
    if (!record || record->metadata.size() > 64u << 10) return;
    const ByteView item = as_bytes(record->metadata);
    require(item.empty() || RecordMetadata::decode(item));
    const auto copy = view::parse_record_json(view::format_record_json(
        1, 1, as_bytes(record->data), view::DataEncoding::automatic, UINT64_MAX, {.metadata = item}));
    require(copy && *copy && (*copy)->data == record->data && (*copy)->metadata == record->metadata);
}

/// Returns the keys and data that `input` has if it arrives in chunks of `chunk_bytes`, up to the first error.
std::string decode_in_chunks(const view::RecordDecoder::Options& options, std::string_view input, size_t chunk_bytes) {
    view::RecordDecoder decoder(options);
    std::string text;
    for (bool has_ended = false; !has_ended; input.remove_prefix(std::min(chunk_bytes, input.size()))) {
        has_ended = input.empty();
        if (has_ended)
            decoder.finish();
        else
            decoder.feed(as_bytes(input.substr(0, chunk_bytes)));

        auto record = decoder.next();
        for (; record && *record != nullptr; record = decoder.next())
            text.append(as_text((*record)->metadata)).append(as_text((*record)->data));
        if (!record) return text + "!" + std::to_string(decoder.number());
    }
    return text;
}

void check_decoder(std::string_view input) {
    using Options = view::RecordDecoder::Options;
    for (Options options :
         {Options{.format = {.is_json = true}, .is_atomic = true}, Options{.refuses_json_records = true},
          Options{.metadata = {.key_separator = ":"}}, Options{.metadata = {.key_field = "key"}}}) {
        options.record_bytes_max = options.batch_bytes_max = 1000;
        require(decode_in_chunks(options, input, 3) == decode_in_chunks(options, input, SIZE_MAX));
    }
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
        const auto rejection =
            gateway::parse_request(request.method, gateway::strip_authority(request.target), {}, parsed);
        require(rejection.has_value() || parsed.route != nullptr);
        if (rejection) continue;
        // No tokens are configured.
        require(gateway::authorize({}, request, parsed) || !parsed.route->permission);
    }
    for (size_t start = 0, end = 0; start < size; start = end + 1) {
        end = std::min(bytes.find('\n', start), size);
        check_json_record(bytes.substr(start, end - start));
    }
    check_decoder(bytes);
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
