// The steps of storing and loading a checkpoint that Client shares with raftctl, which adds progress reports and
// reacts to interrupts. The members never check a checkpoint's SHA-256, so these steps do. They block the calling
// thread. checkpoints.cpp also has the functions of Client that combine them.
#pragma once

#include <cstdio>
#include <functional>
#include <memory>
#include <string>
#include <vector>

#include "base/result.h"
#include "base/sha256.h"
#include "raftd/client.h"

namespace raftd::client {

struct FileCloser {
    void operator()(std::FILE* file) const { std::fclose(file); }
};
using UniqueFile = std::unique_ptr<std::FILE, FileCloser>;

/// A file that is hashed first and then read again. A read fails if the file has changed in between, because
/// the uploaded checkpoint would not match its SHA-256.
class HashedFile {
public:
    /// Hashes `file`, which must be at its beginning. Errors call the file `name`. Fails with `io`.
    static Result<HashedFile> hash(UniqueFile file, const std::string& name);
    uint64_t size() const { return size_; }
    const Sha256& sha256() const { return sha256_; }

    /// Fills `buffer` with the next bytes of the file. The caller must not read more than size() bytes in total.
    Result<void> read(MutableBytes buffer);

private:
    HashedFile(UniqueFile file, const std::string& name) : name_(name), file_(std::move(file)) {}
    bool read_block();

    std::string name_;
    UniqueFile file_;
    uint64_t size_ = 0;
    Sha256 sha256_{};
    std::vector<uint64_t> checksums_;  // one per block, from the first pass
    size_t next_block_ = 0;            // the next block of the second pass
    std::vector<std::byte> block_ = std::vector<std::byte>(1u << 20);
    ByteView unread_;  // the unconsumed part of block_
};

/// Returns the complete checkpoint with the highest LSN, or null if there is none.
const Checkpoint* newest_checkpoint(const std::vector<Checkpoint>& checkpoints);

/// Calls `download` with the newest checkpoint, and returns that checkpoint, or std::nullopt if there is none and the
/// log is complete. Starts over if `download` fails with `not_found`. No error has Reason::trimmed, because a replica
/// that reloads for that reason would never stop.
Result<std::optional<Checkpoint>> download_newest(Client& client, std::string_view name,
                                                  const std::function<Result<void>(const Checkpoint&)>& download);

}  // namespace raftd::client
