#include "kv/checkpoint.h"

#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

#include <csignal>
#include <cstdio>

#include "kv/try.h"

namespace kv {

using raftd::Checkpoint;
using raftd::Client;
using raftd::Lsn;
using raftd::Result;

constexpr std::string_view kCheckpointName = "kv";

Result<LoadedState> load_newest(Client& client) {
    TRY(checkpoint, client.load_checkpoint(kCheckpointName));
    if (!checkpoint) return LoadedState{};
    TRY(store, Store::load(checkpoint->data));
    return LoadedState{std::move(store), checkpoint->upto};
}

Result<Lsn> upload(Client& client, const Store& store, Lsn upto, Lsn last_known) {
    TRY(checkpoints, client.checkpoints(kCheckpointName));
    for (const Checkpoint& checkpoint : checkpoints)
        if (checkpoint.is_complete && checkpoint.upto > last_known) return checkpoint.upto;

    TRY(uploaded, client.store_checkpoint(kCheckpointName, upto, store.save()));
    // The checkpoint replaces these records. Those that a hold keeps go with a later checkpoint.
    const auto trimmed = client.trim(upto + 1);
    if (!trimmed && trimmed.error().reason != raftd::Reason::held) return trimmed.error();
    return uploaded.upto;
}

Uploader::~Uploader() {
    if (child_ <= 0) return;
    ::kill(child_, SIGKILL);  // safe: the cluster discards an incomplete upload
    ::waitpid(child_, nullptr, 0);
    ::close(pipe_);
}

void Uploader::start(const Store& store, Lsn upto, Lsn last_known) {
    int pipe_fds[2];
    if (::pipe(pipe_fds) != 0) return std::perror("kvd: pipe");
    const pid_t parent = ::getpid();
    child_ = ::fork();
    if (child_ != 0) {
        ::close(pipe_fds[1]);
        pipe_ = pipe_fds[0];
        if (child_ < 0) {
            std::perror("kvd: fork");
            ::close(pipe_);
        }
        return;
    }
    ::prctl(PR_SET_PDEATHSIG, SIGKILL);
    if (::getppid() != parent) ::_exit(1);
    // Close the inherited connections, which would otherwise stay open after the parent closes them.
    const int result_fd = ::dup2(pipe_fds[1], 3);
    ::closefrom(4);
    uint64_t newest = 0;
    auto opened = Client::open(options_);
    if (opened) {
        auto result = upload(*opened, store, upto, last_known);
        if (result) newest = raw(*result);
        if (!result) std::fprintf(stderr, "kvd: checkpoint: %s\n", result.error().message.c_str());
    }
    const bool written = ::write(result_fd, &newest, sizeof newest) == sizeof newest;
    ::_exit(written ? 0 : 1);
}

std::optional<Lsn> Uploader::poll_result() {
    if (!is_busy() || ::waitpid(child_, nullptr, WNOHANG) == 0) return std::nullopt;
    child_ = 0;
    uint64_t newest = 0;
    if (::read(pipe_, &newest, sizeof newest) != sizeof newest) newest = 0;
    ::close(pipe_);
    return Lsn{newest};
}

}  // namespace kv
