// Parses a record in JSON. The input may come from any HTTP client, so the parser handles events instead of building a
// document, which can take many times the memory of its text. `raftctl append` parses each line of a file twice, so
// this file uses Boost.JSON, which is several times faster than the library that the other files use.
#include <bit>
#include <boost/json/basic_parser_impl.hpp>
#include <boost/json/src.hpp>

#include "base/bare_name.h"
#include "base/byte_order_mark.h"
#include "base/format.h"
#include "base/record_metadata.h"
#include "base/topic.h"
#include "view/records.h"

namespace raftd::view {
namespace {

/// The kind of JSON value that the parser is in.
enum class Place : uint8_t { outside, record, headers, header, gap };

/// The meaning of a field. Each of the first five holds bytes.
enum class Role : uint8_t {
    data,
    key,
    topic,
    header_name,
    header_value,
    tombstone,
    headers,
    schema,
    position,
    assigned,   // by the cluster, like `position`
    continued,  // by a read, and ignored as well
    expect_position,
    expect_key_lsn,
    topic_id,
    gap,
    gap_bound,
    truncation,  // a read has omitted a part of the record
    unknown,
};

struct RecordField {
    std::string_view name;
    Place place;
    Role role;
    bool is_base64 = false;
};

/// The most frequent fields come first.
constexpr RecordField kRecordFields[] = {
    {"data", Place::record, Role::data},
    {"key", Place::record, Role::key},
    {"topic", Place::record, Role::topic},
    {"data_base64", Place::record, Role::data, true},
    {"schema", Place::record, Role::schema},
    {"lsn", Place::record, Role::assigned},
    {"timestamp_ms", Place::record, Role::assigned},
    {"position", Place::record, Role::position},
    {"continued", Place::record, Role::continued},
    {"name", Place::header, Role::header_name},
    {"value", Place::header, Role::header_value},
    {"headers", Place::record, Role::headers},
    {"key_base64", Place::record, Role::key, true},
    {"name_base64", Place::header, Role::header_name, true},
    {"value_base64", Place::header, Role::header_value, true},
    {"tombstone", Place::record, Role::tombstone},
    {"expect_position", Place::record, Role::expect_position},
    {"expect_key_lsn", Place::record, Role::expect_key_lsn},
    {"topic_id", Place::record, Role::topic_id},
    {"gap", Place::record, Role::gap},
    {"first_lsn", Place::gap, Role::gap_bound},
    {"last_lsn", Place::gap, Role::gap_bound},
    {"size", Place::record, Role::truncation},
    {"key_size", Place::record, Role::truncation},
    {"headers_omitted", Place::record, Role::truncation},
};

/// A set of kRecordFields has one bit for each.
using FieldSet = uint32_t;
constexpr FieldSet fields_with(Role role) {
    FieldSet fields = 0;
    for (size_t i = 0; i < std::size(kRecordFields); ++i)
        if (kRecordFields[i].role == role) fields |= FieldSet{1} << i;
    return fields;
}
constexpr FieldSet kGapField = fields_with(Role::gap), kSchemaField = fields_with(Role::schema);
constexpr FieldSet kPositionField = fields_with(Role::position);
constexpr FieldSet kConditionFields =
    kSchemaField | fields_with(Role::topic) | fields_with(Role::topic_id) | fields_with(Role::expect_position);
constexpr FieldSet kKeyConditionFields = kConditionFields | fields_with(Role::key) | fields_with(Role::expect_key_lsn);

/// Receives the events of boost::json::basic_parser. A handler returns false to stop the parser.
class RecordHandler {
public:
    using Text = boost::json::string_view;
    using Code = boost::system::error_code;
    // NOLINTBEGIN(readability-identifier-naming): the parser requires these names.
    static constexpr size_t max_array_size = SIZE_MAX, max_object_size = SIZE_MAX;
    static constexpr size_t max_string_size = SIZE_MAX, max_key_size = SIZE_MAX;
    // NOLINTEND(readability-identifier-naming)

    /// Returns why a handler has stopped the parser, or an empty string.
    const std::string& problem() const { return problem_; }
    /// Returns the result of parse_record_json(). Requires that the parser has accepted the line.
    Result<std::optional<InputRecord>> finish();

    // The parser passes a text with escapes in several parts.
    bool on_key_part(Text part, size_t, Code&) {
        constexpr size_t kShownBytesMax = 64;
        name_.append(part.data(), std::min(part.size(), kShownBytesMax - name_.size()));
        return true;
    }
    bool on_key(Text last, size_t size, Code& code) {
        if (last.size() != size) on_key_part(last, size, code);
        const bool is_known = select(last.size() == size ? std::string_view(last.data(), size) : name_, code);
        name_.clear();
        return is_known;
    }
    bool on_string_part(Text part, size_t, Code&) {
        text_.append(part.data(), part.size());
        return true;
    }
    bool on_string(Text last, size_t, Code& code) {
        text_.append(last.data(), last.size());
        const bool is_accepted = has_bytes() ? set_bytes(code) : ignore(code);
        text_.clear();
        return is_accepted;
    }
    bool on_bool(bool value, Code& code) {
        if (role_ == Role::continued) return true;
        is_tombstone_ = value;
        return role_ == Role::tombstone || reject(code);
    }
    bool on_null(Code& code) { return has_bytes() || ignore(code); }
    bool on_uint64(uint64_t value, Text, Code& code);
    bool on_int64(int64_t value, Text text, Code& code) {
        return value < 0 ? reject(code) : on_uint64(static_cast<uint64_t>(value), text, code);
    }
    bool on_double(double, Text, Code& code) { return reject(code); }
    bool on_object_begin(Code& code) {
        if (place_ == Place::outside) return enter(Place::record);
        if (place_ == Place::headers) return enter(Place::header);
        return role_ == Role::gap ? enter(Place::gap) : reject(code);
    }
    bool on_object_end(size_t, Code& code);
    bool on_array_begin(Code& code) { return role_ == Role::headers ? enter(Place::headers) : reject(code); }
    bool on_array_end(size_t, Code&) { return enter(Place::record); }

    static bool on_document_begin(Code&) { return true; }
    static bool on_document_end(Code&) { return true; }
    static bool on_number_part(Text, Code&) { return true; }
    static bool on_comment_part(Text, Code&) { return true; }
    static bool on_comment(Text, Code&) { return true; }

private:
    Result<std::optional<InputRecord>> finish_condition();
    bool select(std::string_view name, Code& code);
    bool set_bytes(Code& code);
    bool reject(Code& code);

    bool has_bytes() const { return role_ <= Role::header_value; }
    std::optional<std::string>& bytes_of(Role role) { return bytes_[static_cast<size_t>(role)]; }
    bool enter(Place place) {
        place_ = place;
        role_ = Role::unknown;
        return true;
    }
    /// Accepts the current field only if the cluster assigns it.
    bool ignore(Code& code) { return role_ == Role::assigned || role_ == Role::position || reject(code); }
    /// Stops the parser. The message is `field NAME` followed by `problem`.
    bool stop_at(std::string_view name, std::string_view problem, Code& code) {
        return stop(fmt::format("field {} {}", quote_json(name), problem), code);
    }
    bool stop(std::string problem, Code& code) {
        problem_ = std::move(problem);
        code = boost::json::error::syntax;
        return false;
    }

    Place place_ = Place::outside;
    const RecordField* field_ = nullptr;  // the latest one
    Role role_ = Role::unknown;           // of the value that follows
    FieldSet record_fields_ = 0;          // those of the outermost object so far
    std::string name_, text_;             // the parts of a field's name and of a string so far
    std::string headers_, problem_;
    std::optional<std::string> bytes_[static_cast<size_t>(Role::header_value) + 1];
    TopicId topic_id_ = kNoTopic;
    Position expected_position_{};
    std::optional<Lsn> expected_key_lsn_;
    bool is_tombstone_ = false;
};

constexpr std::string_view kUnknownField = "is unknown or has the wrong type";
constexpr std::string_view kRepeatedField = "repeats an earlier field";

/// Makes `name` the current field, or stops the parser if that is unknown or repeated.
bool RecordHandler::select(std::string_view name, Code& code) {
    const size_t size = name.size();
    FieldSet bit = 1;
    for (const RecordField& field : kRecordFields) {
        if (field.name.size() != size || field.place != place_ || field.name != name) {
            bit <<= 1;
            continue;
        }

        field_ = &field;
        role_ = field.role;
        if (place_ != Place::record) return true;
        if ((record_fields_ & bit) != 0) return stop_at(name, kRepeatedField, code);
        record_fields_ |= bit;
        return true;
    }
    return stop_at(name.substr(0, 64), kUnknownField, code);
}

bool RecordHandler::set_bytes(Code& code) {
    std::optional<std::string>& target = bytes_of(role_);
    if (target) return stop_at(field_->name, kRepeatedField, code);

    if (field_->is_base64)
        target = decode_base64(text_);
    else
        target.emplace(std::move(text_));
    return target || stop_at(field_->name, "is not valid Base64", code);
}

bool RecordHandler::on_uint64(uint64_t value, Text, Code& code) {
    switch (role_) {
        case Role::gap_bound: return true;
        case Role::schema: return value == 1 || stop(fmt::format("schema {} is not supported", value), code);
        case Role::topic_id: topic_id_ = TopicId{value}; return value != 0 || reject(code);
        case Role::expect_position: expected_position_ = Position{value}; return value != 0 || reject(code);
        case Role::expect_key_lsn: expected_key_lsn_ = Lsn{value}; return true;
        default: return ignore(code);
    }
}

bool RecordHandler::on_object_end(size_t, Code& code) {
    if (place_ != Place::header) return enter(Place::record);

    std::optional<std::string>&name = bytes_of(Role::header_name), &value = bytes_of(Role::header_value);
    if (!name) return stop(R"(a header needs "name" or "name_base64")", code);
    put_header(headers_, {*name, value});
    name.reset();
    value.reset();
    return enter(Place::headers);
}

/// Stops the parser at a value of the wrong type.
bool RecordHandler::reject(Code& code) {
    if (place_ == Place::outside) return stop("a record must be a JSON object", code);
    if (place_ == Place::headers) return stop("a header must be a JSON object", code);
    if (has_bytes()) return stop_at(field_->name, "must be a string", code);

    switch (role_) {
        case Role::truncation: return stop("the record was truncated when it was read", code);
        case Role::topic_id:
        case Role::expect_position: return stop_at(field_->name, "must be a positive integer", code);
        case Role::expect_key_lsn: return stop_at(field_->name, "must be an LSN or 0", code);
        case Role::headers:
            return stop_at(field_->name, R"(must be an array such as [{"name":"a","value":"b"}])", code);
        default: return stop_at(field_->name, kUnknownField, code);
    }
}

Result<std::optional<InputRecord>> RecordHandler::finish() {
    // An HTTP read reports a gap in a line of its own. Such a line is skipped, so that the output of a read can be
    // appended again.
    if ((record_fields_ & kGapField) != 0) {
        if ((record_fields_ & ~(kGapField | kSchemaField)) != 0)
            return error(Errc::bad_input, "a gap cannot have the fields of a record");
        return std::optional<InputRecord>();
    }
    if (topic_id_ != kNoTopic || expected_position_ != Position{} || expected_key_lsn_) return finish_condition();

    std::optional<std::string>&data = bytes_of(Role::data), &topic = bytes_of(Role::topic);
    if (is_tombstone_ && data && !data->empty()) return error(Errc::bad_input, "a tombstone cannot have data");
    if (!is_tombstone_ && !data)
        return error(Errc::bad_input, R"(the record needs "data", "data_base64" or "tombstone":true)");
    if (topic) TRY_VOID(check_topic_text(*topic));
    // A line with a position comes from a read, which names partition 0 without `@0`.
    if (topic && (record_fields_ & kPositionField) != 0 && is_bare_name(*topic)) *topic += "@0";

    Result<std::optional<InputRecord>> result{std::optional<InputRecord>()};
    InputRecord& record = result->emplace();
    if (data) record.data.swap(*data);
    if (topic) record.topic.swap(*topic);
    if (const std::optional<std::string>& key = bytes_of(Role::key); key || is_tombstone_ || !headers_.empty())
        RecordMetadata{.is_null = is_tombstone_, .key = key, .headers = headers_}.encode(record.metadata);
    return result;
}

Result<std::optional<InputRecord>> RecordHandler::finish_condition() {
    // A condition refers to the time before the append. On a record, it would seem to refer to that record.
    const FieldSet others = record_fields_ & ~(expected_key_lsn_ ? kKeyConditionFields : kConditionFields);
    const char* const rule = expected_key_lsn_ ? R"("expect_key_lsn" needs a line of its own)"
                                               : R"("expect_position" and "topic_id" need a line of their own)";
    if (others != 0)
        return error(Errc::bad_input,
                     fmt::format("{}, without {}", rule, quote_json(kRecordFields[std::countr_zero(others)].name)));

    const std::optional<std::string>& key = bytes_of(Role::key);
    if (expected_key_lsn_ && !key) return error(Errc::bad_input, R"("expect_key_lsn" needs "key" or "key_base64")");

    std::optional<std::string>& topic = bytes_of(Role::topic);
    if (!topic) return error(Errc::bad_input, R"(a condition needs "topic")", R"(add "topic" to the line)");
    TRY_VOID(check_topic_text(*topic));
    return std::optional(
        InputRecord{"", "", std::move(*topic), topic_id_, expected_position_, expected_key_lsn_, key.value_or("")});
}

}  // namespace

Result<std::optional<InputRecord>> parse_record_json(std::string_view line) {
    const std::string_view text = strip_utf8_mark(line);
    boost::json::basic_parser<RecordHandler> parser{boost::json::parse_options()};
    RecordHandler::Code code;
    // The parser stops without an error before anything that follows the object.
    const size_t parsed = parser.write_some(false, text.data(), text.size(), code);
    if (!code && parsed == text.size()) return parser.handler().finish();

    if (!parser.handler().problem().empty()) return error(Errc::bad_input, parser.handler().problem());
    return error(Errc::bad_input, fmt::format("invalid JSON at byte {}", line.size() - text.size() + parsed + 1));
}

Result<std::string> LineRouter::route(const std::string& named) {
    // The output of a read names partition 0 without `@0`.
    const bool is_default =
        named.empty() || (!options_.topic.empty() && Scope(named).name() == Scope(options_.topic).name());
    const std::string& topic = options_.ignores_topics || is_default ? options_.topic : named;
    if (!options_.topic.empty() && topic != options_.topic)
        return error(Errc::bad_input,
                     fmt::format("the record belongs to topic {}, not to {}", Scope(topic).name(), options_.topic),
                     fmt::format("add {} to copy the records into {}, or name no topic to keep their own",
                                 options_.ignore_option, options_.topic));

    if (!first_) first_ = topic;
    if (options_.requires_one_topic && topic != *first_)
        return error(Errc::bad_input, "the records of a conditional append must all have the same topic",
                     "make the append atomic, or append the records of each topic separately");
    return topic;
}

}  // namespace raftd::view
