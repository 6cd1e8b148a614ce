// TOML parsing and error reporting for all settings files. Internal to conf/.
#pragma once

#include <toml++/toml.h>
#include <algorithm>

#include "base/format.h"
#include "conf/load.h"
#include "conf/units.h"

namespace raftd::conf {

/// Describes the type of a value for an error message, such as "a boolean".
std::string describe_type(const toml::node& node);

/// Collects the problems found in one configuration file, with their positions.
class ProblemReport {
public:
    ProblemReport(std::string_view text, const std::string& path, std::vector<Problem>& problems)
        : path_(path), problems_(problems), line_count_(static_cast<uint32_t>(std::ranges::count(text, '\n'))) {}

    /// Adds a problem at the start of `region`. A non-empty `key` is prepended to the message.
    void add_at(const toml::source_region& region, const std::string& key, const std::string& message,
                const std::string& hint = {}) {
        add(region.begin, key.empty() ? message : key + ": " + message, hint);
    }
    /// Adds a problem at line 1. Used for a missing top-level key, which belongs above the first table.
    void add_at_top(const std::string& message) { add({1, 1}, message, {}); }
    /// Adds a problem at the end of the file. Used for missing tables and for errors that involve several
    /// tables.
    void add_at_end(const std::string& message, const std::string& hint = {}) {
        add({line_count_ + 1, 1}, message, hint);
    }
    /// Adds a problem for each key of `table` that is not in `known`, and suggests the closest known key.
    void add_unknown_keys(const toml::table& table, std::string_view prefix,
                          const std::vector<std::string_view>& known) {
        for (const auto& [key, node] : table) {
            if (problems_.size() >= kProblemsMax) return;
            if (std::find(known.begin(), known.end(), key.str()) != known.end()) continue;
            std::string message = node.is_table() ? "unknown table" : "unknown setting";
            auto suggestion = closest_match(key.str(), known);
            if (suggestion) message += fmt::format("; did you mean {}{}?", prefix, *suggestion);
            add_at(key.source(), fmt::format("{}{:.100}", prefix, key.str()), message);
        }
    }
    /// Sorts the problems by line number.
    void sort() {
        std::vector<size_t> order(problems_.size());
        for (size_t i = 0; i < order.size(); ++i) order[i] = i;
        std::stable_sort(order.begin(), order.end(),
                         [&](size_t a, size_t b) { return problem_lines_[a] < problem_lines_[b]; });

        std::vector<Problem> sorted;
        for (size_t i : order) sorted.push_back(std::move(problems_[i]));
        problems_ = std::move(sorted);
    }

private:
    static constexpr size_t kProblemsMax = 100;  // a file with more is not a configuration file

    void add(const toml::source_position& position, const std::string& message, const std::string& hint) {
        if (problems_.size() >= kProblemsMax) return;
        problems_.push_back({fmt::format("{}:{}:{}", path_, position.line, position.column), message, hint});
        problem_lines_.push_back(position.line);
    }

    const std::string& path_;
    std::vector<Problem>& problems_;
    const uint32_t line_count_;
    std::vector<uint32_t> problem_lines_;
};

/// Parses `text`. Reports a syntax error and returns std::nullopt if the text is not TOML.
std::optional<toml::table> parse_toml(std::string_view text, const std::string& path, ProblemReport& report);
/// Reports a missing or unsupported `format` key.
void check_format(const toml::table& root, ProblemReport& report);

/// Reads the file at `path` and returns the result of `parse(text, path, problems)`. Returns the error of
/// read_text_file() if the file cannot be read, and bad_input with the first problem if `parse` reports any.
template <class Settings, class Parse>
Result<Settings> load_file(const std::string& path, Parse parse) {
    TRY(text, read_text_file(path));
    std::vector<Problem> problems;
    Settings settings = parse(text, path, problems);
    if (!problems.empty()) return problems_to_error(problems);
    return settings;
}

/// Reads typed values from one table, and reports each invalid value with the path of its key.
class TableReader {
public:
    TableReader(const toml::table& table, std::string prefix, ProblemReport& report)
        : table_(table), prefix_(std::move(prefix)), report_(report) {}

    /// Returns the string at `key`. Returns an empty string if the key is missing or has another type, and
    /// reports an error unless the key is both missing and optional.
    std::string read_string(std::string_view key, bool is_required) {
        const toml::node* node = table_.get(key);
        if (node == nullptr) {
            if (is_required) report_error(key, "missing");
            return "";
        }
        if (!node->is_string()) report_error(key, "expected a string in quotes, not " + describe_type(*node));
        return node->value_or(std::string());
    }
    /// Returns the integer at `key`, or `fallback` if the key is missing. If there is no fallback, reports a
    /// missing key and returns 0. If the value is not an integer in [min, max], reports it and returns `min`.
    uint64_t read_number(std::string_view key, uint64_t min, uint64_t max, std::optional<uint64_t> fallback) {
        const toml::node* node = table_.get(key);
        if (node == nullptr) {
            if (!fallback) report_error(key, "missing");
            return fallback.value_or(0);
        }

        std::optional<int64_t> value = node->value_exact<int64_t>();
        if (!value || *value < static_cast<int64_t>(min) || static_cast<uint64_t>(*value) > max) {
            report_error(key, fmt::format("expected an integer from {} to {}{}", min, max,
                                          value ? "" : ", not " + describe_type(*node)));
            return min;
        }
        return static_cast<uint64_t>(*value);
    }
    /// Returns the string at `key` like read_string(), and also reports an error unless the string is empty,
    /// is HOST:PORT or equals `alternative`.
    std::string read_address(std::string_view key, bool is_required, std::string_view alternative = {}) {
        std::string value = read_string(key, is_required);
        if (!value.empty() && value != alternative && !parse_host_port(value))
            report_error(key, toml_quote(value) + " is not an address like \"127.0.0.1:7101\"");
        return value;
    }
    /// Reports a problem at the value of `key`, or at the table if the key is missing.
    void report_error(std::string_view key, const std::string& message) {
        const toml::node* node = table_.get(key);
        report_.add_at(node == nullptr ? table_.source() : node->source(), prefix_ + std::string(key), message);
    }

private:
    const toml::table& table_;
    std::string prefix_;
    ProblemReport& report_;
};

}  // namespace raftd::conf
