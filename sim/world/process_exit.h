// How a simulated process ends itself: fatal() and failed checks throw this, and only the world catches it.
#pragma once

#include <exception>
#include <string>

#include "base/check.h"

namespace raftd::sim {

struct ProcessExit : std::exception {
    enum Kind : uint8_t { fatal, check_failed, power_loss } kind;
    ExitCode code;
    std::string message;
    ProcessExit(Kind k, ExitCode c, std::string w) : kind(k), code(c), message(std::move(w)) {}
    const char* what() const noexcept override { return message.c_str(); }
};

/// From here on fatal() and failed checks throw ProcessExit. Called by each simulated world; harmless again.
void install_exit_hooks();

}  // namespace raftd::sim
