// Blocking lookups that the consumer and raftctl build on Client. They block for at most the client's timeout per
// request. Client::locate() is implemented here as well.
#pragma once

#include <string>
#include <string_view>

#include "raftd/client.h"

namespace raftd::client {

/// Returns the topic that `scope` names, using a linearizable read. Fails with the errors of Client::topic(), with
/// Reason::no_topic if `scope` has another ID, and with bare_name_error() for the bare name of a partitioned topic.
Result<TopicInfo> find_topic(Client& client, const Scope& scope);

/// The result of find_start().
struct Start {
    Position position{};
    Lsn accepted_loss{};  // see TailOptions::accepted_loss
    Index as_of{};        // see TailOptions::as_of
};

/// The result of find_record().
struct FoundRecord {
    Position available{};  // the requested position or, if that was trimmed, the first available position
    Lsn lsn{};  // of the first record at or after the position; 0 if the position was trimmed or is at the end
};

/// Reads the record at `position` in `scope`. Fails with the errors of a tail, except that a position outside the scope
/// is not an error.
Result<FoundRecord> find_record(Client& client, const Scope& scope, Position position);

/// Like Client::tail(), but returns deleted records for as long as the log has them, as a consumer expects. Requires
/// valid arguments. Is implemented in tail.cpp.
Tail open_consumer_tail(Client& client, const Location& from, const TailOptions& options);

/// Returns where a consumer starts if its cursor does not exist: at position 1 of a topic or a pattern, even if
/// that position was trimmed, or at the first untrimmed record of the entire log.
Result<Position> find_new_cursor_start(Client& client, const Scope& scope);

}  // namespace raftd::client
