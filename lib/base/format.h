// Includes fmt and defines formatters for the project's integer types (Term, Index, Lsn, NodeId and so on).
// The installed libraries do not depend on fmt and must not include this header.
#pragma once

#include <fmt/format.h>
#include <fmt/ranges.h>

#include "raftd/types.h"

/// Formats a strongly typed integer as its numeric value.
template <raftd::Tagged Integer>
struct fmt::formatter<Integer> : fmt::formatter<uint64_t> {
    auto format(Integer value, fmt::format_context& context) const {
        return fmt::formatter<uint64_t>::format(raftd::raw(value), context);
    }
};
