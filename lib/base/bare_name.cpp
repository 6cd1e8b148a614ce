#include "base/bare_name.h"

#include "base/topic.h"

namespace raftd {

bool can_have_partitions(std::string_view name) {
    constexpr size_t kKafkaNameBytesMax = 249;
    return !name.empty() && name.size() <= kKafkaNameBytesMax && name.find_first_of(":/") == name.npos;
}

bool is_bare_name(const Scope& scope) {
    return scope.is_topic() && !scope.is_partition() && can_have_partitions(scope.name());
}

Error bare_name_error(std::string_view name) {
    const std::string topic(name);
    return error(Errc::bad_input, "topic " + topic + " has several partitions, so its name alone is ambiguous",
                 "use " + topic + "@0 for partition 0, " + partition_name(name, 1) + " for partition 1, or '" + topic +
                     "@*' for all partitions, except in trims and appends");
}

Result<void> check_bare_name(const Scope& scope, bool has_partitions) {
    if (has_partitions && is_bare_name(scope)) return bare_name_error(scope.name());
    return {};
}

Result<void> check_topic_text(std::string_view text) {
    const Scope scope(text);
    const std::string& name = scope.name();
    Result<void> valid = check_topic_name(name);
    const size_t at = name.find('@');
    if (valid || at == name.npos || name.find_first_not_of("0123456789", at + 1) != name.npos) return valid;

    Error failure = valid.error();
    failure.hint = "partition 0 is NAME@0, and the others are NAME:1, NAME:2 and so on";
    return failure;
}

}  // namespace raftd
