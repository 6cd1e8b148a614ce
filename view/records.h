// Splits an input stream into records, and formats records for output.
#pragma once

#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "base/bytes.h"
#include "base/result.h"
#include "raftd/types.h"
#include "view/json.h"

namespace raftd::view {

/// How records are delimited in a byte stream.
enum class Framing : uint8_t {
    lines,   // each record ends with a newline, which is not part of the record
    nul,     // each record ends with a NUL byte
    raw,     // the entire input is one record; output has no delimiters
    length,  // each record is preceded by its length as a big-endian u32
};
/// How record data is represented in JSON. `automatic` uses text for valid UTF-8 and base64 otherwise.
enum class DataEncoding : uint8_t { automatic, text, encode_base64 };

/// Tables that map command-line values to enumerators.
using FramingNames = std::vector<std::pair<std::string, Framing>>;
using EncodingNames = std::vector<std::pair<std::string, DataEncoding>>;
FramingNames framing_names();
EncodingNames encoding_names();
/// Returns the framing or encoding called `name`, or std::nullopt if there is none.
std::optional<Framing> find_framing(std::string_view name);
std::optional<DataEncoding> find_encoding(std::string_view name);

/// The size limit for the encoded headers of one record, above which JSON output omits them.
inline constexpr size_t kRecordHeadersBytesMax = 64u << 10;

/// Incrementally splits a byte stream into records.
class RecordSplitter {
public:
    RecordSplitter(Framing framing, uint64_t record_bytes_max)
        : framing_(framing), record_bytes_max_(record_bytes_max) {}

    /// Appends the records that end in `chunk` to `records`. The views point into `chunk` or into an internal
    /// buffer that is valid until the next call. Fails with Errc::bad_input if a record exceeds the size
    /// limit; the preceding records are still appended.
    Result<void> feed(ByteView chunk, std::vector<ByteView>& records);
    /// Signals the end of the input and appends the final record, if one is still buffered because its
    /// delimiter is missing. With Framing::raw, appends a record even if the input was empty. Fails with
    /// Errc::bad_input if the input ends inside a length-prefixed record.
    Result<void> finish(std::vector<ByteView>& records);
    /// Frees the records that the previous call has returned.
    void shrink() { std::string().swap(assembled_); }
    /// Returns the size of the splitter's buffers.
    uint64_t buffer_bytes() const { return partial_.capacity() + assembled_.capacity(); }
    /// Returns the 1-based number of the record being parsed, for use in error messages.
    uint64_t record_number() const { return record_count_ + 1; }

private:
    Result<void> add(ByteView record, std::vector<ByteView>& records);
    Result<void> feed_length_prefixed(ByteView chunk, std::vector<ByteView>& records);
    Error too_long_error(uint64_t bytes) const;

    Framing framing_;
    uint64_t record_bytes_max_;
    uint64_t record_count_ = 0;
    std::string partial_;    // the start of an incomplete record
    std::string assembled_;  // a record that spanned chunks and was completed by the last one
};

/// A record to be appended, or a condition of an atomic append. A condition has a topic, but no data or metadata.
struct InputRecord {
    std::string data;
    std::string metadata;          // the result of RecordMetadata::encode_if_needed()
    std::string topic = {};        // a valid name, or empty if the record names no topic
    TopicId topic_id = kNoTopic;   // in a condition, the ID that the topic must have, or kNoTopic for any
    Position expected_position{};  // in a condition, the topic's next position before the append, or 0 for any
    std::optional<Lsn> expected_key_lsn = {};  // in a condition, the version that `key` must have before the append
    std::string key = {};                      // only with `expected_key_lsn`

    bool is_condition() const { return topic_id != kNoTopic || expected_position != Position{} || expected_key_lsn; }
};
/// Parses a JSON object in the format of format_record_json(). Ignores only the fields that the cluster assigns:
/// `lsn`, `position`, `timestamp_ms` and `continued`. Fails with Errc::bad_input if the object is malformed, has an
/// unknown or repeated field, was truncated for output, or does not have either data or `"tombstone":true`. Needs at
/// most a few times the memory of `line`. Returns std::nullopt for the line with which an HTTP read reports a gap.
///
/// An object that has only `topic` with any of `expect_position`, `topic_id`, and `key` with `expect_key_lsn` is a
/// condition, which the caller must not append as a record.
Result<std::optional<InputRecord>> parse_record_json(std::string_view line);

/// Decides to which topic each JSON line of one append goes. An empty name stands for no topic.
class LineRouter {
public:
    struct Options {
        std::string topic = {};           // the topic that the append itself names
        bool ignores_topics = false;      // all lines go to `topic`, whichever topic they name
        bool requires_one_topic = false;  // the append is conditional, but not atomic
        std::string_view ignore_option;   // how the user sets `ignores_topics`, for hints
    };
    explicit LineRouter(Options options) : options_(std::move(options)) {}

    /// Returns the topic for the next line, whose InputRecord::topic is `named`. Fails with Errc::bad_input if that
    /// contradicts Options::topic, or if it differs from the first line's topic although only one is allowed.
    Result<std::string> route(const std::string& named);

private:
    Options options_;
    std::optional<std::string> first_;  // the topic of the first line
};

/// Appends `data` to `into` with the given framing. If `escape` is true, writes control bytes as \xNN so that
/// the output is safe for a terminal.
void write_record(std::string& into, Framing framing, ByteView data, bool escape);
/// The optional parts of a record in JSON. See client::StreamRecord for the meaning of the fields.
struct RecordExtras {
    TopicId topic = kNoTopic;
    Position position{};
    std::string_view topic_name = {};
    ByteView metadata = {};
    bool is_continued = false;
};
/// Returns a record in the format of `raftctl tail -o jsonl`, without a newline. Data longer than `bytes_max`
/// is truncated, and a "size" field then gives the full length. "topic" is null if the topic was deleted.
std::string format_record_json(uint64_t lsn, uint64_t timestamp_ms, ByteView data, DataEncoding encoding,
                               uint64_t bytes_max = UINT64_MAX, const RecordExtras& extras = {});
/// Returns `"data":"..."` or `"data_base64":"..."` for inclusion in a JSON object, with `name` in place of `data`.
std::string format_data_field(ByteView data, DataEncoding encoding, const std::string& name = "data");
/// Returns a header as a JSON object.
std::string format_header_json(const RecordHeader& header, DataEncoding encoding);
/// Returns a topic in the form that raftctl and the gateway publish.
Json topic_to_json(std::string_view name, TopicId id, Position next_position);
std::string encode_base64(ByteView bytes);
/// Returns std::nullopt unless `text` is padded Base64.
std::optional<std::string> decode_base64(std::string_view text);

}  // namespace raftd::view
