// Recognizes JSON records and conditions in input that has no named format, for RecordDecoder. Finds them in the
// layouts that encoders write: one on each line, spread over several lines, or as the elements of an array. Pure.
#pragma once

#include <string>
#include <string_view>

namespace raftd::view {

/// Only finds where each outermost object ends, and leaves everything else to parse_record_json().
class JsonRecordDetector {
public:
    /// Examines the next line of the input. Returns true if a condition with `expect_position` or `expect_key_lsn` ends
    /// in it, or any record or condition if `finds_records` is true.
    bool add_line(std::string_view line, bool finds_records);
    /// Returns the size of the buffer for the current object, which is at most the size of the input.
    size_t buffer_bytes() const { return object_.size(); }

private:
    std::string object_;  // from its opening brace on
    size_t depth_ = 0;    // the number of open braces
};

}  // namespace raftd::view
