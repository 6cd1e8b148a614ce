// Extracts from a daemon's log why it exited or why a peer connection was refused, for `start` and `why`.
#pragma once

#include <string>
#include <vector>

#include "view/diagnosis.h"

namespace raftd::cli {

using view::ExitReason;

/// Returns why the daemon exited, given the last lines of its log in text or JSON format. The result is empty
/// if the last run logged no error on exit.
ExitReason find_exit_reason(const std::vector<std::string>& lines);
/// Returns why a peer connection was refused by either side, given the last lines of a daemon's log. The
/// result is empty if no refusal was logged after the last successful peer connection.
ExitReason find_peer_refusal(const std::vector<std::string>& lines);

}  // namespace raftd::cli
