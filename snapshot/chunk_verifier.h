// Verifies a snapshot file chunk by chunk, either before sending it to another member
// (daemon/storage/file_server.h) or after fetching it (snapshot/fetched_file.h).
#pragma once

#include <optional>
#include <string>

#include "snapshot/archive_reader.h"
#include "snapshot/state_file.h"

namespace raftd::snapshot {

/// Verifies consecutive chunks of one state file or archive. Keeps a running hash but no open file between
/// chunks, so each connection can have its own verifier. verify() blocks and must run in a background job.
class ChunkVerifier {
public:
    /// The byte range [offset, end) of a file.
    struct ChunkView {
        uint64_t tag = 0, file_bytes = 0;  // identity and total size of the file
        uint64_t offset = 0, end = 0;
        ByteView bytes;  // may be empty for an archive at Depth::content, whose frames are read from disk
    };

    /// Selects how thoroughly an archive is verified. `frames` checks the index and the frame checksums,
    /// which detects bit rot cheaply. `content` also decompresses the frames and checks every entry and the
    /// content hash.
    enum class Depth : uint8_t { frames, content };

    /// Creates a verifier for the file at `path`, which the manifest lists as `name`. For a state file,
    /// `state` gives the expected size and hash. A file that is neither a state file nor an archive always
    /// passes.
    ChunkVerifier(std::string path, std::string name, std::optional<StateFileInfo> state, Depth depth)
        : path_(std::move(path)), name_(std::move(name)), state_(std::move(state)), depth_(depth) {}

    /// Returns true if this verifier was created with the given `name` and `state`.
    bool is_for_file(const std::string& name, const std::optional<StateFileInfo>& state) const {
        return name_ == name && state_ == state;
    }
    /// Verifies one chunk. For an archive, checks every frame that the chunk overlaps. The hash of an entire
    /// state file, or of an archive at Depth::content, is compared at the last chunk, and only if all chunks
    /// arrived in order from offset 0 with the same tag. Corruption that only the hash reveals may therefore
    /// go undetected until the entire file is requested again. Errors: damaged, or any error from reading the
    /// file.
    Result<void> verify(io::Files& files, const ChunkView& chunk);

private:
    Result<void> verify_state(const ChunkView& chunk);
    Result<void> verify_archive_chunk(io::Files& files, const ChunkView& chunk);
    Result<void> verify_frame(ArchiveReader& reader, const ChunkView& chunk) const;
    Error corruption_error(uint64_t offset, const std::string& reason) const;

    std::string path_, name_;
    std::optional<StateFileInfo> state_;
    Depth depth_;
    uint64_t tag_ = 0, next_offset_ = 0;  // where the next sequential chunk starts; tag 0 if there is none
    bool is_hashing_ = false;             // true if hasher_ or content_ covers all data so far
    size_t next_frame_ = 0;               // next archive frame to verify
    Sha256Hasher hasher_;                 // for a state file
    ContentVerifier content_;             // for an archive
};

}  // namespace raftd::snapshot
