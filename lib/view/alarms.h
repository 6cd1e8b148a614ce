// What the alarms of a daemon mean: the one place that says which of them stop appends.
#pragma once

#include <string>
#include <string_view>

#include "base/alarm.h"

namespace raftd::view {

struct AlarmInfo {
    AlarmKind kind;
    const char* description;  // goes on after the member's name
    const char* hint;         // NAME stands for the member
    /// Not null: the member can't write. It is as good as missing, and takes no appends if it leads. A few
    /// words for it, which the members' names follow.
    const char* write_failure = nullptr;
    bool degrades_cluster =
        false;  // it takes appends, but something of it is broken: the cluster isn't healthy
    const char* single_member_hint =
        nullptr;                // the hint for a cluster of one member, where it is another one
    std::string_view detail{};  // if not empty, the entry applies only to alarms with this detail
};

/// Null: this program doesn't know it.
const AlarmInfo* find_alarm(std::string_view alarm);
/// Returns the general description of alarms of `kind`.
const AlarmInfo& describe_alarm(AlarmKind kind);
/// NAME replaced. `alone`: the cluster has no other member.
std::string format_alarm_hint(const AlarmInfo& alarm, const std::string& member, bool is_single_member);

}  // namespace raftd::view
