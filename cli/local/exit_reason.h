// Why a daemon ended or is refused, as its log says: for `start`, which shows it, and `why`, which explains
// it.
#pragma once

#include <string>
#include <vector>

#include "view/diagnosis.h"

namespace raftd::cli {

using view::ExitReason;

/// Returns why the daemon exited, given the last lines of its log in text or JSON format. The result is empty
/// if the last run logged no error on exit.
ExitReason find_exit_reason(const std::vector<std::string>& lines);
/// Why another member and this one don't get along, when that is the last that was heard of any; empty: they
/// do.
ExitReason find_peer_refusal(const std::vector<std::string>& lines);

}  // namespace raftd::cli
