// Verifies and syncs a snapshot file that was fetched from another member.
#pragma once

#include "io/worker.h"
#include "snapshot/chunk_verifier.h"

namespace raftd::snapshot {

/// Verifies a fetched file against the manifest and then syncs it. Works in small steps so that other jobs on
/// the same thread do not wait for an entire 64 MiB file. Each step blocks and must run in a background job.
class FetchedFile {
public:
    /// Describes the expected file and how to verify it.
    struct Expected {
        std::string name{};  // file name in the manifest
        std::optional<ArchiveInfo> archive{};
        std::optional<StateFileInfo> state{};           // set if the file is a state file
        bool is_resumed = false;                        // true if an earlier attempt wrote part of the file
        io::WorkQueue queue = io::WorkQueue::transfer;  // queue for the verification steps
    };
    /// Prepares to verify the fetched file at `path` against `expected`.
    FetchedFile(std::string path, Expected expected)
        : path_(std::move(path)),
          expected_(std::move(expected)),
          verifier_(path_, expected_.name, expected_.state, ChunkVerifier::Depth::content) {}

    /// Returns the queue on which to run the next step. The final sync uses a separate queue, because waiting
    /// for the disk must not delay archiving.
    io::WorkQueue queue() const { return is_verified_ ? io::WorkQueue::verify : expected_.queue; }
    /// Performs the next step. Returns true once the file is verified and synced, or false if more steps are
    /// needed. Deletes the file on failure. Errors: damaged if the file is corrupt or does not match the
    /// manifest, too_new, io.
    Result<bool> verify_step(io::Files& files);
    /// Returns the archive's metadata, which has the local file size after verification, or std::nullopt for
    /// a state file.
    const std::optional<ArchiveInfo>& archive() const { return expected_.archive; }

private:
    Result<bool> process_chunk(io::Files& files);
    Result<void> compare_archive(io::Files& files);
    Error make_io_error(int err) const;

    std::string path_;
    Expected expected_;
    ChunkVerifier verifier_;
    io::FileId file_ = io::kNoFile;  // stays open from the first step to the last
    bool is_verified_ = false;       // true if only the sync remains
    uint64_t verified_bytes_ = 0;
};

}  // namespace raftd::snapshot
