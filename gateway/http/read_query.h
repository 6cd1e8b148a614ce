// Parses a request for records, and defines the event IDs with which an event stream resumes.
#pragma once

#include <optional>

#include "gateway/api/routes.h"
#include "gateway/backend/tail_fanout.h"
#include "io/http.h"

namespace raftd::gateway {

inline constexpr uint64_t kUnbounded = UINT64_MAX;

struct ReadQuery {
    /// Sets `problem` if the parameters are invalid. Relative times are resolved against `now_ms`.
    ReadQuery(const ParsedRequest& parsed, const io::HttpRequest& request, int64_t now_ms);

    /// Replaces the start and the bounds with those in a Last-Event-ID header. Requires: form.id_prefix is
    /// set. Returns false and sets `problem` if the ID is malformed or belongs to another cluster.
    bool resume(const std::string& id);
    /// Returns the part of an event ID after the position: "-COUNT-TIME" if `count` or a time bounds the
    /// stream, and otherwise nothing. A bound that does not apply is empty. `count_left` is the number of
    /// records after the event.
    std::string id_suffix(uint64_t count_left) const;

    /// Returns an event ID that fixes a start at the end of the log or at a time, for a stream that could not
    /// be opened. Returns an empty string for any other start. The ID is valid in every cluster.
    std::string retry_id(int64_t now_ms) const;

    RecordFormat record_format;
    client::TailOptions tail;
    bool is_single = false;  // the request is for the bytes of one record
    uint64_t count = kUnbounded, to_ms = kUnbounded;
    std::optional<HttpError> parse_error;

private:
    void set_single(const std::string& text);
    void set_range(const ParsedRequest& parsed, int64_t now_ms);
    void reject(std::string message, std::string hint = {});
};

}  // namespace raftd::gateway
