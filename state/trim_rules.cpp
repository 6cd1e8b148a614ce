#include "state/trim_rules.h"

namespace raftd::state {

const char* text_of(TrimReason reason) {
    switch (reason) {
        case TrimReason::requested: return "requested";
        case TrimReason::bytes: return "bytes";
        case TrimReason::age: return "age";
        case TrimReason::records: return "records";
    }
    return "?";
}

TrimTarget RetentionPolicy::trim_target(const LimitPositions& log) const {
    TrimTarget farthest;
    const auto consider = [&](Lsn before, TrimReason reason) {
        if (before > farthest.before) farthest = {reason, before};
    };

    if (bytes != 0) consider(log.beyond_bytes, TrimReason::bytes);
    if (age_ms != 0) consider(log.beyond_age, TrimReason::age);
    if (records != 0 && raw(log.end) > records) consider(log.end - records, TrimReason::records);
    return farthest;
}

void TrimLimit::respect(const Hold& hold) {
    if (hold.is_exceeded || hold.from >= lsn) return;
    lsn = hold.from;
    cursor = hold.cursor;
}

}  // namespace raftd::state
