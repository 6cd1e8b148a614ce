#include "gateway/api/append_list.h"

#include <algorithm>
#include <charconv>

#include "base/format.h"

namespace raftd::gateway {
namespace {

Error framing_error(size_t number, std::string_view problem) {
    return error(Errc::bad_input, fmt::format("item {} of the body {}", number, problem),
                 "send a line `LENGTH QUERY` and then exactly LENGTH bytes for each append");
}

/// Returns true if a URL can contain `letter`. A carriage return would otherwise become a part of the last value.
bool is_url_letter(char letter) { return letter > ' ' && letter <= '~'; }

}  // namespace

Result<std::vector<AppendListItem>> parse_append_list(std::string_view body) {
    std::vector<AppendListItem> items;
    while (!body.empty()) {
        if (items.size() == kAppendListItemsMax)
            return error(Errc::bad_input, Reason::too_large,
                         fmt::format("the body has more than {} items", kAppendListItemsMax),
                         "send fewer appends per request");

        const size_t number = items.size() + 1, line_end = body.find('\n');
        if (line_end == std::string_view::npos) return framing_error(number, "has no complete first line");
        const std::string_view line = body.substr(0, line_end), digits = line.substr(0, line.find(' '));
        const std::string_view query = line.substr(std::min(digits.size() + 1, line.size()));
        body.remove_prefix(line_end + 1);

        size_t length = 0;
        const auto [end, status] = std::from_chars(digits.data(), digits.data() + digits.size(), length);
        if (status != std::errc() || end != digits.data() + digits.size())
            return framing_error(number, "does not start with a length");
        if (!std::ranges::all_of(query, is_url_letter))
            return framing_error(number, "has a query that is not percent-encoded");
        if (length > body.size())
            return framing_error(number, fmt::format("has only {} of its {} bytes", body.size(), length));

        items.push_back({query, body.substr(0, length)});
        body.remove_prefix(length);
    }
    return items;
}

}  // namespace raftd::gateway
