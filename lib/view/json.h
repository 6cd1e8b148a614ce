// Writes JSON, in the order of the calls.
#pragma once

#include <concepts>
#include <optional>
#include <string>
#include <string_view>

namespace raftd::view {

/// Text of a JSON string with its quotes. Bytes that aren't UTF-8 become U+FFFD.
std::string quote_json(std::string_view text);

/// Builds one JSON object or array; numbers above 2^53 are the caller's to avoid.
class Json {
public:
    static Json object() { return Json('{', '}'); }
    static Json array() { return Json('[', ']'); }
    /// An array of texts.
    template <class Texts>
    static Json string_array(const Texts& texts) {
        Json json = array();
        for (const auto& text : texts) json.add(std::string_view(text));
        return json;
    }

    Json& add(std::string_view key, std::string_view value) { return put(key, quote_json(value)); }
    Json& add(std::string_view key, const char* value) { return put(key, quote_json(value)); }
    Json& add(std::string_view key, std::integral auto value) { return put(key, std::to_string(value)); }
    Json& add(std::string_view key, double value);
    Json& add(std::string_view key, bool value) { return put(key, value ? "true" : "false"); }
    Json& add(std::string_view key, const Json& value) { return put(key, value.text()); }
    /// null where there is no value.
    template <class Value>
    Json& add(std::string_view key, const std::optional<Value>& value) {
        return value ? add(key, *value) : put(key, "null");
    }
    Json& add_null(std::string_view key) { return put(key, "null"); }
    /// For arrays.
    Json& add(const Json& value) { return put({}, value.text()); }
    Json& add(std::string_view value) { return put({}, quote_json(value)); }

    std::string text() const { return text_ + close_; }
    /// An object as programs read it: a line of its own, which says by what schema.
    std::string to_line() const;

private:
    Json(char open, char close) : text_(1, open), close_(close) {}
    Json& put(std::string_view key, std::string_view value);
    std::string text_;
    char close_;
};

/// For add(): nothing where an empty text or a 0 says that there is none.
template <class Value>
std::optional<Value> null_if_empty(const Value& value) {
    return value == Value() ? std::nullopt : std::optional<Value>(value);
}

}  // namespace raftd::view
