// Parses a request for records, and defines the event IDs with which an event stream resumes.
#pragma once

#include <optional>

#include "gateway/api/routes.h"
#include "gateway/backend/tail_fanout.h"
#include "io/http.h"

namespace raftd::gateway {

inline constexpr uint64_t kUnbounded = UINT64_MAX;

/// The range, format and consistency options of a request to read records.
struct ReadQuery {
    /// Sets `parse_error` if the parameters are invalid. Relative times are resolved against `now_ms`.
    ReadQuery(const ParsedRequest& parsed, const io::HttpRequest& request, int64_t now_ms);

    /// Replaces the start and the bounds with those in `id`, the value of a Last-Event-ID header. Also sets
    /// the ID of tail.scope or a pattern's losses if `id` contains them. Returns false and sets `parse_error` if the ID
    /// is malformed or does not belong to `cluster`, which is a short cluster ID.
    bool resume(const std::string& id, const std::string& cluster);
    /// Selects the scope, with its ID if it is a topic. An event ID then starts with "CLUSTER.TOPIC-" or "CLUSTER-",
    /// or with "CLUSTER.LOSSpINDEX-" for a pattern, where LOSS is tail.accepted_loss and INDEX is tail.as_of.
    /// A read by key keeps its key, and counts as a pattern.
    void set_source(const std::string& cluster, const Scope& source);
    /// Returns the part of an event ID after the position: "-COUNT-TIME" if a count or a time bounds the
    /// stream, and an empty string otherwise. A bound that does not apply is left empty. `count_left` is the
    /// number of records that remain after the event.
    std::string id_suffix(uint64_t count_left) const;

    /// Returns the event ID with which a client retries a stream that could not be opened. If the stream
    /// starts at the end of the log or at a time, the ID contains that absolute time, so the retry skips no
    /// records. The ID is valid in every cluster. Returns an empty string for any other start.
    std::string retry_id(int64_t now_ms) const;

    /// Makes a relative start include all records of a topic that does not exist yet. Returns the event ID with which a
    /// reconnecting client keeps that start, or an empty string if the start has not changed.
    std::string start_in_future_topic();

    /// Returns true if the request is for the newest record of a key, so that a tombstone counts as no record.
    bool is_value_read() const { return is_single && tail.scope.record_key() && tail.from.count(); }
    bool is_packed() const { return record_format.kind == RecordFormat::Kind::packed; }

    RecordFormat record_format;
    client::TailRequest tail;
    bool is_single = false;                           // the request is for one record
    bool is_bare_record = false;                      // the body is that record's data, and its attributes are headers
    uint64_t count = kUnbounded, to_ms = kUnbounded;  // maximum number of records; latest timestamp
    std::optional<HttpError> parse_error;

private:
    void set_single(const std::string& text, int64_t now_ms);
    void set_range(const ParsedRequest& parsed);
    bool resume_topic(std::string_view text);
};

}  // namespace raftd::gateway
