// Describes Kafka consumer groups for raftctl and the HTTP API. Everything comes from the replicated state, so no
// gateway has to run. That state has a group's committed offsets and the number of its members. Only the coordinator
// knows the members' names and assignments (docs/internals/design.md#agreement).
#pragma once

#include <map>
#include <string>

#include "base/result.h"
#include "proto/control.pb.h"
#include "view/json.h"

namespace raftd::view {

/// The totals of one consumer group.
struct GroupSummary {
    uint64_t members = 0;
    uint64_t partitions = 0;   // those with a committed offset
    uint64_t lag_records = 0;  // the sum over those partitions
    bool has_coordinator = false;

    /// Returns `empty` or `active`, or `no_coordinator` if no gateway can notice whether the members are still alive.
    std::string_view state() const;
};

/// Returns the JSON object for the group `name`.
Json group_to_json(const std::string& name, const GroupSummary& group);

/// Returns true if `cursor` is the committed offset of a group.
bool is_group_offset(const pb::CursorInfo& cursor);

/// Collects groups from the leader, which responds in pages. Send request() and pass each response to add_page(), until
/// is_complete() returns true.
class GroupListing {
public:
    /// Collects only the group `name`, or all groups if `name` is empty. Keeps the first `limit` groups by name.
    explicit GroupListing(const std::string& name = {}, size_t limit = SIZE_MAX);

    const pb::Request& request() const { return request_; }
    /// Adds the response to request().
    void add_page(const pb::RetentionInfo& page);
    bool is_complete() const { return is_complete_; }

    /// Returns the groups that have members or offsets, by name.
    const std::map<std::string, GroupSummary>& groups() const { return groups_; }
    /// Returns true if groups were omitted because of the limit.
    bool has_more() const { return has_more_; }

private:
    void enforce_limit();

    pb::Request request_;
    size_t limit_;
    std::map<std::string, GroupSummary> groups_;
    bool is_complete_ = false, has_more_ = false;
};

}  // namespace raftd::view
