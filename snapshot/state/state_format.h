// Keys and values of the replicated state in its store, as bytes. Only their form is judged here; what they
// mean together is daemon/state/state.h. Numbers in keys are big-endian, so that keys sort as numbers do.
// Byte diagrams: docs/formats.md.
//   f            level, bounds, and what stands in the open archive
//   p/<id>       a producer: ProducerRecord, then its name
//   g/<number>   the name of a producer that is forgotten: EvictedProducerRecord
//   a/<id><n>    what became of a producer's newest batches: AnswerRecords of the sequences from
//                n * kResultsPerBlock on
//   u/<id>       a member id that was used; no value
//   c/<index>    body of a membership entry
//   m/<index>    where an archive begins: ArchiveMarkRecord
//   t            first LSN and standing policy: RetentionRecord
//   n/<name>     a cursor: CursorRecord
//   k/<index>    a checkpoint, or an upload of one, by the entry that began it: CheckpointRecord
#pragma once

#include <array>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "base/bytes.h"

namespace raftd::snapshot {

inline constexpr std::string_view kStateHeaderKey = "f";
inline constexpr char kProducerKeys = 'p', kResultKeys = 'a', kUsedIdKeys = 'u', kConfigKeys = 'c',
                      kArchiveMarkKeys = 'm', kCheckpointKeys = 'k', kEvictedProducerKeys = 'g';
inline constexpr std::string_view kRetentionKey = "t";

/// `n/<name>`, and back.
std::string cursor_key(std::string_view name);
std::optional<std::string_view> parse_cursor_key(std::string_view key);

/// `<kind>/<number>`, and back.
std::string state_key(char kind, uint64_t number);
std::optional<uint64_t> parse_state_key(std::string_view key, char kind);

struct StateHeader {
    uint32_t format;  // 1
    uint32_t feature_level;
    uint64_t producers_max, results_each_max, results_total_max, producer_idle_ms;
    uint64_t archive_bytes_max, archive_entries_max, archive_marks_max;
    uint64_t cursors_max, checkpoints_max, uploads_max, upload_distance;
    uint64_t archive_bytes, archive_entries, archive_changes, archive_record_bytes;  // of the open one so far
    uint64_t evicted_max, evicted_last_number,
        evicted_incomplete;  // of former producers: daemon/state/evicted_producers.h
};
static_assert(sizeof(StateHeader) == 152);
/// Another format isn't damage: the state is made again from the log.
inline constexpr uint32_t kStateFormat = 1;

struct ProducerRecord {
    uint64_t last_sequence, records, opened_index, last_used_ms;
    uint32_t epoch;
    uint32_t history_unknown;  // 1: it may have appended before under its name
};
static_assert(sizeof(ProducerRecord) == 40);

/// What became of one batch of a producer; kept so that a retry gets the first answer.
struct BatchResultRecord {
    uint64_t index, lsn_first, term, timestamp_ms, body_checksum;
    uint32_t record_count;
    uint32_t sequence_low;  // of its sequence
};
static_assert(sizeof(BatchResultRecord) == 48);
inline constexpr uint64_t kResultsPerBlock = 64;

struct EvictedProducerRecord {
    uint64_t name_hash;               // XXH3-64
    uint64_t last_sequence, records;  // as of a producer
    BatchResultRecord last_result;    // that of `last`; all zero: not known
};
static_assert(sizeof(EvictedProducerRecord) == 72);

struct ArchiveMarkRecord {
    uint64_t lsn_first, timestamp_ms, bytes_before, record_bytes_before;
};
static_assert(sizeof(ArchiveMarkRecord) == 32);

struct RetentionRecord {
    uint64_t first_lsn;
    uint64_t bytes, age_ms, records;  // 0: no bound
};
static_assert(sizeof(RetentionRecord) == 32);

struct CursorRecord {
    uint64_t lsn, hold_bytes_max, set_ms;
    uint32_t hold, reserved;
};
static_assert(sizeof(CursorRecord) == 32);

struct CheckpointRecord {
    uint64_t upto, size, received;
    uint64_t committed;  // 0: an upload
    uint64_t touched_bytes, touched_ms;
    std::array<std::byte, 32> sha256;
};
static_assert(sizeof(CheckpointRecord) == 80);

std::string encode_state_header(const StateHeader& header);
std::optional<StateHeader> decode_state_header(std::string_view value);

std::string encode_archive_mark(const ArchiveMarkRecord& record);
std::optional<ArchiveMarkRecord> decode_archive_mark(std::string_view value);

std::string encode_retention_record(const RetentionRecord& record);
std::optional<RetentionRecord> decode_retention_record(std::string_view value);
std::string encode_cursor_record(const CursorRecord& record);
std::optional<CursorRecord> decode_cursor_record(std::string_view value);
std::string encode_checkpoint_record(const CheckpointRecord& record);
std::optional<CheckpointRecord> decode_checkpoint_record(std::string_view value);

std::string encode_producer_record(const ProducerRecord& record, std::string_view name);
struct NamedProducer {
    ProducerRecord record;
    std::string_view name;  // in the value
};
std::optional<NamedProducer> decode_producer_record(std::string_view value);
std::string encode_evicted_producer(const EvictedProducerRecord& record);
std::optional<EvictedProducerRecord> decode_evicted_producer(std::string_view value);

/// `a/<producer><block>`, and whose it is.
std::string results_key(uint64_t producer, uint64_t block);
std::optional<uint64_t> parse_results_key(std::string_view key);
/// Oldest first, at least one.
std::optional<std::vector<BatchResultRecord>> decode_results(std::string_view value);

}  // namespace raftd::snapshot
