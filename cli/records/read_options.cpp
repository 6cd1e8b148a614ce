#include "cli/records/read_options.h"

#include "view/text.h"

namespace raftd::cli {
namespace {

/// Returns `bytes` without any character that separates rows or columns.
std::string escape_cell(std::string_view bytes) {
    std::string cell;
    for (const char byte : escape_unprintable(bytes))
        cell += byte == '\t' ? std::string_view("\\x09") : std::string_view(&byte, 1);
    return cell;
}

}  // namespace

Result<void> check_data_flag(const Context& context, DataEncoding data, const std::string& command) {
    if (context.output != Output::text || data == DataEncoding::automatic) return {};
    return error(Errc::bad_input, "--data applies only to JSON output", command + " -o jsonl --data base64");
}

Result<uint32_t> parse_max_lag_ms(Duration max_lag, bool stale, bool follow) {
    if (max_lag == Duration{}) return 0;
    if (follow)
        return error(Errc::bad_input, "--max-lag cannot be used with --follow", "raftctl tail --stale --max-lag 500ms");
    if (!stale)
        return error(Errc::bad_input, "--max-lag requires --stale; other reads are always up to date",
                     "raftctl tail --stale --max-lag 500ms");

    int64_t ms = max_lag.ms();
    if (ms < 1 || ms > UINT32_MAX) return error(Errc::bad_input, "--max-lag must be between 1ms and 1193h");
    return static_cast<uint32_t>(ms);
}

std::chrono::milliseconds to_max_staleness(uint32_t max_lag_ms) {
    return max_lag_ms == 0 ? std::chrono::milliseconds::max() : std::chrono::milliseconds(max_lag_ms);
}

std::string headers_to_json(const Record& record) {
    std::string json;
    for (const RecordHeader& header : record.headers)
        json += (json.empty() ? "" : ",") + format_header_json(header, DataEncoding::automatic);
    return "[" + json + "]";
}

std::array<Flag, 2> MetadataColumns::add_flags(Command& command) {
    return {command.add_flag("--with-key", key, "show the key and a tab before the data; a tombstone has no tab"),
            command.add_flag("--with-headers", headers, "show the headers, as JSON, before the key and the data")};
}

void MetadataColumns::write(std::string& into, const Record& record, const RowFormat& format) const {
    if (headers) into += escape_cell(headers_to_json(record)) + "\t";
    if (key) into += escape_cell(record.key.value_or("")) + (record.is_tombstone ? "" : "\t");

    if (key || headers || format.has_other_columns)
        write_record(into, format.framing, as_bytes(escape_cell(record.data)), false);
    else
        write_record(into, format.framing, as_bytes(record.data), format.is_terminal);
}

void add_data_flag(Command& command, DataEncoding& encoding) {
    command.add_choice(
        "--data", encoding, encoding_names(),
        "data encoding in JSON output: auto, text or base64; text replaces bytes that are not UTF-8 with U+FFFD");
}

std::string last_record_to_json(const Tail& tail, DataEncoding data) {
    const client::StreamRecord& record = client::Admin::last_record(tail);
    return format_record_json(raw(record.lsn), record.timestamp_ms, record.data, data, UINT64_MAX,
                              {record.topic, record.position, record.topic_name, record.metadata, record.is_continued});
}

}  // namespace raftd::cli
