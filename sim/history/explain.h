// Formats the history of a run as text for --explain, with one aligned line per event.
#pragma once

#include <optional>
#include <string>

#include "sim/history/history.h"

namespace raftd::sim {

/// Returns a text description of `history`. If `index` is given, the text follows that log entry on each
/// member. Otherwise it lists the events that led to the failure or, if the run passed, all events except
/// messages and commits.
std::string explain(const History& history, std::optional<uint64_t> index);

}  // namespace raftd::sim
