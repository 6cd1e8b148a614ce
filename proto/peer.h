// Fixed parts of the messages between members. Little-endian, naturally aligned, `size` first so that they
// can grow at the end. They carry raft/message.h one to one; the translation is in
// daemon/peers/peer_codec.cpp, since proto/ may not include raft/. Who the sender is was settled by the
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
    uint64_t disk_room;         // bytes that are free above its disk_free_min
    uint32_t flags;             // kTrailer...
    uint32_t held_us;           // of AppendOk: how long it waited for the sync of its newest entry
    uint64_t archive_end = 0;   // its newest archive ends with this entry; 0: none did since its start
    uint64_t state_digest = 0;  // of the replicated state there; 0: not known
};
inline constexpr uint32_t kTrailerFull = 1;     // below disk_free_min
inline constexpr uint32_t kTrailerStalled = 2;  // oldest unsynced write is older than disk_stall_max
inline constexpr uint32_t kTrailerDamaged = 4;
inline constexpr uint32_t kTrailerStopping = 8;  // asked to stop: won't become leader
/// Tells the sender of entries (of this message's term) that they don't continue this log: chain_index and
/// chain are those of the entry that they should follow. Without this flag, chain_index is committed there.
inline constexpr uint32_t kTrailerDisputes = 16;
inline constexpr uint32_t kTrailerBehind = 32;    // its archives are far behind: its log should grow slowly
inline constexpr uint32_t kTrailerPause = 64;     // its log shouldn't grow until it has archived more
inline constexpr uint32_t kTrailerRemoved = 128;  // the sender's data directory was removed
/// The entries after `archive_end` use too much of the sender's log files, so the leader should end the
/// archive.
inline constexpr uint32_t kTrailerEndArchive = 256;
inline constexpr uint32_t kTrailerUnfit =
    kTrailerFull | kTrailerStalled | kTrailerDamaged | kTrailerStopping | kTrailerRemoved;

struct AppendEntries {  // then the encoded entries, end to end
    uint32_t size;
    uint32_t entry_count;
    uint64_t term, prev_term, prev_index, last, commit, round;
};
struct AppendOk {
    uint32_t size;
    uint32_t readers_waiting;
    uint64_t term, match, round;
    Trailer trailer;
};
struct AppendNo {
    uint32_t size;
    uint32_t why;
    uint64_t term, hint_term, hint_index, last, round;
    Trailer trailer;
};
struct Vote {
    uint32_t size;
    uint32_t flags;  // 1: pre, 2: transfer
    uint64_t term, last_term, last_index;
};
struct VoteOk {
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
struct ReadIndexOk {
    uint32_t size;
    uint32_t ok;
    uint64_t term, id, index;
};
struct TimeoutNow {
    uint32_t size;
    uint32_t reserved;
    uint64_t term;
};
struct SnapshotOffer {  // what you need is no longer in my log: fetch a snapshot at this entry or later
    uint32_t size;
    uint32_t reserved;
    uint64_t term, at_term, at_index;
};

/// Asks for a part of one file of the newest snapshot.
struct FileAsk {
    uint32_t size;
    uint32_t bytes_max;
    uint64_t request;  // echoed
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
struct FilePart {  // then the bytes
    uint32_t size;
    uint32_t code;
    uint64_t request, offset;
    uint64_t file_bytes;
    uint64_t tag;       // of the file: equal tags, equal bytes
    uint64_t checksum;  // XXH3-64 of the bytes that follow
};
struct FilePartAndTerm {  // version 0.1.0 sends only the part
    FilePart part;
    uint64_t term;  // of the sender: all that it gives was committed in this one or before
};

static_assert(sizeof(SnapshotOffer) == 32 && sizeof(FileAsk) == 128 && sizeof(FilePart) == 48);
static_assert(sizeof(Trailer) == 64 && sizeof(AppendEntries) == 56);
static_assert(sizeof(AppendOk) == 96 && sizeof(AppendNo) == 112 && sizeof(Vote) == 32);
static_assert(sizeof(VoteOk) == 88);

}  // namespace raftd::proto
