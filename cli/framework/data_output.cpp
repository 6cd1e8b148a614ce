#include "cli/framework/data_output.h"

#include <fcntl.h>
#include <unistd.h>

#include "cli/framework/command.h"

namespace raftd::cli {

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
