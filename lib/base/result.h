// Error handling without exceptions. Functions that can fail return Result<T>. An Error has a code and a
// reason for programs, and a message and a hint for people.
#pragma once

#include <boost/system/result.hpp>
#include <cerrno>
#include <cstring>
#include <memory>
#include <optional>
#include <string>
#include <utility>

#include "base/reason.h"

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
    too_new,      // the data was written by a newer version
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
    std::shared_ptr<const FileProblem> file{};  // null unless the error was created by error_in_file()
};

/// Holds either a value of type T or an Error.
template <class T>
using Result = boost::system::result<T, Error>;

/// Throws std::runtime_error. Boost calls this function if value() is used on a Result that holds an error.
[[noreturn]] inline void throw_exception_from_error(const Error& error, const boost::source_location&) {
    throw std::runtime_error(error.message);
}

/// Returns an Error without a reason.
inline Error error(Errc code, std::string message, std::string hint = {}) {
    return {code, std::move(message), std::move(hint)};
}

/// Returns an Error with a machine-readable reason.
inline Error error(Errc code, Reason reason, std::string message, std::string hint = {}) {
    return {code, std::move(message), std::move(hint), reason};
}

/// Returns an error with a new code, message and hint that keeps the reason and the file of `cause`.
inline Error wrap_error(const Error& cause, Errc code, std::string message, std::string hint = {}) {
    return {code, std::move(message), std::move(hint), cause.reason, cause.file};
}

/// Returns the reason that corresponds to the errno value `error_number`, or Reason::none.
constexpr Reason reason_of_errno(int error_number) {
    return error_number == EACCES ? Reason::permission_denied : Reason::none;
}

/// Returns an error for a failed system call. Appends the description of the errno value `error_number` to
/// `message`.
inline Error os_error(Errc code, const std::string& message, int error_number, std::string hint = {}) {
    return error(code, reason_of_errno(error_number), message + ": " + std::strerror(error_number), std::move(hint));
}

/// Returns an error whose message describes `problem` and whose `file` field holds it.
inline Error error_in_file(Errc code, FileProblem problem, std::string hint = {}) {
    Error result = error(code, problem.text(), std::move(hint));
    result.file = std::make_shared<const FileProblem>(std::move(problem));
    return result;
}

}  // namespace raftd

#include "base/try.h"  // removed on installation (cmake/copy_public_headers.cmake)
