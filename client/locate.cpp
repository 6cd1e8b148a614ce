#include "client/locate.h"

#include "client/client_impl.h"

namespace raftd::client {

Result<PositionLocation> locate_position(Client& client, const TopicInfo& topic, uint64_t position) {
    Tail tail = client.tail(From::position(position),
                            {.topic = topic.name, .to_position = position, .topic_id = unless_zero(topic.id)});
    const auto record = tail.next();
    if (record) return PositionLocation{position, *record ? (*record)->lsn : Lsn{}};
    if (record.error().reason == Reason::beyond_end) return PositionLocation{position};
    if (record.error().reason != Reason::trimmed) return record.error();
    return PositionLocation{raw(Internals::of(tail).stream->nearest_lsn())};
}

Result<Lsn> find_first_available(Client& client, const TopicInfo& topic) {
    if (topic.id != 0) {
        TRY(location, locate_position(client, topic, 1));
        return Lsn{location.available};
    }
    TRY(retention, client.retention());
    return retention.first_lsn;
}

Result<std::string> find_topic_of_cursor(Client& client, std::string_view name) {
    TRY(cursors, client.cursors());
    for (const Cursor& cursor : cursors)
        if (cursor.name == name && !cursor.topic.empty()) return cursor.topic;
    return std::string();
}

Result<Lsn> find_new_cursor_start(Client& client, const TopicInfo& topic, const std::string& name, std::string hint) {
    if (topic.id != 0) return Lsn{1};
    TRY(owner, find_topic_of_cursor(client, name));
    if (owner.empty()) return find_first_available(client, topic);
    return error(
        Errc::conflict,
        "cannot create cursor " + name + " for the entire log: topic " + owner + " has a cursor with that name",
        std::move(hint));
}

}  // namespace raftd::client
