// Why a daemon ended or is refused, as its log says: for `start`, which shows it, and `why`, which explains
// it.
#pragma once

#include <string>
#include <vector>

#include "view/diagnosis.h"

namespace raftd::cli {

using view::Ending;

/// Returns why the daemon exited, given the last lines of its log in text or JSON format. The result is empty
/// if the last run logged no error on exit.
Ending ending_of(const std::vector<std::string>& lines);
/// Why another member and this one don't get along, when that is the last that was heard of any; empty: they
/// do.
Ending refusal_in(const std::vector<std::string>& lines);

}  // namespace raftd::cli
