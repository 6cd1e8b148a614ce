#include "snapshot/state/topic_table.h"

#include <algorithm>

#include "base/codec.h"
#include "snapshot/state/state_format.h"

namespace raftd::snapshot {
namespace {

constexpr size_t kTopicsPerBlock = 512;

}  // namespace

/// Returns the row number of the topic, or size() if the topic does not exist.
size_t TopicTable::row_of(TopicId id) const {
    const auto row = std::partition_point(rows_.begin(), rows_.end(), [id](const Row& r) { return r.record.id < id; });
    return row != rows_.end() && row->record.id == id ? static_cast<size_t>(row - rows_.begin()) : size();
}

const TopicRecord* TopicTable::find(TopicId id) const {
    const size_t row = row_of(id);
    return row == size() ? nullptr : &rows_[row].record;
}

const TopicRecord* TopicTable::find(std::string_view name) const {
    const size_t rank = rank_of(name);
    return rank < size() && name_at(by_name_[rank]) == name ? &rows_[by_name_[rank]].record : nullptr;
}

std::string_view TopicTable::name_of(TopicId id) const {
    const size_t row = row_of(id);
    return row == size() ? std::string_view() : name_at(row);
}

size_t TopicTable::rank_of(std::string_view name) const {
    const auto is_before = [&](uint32_t row) { return name_at(row) < name; };
    return static_cast<size_t>(std::partition_point(by_name_.begin(), by_name_.end(), is_before) - by_name_.begin());
}

void TopicTable::add(std::span<const NamedTopic> topics) {
    std::vector<uint32_t> added;
    for (const NamedTopic& topic : topics) {
        added.push_back(static_cast<uint32_t>(rows_.size()));
        rows_.push_back({topic.record, static_cast<uint32_t>(names_.size()), static_cast<uint32_t>(topic.name.size())});
        names_.append(topic.name);
    }
    const auto is_less = [this](uint32_t a, uint32_t b) { return name_at(a) < name_at(b); };
    std::sort(added.begin(), added.end(), is_less);
    // Merge from the back with binary searches. std::inplace_merge would compare the name of every topic.
    by_name_.resize(rows_.size());
    auto unmoved_end = by_name_.end() - static_cast<ptrdiff_t>(added.size()), out = by_name_.end();
    for (auto row = added.rbegin(); row != added.rend(); ++row) {
        const auto after = std::upper_bound(by_name_.begin(), unmoved_end, *row, is_less);
        out = std::move_backward(after, unmoved_end, out);
        *--out = *row;
        unmoved_end = after;
    }
}

void TopicTable::remove(std::span<const TopicId> ids) {
    constexpr uint32_t kRemoved = UINT32_MAX;
    std::vector<uint32_t> new_rows(rows_.size(), kRemoved);
    uint32_t kept = 0, name_end = 0;
    auto next_id = ids.begin();
    for (size_t i = 0; i < rows_.size(); ++i) {
        const Row row = rows_[i];
        while (next_id != ids.end() && *next_id < row.record.id) ++next_id;
        if (next_id != ids.end() && *next_id == row.record.id) continue;
        std::memmove(names_.data() + name_end, names_.data() + row.name_offset, row.name_size);
        new_rows[i] = kept;
        rows_[kept++] = {row.record, name_end, row.name_size};
        name_end += row.name_size;
    }
    rows_.resize(kept);
    names_.resize(name_end);
    for (uint32_t& row : by_name_) row = new_rows[row];
    std::erase(by_name_, kRemoved);
}

bool TopicTable::add_batch(TopicId id, uint64_t position, uint32_t count, Index index) {
    const size_t row = row_of(id);
    if (row == size() || rows_[row].record.next_position != position) return false;
    rows_[row].record = {id, position + count, index};
    return true;
}

void TopicTable::encode(const std::function<void(std::string key, std::string value)>& store) const {
    for (size_t first = 0; first < size(); first += kTopicsPerBlock) {
        ByteWriter block;
        for (size_t row = first; row < std::min(first + kTopicsPerBlock, size()); ++row) {
            block.put(rows_[row].record);
            block.put_text(name_at(row));
        }
        store(state_key(kTopicKeys, rows_[first].record.id), std::string(as_text(block.view())));
    }
}

bool TopicTable::decode_block(TopicId first, std::string_view value) {
    ByteReader reader(as_bytes(value));
    std::vector<NamedTopic> topics;
    TopicId previous = rows_.empty() ? 0 : rows_.back().record.id;
    do {
        const NamedTopic topic{reader.get<TopicRecord>(), reader.get_text()};
        const bool is_empty = topic.record.next_position == 1;
        if (!reader.ok() || topic.record.id <= previous || topic.record.next_position == 0 ||
            is_empty != (topic.record.last_index == Index{}) || !check_topic_name(topic.name))
            return false;
        previous = topic.record.id;
        topics.push_back(topic);
    } while (!reader.is_at_end());
    add(topics);
    return topics.front().record.id == first;
}

bool TopicTable::is_consistent(Index applied) const {
    const auto is_same_name = [this](uint32_t a, uint32_t b) { return name_at(a) == name_at(b); };
    const auto is_applied = [applied](const Row& row) {
        return creation_index(row.record.id) <= applied && row.record.last_index <= applied;
    };
    return std::adjacent_find(by_name_.begin(), by_name_.end(), is_same_name) == by_name_.end() &&
           std::ranges::all_of(rows_, is_applied);
}

}  // namespace raftd::snapshot
