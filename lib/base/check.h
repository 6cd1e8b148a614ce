// Assertions and fatal errors.
//   CHECK*   detects bugs, also in release builds. Prints the operands, writes the black box and aborts
//            (exit code 134).
//   DCHECK   is for expensive checks. Enabled by RAFTD_DCHECK (development, sanitizer and simulator builds).
//   fatal()  reports an unrecoverable external failure, such as a failed sync, corruption or divergence.
//            Prints one line and exits with a documented code.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>

#include "base/printable.h"

namespace raftd {

/// The exit codes of raftd. Keep them consistent with the docs and `raftctl help exit-codes`.
enum class ExitCode : int {
    ok = 0,
    no_resources = 1,       // the system refused a thread, a descriptor or memory
    usage = 2,              // invalid configuration
    sync_failed = 20,       // a sync failed, or a disk operation failed during startup
    damaged = 21,           // corruption that this member cannot repair
    diverged = 22,          // this member's data contradicts the cluster
    directory_in_use = 23,  // the data directory is in use, incomplete, replaced, not this member's, or left its path
    too_new = 24,           // the data was written by a newer version, or by one that is no longer supported
};

/// A function that runs before a failed check aborts the process. The daemon uses it to write the black box.
/// The hook may throw, as it does in the simulator to terminate only one simulated process.
using CheckHook = void (*)(std::string_view message);
/// Installs the process-wide hook for failed checks, or removes it if `hook` is null. Not thread-safe.
void set_check_hook(CheckHook hook);
/// A function that handles fatal() by exiting or throwing. If the hook returns, fatal() prints the message to
/// stderr and calls _exit().
using FatalHook = void (*)(ExitCode code, std::string_view message, std::string_view hint);
/// Installs the process-wide hook for fatal(), or removes it if `hook` is null. Not thread-safe.
void set_fatal_hook(FatalHook hook);

/// Runs the check hook, prints the failed expression and any operands, and aborts. Used by the CHECK macros.
[[noreturn]] void check_failed(const char* file, int line, const char* expression);
[[noreturn]] void check_failed(const char* file, int line, const char* expression, const Printable& a,
                               const Printable& b);
/// Exits with `code`. `message` says what failed, and `hint` says what the operator can do.
[[noreturn]] void fatal(ExitCode code, std::string_view message, std::string_view hint = {});
/// Formats the arguments of fatal() as one line.
std::string format_fatal(std::string_view message, std::string_view hint);

}  // namespace raftd

#define CHECK(condition)                                           \
    do {                                                           \
        if (!(condition)) [[unlikely]]                             \
            ::raftd::check_failed(__FILE__, __LINE__, #condition); \
    } while (false)
#define RAFTD_CHECK_OP(a, op, b)                                                                          \
    do {                                                                                                  \
        const auto& check_a_ = (a);                                                                       \
        const auto& check_b_ = (b);                                                                       \
        if (!(check_a_ op check_b_)) [[unlikely]]                                                         \
            ::raftd::check_failed(__FILE__, __LINE__, #a " " #op " " #b, ::raftd::to_printable(check_a_), \
                                  ::raftd::to_printable(check_b_));                                       \
    } while (false)
#define CHECK_EQ(a, b) RAFTD_CHECK_OP(a, ==, b)
#define CHECK_NE(a, b) RAFTD_CHECK_OP(a, !=, b)
#define CHECK_LE(a, b) RAFTD_CHECK_OP(a, <=, b)
#define CHECK_LT(a, b) RAFTD_CHECK_OP(a, <, b)
#define CHECK_GE(a, b) RAFTD_CHECK_OP(a, >=, b)
#define CHECK_GT(a, b) RAFTD_CHECK_OP(a, >, b)
#define CHECK_IMPLIES(a, b) CHECK(!(a) || (b))
#define UNREACHABLE() ::raftd::check_failed(__FILE__, __LINE__, "unreachable")
#ifdef RAFTD_DCHECK
#define DCHECK(condition) CHECK(condition)
#else
#define DCHECK(condition) static_cast<void>(0)
#endif
