// The file `boots` records this member's starts, the newest known start of each peer, and the durable end of
// the log. No message may be sent before the file is synced, so it must be writable on a full disk: it is
// preallocated and holds two copies, which are overwritten one after the other. Each copy has a version and a
// checksum (docs/internals/formats.md). All functions that take io::Files block.
#pragma once

#include "snapshot/datadir/data_dir.h"

namespace raftd::snapshot {

/// The parsed content of the `boots` file and the condition of its two copies.
struct BootsFile {
    BootState boots;               // content of the newest intact copy
    uint64_t version = 0;          // increases with every write
    uint64_t current_copies = 0;   // intact copies with this version; 1 after a crash or corruption
    size_t newest_copy = 0;        // position of the newest copy (0 or 1)
    bool is_copy_corrupt = false;  // false if both copies are intact, even if a write ended between them
};
/// Reads the file `path` into `content`. If only one copy is unreadable, it is replaced by zeros, so that
/// parse_boots() uses the other copy. Returns an errno value or 0.
int read_boots(io::Files& files, const std::string& path, std::string& content);
/// Parses a `boots` file and returns its newest intact copy. Errors: damaged if neither copy is intact,
/// too_new.
Result<BootsFile> parse_boots(ByteView bytes);

/// Returns the content of a complete `boots` file with two identical copies of `boots`.
std::vector<std::byte> encode_boots(const BootState& boots, uint64_t version);

}  // namespace raftd::snapshot
