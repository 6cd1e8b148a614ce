#include "client/lookups.h"

#include "base/bare_name.h"
#include "client/client_impl.h"
#include "client/session/locator.h"
#include "proto/control.pb.h"

namespace raftd {

Result<Position> Client::locate(Location location, const Scope& topic) {
    TRY(start, client::find_start(*this, location, topic));
    return start.position;
}

}  // namespace raftd

namespace raftd::client {

Result<TopicInfo> find_topic(Client& client, const Scope& scope) {
    TRY(topic, client.topic(scope.text()));
    if (scope.id() != kNoTopic && scope.id() != topic.id) return wrong_topic_id_error(scope.name(), scope.id());
    TRY_VOID(check_bare_name(scope, topic.has_partitions));
    return topic;
}

Result<Start> find_start(Client& client, const Location& location, const Scope& scope) {
    TRY_VOID(check_location(location, scope));
    if (location.number() && !scope.is_pattern()) return Start{*location.number()};

    // The leader reports the extent of the scope. Some locations follow from it, and the locator reads to find the
    // others.
    Scope found = scope;
    Locator::Extent extent;
    if (scope.is_topic()) {
        TRY(info, find_topic(client, scope));
        found = info.scope();
        extent.end = info.next_position;
    } else {
        pb::Request request;
        request.mutable_retention();  // Client::retention() would also make the leader visit the topics of all rules
        TRY(log, Internals::of(client)->call_retention(request));
        extent = {Position{log->first_lsn()}, Position{log->last_lsn() + 1}};
    }

    Client::Impl& impl = *Internals::of(client);
    const auto use = impl.use_check.enter();
    Locator locator(impl.session, found, location, extent, {});
    while (!locator.poll() && !impl.is_canceled())
        impl.pump_until(kCancelPollInterval, [&] { return locator.poll().has_value(); });
    TRY(position, locator.poll().value_or(error(Errc::unavailable, "the request was canceled")));
    return Start{position, locator.accepted_loss(), locator.as_of()};
}

Result<Start> find_hold_start(Client& client) {
    pb::Request request;
    request.mutable_retention();
    TRY(log, Internals::of(client)->call_retention(request));
    return Start{Position{log->gapless_lsn()}};
}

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

Result<Position> find_new_cursor_start(Client& client, const Scope& scope, const std::string& name, std::string hint) {
    if (scope.is_topic()) return Position{1};
    if (scope.is_pattern()) return client.locate(Lsn{1}, scope);

    TRY(cursors, client.cursors());
    for (const Cursor& cursor : cursors)
        if (cursor.name == name && !cursor.topic.empty())
            return error(Errc::conflict,
                         "cannot create cursor " + name + " for the entire log: topic " + cursor.topic +
                             " has a cursor with that name",
                         std::move(hint));
    return client.locate(Location::first());
}

}  // namespace raftd::client
