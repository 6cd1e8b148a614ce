// Extracts the data, the key and the headers from each input record of `raftctl append`.
#pragma once

#include <string>
#include <vector>

#include "view/records.h"

namespace raftd::cli {

/// The flags that give records keys and headers.
struct MetadataFlags {
    std::string key;                   // --key
    std::string key_separator;         // --key-separator
    std::vector<std::string> headers;  // --header: NAME=VALUE, or NAME for a header without a value
    bool tombstone = false;            // --tombstone
    bool is_json = false;              // --format jsonl

    /// Returns true if an input record contains more than the data of the record to append.
    bool has_inline_keys() const { return is_json || !key_separator.empty(); }
    bool operator==(const MetadataFlags&) const = default;
};

/// A record to append, or a condition (view::InputRecord). `metadata` is the result of
/// RecordMetadata::encode_if_needed().
struct DecodedRecord {
    ByteView data, metadata = {};
    std::string_view topic = {};  // where the record goes; empty for no topic
    TopicId topic_id = kNoTopic;
    Position expected_position{};

    bool is_condition() const { return topic_id != kNoTopic || expected_position != Position{}; }
};

class RecordDecoder {
public:
    /// `flags` must outlive the decoder.
    RecordDecoder(const MetadataFlags& flags, view::LineRouter::Options topics);

    /// Returns views into `input` or into the decoder, which are valid until the next call. Fails with `bad_input` if
    /// the key separator is missing, the JSON is invalid, or the record names a topic that is not allowed. Returns
    /// std::nullopt for a JSON line that reports a gap.
    Result<std::optional<DecodedRecord>> decode(ByteView input);

private:
    const MetadataFlags& flags_;
    view::LineRouter router_;
    std::string topic_;    // of the latest record
    std::string headers_;  // encoded
    view::InputRecord record_;
};

}  // namespace raftd::cli
