// TOML parsing and error reporting for all settings files. Internal to conf/.
#pragma once

#include <toml++/toml.h>
#include <algorithm>

#include "conf/load.h"
#include "conf/units.h"

namespace raftd::conf {

/// Describes the type of a value for an error message, such as "a boolean".
std::string kind_of(const toml::node& node);

/// Collects problems of one file.
class Report {
public:
    Report(std::string_view text, const std::string& path, std::vector<Problem>& problems)
        : path_(path),
          problems_(problems),
          lines_in_text_(static_cast<uint32_t>(std::ranges::count(text, '\n'))) {}

    void at(const toml::source_region& region, const std::string& key, const std::string& what,
            const std::string& hint = {}) {
        add(region.begin, key.empty() ? what : key + ": " + what, hint);
    }
    /// A key of the file itself is missing: it belongs above the first table.
    void missing_key(const std::string& what) { add({1, 1}, what, {}); }
    /// A table is missing or wrong as a whole: more of them go to the end.
    void tables(const std::string& what, const std::string& hint = {}) {
        add({lines_in_text_ + 1, 1}, what, hint);
    }
    /// Unknown keys of `table`, each with the nearest known one.
    void unknown_keys(const toml::table& table, std::string_view prefix,
                      const std::vector<std::string_view>& known) {
        for (const auto& [key, node] : table) {
            if (std::find(known.begin(), known.end(), key.str()) != known.end()) continue;
            std::string what = node.is_table() ? "unknown table" : "unknown setting";
            auto near = nearest(key.str(), known);
            if (near) what += "; did you mean " + std::string(prefix) + std::string(*near) + "?";
            at(key.source(), std::string(prefix) + std::string(key.str()), what);
        }
    }
    /// Problems in the order of the lines.
    void sort() {
        std::vector<size_t> order(problems_.size());
        for (size_t i = 0; i < order.size(); ++i) order[i] = i;
        std::stable_sort(order.begin(), order.end(),
                         [&](size_t a, size_t b) { return lines_[a] < lines_[b]; });
        std::vector<Problem> sorted;
        for (size_t i : order) sorted.push_back(std::move(problems_[i]));
        problems_ = std::move(sorted);
    }

private:
    void add(const toml::source_position& at, const std::string& what, const std::string& hint) {
        problems_.push_back(
            {path_ + ":" + std::to_string(at.line) + ":" + std::to_string(at.column), what, hint});
        lines_.push_back(at.line);
    }

    const std::string& path_;
    std::vector<Problem>& problems_;
    const uint32_t lines_in_text_;
    std::vector<uint32_t> lines_;
};

/// Parses `text`. Reports a syntax error and returns std::nullopt if the text is not TOML.
std::optional<toml::table> parse_toml(std::string_view text, const std::string& path, Report& report);
/// Reports a missing or unsupported `format` key.
void check_format(const toml::table& root, Report& report);

/// Reads the file at `path` and returns the result of `parse(text, path, problems)`. Returns the error of
/// read_text() if the file cannot be read, and bad_input with the first problem if `parse` reports any.
template <class Settings, class Parse>
Result<Settings> load_file(const std::string& path, Parse parse) {
    TRY(text, read_text(path));
    std::vector<Problem> problems;
    Settings settings = parse(text, path, problems);
    if (!problems.empty()) return error_of(problems);
    return settings;
}

/// Reads typed values from one table, and reports each invalid value with the path of its key.
class TableReader {
public:
    TableReader(const toml::table& table, std::string prefix, Report& report)
        : table_(table), prefix_(std::move(prefix)), report_(report) {}

    std::string text(std::string_view key, bool needed) {
        const toml::node* node = table_.get(key);
        if (node == nullptr) {
            if (needed) complain(key, "missing");
            return "";
        }
        if (!node->is_string()) complain(key, "needs a text in quotes, not " + kind_of(*node));
        return node->value_or(std::string());
    }
    uint64_t number(std::string_view key, uint64_t low, uint64_t high, std::optional<uint64_t> fallback) {
        const toml::node* node = table_.get(key);
        if (node == nullptr) {
            if (!fallback) complain(key, "missing");
            return fallback.value_or(0);
        }
        std::optional<int64_t> value = node->is_integer() ? node->value<int64_t>() : std::nullopt;
        if (!value || *value < static_cast<int64_t>(low) || static_cast<uint64_t>(*value) > high) {
            complain(key, "needs a whole number, " + std::to_string(low) + " to " + std::to_string(high) +
                              (value ? "" : ", not " + kind_of(*node)));
            return low;
        }
        return static_cast<uint64_t>(*value);
    }
    /// Reads HOST:PORT, or the word `alternative`.
    std::string address(std::string_view key, bool needed, std::string_view alternative = {}) {
        std::string value = text(key, needed);
        if (!value.empty() && value != alternative && !parse_host_port(value))
            complain(key, toml_text(value) + " is not an address like \"127.0.0.1:7101\"");
        return value;
    }
    void complain(std::string_view key, const std::string& what) {
        const toml::node* node = table_.get(key);
        report_.at(node == nullptr ? table_.source() : node->source(), prefix_ + std::string(key), what);
    }

private:
    const toml::table& table_;
    std::string prefix_;
    Report& report_;
};

}  // namespace raftd::conf
