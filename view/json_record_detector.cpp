#include "view/json_record_detector.h"

#include "base/byte_order_mark.h"
#include "view/records.h"

namespace raftd::view {
namespace {

bool is_json_record(std::string_view object, bool finds_records) {
    // A flood of tiny objects must not cost a parse each.
    constexpr std::string_view kShortest = R"({"data":""})";
    if (object.size() < kShortest.size()) return false;

    const Result<std::optional<InputRecord>> parsed = parse_record_json(object);
    if (!parsed || !parsed->has_value()) return false;
    return finds_records || (*parsed)->expected_position != Position{} || (*parsed)->expected_key_lsn;
}

/// Returns the JSON string at the start of `text` with its quotes, or all of `text` if the string does not end.
std::string_view leading_json_string(std::string_view text) {
    size_t at = 1;
    while (at < text.size() && text[at] != '"') at += text[at] == '\\' ? 2u : 1u;
    return text.substr(0, at + 1);
}

}  // namespace

bool JsonRecordDetector::add_line(std::string_view line, bool finds_records) {
    // Encoders indent nested objects. Starting over keeps a stray brace in plain text from hiding later records.
    line = strip_utf8_mark(line);
    if (line.starts_with('{')) depth_ = 0;

    while (!line.empty()) {
        if (depth_ == 0) {
            // Any other text before an object makes the rest of the line plain.
            const size_t start = line.find_first_not_of(" \t\r[,");
            if (start == line.npos || line[start] != '{') return false;
            line.remove_prefix(start);
            object_.clear();
        }

        const std::string_view token = line.starts_with('"') ? leading_json_string(line) : line.substr(0, 1);
        line.remove_prefix(token.size());
        object_ += token;
        if (token == "{") ++depth_;
        if (token == "}") --depth_;
        if (depth_ == 0 && is_json_record(object_, finds_records)) return true;
    }
    return false;
}

}  // namespace raftd::view
