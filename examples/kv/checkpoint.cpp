#include "kv/checkpoint.h"

#include <openssl/evp.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

#include <algorithm>
#include <csignal>
#include <cstdio>

#include "kv/try.h"

namespace kv {
namespace {

using raftd::ByteView;
using raftd::Checkpoint;
using raftd::Client;
using raftd::Errc;
using raftd::error;
using raftd::Lsn;
using raftd::MutableBytes;
using raftd::Result;

constexpr int kAttemptsMax = 5;

std::array<std::byte, 32> compute_sha256(std::string_view text) {
    std::array<std::byte, 32> digest{};
    EVP_Digest(text.data(), text.size(), reinterpret_cast<unsigned char*>(digest.data()), nullptr, EVP_sha256(),
               nullptr);
    return digest;
}

Result<LoadedState> load(Client& client, const Checkpoint& checkpoint) {
    std::string text;
    TRY_VOID(client.get_checkpoint(checkpoint, [&](ByteView bytes) -> Result<void> {
        text += raftd::as_text(bytes);
        return {};
    }));

    if (compute_sha256(text) != checkpoint.sha256)
        return error(Errc::damaged, "the newest checkpoint does not match its SHA-256");
    TRY(store, Store::load(text));
    return LoadedState{std::move(store), checkpoint.upto};
}

/// Returns the newest complete checkpoint, or std::nullopt if there is none.
std::optional<Checkpoint> find_newest_complete(const std::vector<Checkpoint>& checkpoints) {
    std::optional<Checkpoint> newest;
    for (const Checkpoint& checkpoint : checkpoints)
        if (checkpoint.is_complete) newest = checkpoint;  // the list is sorted oldest first
    return newest;
}

}  // namespace

Result<LoadedState> load_newest(Client& client) {
    for (int attempt = 1;; ++attempt) {
        TRY(checkpoints, client.checkpoints());
        const auto newest = find_newest_complete(checkpoints);
        if (!newest) {
            TRY(log, client.retention());
            if (log.first_lsn <= Lsn{1}) return LoadedState{};
            if (attempt < kAttemptsMax) continue;  // a checkpoint may have appeared between the requests
            return error(Errc::not_found, "the log begins at LSN " + std::to_string(raw(log.first_lsn)) +
                                              ", but no checkpoint covers the trimmed records");
        }

        auto loaded = load(client, *newest);
        if (loaded || loaded.error().code != Errc::not_found || attempt == kAttemptsMax) return loaded;
        // A newer checkpoint replaced this one during the download, so try again.
    }
}

Result<Lsn> upload(Client& client, const Store& store, Lsn upto, Lsn last_known) {
    TRY(checkpoints, client.checkpoints());
    for (const Checkpoint& checkpoint : checkpoints)
        if (checkpoint.is_complete && checkpoint.upto > last_known) return checkpoint.upto;

    const std::string text = store.save();
    std::string_view remaining = text;
    TRY(uploaded, client.put_checkpoint(upto, text.size(), compute_sha256(text), [&](MutableBytes into) {
        std::copy_n(raftd::as_bytes(remaining).data(), into.size(), into.data());
        remaining.remove_prefix(into.size());
        return Result<void>();
    }));

    // Read the checkpoint back before the trim, because it is then the only copy of that state.
    if (auto stored = load(client, uploaded); !stored) return stored.error();  // verifies the SHA-256
    TRY_VOID(client.trim(upto + 1));                                           // the checkpoint replaces these records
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

    // The child must not outlive the server. The parent may already have died before prctl() took effect.
    ::prctl(PR_SET_PDEATHSIG, SIGKILL);
    if (::getppid() != parent) ::_exit(1);

    // Close the inherited connections, which would otherwise stay open after the parent closes them.
    const int result_fd = ::dup2(pipe_fds[1], 3);
    ::close_range(4, ~0U, 0);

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
