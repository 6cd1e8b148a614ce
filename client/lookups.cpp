#include "client/lookups.h"

#include "client/client_impl.h"
#include "client/operations.h"

namespace raftd {

Result<Position> Client::locate(Location location, const Scope& topic) {
    TRY_VOID(client::check_location(location, topic));
    TRY(start, client::find_start(*impl_, location, topic));
    return start.position;
}

}  // namespace raftd

namespace raftd::client {

Leader& leader_of(const Client& client) { return *Internals::of(client); }

Result<TopicInfo> find_topic(Client& client, const Scope& scope) { return find_topic(leader_of(client), scope); }

Result<FoundRecord> find_record(Client& client, const Scope& scope, Position position) {
    const Location location = in_scope(position, scope);
    Tail tail = client.tail(location, {.to = location, .topic = scope, .allow_gaps = true});
    auto record = tail.next();
    if (record && !*record && !scope.is_pattern()) {  // the position may be in a gap
        tail = client.tail(location, {.topic = scope, .allow_gaps = true});
        record = tail.next();
    }

    if (record) return FoundRecord{position, *record ? (*record)->lsn : Lsn{}};
    if (record.error().reason == Reason::beyond_end) return FoundRecord{position};
    if (record.error().reason != Reason::trimmed) return record.error();
    return FoundRecord{Internals::of(tail).stream->nearest_position()};
}

Result<Position> find_new_cursor_start(Client& client, const Scope& scope) {
    if (scope.is_topic()) return Position{1};
    if (scope.is_pattern()) return client.locate(Lsn{1}, scope);
    return client.locate(Location::first());
}

}  // namespace raftd::client
