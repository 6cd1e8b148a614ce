// Records to and from bytes: cutting an input into records, and writing records out.
#pragma once

#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "base/bytes.h"
#include "base/result.h"

namespace raftd::view {

enum class Framing : uint8_t {
    lines,   // LF ends a record and isn't part of it
    nul,     // a zero byte does
    raw,     // the whole input is one record; records are written end to end
    length,  // u32 big-endian before each
};
enum class DataEncoding : uint8_t { automatic, text, encode_base64 };

/// Words on the line for each of them.
using FramingNames = std::vector<std::pair<std::string, Framing>>;
using EncodingNames = std::vector<std::pair<std::string, DataEncoding>>;
FramingNames framing_names();
EncodingNames encoding_names();

/// Cuts an input that arrives in pieces into records.
class RecordSplitter {
public:
    RecordSplitter(Framing framing, uint64_t record_bytes_max)
        : framing_(framing), record_bytes_max_(record_bytes_max) {}

    /// Appends to `records` those that end in `piece`. Views of `piece`, or of this object until the next
    /// call. Errors: bad_input when a record is longer than allowed (those before it have been added).
    Result<void> feed(ByteView chunk, std::vector<ByteView>& records);
    /// The input has ended: a last record counts even without its end mark. Errors: bad_input.
    Result<void> finish(std::vector<ByteView>& records);
    /// Of a record that isn't whole yet.
    uint64_t partial_bytes() const { return partial_.size(); }
    /// Returns the size of the splitter's buffers.
    uint64_t buffer_bytes() const { return partial_.capacity() + assembled_.capacity(); }
    /// Number of the record that an error is about: 1, 2, ...
    uint64_t record_number() const { return record_count_ + 1; }

private:
    Result<void> add(ByteView record, std::vector<ByteView>& records);
    Result<void> feed_length_prefixed(ByteView chunk, std::vector<ByteView>& records);
    Error too_long_error(uint64_t bytes) const;

    Framing framing_;
    uint64_t record_bytes_max_;
    uint64_t record_count_ = 0;
    std::string partial_;    // the beginning of a record that isn't whole
    std::string assembled_;  // one that was completed by the last piece
};

/// Appends one record to `into`, as tail writes it. `escape`: control bytes as \xNN, for a terminal.
void write_record(std::string& into, Framing framing, ByteView data, bool escape);
/// One record as `tail -o jsonl` shows it, without the end of the line. If it has more than `bytes_max`, only
/// its beginning, and "size" says how many there are.
std::string format_record_json(uint64_t lsn, uint64_t timestamp_ms, ByteView data, DataEncoding encoding,
                               uint64_t bytes_max = UINT64_MAX);
/// The members "data" or "data_base64" of a record's JSON object, without braces.
std::string format_data_field(ByteView data, DataEncoding encoding);
std::string encode_base64(ByteView bytes);

}  // namespace raftd::view
