#include "sim/world/process_exit.h"

namespace raftd::sim {

void install_exit_hooks() {
    set_fatal_hook([](ExitCode code, std::string_view reason, std::string_view hint) {
        throw ProcessExit(ProcessExit::fatal, code, format_fatal(reason, hint));
    });
    set_check_hook([](std::string_view message) {
        throw ProcessExit(ProcessExit::check_failed, ExitCode::ok, std::string(message));
    });
}

}  // namespace raftd::sim
