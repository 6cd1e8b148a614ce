// How numbers, names and tables are written for people.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "base/instant.h"

namespace raftd::view {

/// "1 record", "5 records", "64 MiB", "1.5 s", "150 ms".
std::string format_count(uint64_t count, const char* noun);
std::string format_bytes(uint64_t bytes);
/// "3 records (LSN 5 to 7)", "0 records"; `next` is behind the last one.
std::string format_record_range(uint64_t first_lsn, uint64_t next_lsn);
std::string format_duration(Duration duration);

/// Bytes of the UTF-8 sequence at the start of `text`; 0 when it isn't valid.
size_t utf8_sequence_length(std::string_view text);
bool is_utf8(std::string_view text);
/// `before` and two digits.
void append_hex(std::string& text, const char* prefix, unsigned char byte);
/// Control bytes, line breaks among them, and invalid UTF-8 as \xNN, so that no name drives a terminal or
/// passes for another line. Records go into a pipe as they are.
std::string escape_unprintable(std::string_view bytes);

/// What a reader's eye should be drawn to.
enum class Highlight : uint8_t { none, warning, error };
/// For a terminal: yellow or red. The text is escape_unprintable().
std::string colorize(std::string text, Highlight highlight);

struct Cell {
    Cell(std::string content, Highlight style = Highlight::none)
        : text(std::move(content)), highlight(style) {}
    Cell(const char* content) : text(content) {}
    std::string text;
    Highlight highlight = Highlight::none;
};
/// A line for each row; columns are as wide as their longest cell, two spaces apart. `right`: a letter for
/// each column, `r` for those that are aligned to the right. Cells are shown as escape_unprintable() has
/// them.
std::string format_table(const std::vector<std::vector<std::string>>& rows, std::string_view alignment);
/// The same, with colour if that is wanted.
std::string format_table(std::vector<std::vector<Cell>> rows, std::string_view alignment, bool color);

/// How one endpoint answered.
struct EndpointAttempt {
    std::string endpoint, result;
};

}  // namespace raftd::view
