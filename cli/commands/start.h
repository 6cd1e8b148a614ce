// The part of `raftctl start` that `raftctl restart` also runs.
#pragma once

#include "cli/framework/report.h"

namespace raftd::cli {

enum class StartWait : uint8_t { leader, ready, none };

struct StartOptions {
    std::vector<std::string> nodes;  // empty selects all local members
    StartWait wait = StartWait::leader;
};

/// Starts the selected members and their gateways. Prints its notes as they occur, so the report has only the JSON
/// document, and the failure `degraded` if a gateway is down.
Result<Report> run_start(const Context& context, const StartOptions& options);

}  // namespace raftd::cli
