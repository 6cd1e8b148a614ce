#include "view/location.h"

#include <algorithm>
#include <chrono>
#include <cstdlib>
#include <ctime>
#include <filesystem>
#include <fstream>
#include <optional>
#include <set>
#include <string>

#include "base/format.h"
#include "base/shell_quote.h"
#include "base/text.h"
#include "conf/units.h"
#include "view/written_time.h"

namespace raftd::view {
namespace {

constexpr const char* kLocationHint = "use a number (1 or greater), first, end, @2026-11-20T10:00, @1732100000, or -2h";

Error invalid_time_error(const std::string& message) { return error(Errc::bad_input, message, kLocationHint); }

bool is_all_digits(std::string_view text) {
    return !text.empty() && text.find_first_not_of("0123456789") == std::string_view::npos;
}

constexpr int64_t kDayMs = 86'400'000;

struct ParsedTime {
    int64_t ms = 0;              // milliseconds since the Unix epoch
    bool is_local_time = false;  // the meaning of the text depends on the local time zone
};

/// Parses seconds since the Unix epoch, or milliseconds if there are 13 digits. Refuses what could be a date without
/// separators, because a cursor that is set to a wrong time skips records, and a trim deletes them.
Result<ParsedTime> parse_epoch(std::string_view text, int64_t now_ms) {
    const std::string_view digits = text.substr(0, text.find_first_of(".,"));
    const std::optional<int> fraction_ms = parse_fraction_ms(text.substr(digits.size()));
    if (!fraction_ms) return invalid_time_error(fmt::format("\"{}\" is not a valid number of seconds", text));

    constexpr const char* kDateHint = "write a date with separators, as in @2026-11-20 or @2026-11-20T10:00";
    // These are the lengths of YYYY, YYMMDD and YYYYMMDD. As seconds, they would mean the years 1970 to 1973.
    const bool has_date_length = digits.size() == 4 || (digits.size() >= 6 && digits.size() <= 8);
    const bool is_padded = digits.size() > 1 && digits.front() == '0';  // like a day or a month
    if (has_date_length || is_padded)
        return error(Errc::bad_input, fmt::format("\"{}\" could be a date or seconds since 1970", text), kDateHint);

    // A date with a time of day has an even number of digits, and lies years ahead if it is read as seconds.
    constexpr size_t kMillisecondDigits = 13;
    if (digits.size() <= kMillisecondDigits) {
        const int64_t number = std::stoll(std::string(digits));
        const int64_t ms = digits.size() == kMillisecondDigits ? number : number * 1000 + *fraction_ms;
        if (ms <= now_ms + 366 * kDayMs) return ParsedTime{ms};
    }
    return error(Errc::bad_input,
                 fmt::format("\"{}\" could be a date: as a Unix time, it is more than a year in the future", text),
                 kDateHint);
}

/// Returns the local time at `time_s` since the Unix epoch.
std::tm local_time_at(int64_t time_s) {
    const std::time_t time = time_s;
    std::tm parts{};
    ::localtime_r(&time, &parts);
    return parts;
}

/// Formats the clock reading `clock_ms`, which counts from 1970-01-01T00:00, with the zone `offset_s` east of UTC.
std::string format_with_offset(int64_t clock_ms, int64_t offset_s) {
    std::string text = format_time_ms(clock_ms);
    text.pop_back();  // Z
    if (text.ends_with(".000")) text.resize(text.size() - 4);
    if (text.ends_with(":00")) text.resize(text.size() - 3);
    const int64_t minutes = std::abs(offset_s) / 60;
    return fmt::format("{}{}{:02}:{:02}", text, offset_s < 0 ? '-' : '+', minutes / 60, minutes % 60);
}

/// Returns true if `zone` is a POSIX rule such as `JST-9` or `<+09>-9`, which needs no time zone data.
bool is_zone_rule(std::string_view zone) {
    constexpr std::string_view kLetters = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
    const bool is_quoted = zone.starts_with('<');
    const size_t name_size = is_quoted ? zone.find('>') : zone.find_first_not_of(kLetters);
    if (name_size == zone.npos || name_size < 3) return false;

    std::string_view offset = zone.substr(is_quoted ? name_size + 1 : name_size);
    if (offset.starts_with('+') || offset.starts_with('-')) offset.remove_prefix(1);
    return is_all_digits(offset.substr(0, 1));
}

bool is_zone_file(const std::filesystem::path& path) {
    char magic[4] = {};
    std::ifstream(path, std::ios::binary).read(magic, sizeof magic);
    return std::string_view(magic, sizeof magic) == "TZif";
}

/// Returns the name, rule or file that selects the local time zone, or an empty string if nothing does.
std::string configured_zone() {
    if (const char* zone = std::getenv("TZ")) return zone[0] == ':' ? zone + 1 : zone;
    std::error_code ec;
    const std::filesystem::path target = std::filesystem::read_symlink("/etc/localtime", ec);
    return ec ? "" : ("/etc" / target).string();
}

/// Fails if the C library does not know the local time zone, because it would then use UTC without saying so.
Result<void> check_local_zone() {
    const std::filesystem::path zone = configured_zone();
    for (const char* utc : {"UTC", "GMT", "UCT", "Universal", "Zulu"})
        if (zone.filename() == utc) return {};
    if (zone.empty() || is_zone_rule(zone.string())) return {};

    const char* directory = std::getenv("TZDIR");
    if (directory == nullptr || *directory == '\0') directory = "/usr/share/zoneinfo";
    if (is_zone_file(directory / zone)) return {};  // an absolute `zone` replaces the directory
    return error(Errc::bad_input, fmt::format("this machine has no data for the local time zone {}", zone.string()),
                 "add Z or an offset such as +09:00 to the time, or check $TZ and install the package tzdata");
}

/// Returns the offset that the local time zone has when its clocks show `clock_ms`. Fails if the clocks skip or repeat
/// that time, or if the zone is unknown. An abbreviation can stand for several zones, so `zone_name` must be empty or
/// the one that the local zone has at that time.
Result<int64_t> find_local_offset(int64_t clock_ms, const std::string& zone_name) {
    constexpr int64_t kDaySeconds = 86'400;  // more than any offset, and less than the time between two changes
    TRY_VOID(check_local_zone());
    ::tzset();

    const int64_t clock_s = clock_ms / 1000;
    const int64_t before = local_time_at(clock_s - kDaySeconds).tm_gmtoff;
    const int64_t after = local_time_at(clock_s + kDaySeconds).tm_gmtoff;

    // The zone's offset may change near this time. An offset is valid if it is in force at the instant that it yields.
    std::set<int64_t> offsets;
    for (const int64_t offset : {before, after}) {
        const std::tm local = local_time_at(clock_s - offset);
        const bool has_name = zone_name.empty() || to_lower(local.tm_zone) == zone_name;
        if (local.tm_gmtoff == offset && has_name) offsets.insert(offset);
    }

    if (offsets.size() == 1) return *offsets.begin();
    if (offsets.empty() && !zone_name.empty())
        return error(Errc::bad_input,
                     "invalid time zone: an abbreviation must be UTC, GMT or the local one at that time",
                     "replace the abbreviation with an offset such as +01:00 or -0530");
    return error(Errc::bad_input,
                 offsets.empty() ? "this time does not exist in the local time zone"
                                 : "this time occurs twice in the local time zone",
                 fmt::format("specify the offset: @{} before the clocks change, or @{} after they change",
                             format_with_offset(clock_ms, before), format_with_offset(clock_ms, after)));
}

/// Converts `time`, which has a year, to Unix time.
Result<ParsedTime> resolve_time(const WrittenTime& time) {
    using namespace std::chrono;
    const year_month_day date{year(*time.year), month(time.month), day(time.day)};
    const std::string date_text = fmt::format("{:04}-{:02}-{:02}", *time.year, time.month, time.day);
    if (!date.ok()) return invalid_time_error("invalid date " + date_text);
    if (date.year() < year(1970)) return invalid_time_error("times before 1970 are not supported");
    if (time.weekday && weekday(sys_days(date)) != weekday(*time.weekday))
        return invalid_time_error(date_text + " is on another day of the week");

    const int64_t clock_ms = sys_days(date).time_since_epoch().count() * kDayMs + time.time_of_day_ms;
    TRY(offset, time.offset_s ? Result<int64_t>(int64_t{*time.offset_s}) : find_local_offset(clock_ms, time.zone_name));
    return ParsedTime{std::max<int64_t>(clock_ms - offset * 1000, 0), !time.offset_s};
}

/// Returns the year of `time`, which lacks one, as the times in a system log do. The day must be recent, because a day
/// that is further from today could as well be in the future or in an earlier year.
Result<int> find_recent_year(const WrittenTime& time, int64_t now_ms) {
    using namespace std::chrono;
    const sys_days today{days(now_ms / kDayMs)};
    // The local date can be one day ahead of UTC.
    for (sys_days recent = today + days(1); recent > today - days(183); recent -= days(1)) {
        const year_month_day date(recent);
        if (date.month() == month(time.month) && date.day() == day(time.day)) return static_cast<int>(date.year());
    }
    return error(Errc::bad_input, "a time without a year must be from the last six months", "add the year to the time");
}

Result<ParsedTime> parse_timestamp(std::string_view text, int64_t now_ms) {
    if (is_all_digits(text.substr(0, text.find_first_of(".,")))) return parse_epoch(text, now_ms);

    Result<WrittenTime> time = parse_written_time(text);
    if (!time) return invalid_time_error(time.error().message);
    if (!time->year) {
        TRY(year, find_recent_year(*time, now_ms));
        time->year = year;
    }
    return resolve_time(*time);
}

}  // namespace

Result<int64_t> parse_time_ms(std::string_view text) {
    TRY(written, parse_written_time(text));
    if (!written.year) return error(Errc::bad_input, "the time has no year");
    TRY(time, resolve_time(written));
    return time.ms;
}

std::string format_time_ms(int64_t time_ms) {
    std::time_t time = time_ms / 1000;
    std::tm parts{};
    ::gmtime_r(&time, &parts);
    char text[40];
    size_t length = std::strftime(text, sizeof text, "%Y-%m-%dT%H:%M:%S", &parts);
    return fmt::format("{}.{:03}Z", std::string_view(text, length), time_ms % 1000);
}

Result<ParsedLocation> parse_location(std::string_view text, int64_t now_ms) {
    if (text == "first") return ParsedLocation{Location::first()};
    if (text == "end") return ParsedLocation{Location::end()};

    std::string message = fmt::format("\"{}\" is not a valid location", text);
    if (text.starts_with("@")) {
        auto time = parse_timestamp(text.substr(1), now_ms);
        if (!time)
            return wrap_error(time.error(), Errc::bad_input, message + ": " + time.error().message, time.error().hint);
        return ParsedLocation{Location::unix_ms(static_cast<uint64_t>(time->ms)), time->is_local_time};
    }

    const bool dash = text.starts_with("-");
    const auto ago = conf::parse_duration(text.substr(dash ? 1 : 0));
    if (dash && (!ago || text == "-0"))
        return error(Errc::bad_input, message + ": a relative time must be in the form -30s, -2h or -7d",
                     kLocationHint);
    if (ago && !is_all_digits(text)) {
        const auto time_ms = static_cast<uint64_t>(std::max<int64_t>(now_ms - ago->ms(), 0));
        return ParsedLocation{Location::unix_ms(time_ms), false, true, static_cast<uint64_t>(now_ms)};
    }

    if (is_all_digits(text) && text.size() < 19 && text.find_first_not_of('0') != std::string_view::npos)
        return ParsedLocation{Location::position(std::stoull(std::string(text)))};

    // Users often forget the @ before a time.
    if (!is_all_digits(text) && parse_timestamp(text, now_ms))
        return error(Errc::bad_input, message, "prefix a time with @: " + shell_quote(fmt::format("@{}", text)));
    return error(Errc::bad_input, message, kLocationHint);
}

Location limit_by_log_time(const ParsedLocation& given, uint64_t log_time_ms) {
    if (!given.is_relative || given.now_ms <= log_time_ms) return given;
    const uint64_t ahead_ms = given.now_ms - log_time_ms;
    return Location::unix_ms(*given.time_ms() - std::min(*given.time_ms(), ahead_ms));
}

}  // namespace raftd::view
