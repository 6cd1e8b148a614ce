// Type-erased values for log messages and check failures. Type erasure avoids compiling a formatter for each
// type in every file that logs or checks.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>
#include <type_traits>

namespace raftd {

/// A string, boolean or number to be printed. A string is not copied and must outlive the Printable.
struct Printable {
    enum class Kind : uint8_t { unknown, text, boolean, unsigned_integer, signed_integer, real };
    Kind kind = Kind::unknown;
    uint64_t number = 0;  // a boolean or the bits of an integer
    double real = 0;
    std::string_view text;
};

/// Formats `value`. Returns "?" if its kind is unknown.
std::string to_string(const Printable& value);
/// Returns `hint` with each occurrence of the placeholder NAME replaced by `member_name`.
std::string substitute_member_name(std::string hint, std::string_view member_name);

/// Wraps `value` in a Printable. Enums become integers, and unsupported types get Kind::unknown.
template <class T>
Printable to_printable(const T& value) {
    if constexpr (std::is_same_v<T, bool>)
        return {Printable::Kind::boolean, value ? 1u : 0u, 0, {}};
    else if constexpr (std::is_enum_v<T>)
        return to_printable(static_cast<std::underlying_type_t<T>>(value));
    else if constexpr (std::is_floating_point_v<T>)
        return {Printable::Kind::real, 0, static_cast<double>(value), {}};
    else if constexpr (std::is_integral_v<T>)
        return {std::is_signed_v<T> ? Printable::Kind::signed_integer : Printable::Kind::unsigned_integer,
                static_cast<uint64_t>(value),
                0,
                {}};
    else if constexpr (std::is_convertible_v<const T&, std::string_view>)
        return {Printable::Kind::text, 0, 0, std::string_view(value)};
    else
        return {};
}

}  // namespace raftd
