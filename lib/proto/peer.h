// Fixed parts of the messages between members. Little-endian, naturally aligned, `size` first so that they
// can grow at the end. They carry raft/message.h one to one; the translation is in
// daemon/peers/peer_codec.cpp, since lib/proto/ may not include raft/. Who the sender is was settled by the
// handshake of the connection.
#pragma once

#include <cstdint>

namespace raftd::proto {

/// Rides on every answer; filled by the pump, never seen by the core.
struct Trailer {
    uint64_t wall_ms;      // the answerer's clock
    uint64_t boot;         // number of its present start
    uint64_t chain_index;  // its log's chain at this index
    uint64_t chain;
    uint64_t disk_available_bytes;  // bytes that are free above its disk_free_min
    uint32_t flags;                 // kTrailer...
    uint32_t sync_wait_us;          // of AppendAck: how long it waited for the sync of its newest entry
    uint64_t archive_end = 0;       // its newest archive ends with this entry; 0: none did since its start
    uint64_t state_digest = 0;      // of the replicated state there; 0: not known
};
inline constexpr uint32_t kTrailerDiskFull = 1;     // below disk_free_min
inline constexpr uint32_t kTrailerDiskStalled = 2;  // oldest unsynced write is older than disk_stall_max
inline constexpr uint32_t kTrailerCorrupt = 4;
inline constexpr uint32_t kTrailerStopping = 8;  // asked to stop: won't become leader
/// Tells the sender of entries (of this message's term) that they don't continue this log: chain_index and
/// chain are those of the entry that they should follow. Without this flag, chain_index is committed there.
inline constexpr uint32_t kTrailerChainMismatch = 16;
inline constexpr uint32_t kTrailerArchiveLag = 32;  // its archives are far behind: its log should grow slowly
inline constexpr uint32_t kTrailerPauseAppends = 64;  // its log shouldn't grow until it has archived more
inline constexpr uint32_t kTrailerDirRemoved = 128;   // the sender's data directory was removed
/// The entries after `archive_end` use too much of the sender's log files, so the leader should end the
/// archive.
inline constexpr uint32_t kTrailerEndArchive = 256;
inline constexpr uint32_t kTrailerCannotLead =
    kTrailerDiskFull | kTrailerDiskStalled | kTrailerCorrupt | kTrailerStopping | kTrailerDirRemoved;

struct AppendEntries {  // then the encoded entries, end to end
    uint32_t size;
    uint32_t entry_count;
    uint64_t term, prev_term, prev_index, last, commit, round;
};
struct AppendAck {
    uint32_t size;
    uint32_t readers_waiting;
    uint64_t term, match, round;
    Trailer trailer;
};
struct AppendReject {
    uint32_t size;
    uint32_t reason;
    uint64_t term, hint_term, hint_index, last, round;
    Trailer trailer;
};
struct RequestVote {
    uint32_t size;
    uint32_t flags;  // 1: pre, 2: transfer
    uint64_t term, last_term, last_index;
};
struct VoteResponse {
    uint32_t size;
    uint32_t flags;  // 1: pre, 2: granted
    uint64_t term, removed_at;
    Trailer trailer;
};
struct ReadIndex {
    uint32_t size;
    uint32_t reserved;
    uint64_t term, id;
};
struct ReadIndexResponse {
    uint32_t size;
    uint32_t ok;
    uint64_t term, id, index;
};
struct TimeoutNow {
    uint32_t size;
    uint32_t reserved;
    uint64_t term;
};
struct InstallSnapshot {  // what you need is no longer in my log: fetch a snapshot at this entry or later
    uint32_t size;
    uint32_t reserved;
    uint64_t term, last_included_term, last_included_index;
};

/// Asks for a part of one file of the newest snapshot.
struct FileRequest {
    uint32_t size;
    uint32_t bytes_max;
    uint64_t request_id;  // echoed
    uint64_t offset;
    uint64_t tag;   // of the file that earlier parts came from; 0: any
    char name[96];  // as the manifest says, then zeros; empty: the manifest itself, whole
};
enum class FileCode : uint32_t {
    ok = 0,
    gone = 1,     // no such file (any more): begin with the manifest again
    changed = 2,  // another file under this name, by its tag
    failed = 3,   // it can't be read now
};
struct FileChunk {  // then the bytes
    uint32_t size;
    uint32_t code;
    uint64_t request_id, offset;
    uint64_t file_bytes;
    uint64_t tag;       // of the file: equal tags, equal bytes
    uint64_t checksum;  // XXH3-64 of the bytes that follow
};
struct FileChunkWithTerm {  // version 0.1.0 sends only the part
    FileChunk chunk;
    uint64_t term;  // of the sender: all that it gives was committed in this one or before
};

static_assert(sizeof(InstallSnapshot) == 32 && sizeof(FileRequest) == 128 && sizeof(FileChunk) == 48);
static_assert(sizeof(Trailer) == 64 && sizeof(AppendEntries) == 56);
static_assert(sizeof(AppendAck) == 96 && sizeof(AppendReject) == 112 && sizeof(RequestVote) == 32);
static_assert(sizeof(VoteResponse) == 88);

}  // namespace raftd::proto
