#include "state/deleted_topics.h"

#include <algorithm>
#include <bit>

#include "base/check.h"
#include "base/codec.h"

namespace raftd::state {

size_t DeletedTopics::add(DeletedTopic topic) {
    CHECK(last_index() <= topic.deleted_at);
    topic.stamp = std::max(topic.stamp, topic.end);
    topics_.push_back(std::move(topic));
    if (topics_.size() <= kCountMax) return 0;

    // Fold the oldest deletion into a summary. A summary may report a loss that did not happen, but never hides one.
    summarize(topics_.front().name, {topics_.front().deleted_at, topics_.front().loss()});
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
    for (; at != summaries_.end() && at->first.starts_with(merged); at = summaries_.erase(at)) {
        summary.deleted_at = std::max(summary.deleted_at, at->second.deleted_at);
        summary.loss.extend(at->second.loss);
    }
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

Loss DeletedTopics::find_loss(const Pattern& pattern, const Reader& reader) const {
    Loss total;
    bool is_stopped = false;
    const auto add_loss = [&](const Loss& loss) {
        total.extend(loss);
        is_stopped = is_stopped || loss.stops_reader(reader.next, reader.accepted_loss);
    };

    // The summaries stand for deletions before the oldest topic, so they matter only if that topic does.
    if (!topics_.empty() && topics_.front().deleted_at > reader.as_of)
        for (const auto& [prefix, summary] : summaries_) {
            const bool overlaps = prefix.starts_with(pattern.literal()) || pattern.literal().starts_with(prefix);
            if (overlaps && summary.deleted_at > reader.as_of) add_loss(summary.loss);
        }

    // The reader disregards the deletions up to `as_of`, and topics that begin after the end of its read.
    for (auto topic = topics_.rbegin(); topic != topics_.rend() && topic->deleted_at > reader.as_of; ++topic)
        if (topic->begin < reader.stop && pattern.covers(topic->name)) add_loss(topic->loss());
    return is_stopped ? total : Loss{};
}

std::string DeletedTopics::encode() const {
    if (topics_.empty()) return {};

    // The stamps are omitted if they equal the ends, which keeps the format of the levels without stamps.
    const auto is_stamped = [](const Loss& loss) { return loss.stamp != loss.end; };
    const bool has_stamps = std::ranges::any_of(topics_, is_stamped, &DeletedTopic::loss) ||
                            std::ranges::any_of(summaries_, is_stamped, [](auto& item) { return item.second.loss; });

    ByteWriter writer;
    writer.put(uint64_t{summaries_.size()});
    writer.put(uint64_t{has_stamps ? 1u : 0u});
    for (const auto& [prefix, summary] : summaries_) {
        writer.put(summary.deleted_at);
        writer.put(summary.loss.end);
        if (has_stamps) writer.put(summary.loss.stamp);
        writer.put_text(prefix);
    }

    for (const DeletedTopic& topic : topics_) {
        writer.put(topic.deleted_at);
        writer.put(topic.begin);
        writer.put(topic.end);
        if (has_stamps) writer.put(topic.stamp);
        writer.put_text(topic.name);
    }
    return std::string(as_text(writer.view()));
}

bool DeletedTopics::decode(std::string_view value) {
    ByteReader reader(as_bytes(value));
    const auto count = reader.get<uint64_t>();
    const auto has_stamps = reader.get<uint64_t>();
    if (count > kSummariesMax || has_stamps > 1) return false;
    const auto get_stamp = [&](Lsn end) { return has_stamps != 0 ? std::max(end, reader.get<Lsn>()) : end; };

    // If summarize() merges two stored summaries, one prefix starts with the other, and the value is invalid.
    Index summarized{};
    for (uint64_t number = 0; number < count; ++number) {
        Summary summary{.deleted_at = reader.get<Index>()};
        summary.loss.end = reader.get<Lsn>();
        summary.loss.stamp = get_stamp(summary.loss.end);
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
        topic.stamp = get_stamp(topic.end);
        topic.name = reader.get_text();
        if (!check_topic_name(topic.name) || topic.deleted_at < previous || topics_.size() > kCountMax) return false;
    }
    return !topics_.empty();
}

}  // namespace raftd::state
