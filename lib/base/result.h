// Expected failures are values. `Result<T>` is a T or an Error; an Error has a code and a reason for
// programs, and a short text for people. Nothing is built when all goes well.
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

/// What went wrong, in the words of the command contract; each maps to one exit code of raftctl.
enum class Errc : uint16_t {
    ok = 0,
    failed,       // nothing more precise
    bad_input,    // usage, configuration or record refused
    unreachable,  // no endpoint answered; nothing was sent
    unavailable,  // no leader, no quorum, busy, disk full: nothing happened
    unknown,      // an append may have landed
    not_found,    // beyond the end, trimmed, no such thing
    conflict,     // exists, in use, condition not met
    damaged,      // bytes are not what was written
    denied,       // not allowed
    degraded,     // works, but a member is missing
    too_new,      // written by a newer version
    io,           // the operating system refused
    closed,       // the connection ended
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

/// `what` and `hint` are for people and may change in any release. Programs use the other fields.
struct Error {
    Errc code = Errc::failed;
    std::string message;  // one clause: what, where and why
    std::string hint;     // a command or step that changes the outcome; may be empty
    Reason reason = Reason::none;
    std::shared_ptr<const FileProblem> file{};  // null unless the error was created by error_in_file()
};

template <class T>
using Result = boost::system::result<T, Error>;

[[noreturn]] inline void throw_exception_from_error(const Error& error, const boost::source_location&) {
    throw std::runtime_error(error.message);
}

inline Error error(Errc code, std::string message, std::string hint = {}) {
    return {code, std::move(message), std::move(hint)};
}

inline Error error(Errc code, Reason reason, std::string message, std::string hint = {}) {
    return {code, std::move(message), std::move(hint), reason};
}

/// Returns an error with a new code, message and hint that keeps the reason and the file of `cause`.
inline Error wrap_error(const Error& cause, Errc code, std::string message, std::string hint = {}) {
    return {code, std::move(message), std::move(hint), cause.reason, cause.file};
}

/// Returns the reason that corresponds to the errno value `number`, or Reason::none.
constexpr Reason reason_of_errno(int error_number) {
    return error_number == EACCES ? Reason::permission_denied : Reason::none;
}

/// Returns an error for a failed system call. Appends the description of the errno value `number` to `what`.
inline Error os_error(Errc code, const std::string& message, int error_number, std::string hint = {}) {
    return error(code, reason_of_errno(error_number), message + ": " + std::strerror(error_number),
                 std::move(hint));
}

/// Returns an error whose message describes `problem` and whose `file` field holds it.
inline Error error_in_file(Errc code, FileProblem problem, std::string hint = {}) {
    Error result = error(code, problem.text(), std::move(hint));
    result.file = std::make_shared<const FileProblem>(std::move(problem));
    return result;
}

}  // namespace raftd

#include "base/try.h"  // left out when this is installed (cmake/install_headers.cmake)
