// Macros that propagate the error of a Result. The installed headers do not include this file, because the
// macro names could collide with an application's. Include it explicitly to use the macros.
#pragma once

#include <utility>

#include "base/result.h"

/// Declares the variable `name` with the value of the Result `expression`. If the Result holds an error,
/// returns that error from the enclosing function.
#define TRY(name, expression)                           \
    auto name##_result_ = (expression);                 \
    if (!name##_result_) return name##_result_.error(); \
    auto name = std::move(*name##_result_)
/// If the Result `expression` holds an error, returns that error from the enclosing function.
#define TRY_VOID(expression) \
    if (auto try_result_ = (expression); !try_result_) return try_result_.error()
