// Internal additions to the public Result and Error: functions that create errors, and macros that propagate them.
#pragma once

#include <cerrno>
#include <cstring>
#include <utility>

#include "raftd/result.h"

namespace raftd {

/// Returns an error with a new code, message and hint that keeps the other fields of `cause`.
inline Error wrap_error(const Error& cause, Errc code, std::string message, std::string hint = {}) {
    return {code, std::move(message), std::move(hint), cause.reason, cause.file, cause.error_number};
}

/// Returns the reason that corresponds to the errno value `error_number`, or Reason::none.
constexpr Reason reason_of_errno(int error_number) {
    return error_number == EACCES ? Reason::permission_denied : Reason::none;
}

/// Returns an error for a failed system call. Appends the description of the errno value `error_number` to
/// `message`.
inline Error os_error(Errc code, const std::string& message, int error_number, std::string hint = {}) {
    const std::string text = message + ": " + std::strerror(error_number);
    return {code, text, std::move(hint), reason_of_errno(error_number), nullptr, error_number};
}

/// Returns an error whose message describes `problem` and whose `file` field holds it.
inline Error error_in_file(Errc code, FileProblem problem, std::string hint = {}) {
    Error result = error(code, problem.text(), std::move(hint));
    result.file = std::make_shared<const FileProblem>(std::move(problem));
    return result;
}

}  // namespace raftd

/// Declares the variable `name` with the value of the Result `expression`. If the Result holds an error,
/// returns that error from the enclosing function.
#define TRY(name, expression)                           \
    auto name##_result_ = (expression);                 \
    if (!name##_result_) return name##_result_.error(); \
    auto name = std::move(*name##_result_)
/// If the Result `expression` holds an error, returns that error from the enclosing function.
#define TRY_VOID(expression) \
    if (auto try_result_ = (expression); !try_result_) return try_result_.error()
