// Formats numbers, strings and tables for human-readable output.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "base/text.h"
#include "raftd/instant.h"

namespace raftd::view {

/// Returns `count` followed by `noun`, pluralized if needed: "1 record", "5 records".
std::string format_count(uint64_t count, const char* noun);
/// Joins the first ten of `items` with commas and counts the others, as in "a, b and 5 more".
std::string format_short_list(const std::vector<std::string>& items);
/// Formats a size in binary units, such as "64 MiB".
std::string format_bytes(uint64_t bytes);
/// Describes the half-open range [first_lsn, next_lsn), such as "3 records (LSN 5 to 7)" or "0 records".
std::string format_record_range(uint64_t first_lsn, uint64_t next_lsn);
/// Like format_record_range(), but states no count if LSNs before `gapless_lsn` may lack their record.
/// Pass true for `has_earlier_records` if topics have kept records before `first_lsn`.
std::string format_log_range(uint64_t first_lsn, uint64_t gapless_lsn, uint64_t next_lsn, bool has_earlier_records);
/// Formats a duration in a suitable unit, such as "150 ms", "1.5 s" or "4 d 4 h".
std::string format_duration(Duration duration);

using raftd::escape_unprintable;

/// The severity with which text is highlighted on a terminal.
enum class Highlight : uint8_t { none, warning, error };
/// Wraps `text` in ANSI color codes: yellow for a warning and red for an error. The caller must already have
/// escaped `text` with escape_unprintable().
std::string colorize(std::string text, Highlight highlight);

/// A table cell with an optional highlight.
struct Cell {
    Cell(std::string content, Highlight style = Highlight::none) : text(std::move(content)), highlight(style) {}
    Cell(const char* content) : text(content) {}
    std::string text;
    Highlight highlight = Highlight::none;
};
/// Formats `rows` as a table with one line per row and two spaces between columns. `alignment` has one letter
/// per column; `r` aligns the column to the right. Cells are escaped with escape_unprintable().
std::string format_table(const std::vector<std::vector<std::string>>& rows, std::string_view alignment);
/// Formats `rows` as an aligned table with escaped cells, and colors the highlighted cells if `color` is
/// true. `alignment` has one letter per column; `r` aligns the column to the right.
std::string format_table(std::vector<std::vector<Cell>> rows, std::string_view alignment, bool color);

/// The outcome of contacting one endpoint, for use in error reports.
struct EndpointAttempt {
    std::string endpoint, result;
};

}  // namespace raftd::view
