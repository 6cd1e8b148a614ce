// The fixed parts of the append and tail messages between a client and a member. The layout rules of
// lib/proto/peer.h apply. Control messages use protobuf (control.proto). docs/reference/protocol.md describes the
// message flow.
#pragma once

#include <algorithm>
#include <cstdint>

#include "base/entry.h"

namespace raftd::proto {

/// The version of the protocol, both between members and between clients and members.
inline constexpr uint32_t kProtocolVersion = 3;

/// The outcome of an append. `committed`, `repeated`, `repeated_forgotten` and `repeated_id` mean that the batch is
/// committed, and `unknown` means that it may be. Every other code guarantees that this request had no effect
/// and never will. An earlier request with the same sequence number may still have been committed; see
/// `fenced` and `expired`.
enum class AppendCode : uint32_t {
    committed = 0,
    unknown = 1,     // the leader stepped down after logging the batch
    not_leader = 2,  // AppendResponse::leader names the presumed leader
    busy = 3,        // a limit was reached; retry later
    disk_full = 4,
    bad_batch = 5,  // invalid checksum, count, lengths, kind or codec
    too_large = 6,
    retry = 7,    // temporarily rejected
    refused = 8,  // the batch was logged, but a different entry was committed at its index
    // The following results depend on the log, so they are sent only after that part of the log is committed
    // and leadership is confirmed.
    fenced = 9,               // the producer was reopened; lsn_first is its current epoch
    expired = 10,             // unknown producer ID; the producer was closed or evicted
    out_of_order = 11,        // not the next sequence number; lsn_first is the last one used
    sequence_reused = 12,     // the sequence number was used for a different batch
    condition_failed = 13,    // the expected LSN or position is wrong; lsn_first is the next one
    repeated = 14,            // duplicate of a committed batch; repeats the original result
    repeated_forgotten = 15,  // duplicate of a committed batch whose LSNs are no longer known
    denied = 16,              // the client may not append to this topic or use this producer
    no_topic = 17,            // no topic has the batch's topic ID
    disk_failed = 18,    // a disk refuses writes; lsn_first is the leader's errno value, or 0 if the disk is another's
    needs_feature = 19,  // the feature level is too low; lsn_first is the required level, or 0 for an atomic append
    // The following results answer only an append with key conditions or an ID. They depend on the log.
    key_changed = 20,      // a key condition is false; lsn_first is the key's version
    repeated_id = 21,      // a committed append has this ID and these records; repeats its result, but ends the run
    id_reused = 22,        // a committed append has this ID and different records
    indexing = 23,         // the leader's index lacks a part of the topic; lsn_first is 1 if the leader keeps no index
    topic_compacted = 24,  // the ID is new, and its topic is or was compacted
};

/// The maximum number of in-flight appends per producer. The cluster remembers this many results per producer
/// for deduplication.
inline constexpr uint32_t kProducerInFlightMax = 1024;

/// Returns the most bytes of batches that a small writer has in flight, which is 64 KiB by default. The leader and the
/// gateways keep such a writer from waiting behind bulk writers (docs/internals/design.md#small-writers).
constexpr uint64_t small_writer_bytes(uint64_t batch_bytes_max) {
    return std::min<uint64_t>(batch_bytes_max, 1u << 20) / 16;
}

/// Must be set on the first append of a connection and on the first append after a rejection. After rejecting
/// an append, a member responds with `retry` to all appends on that connection until one has this flag.
/// Otherwise a later batch could be committed ahead of the rejected batch. The exceptions are `bad_batch` and
/// `too_large` for an append without a producer, which do not affect later appends.
inline constexpr uint32_t kAppendResume = 1;
/// Marks an atomic append (base/atomic_append.h). The body is then a list of drafts, and AppendRequest::draft is their
/// make_atomic_header() with the producer's fields.
inline constexpr uint32_t kAppendAtomic = 2;
/// Key conditions (proto/key_conditions.h) follow the AppendRequest, within its `size`.
inline constexpr uint32_t kAppendKeyConditions = 4;
/// The first record has the header of an append ID, and the leader appends only if no live record of its topic has the
/// same ID. Without this flag, the header is stored unchecked.
inline constexpr uint32_t kAppendId = 8;

/// Appends one batch. The frame's `stream` identifies the request. The body directly follows `draft`, so that
/// the leader can finalize the entry in place. `draft` contains the fields set by make_batch_header() and, if
/// there is a producer, its ID, epoch and sequence number. `draft` may also have a topic and flags. If its position is
/// not 0, the first record must receive that position. All other fields are zero.
struct AppendRequest {
    uint32_t size;        // size of this struct and of the key conditions
    uint32_t flags;       // kAppendResume, kAppendAtomic, kAppendKeyConditions, kAppendId
    uint64_t expect_lsn;  // the LSN that the first record must receive, or 0 for any
    EntryHeader draft;
};
static_assert(sizeof(AppendRequest) == 112);

/// The results of `count` appends, which follow as AppendResponseItems and are included in `size`. The items
/// are not necessarily in request order, so match them to requests by `stream`. If any of the batches was committed
/// to a topic, the items are followed by `count` u64 positions of first records, which `size` includes as well.
struct AppendResponse {
    uint32_t size;
    uint32_t count;
    uint64_t leader;             // ID of the presumed leader, or 0 if unknown
    uint64_t commit_latency_ns;  // the time from receipt to commit of the first item's batch; 0 if not reported
};
/// The result of the AppendRequest that was sent on `stream`.
struct AppendResponseItem {
    uint32_t stream;
    AppendCode code;
    uint64_t lsn_first;  // LSN of the first record if committed or repeated; otherwise see AppendCode
    /// In a refusal, instead the number of the part that is at fault, or 0. The drafts are numbered from 1, and the key
    /// conditions continue that count. An append that is not atomic has one draft.
    uint64_t term;
    uint64_t timestamp_ms;
};
static_assert(sizeof(AppendResponse) == 24 && sizeof(AppendResponseItem) == 32);

/// Selects the start position of a tail and the meaning of TailOpen::value.
enum class TailFrom : uint32_t {
    lsn = 0,      // Starts at LSN `value`. With kTailFollow, waits if that LSN is beyond the end.
    first = 1,    // Starts at the oldest available record.
    end = 2,      // Starts after the last record.
    last_n = 3,   // Starts `value` records before the end.
    index = 4,    // Starts at the entry with index `value`, in order to resume an interrupted stream.
    time_ms = 5,  // Starts at the first record whose timestamp is at least `value`.
};
/// TailOpen flag: wait for new records at the end of the log.
inline constexpr uint32_t kTailFollow = 1;
/// TailOpen flag: perform a ReadIndex first, so that the tail includes every previously acknowledged append.
inline constexpr uint32_t kTailLinearizable = 2;
/// TailOpen flag: read only one topic. The request is a TopicTailOpen, and the data frames start with TopicData. The
/// request and TailEnd then number the records by their positions in the topic. TailFrom::index is not allowed.
inline constexpr uint32_t kTailTopic = 4;
/// TailOpen flag: read the topics that match a pattern, in log order. The request is a PatternTailOpen, and the data
/// frames start with PatternData. TailFrom::index and TailFrom::last_n are not allowed.
inline constexpr uint32_t kTailPattern = 8;
/// TailOpen flag: read a set of topics in one pass, each from its own position to its current end. A TopicStart for
/// each topic follows the TailOpenWithOptions within `size`, in order of ID, and the data frames start with
/// TopicSetData. Requires kTailLinearizable and no other flag, TailFrom::first, and no `to_lsn`.
inline constexpr uint32_t kTailTopicSet = 16;
inline constexpr size_t kTopicSetSizeMax = 512;
/// TailOpen flag: read the live records of the entire log up to `to_lsn`, which must not be 0. This is how a client
/// continues after TailCode::has_gaps. The data frames start with SparseData. TailFrom::index and TailFrom::end are
/// not allowed.
inline constexpr uint32_t kTailSparse = 32;
/// TailOpen flag, only with kTailPattern: read the records that have one key. The request is a KeyTailOpen, and each
/// batch in the data frames is a compacted batch of those records. TailFrom::last_n is allowed, and counts them back
/// from the end of the tail.
inline constexpr uint32_t kTailKey = 64;

/// Opens a stream of committed entries, identified by the frame's `stream`. The member sends data as long as
/// the stream has flow-control credit.
struct TailOpen {
    uint32_t size;
    uint32_t flags;
    TailFrom from;
    uint32_t max_lag_ms;  // staleness limit (docs/reference/protocol.md); not for linearizable tails
    uint64_t value;
    uint64_t to_lsn;  // the last LSN to send, or 0 for no limit
    uint64_t credit;  // initial credit in bytes of entries; the last frame may overdraw it
};
/// A TailOpen followed by options. A member ignores an unknown option, whereas it rejects an unknown flag.
struct TailOpenWithOptions {
    TailOpen open;  // `size` includes the options
    uint64_t options;
};
/// Option: append the names of a frame's topics to TailData, within `size`. Each name is encoded as the u64 topic ID,
/// a u32 length and the text, in order of ID. Deleted topics are omitted. The names consume credit.
inline constexpr uint64_t kTailTopicNames = 2;
/// Option: for a tail of one topic, TailFrom::time_ms refers to record times (base/record_metadata.h). The tail starts
/// at the first batch that has a record with at least that time.
inline constexpr uint64_t kTailRecordTime = 8;
/// Option: the rest of the payload, after `size`, names the gateway's caller whose share the tail uses. The name must
/// satisfy is_account_name() (proto/requests.h).
inline constexpr uint64_t kTailChargedTo = 16;
/// Option: the client means the entire topic, so the tail ends with TailCode::partitioned if the topic has partitions.
inline constexpr uint64_t kTailBareName = 32;
/// Option: a tail of the entire log that would start before a deleted record ends with TailCode::has_gaps, even if the
/// log is still complete there. The records from a hold onward do not count.
inline constexpr uint64_t kTailOmitDeleted = 64;
/// The request for a tail with kTailTopic.
struct TopicTailOpen {
    TailOpenWithOptions request;  // `size` includes the topic
    TopicId topic;
};
/// The request for a tail with kTailPattern. The pattern, which ends with `*`, follows within `size`.
struct PatternTailOpen {
    TailOpenWithOptions request;
    Lsn accepted_loss;  // the losses that were reported with this value or a lower one are not errors
    Index as_of{};      // deletions up to this entry are not losses; 0 for the member's applied index
};
/// The request for a tail with kTailKey. The key follows within `size`, and then a pattern or the name of one topic. A
/// tail of one topic ends with TailCode::no_topic unless the topic has existed since `as_of`.
struct KeyTailOpen {
    PatternTailOpen pattern;
    TopicId topic;  // the ID that the named topic must have, or kNoTopic for any
    uint64_t key_bytes;
};
/// One topic in the request for a tail with kTailTopicSet.
struct TopicStart {
    TopicId topic;
    Position position;  // the position of the first record to send
};
/// Grants a tail additional flow-control credit.
struct TailCredit {
    uint32_t size;
    uint32_t reserved;
    uint64_t bytes;  // the amount that is added to the remaining credit
};
/// Cancels the tail identified by the frame's `stream`.
struct TailClose {
    uint32_t size;
    uint32_t reserved;
};
/// Tells a client that its request is still arriving, or that the log which it waits for is slow but advancing.
struct Progress {
    uint32_t size;
    uint32_t reserved;
};
inline constexpr uint32_t kTailCaughtUp = 1;  // TailData flag: all locally committed entries were sent
/// TailData flag: the requested LSN or time is in the future, and the entries before it will not be sent. The
/// frame has no entries and does not set the stream's position, so the next frame counts as the first.
inline constexpr uint32_t kTailWaiting = 2;
/// PatternData flag: the tail started at the first record or at a time, and lost records may belong to that range.
inline constexpr uint32_t kTailClipped = 4;
inline constexpr uint32_t kTailHasGaps = 8;  // TopicData flag: the topic is or was compacted

/// Carries complete log entries, including internal entries, so that the client can verify the chain starting
/// from `prev_chain`. A batch that contains the requested LSN is sent in full.
///
/// The first frame is sent as soon as the start position is known, even if there are no entries yet. This
/// lets a stream that started at `end` or `last_n` resume on another member. The first frame's `commit_lsn`
/// is the reference for `end`, `last_n` and the end of a stream without kTailFollow.
struct TailData {
    uint32_t size;
    uint32_t flags;
    uint64_t prev_index, prev_term, prev_chain;  // describe the entry before this frame's first entry
    uint64_t prev_lsn_next;
    uint64_t commit_lsn;  // last committed LSN known to the sender
    uint64_t commit_index;
    uint64_t first_lsn;  // the oldest available LSN; earlier records in a batch count as trimmed
};
/// Carries batches of one topic. The struct is followed by one u64 per entry, within `size`: the chain of the entry
/// that precedes it in the log. The client can therefore verify each header, and detects gaps by position. A batch
/// that contains the start position is sent in full. The first frame is sent even if there are no entries yet. With
/// kTailHasGaps, positions may be missing before `position` and before any entry, and a frame without entries reports
/// that the last positions have no record.
struct TopicData {
    uint32_t size;
    uint32_t flags;          // kTailCaughtUp and kTailHasGaps
    Position position;       // next position to deliver; 0 until a record with the requested time exists
    Position last_position;  // the topic's last position, as known to the sender
    uint64_t last_lsn;       // the log's last LSN; with kTailCaughtUp, the topic has no unsent record up to this LSN
};
/// Carries batches of the topics that match a pattern. The struct is followed, within `size`, by one PatternBatch per
/// entry and then by the names of the entries' topics, as for kTailTopicNames. Everything after the struct consumes
/// credit. A frame without entries reports the start, or progress through other records.
struct PatternData {
    uint32_t size;
    uint32_t flags;  // kTailCaughtUp and kTailClipped
    uint64_t batch_count;
    Lsn next;           // all requested records before this LSN were sent; 0 until the tail has found its start
    Lsn last;           // the log's last LSN
    Lsn accepted_loss;  // the value to present when resuming at `next`
    Index as_of{};      // likewise
};
/// Carries batches of a set of topics. The struct is followed, within `size`, by one PatternBatch per entry and then by
/// one u64 per entry, which is the last position of the entry's topic. Everything after the struct consumes credit.
/// A frame with a `gap_count` has no entries and consumes no credit.
struct TopicSetData {
    uint32_t size;
    /// If not 0, this many TopicStarts follow instead. Each names a compacted topic that has no further record before
    /// the given position.
    uint32_t gap_count;
    Lsn last;  // the log's last LSN
};
/// Carries all live records of the log with LSNs in [start, next). The struct is followed like a PatternData, but has
/// names only with kTailTopicNames. The entire payload consumes credit.
struct SparseData {
    uint32_t size;
    uint32_t batch_count;
    Lsn start;  // the `next` of the previous frame, or the start of the tail
    Lsn next;
    Lsn last;   // the log's last LSN
    Lsn first;  // the trim point
};
/// Describes one entry of a PatternData, TopicSetData or SparseData frame.
struct PatternBatch {
    uint64_t previous_chain;      // the chain of the entry that precedes it in the log
    uint32_t skipped;             // the number of leading positions that were trimmed or precede the start
    uint32_t may_follow_gap = 0;  // 1 if compaction may have removed the topic's preceding records
};
/// The reason why a tail ended.
enum class TailCode : uint32_t {
    end = 0,          // all requested records were sent
    trimmed = 1,      // the records were trimmed; `lsn` is the oldest available LSN, or a pattern's loss to accept
    beyond_end = 2,   // without kTailFollow, the LSN does not exist yet; `lsn` is the last LSN
    unavailable = 3,  // no leader could confirm the read
    busy = 4,
    bad_request = 5,
    damaged = 6,
    lagging = 7,       // the member has lagged for a long time or by more than max_lag_ms
    denied = 8,        // the client may not read these records
    no_topic = 9,      // the topic was deleted
    has_gaps = 10,     // the entire log is complete only from `lsn` on; earlier records require kTailSparse
    partitioned = 11,  // with kTailBareName, the topic is partition 0 of several
};
/// The last frame of a tail. The meaning of `lsn` depends on `code`.
struct TailEnd {
    uint32_t size;
    TailCode code;
    uint64_t lsn;
};
/// The last frame of a tail with kTailTopicSet, if the reason concerns one of its topics.
struct TopicSetEnd {
    TailEnd end;  // `size` includes the topic
    TopicId topic;
};
static_assert(sizeof(TailOpen) == 40 && sizeof(TailData) == 64 && sizeof(TailEnd) == 16);

}  // namespace raftd::proto
