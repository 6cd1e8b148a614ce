// Turns the input of an append into records and conditions, for `raftctl append` and for POST /v1/records alike.
//
// Every rule about what input means belongs here, so that both interfaces read it alike. Input with two plausible
// meanings is refused, and the data of a record is never converted. The size limits follow from those of the cluster.
// Performs no I/O.
#pragma once

#include <optional>
#include <string>
#include <vector>

#include "view/json_record_detector.h"
#include "view/key_field.h"
#include "view/records.h"

namespace raftd::view {

/// Parses `NAME=VALUE`, or `NAME` for a header without a value. The result points into `text`. Fails with `bad_input`
/// for HTTP's form `NAME:VALUE`, whose value would otherwise become part of the name.
Result<RecordHeader> parse_record_header(std::string_view text);

/// Returns the error for a record of `bytes` that exceeds the cluster's `record_bytes_max`.
Error record_too_large_error(uint64_t bytes, uint64_t record_bytes_max);

/// A format that the user can name.
struct InputFormat {
    Framing framing = Framing::lines;
    bool is_json = false;
    bool operator==(const InputFormat&) const = default;
};

/// The key and headers of the records whose format has none.
struct InputMetadata {
    std::optional<std::string> key = {};
    std::string key_separator = {};         // if not empty, the key is the part of each record before this text
    std::vector<std::string> headers = {};  // each must be valid for parse_record_header()
    bool is_tombstone = false;
    std::string key_field = {};  // if not empty, each record is a JSON object, and this field has the key
    bool operator==(const InputMetadata&) const = default;
};

/// How the user of an interface writes its options, for errors.
struct OptionNames {
    std::string_view format;  // is followed directly by the name of a format
    std::string_view atomic, ignore_topics;
    std::string_view keep_as_data;  // tells how to store atomic input that looks like JSON records
};

/// A record to append, or a condition (InputRecord). `metadata` is the result of RecordMetadata::encode_if_needed().
struct DecodedRecord {
    ByteView data, metadata = {};
    std::string_view topic = {};  // where the record goes; empty for no topic
    TopicId topic_id = kNoTopic;
    Position expected_position{};
    std::optional<Lsn> expected_key_lsn = {};
    std::string_view key = {};

    bool is_condition() const { return topic_id != kNoTopic || expected_position != Position{} || expected_key_lsn; }
};

/// Decodes a series of inputs, each of which arrives in chunks. The result does not depend on the sizes of the chunks.
/// After each call of feed(), finish() or add_argument(), call next() until it returns nullptr.
class RecordDecoder {
public:
    struct Options {
        InputFormat format = {};
        /// Refuse input that has JSON records or conditions. Is set if the user asks for an atomic append but names no
        /// format, because the conditions of a forgotten `jsonl` would be stored as data.
        bool refuses_json_records = false;
        /// Like `refuses_json_records`, but only for the conditions on a position or a key. Is set if the append is
        /// atomic as a side effect, and its input is therefore more likely to be JSON data, in which `topic` and
        /// `topic_id` are ordinary fields. Finds only conditions that lie within one record.
        bool refuses_json_conditions = false;
        bool is_atomic = false;       // allows conditions and, for a conditional append, several topics
        bool is_conditional = false;  // the options of the append have a condition
        std::string topic = {};       // the topic that the append itself names
        bool ignores_topics = false;  // all lines go to `topic`, whichever topic they name
        InputMetadata metadata = {};
        uint64_t record_bytes_max = 0, batch_bytes_max = 0;  // the limits of the cluster
        OptionNames names = {};

        /// Returns true if the user has declared that each record of the input is a JSON object.
        bool has_json_objects() const { return format.is_json || !metadata.key_field.empty(); }
        /// Returns true if the input contains the keys of its records.
        bool has_inline_keys() const { return has_json_objects() || !metadata.key_separator.empty(); }
    };
    explicit RecordDecoder(Options options);

    /// Continues the current input with `chunk`, which must stay valid until next() returns nullptr.
    void feed(ByteView chunk);
    /// Ends the current input.
    void finish();
    /// Returns true if more input could have changed the last record, which lacks its delimiter and is not a complete
    /// JSON object in a format that requires one. Must be called between finish() and next().
    bool has_open_record() const;
    /// Starts another input, whose records are numbered from 1 again. Discards the rest of the current one.
    void start_input();
    /// Discards the records that next() has not returned, and frees all memory that buffer_bytes() does not count.
    void shrink();
    /// Adds one complete record, which may contain delimiters. `argument` must stay valid like a chunk.
    void add_argument(ByteView argument);

    /// Returns the next record or condition, which is valid until the next call, or nullptr if more input is needed.
    /// Skips the lines that have no record: gaps, and blank lines among lines with keys or JSON. Fails with `bad_input`
    /// and a message that has the number of the record, after which the decoder must not be used for more input.
    Result<const DecodedRecord*> next() {
        // Most plain records need no further look. The first one of an input reveals its encoding.
        if (number_ == 0 || position_ == pieces_.size() || pieces_[position_].size() >= always_valid_bytes_)
            return decode_next();
        record_.data = pieces_[position_];
        ++position_;
        ++number_;
        return &record_;
    }
    /// Like calling next() until it fails or returns nullptr, but faster.
    Result<void> check();
    /// Returns the size up to which check() accepts any record that is not the first of its input, or 0 if that depends
    /// on the contents.
    uint64_t always_valid_bytes() const { return always_valid_bytes_; }

    /// Returns the number of the line or record that next() has examined last, counted from 1 in the current input.
    uint64_t number() const { return number_; }
    /// Returns `cause` with the place of that record before its message.
    Error locate(Error cause) const;
    /// Returns the size of the buffers for records that span chunks.
    uint64_t buffer_bytes() const { return splitter_.buffer_bytes() + detector_.buffer_bytes(); }

private:
    Result<const DecodedRecord*> decode_next();
    Result<bool> decode(std::string_view input);
    Result<bool> decode_json(std::string_view line);
    Result<bool> decode_keyed(std::string_view input);
    Result<bool> decode_key_field(std::string_view input);
    bool is_blank_line(std::string_view input) const;
    Result<void> check_start(std::string_view input) const;
    Result<void> check_not_json(std::string_view input);
    Result<void> check_size() const;

    Options options_;
    RecordSplitter splitter_;
    LineRouter router_;
    JsonRecordDetector detector_;
    KeyField key_field_;
    std::string headers_, common_metadata_;  // encoded from the options
    uint64_t fitting_bytes_ = 0;             // a record and its metadata of at most this size are not too large
    uint64_t always_valid_bytes_ = 0;
    bool has_arguments_ = false;
    bool lacks_delimiter_ = false;      // finish() has found a record without its delimiter
    bool has_carriage_return_ = false;  // at the end of the previous record with a key field

    std::vector<ByteView> pieces_;  // from the splitter; those before `position_` have been decoded
    size_t position_ = 0;
    Result<void> split_;  // the error that follows `pieces_`
    uint64_t number_ = 0;
    InputRecord storage_;  // what `record_` points to, unless it points into the input
    DecodedRecord record_;
};

}  // namespace raftd::view
