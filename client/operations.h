// The operations on cursors, topics, retention and checkpoints. Each is written once, here: Client, raftctl, HTTP and
// Kafka's administrative requests only check their arguments, call these functions and format the result.
//
// All functions block, and fail with the errors of Leader::call(). A topic in a Scope must have its ID, except in
// find_topic() and find_start(). Read next: client/leader.h.
#pragma once

#include <algorithm>
#include <span>

#include "client/admin.h"
#include "client/leader.h"
#include "client/lookups.h"
#include "proto/control.pb.h"

namespace raftd::client {

/// The leader's response to a request about retention, cursors or checkpoints. It is never null.
using LogState = std::shared_ptr<const pb::RetentionInfo>;

/// Returns the Leader through which `client` runs these functions.
Leader& leader_of(const Client& client);

/// Sends `request`. Fails with `failed` if the response has another type.
Result<LogState> call_retention(Leader& leader, const pb::Request& request, Authority authority = Authority::caller);

// Topics

/// Returns the request for those of `names` that exist, and optionally for their further partitions.
pb::Request make_topic_lookup(const std::vector<std::string>& names, bool with_partitions = false);
/// Returns the response that describes the topics `names` in the same order, and caches their IDs. Unless `may_create`
/// is true, a name may end with `@0`, and a missing topic fails with Reason::no_topic.
Result<LeaderResponse> request_topics(Leader& leader, std::span<const std::string> names, bool may_create,
                                      Authority authority = Authority::caller);
/// Like request_topics(), but returns the topics.
Result<std::vector<TopicInfo>> find_topics(Leader& leader, std::span<const std::string> names, bool may_create,
                                           Authority authority = Authority::caller);

/// Selects one page of the list of topics.
struct TopicPage {
    std::string prefix = {}, after = {};
    uint32_t limit = 0;  // 0 leaves the size of the page to the leader
};
Result<LeaderResponse> list_topics(Leader& leader, const TopicPage& page);
/// Passes each topic whose name starts with `prefix` to `visit`, ordered by name.
Result<void> for_each_topic(Leader& leader, std::string prefix, const std::function<void(const pb::TopicInfo&)>& visit);

/// Implements the function of the same name in lookups.h.
Result<TopicInfo> find_topic(Leader& leader, const Scope& scope);
/// Implements Client::locate(), except for the check of its arguments.
Result<Start> find_start(Leader& leader, const Location& location, const Scope& scope);
/// Returns what Location::first() means for a hold, which needs the complete log: RetentionInfo::gapless_lsn. Fails
/// with Reason::trimmed if an available record precedes that LSN.
Result<Start> find_hold_start(Leader& leader);

/// Returns the topic `name`, followed by its further partitions. Fails with the errors of Client::topic().
Result<std::vector<TopicInfo>> find_partitions(Leader& leader, const std::string& name);
/// Atomically creates the topics `names` with `count` partitions each, and returns the partitions. Fails with
/// Reason::topic_exists if one of them or a next partition exists. The code is then `unknown` if a lost attempt of this
/// call may have created them.
Result<std::vector<TopicInfo>> create_partitioned_topics(Leader& leader, std::span<const std::string> names,
                                                         int64_t count);
/// Deletes `topics` by their IDs, and returns them with a TopicInfo::end_lsn that covers all records up to the
/// deletion. That is the highest LSN if their end is unknown. `names` are the texts by which the user has selected the
/// topics. Fails with bare_name_error() if one of them is the bare name of a topic that has gained partitions since.
Result<std::vector<TopicInfo>> delete_topics(Leader& leader, std::span<const std::string> names,
                                             std::vector<TopicInfo> topics);

// Producers

/// Returns the remembered results among the `count` batches of `producer` that end with `last`, newest first.
Result<std::vector<BatchInfo>> query_batches(Leader& leader, uint64_t producer, uint64_t last, uint32_t count);

// Cursors

/// Returns the cursor `name` of `topic`, if it exists. The entire log and all patterns have the topic kNoTopic.
Result<LogState> query_cursor(Leader& leader, TopicId topic, std::string_view name);
/// Returns the cursors of `topic`, or all cursors for kNoTopic. `page` is empty, or the `next_page` of a response.
Result<LogState> list_cursors(Leader& leader, TopicId topic, const std::string& page);

/// How a cursor changes. See CursorOptions for most fields.
struct CursorMove {
    bool is_advance = false;                // the cursor moves only forward, and keeps its hold
    std::optional<Position> expected = {};  // 0 means that the cursor must not exist
    std::optional<bool> hold = {};
    uint64_t hold_bytes_max = 0;
    Lsn accepted_loss{};
    Index as_of{};
};
/// Returns the position of `next` for store_cursor(), and adds the losses that this position accepts to `move`.
Result<Position> locate_cursor(Leader& leader, const Scope& scope, const Location& next, CursorMove& move);
/// Creates the cursor `name` at `next`, or moves it there.
Result<void> store_cursor(Leader& leader, const Scope& scope, std::string_view name, Position next,
                          const CursorMove& move);
Result<void> delete_cursor(Leader& leader, const Scope& scope, std::string_view name);
/// Returns the request of store_cursor(), or without `next` that of delete_cursor().
pb::Request make_cursor_change(const Scope& scope, std::string_view name, std::optional<Position> next,
                               const CursorMove& move);

// Retention

/// What query_log() returns besides the log's extent, clock and policy.
struct LogQuery {
    bool with_rules = false;  // makes the leader visit the topics of all rules
    Lsn before{};             // for the size and the erasure of the earlier records
    uint64_t keep_bytes = 0;  // for the LSN at which a suffix of this size starts
    bool counts_all = false;  // `keep_bytes` is the limit of a hold, which also counts the topics with their own age
    /// Makes the query fail with `conflict` if the timestamps around this Unix time are too unreliable to delete
    /// records by them, because the members' clocks have jumped or disagreed.
    std::optional<uint64_t> checked_time_ms = {};
};
/// Asks about the erasure of all dead records.
inline constexpr LogQuery kErasureQuery{.before = Lsn{UINT64_MAX}};
Result<LogState> query_log(Leader& leader, const LogQuery& query = {}, Authority authority = Authority::caller);

/// Trims the log or the topic `scope` before `before`. If that position stands for the time `time_ms`, the leader also
/// checks that its clock can be trusted for that time. The caller must check the result with check_trim().
Result<LogState> trim(Leader& leader, const Scope& scope, Position before, std::optional<uint64_t> time_ms = {});
/// Atomically changes only the limits that are set in `change`.
Result<LogState> change_policy(Leader& leader, const RetentionChange& change);
/// Only pb::RuleChange::SET needs more of `rule` than its pattern.
Result<LogState> change_rule(Leader& leader, pb::RuleChange::Op op, const RetentionRule& rule);
/// Starts an erasure, or asks about the one whose ticket `erasure` has.
Result<LogState> request_erasure(Leader& leader, const pb::EraseRequest& erasure);

// Checkpoints

using ByteSource = std::function<Result<void>(MutableBytes)>;
using ByteSink = std::function<Result<void>(ByteView)>;

/// The checkpoints and the unfinished uploads, with the state of the log at the same time.
struct CheckpointList {
    std::vector<Checkpoint> checkpoints;
    LogState log;

    /// Returns the entry that has the LSN, the size and the hash of `wanted`, or else `wanted` itself. The result has
    /// the name of `wanted`.
    Checkpoint find_progress(const Checkpoint& wanted) const;
};
/// Lists the series `name`, or any series if `name` is not set. If `upto` is set, lists only the entries for that LSN.
Result<CheckpointList> list_checkpoints(Leader& leader, std::optional<std::string_view> name,
                                        std::optional<Lsn> upto = {});

inline constexpr uint64_t kCheckpointPartBytesMin = 256u << 10, kCheckpointPartBytesMax = 1u << 20;
/// Returns the best size for the parts of a checkpoint of `size` bytes. Each part takes a round trip, but the sender
/// holds several copies of the part, and appends wait behind it.
inline uint64_t choose_checkpoint_part_bytes(uint64_t size) {
    return std::clamp(size / 8 + 1, kCheckpointPartBytesMin, kCheckpointPartBytesMax);
}
/// Uploads the rest of `upload`, which is a result of find_progress(), in parts of at most `part_bytes`, and returns
/// the checkpoint. `read` supplies the bytes that follow Checkpoint::received_bytes. The members do not check the hash;
/// download_verified() does.
Result<Checkpoint> send_checkpoint_parts(Leader& leader, Checkpoint upload, uint64_t part_bytes,
                                         const ByteSource& read);
/// Passes the stored parts of a checkpoint or an unfinished upload to `write`, up to the part that ends at byte
/// `length`. Fails with `not_found` if the parts are removed meanwhile.
Result<void> download_checkpoint(Leader& leader, const Checkpoint& checkpoint, uint64_t length, const ByteSink& write);
/// Passes all bytes of `checkpoint` to `write`, and then fails with `damaged` if they do not match its SHA-256.
Result<void> download_verified(Leader& leader, const Checkpoint& checkpoint, const ByteSink& write);
/// Deletes by ID, so that a delayed request cannot remove a later upload. Spares an upload that has become a checkpoint
/// since it was listed.
Result<void> delete_checkpoint(Leader& leader, const Checkpoint& checkpoint);
/// Deletes those of `checkpoints` that still exist. A failure after the first one has the code `unknown`.
Result<void> delete_checkpoints(Leader& leader, std::span<const Checkpoint> checkpoints);

}  // namespace raftd::client
