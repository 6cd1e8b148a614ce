#include "state/position_marks.h"

#include <algorithm>

#include "base/check.h"
#include "base/codec.h"
#include "state/state_format.h"

namespace raftd::state {
namespace {

constexpr uint64_t kMarkedTopicBytes = 144;  // estimated: two tree nodes and one allocation
constexpr size_t kMarkBlockBytes = 64u << 10;

/// Removes the mark whose neighbors are closest in time, and then in LSNs. A floor is least likely to fall between
/// those, and passes them soonest. Removes the last mark if none has two neighbors.
void drop_least_useful(std::vector<PositionMark>& marks) {
    size_t best = marks.size() - 1;
    std::pair<uint64_t, uint64_t> shortest(UINT64_MAX, UINT64_MAX);
    for (size_t at = 1; at + 1 < marks.size(); ++at) {
        const PositionMark &before = marks[at - 1], &after = marks[at + 1];
        const std::pair span(raw(after.time_ms) - raw(before.time_ms), raw(after.lsn) - raw(before.lsn));
        if (span >= shortest) continue;
        shortest = span;
        best = at;
    }
    marks.erase(marks.begin() + static_cast<ptrdiff_t>(best));
}

}  // namespace

std::span<const PositionMark> PositionMarks::of(TopicId topic) const {
    const auto found = topics_.find(topic);
    if (found == topics_.end()) return {};
    return found->second;
}

void PositionMarks::add(TopicId topic, const PositionMark& mark, Lsn floor) {
    Marks& marks = topics_[topic];
    const size_t previous_count = marks.size();

    // The last mark before the floor stays, because its run may have the first live record.
    const auto is_passed = [&](const PositionMark& each) { return each.previous_end <= floor; };
    const auto ahead = std::ranges::partition_point(marks, is_passed);
    if (ahead != marks.begin()) marks.erase(marks.begin(), std::prev(ahead));

    if (marks.size() == kTopicMarksMax) drop_least_useful(marks);
    marks.push_back(mark);
    recount(topic, marks, previous_count);
    if (count_ <= kMarksMax) return;

    // All topics together have too many marks, so the topic with the most gives up one.
    const auto [count, largest] = *by_count_.rbegin();
    Marks& thinned = topics_.at(largest);
    drop_least_useful(thinned);
    recount(largest, thinned, count);
}

void PositionMarks::remove(TopicId topic) {
    const auto found = topics_.find(topic);
    if (found == topics_.end()) return;

    const size_t previous_count = found->second.size();
    found->second.clear();
    recount(topic, found->second, previous_count);
}

/// Accounts for a change of `marks`, which belong to `topic`. Destroys them if they are empty.
void PositionMarks::recount(TopicId topic, Marks& marks, size_t previous_count) {
    if (marks.size() != previous_count) {
        count_ = count_ - previous_count + marks.size();
        by_count_.erase({previous_count, topic});
        if (!marks.empty()) by_count_.emplace(marks.size(), topic);
    }

    if (marks.empty())
        topics_.erase(topic);
    else if (marks.capacity() > 2 * marks.size())
        marks.shrink_to_fit();
}

void PositionMarks::cut_off(const TopicTable& topics) {
    for (auto next = topics_.begin(); next != topics_.end();) {
        auto& [id, marks] = *next;
        // Advance first, because recount() may erase the current element.
        ++next;
        const TopicRecord* topic = topics.find(id);
        const Position end = topic != nullptr ? topic->next_position : Position{};
        const size_t previous_count = marks.size();
        std::erase_if(marks, [&](const PositionMark& mark) { return mark.position >= end; });
        recount(id, marks, previous_count);
    }
}

bool PositionMarks::check_invariants() const {
    CHECK_EQ(by_count_.size(), topics_.size());
    CHECK(by_count_.empty() || by_count_.rbegin()->first <= kTopicMarksMax);
    CHECK_LE(count_, kMarksMax);
    return true;
}

uint64_t PositionMarks::memory_bytes() const {
    return count_ * 2 * sizeof(PositionMark) + topics_.size() * kMarkedTopicBytes;
}

uint64_t PositionMarks::memory_bytes_max() { return kMarksMax * (2 * sizeof(PositionMark) + kMarkedTopicBytes); }

void PositionMarks::encode(const std::function<void(std::string key, std::string value)>& store) const {
    for (auto next = topics_.begin(); next != topics_.end();) {
        const TopicId first = next->first;
        ByteWriter block;
        for (; next != topics_.end() && block.view().size() < kMarkBlockBytes; ++next) {
            block.put(next->first);
            block.put_text(as_text(std::as_bytes(std::span(next->second))));
        }
        store(state_key(kPositionMarkKeys, raw(first)), std::string(as_text(block.view())));
    }
}

bool PositionMarks::decode_block(TopicId first, std::string_view value) {
    for (ByteReader block(as_bytes(value)); !block.remaining().empty();) {
        const auto topic = block.get<TopicId>();
        const std::string_view encoded = block.get_text();
        const size_t count = encoded.size() / sizeof(PositionMark);
        const bool has_valid_size = count != 0 && count <= kTopicMarksMax && encoded.size() % sizeof(PositionMark) == 0;
        if (!block.ok() || !has_valid_size || topics_.contains(topic)) return false;

        Marks& marks = topics_[topic];
        for (ByteReader reader(as_bytes(encoded)); marks.size() < count;) marks.push_back(reader.get<PositionMark>());
        recount(topic, marks, 0);
    }
    return topics_.contains(first) && count_ <= kMarksMax;
}

bool PositionMarks::is_consistent(const TopicTable& topics) const {
    for (const auto& [id, marks] : topics_) {
        const TopicRecord* topic = topics.find(id);
        if (topic == nullptr || marks.back().position > topic->next_position) return false;

        PositionMark previous;
        for (const PositionMark& mark : marks) {
            const bool has_ordered_lsns = previous.lsn <= mark.lsn && previous.previous_end <= mark.previous_end;
            if (!has_ordered_lsns || mark.position < previous.position) return false;
            previous = mark;
        }
    }
    return true;
}

}  // namespace raftd::state
