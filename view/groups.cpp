#include "view/groups.h"

#include "base/text.h"
#include "base/topic.h"
#include "view/records.h"

namespace raftd::view {

std::string_view GroupSummary::state() const {
    if (members == 0) return "empty";
    return has_coordinator ? "active" : "no_coordinator";
}

Json group_to_json(const std::string& name, const GroupSummary& group) {
    Json json = Json::object().add("name", name);
    if (!is_utf8(name)) json.add("name_base64", encode_base64(as_bytes(name)));
    return json.add("state", group.state())
        .add("members", group.members)
        .add("partitions", group.partitions)
        .add("lag_records", group.lag_records);
}

bool is_group_offset(const pb::CursorInfo& cursor) {
    const bool has_pattern = cursor.topic() == 0 && !cursor.topic_name().empty();
    return cursor.name().starts_with(kGroupCursorPrefix) && cursor.name() != kGroupCursorPrefix && !has_pattern;
}

GroupListing::GroupListing(const std::string& name, size_t limit) : limit_(limit) {
    pb::CursorRequest& query = *request_.mutable_cursors();
    query.set_of_groups(true);
    query.set_page("");
    query.set_in_all_topics(!name.empty());
    if (!name.empty()) query.set_name(std::string(kGroupCursorPrefix) + name);
}

void GroupListing::add_page(const pb::RetentionInfo& page) {
    request_.mutable_cursors()->set_page(page.next_page());
    is_complete_ = page.next_page().empty();

    for (const pb::CursorInfo& cursor : page.cursors()) {
        if (!is_group_offset(cursor)) continue;
        GroupSummary& group = groups_[cursor.name().substr(kGroupCursorPrefix.size())];
        ++group.partitions;
        group.lag_records += cursor.lag_records();
        enforce_limit();
    }

    for (const pb::ActiveGroups::Group& active : page.groups().groups()) {
        GroupSummary& group = groups_[active.name()];
        group.members = active.members();
        group.has_coordinator = page.groups().has_coordinator();
    }
    enforce_limit();
}

/// A dropped name sorts after all that remain, so it never returns with incomplete totals.
void GroupListing::enforce_limit() {
    for (; groups_.size() > limit_; has_more_ = true) groups_.erase(std::prev(groups_.end()));
}

}  // namespace raftd::view
