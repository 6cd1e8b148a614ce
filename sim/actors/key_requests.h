// Chooses the appends and reads of the native and the HTTP clients that use keys. A few keys are so frequent that
// writers race for them, and the others so rare that their records are in old runs, in kept files, or dead.
// Read next: key_workload.h.
#pragma once

#include "sim/checks/key_checker.h"
#include "sim/checks/key_read.h"

namespace raftd::sim {

/// The grants of a limited client.
inline constexpr const char* kLimitedPermissions = "read:t1*+append:t*";
/// Returns true if a limited client may read the topic or the pattern `scope`.
inline bool may_limited_read(std::string_view scope) { return scope.starts_with("t1"); }
/// Returns what a limited client may do with `append`.
KeyedAccess find_limited_access(const KeyedAppend& append);

/// Generates requests for the first `topic_count` topics of sim/actors/topic_reader.h, which other clients also write.
class KeyRequests {
public:
    KeyRequests(KeyChecker& checker, uint32_t topic_count) : checker_(checker), topic_count_(topic_count) {}

    /// Returns a new append, or one with an ID that any writer has sent before.
    const KeyedAppend& next_append(Random& random);
    /// Returns a new append with the conditions of `append`, so that at most one of the two can commit.
    const KeyedAppend& make_rival(const KeyedAppend& append);
    /// Returns a read by key.
    KeyReadRequest next_read(Random& random) const;
    /// Returns a read of the last records of a topic, a pattern or the log, whatever their keys.
    KeyReadRequest next_plain_read(Random& random) const;

    KeyChecker& checker() const { return checker_; }

private:
    std::string random_key(Random& random) const;
    KeyedAppend::Condition make_condition(Random& random, std::string topic, std::string key) const;

    KeyChecker& checker_;
    uint32_t topic_count_;
    std::vector<const KeyedAppend*> with_ids_;
};

}  // namespace raftd::sim
