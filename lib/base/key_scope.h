// The scope of a read by key. Such a read counts in LSNs and reports losses like the read of a pattern, even if it
// names one topic. Its Scope is therefore a pattern for all code that positions, resumes or formats a read. Only tails
// accept such a scope, and applications pass TailOptions::key instead. All functions are pure.
#pragma once

#include <optional>
#include <string>

#include "base/result.h"
#include "raftd/types.h"

namespace raftd {

/// The size of the longest key that a read can select.
inline constexpr size_t kReadKeyBytesMax = 64u << 10;

/// Returns the scope of the records with `key` in the topic or pattern `scope`. If `key` is std::nullopt, returns that
/// topic or pattern itself.
inline Scope with_record_key(Scope scope, std::optional<std::string> key) {
    if (!key && !scope.record_key_) return scope;
    scope.is_topic_ = !key && !scope.name_.empty() && !scope.name_.ends_with('*');
    scope.record_key_ = std::move(key);
    return scope;
}

/// Returns the topic or the pattern that `scope` reads.
inline Scope without_record_key(const Scope& scope) { return with_record_key(scope, std::nullopt); }

/// Fails with `bad_input` if `scope` has a key that is too long, or has a key but neither a topic nor a pattern.
inline Result<void> check_record_key(const Scope& scope) {
    const std::optional<std::string>& key = scope.record_key();
    if (key && scope.name().empty())
        return error(Errc::bad_input, "a read by key needs a topic", "name the topic, or a pattern such as '*'");
    if (key && key->size() > kReadKeyBytesMax)
        return error(Errc::bad_input, "the key has " + std::to_string(key->size()) +
                                          " bytes, but a read accepts at most " + std::to_string(kReadKeyBytesMax));
    return {};
}

/// Returns the error for a read of the newest record of the key in `scope`, if that key has no value. `tombstone` is
/// the LSN of the record that has deleted the key, or 0 if the key has no record.
inline Error no_value_error(const Scope& scope, Lsn tombstone) {
    if (tombstone == Lsn{}) return error(Errc::not_found, "the key has no record in " + scope.text());
    return error(Errc::not_found,
                 "the key was deleted from " + scope.text() + " at LSN " + std::to_string(raw(tombstone)));
}

}  // namespace raftd
