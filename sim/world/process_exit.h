// Turns fatal errors and failed checks into exceptions, so that they end only one simulated process.
#pragma once

#include <exception>
#include <string>

#include "base/check.h"

namespace raftd::sim {

/// The exception that ends a simulated process after fatal(), a failed check or a power loss. Only the
/// simulator may catch it. The kind `fatal` with ExitCode::ok stands for a normal exit.
struct ProcessExit : std::exception {
    enum Kind : uint8_t { fatal, check_failed, power_loss } kind;
    ExitCode code;
    std::string message;
    ProcessExit(Kind k, ExitCode c, std::string w) : kind(k), code(c), message(std::move(w)) {}
    const char* what() const noexcept override { return message.c_str(); }
};

/// Makes fatal() and failed checks throw ProcessExit instead of ending the real process. Idempotent.
void install_exit_hooks();

}  // namespace raftd::sim
