// A fetched file of a snapshot, until it counts: checked against what the manifest says of it, and synced.
// Piece by piece, so that other jobs of the thread don't wait for 64 MiB. Blocking: runs in jobs.
#pragma once

#include "io/worker.h"
#include "snapshot/part_check.h"

namespace raftd::snapshot {

class FetchedFile {
public:
    struct Wanted {
        std::string name{};  // in the manifest
        std::optional<ArchiveInfo> archive{};
        std::optional<StateFileInfo> state{};  // if it is no archive
        bool begun_before = false;             // some of it was written by an earlier try
        io::Lane lane = io::Lane::transfer;    // to check it on
    };
    /// `path`: of the file that was fetched.
    FetchedFile(std::string path, Wanted wanted)
        : path_(std::move(path)),
          wanted_(std::move(wanted)),
          check_(path_, wanted_.name, wanted_.state, PartCheck::Depth::content) {}

    /// The lane for the next piece: a sync waits for the disk, and mustn't hold up archiving.
    io::Lane lane() const { return right_ ? io::Lane::check : wanted_.lane; }
    /// Does the next piece. Call it until it returns true, or fails. True: the file is right, and durable
    /// under its name. Fails: damaged (not the expected content), io; then the file is gone.
    Result<bool> go_on(io::Files& files);
    /// The archive, with the size that its file has here.
    const std::optional<ArchiveInfo>& archive() const { return wanted_.archive; }

private:
    Result<bool> piece(io::Files& files);
    Result<void> compare_archive(io::Files& files);
    Error failed(int error) const;

    std::string path_;
    Wanted wanted_;
    PartCheck check_;
    io::FileId file_ = io::kNoFile;  // open from the first piece to the last
    bool right_ = false;             // all of it, and only the sync is left
    uint64_t checked_ = 0;
};

}  // namespace raftd::snapshot
