// The flag validation and the output formats that `tail` and `get` share.
#pragma once

#include "cli/framework/command.h"
#include "cli/framework/flags.h"
#include "client/admin.h"
#include "view/records.h"

namespace raftd::cli {

/// Returns a `bad_input` error if --data is combined with text output, where the flag would have no effect.
/// `command` is the command line to show in the hint.
Result<void> check_data_flag(const Context& context, DataEncoding data, const std::string& command);
/// Converts --max-lag to milliseconds, or returns 0 if the flag was not given. Returns a `bad_input` error if
/// the value is out of range, or if the flag is used without --stale or with --follow.
Result<uint32_t> parse_max_lag_ms(Duration max_lag, bool stale, bool follow);
/// Returns TailOptions::max_staleness for a read with --stale and the result of parse_max_lag_ms().
std::chrono::milliseconds to_max_staleness(uint32_t max_lag_ms);
/// Returns the timestamp of `record` in milliseconds since the Unix epoch.
inline uint64_t timestamp_ms(const Record& record) {
    return static_cast<uint64_t>(record.time.time_since_epoch().count());
}
/// Returns the headers of `record` as a JSON array.
std::string headers_to_json(const Record& record);

/// How text output shows a record.
struct RowFormat {
    Framing framing = Framing::lines;
    bool has_other_columns = false;  // the caller has written columns of its own
    bool is_terminal = false;
};

/// The columns that text output shows before the data of a record.
struct MetadataColumns {
    bool key = false, headers = false;

    /// Declares --with-key and --with-headers, and returns them.
    std::array<Flag, 2> add_flags(Command& command);
    /// Appends each selected column and a tab to `into`, and then the data. With the key, a tombstone lacks the last
    /// tab, which distinguishes it from a record with empty data. With any column, the output is a table, so the data
    /// is escaped and cannot forge a row or a column.
    void write(std::string& into, const Record& record, const RowFormat& format) const;
};

/// Declares --data, which selects the `encoding` of records in JSON output.
void add_data_flag(Command& command, DataEncoding& encoding);

/// Returns the record that `tail` has just returned as a JSON object that starts with the schema version, without a
/// newline.
std::string last_record_to_json(const Tail& tail, DataEncoding data);

}  // namespace raftd::cli
