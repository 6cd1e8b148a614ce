// Checks a file of a snapshot part by part: before it is given to another member
// (daemon/storage/file_server.h), and once it was fetched from one (snapshot/fetched_file.h). Keeps a running
// hash between two parts and no file open, so that there can be one for each connection. Blocking: runs in
// jobs.
#pragma once

#include <optional>
#include <string>

#include "snapshot/sha256.h"
#include "snapshot/state_file.h"

namespace raftd::snapshot {

class ArchiveReader;

class ChunkVerifier {
public:
    struct ChunkView {
        uint64_t tag = 0, file_bytes = 0;  // of the file that it is of
        uint64_t offset = 0, end = 0;
        ByteView bytes;  // none for an archive at depth `content`: its frames are read here
    };

    /// How closely an archive is looked at. frames: their checksums and the index, which is what rot breaks,
    /// for a fraction of the time. content: unpacked, each entry and the hash of all besides.
    enum class Depth : uint8_t { frames, content };

    /// `name`: as the manifest has it; `state`: what the manifest says of a state. A file that is neither a
    /// state nor an archive always passes: nothing is known of it.
    ChunkVerifier(std::string path, std::string name, std::optional<StateFileInfo> state, Depth depth)
        : path_(std::move(path)), name_(std::move(name)), state_(std::move(state)), depth_(depth) {}

    bool is_for_file(const std::string& name, const std::optional<StateFileInfo>& state) const {
        return name_ == name && state_ == state;
    }
    /// An archive's part is checked by the frames that it overlaps, wherever it begins. The hash of a state,
    /// and that of an archive's content, are compared at the last part if all parts came in order from the
    /// first byte on: damage that only they show is found at the latest when the whole file is requested
    /// again. Errors: damaged; and those of reading it.
    Result<void> verify(io::Files& files, const ChunkView& chunk);

private:
    Result<void> verify_state(const ChunkView& chunk);
    Result<void> verify_archive_chunk(io::Files& files, const ChunkView& chunk);
    Result<void> verify_frame(ArchiveReader& reader, const ChunkView& chunk) const;
    Result<void> compare_hash(const ContentHash& expected);
    Error corruption_error(uint64_t offset, const std::string& reason) const;

    std::string path_, name_;
    std::optional<StateFileInfo> state_;
    Depth depth_;
    uint64_t tag_ = 0, next_offset_ = 0;  // of the parts that came in order; tag 0: there are none
    bool is_hashing_ = false;             // they are complete up to here, and hashed
    size_t next_frame_ = 0;               // of an archive: the next one
    Sha256Hasher hasher_;
};

}  // namespace raftd::snapshot
