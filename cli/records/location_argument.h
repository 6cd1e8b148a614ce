// Arguments that are a location in the log or in a topic. All commands accept the same forms ("Location" in
// docs/guides/concepts.md).
#pragma once

#include <algorithm>
#include <string>

#include "base/format.h"
#include "cli/framework/flags.h"
#include "client/asio_runner.h"
#include "client/types.h"
#include "raftd/client.h"
#include "view/location.h"

namespace raftd::cli {

/// Parses `text` with view::parse_location(). A relative time counts back from this machine's clock. The hint for an
/// invalid time says how to write the time. Other errors have no hint, so fail() refers to the command's help.
inline Result<ParsedLocation> parse_location_argument(const std::string& text) {
    auto location = parse_location(text, unix_ms(client::make_asio_runner({})->clock().wall()));
    if (location || text.starts_with('@')) return location;
    return error(Errc::bad_input, location.error().message + "; " + location.error().hint);
}

/// Returns Client::locate() of `location`, which the user wrote as `text`, and prints the result unless `text` is a
/// number. A command must call this only once, so that it changes exactly what the user has confirmed.
inline Result<Position> resolve_location(const Context& context, Client& client, const Scope& scope,
                                         const Location& location, const std::string& text) {
    TRY(position, client.locate(client::in_scope(location, scope), scope));
    const std::optional<uint64_t> time_ms = location.time_ms();
    const std::string time = time_ms ? " (" + view::format_time_ms(static_cast<int64_t>(*time_ms)) + ")" : "";
    if (!location.number()) print_note(context, fmt::format("{}{} is {} {}", text, time, scope.unit(), position));
    return position;
}

/// Returns `context` with `position` in place of the location `text` in its resolved arguments. The hint that
/// asks for --yes then affects exactly the records that the user was shown, even if `text` has moved on.
inline Context with_resolved_location(Context context, const std::string& text, Position position) {
    context.resolved_arguments = context.arguments;
    std::vector<std::string>& words = context.resolved_arguments;
    for (size_t i = words.size(); i-- > 1;) {
        // The value of another flag can be the same word, as in `--topic end` or `--timeout 5s`.
        if (words[i - 1] != "--before" && context.raftctl->takes_value(words[i - 1])) continue;
        if (words[i] != text && words[i] != "--before=" + text) continue;

        words[i] = fmt::format("{}{}", words[i] == text ? "" : "--before=", position);
        break;
    }
    return context;
}

}  // namespace raftd::cli
