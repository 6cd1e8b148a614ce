// A fetched file of a snapshot, until it counts: checked against what the manifest says of it, and synced.
// Piece by piece, so that other jobs of the thread don't wait for 64 MiB. Blocking: runs in jobs.
#pragma once

#include "io/worker.h"
#include "snapshot/chunk_verifier.h"

namespace raftd::snapshot {

class FetchedFile {
public:
    struct Expected {
        std::string name{};  // in the manifest
        std::optional<ArchiveInfo> archive{};
        std::optional<StateFileInfo> state{};           // if it is no archive
        bool is_resumed = false;                        // some of it was written by an earlier try
        io::WorkQueue queue = io::WorkQueue::transfer;  // to check it on
    };
    /// `path`: of the file that was fetched.
    FetchedFile(std::string path, Expected expected)
        : path_(std::move(path)),
          expected_(std::move(expected)),
          verifier_(path_, expected_.name, expected_.state, ChunkVerifier::Depth::content) {}

    /// The lane for the next piece: a sync waits for the disk, and mustn't hold up archiving.
    io::WorkQueue queue() const { return is_verified_ ? io::WorkQueue::verify : expected_.queue; }
    /// Does the next piece. Call it until it returns true, or fails. True: the file is right, and durable
    /// under its name. Fails: damaged (not the expected content), io; then the file is gone.
    Result<bool> verify_step(io::Files& files);
    /// The archive, with the size that its file has here.
    const std::optional<ArchiveInfo>& archive() const { return expected_.archive; }

private:
    Result<bool> process_chunk(io::Files& files);
    Result<void> compare_archive(io::Files& files);
    Error make_io_error(int err) const;

    std::string path_;
    Expected expected_;
    ChunkVerifier verifier_;
    io::FileId file_ = io::kNoFile;  // open from the first piece to the last
    bool is_verified_ = false;       // all of it, and only the sync is left
    uint64_t verified_bytes_ = 0;
};

}  // namespace raftd::snapshot
