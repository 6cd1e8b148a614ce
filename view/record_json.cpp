// Parses a record in JSON. The input may come from any HTTP client, so the parser handles events instead of building a
// document, which can take many times the memory of its text.
#include <nlohmann/json.hpp>

#include "base/format.h"
#include "base/record_metadata.h"
#include "view/records.h"

namespace raftd::view {
namespace {

/// Receives the events of nlohmann::json::sax_parse(). A handler returns false to stop the parser.
class RecordParser {
public:
    Result<InputRecord> parse(std::string_view line) {
        if (!nlohmann::json::sax_parse(line, this)) return error(Errc::bad_input, std::move(problem_));
        if (is_tombstone_ && !data_.value_or("").empty()) return error(Errc::bad_input, "a tombstone cannot have data");
        if (!is_tombstone_ && !data_)
            return error(Errc::bad_input, R"(the record needs "data", "data_base64" or "tombstone":true)");
        const RecordMetadata metadata{.is_null = is_tombstone_, .key = key_, .headers = headers_};
        return InputRecord{std::move(data_).value_or(""), metadata.encode_if_needed()};
    }

    bool key(std::string& name) {
        field_ = std::move(name);
        return true;
    }
    bool string(std::string& text) {
        std::optional<std::string>* const target = find_bytes();
        if (target == nullptr) return ignore();
        if (*target) return stop(fmt::format("field {} repeats an earlier field", quote_json(field_)));
        *target = field_.ends_with(kBase64Suffix) ? decode_base64(text) : std::move(text);
        return *target || stop(fmt::format("field {} is not valid Base64", quote_json(field_)));
    }
    bool boolean(bool value) {
        if (place_ != Place::record || field_ != "tombstone") return reject();
        is_tombstone_ = value;
        return true;
    }
    bool null() { return find_bytes() != nullptr || ignore(); }
    bool number_unsigned(uint64_t) { return ignore(); }
    bool number_integer(int64_t) { return reject(); }
    bool number_float(double, const std::string&) { return reject(); }
    bool binary(nlohmann::json::binary_t&) { return reject(); }
    bool start_object(size_t) {
        if (place_ != Place::outside && place_ != Place::headers) return reject();
        place_ = place_ == Place::outside ? Place::record : Place::header;
        return true;
    }
    bool end_object() {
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
    enum class Place : uint8_t { outside, record, headers, header };
    static constexpr std::string_view kBase64Suffix = "_base64";

    /// Returns the variable for the current field if that field holds bytes, and otherwise nullptr.
    std::optional<std::string>* find_bytes() {
        std::string_view name = field_;
        if (name.ends_with(kBase64Suffix)) name.remove_suffix(kBase64Suffix.size());
        if (place_ == Place::record && name == "data") return &data_;
        if (place_ == Place::record && name == "key") return &key_;
        if (place_ == Place::header && name == "name") return &name_;
        return place_ == Place::header && name == "value" ? &value_ : nullptr;
    }
    /// Accepts the current field only if the cluster assigns it.
    bool ignore() {
        for (const std::string_view assigned : {"schema", "lsn", "timestamp_ms", "topic", "position"})
            if (place_ == Place::record && field_ == assigned) return true;
        return reject();
    }
    bool reject() {
        if (place_ == Place::outside) return stop("a record must be a JSON object");
        if (place_ == Place::headers) return stop("a header must be a JSON object");
        if (field_ == "size" || field_ == "key_size" || field_ == "headers_omitted")
            return stop("the record was truncated when it was read");
        if (find_bytes() != nullptr) return stop(fmt::format("field {} must be a string", quote_json(field_)));
        if (place_ == Place::record && field_ == "headers")
            return stop(R"(field "headers" must be an array such as [{"name":"a","value":"b"}])");
        return stop(fmt::format("field {} is unknown or has the wrong type", quote_json(field_.substr(0, 64))));
    }
    bool stop(std::string problem) {
        problem_ = std::move(problem);
        return false;
    }

    Place place_ = Place::outside;
    std::string field_, headers_, problem_;
    std::optional<std::string> data_, key_, name_, value_;
    bool is_tombstone_ = false;
};

}  // namespace

Result<InputRecord> parse_record_json(std::string_view line) { return RecordParser().parse(line); }

}  // namespace raftd::view
