// The file `boots` records this member's starts, the newest known start of each peer, and the durable end of
// the log. No message may be sent before the file is synced, so it must be writable on a full disk: it is
// preallocated and holds two copies, which are overwritten one after the other. Each copy has a version and a
// checksum (docs/formats.md). All functions that take io::Files block.
#pragma once

#include "snapshot/datadir/data_dir.h"

namespace raftd::snapshot {

struct BootsFile {
    BootState boots;               // of the newest good copy
    uint64_t version = 0;          // rises with each write
    uint64_t current_copies = 0;   // good ones with that version, of two; fewer: a crash, or rot
    size_t newest_copy = 0;        // which copy
    bool is_copy_corrupt = false;  // false if both copies are intact, even if a write ended between them
};
/// Reads the file `path` into `content`. If only one copy is unreadable, it is replaced by zeros, so that
/// parse_boots() uses the other copy. Returns an errno value or 0.
int read_boots(io::Files& files, const std::string& path, std::string& content);
/// Errors: damaged (no copy is good), too_new.
Result<BootsFile> parse_boots(ByteView bytes);

/// A complete file of two equal copies.
std::vector<std::byte> encode_boots(const BootState& boots, uint64_t version);

}  // namespace raftd::snapshot
