// Finds the key of a record in a field of its JSON, for `raftctl append --key-field`.
//
// A text is accepted only if all of it is one valid JSON object, so that a line that was cut off, or that has a second
// object, is not stored under a key. The functions are pure. Read next: record_decoder.h.
#pragma once

#include <string>
#include <string_view>

#include "base/result.h"

namespace raftd::view {

/// Finds the value of one top-level field in a series of JSON objects.
class KeyField {
public:
    /// `name` is compared with the names of the fields after their escapes have been decoded.
    explicit KeyField(std::string name) : name_(std::move(name)) {}

    /// Returns the decoded string or the decimal integer in the field of `object`, which is valid until the next call.
    /// Fails with `bad_input` if `object` is not one JSON object, or if the field is missing, is repeated, or is
    /// neither a string nor an integer of 64 bits. Allocates memory only for a key that is the longest so far.
    Result<std::string_view> find(std::string_view object);

private:
    std::string name_, key_;
};

/// Returns true if `text` is exactly one JSON object, with optional white space around it.
bool is_json_object(std::string_view text);

}  // namespace raftd::view
