// What the alarms of a daemon mean: the one place that says which of them stop appends.
#pragma once

#include <string>
#include <string_view>

#include "base/alarm.h"

namespace raftd::view {

struct Alarm {
    AlarmKind kind;
    const char* what;  // goes on after the member's name
    const char* hint;  // NAME stands for the member
    /// Not null: the member can't write. It is as good as missing, and takes no appends if it leads. A few
    /// words for it, which the members' names follow.
    const char* cant_write = nullptr;
    bool hurts = false;  // it takes appends, but something of it is broken: the cluster isn't healthy
    const char* alone = nullptr;  // the hint for a cluster of one member, where it is another one
    std::string_view detail{};    // if not empty, the entry applies only to alarms with this detail
};

/// Null: this program doesn't know it.
const Alarm* find_alarm(std::string_view alarm);
/// Returns the general description of alarms of `kind`.
const Alarm& describe_alarm(AlarmKind kind);
/// NAME replaced. `alone`: the cluster has no other member.
std::string hint_of(const Alarm& alarm, const std::string& member, bool alone);

}  // namespace raftd::view
