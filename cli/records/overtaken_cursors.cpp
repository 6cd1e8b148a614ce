#include "cli/records/overtaken_cursors.h"

#include <algorithm>
#include <map>
#include <set>

#include "base/pattern.h"
#include "cli/cluster/retention_rules.h"
#include "client/decode.h"
#include "client/pipeline.h"
#include "proto/control.pb.h"

namespace raftd::cli {
namespace {

/// The first topics of a pattern usually show whether the default applies to any of its topics.
constexpr uint32_t kSampledTopicsMax = 16;
/// Limit the reads of patterns, which are not pipelined. A cursor that they leave undecided is judged by its lag.
constexpr size_t kPatternReadsMax = 16, kRecordsPerReadMax = 1000;

/// Maps a topic's name or a pattern to one of its topics that follows the default, and is thus trimmed with the log.
using DefaultTopics = std::map<std::string, TopicInfo>;

/// Returns true or false if `cursor` alone shows whether it is overtaken, and std::nullopt if its topics decide.
std::optional<bool> judge_without_topics(const Cursor& cursor, const RetentionInfo& retention, Lsn before) {
    const Scope scope = cursor.scope();
    if (!scope.is_topic() && as_lsn(cursor.position) >= before) return false;
    if (scope.is_log()) return true;
    if (cursor.is_trimmed) return true;
    // The lag of a pattern with many topics may be a few seconds old.
    if (cursor.lag_records == 0) return scope.is_topic() ? std::optional(false) : std::nullopt;

    // The lag of a pattern ends with its last record.
    const bool is_lag_trimmed = scope.is_pattern() && as_lsn(cursor.position) + cursor.lag_records <= before;
    if (is_lag_trimmed && !has_topic_policies(retention)) return true;
    return std::nullopt;
}

/// Returns false if a read shows that the trim removes no unread record of the pattern of `cursor`.
bool may_lose_records(Client& client, const Cursor& cursor, Lsn before) {
    Tail tail = client.tail(as_lsn(cursor.position),
                            {.to = before - 1, .topic = cursor.scope(), .accepted_loss = cursor.accepted_loss});
    std::vector<std::string> names;
    while (names.size() < kRecordsPerReadMax) {
        const Result<std::optional<Record>> record = tail.next();
        if (!record) return true;
        if (!*record) break;
        names.emplace_back((*record)->topic);
    }
    if (names.empty() || names.size() == kRecordsPerReadMax) return !names.empty();

    const auto topics = client.topics(Pattern::parse(cursor.topic).value().literal());
    std::ranges::sort(names);
    return !topics || std::ranges::any_of(*topics, [&](const TopicInfo& topic) {
        return follows_default(topic) && std::ranges::binary_search(names, topic.name);
    });
}

/// Looks up `scopes`, which are names of topics and patterns. Omits a scope if a trim removes none of its records.
Result<DefaultTopics> find_default_topic_of_each(Client& client, const std::set<std::string>& scopes) {
    const std::vector<std::string> texts(scopes.begin(), scopes.end());
    std::vector<Pattern> patterns;
    std::vector<pb::Request> requests;
    for (const std::string& text : texts) {
        TRY(pattern, Pattern::parse(text));
        pb::GetTopics& query = *requests.emplace_back().mutable_get_topics();
        if (Scope(text).is_topic())
            query.add_names(text);
        else
            query.set_prefix(std::string(pattern.literal()));
        query.set_limit(kSampledTopicsMax);
        patterns.push_back(pattern);
    }

    DefaultTopics found;
    const auto add_match = [&](size_t index, const std::vector<TopicInfo>& topics) {
        const auto match = std::ranges::find_if(topics, [&](const TopicInfo& topic) {
            return patterns[index].covers(topic.name) && follows_default(topic);
        });
        if (match != topics.end()) found.emplace(texts[index], *match);
        return match != topics.end();
    };

    std::vector<size_t> undecided;
    TRY_VOID(client::call_leader_for_each(client, requests, [&](size_t index, const pb::Response& response) {
        const bool has_match = add_match(index, client::decode_topics(response.topics()));
        if (!has_match && response.topics().more()) undecided.push_back(index);
    }));

    for (const size_t index : undecided) {
        TRY(topics, client.topics(patterns[index].literal()));
        add_match(index, topics);
    }
    return found;
}

}  // namespace

Result<std::vector<Cursor>> find_overtaken_cursors(Client& client, const RetentionInfo& retention,
                                                   std::vector<Cursor> cursors, Lsn before) {
    std::vector<std::optional<bool>> verdicts;  // for each cursor, whether it is overtaken
    std::set<std::string> scopes;
    for (const Cursor& cursor : cursors) {
        verdicts.push_back(judge_without_topics(cursor, retention, before));
        if (!verdicts.back().has_value()) scopes.insert(cursor.topic);
    }
    TRY(topics, find_default_topic_of_each(client, scopes));

    // If a topic has records that the trim keeps, only the LSN of the cursor's next record decides.
    std::vector<client::TopicPosition> positions;
    size_t lagging_patterns = 0, idle_patterns = 0;
    for (size_t i = 0; i < cursors.size(); ++i) {
        if (verdicts[i].has_value()) continue;
        const auto topic = topics.find(cursors[i].topic);
        if (topic == topics.end()) {
            verdicts[i] = false;
        } else if (cursors[i].scope().is_pattern()) {
            const bool is_lagging = cursors[i].lag_records != 0;
            size_t& reads = is_lagging ? lagging_patterns : idle_patterns;
            ++reads;
            verdicts[i] = reads > kPatternReadsMax ? is_lagging : may_lose_records(client, cursors[i], before);
        } else if (topic->second.end_lsn <= before) {
            verdicts[i] = true;
        } else {
            positions.push_back({topic->second.scope().as_partition(), cursors[i].position});
        }
    }
    TRY(records, client::find_each_record(client, positions));

    std::vector<Cursor> overtaken;
    auto record = records.begin();
    for (size_t i = 0; i < cursors.size(); ++i) {
        if (!verdicts[i].has_value()) {
            verdicts[i] = record->has_value() && (*record)->lsn < before;  // the LSN is 0 if the record was trimmed
            ++record;
        }
        if (*verdicts[i]) overtaken.push_back(std::move(cursors[i]));
    }
    return overtaken;
}

}  // namespace raftd::cli
