#include "view/text.h"

#include <algorithm>

#include "base/format.h"

namespace raftd::view {

std::string format_count(uint64_t count, const char* noun) {
    return fmt::format("{} {}{}", count, noun, count == 1 ? "" : "s");
}

std::string format_short_list(const std::vector<std::string>& items) {
    const std::ptrdiff_t shown = std::min<std::ptrdiff_t>(std::ssize(items), 10);
    const std::string text = fmt::format("{}", fmt::join(items.begin(), items.begin() + shown, ", "));
    return shown == std::ssize(items) ? text : fmt::format("{} and {} more", text, std::ssize(items) - shown);
}

std::string format_record_range(uint64_t first_lsn, uint64_t next_lsn) {
    const std::string text = format_count(next_lsn - std::min(next_lsn, first_lsn), "record");
    if (next_lsn <= first_lsn) return text;
    return fmt::format("{} (LSN {} to {})", text, first_lsn, next_lsn - 1);
}

std::string format_log_range(uint64_t first_lsn, uint64_t gapless_lsn, uint64_t next_lsn, bool has_earlier_records) {
    if (has_earlier_records && first_lsn >= next_lsn)
        return fmt::format("the records that topics have kept up to LSN {}", next_lsn - 1);

    const char* earlier = has_earlier_records ? " and the earlier records that topics have kept" : "";
    const uint64_t gaps_end = std::min(gapless_lsn, next_lsn);
    if (gaps_end <= first_lsn) return format_record_range(first_lsn, next_lsn) + earlier;
    return fmt::format("LSN {} to {} (possibly with gaps before LSN {}){}", first_lsn, next_lsn - 1, gaps_end, earlier);
}

std::string format_bytes(uint64_t bytes) {
    static constexpr const char* kUnits[] = {"B", "KiB", "MiB", "GiB", "TiB"};
    size_t unit = 0;
    double value = static_cast<double>(bytes);
    while (value >= 1024 && unit < 4) {
        value /= 1024;
        ++unit;
    }

    bool is_integer = unit == 0 || value >= 100 || value == static_cast<double>(static_cast<uint64_t>(value));
    return fmt::format("{:.{}f} {}", value, is_integer ? 0 : 1, kUnits[unit]);
}

/// Formats a duration such as `4 d 4 h`. Does not round, because the value may be a configured setting.
static std::string format_long_duration(int64_t seconds) {
    constexpr std::pair<int64_t, const char*> kUnits[] = {{86'400, " d"}, {3600, " h"}, {60, " min"}, {1, " s"}};
    std::string text;
    for (const auto& [unit, name] : kUnits) {
        if (seconds >= unit) text += (text.empty() ? "" : " ") + std::to_string(seconds / unit) + name;
        seconds %= unit;
    }
    return text;
}

std::string format_duration(Duration duration) {
    const double ms = duration.fractional_ms();
    if (ms < 1) return fmt::format("{:.0f} us", ms * 1000);
    if (ms < 1000) return fmt::format("{:.4g} ms", ms);
    if (ms < 120'000) return fmt::format("{:.3g} s", ms / 1000);
    return format_long_duration(duration.ns / 1'000'000'000);
}

std::string colorize(std::string text, Highlight highlight) {
    if (highlight == Highlight::none || text.empty()) return text;
    return (highlight == Highlight::error ? "\x1b[31m" : "\x1b[33m") + std::move(text) + "\x1b[0m";
}

std::string format_table(const std::vector<std::vector<std::string>>& rows, std::string_view alignment) {
    std::vector<std::vector<Cell>> cells;
    for (const auto& row : rows) cells.emplace_back(row.begin(), row.end());
    return format_table(std::move(cells), alignment, false);
}

std::string format_table(std::vector<std::vector<Cell>> rows, std::string_view alignment, bool color) {
    const auto is_right_aligned = [alignment](size_t column) {
        return column < alignment.size() && alignment[column] == 'r';
    };

    std::vector<size_t> widths;
    for (auto& row : rows) {
        for (size_t i = 0; i < row.size(); ++i) {
            row[i].text = escape_unprintable(row[i].text);
            if (i == widths.size()) widths.push_back(0);
            if (i + 1 < row.size() || is_right_aligned(i)) widths[i] = std::max(widths[i], row[i].text.size());
        }
        while (!row.empty() && row.back().text.empty()) row.pop_back();  // avoid trailing spaces
    }

    std::string text;
    for (const auto& row : rows) {
        for (size_t i = 0; i < row.size(); ++i) {
            const auto& [cell, highlight] = row[i];
            const std::string pad(widths[i] - std::min(widths[i], cell.size()), ' ');
            if (i != 0) text += "  ";
            if (is_right_aligned(i)) text += pad;
            text += color ? colorize(cell, highlight) : cell;
            if (!is_right_aligned(i) && i + 1 < row.size()) text += pad;
        }
        text += "\n";
    }
    return text;
}

}  // namespace raftd::view
