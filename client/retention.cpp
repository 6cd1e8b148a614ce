#include "client/retention.h"

#include "base/text.h"
#include "client/cursor_hint.h"
#include "client/decode.h"
#include "client/types.h"
#include "proto/control.pb.h"

namespace raftd::client {

TrimOutcome decode_trim(const pb::RetentionInfo& response, Lsn before) {
    const Lsn first{response.first_lsn()};
    return {{first, unless_zero(Lsn{response.erasable_before()}), decode_retention(response).rules,
             Lsn{response.erase_before()}},
            first < before ? response.held_by() : ""};
}

Result<TrimResult> check_trim(TrimOutcome outcome) {
    const std::string& cursor = outcome.held_by;
    if (cursor.empty()) return std::move(outcome.result);

    const std::string first = "LSN " + std::to_string(raw(outcome.result.first_lsn));
    const std::string effect = outcome.result.first_lsn > Lsn{1} ? "; the log is trimmed before " + first : "";
    return error(
        Errc::conflict, Reason::held,
        "cannot trim " + first + " or later records: cursor " + escape_unprintable(cursor) + " holds them" + effect,
        "move the cursor with " + cursor_set_command(cursor, "LSN") + "; add --no-hold to release its hold");
}

uint64_t encode_tombstone_age(std::optional<std::chrono::milliseconds> age) {
    return age && age != std::chrono::milliseconds::max() ? static_cast<uint64_t>(age->count()) : UINT64_MAX;
}

}  // namespace raftd::client
