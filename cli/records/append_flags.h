// The flags of `raftctl append`, which cli/commands/append.cpp declares and the parts of that command share.
#pragma once

#include <optional>
#include <string>
#include <vector>

#include "cli/framework/command.h"
#include "client/types.h"
#include "view/record_decoder.h"

namespace raftd::cli {

struct AppendFlags {
    std::vector<std::string> records;         // if empty, read `files` or standard input
    bool use_stdin = false;                   // `-`: standard input
    std::vector<std::string> files;           // --file
    std::optional<InputFormat> named_format;  // --format
    uint32_t batch = 0;                       // --batch: maximum records per batch; 0 means one batch per read
    Duration linger{};                        // --linger: how long a partial batch waits for more records
    uint32_t in_flight = 1024;                // --in-flight: maximum unacknowledged batches
    std::string producer;                     // --producer; if empty, use a temporary producer
    bool resume = false;                      // --resume: skip the records that were already appended
    bool no_producer = false;                 // --no-producer
    Lsn expect_lsn{};                         // --expect-lsn: required LSN of the first record
    std::string topic;                        // --topic
    TopicId topic_id = kNoTopic;              // --topic-id
    bool ignore_topics = false;               // --ignore-topics
    Position expect_position{};               // --expect-position: required position of the first record
    std::optional<Lsn> expect_key_lsn;        // --expect-key-lsn: required version of --key
    std::string id;                           // --id
    bool atomic = false;                      // --atomic
    std::vector<std::string> expect;          // --expect TOPIC=POSITION
    std::string resolve;                      // --resolve PRODUCER:SEQUENCE
    std::string key;                          // --key
    std::string key_separator;                // --key-separator
    std::string key_field;                    // --key-field
    std::vector<std::string> headers;         // --header
    bool tombstone = false;                   // --tombstone

    /// Returns true if the entire input becomes one append, as with --atomic.
    bool is_one_append() const { return atomic || expect_key_lsn || !id.empty(); }
    /// Returns true if no delimiter shows whether the input is complete, and no later run can continue it.
    bool is_one_unit() const { return is_one_append() || format().framing == Framing::raw; }
    InputFormat format() const { return named_format.value_or(InputFormat{}); }
    InputMetadata metadata() const { return {null_if_empty(key), key_separator, headers, tombstone, key_field}; }
    /// Returns the files to read, where "-" is standard input. There are none if the records are arguments.
    std::vector<std::string> inputs() const {
        return records.empty() && files.empty() ? std::vector<std::string>{"-"} : files;
    }
    /// Returns true if each line of the input is one record, so that their numbers are the same.
    bool has_plain_lines() const {
        return records.empty() && format() == InputFormat{} && key_separator.empty() && key_field.empty();
    }
    /// Returns the scope in which expected() counts, given that of --topic.
    Scope condition_scope(const Scope& own) const { return expect_position != Position{} ? own : Scope(); }

    /// Returns the condition on the first record, if there is one.
    std::optional<Location> expected() const {
        if (expect_position != Position{}) return expect_position;
        return client::unless_zero(expect_lsn);
    }
    bool operator==(const AppendFlags&) const = default;
};

}  // namespace raftd::cli
