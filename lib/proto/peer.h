// The fixed parts of the messages between members. The structs are little-endian and naturally aligned, and
// start with `size` so that fields can be added at the end. The Raft messages mirror include/raftd/raft_message.h;
// daemon/peers/peer_codec.cpp converts them, because lib/proto/ must not depend on raft/. Messages do not
// name their sender, because the handshake identifies it.
#pragma once

#include <cstdint>

namespace raftd::proto {

/// The sender's health, attached to append and vote responses. The pump fills it in; the Raft core never sees
/// it.
struct Trailer {
    uint64_t wall_ms;      // the sender's wall clock
    uint64_t boot;         // the sender's boot number
    uint64_t chain_index;  // the index to which `chain` refers
    uint64_t chain;
    uint64_t disk_available_bytes;  // free space in excess of disk_free_min
    uint32_t flags;                 // kTrailer* bits
    uint32_t sync_wait_us;          // AppendAck only: time spent waiting for the last entry to be synced
    uint64_t archive_end = 0;       // last index of the latest archive; 0 if none ended since startup
    uint64_t state_digest = 0;      // digest of the replicated state at archive_end; 0 if unknown
    uint64_t finished_round = 0;    // the last round of cleaning that the sender has finished
    uint64_t kept_digest = 0;       // digest of its kept files at the end of that round
    uint64_t erased_index = 0;      // the entry of the last purge that the sender has completed; can fall to 0
    uint64_t erasure_progress = 0;  // changes while the sender rewrites or drops its files for a purge
};
inline constexpr uint32_t kTrailerDiskFull = 1;     // free space is below disk_free_min
inline constexpr uint32_t kTrailerDiskStalled = 2;  // the unsynced writes have made no progress for disk_stall_max
inline constexpr uint32_t kTrailerCorrupt = 4;
inline constexpr uint32_t kTrailerStopping = 8;  // the sender is shutting down and will not become leader
/// Trailer flag: the entries received in this term do not continue the sender's chain or fail their
/// checksums. `chain_index` and `chain` then describe the entry that they should follow. Without this flag,
/// `chain_index` is committed on the sender.
inline constexpr uint32_t kTrailerChainMismatch = 16;
inline constexpr uint32_t kTrailerArchiveLag = 32;    // archiving lags, so appends should be throttled
inline constexpr uint32_t kTrailerPauseAppends = 64;  // appends should pause; all of them without kTrailerArchiveLag
inline constexpr uint32_t kTrailerDirRemoved = 128;   // the files of the sender's log were removed
/// Trailer flag: the entries after `archive_end` use too much of the sender's log files, so the leader should
/// end the archive.
inline constexpr uint32_t kTrailerEndArchive = 256;
/// Trailer flag, with kTrailerEndArchive: the sender needs a snapshot to finish an erasure, a round of cleaning or a
/// repair, so the leader should end the archive even if nothing has changed.
inline constexpr uint32_t kTrailerForceEnd = 512;
/// Trailer flag: the sender cannot continue its round of cleaning, for lack of space or of a readable source.
inline constexpr uint32_t kTrailerCleaningBlocked = 1024;
/// Trailer flag: the sender cannot write, for a reason other than a lack of space.
inline constexpr uint32_t kTrailerDiskFailed = 2048;
inline constexpr uint32_t kTrailerInReserve = 4096;   // free space is below disk_free_reserve
inline constexpr uint32_t kTrailerReserveLow = 8192;  // free space is below half of disk_free_reserve
inline constexpr uint32_t kTrailerAdvancing = 16384;  // carries raft::msg::AppendAck::is_advancing
/// Trailer flags: the sender's key index has lasting gaps, and the sender has refused an append because of them. They
/// do not make the sender ineligible, because after a restore every member has gaps.
inline constexpr uint32_t kTrailerKeyGaps = 32768, kTrailerRefusesKeys = 65536;
/// The flags that make the sender ineligible for leadership.
inline constexpr uint32_t kTrailerCannotLead = kTrailerDiskFull | kTrailerDiskFailed | kTrailerDiskStalled |
                                               kTrailerCorrupt | kTrailerStopping | kTrailerDirRemoved;

/// The wire form of raft::msg::AppendEntries. The encoded entries follow.
struct AppendEntries {
    uint32_t size;
    uint32_t entry_count;
    uint64_t term, prev_term, prev_index, last, commit, round;
};
/// The wire form of raft::msg::AppendAck, the successful response to AppendEntries.
struct AppendAck {
    uint32_t size;
    uint32_t readers_waiting;
    uint64_t term, match, round;
    Trailer trailer;
};
/// The wire form of raft::msg::AppendReject, the negative response to AppendEntries.
struct AppendReject {
    uint32_t size;
    uint32_t reason;
    uint64_t term, hint_term, hint_index, last, round;
    Trailer trailer;
};
/// The wire form of raft::msg::RequestVote.
struct RequestVote {
    uint32_t size;
    uint32_t flags;  // 1: pre-vote, 2: leadership transfer
    uint64_t term, last_term, last_index;
};
/// The wire form of raft::msg::VoteResponse.
struct VoteResponse {
    uint32_t size;
    uint32_t flags;  // 1: pre-vote, 2: granted
    uint64_t term, removed_at;
    Trailer trailer;
};
/// The wire form of raft::msg::ReadIndex, a follower's request for a read index.
struct ReadIndex {
    uint32_t size;
    uint32_t reserved;
    uint64_t term, id;
};
/// The wire form of raft::msg::ReadIndexResponse.
struct ReadIndexResponse {
    uint32_t size;
    uint32_t ok;
    uint64_t term, id, index;
};
/// The wire form of raft::msg::TimeoutNow, which makes the receiver start an election.
struct TimeoutNow {
    uint32_t size;
    uint32_t reserved;
    uint64_t term;
};
/// Tells a follower to download a snapshot that includes the given entry, because the entries that the
/// follower needs were compacted.
struct InstallSnapshot {
    uint32_t size;
    uint32_t reserved;
    uint64_t term, last_included_term, last_included_index;
};

/// Requests a byte range of a file in the receiver's latest snapshot. The name `entries-FIRST-LAST` requests
/// that range of log entries instead.
struct FileRequest {
    uint32_t size;
    uint32_t bytes_max;
    uint64_t request_id;  // echoed in the response
    uint64_t offset;
    uint64_t tag;   // FileChunk::tag of the earlier chunks, or 0 to accept any version
    char name[96];  // zero-padded name from the manifest; empty requests the entire manifest
};
/// The outcome of a FileRequest.
enum class FileCode : uint32_t {
    ok = 0,
    gone = 1,     // the file does not exist; restart from the manifest
    changed = 2,  // the file's tag differs from the requested tag
    failed = 3,   // the file cannot be read at the moment
};
/// The response to a FileRequest. The file data follows.
struct FileChunk {
    uint32_t size;
    uint32_t code;
    uint64_t request_id, offset;
    uint64_t file_bytes;
    uint64_t tag;       // identifies the file's contents
    uint64_t checksum;  // XXH3-64 of the bytes that follow
    uint64_t term;      // of the sender; all entries in the snapshot were committed in this term or earlier
};

static_assert(sizeof(InstallSnapshot) == 32 && sizeof(FileRequest) == 128 && sizeof(FileChunk) == 56);
static_assert(sizeof(Trailer) == 96 && sizeof(AppendEntries) == 56);
static_assert(sizeof(AppendAck) == 128 && sizeof(AppendReject) == 144 && sizeof(RequestVote) == 32);
static_assert(sizeof(VoteResponse) == 120);

}  // namespace raftd::proto
