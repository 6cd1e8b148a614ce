#include "view/written_time.h"

#include <algorithm>
#include <array>
#include <span>
#include <utility>

#include "base/format.h"
#include "base/text.h"

namespace raftd::view {
namespace {

constexpr std::string_view kDecimalDigits = "0123456789", kLowercaseLetters = "abcdefghijklmnopqrstuvwxyz";
constexpr std::array<std::string_view, 7> kWeekdayNames{"sun", "mon", "tue", "wed", "thu", "fri", "sat"};
constexpr std::array<std::string_view, 12> kMonthNames{"jan", "feb", "mar", "apr", "may", "jun",
                                                       "jul", "aug", "sep", "oct", "nov", "dec"};
constexpr int kHourMs = 3'600'000, kHalfDayMs = 12 * kHourMs;

std::optional<unsigned> find_name_index(std::span<const std::string_view> names, std::string_view name) {
    const auto found = std::ranges::find(names, name);
    if (found == names.end()) return std::nullopt;
    return static_cast<unsigned>(found - names.begin());
}

/// Consumes the parts of a time from the front of a text. A function that returns false has met a malformed or a
/// repeated part.
class TimeScanner {
public:
    explicit TimeScanner(std::string_view text) : text_(to_lower(text)), rest_(text_) {}

    /// Returns the parts of the whole text, or std::nullopt.
    std::optional<WrittenTime> scan() {
        while (!rest_.empty()) {
            if (!consume_part()) return std::nullopt;
            while (consume(" ") || consume(", ")) continue;
        }

        const bool has_zone = time_.offset_s || !time_.zone_name.empty();
        const bool has_year = time_.year || (has_time_ && !has_zone);
        if (time_.month == 0 || time_.day == 0 || !has_year) return std::nullopt;
        return time_;
    }

    /// Returns what was expected where scan() has failed, or an empty string if nothing in particular was.
    std::string_view expectation() const { return expectation_; }

private:
    std::string_view leading(std::string_view characters) const {
        return rest_.substr(0, rest_.find_first_not_of(characters));
    }

    bool consume(std::string_view prefix) {
        if (!rest_.starts_with(prefix)) return false;
        rest_.remove_prefix(prefix.size());
        return true;
    }

    std::optional<int> consume_number(size_t digits, int highest) {
        if (digits == 0 || leading(kDecimalDigits).size() < digits) return std::nullopt;
        const int value = std::stoi(std::string(rest_.substr(0, digits)));
        rest_.remove_prefix(digits);
        return value <= highest ? std::optional(value) : std::nullopt;
    }

    bool expect(std::string_view expectation) {
        expectation_ = expectation;
        return false;
    }

    bool consume_part() {
        if (rest_.starts_with('+') || rest_.starts_with('-')) return consume_offset();
        if (time_.offset_s && consume_remark()) return true;
        const size_t digits = leading(kDecimalDigits).size();
        if (digits == 0) return consume_name();

        const std::string_view next = rest_.substr(digits, 1);
        if (next == ":") return consume_time_of_day(":");
        if (digits == 8 && next == "t") return consume_date("");
        if (digits == 4 && (next == "-" || next == "/")) return consume_date(next);
        if (digits == 4 && !time_.year) {
            time_.year = consume_number(4, 9999);
            return true;
        }

        if (digits > 2 || time_.day != 0) return false;
        time_.day = static_cast<unsigned>(consume_number(digits, 31).value_or(0));
        return time_.day != 0;
    }

    /// Consumes the end of a time that adds nothing to its offset: JavaScript's name of the zone, or Go's monotonic
    /// clock.
    bool consume_remark() {
        const bool is_name = rest_.starts_with('(') && rest_.ends_with(')');
        const bool is_clock = rest_.starts_with("m=") && rest_.find_first_not_of("m=+- .0123456789") == rest_.npos;
        if (is_name || is_clock) rest_ = {};
        return rest_.empty();
    }

    /// Consumes a numeric date, and the time of day if a T joins it to the date.
    bool consume_date(std::string_view separator) {
        if (time_.year || time_.month != 0 || time_.day != 0) return false;
        time_.year = consume_number(4, 9999);
        const std::optional<int> month = consume(separator) ? consume_number(2, 99) : std::nullopt;
        const std::optional<int> day = consume(separator) ? consume_number(2, 99) : std::nullopt;
        if (!month || !day) return false;
        time_.month = static_cast<unsigned>(*month);
        time_.day = static_cast<unsigned>(*day);

        if (consume("t")) return consume_time_of_day(separator.empty() ? "" : ":");
        return rest_.empty() || rest_.starts_with(' ');
    }

    bool consume_time_of_day(std::string_view separator) {
        if (has_time_) return false;
        has_time_ = true;
        const std::optional<int> hour = consume_number(2, 23);
        const std::optional<int> minute = consume(separator) ? consume_number(2, 59) : std::nullopt;
        if (!hour || !minute) return expect("the time of day must be in the form 10:00 or 23:59:59.250");
        time_.time_of_day_ms = *hour * kHourMs + *minute * 60'000;
        if (!consume(separator)) return leading(kDecimalDigits).empty();

        const std::optional<int> second = consume_number(2, 60);
        const std::string_view fraction = leading(".,0123456789");
        const std::optional<int> ms = parse_fraction_ms(fraction);
        if (!second || !ms) return expect("the seconds must be in the form 05 or 59.250");
        rest_.remove_prefix(fraction.size());
        time_.time_of_day_ms += std::min(*second, 59) * 1000 + *ms;  // Unix time has no leap seconds
        return true;
    }

    /// Consumes an offset such as `+01`, `+01:00` or `-0530`.
    bool consume_offset() {
        const int sign = rest_.starts_with('-') ? -1 : 1;
        rest_.remove_prefix(1);
        const std::optional<int> hours = consume_number(2, 23);
        const bool has_minutes = consume(":") || !leading(kDecimalDigits).empty();
        const std::optional<int> minutes = has_minutes ? consume_number(2, 59) : 0;
        if (!hours || !minutes || !leading(kDecimalDigits).empty())
            return expect("the offset of the time zone must be in the form +01, +01:00 or -0530");
        return set_offset(sign * (*hours * 3600 + *minutes * 60));
    }

    /// Go writes the zone twice, as in `+0000 UTC` or `+0400 +04`, so an offset may be repeated.
    bool set_offset(int offset_s) {
        if (!has_time_ || !time_.zone_name.empty()) return false;
        return std::exchange(time_.offset_s, offset_s).value_or(offset_s) == offset_s;
    }

    bool consume_name() {
        const std::string_view name = leading(kLowercaseLetters);
        rest_.remove_prefix(name.size());
        if (const auto weekday = find_name_index(kWeekdayNames, name)) return !std::exchange(time_.weekday, weekday);
        if (const auto month = find_name_index(kMonthNames, name)) return std::exchange(time_.month, *month + 1) == 0;
        if (name == "am" || name == "pm") return set_half_day(name == "pm");
        // JavaScript writes an offset as GMT+0100. A shorter one, as in GMT+01, has the opposite sign in $TZ.
        if (name == "gmt" && leading("+-0123456789").size() == 5 && leading("+-").size() == 1) return consume_offset();
        if (name == "gmt" || name == "utc" || name == "z") return set_offset(0);

        // The abbreviations in the time zone database have three or four letters.
        const bool is_abbreviation = name.size() == 3 || name.size() == 4;
        if (!is_abbreviation || !has_time_ || has_zone_name_) return false;
        has_zone_name_ = true;
        if (!time_.offset_s) time_.zone_name = name;
        return true;
    }

    bool set_half_day(bool is_afternoon) {
        const int hour = time_.time_of_day_ms / kHourMs;
        if (hour < 1 || hour > 12 || has_half_day_) return false;
        has_half_day_ = true;
        time_.time_of_day_ms = time_.time_of_day_ms % kHalfDayMs + (is_afternoon ? kHalfDayMs : 0);
        return true;
    }

    const std::string text_;  // in lowercase
    std::string_view rest_;
    std::string_view expectation_;
    WrittenTime time_;
    bool has_time_ = false, has_half_day_ = false, has_zone_name_ = false;
};

}  // namespace

Result<WrittenTime> parse_written_time(std::string_view text) {
    TimeScanner scanner(text);
    if (std::optional<WrittenTime> time = scanner.scan()) return std::move(*time);
    if (!scanner.expectation().empty()) return error(Errc::bad_input, std::string(scanner.expectation()));
    return error(Errc::bad_input,
                 fmt::format("invalid time \"{}\": expected a time such as 2026-11-20T10:00:00Z", text));
}

std::optional<int> parse_fraction_ms(std::string_view text) {
    if (text.empty()) return 0;
    const bool has_point = text.starts_with('.') || text.starts_with(',');
    if (!has_point || text.size() == 1 || text.find_first_not_of(kDecimalDigits, 1) != text.npos) return std::nullopt;

    std::string digits(text.substr(1, 3));
    digits.resize(3, '0');
    return std::stoi(digits);
}

}  // namespace raftd::view
