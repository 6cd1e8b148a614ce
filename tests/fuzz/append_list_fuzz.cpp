// Fuzzes the framing of POST /v1/appends, and the queries of its items. The items of a valid body must cover all of its
// bytes, and must be the same after they have been encoded again.
#include "base/format.h"
#include "gateway/api/append_list.h"
#include "gateway/api/routes.h"
#include "tests/fuzz/require.h"

using namespace raftd;

extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t size) {
    const std::string_view body(reinterpret_cast<const char*>(data), size);
    const auto items = gateway::parse_append_list(body);
    if (!items) return 0;
    require(items->size() <= gateway::kAppendListItemsMax);
    require(items->empty() ? body.empty()
                           : items->back().body.data() + items->back().body.size() == body.data() + size);

    std::string encoded;
    for (const gateway::AppendListItem& item : *items) {
        encoded += fmt::format("{} {}\n{}", item.body.size(), item.query, item.body);
        gateway::ParsedRequest parsed;
        gateway::parse_request("POST", fmt::format("/v1/records?{}", item.query), {}, parsed);
        require(parsed.route != nullptr && parsed.route->operation == gateway::Operation::append);
    }
    const auto again = gateway::parse_append_list(encoded);
    require(again && *again == *items);
    return 0;
}
