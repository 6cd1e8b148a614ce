#include "gateway/api/responses.h"

#include <algorithm>

#include "base/check.h"
#include "view/json.h"

namespace raftd::gateway {
namespace {

constexpr FieldType kInteger = FieldType::integer, kNumber = FieldType::number, kBoolean = FieldType::boolean,
                    kString = FieldType::string, kStrings = FieldType::strings, kObject = FieldType::object,
                    kObjects = FieldType::objects;
constexpr Presence kAlways = Presence::always, kNullable = Presence::nullable, kOptional = Presence::optional,
                   kOptionalNullable = Presence::optional_nullable;
constexpr std::string_view kExampleTime = "1795168800000";

// Records and producers

const ObjectSchema kAppendedTopicSchema{
    "AppendedTopic",
    {{"name", kString, R"("orders")", "The topic's name."}, {"id", kInteger, "5120", "The topic's ID."}}};

const ObjectSchema kAppendResultSchema{
    "AppendResult",
    {{"first_lsn", kInteger, "1", "The first record's LSN; null if there is none or it was forgotten.", kNullable},
     {"last_lsn", kInteger, "1", "The last record's LSN.", kNullable},
     {"count", kInteger, "1", "The number of committed records."},
     {"term", kInteger, "1", "The Raft term of the last batch.", kNullable},
     {"timestamp_ms", kInteger, kExampleTime, "The time of the last batch, in Unix milliseconds.", kNullable},
     {"topic", kString, "", "The topic's name. This and the next three fields require a single topic.", kOptional},
     {"topic_id", kInteger, "", "The topic's ID; null if the body had no records.", kOptionalNullable},
     {"first_position", kInteger, "", "The first record's position; null if it is unknown or the body was empty.",
      kOptionalNullable},
     {"last_position", kInteger, "", "The last record's position.", kOptionalNullable},
     {"topics", kObjects, "", "The topics of an atomic append that involves several. A retry lists only written ones.",
      kOptional, &kAppendedTopicSchema},
     {"repeated", kBoolean, "", "True if an earlier request committed this ID or sequence number.", kOptional},
     {"batches", kInteger, "", "The number of batches, if the body was split.", kOptional},
     {"interleaved", kBoolean, "", "True if other records were committed between the batches.", kOptional}}};

const ObjectSchema kRecordHeaderSchema{
    "RecordHeader",
    {{"name", kString, "", "The header's name as text.", kOptional},
     {"name_base64", kString, "", "The header's name in Base64, if it is not UTF-8.", kOptional},
     {"value", kString, "", "The header's value as text; null if it has none.", kOptionalNullable},
     {"value_base64", kString, "", "The value in Base64, if it is not UTF-8 or with `data=base64`.", kOptional}}};

const ObjectSchema kRecordSchema{
    "Record",
    {{"lsn", kInteger, "1", "The log sequence number."},
     {"timestamp_ms", kInteger, kExampleTime, "When the leader appended the record, in Unix milliseconds."},
     {"topic", kString, "", "The record's topic, if it has one; null if the topic was deleted.", kOptionalNullable},
     {"position", kInteger, "", "The record's position in its topic, if it has one.", kOptional},
     {"key", kString, "", "The key in the record's metadata, if it has one, as text.", kOptional},
     {"key_base64", kString, "", "The key in Base64, if it is not UTF-8 or with `data=base64`.", kOptional},
     {"key_size", kInteger, "", "The full size of a key of more than 64 KiB that `bytes` has truncated.", kOptional},
     {"tombstone", kBoolean, "", "True if the record deletes its key. The data is then empty.", kOptional},
     {"continued", kBoolean, "", "True if the next record of this read may belong to the same append.", kOptional},
     {"headers", kObjects, "", "The record's headers, if any.", kOptional, &kRecordHeaderSchema},
     {"headers_omitted", kBoolean, "", "True if the headers were omitted because they exceed 64 KiB.", kOptional},
     {"size", kInteger, "", "The full length in bytes, if the parameter `bytes` truncated the data.", kOptional},
     {"data", kString, R"("hello")", "The data as text. A record has either `data` or `data_base64`.", kOptional},
     {"data_base64", kString, "", "The data in Base64, if it is not UTF-8 or with `data=base64`.", kOptional}}};

const ObjectSchema kGapRangeSchema{
    "GapRange",
    {{"first_lsn", kInteger, "3", "The first missing LSN."}, {"last_lsn", kInteger, "7", "The last missing LSN."}}};

const ObjectSchema kGapSchema{
    "Gap", {{"gap", kObject, "", "LSNs whose records were deleted from their topics.", kAlways, &kGapRangeSchema}}};

/// Returns the fields that describe a producer, followed by `extra`.
std::vector<FieldSchema> producer_fields(std::initializer_list<FieldSchema> extra) {
    std::vector<FieldSchema> fields{
        {"id", kInteger, "7", "The producer's ID."},
        {"name", kString, R"("job")", "The producer's name; null for an anonymous producer.", kNullable},
        {"epoch", kInteger, "1", "Increases each time the producer is opened."},
        {"last_sequence", kInteger, "0", "The sequence number of the last committed batch, or 0."},
        {"records", kInteger, "0", "The number of records that the producer has committed."},
        {"uncertain", kBoolean, "false", "True if the cluster no longer knows the number of records."}};
    fields.insert(fields.end(), extra);
    return fields;
}

const FieldSchema kEpochEndField{"epoch_end", kInteger, "", "The last sequence number of the request's ended `epoch`.",
                                 kOptional};

const ObjectSchema kOpenedProducerSchema{
    "OpenedProducer",
    producer_fields(
        {{"key", kString, R"("c5c627ee-08ff9b11adef80797348e677")", "Pass this with each append."},
         {"holder", kInteger, "", "Pass this when reopening a named producer. Needs feature level 6.", kOptional},
         kEpochEndField})};

const ObjectSchema kBatchSchema{"Batch",
                                {{"sequence", kInteger, "1", "The batch's sequence number."},
                                 {"first_lsn", kInteger, "1", "The first record's LSN."},
                                 {"count", kInteger, "1", "The number of records."}}};

const ObjectSchema kProducerSchema{
    "Producer",
    producer_fields({{"batches", kObjects, "", "The latest batches, if requested.", kOptional, &kBatchSchema}})};

const ObjectSchema kBatchOutcomeSchema{
    "BatchOutcome",
    {{"producer", kInteger, "7", "The producer's ID."},
     {"sequence", kInteger, "1", "The batch's sequence number."},
     {"outcome", kString, R"("committed")", "`committed`, `aborted`, `pending` or `forgotten`."},
     {"first_lsn", kInteger, "1", "The first record's LSN, if it is known.", kNullable},
     {"count", kInteger, "1", "The number of records, if it is known.", kNullable},
     {"first_position", kInteger, "", "The first record's position in its topic, if it is known.", kOptional},
     kEpochEndField}};

const ObjectSchema kReceiptOutcomeSchema{
    "ReceiptOutcome",
    {{"outcome", kString, R"("partial")", "`committed`, `partial`, `aborted` or `forgotten`."},
     {"committed", kInteger, "500", "The number of records of the body that were committed."},
     {"last_lsn", kInteger, "512", "The LSN of the last resolved record, if it is known.", kNullable}}};

// Topics

const FieldSchema kPatternField{"pattern", kString, R"("audit/*")", "A topic's name, or a prefix followed by `*`."},
    kAgeField{"age_ms", kInteger, "220752000000", "How long the rule keeps a record; null for forever.", kNullable},
    kPartitionBytesField{"bytes", kInteger, "null", "The limit on the size of each partition, if any.", kNullable},
    kCompactField{"compact", kBoolean, "false", "True if only the newest record of each key is kept."},
    kTombstoneAgeField{"tombstone_age_ms", kInteger, "null", "How long a tombstone stays; 2^53 - 1 for forever.",
                       kNullable},
    kCompactionLagField{"compaction_lag_ms", kInteger, "null", "Newer records are not compacted.", kNullable};

const ObjectSchema kTopicRuleSchema{
    "TopicRule", {kPatternField, kAgeField, kPartitionBytesField, kCompactField, kTombstoneAgeField}};

const ObjectSchema kTopicSettingsSchema{
    "TopicSettings",
    {{"cleanup_policy", kString, "null", "`delete`, `compact` or `compact,delete`. Unset fields are null.", kNullable},
     {"retention_ms", kInteger, "null", "How long to keep a record; -1 for forever.", kNullable},
     {"retention_bytes", kInteger, "null", "How much to keep of each partition; -1 for no limit.", kNullable},
     kTombstoneAgeField,
     kCompactionLagField}};

const ObjectSchema kTopicPolicySchema{
    "TopicPolicy",
    {{"age_ms", kInteger, "null", "How long a record is kept; null for forever, or with `follows_default`.", kNullable},
     kPartitionBytesField,
     kCompactField,
     kTombstoneAgeField,
     kCompactionLagField,
     {"follows_default", kBoolean, "false", "True if the topic has no age of its own, so the default also applies."},
     {"source", kString, R"("prefix_rule")", "What decides the policy: `exact_rule`, `settings` or `prefix_rule`."}}};

/// Returns the fields that describe a topic, followed by `extra`.
std::vector<FieldSchema> topic_fields(const FieldSchema& extra) {
    return {{"name", kString, R"("orders")", "The topic's name."},
            {"id", kInteger, "5120", "The topic's ID, which is never reused."},
            {"next_position", kInteger, "1", "The position that the next record will be assigned."},
            {"rule", kObject, "null", "The retention rule; null if no rule matches.", kNullable, &kTopicRuleSchema},
            {"settings", kObject, "null", "The topic's own settings, if a Kafka client has set any.", kNullable,
             &kTopicSettingsSchema},
            {"policy", kObject, "null", "The policy that is in force; null if only the default applies.", kNullable,
             &kTopicPolicySchema},
            {"has_gaps", kBoolean, "false", "True if the topic is or was compacted, so positions may lack records."},
            {"has_partitions", kBoolean, "", "True if the topic is partition 0 of several.", kOptional},
            {"bytes", kInteger, "0", "The approximate size of the available records."},
            {"last_write_ms", kInteger, "null", "The time of the last append in Unix milliseconds, if it is known.",
             kNullable},
            extra};
}

const ObjectSchema kTopicSchema{
    "Topic", topic_fields({"first_position", kInteger, "",
                           "With `first`, the oldest available position, or `next_position` if the topic is empty.",
                           kOptional})};

const ObjectSchema kCreatedTopicSchema{
    "CreatedTopic",
    topic_fields({"created", kBoolean, "true",
                  "True if this request created the topic, or null if a lost response left that unknown.", kNullable})};

const ObjectSchema kTopicListSchema{"TopicList",
                                    {{"topics", kObjects, "", "The topics, in order of name.", kAlways, &kTopicSchema},
                                     {"more", kBoolean, "false", "True if more matching topics follow."},
                                     {"total", kInteger, "1", "The number of topics, regardless of `prefix`."}}};

// Cursors, checkpoints and retention

const ObjectSchema kCursorSchema{
    "Cursor",
    {{"name", kString, R"("reader")", "The cursor's name. Bytes that are not UTF-8 appear as U+FFFD."},
     {"name_base64", kString, "", "The name in Base64, if it is not UTF-8.", kOptional},
     {"topic", kString, "", "The topic or the pattern to which the cursor belongs, if any.", kOptional},
     {"position", kInteger, "", "The position of the next record to read in `topic`.", kOptional},
     {"lsn", kInteger, "1", "The LSN of the next record to read; null for the cursor of a topic.", kNullable},
     {"accepted_loss", kInteger, "", "For a pattern, the number with which earlier losses were accepted.", kOptional},
     {"as_of", kInteger, "", "For a pattern, the value to pass when reading from `lsn` and advancing.", kOptional},
     {"hold", kBoolean, "false", "True if the cursor prevents its unread records from being trimmed."},
     {"hold_max_bytes", kInteger, "null", "The size limit of the hold, if it has one.", kNullable},
     {"hold_expired", kBoolean, "false", "True if the hold exceeds its limit and no longer applies."},
     {"updated_ms", kInteger, kExampleTime, "When the cursor was last changed, in Unix milliseconds."},
     {"lag_records", kInteger, "3", "The number of records at or after the cursor. For a pattern, an upper bound."},
     {"lag_seconds", kNumber, "1.5", "The age of the oldest unprocessed record; null if unknown.", kNullable},
     {"trimmed", kBoolean, "false", "True if the record at the cursor was trimmed."}}};

const ObjectSchema kCursorListSchema{
    "CursorList",
    {{"next_page", kString, "", "Present if more cursors may follow. Pass it, percent-encoded, as `page`.", kOptional},
     {"cursors", kObjects, "", "Up to 10,000 cursors.", kAlways, &kCursorSchema}}};

const ObjectSchema kGroupSchema{
    "Group",
    {{"name", kString, R"("billing")", "The group's name. Bytes that are not UTF-8 appear as U+FFFD."},
     {"name_base64", kString, "", "The name in Base64, if it is not UTF-8.", kOptional},
     {"state", kString, R"("active")", "`empty`, `active`, or `no_coordinator` if no gateway serves the members."},
     {"members", kInteger, "2", "The number of consumers that may own partitions."},
     {"partitions", kInteger, "6", "The number of partitions with a committed offset."},
     {"lag_records", kInteger, "3", "The total number of records at or after those offsets."}}};

const ObjectSchema kGroupListSchema{
    "GroupList",
    {{"more", kBoolean, "false", "True if there are further groups, which `raftctl group list` shows."},
     {"groups", kObjects, "", "The first 2,000 groups in order of name.", kAlways, &kGroupSchema}}};

const ObjectSchema kCheckpointSchema{
    "Checkpoint",
    {{"id", kInteger, "9", "The ID that the cluster assigned."},
     {"name", kString, R"("shop")", "The name of the series, or an empty string if it predates feature level 6."},
     {"upto", kInteger, "1", "The last LSN that the checkpoint covers."},
     {"size", kInteger, "5", "The size in bytes."},
     {"sha256", kString, R"("4ba69735ca53765ed6a709edb56c6ea236b7193a3b29a6b390c346f0f4340e4e")",
      "The SHA-256 of the data, in hexadecimal."},
     {"complete", kBoolean, "true", "False for an upload that is in progress or was interrupted."},
     {"time_ms", kInteger, kExampleTime, "When the latest part was stored, in Unix milliseconds."}}};

const ObjectSchema kCheckpointListSchema{
    "CheckpointList", {{"checkpoints", kObjects, "", "All checkpoints, oldest first.", kAlways, &kCheckpointSchema}}};

const ObjectSchema kObstacleSchema{
    "ErasureObstacle",
    {{"kind", kString, R"("hold")", "What delays the erasure; see the guarantee P14."},
     {"subject", kString, R"("billing")", "The cursor, topic, member or LSN in question."},
     {"message", kString, R"("the hold of cursor billing keeps deleted records on disk")", "The obstacle in words."},
     {"hint", kString, R"("let the cursor's consumer catch up")", "How to remove the obstacle."}}};

const ObjectSchema kErasureMemberSchema{
    "ErasureMember",
    {{"name", kString, R"("n1")", "The member's name."},
     {"erased", kBoolean, "false", "True if the member has erased the records; null if that is unknown.", kNullable}}};

const FieldSchema kErasureStateField{"state", kString, R"("running")",
                                     "`done` if no member has the records any longer, `blocked`, or else `running`, "
                                     "which includes the wait for the next scheduled erasure."};
const FieldSchema kObstaclesField{"obstacles", kObjects, "[]", "What blocks the erasure.", kAlways, &kObstacleSchema};
const FieldSchema kErasureMembersField{"members", kObjects, "", "The members.", kAlways, &kErasureMemberSchema};

const ObjectSchema kErasureStateSchema{"ErasureState", {kErasureStateField, kObstaclesField, kErasureMembersField}};

const ObjectSchema kErasureSchema{
    "Erasure",
    {kErasureStateField,
     kObstaclesField,
     kErasureMembersField,
     {"remnants", kObjects, "[]", "With `done`, what topics and backups still keep.", kAlways, &kObstacleSchema},
     {"ticket", kString, R"("3f2a9c1e-12.2.all")", "Identifies the erasure."},
     {"progress", kInteger, "0", "A number that changes while the members work on the erasure."},
     {"wait_ms", kInteger, "0", "How long the obstacles are expected to last; null if an operator has to act.",
      kNullable}}};

const ObjectSchema kRetentionSchema{
    "Retention",
    {{"bytes", kInteger, "10737418240", "The policy's limit on the size of the log, if any.", kNullable},
     {"age_ms", kInteger, "null", "The policy's limit on the age of records, if any.", kNullable},
     {"records", kInteger, "null", "The policy's limit on the number of records, if any.", kNullable},
     {"first_lsn", kInteger, "1", "The oldest available LSN."},
     {"gapless_lsn", kInteger, "1", "The LSN from which the log has no gaps."},
     {"last_lsn", kInteger, "3", "The newest LSN."},
     {"kept_records", kInteger, "3", "The number of LSNs from `first_lsn` on, including gaps."},
     {"data_bytes", kInteger, "315", "The approximate encoded size of the available records."},
     {"erasure", kObject, "", "The erasure of all deleted records, unless the caller is limited.", kOptional,
      &kErasureStateSchema}}};

const ObjectSchema kRuleSchema{
    "Rule",
    {kPatternField,
     kAgeField,
     kPartitionBytesField,
     kCompactField,
     kTombstoneAgeField,
     {"topics", kInteger, "2", "The number of topics to which the rule applies."},
     {"data_bytes", kInteger, "210", "The approximate encoded size of their available records."}}};

const ObjectSchema kRuleListSchema{
    "RuleList",
    {{"rules", kObjects, "", "All rules, in order of pattern.", kAlways, &kRuleSchema},
     {"settings_topics", kInteger, "0", "The number of topics whose policy comes from their own settings."},
     {"expiry_paused", kBoolean, "false", "True if the cluster was restored, and its rules delete nothing yet."},
     {"kept_file_bytes", kInteger, "0", "The size per member of the files from which dead records were removed."}}};

const ObjectSchema kTrimResultSchema{
    "TrimResult",
    {{"first_lsn", kInteger, "2", "The oldest available LSN of the entire log."},
     {"before_position", kInteger, "", "With `topic`, the position before which the topic has no records.", kOptional},
     {"held_by", kString, "null", "Always null. A trim that a hold stops fails with the code `held`.", kNullable},
     {"erasable_before_lsn", kInteger, "4",
      "If not null, some of the records stay on disk until the log is trimmed before this LSN.", kNullable},
     {"rules", kObjects, "[]", "Without `topic`, the rules that keep their topics despite the trim.", kAlways,
      &kRuleSchema}}};

// Status

const ObjectSchema kMembershipSchema{
    "Membership",
    {{"phase", kString, R"("simple")", "`joint` during a membership change, otherwise `simple`."},
     {"index", kInteger, "0", "The log index of the membership entry.", kNullable},
     {"voters", kStrings, R"(["n1"])", "The names of the voters."},
     {"next_voters", kStrings, "[]", "The voters after the change that is in progress."},
     {"learners", kStrings, "[]", "The names of the members that do not vote."},
     {"min_members", kInteger, "null", "The configured minimum number of members.", kNullable},
     {"max_members", kInteger, "null", "The configured maximum number of members.", kNullable}}};

const ObjectSchema kInstallSchema{"SnapshotInstall",
                                  {{"index", kInteger, "1000", "The snapshot's log index."},
                                   {"bytes", kInteger, "512", "The number of bytes received."},
                                   {"bytes_total", kInteger, "1024", "The snapshot's size in bytes."},
                                   {"percent", kNumber, "50", "The progress."}}};

const ObjectSchema kScrubSchema{"Scrub",
                                {{"passes", kInteger, "0", "The number of completed passes."},
                                 {"percent", kInteger, "0", "The progress of the current pass."},
                                 {"bytes", kInteger, "0", "The number of bytes checked."},
                                 {"corruptions", kInteger, "0", "The number of corruptions found."},
                                 {"repaired_entries", kInteger, "0", "The number of repaired log entries."},
                                 {"repaired_files", kInteger, "0", "The number of repaired files."}}};

const ObjectSchema kMemberSchema{
    "Member",
    {{"id", kInteger, "1", "The member's ID."},
     {"name", kString, R"("n1")", "The member's name."},
     {"peer", kString, R"("127.0.0.1:7101")", "The address for other members.", kNullable},
     {"client", kString, R"("127.0.0.1:7201")", "The address for clients.", kNullable},
     {"role", kString, R"("leader")", "The Raft role, such as `leader` or `follower`.", kNullable},
     {"state", kString, R"("up")", "`up`, `down` or `denied`."},
     {"reachable", kBoolean, "true", "True if the member responded. Otherwise most fields are null."},
     {"term", kInteger, "1", "The member's current term.", kNullable},
     {"commit_index", kInteger, "5", "The last log index that the member knows to be committed.", kNullable},
     {"commit_lsn", kInteger, "3", "The last LSN that the member knows to be committed.", kNullable},
     {"match_index", kInteger, "5", "The last log index that the leader has replicated to the member.", kNullable},
     {"lag_records", kInteger, "0", "The number of records by which the member trails the leader.", kNullable},
     {"lag_ms", kInteger, "0", "The time since the commit of the oldest entry that the member lacks.", kNullable},
     {"connected_to", kStrings, "[]", "The members to which this member has a connection.", kNullable},
     {"data_bytes", kInteger, "315", "The approximate encoded size of the member's records.", kNullable},
     {"wal_bytes", kInteger, "71303168", "The size of the write-ahead log, including preallocation.", kNullable},
     {"applied_index", kInteger, "5", "The last log index that the member has applied.", kNullable},
     {"producers", kInteger, "1", "The number of open producers.", kNullable},
     {"archive_bytes", kInteger, "0", "The size of the archives.", kNullable},
     {"kept_file_bytes", kInteger, "0", "The size of the files that cleaning has kept.", kNullable},
     {"snapshot_lsn", kInteger, "null", "The LSN of the latest snapshot.", kNullable},
     {"rtt_ms", kNumber, "0.57", "The round-trip time from the gateway.", kNullable},
     {"sync_p99_ms", kNumber, "2.1", "The 99th percentile of the time to sync the log.", kNullable},
     {"sync_max_ms", kNumber, "4.7", "The longest time to sync the log since the member started.", kNullable},
     {"unsynced_ms", kInteger, "0", "The age of the oldest write that has not been synced, or 0.", kNullable},
     {"disk_free_bytes", kInteger, "66793508864", "The free space on the data disk.", kNullable},
     {"uptime_s", kInteger, "60", "The time since the member started.", kNullable},
     {"version", kString, R"("0.4.0")", "The version of raftd.", kNullable},
     {"install", kObject, "null", "The snapshot that the member is receiving.", kNullable, &kInstallSchema},
     {"scrub", kObject, "", "The counters of the background integrity check.", kNullable, &kScrubSchema},
     {"certificates_expiry_s", kInteger, "null", "When a certificate first expires, in Unix seconds.", kNullable},
     {"alarms", kStrings, "[]", "The names of the active alarms."},
     {"error", kString, "null", "Why the member did not respond.", kNullable}}};

const ObjectSchema kNonMemberSchema{"NonMember",
                                    {{"id", kInteger, "4", "The process's member ID."},
                                     {"name", kString, R"("n4")", "The process's name."},
                                     {"client", kString, R"("127.0.0.1:7204")", "The address for clients."},
                                     {"removed", kBoolean, "true", "True if it was removed, false if not yet added."}}};

const ObjectSchema kKafkaListenerSchema{
    "KafkaListener",
    {{"name", kString, R"("default")", "The listener's name."},
     {"address", kString, R"("127.0.0.1:7351")", "The address that the listener advertises."}}};

const ObjectSchema kKafkaSchema{
    "GatewayKafka",
    {{"broker_id", kInteger, "1", "Null if the gateway only refers clients to the brokers.", kNullable},
     {"coordinator", kBoolean, "true", "True if the gateway coordinates the consumer groups."},
     {"listeners", kObjects, "", "The gateway's Kafka listeners.", kAlways, &kKafkaListenerSchema}}};

const ObjectSchema kGatewaySchema{
    "Gateway",
    {{"member", kString, R"("n1")", "The member next to which the gateway runs, or a standalone gateway's address."},
     {"url", kString, R"("http://127.0.0.1:7301")", "The gateway's address."},
     {"state", kString, R"("up")", "`up`, `down` or `unknown`."},
     {"alarms", kStrings, "[]", "The gateway's active alarms."},
     {"error", kString, "null", "Why the gateway is not up.", kNullable},
     {"standalone", kBoolean, "false", "True if the gateway does not belong to a member."},
     {"version", kString, R"("0.4.0")", "The gateway's version, if it has registered.", kNullable},
     {"kafka", kObject, "", "Present if the gateway has registered a Kafka listener.", kOptional, &kKafkaSchema}}};

const ObjectSchema kBackupSchema{
    "Backup",
    {{"lsn", kInteger, "3", "The last LSN that can be restored, or null without recent evidence.", kNullable},
     {"lag_ms", kInteger, "0", "The maximum age of what the backup lacks, or null if unknown.", kNullable},
     {"evidence_age_ms", kInteger, "20000", "The time since a saver has confirmed `lsn` in the bucket.", kNullable},
     {"problem", kString, "null", "What keeps the backup from working, for people.", kNullable}}};

const FieldSchema kClusterStateField{"state", kString, R"("healthy")",
                                     "`healthy`, `degraded`, `unavailable` or `unknown`."};

const ObjectSchema kNoteSchema{
    "Note",
    {{"cause", kString, R"("no_failure_tolerated")", "A stable name for the risk."},
     {"member", kString, "null", "The affected member, if any.", kNullable},
     {"message", kString, R"("a cluster of two voters can tolerate no failure")", "The risk, for people."},
     {"hint", kString, R"("add a third voter")", "What to do, for people."}}};

const FieldSchema kNotesField{"notes", kObjects, "", "Risks that do not affect `state`.", kOptional, &kNoteSchema};

const ObjectSchema kStatusSchema{
    "Status",
    {{"cluster", kString, R"("demo")", "The cluster's name."},
     {"cluster_id", kString, R"("c5c627ee9114eb934523e70e761b6fde")", "The cluster's ID.", kNullable},
     kClusterStateField,
     {"summary", kString, R"("demo is healthy: leader n1 (term 1), 1 of 1 members up, 3 records")",
      "A sentence for people."},
     {"details", kString, R"("leader n1 (term 1), 1 of 1 members up, 3 records")", "The second part of `summary`."},
     {"leader", kString, R"("n1")", "The leader's name. Without a leader, the positions are null too.", kNullable},
     {"term", kInteger, "1", "The leader's term.", kNullable},
     {"first_lsn", kInteger, "1", "The start of the log. Topics can have earlier records.", kNullable},
     {"commit_lsn", kInteger, "3", "The newest committed LSN.", kNullable},
     {"last_lsn", kInteger, "3", "The newest LSN in the leader's log, committed or not.", kNullable},
     {"commit_index", kInteger, "5", "The newest committed log index.", kNullable},
     {"records_max", kInteger, "3", "An upper bound on the number of available records.", kNullable},
     {"data_bytes", kInteger, "315", "The approximate encoded size of the available records.", kNullable},
     {"config", kObject, "", "The membership.", kAlways, &kMembershipSchema},
     {"members", kObjects, "", "All members.", kAlways, &kMemberSchema},
     {"appends_refused", kString, "", "The error code with which appends currently fail.", kOptional},
     {"others", kObjects, "", "Processes that responded but are not members.", kOptional, &kNonMemberSchema},
     {"gateways", kObjects, "", "The configured and the registered gateways.", kOptional, &kGatewaySchema},
     {"gateways_stale", kBoolean, "", "True if `gateways` may be stale because there is no leader.", kOptional},
     {"backup", kObject, "", "The continuous backup, if a saver has reported.", kOptional, &kBackupSchema},
     kNotesField}};

const ObjectSchema kFindingSchema{
    "Finding",
    {{"cause", kString, R"("member_down")", "A stable name for the problem."},
     {"member", kString, R"("n3")", "The affected member, if any.", kNullable},
     {"blocks", kBoolean, "false", "True if the problem prevents commits."},
     {"message", kString, R"("n3 at 127.0.0.1:7203 is not responding")", "The problem, for people."},
     {"hint", kString, R"("raftctl start n3 on its machine")", "What to do, for people."}}};

const ObjectSchema kWriterSchema{
    "Writer",
    {{"client", kString, R"("shop")", "The name of the credential, or the address without TLS."},
     {"bytes", kInteger, "1048576", "The approximate size of its appends and commands."}}};

const ObjectSchema kDiagnosisSchema{
    "Diagnosis",
    {{"state", kString, R"("degraded")", kClusterStateField.description},
     {"findings", kObjects, "", "The problems found.", kAlways, &kFindingSchema},
     kNotesField,
     {"writers", kObjects, "", "Who wrote the most in the last hour.", kOptional, &kWriterSchema}}};

const ObjectSchema kEventSchema{
    "Event",
    {{"schema", kInteger, "1", "The version of the format."},
     {"time_ms", kInteger, kExampleTime, "When the event occurred, in Unix milliseconds."},
     {"member", kString, R"("n3")", "The member that reported the event."},
     {"event", kString, R"("following")", "The event's name, as in the member's log."},
     {"fields", FieldType::string_map, R"({"term":"1","leader":"n1"})", "The details, which depend on the event."}}};

const ObjectSchema kEventListSchema{"EventList",
                                    {{"events", kObjects, "", "The events, oldest first.", kAlways, &kEventSchema}}};

const ObjectSchema kMemberLagSchema{
    "MemberLag",
    {{"name", kString, R"("n1")", "The member's name."},
     {"lag_records", kInteger, "0", "The number of records by which the member trailed the leader.", kNullable}}};

const ObjectSchema kSampleSchema{
    "Sample",
    {{"time_ms", kInteger, kExampleTime, "When the sample was taken, in Unix milliseconds."},
     {"leader", kString, R"("n1")", "The leader's name, if there was one.", kNullable},
     {"term", kInteger, "1", "The leader's term.", kNullable},
     {"commit_lsn", kInteger, "3", "The newest committed LSN.", kNullable},
     {"members", kObjects, "", "The lag of each member.", kAlways, &kMemberLagSchema}}};

const ObjectSchema kHistorySchema{
    "History",
    {{"time_ms", kInteger, kExampleTime, "The gateway's current time, in Unix milliseconds."},
     {"samples", kObjects, "", "The samples, oldest first.", kAlways, &kSampleSchema}}};

const ObjectSchema kReadinessSchema{"Readiness", {{"ready", kBoolean, "true", "Always true."}, kClusterStateField}};

// Errors

const ObjectSchema kErrorDetailsSchema{
    "ErrorDetails",
    {{"code", kString, R"("trimmed")", "A stable name for the error."},
     {"message", kString, R"("cannot read LSN 1: it was trimmed")", "What failed, for people."},
     {"hint", kString, "null", "What to do, for people.", kNullable},
     {"exit", kInteger, "6", "The exit code of raftctl for the same error."},
     {"first_lsn", kInteger, "6000", "The oldest available LSN.", kOptional},
     {"gapless_lsn", kInteger, "", "The oldest LSN at which a hold or a checkpoint's replay can start.", kOptional},
     {"gap_lsn", kInteger, "", "Present if a read has failed at a gap: the missing LSN.", kOptional},
     {"last_lsn", kInteger, "", "The newest LSN, or the LSN of the body's last committed record.", kOptional},
     {"next_lsn", kInteger, "", "The LSN that the next record will be assigned.", kOptional},
     {"first_position", kInteger, "", "The topic's oldest available position.", kOptional},
     {"last_position", kInteger, "", "The topic's newest position.", kOptional},
     {"next_position", kInteger, "", "The position that the topic's next record will be assigned.", kOptional},
     {"key", kString, "", "The key whose condition is false, as text.", kOptional},
     {"key_base64", kString, "", "That key in Base64, if it is not UTF-8.", kOptional},
     {"key_lsn", kInteger, "", "The LSN of that key's newest record, or 0 if the key has no value.", kOptional},
     {"topic", kString, "", "The topic because of which an append has failed.", kOptional},
     {"accepted_loss", kInteger, "", "The value with which the read of a pattern can continue.", kOptional},
     {"epoch", kInteger, "", "The producer's current epoch.", kOptional},
     {"last_sequence", kInteger, "", "The producer's last committed sequence number.", kOptional},
     kEpochEndField,
     {"producer", kInteger, "", "The producer of the batch whose outcome is unknown.", kOptional},
     {"sequence", kInteger, "", "The sequence number of the batch whose outcome is unknown.", kOptional},
     {"parameter", kString, "", "The parameter whose signature is invalid: `key` or `receipt`.", kOptional},
     {"record", kInteger, "", "The position of the invalid record in the body.", kOptional},
     {"committed", kInteger, "", "The number of records of the body that were committed.", kOptional},
     {"unknown", kInteger, "", "The number of further records that may have been committed.", kOptional},
     {"cause", kString, "", "The error code with which the rest of the body failed.", kOptional},
     {"held_by", kString, "", "The cursor whose hold has stopped a trim at `first_lsn`.", kOptional},
     {"location", kString, "", "The absolute time to use in place of a relative `located_from`.", kOptional},
     {"precondition", kString, "", "A new value for the parameter `precondition`.", kOptional},
     {"resolve", kString, "", "The method and path of a request that resolves the outcome.", kOptional}}};

const ObjectSchema kErrorSchema{"Error", {{"error", kObject, "", "The error.", kAlways, &kErrorDetailsSchema}}};

/// Returns the fields of one result of POST /v1/appends, which has those of either an append's result or an error.
std::vector<FieldSchema> item_result_fields() {
    std::vector<FieldSchema> fields{
        {"item", kInteger, "1", "The number of the append in the request, starting at 1."},
        {"status", kInteger, "200", "The status with which POST /v1/records would have responded."},
        {"retry_after_s", kInteger, "", "The `Retry-After` header of that response, if any.", kOptional},
        {"schema", kInteger, "1", "The format's version."},
        {"error", kObject, "", "The error, unless `status` is 200.", kOptional, &kErrorDetailsSchema}};
    for (FieldSchema field : kAppendResultSchema.fields) {
        field.presence = field.is_nullable() ? kOptionalNullable : kOptional;
        fields.push_back(field);
    }
    return fields;
}

const ObjectSchema kItemResultSchema{"ItemResult", item_result_fields()};
/// The results of the two appends in the route's example.
constexpr std::string_view kExampleItemResults =
    R"([{"item":1,"status":200,"schema":1,"first_lsn":1,"last_lsn":1,"count":1,"term":1,"timestamp_ms":1795168800000,)"
    R"("topic":"a","topic_id":5120,"first_position":1,"last_position":1},)"
    R"({"item":2,"status":200,"schema":1,"first_lsn":2,"last_lsn":2,"count":1,"term":1,"timestamp_ms":1795168800000,)"
    R"("topic":"b","topic_id":5121,"first_position":1,"last_position":1}])";
const ObjectSchema kItemResultsSchema{"ItemResults",
                                      {{"results", kObjects, kExampleItemResults,
                                        "The results in the order of the appends.", kAlways, &kItemResultSchema}}};

// Operations

constexpr std::string_view kJsonType = "application/json", kBytesType = "application/octet-stream",
                           kEventStreamType = "text/event-stream";

ResponseSchema json_response(std::string_view description, const ObjectSchema& object,
                             std::vector<std::string_view> headers = {}) {
    return {200, kJsonType, description, {&object}, {}, std::move(headers)};
}

const ResponseSchema kNoContentResponse{204, {}, "The change was committed."};
const ResponseSchema kChangedRulesResponse = json_response("The change was committed.", kRuleListSchema);

const std::vector<OperationSchema> kOperationSchemas{
    {Operation::append,
     "appendRecords",
     {json_response("The records were committed.", kAppendResultSchema)},
     {404, 409, 411, 412, 413, 422, 424, 507}},
    {Operation::append_list,
     "appendIndependently",
     {json_response("Each append has a result, which may be an error.", kItemResultsSchema)},
     {413}},
    {Operation::read_records,
     "readRecords",
     {{200,
       "application/x-ndjson",
       "Each line is one record or a [gap](#gaps). A record that is not valid UTF-8 has `data_base64` instead of "
       "`data`.",
       {&kRecordSchema, &kGapSchema},
       R"({"schema":1,"lsn":1,"timestamp_ms":1795168800000,"data":"hello"}
{"schema":1,"lsn":2,"timestamp_ms":1795168800250,"data_base64":"/wD+"}
)",
       {"Raftd-Count", "Raftd-Topic-Id", "Raftd-Trimmed-Before", "Raftd-Last-Lsn", "Raftd-Last-Position",
        "Raftd-Accepted-Loss", "Raftd-As-Of", "Raftd-May-Have-Gaps"}},
      {200,
       kEventStreamType,
       "With `Accept: text/event-stream`, each event without a name is one record.",
       {&kRecordSchema, &kGapSchema},
       R"(id: c5c627ee-1
data: {"schema":1,"lsn":1,"timestamp_ms":1795168800000,"data":"hello"}

)"},
      {200, "application/x-raftd-packed", "With `format=packed`, binary data for the client libraries."},
      {200, kBytesType, "With any other `format`, the body contains only the records' data.", {}, "hello\n"},
      {204, {}, "`Last-Event-ID` belongs to a stream that has already ended."}},
     {404, 409, 410, 416}},
    {Operation::get_record,
     "getRecord",
     {{200,
       kBytesType,
       "The body is the record's data.",
       {},
       "hello",
       {"Raftd-Lsn", "Raftd-Term", "Raftd-Timestamp-Ms", "Raftd-Topic-Id", "Raftd-Position", "Raftd-Has-Metadata",
        "Raftd-Tombstone"}},
      {200,
       "application/x-ndjson",
       "With `format`, the body and the headers are those of `GET /v1/records`.",
       {&kRecordSchema, &kGapSchema},
       R"({"schema":1,"lsn":1,"timestamp_ms":1795168800000,"data":"hello"}
)",
       {"Raftd-Count", "Raftd-Trimmed-Before", "Raftd-Last-Lsn", "Raftd-Last-Position", "Raftd-Accepted-Loss",
        "Raftd-As-Of", "Raftd-May-Have-Gaps"}},
      {200, "application/x-raftd-packed", "With `format=packed`, binary data for the client libraries."}},
     {404, 409, 410, 416}},
    {Operation::list_topics, "listTopics", {json_response("The body lists the topics.", kTopicListSchema)}, {409}},
    {Operation::get_topic, "getTopic", {json_response("The body describes the topic.", kTopicSchema)}, {404, 409}},
    {Operation::create_topic,
     "createTopic",
     {{201, kJsonType, "The topic was created.", {&kCreatedTopicSchema}},
      {200,
       kJsonType,
       "The topic already exists, or may be new if `created` is null.",
       {&kCreatedTopicSchema},
       R"({"schema":1,"name":"orders","id":5120,"next_position":1,"rule":null,"settings":null,"policy":null,)"
       "\n"
       R"( "has_gaps":false,"bytes":0,"last_write_ms":null,"created":false})"}},
     {409}},
    {Operation::delete_topic, "deleteTopic", {kNoContentResponse}, {404, 409, 424}},
    {Operation::open_producer,
     "openProducer",
     {json_response("The producer is open.", kOpenedProducerSchema)},
     {404, 409, 412}},
    {Operation::get_producer,
     "getProducer",
     {{200,
       kJsonType,
       "The body is the producer's state by default, a batch's outcome with `sequence`, or an append's outcome with "
       "`receipt`.",
       {&kProducerSchema, &kBatchOutcomeSchema, &kReceiptOutcomeSchema}}},
     {404, 409}},
    {Operation::close_producer, "closeProducer", {kNoContentResponse}, {404, 409}},
    {Operation::list_cursors,
     "listCursors",
     {json_response("The body lists the cursors.", kCursorListSchema)},
     {404, 409}},
    {Operation::get_cursor, "getCursor", {json_response("The body describes the cursor.", kCursorSchema)}, {404, 409}},
    {Operation::set_cursor, "setCursor", {kNoContentResponse}, {404, 409, 410, 412, 416, 424}},
    {Operation::delete_cursor, "deleteCursor", {kNoContentResponse}, {404, 409, 412, 424}},
    {Operation::list_groups, "listGroups", {json_response("The body lists the groups.", kGroupListSchema)}, {409}},
    {Operation::list_checkpoints,
     "listCheckpoints",
     {json_response("The body lists the checkpoints.", kCheckpointListSchema)},
     {409}},
    {Operation::put_checkpoint,
     "putCheckpoint",
     {json_response("The checkpoint was committed and verified.", kCheckpointSchema)},
     {409, 410, 411, 413, 416}},
    {Operation::get_checkpoint,
     "getCheckpoint",
     {{200, kBytesType, "The body is the checkpoint's data.", {}, "state", {"Raftd-Upto", "Raftd-Sha256"}}},
     {404, 409}},
    {Operation::delete_checkpoint, "deleteCheckpoint", {kNoContentResponse}, {404, 409}},
    {Operation::get_retention, "getRetention", {json_response("A limit that is not set is null.", kRetentionSchema)}},
    {Operation::set_retention,
     "setRetention",
     {json_response("The change was committed.", kRetentionSchema)},
     {409, 412, 424}},
    {Operation::list_rules, "listRules", {json_response("The body lists the rules.", kRuleListSchema)}},
    {Operation::set_rule, "setRule", {kChangedRulesResponse}, {409, 412, 424}},
    {Operation::delete_rule, "deleteRule", {kChangedRulesResponse}, {409, 412, 424}},
    {Operation::resume_rules, "resumeRules", {kChangedRulesResponse}, {409, 412, 424}},
    {Operation::trim,
     "trimRecords",
     {json_response("The trim was committed.", kTrimResultSchema)},
     {404, 409, 412, 416, 424}},
    {Operation::erase,
     "eraseRecords",
     {json_response("With `ticket`, the body is the state of the erasure.", kErasureSchema),
      {204, {}, "Without `ticket`, the request was committed."}},
     {409, 424}},
    {Operation::status, "getStatus", {json_response("The status is 200 even if the cluster is down.", kStatusSchema)}},
    {Operation::why, "getDiagnosis", {json_response("The body lists the problems found.", kDiagnosisSchema)}},
    {Operation::events, "listEvents", {json_response("The body lists the events.", kEventListSchema)}},
    {Operation::history, "getHistory", {json_response("The body lists the samples.", kHistorySchema)}},
    {Operation::watch,
     "watchCluster",
     {{200,
       kEventStreamType,
       "The data of each event is the body of the request with the same name.",
       {&kStatusSchema, &kDiagnosisSchema, &kEventListSchema},
       R"(event: why
data: {"schema":1,"state":"healthy","findings":[]}

)"}}},
    {Operation::dashboard, "getDashboard", {{200, "text/html", "The body is a web page.", {}, "<!doctype html>\n..."}}},
    {Operation::openapi,
     "getOpenApiDocument",
     {{200, kJsonType, "The body is the document, shortened here.", {}, R"({"openapi":"3.1.0","paths":{}})"}}},
    {Operation::metrics,
     "getMetrics",
     {{200,
       "text/plain",
       "The body contains all metrics, shortened here.",
       {},
       "# TYPE raftd_up gauge\nraftd_up{cluster=\"demo\",member=\"n1\"} 1\n"}}},
    {Operation::healthz,
     "checkLiveness",
     {{200,
       "text/plain",
       "The gateway is running.",
       {},
       "ok\n",
       {"Raftd-Alarm", "Raftd-Isolated", "Raftd-Advancing", "Raftd-Registration", "Raftd-Kafka"}}}},
    {Operation::readyz, "checkReadiness", {json_response("The cluster accepts appends.", kReadinessSchema)}, {503}},
};

view::Json example_json(const ObjectSchema& object) {
    view::Json json = view::Json::object();
    for (const FieldSchema& field : object.fields) {
        if (!field.example.empty()) {
            json.add_serialized(field.name, field.example);
        } else if (field.is_required()) {
            const view::Json nested = example_json(*field.object);
            json.add(field.name, field.type == kObject ? nested : view::Json::array().add(nested));
        }
    }
    return json;
}

}  // namespace

const OperationSchema& operation_schema(Operation operation) {
    const auto found = std::ranges::find(kOperationSchemas, operation, &OperationSchema::operation);
    CHECK(found != kOperationSchemas.end());
    return *found;
}

const ObjectSchema& error_schema() { return kErrorSchema; }

std::string render_example(const ObjectSchema& object) {
    std::string line = example_json(object).to_line();
    line.pop_back();
    return line;
}

}  // namespace raftd::gateway
