// Client: stores and loads a checkpoint in one call, on top of the transfers in operations.h. No call succeeds before
// the bytes in the cluster have matched their SHA-256. Everything runs on the caller's thread.
//
// Files are accessed directly instead of through io::Files, whose failed sync would terminate the application.
#include "client/checkpoints.h"

#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <cstdlib>
#include <cstring>

#include "base/checksum.h"
#include "client/client_impl.h"
#include "client/operations.h"

namespace raftd {
namespace client {

Result<HashedFile> HashedFile::hash(UniqueFile file, const std::string& name) {
    HashedFile hashed(std::move(file), name);

    // The first pass computes the SHA-256, and a checksum for each block, with which read() detects a change.
    Sha256Hasher hasher;
    while (hashed.read_block()) {
        hasher.add(hashed.unread_);
        hashed.size_ += hashed.unread_.size();
        hashed.checksums_.push_back(checksum(hashed.unread_));
    }

    if (std::ferror(hashed.file_.get()) != 0 || std::fseek(hashed.file_.get(), 0, SEEK_SET) != 0) {
        const int error_number = errno;
        return os_error(Errc::io, "cannot read " + name, error_number);
    }
    hashed.sha256_ = hasher.finish();
    return hashed;
}

Result<void> HashedFile::read(MutableBytes buffer) {
    while (!buffer.empty()) {
        if (unread_.empty()) {
            if (!read_block() || checksum(unread_) != checksums_[next_block_])
                return error(Errc::failed, name_ + " changed while it was being read: nothing was stored");
            ++next_block_;
        }

        const size_t bytes = std::min(buffer.size(), unread_.size());
        std::memcpy(buffer.data(), unread_.data(), bytes);
        buffer = buffer.subspan(bytes);
        unread_ = unread_.subspan(bytes);
    }
    return {};
}

bool HashedFile::read_block() {
    unread_ = ByteView(block_).first(std::fread(block_.data(), 1, block_.size(), file_.get()));
    return !unread_.empty();
}

const Checkpoint* newest_checkpoint(const std::vector<Checkpoint>& checkpoints) {
    const Checkpoint* newest = nullptr;
    for (const Checkpoint& checkpoint : checkpoints)
        if (checkpoint.is_complete && (newest == nullptr || checkpoint.upto > newest->upto)) newest = &checkpoint;
    return newest;
}

Result<std::optional<Checkpoint>> download_newest(Client& client, std::string_view name,
                                                  const std::function<Result<void>(const Checkpoint&)>& download) {
    constexpr int kAttemptsMax = 5;  // each repetition means that a checkpoint was dropped during its download
    for (int attempt = 0; attempt < kAttemptsMax; ++attempt) {
        // A replica stores a checkpoint before it trims. In this order, a trim is never seen without its checkpoint.
        TRY(log, query_log(leader_of(client)));
        TRY(checkpoints, client.checkpoints(name));
        const Checkpoint* newest = newest_checkpoint(checkpoints);

        // Without a checkpoint, only the complete log yields the state.
        if (newest == nullptr && log->first_lsn() <= 1) return std::optional<Checkpoint>();
        if (newest == nullptr)
            return error(Errc::not_found,
                         "there is no checkpoint, and the records before LSN " + std::to_string(log->first_lsn()) +
                             " were trimmed",
                         "store a checkpoint from a replica that has read the trimmed records");

        const Result<void> downloaded = download(*newest);
        if (downloaded) return std::optional(*newest);
        if (downloaded.error().code != Errc::not_found) return downloaded.error();
    }
    return error(Errc::unavailable, "cannot load a checkpoint: each one was dropped before its download had finished",
                 "store checkpoints less often");
}

}  // namespace client

namespace {

/// The next content of a file, which has a temporary name until commit(). The destructor discards uncommitted content.
class ReplacementFile {
public:
    explicit ReplacementFile(const std::string& path) : path_(path) {}
    ReplacementFile(const ReplacementFile&) = delete;
    ReplacementFile& operator=(const ReplacementFile&) = delete;
    ~ReplacementFile() {
        if (fd_ < 0) return;
        ::close(fd_);
        if (!is_renamed_) ::unlink(temporary_path_.c_str());
    }

    Result<void> create() {
        // A rename would replace a device or a symbolic link itself, which the caller cannot have meant.
        if (struct stat existing{}; ::lstat(path_.c_str(), &existing) == 0 && !S_ISREG(existing.st_mode))
            return error(Errc::bad_input, "cannot replace " + path_ + ": it is not a regular file");

        fd_ = ::mkostemp(temporary_path_.data(), O_CLOEXEC);
        if (fd_ < 0) return write_error(errno);
        return {};
    }

    Result<void> append(ByteView bytes) {
        while (!bytes.empty()) {
            const ssize_t count = ::write(fd_, bytes.data(), bytes.size());
            if (count < 0 && errno == EINTR) continue;
            if (count < 0) return write_error(errno);
            bytes = bytes.subspan(static_cast<size_t>(count));
        }
        return {};
    }

    Result<void> commit() {
        // The content must be durable before the rename, or a crash could leave a partial file under the final name.
        if (::fsync(fd_) != 0 || ::rename(temporary_path_.c_str(), path_.c_str()) != 0) return write_error(errno);
        is_renamed_ = true;

        // Durable: the caller may now record elsewhere which LSN the file reflects.
        const std::string dir = path_.substr(0, path_.rfind('/') + 1) + ".";
        const int dir_fd = ::open(dir.c_str(), O_RDONLY | O_DIRECTORY | O_CLOEXEC);
        if (dir_fd < 0) return write_error(errno);
        const int error_number = ::fsync(dir_fd) == 0 ? 0 : errno;
        ::close(dir_fd);
        if (error_number != 0) return write_error(error_number);
        return {};
    }

private:
    Error write_error(int error_number) const { return os_error(Errc::io, "cannot write " + path_, error_number); }

    const std::string path_;
    std::string temporary_path_ = path_ + ".tmp-XXXXXX";  // unique, so that concurrent loads do not collide
    int fd_ = -1;
    bool is_renamed_ = false;
};

/// Uploads a checkpoint and reads it back. A concurrent upload may have supplied other bytes under the same hash, and
/// the caller is about to trim the only other copy of the state.
Result<Checkpoint> upload_verified(Client& client, std::string_view name, Lsn upto, uint64_t size, const Sha256& sha256,
                                   const std::function<Result<void>(MutableBytes)>& read) {
    TRY(stored, client.put_checkpoint(name, upto, size, sha256, read));
    const auto verified =
        client::download_verified(client::leader_of(client), stored, [](ByteView) { return Result<void>(); });
    if (verified) return stored;

    // These two codes would claim that the call had no effect.
    const Error& cause = verified.error();
    const bool is_outage = cause.code == Errc::unreachable || cause.code == Errc::unavailable;
    return wrap_error(cause, is_outage ? Errc::unknown : cause.code,
                      "the checkpoint was stored, but could not be verified: " + cause.message, cause.hint);
}

}  // namespace

Result<Checkpoint> Client::store_checkpoint(std::string_view name, Lsn upto, std::string_view data) {
    ByteView unread = as_bytes(data);
    return upload_verified(*this, name, upto, data.size(), sha256_of(unread), [&](MutableBytes buffer) {
        std::ranges::copy(unread.first(buffer.size()), buffer.begin());
        unread = unread.subspan(buffer.size());
        return Result<void>();
    });
}

Result<Checkpoint> Client::store_checkpoint_file(std::string_view name, Lsn upto, const std::string& path) {
    client::UniqueFile opened(std::fopen(path.c_str(), "rbe"));
    if (const int error_number = errno; !opened) return os_error(Errc::io, "cannot read " + path, error_number);

    TRY(file, client::HashedFile::hash(std::move(opened), path));
    return upload_verified(*this, name, upto, file.size(), file.sha256(),
                           [&](MutableBytes buffer) { return file.read(buffer); });
}

Result<std::optional<CheckpointData>> Client::load_checkpoint(std::string_view name) {
    std::string data;
    const auto download = [&](const Checkpoint& checkpoint) {
        data.clear();  // an earlier attempt may have left a part of another checkpoint
        return client::download_verified(*impl_, checkpoint, [&](ByteView bytes) {
            data += as_text(bytes);
            return Result<void>();
        });
    };

    TRY(loaded, client::download_newest(*this, name, download));
    if (!loaded) return std::optional<CheckpointData>();
    return std::optional(CheckpointData{loaded->upto, std::move(data)});
}

Result<std::optional<Checkpoint>> Client::load_checkpoint_file(std::string_view name, const std::string& path) {
    return client::download_newest(*this, name, [&](const Checkpoint& checkpoint) -> Result<void> {
        ReplacementFile file(path);
        TRY_VOID(file.create());
        TRY_VOID(client::download_verified(*impl_, checkpoint, [&](ByteView bytes) { return file.append(bytes); }));
        return file.commit();
    });
}

}  // namespace raftd
