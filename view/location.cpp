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
#include "conf/units.h"

namespace raftd::view {
namespace {

constexpr const char* kLocationHint = "use a number (1 or greater), first, end, @2026-11-20T10:00, @1732100000, or -2h";

Error invalid_time_error(const std::string& message) { return error(Errc::bad_input, message, kLocationHint); }

bool is_all_digits(std::string_view text) {
    return !text.empty() && text.find_first_not_of("0123456789") == std::string_view::npos;
}

/// Consumes the components of a timestamp from the front of a string.
class TimeScanner {
public:
    explicit TimeScanner(std::string_view text) : remaining_(text) {}

    std::optional<int> consume_number(size_t digits, int low, int high) {
        if (remaining_.size() < digits || !is_all_digits(remaining_.substr(0, digits))) return std::nullopt;
        int value = std::stoi(std::string(remaining_.substr(0, digits)));
        if (value < low || value > high) return std::nullopt;
        remaining_.remove_prefix(digits);
        return value;
    }
    bool consume_any_of(std::string_view characters) {
        if (remaining_.empty() || characters.find(remaining_[0]) == std::string_view::npos) return false;
        remaining_.remove_prefix(1);
        return true;
    }
    /// Consumes a fraction such as `.5` or `,250` and returns it truncated to milliseconds. Returns 0 if
    /// there is no fraction, and std::nullopt if the fraction is malformed.
    std::optional<int> consume_fraction() {
        if (!consume_any_of(".,")) return 0;
        size_t digits = std::min(remaining_.find_first_not_of("0123456789"), remaining_.size());
        if (digits == 0) return std::nullopt;
        std::string text(remaining_.substr(0, std::min<size_t>(digits, 3)));
        text.resize(3, '0');
        remaining_.remove_prefix(digits);
        return std::stoi(text);
    }
    /// Consumes a zone such as `Z`, `+01:00` or `-0530` and returns its offset in seconds east of UTC.
    std::optional<int> consume_zone() {
        if (consume_any_of("Zz")) return 0;
        int sign = 0;
        if (consume_any_of("+"))
            sign = 1;
        else if (consume_any_of("-"))
            sign = -1;

        auto hours = consume_number(2, 0, 23);
        consume_any_of(":");
        auto minutes = consume_number(2, 0, 59);
        if (sign == 0 || !hours || !minutes) return std::nullopt;
        return sign * (*hours * 3600 + *minutes * 60);
    }
    bool is_at_end() const { return remaining_.empty(); }
    std::string_view remaining() const { return remaining_; }

private:
    std::string_view remaining_;
};

Result<int64_t> parse_epoch(std::string_view text) {
    std::string_view seconds = text.substr(0, text.find_first_of(".,"));
    if (seconds.size() > 11)
        return invalid_time_error(
            fmt::format("\"{}\" is too far in the future: expected seconds since 1970, not milliseconds", text));
    // These are the lengths of YYMMDD and YYYYMMDD. As seconds, they would mean the years 1970 to 1973.
    if (seconds.size() >= 6 && seconds.size() <= 8)
        return invalid_time_error(
            fmt::format("\"{}\" could be a date or seconds since 1970; write a date as 2026-11-20", text));

    TimeScanner scanner(text.substr(seconds.size()));
    auto ms = scanner.consume_fraction();
    if (!ms || !scanner.is_at_end())
        return invalid_time_error(fmt::format("\"{}\" is not a valid number of seconds", text));
    return std::stoll(std::string(seconds)) * 1000 + *ms;
}

struct TimeOfDay {
    int seconds = 0, ms = 0;
    std::optional<int> zone;
};

/// Returns the offset of the local time zone at `time_s` since the Unix epoch, in seconds east of UTC.
int64_t local_offset_at(int64_t time_s) {
    const std::time_t time = time_s;
    std::tm parts{};
    ::localtime_r(&time, &parts);
    return parts.tm_gmtoff;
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
/// that time, or if the zone is unknown.
Result<int64_t> find_local_offset(int64_t clock_ms) {
    constexpr int64_t kDaySeconds = 86'400;  // more than any offset, and less than the time between two changes
    TRY_VOID(check_local_zone());
    ::tzset();

    const int64_t clock_s = clock_ms / 1000;
    const int64_t before = local_offset_at(clock_s - kDaySeconds), after = local_offset_at(clock_s + kDaySeconds);

    // The zone's offset may change near this time. An offset is valid if it is in force at the instant that it yields.
    std::set<int64_t> offsets;
    for (const int64_t offset : {before, after})
        if (local_offset_at(clock_s - offset) == offset) offsets.insert(offset);
    if (offsets.size() == 1) return *offsets.begin();
    return error(Errc::bad_input,
                 offsets.empty() ? "this time does not exist in the local time zone"
                                 : "this time occurs twice in the local time zone",
                 fmt::format("specify the offset: @{} before the clocks change, or @{} after they change",
                             format_with_offset(clock_ms, before), format_with_offset(clock_ms, after)));
}

Result<TimeOfDay> parse_time_of_day(TimeScanner& scanner) {
    TimeOfDay time;
    auto hour = scanner.consume_number(2, 0, 23);
    auto minute = hour && scanner.consume_any_of(":") ? scanner.consume_number(2, 0, 59) : std::nullopt;
    if (!minute) return invalid_time_error("the time of day must be in the form 10:00 or 23:59:59.250");
    time.seconds = *hour * 3600 + *minute * 60;

    if (scanner.consume_any_of(":")) {
        auto second = scanner.consume_number(2, 0, 60);
        auto ms = second ? scanner.consume_fraction() : std::nullopt;
        if (!ms) return invalid_time_error("the seconds must be in the form 05 or 59.250");
        time.seconds += std::min(*second, 59);  // Unix time has no leap seconds
        time.ms = *ms;
    }

    if (scanner.is_at_end()) return time;
    std::string zone(scanner.remaining());
    time.zone = scanner.consume_zone();
    if (!time.zone || !scanner.is_at_end())
        return invalid_time_error(fmt::format(
            "invalid time zone \"{}\": use Z or an offset such as +01:00 or -0530, or omit it for local time", zone));
    return time;
}

}  // namespace

Result<ParsedTime> parse_timestamp(std::string_view text) {
    using namespace std::chrono;
    if (is_all_digits(text.substr(0, text.find_first_of(".,")))) {
        TRY(ms, parse_epoch(text));
        return ParsedTime{ms};
    }

    TimeScanner scanner(text);
    auto y = scanner.consume_number(4, 0, 9999);
    auto m = y && scanner.consume_any_of("-") ? scanner.consume_number(2, 0, 99) : std::nullopt;
    auto d = m && scanner.consume_any_of("-") ? scanner.consume_number(2, 0, 99) : std::nullopt;
    if (!d)
        return invalid_time_error(
            fmt::format("invalid time \"{}\": expected a time such as 2026-11-20T10:00:00Z", text));

    year_month_day date{year(*y), month(static_cast<unsigned>(*m)), day(static_cast<unsigned>(*d))};
    if (!date.ok()) return invalid_time_error(fmt::format("invalid date {}", text.substr(0, 10)));
    if (date.year() < year(1970)) return invalid_time_error("times before 1970 are not supported");

    TimeOfDay time;
    if (!scanner.is_at_end()) {
        if (!scanner.consume_any_of("Tt ")) return invalid_time_error("expected T and a time of day after the date");
        TRY(parsed, parse_time_of_day(scanner));
        time = parsed;
    }

    const int64_t days = sys_days(date).time_since_epoch().count();
    const int64_t clock_ms = (days * 86'400 + time.seconds) * 1000 + time.ms;
    TRY(offset, time.zone ? Result<int64_t>(int64_t{*time.zone}) : find_local_offset(clock_ms));
    return ParsedTime{std::max<int64_t>(clock_ms - offset * 1000, 0), !time.zone};
}

Result<int64_t> parse_time_ms(std::string_view text) {
    TRY(timestamp, parse_timestamp(text));
    return timestamp.ms;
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
        auto time = parse_timestamp(text.substr(1));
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
    if (!is_all_digits(text) && parse_time_ms(text))
        return error(Errc::bad_input, message, fmt::format("prefix a time with @: @{}", text));
    return error(Errc::bad_input, message, kLocationHint);
}

Location limit_by_log_time(const ParsedLocation& given, uint64_t log_time_ms) {
    if (!given.is_relative || given.now_ms <= log_time_ms) return given;
    const uint64_t ahead_ms = given.now_ms - log_time_ms;
    return Location::unix_ms(*given.time_ms() - std::min(*given.time_ms(), ahead_ms));
}

}  // namespace raftd::view
