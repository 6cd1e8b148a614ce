// Turns the limits of the operating system into errors. Without this, a program is killed by SIGXFSZ at the limit on
// the size of files, and aborts if a thread, a descriptor or memory is refused inside a library such as LevelDB.
#pragma once

#include <optional>

#include "base/result.h"

namespace raftd::io::asio {

/// Returns the error that the exception being handled stands for if the system has refused a resource, and otherwise
/// std::nullopt.
std::optional<Error> current_resource_error();

/// Makes a write beyond the limit on the size of files fail with EFBIG. If any thread lets an exception escape because
/// the system has refused a resource, calls `report` on that thread and exits with the code that it returns, without
/// running destructors. Call this at the start of main().
void handle_resource_limits(int (*report)(const Error&));

}  // namespace raftd::io::asio
