// The ID of an append, as the log stores it: the header `raftd-id` on the append's first record
// (docs/internals/formats.md). Clients compute the header, and members compare it. All functions are pure.
// Link raftd_sha256 to use this file.
#pragma once

#include <optional>
#include <string>
#include <string_view>

#include "base/record_metadata.h"
#include "base/sha256.h"

namespace raftd {

inline constexpr std::string_view kAppendIdHeader = "raftd-id";

/// The two parts of the header's value, which is their concatenation. Both are lowercase hexadecimal digits.
struct StoredId {
    static constexpr size_t kIdDigits = 32, kContentDigits = 16;

    std::string_view id;       // covers the ID and the name of the first record's topic
    std::string_view content;  // covers the ID and all records of the append
};

/// Splits the value of the header. Returns std::nullopt if `value` does not have the form of one.
std::optional<StoredId> parse_stored_id(std::string_view value);
/// Returns the value of the first header named `raftd-id`, or std::nullopt if that header is missing or malformed.
std::optional<StoredId> find_stored_id(const RecordMetadata& metadata);
/// Returns the metadata item `item`, which may be empty, with `value` as its last header and its only `raftd-id`.
std::string with_stored_id(ByteView item, std::string_view value);

/// Computes the value of the header. The value depends neither on timestamps nor on how the records form batches.
class AppendIdHasher {
public:
    explicit AppendIdHasher(std::string_view id);
    /// Adds the next record of the append. `topic` is the name of its topic or partition, and is empty if it has none.
    /// `item` is its metadata item, or empty. A header `raftd-id` on the first record is ignored.
    void add(std::string_view topic, ByteView value, ByteView item);
    /// Returns the value of the header. Requires: add() has been called, and finish() has not.
    std::string finish();

private:
    Sha256Hasher id_, content_;
    bool has_record_ = false;
};

}  // namespace raftd
