// Finds the position at which a reader or consumer starts. The replicated state does not record which positions of a
// topic were trimmed, so some of these functions read the log. They block for at most the client's timeout per request.
#pragma once

#include <string>
#include <string_view>

#include "raftd/client.h"

namespace raftd::client {

/// The result of locate_position().
struct PositionLocation {
    uint64_t available = 0;  // the requested position or, if that was trimmed, the topic's first available position
    Lsn lsn{};               // LSN at the requested position; 0 if that record was trimmed or does not exist yet
};

/// Looks up the record at `position` in `topic`, which is selected by name if its ID is 0. Fails with the errors of a
/// tail, except that a position outside the topic is not an error.
Result<PositionLocation> locate_position(Client& client, const TopicInfo& topic, uint64_t position);

/// Returns the first untrimmed position of `topic`, or the first untrimmed LSN if the ID of `topic` is 0.
Result<Lsn> find_first_available(Client& client, const TopicInfo& topic);

/// Returns the name of a topic that has a cursor called `name`, or an empty string if there is no such topic.
Result<std::string> find_topic_of_cursor(Client& client, std::string_view name);

/// Returns where a consumer starts if its cursor `name` does not exist: at position 1 of `topic`, even if that position
/// was trimmed, or at the first untrimmed LSN if the ID of `topic` is 0.
///
/// Fails with `conflict` and `hint` if the cursor would belong to the entire log although a topic has a cursor with the
/// same name. The caller has probably omitted the topic, and would process the records of all topics.
Result<Lsn> find_new_cursor_start(Client& client, const TopicInfo& topic, const std::string& name, std::string hint);

/// Returns the next record that `cursor` reads: a position if the cursor has a topic, and otherwise an LSN.
inline Lsn next_to_read(const Cursor& cursor) { return cursor.position != 0 ? Lsn{cursor.position} : cursor.lsn; }

}  // namespace raftd::client
