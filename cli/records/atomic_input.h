// Collects the input of `raftctl append` with --atomic, --id or --expect-key-lsn, which becomes one append.
//
// Nothing is sent or created before the input is complete and valid. Like the rest of the command, the append uses the
// IDs that its topics have when it looks them up, so it never continues in a newer topic of the same name.
#pragma once

#include <map>
#include <string>
#include <vector>

#include "cli/framework/command.h"
#include "cli/records/topic_lookups.h"
#include "client/batch.h"
#include "client/types.h"
#include "raftd/client.h"
#include "view/record_decoder.h"

namespace raftd::cli {

/// Parses the value of --expect. Fails with `bad_input` unless `text` has the form TOPIC=POSITION.
Result<ExpectedPosition> parse_expected_position(const std::string& text);

/// The records and conditions of one atomic append.
class AtomicInput {
public:
    /// `expected_lsn` is the LSN that the first record must get, or 0 for any. `id` is that of the append, if any.
    AtomicInput(const client::Limits& limits, Lsn expected_lsn, std::optional<std::string> id = {})
        : limits_(limits), expected_lsn_(expected_lsn), id_(std::move(id)) {}

    /// Adds a copy of a record or a condition. Fails with `bad_input` if the input cannot fit into one append anymore,
    /// or if it contradicts an earlier condition.
    Result<void> add(const DecodedRecord& line);
    /// Adds the ID of `topic` and its expected `position`, each unless it is 0. Fails like add().
    Result<void> add_condition(const Scope& topic, Position position);
    /// Keeps the append from using a newer topic than `topic`, unless the input has given that name an ID.
    void pin(const Scope& topic);
    /// Returns true if there is no record, no condition and no ID.
    bool empty() const { return records_.empty() && topics_.empty() && expected_lsn_ == Lsn{} && !id_; }
    bool has_key_conditions() const { return !key_conditions_.empty(); }
    /// Returns the expected position of the topic `name`, or 0 if it has none.
    Position expected_position(const std::string& name) const;

    /// Validates the input, looks up or creates its topics, and returns the request. `ids` must be empty.
    Result<client::EncodedBatch> resolve_topics(Client& client, TopicIds ids);
    /// Returns true if the input is what a producer has appended. The producer has appended `record_count` records, and
    /// `batches` are the latest appends that the cluster remembers, newest first. Creates no topic.
    Result<bool> was_appended(Client& client, uint64_t record_count, const std::vector<client::BatchInfo>& batches);

private:
    struct Topic {
        TopicId id = kNoTopic;  // from a condition or a lookup
        Position expected{};
        bool is_written = false;
        bool needs_record = false;  // a key condition expects a version other than 0
    };

    // A million empty records fit into one append, so a record must take little memory.
    struct RecordSizes {
        uint32_t data = 0, metadata = 0;
    };
    /// Adjacent records of one topic, up to but excluding the index `end`.
    struct Series {
        std::string topic;
        size_t end = 0;
    };

    Result<void> add_key_condition(const DecodedRecord& line);
    Result<void> check_counts() const;
    Result<client::EncodedBatch> encode() const;

    client::Limits limits_;
    Lsn expected_lsn_;
    std::optional<std::string> id_;
    std::vector<client::EncodedBatch> key_conditions_;  // as parts for EncodedBatch::join()
    std::string contents_;                              // the data and the metadata of each record in turn
    std::vector<RecordSizes> records_;
    std::vector<Series> series_;
    std::map<std::string, Topic, std::less<>> topics_;
    uint64_t bytes_ = 0;  // a lower bound for the size of the request's body
};

}  // namespace raftd::cli
