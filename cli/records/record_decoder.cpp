#include "cli/records/record_decoder.h"

#include "base/record_metadata.h"

namespace raftd::cli {

RecordDecoder::RecordDecoder(const MetadataFlags& flags, view::LineRouter::Options topics)
    : flags_(flags), router_(topics), topic_(topics.topic) {
    for (const std::string_view header : flags.headers) {
        const size_t equals = header.find('=');
        put_header(headers_, {header.substr(0, equals),
                              equals == header.npos ? std::nullopt : std::optional(header.substr(equals + 1))});
    }

    RecordMetadata metadata{.is_null = flags.tombstone, .headers = headers_};
    if (!flags.key.empty()) metadata.key = flags.key;
    record_.metadata = metadata.encode_if_needed();
}

Result<std::optional<DecodedRecord>> RecordDecoder::decode(ByteView input) {
    if (flags_.is_json) {
        TRY(parsed, view::parse_record_json(as_text(input)));
        if (!parsed) return std::optional<DecodedRecord>();

        // A condition may concern a topic that the append does not write.
        if (parsed->is_condition()) {
            record_ = std::move(*parsed);
            return std::optional(DecodedRecord{{}, {}, record_.topic, record_.topic_id, record_.expected_position});
        }

        TRY(topic, router_.route(parsed->topic));
        topic_ = std::move(topic);
        record_ = std::move(*parsed);
        input = as_bytes(record_.data);
    } else if (!flags_.key_separator.empty()) {
        const size_t key_end = as_text(input).find(flags_.key_separator);
        if (key_end == std::string_view::npos) return error(Errc::bad_input, "the key separator is missing");
        record_.metadata.clear();
        RecordMetadata{.key = as_text(input.first(key_end)), .headers = headers_}.encode(record_.metadata);
        input = input.subspan(key_end + flags_.key_separator.size());
    }

    return std::optional(DecodedRecord{input, as_bytes(record_.metadata), topic_});
}

}  // namespace raftd::cli
