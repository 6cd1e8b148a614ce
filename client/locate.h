// Finds the position at which a reader or consumer starts. The replicated state does not record which positions of a
// topic were trimmed, so some of these functions read the log. Except for wait_for_topic(), they block for at most the
// client's timeout per request.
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
    for (StreamRecord record; !tail.has_ended();)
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

/// Blocks until the topic `name` exists, also through outages, and returns true. Calls `should_stop` every 100 ms, and
/// returns false once its result is true. Fails with the errors of a following tail.
inline Result<bool> wait_for_topic(Client& client, const std::string& name, const std::function<bool()>& should_stop) {
    Tail tail = client.tail({.from = StartPosition::end, .follow = true, .window_bytes = 1, .topic = name});
    while (tail.topic_id() == 0) {
        if (const std::optional<Error> failure = tail.failure()) return *failure;
        if (should_stop && should_stop()) return false;
        tail.next({}, milliseconds(100));
    }
    return true;
}

/// Returns the name of a topic that has a cursor called `name`, or an empty string if there is no such topic.
inline Result<std::string> find_topic_of_cursor(Client& client, std::string_view name) {
    TRY(cursors, client.cursors());
    for (const Cursor& cursor : cursors)
        if (cursor.name == name && !cursor.topic.empty()) return cursor.topic;
    return std::string();
}

/// Returns where a consumer starts if its cursor `name` does not exist: at position 1 of `topic`, even if that position
/// was trimmed, or at the first untrimmed LSN if the ID of `topic` is 0.
///
/// Fails with `conflict` and `hint` if the cursor would belong to the entire log although a topic has a cursor with the
/// same name. The caller has probably omitted the topic, and would process the records of all topics.
inline Result<Lsn> find_new_cursor_start(Client& client, const TopicInfo& topic, const std::string& name,
                                         std::string hint) {
    if (topic.id != 0) return Lsn{1};
    TRY(owner, find_topic_of_cursor(client, name));
    if (owner.empty()) return find_first_available(client, topic);
    return error(
        Errc::conflict,
        "cannot create cursor " + name + " for the entire log: topic " + owner + " has a cursor with that name",
        std::move(hint));
}

/// Returns the next record that `cursor` reads: a position if the cursor has a topic, and otherwise an LSN.
inline Lsn next_to_read(const Cursor& cursor) { return cursor.position != 0 ? Lsn{cursor.position} : cursor.lsn; }

}  // namespace raftd::client
