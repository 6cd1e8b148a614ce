#include "view/events.h"

#include <algorithm>
#include <charconv>

#include "view/position.h"

namespace raftd::view {
namespace {

/// Removes one JSON string, number or boolean from the front of `rest` and returns its text. The daemon
/// escapes only quotes, backslashes and single bytes (as \u00XX).
std::string pop_json_value(std::string_view& rest) {
    const bool is_quoted = rest.starts_with('"');
    std::string value;
    size_t at = is_quoted;
    for (; at < rest.size() && (is_quoted ? rest[at] != '"' : rest[at] != ',' && rest[at] != '}'); ++at) {
        unsigned char byte = 0;
        if (rest.substr(at).starts_with("\\u00") && at + 6 <= rest.size()) {
            std::from_chars(&rest[at + 4], &rest[at + 4] + 2, byte, 16);
            value += static_cast<char>(byte);
            at += 5;
            continue;
        }
        if (rest[at] == '\\' && at + 1 < rest.size()) ++at;
        value += rest[at];
    }
    rest.remove_prefix(std::min(at + is_quoted, rest.size()));
    return value;
}

/// Returns `value` as LogLine writes it in the text format.
std::string quote_log_value(const std::string& value) {
    std::string quoted;
    for (const char c : value) {
        const auto byte = static_cast<unsigned char>(c);
        if (c == '"' || c == '\\') quoted += '\\';
        if (byte < ' ' || byte == 0x7f)
            quoted += {'\\', 'x', "0123456789abcdef"[byte >> 4], "0123456789abcdef"[byte & 15]};
        else
            quoted += c;
    }
    const bool is_plain = !value.empty() && quoted == value && value.find_first_of(" =") == std::string::npos;
    return is_plain ? value : '"' + quoted + '"';
}

struct LogLineParts {
    std::string time;
    std::string event;  // `event key=value ...`
};

/// Reverses format_log_line() for `[logging] format = "json"`. Returns empty parts if the line is incomplete.
LogLineParts split_json_line(std::string_view rest) {
    LogLineParts parts;
    while (rest.starts_with('{') || rest.starts_with(',')) {
        rest.remove_prefix(1);
        const std::string key = pop_json_value(rest);
        if (!rest.starts_with(':')) return {};
        rest.remove_prefix(1);
        std::string value = pop_json_value(rest);
        // The event's own fields follow its name, and one of them may be called "level".
        if (!parts.event.empty())
            parts.event += " " + key + "=" + quote_log_value(value);
        else if (key == "time")
            parts.time = std::move(value);
        else if (key == "event")
            parts.event = std::move(value);
    }
    return rest == "}" ? parts : LogLineParts{};
}

LogLineParts split_log_line(const std::string& line) {
    if (line.starts_with('{')) return split_json_line(line);
    const size_t end = line.find(' '), begin = line.find(' ', end + 1);  // TIME LEVEL EVENT KEY=VALUE ...
    if (begin == std::string::npos) return {};
    return {line.substr(0, end), line.substr(begin + 1)};
}

}  // namespace

std::string parse_log_event(const std::string& line) { return split_log_line(line).event; }

std::string_view event_name(std::string_view event) { return event.substr(0, event.find(' ')); }

std::optional<EventEntry> parse_event_entry(const std::string& member, const std::string& line) {
    LogLineParts parts = split_log_line(line);
    const auto ms = parse_time_ms(parts.time);
    if (!ms || parts.event.empty()) return std::nullopt;
    return EventEntry{*ms, member, std::move(parts.event)};
}

std::vector<std::pair<std::string, std::string>> parse_event_fields(const std::string& line) {
    size_t at = std::min(line.find(' '), line.size());
    std::vector<std::pair<std::string, std::string>> fields{{"event", line.substr(0, at)}};
    while (at < line.size()) {
        size_t begin = at + 1, equals = line.find('=', begin);
        if (equals == std::string::npos) break;
        std::string key = line.substr(begin, equals - begin), value;
        at = equals + 1;
        bool quoted = at < line.size() && line[at] == '"';
        at += quoted;
        while (at < line.size() && line[at] != (quoted ? '"' : ' ')) {
            if (quoted && line[at] == '\\' && at + 1 < line.size() && line[at + 1] != 'x') ++at;
            value += line[at++];
        }
        at += quoted;
        fields.emplace_back(std::move(key), std::move(value));
    }
    return fields;
}

Json to_json(const EventEntry& entry) {
    Json fields = Json::object();
    auto pairs = parse_event_fields(entry.line);
    for (size_t i = 1; i < pairs.size(); ++i) fields.add(pairs[i].first, std::string_view(pairs[i].second));
    return Json::object()
        .add("schema", 1)
        .add("time_ms", static_cast<uint64_t>(entry.time_ms))
        .add("member", entry.member)
        .add("event", pairs.empty() ? "" : std::string_view(pairs.front().second))
        .add("fields", fields);
}

}  // namespace raftd::view
