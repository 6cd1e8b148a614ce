#include "gateway/api/routes.h"

#include <fmt/ranges.h>
#include <algorithm>
#include <charconv>

#include "base/bare_name.h"
#include "base/format.h"
#include "base/key_scope.h"
#include "base/pattern.h"
#include "base/text.h"
#include "base/topic.h"
#include "client/partitions.h"
#include "conf/units.h"
#include "view/location.h"
#include "view/record_decoder.h"

namespace raftd::gateway {
namespace {

constexpr size_t kNameBytesMax = 128;  // the members' limit on a producer's name

const Parameter kProducer{"producer", ParamType::number,
                          "the producer's `id`; with `key`, `epoch` and `sequence`, makes retries safe"};
const Parameter kKey{"key", ParamType::opaque, "the `key` that was returned when the producer was opened"};
const Parameter kEpoch{"epoch", ParamType::number, "the `epoch` that was returned when the producer was last opened"};
const Parameter kSequence{"sequence", ParamType::number,
                          "the batch's sequence number, which starts at 1 and increases by 1 with each batch"};
const Parameter kPrecondition{"precondition", ParamType::opaque,
                              "keeps a delayed request from overwriting a newer one; see "
                              "[Retrying changes](#retrying-changes)"};

const Parameter kTopicId{"topic_id", ParamType::number,
                         "fail unless the topic still has this ID, which changes if it is deleted and created again"};
const Parameter kReadKey{"record_key", ParamType::bytes,
                         "with `topic`, read only the records with this [key](#reading-by-key), by LSN"};
const Parameter kCursorTopic{"topic", ParamType::pattern, "the topic or the pattern to which the cursor belongs"};
const Parameter kAcceptedLoss{"accepted_loss", ParamType::lsn_or_zero,
                              "with a [pattern](#patterns), accept the losses that were reported with this number"};
const Parameter kAsOf{"as_of", ParamType::number_or_zero,
                      "with a [pattern](#patterns), the value from the cursor or the previous page; detects topics "
                      "that were deleted since"};
const Parameter kRulePattern{"pattern", ParamType::pattern,
                             "a topic's name, which also covers its partitions, or a prefix followed by `*`", true};

const Parameter kCheckpointName{"name", ParamType::name,
                                "the application's name; the status is 409 if the checkpoints have another name", true};
const Parameter kOptionalCheckpointName{kCheckpointName.name, kCheckpointName.type, kCheckpointName.description};

const std::optional<Permission> kPublic;

const std::vector<Route> kRoutes{
    {"POST",
     "/v1/records",
     Operation::append,
     Permission::append,
     "Appends the body as one record, or as multiple records if `format` is given. Responds once they are "
     "committed.",
     {{"format", ParamType::framing,
       "split the body into records: `lines`, `nul`, `length` (a big-endian u32 length before each record) or "
       "[`jsonl`](#keys-headers-and-tombstones)"},
      {"record_key", ParamType::bytes, "without `format`, the record's [key](#keys-headers-and-tombstones)"},
      {"header", ParamType::header, "without `format`, a header of the record as `NAME=VALUE`; may be repeated"},
      {"tombstone", ParamType::flag, "with `record_key` and an empty body, append a record that deletes the key"},
      {"expect_lsn", ParamType::lsn, "append only if the first record would be assigned this LSN"},
      {"topic", ParamType::topic,
       "append to this [topic](#topics); creates it unless `topic_id` is given or `expect_position` is above 1"},
      kTopicId,
      {"ignore_topics", ParamType::flag,
       "with `format=jsonl`, disregard the `topic` of each line, to copy records elsewhere"},
      {"expect_position", ParamType::number,
       "append only if the first record would be assigned this position in the topic"},
      {"expect_key_lsn", ParamType::lsn_or_zero,
       "append only if this is the LSN of the newest record of `record_key` in the topic; 0 if it has no value"},
      {"id", ParamType::opaque, "makes [retries](#retrying-with-an-id) safe, like the header `Idempotency-Key`"},
      {"atomic", ParamType::flag, "commit all records or none, even in [several topics](#atomic-appends)"},
      kProducer,
      kKey,
      kEpoch,
      kSequence},
     "--data-binary 'hello' URL/v1/records"},
    {"POST",
     "/v1/appends",
     Operation::append_list,
     Permission::append,
     "Executes up to 64 independent appends, in any order. For each, the body of at most 64 KiB has a line `LENGTH "
     "QUERY` and LENGTH bytes, as for `POST /v1/records`. Each result is that request's response. Any status of the "
     "gateway other than 200 means that nothing was appended.",
     {},
     "--data-binary $'2 topic=a\\nhi3 topic=b\\nbye' URL/v1/appends"},
    {"GET",
     "/v1/records",
     Operation::read_records,
     Permission::read,
     "Reads a range of records or follows the log. A request with `Accept: text/event-stream` always "
     "follows the log.",
     {{"from", ParamType::location, "where to start: an LSN, `first`, `end`, `@TIME` or `-2h`"},
      {"last", ParamType::number_or_zero,
       "start this many records before the end of the range. Without a start, a read returns all records, or the last "
       "10 if it follows"},
      {"to", ParamType::location, "where to stop, inclusive: an LSN, `end`, `@TIME` or `-2h`"},
      {"count", ParamType::number, "stop after this many records"},
      {"follow", ParamType::flag, "keep the response open and send new records as they are committed"},
      {"format", ParamType::format, "`jsonl` (default), `packed`, `lines`, `nul`, `length` or `raw`"},
      {"data", ParamType::encoding, "how `jsonl` encodes the record data: `auto` (default), `text` or `base64`"},
      {"bytes", ParamType::number,
       "truncate each record to this many bytes (`jsonl` only); `size` gives the full length. A key of more than "
       "64 KiB is also truncated, and `key_size` gives its length"},
      {"stale", ParamType::flag, "read from any member without contacting the leader; the result may be stale"},
      {"max_lag", ParamType::duration, "with `stale`: fail if the member may be lagging by more than this duration"},
      {"topic", ParamType::pattern,
       "read only this [topic](#topics), and use its positions in place of LSNs; or read the topics that match a "
       "[pattern](#patterns)"},
      kReadKey,
      kTopicId,
      kAcceptedLoss,
      kAsOf,
      {"allow_gaps", ParamType::flag,
       "without `topic`, whether to skip and report [gaps](#gaps), which is the default; with `false`, a gap fails "
       "the read"}},
     "'URL/v1/records?from=first&count=3'"},
    {"GET",
     "/v1/records/LSN",
     Operation::get_record,
     Permission::read,
     "Returns the raw bytes of one record. LSN may also be `first`, `@TIME`, `-2h`, or `end` for the last record. "
     "The response has the headers `Raftd-Lsn`, `Raftd-Term` and "
     "`Raftd-Timestamp-Ms`, as well as `Raftd-Topic-Id` and `Raftd-Position` if the record belongs to a topic. "
     "`Raftd-Tombstone` marks a tombstone, and `Raftd-Has-Metadata` a record with a key or headers.",
     {{"format", ParamType::format, "respond like `GET /v1/records`"},
      {"stale", ParamType::flag, "read from any member without contacting the leader; the result may be stale"},
      {"topic", ParamType::pattern,
       "read only this [topic](#topics), and use its positions in place of LSNs; a pattern requires `record_key`"},
      kReadKey,
      kTopicId},
     "URL/v1/records/1"},
    {"GET",
     "/v1/topics",
     Operation::list_topics,
     Permission::read,
     "Lists one page of topics in order of name.",
     {{"prefix", ParamType::topic_part, "list only the names that start with this text"},
      {"after", ParamType::topic_part, "start after this name; pass the last name of the previous page"},
      {"limit", ParamType::number, "list at most this many topics; the default and the maximum is 1,000"}},
     "'URL/v1/topics?prefix=ord'"},
    {"GET",
     "/v1/topics/NAME",
     Operation::get_topic,
     Permission::read,
     "Returns one topic. NAME may contain `/`.",
     {{"first", ParamType::flag, "also return `first_position`, for which the gateway has to read a record"}},
     "URL/v1/topics/orders"},
    {"PUT",
     "/v1/topics/NAME",
     Operation::create_topic,
     Permission::append,
     "Creates a topic. Without `partitions`, a topic that already exists is left unchanged.",
     {{"partitions", ParamType::number,
       "give the topic this many [partitions](../guides/topics.md#partitions), up to 1,024; adding some to an existing "
       "topic requires `admin`, and a lower number fails with 409"}},
     "-X PUT URL/v1/topics/orders"},
    {"DELETE",
     "/v1/topics/NAME",
     Operation::delete_topic,
     Permission::admin,
     "Deletes a topic and its cursors, and aborts its readers. `NAME@*` deletes all partitions. "
     "The records leave [gaps](#gaps) in the log. "
     "Readers and cursors of [patterns](#patterns) that have not read them fail as after a trim. Later backups may "
     "be unable to [restore](../guides/backups.md#how-far-back-a-restore-reaches) any earlier point.",
     {kTopicId},
     "-X DELETE URL/v1/topics/orders"},
    {"POST",
     "/v1/producers",
     Operation::open_producer,
     Permission::append,
     "Opens a producer and returns its `id`, `key`, `epoch`, `last_sequence` and `records` count. If "
     "`uncertain` is true, the cluster no longer knows how many records were appended under the name. Without "
     "`name` or `id`, the request creates an anonymous producer.",
     {{"name", ParamType::name,
       "a persistent producer name of 1 to 128 bytes; fences the previous process that used the name"},
      kPrecondition,
      {"id", ParamType::number,
       "with `key` and `epoch`, reopens a producer; responds with 409 `fenced` if it has a newer epoch"},
      kKey,
      kEpoch,
      {"holder", ParamType::number, "the `holder` that was returned with `epoch`, if any; makes retries safe"}},
     "-X POST 'URL/v1/producers?name=job'"},
    {"GET",
     "/v1/producers/ID",
     Operation::get_producer,
     Permission::append,
     "Returns the state of a producer, identified by ID or name.",
     {{"sequence", ParamType::number,
       "return this batch's `outcome`: `committed`, `aborted`, `pending` or `forgotten`; a new epoch reuses the "
       "numbers of uncommitted batches"},
      {"epoch", ParamType::number, "with `sequence` and an ID, the epoch in which a named producer sent the batch"},
      {"batches", ParamType::number, "also list up to this many of the latest batches, oldest first"},
      {"receipt", ParamType::opaque,
       "resolve an append that returned status 424; fences its batches that are still in flight"}},
     "'URL/v1/producers/job?sequence=1'"},
    {"DELETE",
     "/v1/producers/ID",
     Operation::close_producer,
     Permission::append,
     "Closes a producer that is no longer needed.",
     {{kKey.name, kKey.type, kKey.description, true}, {kEpoch.name, kEpoch.type, kEpoch.description, true}},
     "-X DELETE 'URL/v1/producers/7?epoch=1&key=KEY'"},
    {"GET",
     "/v1/cursors",
     Operation::list_cursors,
     Permission::read,
     "Lists the cursors. A cursor is a consumer's position in the log or in a topic, stored in the cluster.",
     {{"topic", ParamType::pattern, "list only the cursors of this topic or pattern"},
      kTopicId,
      {"page", ParamType::opaque,
       "continue a list of more than 10,000 cursors with `next_page` of the previous response"}},
     "URL/v1/cursors"},
    {"GET",
     "/v1/cursors/NAME",
     Operation::get_cursor,
     Permission::read,
     "Returns one cursor.",
     {kCursorTopic, kTopicId},
     "URL/v1/cursors/reader"},
    {"PUT",
     "/v1/cursors/NAME",
     Operation::set_cursor,
     Permission::read,
     "Creates or moves a cursor. A retry evaluates `end` or a time again, so it can select a later record.",
     {{"lsn", ParamType::location,
       "the next record to read: an LSN, `first`, `end`, `@TIME` or `-2h`; required unless `topic` names one topic"},
      {"expect_lsn", ParamType::lsn_or_zero,
       "change the cursor only if it is at this LSN; 0 means that the cursor must not exist"},
      {"advance", ParamType::flag,
       "only move the cursor forward and leave its hold unchanged; use this to commit a consumer's progress"},
      {"hold", ParamType::flag, "keep every record from the cursor on in the log. A hold stays until you pass `false`"},
      {"hold_max", ParamType::size,
       "set a hold that stops applying once it retains more than this much data, such as `10GiB`"},
      {kCursorTopic.name, kCursorTopic.type,
       "the topic or the pattern to which the cursor belongs; such a cursor cannot have a hold"},
      kTopicId,
      {"position", ParamType::location, "with one topic, replaces `lsn`; may be a trimmed position"},
      {"expect_position", ParamType::number_or_zero, "with one topic, replaces `expect_lsn`"},
      kAcceptedLoss,
      kAsOf,
      kPrecondition},
     "-X PUT 'URL/v1/cursors/reader?lsn=1'"},
    {"DELETE",
     "/v1/cursors/NAME",
     Operation::delete_cursor,
     Permission::read,
     "Deletes a cursor.",
     {kCursorTopic, kTopicId, kPrecondition},
     "-X DELETE URL/v1/cursors/reader"},
    {"GET",
     "/v1/groups",
     Operation::list_groups,
     Permission::read,
     "Lists the Kafka consumer groups that have members or committed offsets.",
     {},
     "URL/v1/groups"},
    {"GET",
     "/v1/checkpoints",
     Operation::list_checkpoints,
     Permission::read,
     "Lists all checkpoints, oldest first, including incomplete uploads. A checkpoint is an application's state as of "
     "an LSN, stored in the cluster. A cluster has one series of checkpoints, which has one name.",
     {kOptionalCheckpointName},
     "URL/v1/checkpoints"},
    {"PUT",
     "/v1/checkpoints/UPTO",
     Operation::put_checkpoint,
     Permission::admin,
     "Stores the body as the checkpoint that covers all records up to the LSN UPTO. The request needs a "
     "`Content-Length` of at most 16 MiB. Repeating an identical upload succeeds.",
     {kCheckpointName},
     "-X PUT --data-binary 'state' 'URL/v1/checkpoints/1?name=shop'"},
    {"GET",
     "/v1/checkpoints/UPTO",
     Operation::get_checkpoint,
     Permission::read,
     "Returns the data of the checkpoint for the LSN UPTO, or of the newest checkpoint if UPTO is `latest`. The "
     "response has the headers `Raftd-Upto` and `Raftd-Sha256`.",
     {kCheckpointName},
     "'URL/v1/checkpoints/latest?name=shop'"},
    {"DELETE",
     "/v1/checkpoints/UPTO",
     Operation::delete_checkpoint,
     Permission::admin,
     "Deletes the checkpoint and the incomplete uploads for the LSN UPTO. The newest checkpoint keeps the records "
     "after it on disk, even if their topics no longer need them.",
     {{"id", ParamType::number, "delete only the entry with this `id`, so that a retry spares a later checkpoint"},
      {"incomplete", ParamType::flag, "respond with 409 instead of deleting a complete checkpoint"},
      kCheckpointName},
     "-X DELETE 'URL/v1/checkpoints/1?name=shop'"},
    {"GET",
     "/v1/retention",
     Operation::get_retention,
     Permission::read,
     "Returns the default retention policy and the size of the log.",
     {},
     "URL/v1/retention"},
    {"PUT",
     "/v1/retention",
     Operation::set_retention,
     Permission::admin,
     "Replaces the default retention policy. A limit that is omitted is removed. The cluster deletes the records that "
     "exceed a limit without asking for confirmation.",
     {{"bytes", ParamType::size, "keep this much data, such as `10GiB`"},
      {"age", ParamType::age, "keep records for this long, such as `7d`"},
      {"records", ParamType::number, "keep this many records"},
      kPrecondition},
     "-X PUT 'URL/v1/retention?bytes=10GiB'"},
    {"GET",
     "/v1/retention/rules",
     Operation::list_rules,
     Permission::read,
     "Lists the retention rules. A rule replaces the default for the topics that match its pattern.",
     {},
     "URL/v1/retention/rules"},
    {"PUT",
     "/v1/retention/rules",
     Operation::set_rule,
     Permission::admin,
     "Creates or replaces a rule. The most specific rule applies to a topic. A rule does not bring back deleted "
     "records, and the cluster deletes the records that exceed a limit without asking for confirmation.",
     {kRulePattern,
      {"age", ParamType::age,
       "how long to keep a record, such as `7y`, or `forever`, which is the default with `bytes` or `compact`"},
      {"bytes", ParamType::size, "keep this much data in each partition, such as `10GiB`"},
      {"compact", ParamType::flag, "keep only the newest record of each key; see [Compaction](#compaction)"},
      {"tombstone_age", ParamType::age, "with `compact`, how long to keep a tombstone; the default is `forever`"},
      kPrecondition},
     "-X PUT 'URL/v1/retention/rules?pattern=audit/*&age=7y'"},
    {"DELETE",
     "/v1/retention/rules",
     Operation::delete_rule,
     Permission::admin,
     "Removes a rule, if it exists. Its topics then follow their settings, another rule or the default, and lose "
     "the records that these do not keep.",
     {kRulePattern, kPrecondition},
     "-X DELETE 'URL/v1/retention/rules?pattern=audit/*'"},
    {"POST",
     "/v1/retention/resume",
     Operation::resume_rules,
     Permission::admin,
     "Lets the rules delete records again after the cluster was restored from a backup.",
     {kPrecondition},
     "-X POST URL/v1/retention/resume"},
    {"POST",
     "/v1/trim",
     Operation::trim,
     Permission::admin,
     "Deletes the oldest records of the log or of one topic; see [Trimmed records](#trimmed-records).",
     {{"before", ParamType::location, "the first record to keep: an LSN, `first`, `end`, `@TIME` or `-2h`", true},
      {"topic", ParamType::topic, "trim only this topic, regardless of rules and holds; `before` is then a position"},
      {"located_from", ParamType::location,
       "the location that the client has converted to the number in `before`; like `before`, a time is refused with "
       "409 if the members' clocks make it unreliable, and so is a relative time if the gateway's clock is ahead"},
      kTopicId,
      kPrecondition},
     "-X POST 'URL/v1/trim?before=2'"},
    {"POST",
     "/v1/erase",
     Operation::erase,
     Permission::admin,
     "Makes all members erase the deleted and superseded records from their disks now instead of within a day. To wait "
     "for that, pass `ticket=new`, and repeat the request with the returned `ticket` until `state` is `done`. A "
     "repetition also resumes an erasure whose obstacle has gone.",
     {{"ticket", ParamType::opaque, "`new` to start an erasure and get its state, or the ticket of an earlier one"},
      {"superseded", ParamType::flag,
       "with `ticket=new`, whether `done` includes the superseded records of compacted topics, which is the default"}},
     "-X POST 'URL/v1/erase?ticket=new'"},
    {"GET",
     "/v1/status",
     Operation::status,
     Permission::any,
     "Returns the status of the cluster and its members, like `raftctl status -o json`.",
     {},
     "URL/v1/status"},
    {"GET",
     "/v1/why",
     Operation::why,
     Permission::any,
     "Explains why appends are not being committed, like `raftctl why -o json`.",
     {{"lsn", ParamType::lsn, "explain the state of the record with this LSN"}},
     "URL/v1/why"},
    {"GET",
     "/v1/events",
     Operation::events,
     Permission::monitor,
     "Returns the members' recent events, oldest first, like `raftctl events -o json`.",
     {{"count", ParamType::number, "the number of events to return; the default is 20"}},
     "URL/v1/events"},
    {"GET",
     "/v1/history",
     Operation::history,
     Permission::monitor,
     "Returns the leader, the commit LSN and each member's lag over the last 15 minutes, sampled every 5 seconds.",
     {},
     "URL/v1/history"},
    {"GET",
     "/v1/watch",
     Operation::watch,
     Permission::monitor,
     "Streams the status, why and events documents as server-sent events named `status`, `why` and `events`. "
     "Sends each document on connection and again when it changes. The gateway checks for changes once per "
     "second.",
     {},
     "-N URL/v1/watch"},
    {"GET",
     "/",
     Operation::dashboard,
     kPublic,
     "Serves the dashboard, a web page that shows the live state of the cluster.",
     {},
     "URL/"},
    {"GET",
     "/openapi.json",
     Operation::openapi,
     kPublic,
     "Returns an OpenAPI 3.1 document that describes every request and every field of the responses.",
     {},
     "URL/openapi.json"},
    {"GET",
     "/metrics",
     Operation::metrics,
     Permission::monitor,
     "Returns the metrics of all members and of this gateway in the Prometheus text format.",
     {},
     "URL/metrics"},
    {"GET",
     "/healthz",
     Operation::healthz,
     kPublic,
     "Liveness check. Returns 200 while the gateway is running, regardless of the state of the cluster. The "
     "response has a `Raftd-Alarm` header for each limit of the gateway that is nearly or completely used up. "
     "It has the header `Raftd-Isolated` while the gateway's streams cannot receive new records from any member, "
     "and `Raftd-Advancing` while a slow commit advances. "
     "`Raftd-Registration` is `live` while the gateway holds a lease, and "
     "otherwise `pending`. `Raftd-Kafka` is the address of the default Kafka listener, if any.",
     {},
     "URL/healthz"},
    {"GET",
     "/readyz",
     Operation::readyz,
     kPublic,
     "Readiness check. Returns 200 if the cluster accepts appends and the gateway "
     "holds a lease from the leader. Returns 503 with the reason otherwise.",
     {},
     "URL/readyz"},
};

const std::vector<std::string_view> kFramings{"lines", "nul", "length", "jsonl"};
const std::vector<std::string_view> kFormats{"jsonl", "lines", "nul", "length", "raw", "packed"};
const std::vector<std::string_view> kEncodings{"auto", "text", "base64"};

/// Accepts only numbers below 2^53, which every JSON parser reads exactly.
bool is_positive_number(std::string_view text) {
    uint64_t value = 0;
    const auto [end, parse_status] = std::from_chars(text.data(), text.data() + text.size(), value);
    return parse_status == std::errc() && end == text.data() + text.size() && value > 0 && value < uint64_t{1} << 53;
}

Error invalid_choice_error(std::string_view value, std::span<const std::string_view> choices) {
    const auto suggestion = conf::closest_match(value, choices);
    return error(Errc::bad_input, fmt::format("expected one of {}", fmt::join(choices, ", ")),
                 suggestion ? fmt::format("did you mean {}?", *suggestion) : "");
}

std::optional<Error> validate_topic(std::string_view value, bool allows_pattern) {
    if (value.find('*') == std::string_view::npos) {
        const Result<void> valid = check_topic_text(value);
        return valid ? std::nullopt : std::optional(valid.error());
    }
    if (!allows_pattern) return error(Errc::bad_input, "expected the name of one topic, not a pattern");
    const Result<Pattern> pattern = Pattern::parse(value);
    return pattern ? std::nullopt : std::optional(pattern.error());
}

/// Parses a location in a query. A `+` that was written literally in a time's zone has been decoded as a space.
Result<view::ParsedLocation> parse_query_location(const std::string& text, WallTime now) {
    constexpr size_t kZoneOffsetMax = 64;  // no time has more characters before its zone
    const Result<view::ParsedLocation> location = view::parse_location(text, unix_ms(now));
    for (size_t at = text.find(' '); !location && at < kZoneOffsetMax; at = text.find(' ', at + 1))
        if (auto restored = view::parse_location(std::string(text).replace(at, 1, "+"), unix_ms(now))) return restored;
    return location;
}

std::string normalize_flag(const std::string& value) {
    if (value.empty() || value == "1") return "true";  // `?follow` alone
    return value == "0" ? "false" : to_lower(value);
}

/// Returns an error that describes the expected syntax if `value` is invalid. Normalizes a flag to "true" or
/// "false".
std::optional<Error> validate_value(ParamType type, std::string& value) {
    const auto one_of = [&](std::span<const std::string_view> choices) -> std::optional<Error> {
        if (std::find(choices.begin(), choices.end(), value) != choices.end()) return std::nullopt;
        return invalid_choice_error(value, choices);
    };
    const auto invalid = [](const char* message) { return error(Errc::bad_input, message); };

    switch (type) {
        case ParamType::lsn:
            if (is_positive_number(value)) return std::nullopt;
            return invalid("expected an LSN of at least 1");
        case ParamType::lsn_or_zero:
            if (value == "0" || is_positive_number(value)) return std::nullopt;
            return invalid("expected an LSN or 0");
        case ParamType::number:
            if (is_positive_number(value)) return std::nullopt;
            return invalid("expected a positive integer");
        case ParamType::number_or_zero:
            if (value == "0" || is_positive_number(value)) return std::nullopt;
            return invalid("expected a positive integer or 0");
        case ParamType::location: break;  // parse_parameter() needs the result

        case ParamType::duration: {
            const auto time = conf::parse_duration(value);
            if (time && *time >= milliseconds(1) && *time < seconds(3'600'000)) return std::nullopt;
            return invalid("expected a duration of at least 1ms and less than 1000h, such as 500ms or 2s");
        }
        case ParamType::age:
            if (const Result<void> clear = conf::check_age_unit(value); !clear) return clear.error();
            if (value == "forever" || conf::parse_duration(value) >= milliseconds(1)) return std::nullopt;
            return invalid("expected `forever` or a duration of at least 1ms, such as 12h, 30d or 7y");
        case ParamType::size:
            if (const auto bytes = conf::parse_bytes(value); bytes && *bytes > 0) return std::nullopt;
            return invalid("expected a size such as 512, 64KiB or 10GiB");

        case ParamType::flag:
            value = normalize_flag(value);
            if (value == "true" || value == "false") return std::nullopt;
            return invalid("expected true or false");
        case ParamType::framing:
        case ParamType::format:
        case ParamType::encoding: return one_of(choices_of(type));

        case ParamType::name:
            if (!value.empty() && value.size() <= kNameBytesMax) return std::nullopt;
            return invalid("expected 1 to 128 bytes");
        case ParamType::topic:
        case ParamType::pattern: return validate_topic(value, type == ParamType::pattern);
        case ParamType::topic_part:
            if (value.size() <= kTopicNameBytesMax) return std::nullopt;
            return invalid("expected at most 255 bytes");
        case ParamType::bytes: break;
        case ParamType::header:
            if (const auto header = view::parse_record_header(value); !header) return header.error();
            [[fallthrough]];
        case ParamType::opaque:
            if (!value.empty()) return std::nullopt;
            return invalid("expected a non-empty value");
    }
    return std::nullopt;
}

std::vector<std::string_view> split(std::string_view text, char separator) {
    std::vector<std::string_view> parts;
    for (size_t end = text.find(separator); end != std::string_view::npos; end = text.find(separator)) {
        parts.push_back(text.substr(0, end));
        text.remove_prefix(end + 1);
    }
    parts.push_back(text);
    return parts;
}

bool is_placeholder(std::string_view part) { return !part.empty() && part.front() >= 'A' && part.front() <= 'Z'; }

bool has_topic_in_path(const Route& route) { return route.path == "/v1/topics/NAME"; }

/// Returns true if `path` matches the route. Stores the decoded value of a placeholder in `path_param`.
bool match_path(const Route& route, std::string_view path, std::string& path_param) {
    const size_t slash = route.path.rfind('/') + 1;
    if (!is_placeholder(route.path.substr(slash))) return path == route.path;

    if (!path.starts_with(route.path.substr(0, slash)) || path.size() == slash) return false;
    const std::string_view rest = path.substr(slash);
    if (rest.find('/') != std::string_view::npos && !has_topic_in_path(route)) return false;
    const auto text = percent_decode(rest);
    if (text) path_param = *text;
    return text.has_value();
}

HttpError unknown_path_error(std::string_view path) {
    std::vector<std::string_view> paths;
    for (const Route& route : kRoutes) paths.push_back(route.path);
    const auto suggestion = conf::closest_match(path, paths);

    // The path is arbitrary text from the client, so the message quotes only its start.
    return {404, error(Errc::not_found, fmt::format("unknown path {}", path.substr(0, 200)),
                       suggestion ? fmt::format("did you mean {}?", *suggestion)
                                  : "docs/reference/http.md lists all paths")};
}

/// Decodes a name or a value in a query, where `+` stands for a space.
std::optional<std::string> decode_query_part(std::string_view part) {
    std::string text(part);
    std::ranges::replace(text, '+', ' ');
    return percent_decode(text);
}

/// Validates one `name=value` of a query against the parameters of `route`, and adds it to `into`.
std::optional<HttpError> parse_parameter(const Route& route, std::string_view pair, WallTime now, ParsedRequest& into) {
    const size_t equals = std::min(pair.find('='), pair.size());
    auto name = decode_query_part(pair.substr(0, equals));
    auto value = decode_query_part(pair.substr(std::min(equals + 1, pair.size())));
    if (!name || !value)
        return bad_request(fmt::format("invalid percent-encoding in `{}`", pair.substr(0, 200)),
                           "encode a literal percent sign as %25");

    const auto match = std::ranges::find(route.parameters, std::string_view(*name), &Parameter::name);
    if (match == route.parameters.end()) {
        std::vector<std::string_view> names;
        for (const Parameter& parameter : route.parameters) names.push_back(parameter.name);
        const auto suggestion = conf::closest_match(*name, names);
        std::string hint = fmt::format("valid parameters: {}", fmt::join(names, ", "));
        if (names.empty()) hint = "this request takes no parameters";
        if (suggestion) hint = fmt::format("did you mean {}?", *suggestion);
        return bad_request(fmt::format("{} {} has no parameter `{}`", route.method, route.path, name->substr(0, 200)),
                           hint);
    }

    std::optional<Error> invalid = validate_value(match->type, *value);
    if (match->type == ParamType::location) {
        if (const auto location = parse_query_location(*value, now))
            into.locations.emplace(*name, *location);
        else
            invalid = location.error();
    }
    if (invalid) {
        invalid->message =
            fmt::format("invalid value `{}` for `{}`: {}", value->substr(0, 200), *name, invalid->message);
        return HttpError{400, std::move(*invalid)};
    }

    if (match->type == ParamType::header) into.record_headers.push_back(*value);
    if (!into.params.emplace(*name, std::move(*value)).second && match->type != ParamType::header)
        return bad_request(fmt::format("duplicate parameter `{}`", *name), "pass each parameter only once");
    return std::nullopt;
}

/// Checks the parameters of a read that depend on whether it has a key.
std::optional<HttpError> check_read_key(const ParsedRequest& parsed) {
    const Scope scope = parsed.scope();
    if (parsed.route->operation == Operation::get_record && scope.is_pattern() && !scope.record_key())
        return bad_request(
            "invalid value for `topic`: without `record_key`, this request needs one topic, not a pattern");
    if (scope.record_key() && !parsed.has("topic"))
        return bad_request("`record_key` requires `topic`", "pass topic=* to read the key in all topics");
    if (const Result<void> valid = check_record_key(scope); !valid)
        return bad_request("invalid value for `record_key`: " + valid.error().message);
    return std::nullopt;
}

/// Checks the parameters for keys and compaction that depend on each other.
std::optional<HttpError> check_key_parameters(const ParsedRequest& parsed) {
    if (parsed.is_read()) return check_read_key(parsed);
    for (const char* name : {"record_key", "header", "tombstone"})
        if (parsed.has(name) && parsed.has("format"))
            return bad_request(fmt::format("cannot combine `{}` and `format`", name),
                               "with format=jsonl, each line has its own key and headers");
    if (parsed.flag("ignore_topics") && parsed.text("format") != "jsonl")
        return bad_request("`ignore_topics` requires format=jsonl");
    if (parsed.flag("tombstone") && !parsed.has("record_key")) return bad_request("`tombstone` requires `record_key`");
    if (parsed.has("expect_key_lsn") && !(parsed.has("record_key") && parsed.has("topic"))) {
        const bool has_misnamed_key = parsed.has("key") && !parsed.has("producer");
        return bad_request(
            "`expect_key_lsn` requires `topic` and `record_key`",
            has_misnamed_key
                ? "write `record_key` instead of `key`, which belongs to a producer"
                : R"(with format=jsonl and `atomic`, send a line with "topic", "key" and "expect_key_lsn")");
    }

    if (parsed.route->operation != Operation::set_rule) return std::nullopt;
    if (parsed.flag("compact")) return std::nullopt;
    if (parsed.has("tombstone_age")) return bad_request("`tombstone_age` requires `compact`");
    if (parsed.has("age") || parsed.has("bytes")) return std::nullopt;
    return bad_request("missing parameter `age`: how long to keep a record, such as `7y`, or `forever`");
}

/// Checks the relative times of a trim, which are ages that delete.
std::optional<HttpError> check_trim_times(const ParsedRequest& parsed) {
    if (parsed.route->operation != Operation::trim) return std::nullopt;
    for (const char* name : {"before", "located_from"})
        if (const Result<void> clear = conf::check_age_unit(parsed.text(name)); !clear)
            return HttpError{400, clear.error()};
    return std::nullopt;
}

/// Checks the topic in the path, and the parameters that depend on whether the request has a topic.
std::optional<HttpError> check_topic_parameters(const ParsedRequest& parsed) {
    if (has_topic_in_path(*parsed.route)) {
        const std::optional<std::string> partitioned = client::name_of_all_partitions(parsed.path_param);
        const bool deletes_all = partitioned && parsed.route->operation == Operation::delete_topic;
        if (deletes_all && parsed.has("topic_id")) return bad_request("cannot use `topic_id` with a pattern");
        const Result<void> valid =
            deletes_all ? client::check_partitioned_name(*partitioned) : check_topic_text(parsed.path_param);
        return valid ? std::nullopt : std::optional(HttpError{400, valid.error()});
    }

    const Scope scope = parsed.scope();
    const bool has_topic = without_record_key(scope).is_topic();
    // A pattern has no single topic and no positions, and only a pattern or a key has losses to accept.
    for (const char* name : {"topic_id", "position", "expect_position"})
        if (parsed.has(name) && scope.is_pattern() && !has_topic)
            return bad_request(fmt::format("cannot use `{}` with a pattern", name));
    if (parsed.number("last") != 0 && scope.is_pattern() && !scope.record_key())
        return bad_request("cannot use `last` with a pattern");
    for (const char* name : {"accepted_loss", "as_of"})
        if (parsed.has(name) && !scope.is_pattern())
            return bad_request(fmt::format("`{}` requires a pattern as `topic`", name));
    if (parsed.has("allow_gaps") && !scope.is_log())
        return bad_request("`allow_gaps` applies only to the entire log", "remove `allow_gaps` or `topic`");

    if (parsed.text("hold") == "false" && parsed.has("hold_max"))
        return bad_request("`hold_max` sets a hold, so it cannot be combined with hold=false");
    if (scope.is_pattern() && (parsed.flag("hold") || parsed.has("hold_max")))
        return bad_request("the cursor of a pattern cannot have a hold", "set the hold on a cursor without `topic`");

    for (const char* name : {"topic_id", "position", "expect_position"})
        if (parsed.has(name) && !has_topic) return bad_request(fmt::format("`{}` requires `topic`", name));
    if (parsed.has("expect_position") && parsed.has("expect_lsn"))
        return bad_request("cannot combine `expect_position` and `expect_lsn`", "remove one of them");
    if (parsed.route->operation == Operation::trim && has_topic && parsed.has("precondition"))
        return bad_request("the trim of a topic takes no `precondition`", "pass `topic_id` to make retries safe");

    if (parsed.route->operation != Operation::set_cursor) return std::nullopt;
    if (has_topic && (parsed.has("lsn") || parsed.has("expect_lsn")))
        return bad_request("the cursor of a topic stores a position, not an LSN",
                           "use `position` and `expect_position`");
    if (parsed.has(scope.key())) return std::nullopt;
    return bad_request(
        fmt::format("missing parameter `{}`: the {} of the next record to read", scope.key(), scope.unit()));
}

}  // namespace

std::span<const Route> routes() { return kRoutes; }

std::string_view placeholder_of(const Route& route) {
    const std::string_view last = route.path.substr(route.path.rfind('/') + 1);
    return is_placeholder(last) ? last : std::string_view();
}

std::span<const std::string_view> choices_of(ParamType type) {
    switch (type) {
        case ParamType::framing: return kFramings;
        case ParamType::format: return kFormats;
        case ParamType::encoding: return kEncodings;
        default: return {};
    }
}

Scope ParsedRequest::scope() const {
    const Scope topic = has("topic") ? Scope(text("topic"), TopicId{number("topic_id")}) : Scope();
    return is_read() && has("record_key") ? with_record_key(topic, text("record_key")) : topic;
}

uint64_t ParsedRequest::number(std::string_view name) const {
    const std::string value = text(name);
    uint64_t number = 0;
    std::from_chars(value.data(), value.data() + value.size(), number);
    return number;
}

std::optional<std::string> percent_decode(std::string_view text) {
    std::string out;
    for (size_t i = 0; i < text.size(); ++i) {
        if (text[i] != '%') {
            out += text[i];
            continue;
        }

        unsigned byte = 0;
        const char* digits = text.data() + i + 1;
        if (i + 2 >= text.size()) return std::nullopt;
        if (std::from_chars(digits, digits + 2, byte, 16).ptr != digits + 2) return std::nullopt;
        out += static_cast<char>(byte);
        i += 2;
    }
    return out;
}

std::optional<HttpError> parse_request(std::string_view method, std::string_view target, WallTime now,
                                       ParsedRequest& into) {
    const size_t query_start = std::min(target.find('?'), target.size());
    const std::string_view path = target.substr(0, query_start);

    // A path may have a route for each of several methods. All are collected for the Allow header of a 405 response.
    std::string allow;
    for (const Route& route : kRoutes) {
        if (!match_path(route, path, into.path_param)) continue;
        if (route.method == method) into.route = &route;
        allow += (allow.empty() ? "" : ", ") + std::string(route.method);
        if (route.method == "GET") allow += ", HEAD";
    }

    if (allow.empty()) return unknown_path_error(path);
    if (into.route == nullptr) {
        // The method is arbitrary text from the client, so the message quotes only its start.
        HttpError http_error{405, error(Errc::bad_input, fmt::format("method {} is not allowed for {}; use {}",
                                                                     method.substr(0, 20), path, allow))};
        http_error.allowed_methods = allow;
        return http_error;
    }

    for (std::string_view pair : split(target.substr(std::min(query_start + 1, target.size())), '&'))
        if (!pair.empty())
            if (auto http_error = parse_parameter(*into.route, pair, now, into)) return http_error;

    for (const Parameter& parameter : into.route->parameters)
        if (parameter.is_required && !into.has(parameter.name))
            return bad_request(fmt::format("missing parameter `{}`: {}", parameter.name, parameter.description));
    if (auto http_error = check_key_parameters(into)) return http_error;
    if (auto http_error = check_trim_times(into)) return http_error;
    return check_topic_parameters(into);
}

}  // namespace raftd::gateway
