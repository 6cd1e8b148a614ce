// Conversion between IDs and hexadecimal text.
#pragma once

#include <optional>
#include <string>
#include <string_view>

#include "base/types.h"

namespace raftd {

/// Formats `id` as 32 lowercase hex digits.
std::string to_hex(Uuid id);
/// Formats `value` as 16 lowercase hex digits.
std::string to_hex(uint64_t value);
/// Parses exactly 32 lowercase hex digits. Returns std::nullopt for any other input.
std::optional<Uuid> parse_uuid(std::string_view text);

}  // namespace raftd
