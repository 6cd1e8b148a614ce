#include "view/record_decoder.h"

#include <cstring>

#include "base/byte_order_mark.h"
#include "base/format.h"
#include "base/record_metadata.h"
#include "base/text.h"

namespace raftd::view {
namespace {

/// Returns `line` without a byte order mark and the white space of JSON around it.
std::string_view strip_line(std::string_view line) {
    constexpr std::string_view kSpace = " \t\r";
    line = strip_utf8_mark(line);
    line.remove_prefix(std::min(line.find_first_not_of(kSpace), line.size()));
    return line.substr(0, line.find_last_not_of(kSpace) + 1);
}

/// Like `input.find(separator)`, but faster for the usual separator of one byte.
size_t find_separator(std::string_view input, std::string_view separator) {
    if (separator.size() != 1 || input.empty()) return input.find(separator);
    const auto* found = static_cast<const char*>(std::memchr(input.data(), separator[0], input.size()));
    return found == nullptr ? input.npos : static_cast<size_t>(found - input.data());
}

/// Returns true if the input has keys before a separator, and needs no search for JSON.
bool has_only_separators(const RecordDecoder::Options& options) {
    return !options.metadata.key_separator.empty() && !options.format.is_json && !options.refuses_json_records;
}

/// Spares the JSON documents that are meant as data from being parsed.
bool may_have_condition(std::string_view input) {
    return input.find("expect_position\"") != input.npos || input.find("expect_key_lsn\"") != input.npos;
}

/// Returns the record in `input`, whose separator is at `key_end`. Encodes its key and `headers` into `metadata`.
DecodedRecord split_keyed(std::string_view input, size_t key_end, const RecordDecoder::Options& options,
                          std::string_view headers, std::string& metadata) {
    metadata.clear();
    RecordMetadata{.key = std::string_view(input.data(), key_end), .headers = headers}.encode(metadata);
    input.remove_prefix(key_end + options.metadata.key_separator.size());
    return {as_bytes(input), as_bytes(metadata), options.topic};
}

RecordSplitter make_splitter(const RecordDecoder::Options& options) {
    if (!options.has_inline_keys()) return {options.format.framing, options.record_bytes_max};

    // JSON takes up to six characters for a byte of data, and twelve for a byte of headers. A key may fill the batch.
    constexpr uint64_t kOtherFieldsBytes = 1u << 20;
    const uint64_t content_bytes = std::max(6 * options.record_bytes_max, options.batch_bytes_max / 2 * 3);
    return {options.format.framing, content_bytes + kOtherFieldsBytes};
}

/// Returns the size limit for the body of a batch with one record.
uint64_t single_body_bytes_max(const RecordDecoder::Options& options) {
    return std::max<uint64_t>(options.batch_bytes_max, body_bytes_for(1, options.record_bytes_max));
}

}  // namespace

Result<RecordHeader> parse_record_header(std::string_view text) {
    const size_t equals = text.find('=');
    const std::string_view name = text.substr(0, equals);

    // A name such as `app:source` is common, so a colon alone is suspicious only if there is no value. A space, `;` or
    // `?` after it shows that the `=` belongs to a value, as in `Content-Type:text/plain;charset=utf-8` or in a URL.
    const size_t colon = name.find(':');
    if (colon != name.npos && (equals == text.npos || name.find_first_of(" \t;?", colon) != name.npos))
        return error(Errc::bad_input, fmt::format("a header has the form NAME=VALUE, as in {}={}",
                                                  name.substr(0, colon), strip_line(text.substr(colon + 1))));
    return RecordHeader{name, equals == text.npos ? std::nullopt : std::optional(text.substr(equals + 1))};
}

Error record_too_large_error(uint64_t bytes, uint64_t record_bytes_max) {
    return error(Errc::bad_input, Reason::too_large,
                 fmt::format("a record is too large: {} bytes, but the limit is {}", bytes, record_bytes_max),
                 "raise record_bytes_max under [log] in each member's raftd.toml (up to 16MiB)");
}

RecordDecoder::RecordDecoder(Options options)
    : options_(std::move(options)),
      splitter_(make_splitter(options_)),
      router_({options_.topic, options_.ignores_topics, options_.is_conditional && !options_.is_atomic,
               options_.names.ignore_topics}),
      key_field_(options_.metadata.key_field) {
    const InputMetadata& given = options_.metadata;
    for (const std::string& header : given.headers) put_header(headers_, parse_record_header(header).value());
    common_metadata_ =
        RecordMetadata{.is_null = given.is_tombstone, .key = given.key, .headers = headers_}.encode_if_needed();

    // Larger headers need check_size().
    constexpr uint64_t kOverheadBytesMax = 64;  // the lengths and times in a batch and its metadata
    const uint64_t limit = single_body_bytes_max(options_);
    if (headers_.size() <= kRecordHeadersBytesMax)
        fitting_bytes_ =
            std::min(options_.record_bytes_max, limit - std::min(limit, common_metadata_.size() + kOverheadBytesMax));

    const bool looks_for_json = options_.refuses_json_records || options_.refuses_json_conditions;
    if (!options_.has_inline_keys() && !looks_for_json && !given.is_tombstone) always_valid_bytes_ = fitting_bytes_;
}

void RecordDecoder::feed(ByteView chunk) { split_ = splitter_.feed(chunk, pieces_); }

void RecordDecoder::finish() {
    split_ = splitter_.finish(pieces_);
    lacks_delimiter_ = !pieces_.empty() && options_.format.framing != Framing::raw;
}

bool RecordDecoder::has_open_record() const {
    if (!lacks_delimiter_ || !options_.has_json_objects()) return lacks_delimiter_;

    // A line with a key field is stored as it is, so the first half of a CRLF would still change it.
    const std::string_view last = as_text(pieces_.back()), object = strip_line(last);
    if (has_carriage_return_ && !last.ends_with('\r')) return true;
    return !object.empty() && !is_json_object(object);
}

void RecordDecoder::start_input() {
    // An assignment would keep the buffers of the strings.
    std::exchange(splitter_, make_splitter(options_));
    std::exchange(detector_, JsonRecordDetector());
    number_ = 0;
    lacks_delimiter_ = false;
    has_carriage_return_ = false;
    shrink();
}

void RecordDecoder::shrink() {
    std::exchange(storage_, InputRecord());
    splitter_.shrink();
    pieces_ = std::vector<ByteView>();
    position_ = 0;
}

void RecordDecoder::add_argument(ByteView argument) {
    has_arguments_ = true;
    pieces_.push_back(argument);
}

Result<const DecodedRecord*> RecordDecoder::decode_next() {
    while (position_ < pieces_.size()) {
        const std::string_view input = as_text(pieces_[position_]);
        ++position_;
        ++number_;
        if (number_ == 1) TRY_VOID(check_start(input));

        // A short line with a key and without a byte order mark cannot fail, and skips the steps of decode().
        const bool is_simple = !input.empty() && input.size() < fitting_bytes_ && input[0] != '\xef';
        if (is_simple && has_only_separators(options_)) {
            const std::string_view separator = options_.metadata.key_separator;
            if (const size_t key_end = find_separator(input, separator); key_end != input.npos) {
                record_ = split_keyed(input, key_end, options_, headers_, storage_.metadata);
                return &record_;
            }
        }

        const Result<bool> has_record = decode(input);
        if (!has_record) return locate(has_record.error());
        if (*has_record) return &record_;
    }

    pieces_.clear();
    position_ = 0;
    if (split_) return static_cast<const DecodedRecord*>(nullptr);
    number_ = splitter_.record_number();
    return split_.error();
}

Result<void> RecordDecoder::check() {
    const std::string_view separator = options_.metadata.key_separator;
    const uint64_t bytes_max = has_only_separators(options_) ? fitting_bytes_ : always_valid_bytes_;
    const auto is_valid = [&](std::string_view input) {
        return input.size() < bytes_max && find_separator(input, separator) != input.npos;
    };

    while (true) {
        for (; number_ != 0 && position_ < pieces_.size() && is_valid(as_text(pieces_[position_])); ++position_)
            ++number_;
        TRY(record, next());
        if (record == nullptr) return {};
    }
}

Error RecordDecoder::locate(Error cause) const {
    if (options_.format.framing == Framing::raw) return cause;

    const char* unit = options_.format.framing == Framing::lines ? "line" : "record";
    cause.message = fmt::format("{} {}: {}", has_arguments_ ? "argument" : unit, number_, cause.message);
    return cause;
}

/// Sets `record_` and returns true, unless `input` has no record.
Result<bool> RecordDecoder::decode(std::string_view input) {
    if (options_.format.is_json) return decode_json(input);
    if (options_.refuses_json_records || (options_.refuses_json_conditions && may_have_condition(input)))
        TRY_VOID(check_not_json(input));
    if (!options_.metadata.key_separator.empty()) return decode_keyed(input);
    if (!options_.metadata.key_field.empty()) return decode_key_field(input);

    if (options_.metadata.is_tombstone && !input.empty())
        return error(Errc::bad_input, "a tombstone cannot have data", "send an empty body");
    record_ = {as_bytes(input), as_bytes(common_metadata_), options_.topic};
    TRY_VOID(check_size());
    return true;
}

Result<bool> RecordDecoder::decode_json(std::string_view line) {
    if (!line.starts_with('{') && strip_line(line).empty()) return false;

    const OptionNames& names = options_.names;
    Result<std::optional<InputRecord>> parsed = parse_record_json(line);
    if (!parsed && !is_utf8(line)) return error(Errc::bad_input, "the text is not UTF-8, which JSON requires");
    if (!parsed && parsed.error().hint.empty())
        return error(Errc::bad_input, parsed.error().message,
                     fmt::format(R"({0}jsonl expects one object such as {{"data":"text"}} on each line; {0}lines, )"
                                 "the default of raftctl, stores each line as it is",
                                 names.format));
    if (!parsed) return parsed.error();
    if (!*parsed) return false;
    storage_ = std::move(**parsed);

    // A condition may concern a topic that the append does not write.
    if (storage_.is_condition()) {
        if (!options_.is_atomic) return error(Errc::bad_input, fmt::format("a condition requires {}", names.atomic));
        if (options_.ignores_topics)
            return error(Errc::bad_input,
                         fmt::format("a condition names a topic, so it cannot be used with {}", names.ignore_topics));
        record_ = {
            {},          {}, storage_.topic, storage_.topic_id, storage_.expected_position, storage_.expected_key_lsn,
            storage_.key};
        return true;
    }

    TRY(topic, router_.route(storage_.topic));
    storage_.topic = std::move(topic);
    record_ = {as_bytes(storage_.data), as_bytes(storage_.metadata), storage_.topic};
    TRY_VOID(check_size());
    return true;
}

Result<bool> RecordDecoder::decode_keyed(std::string_view input) {
    // Concatenated files have marks after the first line too. Length prefixes imply binary keys.
    if (options_.format.framing != Framing::length) input = strip_utf8_mark(input);

    const std::string& separator = options_.metadata.key_separator;
    const size_t key_end = input.find(separator);
    if (key_end == input.npos) {
        if (is_blank_line(input)) return false;
        return error(Errc::bad_input, "the key separator is missing");
    }

    record_ = split_keyed(input, key_end, options_, headers_, storage_.metadata);
    TRY_VOID(check_size());
    return true;
}

Result<bool> RecordDecoder::decode_key_field(std::string_view input) {
    if (options_.format.framing != Framing::length) input = strip_utf8_mark(input);
    if (!input.starts_with('{') && is_blank_line(input)) return false;
    has_carriage_return_ = input.ends_with('\r');

    TRY(key, key_field_.find(input));
    storage_.metadata.clear();
    RecordMetadata{.key = key, .headers = headers_}.encode(storage_.metadata);
    record_ = {as_bytes(input), as_bytes(storage_.metadata), options_.topic};
    if (input.size() + key.size() >= fitting_bytes_) TRY_VOID(check_size());
    return true;
}

bool RecordDecoder::is_blank_line(std::string_view input) const {
    return options_.format.framing == Framing::lines && !has_arguments_ && strip_line(input).empty();
}

/// Checks the first record of an input for signs that all of it is split in the wrong places.
Result<void> RecordDecoder::check_start(std::string_view input) const {
    const Framing framing = options_.format.framing;
    const bool is_text = framing == Framing::lines || framing == Framing::nul || options_.refuses_json_records;
    if (is_text && !has_arguments_ && is_utf16(input))
        return error(Errc::bad_input, fmt::format("the input {}", kUtf16Problem),
                     fmt::format("convert it with iconv -f UTF-16 -t UTF-8; {}length takes records of any bytes",
                                 options_.names.format));

    // Some spreadsheets end lines with a carriage return alone. All rows would then become the value of the first key.
    if (framing != Framing::lines || !lacks_delimiter_ || !options_.has_inline_keys()) return {};
    const bool has_more_lines = options_.has_json_objects()
                                    ? input.find("}\r{") != input.npos
                                    : input.find(options_.metadata.key_separator, input.find('\r')) != input.npos;
    if (!has_more_lines) return {};
    return error(Errc::bad_input, "the lines of the input end with a carriage return, but need a newline",
                 R"(convert them with tr '\r' '\n')");
}

Result<void> RecordDecoder::check_not_json(std::string_view input) {
    for (size_t start = 0, end = 0; start < input.size(); start = end + 1) {
        end = std::min(input.find('\n', start), input.size());
        if (!detector_.add_line(input.substr(start, end - start), options_.refuses_json_records)) continue;

        const OptionNames& names = options_.names;
        return error(
            Errc::bad_input, "the atomic input has a JSON record or condition, but no format is named",
            fmt::format("add {}jsonl to apply its topics and conditions, or {}", names.format, names.keep_as_data));
    }
    return {};
}

Result<void> RecordDecoder::check_size() const {
    if (record_.data.size() > options_.record_bytes_max)
        return record_too_large_error(record_.data.size(), options_.record_bytes_max);
    if (record_.metadata.size() > kRecordHeadersBytesMax) {
        const size_t header_bytes = RecordMetadata::decode(record_.metadata).value().headers.size();
        if (header_bytes > kRecordHeadersBytesMax)
            return error(Errc::bad_input, Reason::too_large,
                         fmt::format("the headers of a record are too large: {} bytes, but the limit is {}",
                                     header_bytes, kRecordHeadersBytesMax),
                         "put large values into the data of the record");
    }
    if (record_.metadata.empty() || record_.data.size() + record_.metadata.size() <= fitting_bytes_) return {};

    const uint64_t bytes =
        body_bytes_for(1, record_.data.size()) + encode_metadata_block(kNoProducerTime, {&record_.metadata, 1}).size();
    if (bytes <= single_body_bytes_max(options_)) return {};
    return error(Errc::bad_input, Reason::too_large,
                 fmt::format("a record is too large: {} bytes with its key and headers, but the limit is {}", bytes,
                             single_body_bytes_max(options_)));
}

}  // namespace raftd::view
