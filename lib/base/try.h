// Shorthand for functions that return a Result and call others that do. Macros have no namespace, so the
// installed headers don't include this one: an application that wants TRY includes it itself.
#pragma once

#include <utility>

#include "base/result.h"

/// Unwraps a Result into `name`, or returns its error.
#define TRY(name, expression)                           \
    auto name##_result_ = (expression);                 \
    if (!name##_result_) return name##_result_.error(); \
    auto name = std::move(*name##_result_)
/// Returns the error of a Result<void>, if there is one.
#define TRY_VOID(expression) \
    if (auto try_result_ = (expression); !try_result_) return try_result_.error()
