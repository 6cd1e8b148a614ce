#include "state/deleted_topics.h"

#include <algorithm>
#include <bit>

#include "base/check.h"
#include "base/codec.h"

namespace raftd::state {

size_t DeletedTopics::add(DeletedTopic topic) {
    CHECK(last_index() <= topic.deleted_at);
    topics_.push_back(std::move(topic));
    if (topics_.size() <= kCountMax) return 0;

    // Fold the oldest deletion into a summary. A summary may report a loss that did not happen, but never hides one.
    summarize(topics_.front().name, {topics_.front().deleted_at, topics_.front().end});
    topics_.pop_front();
    if (summaries_.size() <= kSummariesMax) return std::bit_width(summaries_.size());

    // There are too many summaries. Merge those with the longest common prefix, which affects the fewest other names.
    summarize(find_longest_common_prefix(), {});
    return kSummariesMax;
}

/// Adds `summary` for the names that start with `prefix`, and merges it with the summaries that it overlaps.
void DeletedTopics::summarize(const std::string& prefix, Summary summary) {
    // If the prefix of an existing summary already covers `prefix`, the new summary joins that one.
    auto at = summaries_.lower_bound(prefix);
    if (at != summaries_.begin() && prefix.starts_with(std::prev(at)->first)) --at;
    const std::string merged = at != summaries_.end() && prefix.starts_with(at->first) ? at->first : prefix;

    // Absorb all summaries that the resulting prefix covers.
    for (; at != summaries_.end() && at->first.starts_with(merged); at = summaries_.erase(at))
        summary = {std::max(summary.deleted_at, at->second.deleted_at), std::max(summary.end, at->second.end)};
    summaries_.emplace_hint(at, merged, summary);
}

/// Returns the longest prefix that two summaries have in common.
std::string DeletedTopics::find_longest_common_prefix() const {
    std::string_view longest, previous;
    for (const auto& [prefix, summary] : summaries_) {
        const std::string_view common(previous.begin(), std::ranges::mismatch(previous, prefix).in1);
        if (common.size() > longest.size()) longest = common;
        previous = prefix;
    }
    return std::string(longest);
}

Lsn DeletedTopics::find_loss_end(const Pattern& pattern, const Reader& reader) const {
    Lsn end{};

    // The summaries stand for deletions before the oldest topic, so they matter only if that topic does.
    if (!topics_.empty() && topics_.front().deleted_at > reader.as_of)
        for (const auto& [prefix, summary] : summaries_) {
            const bool overlaps = prefix.starts_with(pattern.literal()) || pattern.literal().starts_with(prefix);
            if (overlaps && summary.deleted_at > reader.as_of) end = std::max(end, summary.end);
        }

    // The reader disregards the deletions up to `as_of`, and topics that begin after the end of its read.
    for (auto topic = topics_.rbegin(); topic != topics_.rend() && topic->deleted_at > reader.as_of; ++topic)
        if (topic->begin < reader.stop && pattern.covers(topic->name)) end = std::max(end, topic->end);
    return end > reader.next ? end : Lsn{};
}

std::string DeletedTopics::encode() const {
    if (topics_.empty()) return {};

    ByteWriter writer;
    writer.put(uint64_t{summaries_.size()});
    writer.put(uint64_t{0});  // reserved
    for (const auto& [prefix, summary] : summaries_) {
        writer.put(summary);
        writer.put_text(prefix);
    }

    for (const DeletedTopic& topic : topics_) {
        writer.put(topic.deleted_at);
        writer.put(topic.begin);
        writer.put(topic.end);
        writer.put_text(topic.name);
    }
    return std::string(as_text(writer.view()));
}

bool DeletedTopics::decode(std::string_view value) {
    ByteReader reader(as_bytes(value));
    const auto count = reader.get<uint64_t>();
    if (count > kSummariesMax || reader.get<uint64_t>() != 0) return false;

    // If summarize() merges two stored summaries, one prefix starts with the other, and the value is invalid.
    Index summarized{};
    for (uint64_t number = 0; number < count; ++number) {
        const auto summary = reader.get<Summary>();
        const std::string prefix(reader.get_text());
        summarize(prefix, summary);
        if (prefix.size() > kTopicNameBytesMax || summaries_.size() != number + 1) return false;
        summarized = std::max(summarized, summary.deleted_at);
    }

    // The topics follow in order of deletion.
    for (Index previous = summarized; !reader.is_at_end(); previous = topics_.back().deleted_at) {
        DeletedTopic& topic = topics_.emplace_back();
        topic.deleted_at = reader.get<Index>();
        topic.begin = reader.get<Lsn>();
        topic.end = reader.get<Lsn>();
        topic.name = reader.get_text();
        if (!check_topic_name(topic.name) || topic.deleted_at < previous || topics_.size() > kCountMax) return false;
    }
    return !topics_.empty();
}

}  // namespace raftd::state
