// Splits the body of POST /v1/appends into its items. Each item is a line `LENGTH QUERY`, followed by LENGTH bytes. The
// query and the bytes are those of one POST /v1/records. Performs no I/O.
//
// Read next: gateway/http/append_list_handler.cpp, which executes the items.
#pragma once

#include <string_view>
#include <vector>

#include "raftd/result.h"

namespace raftd::gateway {

inline constexpr size_t kAppendListItemsMax = 64;
inline constexpr size_t kAppendListBytesMax = 64u << 10;

/// One append in a list. Both fields refer to the body of the request.
struct AppendListItem {
    std::string_view query;  // still percent-encoded, and without `?`
    std::string_view body;

    bool operator==(const AppendListItem&) const = default;
};

/// Returns the items of `body`, without checking their queries. Fails with `bad_input` and the number of the item if
/// the framing is invalid, and with Reason::too_large if there are more than kAppendListItemsMax items.
Result<std::vector<AppendListItem>> parse_append_list(std::string_view body);

}  // namespace raftd::gateway
