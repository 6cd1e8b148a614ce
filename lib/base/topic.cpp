#include "base/topic.h"

#include <algorithm>
#include <cstdio>

namespace raftd {
namespace {

bool is_topic_character(char c) {
    return (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || (c >= '0' && c <= '9') ||
           std::string_view("._-:/").find(c) != std::string_view::npos;
}

Error invalid_topic_name(const std::string& problem, std::string hint = {}) {
    return error(Errc::bad_input, "invalid topic name: " + problem, std::move(hint));
}

}  // namespace

Result<void> check_topic_name(std::string_view name) {
    if (name.empty()) return invalid_topic_name("the name is empty");
    if (name.size() > kTopicNameBytesMax)
        return invalid_topic_name("the name has " + std::to_string(name.size()) + " bytes, but the limit is " +
                                  std::to_string(kTopicNameBytesMax));

    if (const auto bad = std::ranges::find_if_not(name, is_topic_character); bad != name.end()) {
        char shown[16];
        std::snprintf(shown, sizeof shown, *bad >= ' ' && *bad <= '~' ? "`%c`" : "byte 0x%02x",
                      static_cast<unsigned char>(*bad));
        return invalid_topic_name(std::string(shown) + " is not allowed", "use only letters, digits and . _ - : /");
    }

    if (name.find_first_not_of('.') == std::string_view::npos) return invalid_topic_name("the name has only dots");
    if (base_name_of(name) == kAllTopic) return invalid_topic_name("`__all` is reserved for the entire log");
    return {};
}

Error no_topic_error(std::string_view name, std::string_view closest) {
    return error(Errc::not_found, Reason::no_topic, "topic " + std::string(name) + " does not exist",
                 closest.empty() ? "raftctl topic list" : "did you mean " + std::string(closest) + "?");
}

Error added_partition_error(std::string_view partition) {
    return error(Errc::denied,
                 "cannot create " + std::string(partition) + ": adding a partition to the existing topic " +
                     std::string(base_name_of(partition)) + " needs the admin permission",
                 "use a credential with the admin permission, or with an admin grant for each partition in the "
                 "request; through a gateway, also run raftctl tls gateway MEMBER --permissions admin");
}

Error beyond_end_error(const Scope& scope, Position last) {
    const std::string unit = scope.unit();
    return error(Errc::not_found, Reason::beyond_end,
                 "the requested " + unit + " is beyond the end of the " + scope.noun() + "; the last " + unit + " is " +
                     std::to_string(raw(last)));
}

Error deleted_topic_error(std::string_view name) {
    return error(Errc::not_found, Reason::no_topic,
                 (name.empty() ? "the topic" : "topic " + std::string(name)) + " was deleted", "raftctl topic list");
}

}  // namespace raftd
