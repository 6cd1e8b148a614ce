#include "backup/aws_ini.h"

#include <algorithm>

#include "base/format.h"
#include "base/text.h"

namespace raftd::backup {
namespace {

constexpr std::string_view kIniBlanks = " \t\r\n\f\v", kInheritedSection = "DEFAULT";

/// Removes and returns the first line of `text`, which may end with LF, CR LF or CR.
std::string_view pop_ini_line(std::string_view& text) {
    const std::string_view line = text.substr(0, text.find_first_of("\r\n"));
    text.remove_prefix(line.size());
    text.remove_prefix(text.starts_with("\r\n") ? 2 : std::min<size_t>(text.size(), 1));
    return line;
}

/// Collects the sections of one file, line by line.
class IniParser {
public:
    /// Returns what is wrong with `line`, or null.
    const char* add_line(std::string_view line) {
        const std::string text = strip_blanks(line);
        if (text.empty() || text[0] == '#' || text[0] == ';') return nullptr;

        // A line that is indented further than the last setting continues its value, whatever the line looks like.
        const size_t indent = line.find_first_not_of(kIniBlanks);
        if (value_ != nullptr && indent > indent_) {
            *value_ += "\n" + text;
            return nullptr;
        }

        indent_ = indent;
        value_ = nullptr;
        const size_t bracket = text.rfind(']');
        const bool is_header = text[0] == '[' && bracket != std::string::npos && bracket > 1;
        return is_header ? begin_section(text.substr(1, bracket - 1)) : add_setting(text);
    }

    std::vector<AwsSection> finish() {
        for (AwsSection& section : sections_) section.settings.insert(inherited_.begin(), inherited_.end());
        return std::move(sections_);
    }

private:
    const char* begin_section(const std::string& name) {
        if (std::ranges::count(sections_, name, &AwsSection::name) != 0) return "repeats a section";
        settings_ = name == kInheritedSection ? &inherited_ : &sections_.emplace_back(AwsSection{name}).settings;
        return nullptr;
    }

    const char* add_setting(const std::string& text) {
        const size_t delimiter = text.find_first_of("=:");
        if (delimiter == 0 || delimiter == std::string::npos) return "is neither [SECTION] nor NAME = VALUE";
        if (settings_ == nullptr) return "precedes the first section";

        const auto [setting, is_new] = settings_->emplace(to_lower(strip_blanks(text.substr(0, delimiter))),
                                                          strip_blanks(text.substr(delimiter + 1)));
        value_ = &setting->second;
        return is_new ? nullptr : "repeats a setting";
    }

    std::vector<AwsSection> sections_;
    AwsSettings inherited_;
    AwsSettings* settings_ = nullptr;  // of the current section
    std::string* value_ = nullptr;     // of the current section's last setting
    size_t indent_ = 0;                // of that setting
};

}  // namespace

std::string strip_blanks(std::string_view text) {
    const size_t first = text.find_first_not_of(kIniBlanks);
    if (first == std::string_view::npos) return {};
    return std::string(text.substr(first, text.find_last_not_of(kIniBlanks) + 1 - first));
}

Result<std::vector<AwsSection>> parse_aws_ini(std::string_view text) {
    IniParser parser;
    for (size_t number = 1; !text.empty(); ++number)
        if (const char* problem = parser.add_line(pop_ini_line(text)))
            return error(Errc::bad_input, fmt::format("line {} {}", number, problem));
    return parser.finish();
}

std::optional<AwsSettings> parse_nested_settings(std::string_view value) {
    if (!pop_ini_line(value).empty()) return std::nullopt;

    AwsSettings settings;
    while (!value.empty()) {
        const std::string_view line = pop_ini_line(value);
        const size_t equals = line.find('=');
        if (equals == std::string_view::npos) return std::nullopt;
        settings[strip_blanks(line.substr(0, equals))] = strip_blanks(line.substr(equals + 1));
    }
    return settings;
}

std::vector<std::string> split_section_name(std::string_view name) {
    std::vector<std::string> words;
    bool is_in_word = false, is_escaped = false;
    char quote = 0;
    for (const char c : name) {
        const bool is_separator = quote == 0 && !is_escaped && (c == ' ' || c == '\t');
        if (!is_separator && !is_in_word) words.emplace_back();
        is_in_word = !is_separator;
        if (is_separator) continue;

        if (is_escaped) {
            // Between double quotes, a backslash escapes only a double quote and itself.
            if (quote != 0 && c != quote && c != '\\') words.back() += '\\';
            words.back() += c;
            is_escaped = false;
        } else if (c == '\\' && quote != '\'') {
            is_escaped = true;
        } else if (quote == 0 && (c == '"' || c == '\'')) {
            quote = c;
        } else if (quote != 0 && c == quote) {
            quote = 0;
        } else {
            words.back() += c;
        }
    }
    return quote != 0 || is_escaped ? std::vector<std::string>() : words;
}

}  // namespace raftd::backup
