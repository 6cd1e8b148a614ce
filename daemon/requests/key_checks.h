// What an append frame asks the leader to check about keys: its ID and its key conditions. Each becomes a KeyCheck,
// which also receives the result of its lookup. Parsing is pure. Read next: daemon/requests/key_checker.h.
#pragma once

#include <memory>
#include <string>
#include <vector>

#include "base/append_id.h"
#include "base/shares.h"
#include "daemon/requests/append_conditions.h"
#include "daemon/requests/key_watcher.h"

namespace raftd::daemon {

/// Returns true if `append` states key conditions or an ID.
constexpr bool has_key_checks(const proto::AppendRequest& append) {
    return (append.flags & (proto::kAppendKeyConditions | proto::kAppendId)) != 0;
}

/// The record that has an ID.
struct IdRecord {
    std::string content;  // see describe_content()
    OriginalAppend append;
};

/// The ID of an append, or one of its key conditions.
struct KeyCheck {
    enum class Lookup : uint8_t {
        unfinished,  // or abandoned for a temporary reason
        complete,
        gap,  // the index may lack the row, and will not have it soon
    };

    snapshot::KeyKind kind = snapshot::KeyKind::key;
    TopicId topic{};
    snapshot::KeyHash hash{};
    uint32_t part = 0;  // see AppendRefusal::draft
    Lsn version{};      // the version that a key must have

    std::unique_ptr<KeyWatcher::Watch> watch{};
    Lookup lookup = Lookup::unfinished;
    Lsn applied_end{UINT64_MAX};            // the lookup covers the records before this LSN
    std::optional<snapshot::KeyRow> row{};  // the newest of those with the key, or the oldest with the ID
    std::optional<IdRecord> record{};       // the record of `row`, for an ID

    bool is_id() const { return kind == snapshot::KeyKind::append_id; }
};

/// All checks of one append.
struct KeyChecks {
    std::optional<AppendRefusal> malformed;  // if set, `checks` is empty
    std::vector<KeyCheck> checks;            // the ID is first
    std::string content;                     // see describe_content()
    bool has_one_batch = false;
    std::shared_ptr<const Principal> caller;
    ClientId client;
    size_t running_lookups = 0;
};

/// Returns the checks that the frame with the fixed part `fixed` states. `drafts` are its verified drafts.
KeyChecks parse_key_checks(ByteView fixed, std::span<const Draft> drafts, const KeyIndex& index);

/// A record that points into its entry.
struct DecodedRecord {
    RecordMetadata metadata;  // empty if the record has none
    ByteView data;
};

/// Returns the record `lsn` of a verified entry, or std::nullopt if the entry does not have it. The time depends on the
/// size of the entire entry.
std::optional<DecodedRecord> find_record(const EntryHeader& header, ByteView body, Lsn lsn);
/// Returns a value that is equal for the first records of two appends with the same ID and the same records. `id` is
/// that of `record`.
std::string describe_content(const StoredId& id, const DecodedRecord& record);

}  // namespace raftd::daemon
