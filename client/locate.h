// Finds out which records of a topic still exist. The replicated state does not record which positions were trimmed,
// so these functions read the log. They block for at most the client's timeout.
#pragma once

#include "client/client.h"

namespace raftd::client {

/// The result of locate_position().
struct PositionLocation {
    uint64_t available = 0;  // the requested position or, if that was trimmed, the topic's first available position
    Lsn lsn{};               // LSN at the requested position; 0 if that record was trimmed or does not exist yet
};

/// Looks up the record at `position` in `topic`, which needs a name or an ID. Fails with the errors of a tail, except
/// that a position outside the topic is not an error.
inline Result<PositionLocation> locate_position(Client& client, const TopicInfo& topic, uint64_t position) {
    Tail tail = client.tail({.from = StartPosition::lsn,
                             .value = position,
                             .to = Lsn{position},
                             .topic = topic.name,
                             .topic_id = topic.id});
    for (Record record; !tail.has_ended();)
        if (tail.next({&record, 1}, seconds(1)) != 0) return PositionLocation{position, record.lsn};
    const std::optional<Error> failure = tail.failure();
    if (failure && (failure->code != Errc::not_found || failure->reason == Reason::no_topic)) return *failure;
    return PositionLocation{failure && failure->reason == Reason::trimmed ? raw(tail.nearest_lsn()) : position};
}

/// Returns the first untrimmed position of `topic`, or the first untrimmed LSN if the ID of `topic` is 0.
inline Result<Lsn> find_first_available(Client& client, const TopicInfo& topic) {
    if (topic.id != 0) {
        TRY(location, locate_position(client, topic, 1));
        return Lsn{location.available};
    }
    TRY(retention, client.retention());
    return retention.first_lsn;
}

/// Returns the next record that `cursor` reads: a position if the cursor has a topic, and otherwise an LSN.
inline Lsn next_to_read(const Cursor& cursor) { return cursor.position != 0 ? Lsn{cursor.position} : cursor.lsn; }

}  // namespace raftd::client
