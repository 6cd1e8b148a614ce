#include "cli/framework/data_output.h"

#include <fcntl.h>
#include <unistd.h>

#include "cli/framework/command.h"

namespace raftd::cli {

namespace {
int saved_stderr = -1;  // -1 unless standard error has been replaced
}

DataOutputGuard::DataOutputGuard(bool writes_data) {
    if (!writes_data || !is_stderr_mixed_with_stdout()) return;

    const int discard = ::open("/dev/null", O_WRONLY | O_CLOEXEC);
    saved_stderr = ::fcntl(STDERR_FILENO, F_DUPFD_CLOEXEC, 0);
    ::dup2(discard, STDERR_FILENO);
    ::close(discard);
}

bool DataOutputGuard::is_discarding() { return saved_stderr >= 0; }

void DataOutputGuard::end() {
    if (saved_stderr < 0) return;
    ::dup2(saved_stderr, STDERR_FILENO);
    ::close(saved_stderr);
    saved_stderr = -1;
}

}  // namespace raftd::cli
