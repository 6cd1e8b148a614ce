// Error handling. Functions that can fail return Result<T>. An Error has a code and a reason for programs, and a
// message and a hint for people. These types are plain values that are not tied to a thread.
#pragma once

#include <boost/system/result.hpp>
#include <cstdint>
#include <memory>
#include <optional>
#include <stdexcept>
#include <string>
#include <utility>

#include "raftd/reason.h"

namespace raftd {

/// The category of an error. Each category maps to one exit code of raftctl.
enum class Errc : uint16_t {
    ok = 0,
    failed,       // no more specific category applies
    bad_input,    // invalid usage, configuration or record
    unreachable,  // no endpoint responded; the request was not sent
    unavailable,  // no leader, no quorum, busy or disk full; the request had no effect
    unknown,      // the outcome is unknown; an append may have been committed
    not_found,    // the item does not exist, was trimmed or is beyond the end of the log
    conflict,     // the item already exists or is in use, or a condition failed
    damaged,      // data is corrupt
    denied,       // authentication or authorization failed
    degraded,     // the cluster works, but a member is missing
    too_new,      // the data was written by a newer version, or see Reason::too_old
    io,           // a system call failed
    closed,       // the connection was closed
};

/// A problem in a file, in separate fields for programs that report the path and the offset.
struct FileProblem {
    std::string path{};
    std::optional<uint64_t> offset{};  // in bytes
    std::string description{};

    /// Returns a message that contains all three fields.
    std::string text() const {
        return path + (offset ? " at byte " + std::to_string(*offset) : "") + ": " + description;
    }
};

/// Describes a failure. `message` and `hint` are for people and may change in any release. Programs should
/// use the other fields.
struct Error {
    Errc code = Errc::failed;
    std::string message;  // one clause that states what failed, where and why
    std::string hint;     // a command or step that changes the outcome; may be empty
    Reason reason = Reason::none;
    std::shared_ptr<const FileProblem> file{};  // set if the error concerns the content of a file
    int error_number = 0;                       // the errno value if a system call of this process failed
};

/// Holds either a value of type T or an Error. Converts to true if it holds a value. `*` and `->` access the value
/// and require that there is one, value() throws Exception if there is none, and error() returns the error.
template <class T>
using Result = boost::system::result<T, Error>;

/// Carries an Error where no Result can be returned. Only Result::value() and the iterator of a Tail throw it.
class Exception : public std::runtime_error {
public:
    /// Creates an exception whose what() returns the message of `cause`.
    explicit Exception(Error cause) : std::runtime_error(cause.message), error_(std::move(cause)) {}
    /// Returns the error that caused the exception.
    const Error& error() const { return error_; }

private:
    Error error_;
};

/// Throws Exception. Boost calls this function if value() is used on a Result that holds an error.
[[noreturn]] inline void throw_exception_from_error(const Error& error, const boost::source_location&) {
    throw Exception(error);
}

/// Returns an Error without a reason.
inline Error error(Errc code, std::string message, std::string hint = {}) {
    return {code, std::move(message), std::move(hint)};
}

/// Returns an Error with a machine-readable reason.
inline Error error(Errc code, Reason reason, std::string message, std::string hint = {}) {
    return {code, std::move(message), std::move(hint), reason};
}

}  // namespace raftd
