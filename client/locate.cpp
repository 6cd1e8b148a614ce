#include "client/locate.h"

#include "client/client_impl.h"
#include "client/locator.h"

namespace raftd {

Result<Position> Client::locate(Location location, const Scope& topic) {
    TRY_VOID(client::check_location(location, topic));
    if (location.number()) return *location.number();
    Scope found;
    client::Locator::Extent extent;
    if (topic.is_topic()) {
        TRY(info, client::find_topic(*this, topic));
        found = info.scope();
        extent.end = info.next_position;
    } else {
        TRY(log, retention());
        extent = {as_position(log.first_lsn), as_position(log.next_lsn)};
    }
    const auto scope = impl_->use_check.enter();
    client::Locator locator(impl_->session, found, location, extent);
    while (!locator.poll() && !impl_->is_canceled())
        impl_->pump_until(client::kCancelPollInterval, [&] { return locator.poll().has_value(); });
    return locator.poll().value_or(error(Errc::unavailable, "the request was canceled"));
}

}  // namespace raftd

namespace raftd::client {

Result<TopicInfo> find_topic(Client& client, const Scope& scope) {
    TRY(topic, client.topic(scope.name()));
    if (scope.id() != kNoTopic && scope.id() != topic.id) return wrong_topic_id_error(scope.name(), scope.id());
    return topic;
}

Result<FoundRecord> find_record(Client& client, const Scope& scope, Position position) {
    const Location location = in_scope(position, scope);
    Tail tail = client.tail(location, {.to = location, .topic = scope});
    const auto record = tail.next();
    if (record) return FoundRecord{position, *record ? (*record)->lsn : Lsn{}};
    if (record.error().reason == Reason::beyond_end) return FoundRecord{position};
    if (record.error().reason != Reason::trimmed) return record.error();
    return FoundRecord{Internals::of(tail).stream->nearest_position()};
}

Result<std::string> find_topic_of_cursor(Client& client, std::string_view name) {
    TRY(cursors, client.cursors());
    for (const Cursor& cursor : cursors)
        if (cursor.name == name && !cursor.topic.empty()) return cursor.topic;
    return std::string();
}

Result<Position> find_new_cursor_start(Client& client, const Scope& scope, const std::string& name, std::string hint) {
    if (scope.is_topic()) return Position{1};
    TRY(owner, find_topic_of_cursor(client, name));
    if (owner.empty()) return client.locate(Location::first());
    return error(
        Errc::conflict,
        "cannot create cursor " + name + " for the entire log: topic " + owner + " has a cursor with that name",
        std::move(hint));
}

}  // namespace raftd::client
