#include "state/loss_stamps.h"

#include <string>

#include "base/codec.h"
#include "state/state_format.h"

namespace raftd::state {
namespace {

constexpr size_t kStampsPerBlock = 1024;
constexpr uint64_t kStampsMovedPerWork = 64;

}  // namespace

Loss LossStamps::find(TopicId topic, Lsn end) const {
    const auto row = std::ranges::lower_bound(rows_, topic, {}, &Row::topic);
    return {end, row != rows_.end() && row->topic == topic ? std::max(end, row->stamp) : end};
}

void LossStamps::stamp(std::vector<TopicId> topics) {
    if (topics.empty()) return;
    latest_ = latest_ + 1;

    // New rows are merged in one pass, because an expiry can concern all topics.
    std::ranges::sort(topics);
    const auto known = std::ssize(rows_);
    for (const TopicId topic : topics) {
        const auto end = rows_.begin() + known;
        const auto row = std::ranges::lower_bound(rows_.begin(), end, topic, {}, &Row::topic);
        if (row != end && row->topic == topic)
            row->stamp = latest_;
        else
            rows_.push_back({topic, latest_});
    }
    std::ranges::inplace_merge(rows_, rows_.begin() + known, {}, &Row::topic);
}

uint64_t LossStamps::remove(std::span<const TopicId> topics) {
    const auto is_removed = [&](const Row& row) { return std::ranges::binary_search(topics, row.topic); };
    const auto has_row = [&](TopicId topic) { return std::ranges::binary_search(rows_, topic, {}, &Row::topic); };
    if (std::ranges::none_of(topics, has_row)) return 0;
    std::erase_if(rows_, is_removed);
    return rows_.size() / kStampsMovedPerWork;
}

void LossStamps::cut_off(Index last) {
    std::erase_if(rows_, [&](const Row& row) { return creation_index(row.topic) > last; });
}

void LossStamps::encode_into(StoreBatch& content) const {
    if (latest_ == Lsn{}) return;
    content.keys[std::string(kLatestLossKey)] = as_text(std::as_bytes(std::span(&latest_, 1)));
    for (size_t first = 0; first < rows_.size(); first += kStampsPerBlock) {
        const auto block = std::span(rows_).subspan(first, std::min(kStampsPerBlock, rows_.size() - first));
        content.keys[state_key(kLossStampKeys, raw(block.front().topic))] = as_text(std::as_bytes(block));
    }
}

bool LossStamps::owns_key(std::string_view key) {
    return key == kLatestLossKey || parse_state_key(key, kLossStampKeys).has_value();
}

bool LossStamps::decode_entry(std::string_view key, std::string_view value) {
    ByteReader reader(as_bytes(value));
    if (key == kLatestLossKey) {
        latest_ = reader.get<Lsn>();
        return reader.is_at_end() && latest_ != Lsn{};
    }

    const size_t first = rows_.size();
    do {
        const auto row = reader.get<Row>();
        const TopicId previous = rows_.empty() ? kNoTopic : rows_.back().topic;
        const bool has_valid_stamp = row.stamp != Lsn{} && row.stamp <= latest_;
        if (!reader.ok() || row.topic <= previous || !has_valid_stamp) return false;
        rows_.push_back(row);
    } while (!reader.is_at_end());
    return parse_state_key(key, kLossStampKeys) == raw(rows_[first].topic);
}

}  // namespace raftd::state
