// Encodes the keys and values of the replicated state. Only the .cpp files of state/ may include this file; other code
// loads a State. This file validates only the form of individual values, and state/state.h defines their meaning.
// Numbers in keys are big-endian so that keys sort numerically. Every decode_ and parse_ function returns std::nullopt
// for malformed input. See docs/internals/formats.md for the byte layouts.
//   f            feature level, limits and size of the open archive: StateHeader
//   p/<id>       producer: ProducerRecord, its owner as a u64 if it has one, and its name
//   h/<id>       EpochHistory of a named producer, unless it is empty: the holder as a u32, and the ends as u64s
//   g/<number>   named producer that was evicted: EvictedProducerRecord, and its owner as a u64 if it has one
//   a/<id><n>    results of a producer's recent batches, starting at sequence number
//                n * kResultsPerBlock: BatchResultRecords
//   b/<id><n>    topic positions of the results in a/<id><n>, as u64s; absent if all are 0
//   o/<id>       a block of topics, starting with topic <id> (see state/topic_table.h)
//   r/<id>       TopicDetails of the topics in o/<id>; absent if all are 0
//   j/<id>       the marks of some topics, starting with topic <id> (see state/position_marks.h)
//   j            SizeMarks, unless there are none
//   s/<id>       a set of settings that topics have (see state/setting_texts.h)
//   v            retention rules (see state/topic_retention.h)
//   l            CleaningRecord, followed by the PlanHeader if there is a plan (see state/cleaning.h)
//   y/<n>        block number n of the plan's rows
//   x/<name>     if the cursor n/<name> has a pattern: its accepted loss as a u64, followed by the pattern
//   q/<id><name> cursor of topic <id>, in the format of n/<name>
//   d/<owner>    OwnerInfo: u32 limit on topics, and the name (see state/owners.h)
//   e/<owner>    the IDs of the owner's topics, as u64s
//   i/<owner>    present if a producer name of the owner, which may be 0, has been dropped: EvictedProducers::Loss
//   G/<n>        block number n of the filter of dropped producer names (see state/dropped_names.h)
//   u/<id>       member ID that has been used; the value is empty
//   c/<index>    body of a configuration entry
//   m/<index>    start of an archive: ArchiveMarkRecord
//   w            gateways, consumer groups and tokens: pb::GatewayState
//   z            DeletedTopics, unless there are none
//   z/<name>     if the cursor n/<name> has lost records to a deletion: DeletionLoss
//   L            the latest stamp of a loss, as a u64, unless it is 0 (see state/loss_stamps.h)
//   L/<id>       the stamps of some topics, starting with topic <id>
//   h            ClockHistory, unless it is empty
//   history      HistoryId, unless there is none
//   t            first LSN and retention policy: RetentionRecord
//   n/<name>     cursor: CursorRecord, its owner as a u64 if it has one, and any metadata
//   k/<index>    checkpoint or upload, keyed by the entry that started it: CheckpointRecord
//   k            the name of the checkpoints, if they have one
#pragma once

#include <array>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "base/bytes.h"
#include "base/topic.h"
#include "state/command.h"
#include "state/history_id.h"
#include "state/producer_registry.h"

namespace raftd::state {

inline constexpr std::string_view kStateHeaderKey = "f";
inline constexpr char kProducerKeys = 'p', kResultKeys = 'a', kUsedIdKeys = 'u', kConfigKeys = 'c',
                      kArchiveMarkKeys = 'm', kCheckpointKeys = 'k', kEvictedProducerKeys = 'g', kPositionKeys = 'b',
                      kTopicKeys = 'o', kTopicCursorKeys = 'q', kTopicDetailKeys = 'r', kPlanRowKeys = 'y',
                      kSettingTextKeys = 's', kOwnerKeys = 'd', kTopicOwnerKeys = 'e', kForgottenNameKeys = 'i',
                      kPositionMarkKeys = 'j', kEpochHistoryKeys = 'h';
inline constexpr std::string_view kRetentionKey = "t", kRulesKey = "v", kCursorPatternPrefix = "x/";
inline constexpr std::string_view kDeletedTopicsKey = "z", kCursorLossPrefix = "z/";
inline constexpr std::string_view kLatestLossKey = "L";
inline constexpr char kLossStampKeys = 'L';
inline constexpr std::string_view kClockHistoryKey = "h", kCleaningKey = "l", kCheckpointNameKey = "k";
inline constexpr std::string_view kSizeMarksKey = "j";
inline constexpr std::string_view kGatewaysKey = "w";  // holds a pb::GatewayState
inline constexpr char kDroppedNameKeys = 'G';
inline constexpr std::string_view kHistoryIdKey = "history";

/// The costs of encoding, in the unit of ApplyResult::work.
inline constexpr uint64_t kKeyWork = 4, kEncodedBytesPerWork = 48;

/// Returns the store key `<kind>/<number>`, with `number` encoded as 8 big-endian bytes.
std::string state_key(char kind, uint64_t number);
/// Returns the number in a `<kind>/<number>` key, or std::nullopt if `key` has a different kind or form.
std::optional<uint64_t> parse_state_key(std::string_view key, char kind);

/// The stored format version, feature level, limits and counters of the replicated state.
struct StateHeader {
    uint32_t format;  // kStateFormat
    uint32_t feature_level;
    uint64_t producers_max, results_each_max, results_total_max, producer_idle_ms;
    uint64_t archive_bytes_max, archive_entries_max, archive_marks_max;
    uint64_t cursors_max, checkpoints_max, uploads_max, upload_distance;
    uint64_t archive_bytes, archive_entries, archive_changes, archive_record_bytes;  // open archive so far
    uint64_t evicted_max, evicted_last_number, evicted_incomplete;                   // see state/evicted_producers.h
    uint64_t archive_own_age_bytes = 0;
};
static_assert(sizeof(StateHeader) == 160);
/// Format version of the stored state. A store with a different version is rebuilt from the log and is not
/// considered corrupt.
inline constexpr uint32_t kStateFormat = 2;

/// The stored state of an idempotent producer.
struct ProducerRecord {
    uint64_t last_sequence, records, opened_index, last_used_ms;
    uint32_t epoch;
    uint8_t history_unknown;                      // 1 if the producer may have appended under this name before
    uint8_t is_gateway_only = 0, is_proxied = 0;  // see state/producer_registry.h
    uint8_t has_owner = 0;
};
static_assert(sizeof(ProducerRecord) == 40);

inline constexpr uint64_t kResultsPerBlock = 64;

/// The LSN, timestamp and cumulative byte counts at the start of an archive.
struct ArchiveMarkRecord {
    uint64_t lsn_first, timestamp_ms, bytes_before, record_bytes_before;
    uint64_t merged_early = 0;  // see state/archive_bounds.h
    uint64_t own_age_bytes_before = 0, number = 0;
};
static_assert(sizeof(ArchiveMarkRecord) == 56);

/// The stored retention policy and the oldest LSN that has not been trimmed.
struct RetentionRecord {
    uint64_t first_lsn;
    uint64_t bytes, age_ms, records;  // 0 means no limit
    ChangeId policy_changed_by{};
    ChangeId cursor_removed_by{};                                     // the greatest ID among all removals of cursors
    uint64_t gapless_first = 0, gapless_lsn = 0, gapless_number = 0;  // see RetentionState::advanced_to()
};
static_assert(sizeof(RetentionRecord) == 88);

/// The stored position and hold of a cursor.
struct CursorRecord {
    uint64_t lsn, hold_bytes_max, updated_ms;
    uint32_t hold, has_owner;
    ChangeId changed_by{};
    int64_t negative_offset = 0;
};
static_assert(sizeof(CursorRecord) == 56);

/// The stored metadata of a checkpoint or of an upload in progress.
struct CheckpointRecord {
    uint64_t upto, size, received;
    uint64_t committed;  // index of the committing entry; 0 while the upload is in progress
    uint64_t touched_bytes, touched_ms;
    std::array<std::byte, 32> sha256;
};
static_assert(sizeof(CheckpointRecord) == 80);

std::string encode_state_header(const StateHeader& header);
std::optional<StateHeader> decode_state_header(std::string_view value);

std::string encode_history_id(const HistoryId& id);
std::optional<HistoryId> decode_history_id(std::string_view value);

std::string encode_archive_mark(const ArchiveMarkRecord& record);
std::optional<ArchiveMarkRecord> decode_archive_mark(std::string_view value);

std::string encode_retention_record(const RetentionRecord& record);
std::optional<RetentionRecord> decode_retention_record(std::string_view value);
std::string encode_cursor_record(CursorRecord record, std::string_view metadata = {}, uint64_t owner = 0);
/// What follows a CursorRecord.
struct CursorSuffix {
    uint64_t owner = 0;
    std::string_view metadata;  // of a committed offset; points into the encoded value
};
CursorSuffix cursor_suffix_of(std::string_view value);
std::optional<CursorRecord> decode_cursor_record(std::string_view value);
std::string encode_checkpoint_record(const CheckpointRecord& record);
std::optional<CheckpointRecord> decode_checkpoint_record(std::string_view value);

std::string encode_producer_record(ProducerRecord record, std::string_view name, uint64_t owner = 0);
/// A decoded producer record and the producer's name.
struct NamedProducer {
    ProducerRecord record;
    std::string_view name;  // points into the encoded value
    uint64_t owner = 0;
};
std::optional<NamedProducer> decode_producer_record(std::string_view value);
std::string encode_epoch_history(const EpochHistory& epochs);
std::optional<EpochHistory> decode_epoch_history(std::string_view value);
std::string encode_evicted_producer(const EvictedProducerRecord& record, uint64_t owner = 0);
std::optional<EvictedProducerRecord> decode_evicted_producer(std::string_view value);
/// Returns the owner that follows the EvictedProducerRecord in `value`, or 0 if there is none.
uint64_t evicted_owner_of(std::string_view value);
std::string encode_name_loss(EvictedProducers::Loss loss);
std::optional<EvictedProducers::Loss> decode_name_loss(std::string_view value);

std::string encode_owner_info(const OwnerInfo& info);
std::optional<OwnerInfo> decode_owner_info(std::string_view value);

/// Returns the store key `<kind>/<producer><block>` for one block of a producer's batch results or their positions.
std::string results_key(uint64_t producer, uint64_t block, char kind = kResultKeys);
/// Returns the producer ID in a key from results_key(), or std::nullopt if `key` has a different kind or form.
std::optional<uint64_t> parse_results_key(std::string_view key, char kind = kResultKeys);
/// Decodes a block of batch results, oldest first. Returns std::nullopt if `value` is empty or malformed.
std::optional<std::vector<BatchResultRecord>> decode_results(std::string_view value);

}  // namespace raftd::state
