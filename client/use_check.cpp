#include "client/use_check.h"

#include <pthread.h>

#include <cstdio>
#include <cstdlib>

#include "base/check.h"

namespace raftd::client {
namespace {

/// Counts the forks that led to this process. Comparing process IDs would cost a system call per append.
std::atomic<uint64_t> fork_count = 0;

uint64_t start_counting_forks() {
    static const int result = ::pthread_atfork(nullptr, nullptr, [] { ++fork_count; });
    CHECK_EQ(result, 0);
    return fork_count;
}

[[noreturn]] void abort_for_misuse(const char* message) {
    std::fprintf(stderr, "raftd::Client: %s\n", message);
    std::abort();
}

}  // namespace

UseCheck::UseCheck() : forks_at_creation_(start_counting_forks()) {}

bool UseCheck::is_inherited() const { return fork_count != forks_at_creation_; }

UseCheck::Scope::Scope(UseCheck& check) : check_(check) {
    if (check.is_inherited()) abort_for_misuse("used after fork(); open a new client in the child process");
    if (check.is_in_use_.exchange(true, std::memory_order_acquire))
        abort_for_misuse(
            "called while another call is in progress; use one client per thread, and do not call it from a "
            "callback or a signal handler");
}

}  // namespace raftd::client
