// Parses a record in JSON. The input may come from any HTTP client, so the parser handles events instead of building a
// document, which can take many times the memory of its text.
#include <nlohmann/json.hpp>
#include <set>

#include "base/bare_name.h"
#include "base/format.h"
#include "base/record_metadata.h"
#include "base/topic.h"
#include "view/records.h"

namespace raftd::view {
namespace {

/// Receives the events of nlohmann::json::sax_parse(). A handler returns false to stop the parser.
class RecordParser {
public:
    Result<std::optional<InputRecord>> parse(std::string_view line) {
        if (!nlohmann::json::sax_parse(line, this)) return error(Errc::bad_input, std::move(problem_));
        // The parser treats a NUL byte as the end of its input, and would drop whatever follows.
        if (const size_t at = line.find('\0'); at != line.npos)
            return error(Errc::bad_input, fmt::format("invalid JSON at byte {}", at + 1));

        // An HTTP read reports a gap in a line of its own. Such a line is skipped, so that the output of a read can be
        // appended again.
        if (record_fields_.erase("gap") != 0) {
            record_fields_.erase("schema");
            if (!record_fields_.empty()) return error(Errc::bad_input, "a gap cannot have the fields of a record");
            return std::optional<InputRecord>();
        }

        if (topic_id_ != kNoTopic || expected_position_ != Position{}) return finish_condition();

        if (is_tombstone_ && !data_.value_or("").empty()) return error(Errc::bad_input, "a tombstone cannot have data");
        if (!is_tombstone_ && !data_)
            return error(Errc::bad_input, R"(the record needs "data", "data_base64" or "tombstone":true)");
        if (topic_) TRY_VOID(check_topic_text(*topic_));
        // A line with a position comes from a read, which names partition 0 without `@0`.
        if (topic_ && record_fields_.contains("position") && is_bare_name(*topic_)) *topic_ += "@0";

        const RecordMetadata metadata{.is_null = is_tombstone_, .key = key_, .headers = headers_};
        return std::optional(
            InputRecord{std::move(data_).value_or(""), metadata.encode_if_needed(), std::move(topic_).value_or("")});
    }

    bool key(std::string& name) {
        field_ = std::move(name);
        // The parser stops at the value of an unknown field, so the set stays small.
        return place_ != Place::record || record_fields_.insert(field_).second || stop_at_repetition();
    }
    bool string(std::string& text) {
        std::optional<std::string>* const target = find_bytes();
        if (target == nullptr) return ignore();
        if (*target) return stop_at_repetition();
        *target = field_.ends_with(kBase64Suffix) ? decode_base64(text) : std::move(text);
        return *target || stop(fmt::format("field {} is not valid Base64", quote_json(field_)));
    }
    bool boolean(bool value) {
        if (place_ != Place::record || field_ != "tombstone") return reject();
        is_tombstone_ = value;
        return true;
    }
    bool null() { return find_bytes() != nullptr || ignore(); }
    bool number_unsigned(uint64_t value) {
        if (place_ == Place::gap) return field_ == "first_lsn" || field_ == "last_lsn" || reject();
        if (is_in_condition()) return set_condition(value);
        if (place_ != Place::record || field_ != "schema") return ignore();
        return value == 1 || stop(fmt::format("schema {} is not supported", value));
    }
    bool number_integer(int64_t) { return reject(); }
    bool number_float(double, const std::string&) { return reject(); }
    bool binary(nlohmann::json::binary_t&) { return reject(); }
    bool start_object(size_t) {
        if (place_ == Place::outside)
            place_ = Place::record;
        else if (place_ == Place::headers)
            place_ = Place::header;
        else if (place_ == Place::record && field_ == "gap")
            place_ = Place::gap;
        else
            return reject();
        return true;
    }
    bool end_object() {
        if (place_ == Place::gap) place_ = Place::record;
        if (place_ == Place::record) return true;

        if (!name_) return stop(R"(a header needs "name" or "name_base64")");
        put_header(headers_, {*name_, value_});
        name_ = value_ = std::nullopt;
        place_ = Place::headers;
        return true;
    }
    bool start_array(size_t) {
        if (place_ != Place::record || field_ != "headers") return reject();
        place_ = Place::headers;
        return true;
    }
    bool end_array() {
        place_ = Place::record;
        return true;
    }
    bool parse_error(size_t offset, const std::string&, const std::exception&) {
        return stop(fmt::format("invalid JSON at byte {}", offset));
    }

private:
    enum class Place : uint8_t { outside, record, headers, header, gap };
    static constexpr std::string_view kBase64Suffix = "_base64";

    Result<std::optional<InputRecord>> finish_condition() {
        // A condition refers to the time before the append. On a record, it would seem to refer to that record.
        for (const char* name : {"schema", "topic", "topic_id", "expect_position"}) record_fields_.erase(name);
        if (!record_fields_.empty())
            return error(Errc::bad_input,
                         fmt::format(R"("expect_position" and "topic_id" need a line of their own, without {})",
                                     quote_json(*record_fields_.begin())));

        if (!topic_) return error(Errc::bad_input, R"(a condition needs "topic")");
        TRY_VOID(check_topic_text(*topic_));
        return std::optional(InputRecord{"", "", std::move(*topic_), topic_id_, expected_position_});
    }
    bool is_in_condition() const {
        return place_ == Place::record && (field_ == "expect_position" || field_ == "topic_id");
    }
    bool set_condition(uint64_t value) {
        if (value == 0) return reject();

        if (field_ == "topic_id")
            topic_id_ = TopicId{value};
        else
            expected_position_ = Position{value};
        return true;
    }

    /// Returns the variable for the current field if that field holds bytes, and otherwise nullptr.
    std::optional<std::string>* find_bytes() {
        if (place_ == Place::record && field_ == "topic") return &topic_;
        std::string_view name = field_;
        if (name.ends_with(kBase64Suffix)) name.remove_suffix(kBase64Suffix.size());
        if (place_ == Place::record && name == "data") return &data_;
        if (place_ == Place::record && name == "key") return &key_;
        if (place_ == Place::header && name == "name") return &name_;
        return place_ == Place::header && name == "value" ? &value_ : nullptr;
    }
    /// Accepts the current field only if the cluster assigns it.
    bool ignore() {
        for (const std::string_view assigned : {"lsn", "timestamp_ms", "position"})
            if (place_ == Place::record && field_ == assigned) return true;
        return reject();
    }
    bool reject() {
        if (place_ == Place::outside) return stop("a record must be a JSON object");
        if (place_ == Place::headers) return stop("a header must be a JSON object");
        if (field_ == "size" || field_ == "key_size" || field_ == "headers_omitted")
            return stop("the record was truncated when it was read");
        if (is_in_condition()) return stop(fmt::format("field {} must be a positive integer", quote_json(field_)));
        if (find_bytes() != nullptr) return stop(fmt::format("field {} must be a string", quote_json(field_)));
        if (place_ == Place::record && field_ == "headers")
            return stop(R"(field "headers" must be an array such as [{"name":"a","value":"b"}])");
        return stop(fmt::format("field {} is unknown or has the wrong type", quote_json(field_.substr(0, 64))));
    }
    bool stop_at_repetition() { return stop(fmt::format("field {} repeats an earlier field", quote_json(field_))); }
    bool stop(std::string problem) {
        problem_ = std::move(problem);
        return false;
    }

    Place place_ = Place::outside;
    std::string field_, headers_, problem_;
    std::optional<std::string> data_, key_, topic_, name_, value_;
    std::set<std::string> record_fields_;
    TopicId topic_id_ = kNoTopic;
    Position expected_position_{};
    bool is_tombstone_ = false;
};

}  // namespace

Result<std::optional<InputRecord>> parse_record_json(std::string_view line) { return RecordParser().parse(line); }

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
