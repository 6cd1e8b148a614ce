#include "cli/framework/data_output.h"

#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

namespace raftd::cli {
namespace {

/// Returns true if standard output and standard error lead to the same file, pipe or socket. A terminal does not count,
/// because it stores nothing.
bool is_stderr_mixed_with_stdout() {
    struct stat output = {};
    struct stat messages = {};
    if (::fstat(STDOUT_FILENO, &output) != 0 || ::fstat(STDERR_FILENO, &messages) != 0) return false;
    return output.st_dev == messages.st_dev && output.st_ino == messages.st_ino && ::isatty(STDOUT_FILENO) == 0;
}

}  // namespace

DataOutputGuard::DataOutputGuard(bool writes_data) {
    if (!writes_data || !is_stderr_mixed_with_stdout()) return;

    const int discard = ::open("/dev/null", O_WRONLY | O_CLOEXEC);
    saved_stderr_ = ::fcntl(STDERR_FILENO, F_DUPFD_CLOEXEC, 0);
    ::dup2(discard, STDERR_FILENO);
    ::close(discard);
}

DataOutputGuard::~DataOutputGuard() {
    if (saved_stderr_ < 0) return;
    ::dup2(saved_stderr_, STDERR_FILENO);
    ::close(saved_stderr_);
}

}  // namespace raftd::cli
