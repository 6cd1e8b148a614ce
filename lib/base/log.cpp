#include "base/log.h"

#include <algorithm>
#include <charconv>

#include "base/bidi.h"
#include "base/text.h"

namespace raftd {
namespace {

/// The differences between the two formats. JSON escapes each non-ASCII byte separately, because logged
/// values need not be UTF-8.
struct LogSyntax {
    std::string_view byte_escape;  // followed by two hex digits
    std::string_view value_end;    // the characters that end an unquoted value
    bool escapes_non_ascii;
};
constexpr LogSyntax kTextSyntax{.byte_escape = "\\x", .value_end = " ", .escapes_non_ascii = false};
constexpr LogSyntax kJsonSyntax{.byte_escape = "\\u00", .value_end = ",}", .escapes_non_ascii = true};

void append_quoted(std::string& out, std::string_view value, const LogSyntax& syntax) {
    out += '"';
    while (!value.empty()) {
        const auto byte = static_cast<unsigned char>(value.front());
        const size_t count = byte < ' ' || (byte > 0x7f && syntax.escapes_non_ascii) ? 0 : displayable_length(value);
        if (byte == '"' || byte == '\\') out += '\\';
        if (count == 0) append_hex(out.append(syntax.byte_escape), "", byte);
        out += value.substr(0, count);
        value.remove_prefix(std::max<size_t>(count, 1));
    }
    out += '"';
}

bool needs_quotes(std::string_view value) {
    if (value.empty() || value.find_first_of(" \t\"\\=") != std::string_view::npos) return true;
    while (const size_t count = displayable_length(value)) value.remove_prefix(count);
    return !value.empty();
}

/// Appends ` key=value`, with quotes only if the parser needs them or a byte must be escaped.
void append_text_field(std::string& out, std::string_view key, std::string_view value) {
    out.append(" ").append(key).append("=");
    if (needs_quotes(value))
        append_quoted(out, value, kTextSyntax);
    else
        out += value;
}

/// Returns true if `value` is a boolean or an integer that a JSON parser reads back unchanged.
bool is_json_literal(std::string_view value) {
    if (value == "true" || value == "false") return true;
    const std::string_view digits = value.starts_with('-') ? value.substr(1) : value;
    const bool has_leading_zero = digits.size() > 1 && digits.front() == '0';
    // A parser that reads numbers as doubles keeps up to 15 digits exactly.
    if (digits.empty() || digits.size() > 15 || has_leading_zero) return false;
    return digits.find_first_not_of("0123456789") == std::string_view::npos;
}

/// Removes `prefix` from `rest`. Returns false if `rest` does not start with it.
bool skip_prefix(std::string_view& rest, std::string_view prefix) {
    if (!rest.starts_with(prefix)) return false;
    rest.remove_prefix(prefix.size());
    return true;
}

/// Removes and returns the text before the first of `delimiters`.
std::string take_until(std::string_view& rest, std::string_view delimiters) {
    std::string text(rest.substr(0, rest.find_first_of(delimiters)));
    rest.remove_prefix(text.size());
    return text;
}

/// Removes one quoted or unquoted value from `rest` and returns it unescaped.
std::string take_value(std::string_view& rest, const LogSyntax& syntax) {
    if (!skip_prefix(rest, "\"")) return take_until(rest, syntax.value_end);

    std::string value;
    while (!rest.empty() && !skip_prefix(rest, "\"")) {
        if (rest.size() >= syntax.byte_escape.size() + 2 && skip_prefix(rest, syntax.byte_escape)) {
            unsigned char byte = 0;
            std::from_chars(rest.data(), rest.data() + 2, byte, 16);
            value += static_cast<char>(byte);
            rest.remove_prefix(2);
        } else {
            if (rest.size() > 1) skip_prefix(rest, "\\");
            value += rest.front();
            rest.remove_prefix(1);
        }
    }
    return value;
}

/// Reverses LogRecord::to_json(). Returns an empty record if the line is incomplete.
LogRecord parse_json_record(std::string_view rest) {
    LogRecord record;
    while (skip_prefix(rest, "{") || skip_prefix(rest, ",")) {
        std::string key = take_value(rest, kJsonSyntax);
        if (!skip_prefix(rest, ":")) return {};
        std::string value = take_value(rest, kJsonSyntax);

        // The event's own fields follow its name, and one of them may be called "level".
        if (!record.event.empty())
            record.fields.emplace_back(std::move(key), std::move(value));
        else if (key == "time")
            record.time = std::move(value);
        else if (key == "level")
            record.level = std::move(value);
        else if (key == "event")
            record.event = std::move(value);
    }
    return rest == "}" ? record : LogRecord{};
}

}  // namespace

void LogLine::append_field(std::string_view key, const Printable& value) {
    if (value.kind == Printable::Kind::text)
        append_text_field(line_, key, value.text);
    else
        append_text_field(line_, key, to_string(value));
}

LogRecord LogRecord::parse(std::string_view line) {
    if (line.starts_with('{')) return parse_json_record(line);

    std::string time = take_until(line, " ");
    skip_prefix(line, " ");
    std::string level = take_until(line, " ");
    skip_prefix(line, " ");

    LogRecord record = parse_event(line);
    record.time = std::move(time);
    record.level = std::move(level);
    return record;
}

LogRecord LogRecord::parse_event(std::string_view text) {
    LogRecord record{.event = take_until(text, " ")};
    while (skip_prefix(text, " ")) {
        std::string key = take_until(text, "=");
        if (skip_prefix(text, "=")) record.fields.emplace_back(std::move(key), take_value(text, kTextSyntax));
    }
    return record;
}

std::string LogRecord::field(std::string_view key) const {
    for (const auto& [name, value] : fields)
        if (name == key) return value;
    return {};
}

std::string LogRecord::event_text() const {
    std::string text = event;
    for (const auto& [key, value] : fields) append_text_field(text, key, value);
    return text;
}

std::string LogRecord::to_json() const {
    std::string json;
    const auto add = [&json](std::string_view key, std::string_view value) {
        json += json.empty() ? '{' : ',';
        append_quoted(json, key, kJsonSyntax);
        json += ':';
        if (is_json_literal(value))
            json += value;
        else
            append_quoted(json, value, kJsonSyntax);
    };

    add("time", time);
    add("level", level);
    add("event", event);
    for (const auto& [key, value] : fields) add(key, value);
    return json + '}';
}

}  // namespace raftd
