// An import parses every line, so the handler builds no document, and copies only the key. The parts of Boost.JSON that
// are not templates are compiled in record_json.cpp.
#include "view/key_field.h"

#include <boost/json/basic_parser_impl.hpp>

#include "base/format.h"
#include "base/text.h"
#include "view/json.h"

namespace raftd::view {
namespace {

/// The parser is recursive, so a limit protects the stack.
constexpr size_t kNestingMax = 1000;

/// What the parser has learned about a text.
struct FieldSearch {
    size_t parsed_bytes = 0;
    size_t count = 0;       // of the top-level fields that have the name
    bool is_valid = false;  // the text is one JSON value
    bool is_too_deep = false;
    bool is_object = false;
    bool has_key = false;  // one of the counted fields is a string or an integer
};

/// Receives the events of boost::json::basic_parser, and never stops it.
class KeyFieldHandler {
public:
    using Text = boost::json::string_view;
    using Code = boost::system::error_code;
    // NOLINTBEGIN(readability-identifier-naming): the parser requires these names.
    static constexpr size_t max_array_size = SIZE_MAX, max_object_size = SIZE_MAX;
    static constexpr size_t max_string_size = SIZE_MAX, max_key_size = SIZE_MAX;
    // NOLINTEND(readability-identifier-naming)

    /// Appends the value of the field `name` to `key`.
    KeyFieldHandler(std::string_view name, std::string& key, FieldSearch& search)
        : name_(name), key_(key), search_(search) {}

    // The parser passes a text with escapes in several parts. `size` includes the earlier parts.
    bool on_key_part(Text part, size_t size, Code&) {
        is_other_name_ = is_other_name_ || size > name_.size() || !matches(part, size);
        return true;
    }
    bool on_key(Text last, size_t size, Code&) {
        is_in_field_ = size == name_.size() && depth_ == 1 && !is_other_name_ && matches(last, size);
        is_other_name_ = false;
        if (is_in_field_) ++search_.count;
        return true;
    }
    bool on_string_part(Text part, size_t, Code&) {
        if (is_in_field_) key_.append(part.data(), part.size());
        return true;
    }
    bool on_string(Text last, size_t, Code&) { return add_to_key(last); }
    // JSON has one spelling for each integer, except that 0 is also -0.
    bool on_int64(int64_t value, Text text, Code&) { return add_to_key(value == 0 ? Text("0", 1) : text); }
    bool on_uint64(uint64_t, Text text, Code&) { return add_to_key(text); }

    bool on_object_begin(Code&) {
        if (depth_ == 0) search_.is_object = true;
        return enter();
    }
    bool on_array_begin(Code&) { return enter(); }
    bool on_object_end(size_t, Code&) { return leave(); }
    bool on_array_end(size_t, Code&) { return leave(); }

    static bool on_double(double, Text, Code&) { return true; }
    static bool on_bool(bool, Code&) { return true; }
    static bool on_null(Code&) { return true; }
    static bool on_document_begin(Code&) { return true; }
    static bool on_document_end(Code&) { return true; }
    static bool on_number_part(Text, Code&) { return true; }
    static bool on_comment_part(Text, Code&) { return true; }
    static bool on_comment(Text, Code&) { return true; }

private:
    /// Returns true if the bytes of the name before the offset `end` are `part`.
    bool matches(Text part, size_t end) const {
        return name_.substr(0, end).ends_with(std::string_view(part.data(), part.size()));
    }
    bool add_to_key(Text last) {
        if (!is_in_field_) return true;
        key_.append(last.data(), last.size());
        search_.has_key = true;
        return true;
    }
    bool enter() {
        ++depth_;
        is_in_field_ = false;
        return true;
    }
    bool leave() {
        --depth_;
        is_in_field_ = false;
        return true;
    }

    std::string_view name_;
    std::string& key_;
    FieldSearch& search_;
    size_t depth_ = 0;
    bool is_other_name_ = false;  // an earlier part of the current name differs
    bool is_in_field_ = false;    // the next value is that of the field
};

/// Parses all of `text`, and appends the value of its field `name` to `key`.
FieldSearch search_field(std::string_view text, const std::string& name, std::string& key) {
    FieldSearch search;
    boost::json::parse_options options;
    options.max_depth = kNestingMax;
    boost::json::basic_parser<KeyFieldHandler> parser(options, name, key, search);

    // The parser stops without an error before anything that follows the first value.
    KeyFieldHandler::Code code;
    search.parsed_bytes = parser.write_some(false, text.data(), text.size(), code);
    search.is_valid = !code && search.parsed_bytes == text.size();
    search.is_too_deep = code && code == boost::json::error::too_deep;
    return search;
}

/// Returns the reason why `text` has no key in its field `name`.
Error key_field_error(std::string_view text, const FieldSearch& search, std::string_view name) {
    constexpr const char* kOneObject = "each record must be one JSON object; jq -c '.[]' splits an array into lines";
    if (!is_utf8(text)) return error(Errc::bad_input, "the text is not UTF-8, which JSON requires");
    if (search.is_too_deep)
        return error(Errc::bad_input, fmt::format("the JSON has more than {} levels of nesting", kNestingMax));
    if (!search.is_object) return error(Errc::bad_input, "the record is not a JSON object", kOneObject);
    if (!search.is_valid)
        return error(Errc::bad_input, fmt::format("invalid JSON at byte {}", search.parsed_bytes + 1),
                     "each record must be one JSON object; jq -c . puts each object on a line of its own");

    const std::string field = "the key field " + quote_json(name);
    if (search.count == 0) return error(Errc::bad_input, field + " is missing from the top level of the object");
    if (search.count > 1) return error(Errc::bad_input, field + " occurs more than once");
    return error(Errc::bad_input, field + " must be a string or an integer of 64 bits");
}

}  // namespace

Result<std::string_view> KeyField::find(std::string_view object) {
    key_.clear();
    const FieldSearch search = search_field(object, name_, key_);
    if (search.is_valid && search.count == 1 && search.has_key) return std::string_view(key_);
    return key_field_error(object, search, name_);
}

bool is_json_object(std::string_view text) {
    std::string key;
    const FieldSearch search = search_field(text, "", key);
    return search.is_valid && search.is_object;
}

}  // namespace raftd::view
