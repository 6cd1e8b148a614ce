// Places, thins and stores the size marks of topics. All members must keep the same marks, so the arithmetic uses only
// integers. Read next: state/size_marks.h.
#include "state/size_marks.h"

#include <algorithm>
#include <optional>
#include <span>

#include "base/codec.h"

namespace raftd::state {
namespace {

__extension__ using Wide = unsigned __int128;

/// A smaller topic gets no marks, which leaves them to the topics whose size matters.
constexpr uint64_t kMarkedBytesMin = 64U << 10U;
/// An error weighs as much in a topic that is smaller than this as in one of this size.
constexpr uint64_t kSmallTopicBytes = 4096;

/// Equal records between two points of a topic. `end` has a higher position than `start`.
struct Stretch {
    SizeMark start, end;

    [[nodiscard]] uint64_t bytes() const { return end.bytes_before - start.bytes_before; }
    [[nodiscard]] uint64_t records() const { return end.position - start.position; }
    [[nodiscard]] uint64_t bytes_before(Position position) const {
        return start.bytes_before + static_cast<uint64_t>(Wide{bytes()} * (position - start.position) / records());
    }
    /// Returns true if the records are more than a quarter larger than those of `other`.
    [[nodiscard]] bool has_larger_records(const Stretch& other) const {
        return Wide{bytes()} * other.records() * 4 > Wide{other.bytes()} * records() * 5;
    }
};

SizeMark end_mark_of(const NamedTopic& topic) { return {topic.record.next_position, topic.details.bytes}; }

bool precedes(const SizeMark& mark, const SizeMark& later) {
    return mark.position < later.position && mark.bytes_before <= later.bytes_before;
}

/// Removes the mark without which the size of a topic that starts at that mark is wrong by the smallest factor.
/// `newest` is the last batch of the topic, at whose start a mark will follow.
void drop_least_telling(std::vector<SizeMark>& marks, const Stretch& newest) {
    size_t best = 0;
    uint64_t best_error = 0, best_bytes = 0;
    for (size_t at = 0; at < marks.size(); ++at) {
        const Stretch merged{at != 0 ? marks[at - 1] : SizeMark{},
                             at + 1 < marks.size() ? marks[at + 1] : newest.start};
        const uint64_t actual = marks[at].bytes_before, estimated = merged.bytes_before(marks[at].position);
        const uint64_t error_bytes = std::max(actual, estimated) - std::min(actual, estimated);
        const uint64_t bytes = newest.end.bytes_before - std::max(actual, estimated) + kSmallTopicBytes;
        if (at != 0 && Wide{error_bytes} * best_bytes >= Wide{best_error} * bytes) continue;
        best = at;
        best_error = error_bytes;
        best_bytes = bytes;
    }
    marks.erase(marks.begin() + static_cast<ptrdiff_t>(best));
}

}  // namespace

uint64_t SizeMarks::bytes_from(const NamedTopic& topic, Position first) const {
    if (first <= Position{1}) return topic.details.bytes;
    if (first >= topic.record.next_position) return 0;

    Stretch around{{}, end_mark_of(topic)};
    if (const auto found = topics_.find(topic.record.id); found != topics_.end()) {
        const Marks& marks = found->second;
        const auto after = std::ranges::upper_bound(marks, first, {}, &SizeMark::position);
        if (after != marks.begin()) around.start = *std::prev(after);
        if (after != marks.end()) around.end = *after;
    }
    return topic.details.bytes - around.bytes_before(first);
}

void SizeMarks::add_batch(TopicId topic, SizeMark start, SizeMark end, const std::function<Position()>& find_first) {
    if (end.bytes_before < kMarkedBytesMin || !precedes(start, end)) return;
    const auto found = topics_.find(topic);
    if (found == topics_.end() && topics_.size() == kTopicsMax) return;

    const Stretch batch{start, end}, earlier{found != topics_.end() ? found->second.back() : SizeMark{}, start};
    if (!precedes(earlier.start, start)) return;  // the topic's first batch
    if (!batch.has_larger_records(earlier) && !earlier.has_larger_records(batch)) return;

    Marks& marks = found != topics_.end() ? found->second : topics_[topic];
    if (marks.size() == kTopicMarksMax) {
        // Of the marks among the dead records, only the last one is needed.
        if (marks[1].position <= find_first())
            marks.erase(marks.begin());
        else
            drop_least_telling(marks, batch);
    }
    marks.push_back(start);
}

void SizeMarks::cut_off(const TopicTable& topics) {
    for (auto& [id, marks] : topics_) {
        const std::optional<NamedTopic> topic = topics.describe(id);
        std::erase_if(marks, [&](const SizeMark& mark) { return !topic || !precedes(mark, end_mark_of(*topic)); });
    }
    std::erase_if(topics_, [](const auto& entry) { return entry.second.empty(); });
}

std::string SizeMarks::encode() const {
    ByteWriter writer;
    for (const auto& [id, marks] : topics_) {
        writer.put(id);
        writer.put_text(as_text(std::as_bytes(std::span(marks))));
    }
    return std::string(as_text(writer.view()));
}

bool SizeMarks::decode(std::string_view value) {
    for (ByteReader reader(as_bytes(value)); !reader.remaining().empty();) {
        const auto topic = reader.get<TopicId>();
        const std::string_view encoded = reader.get_text();
        const size_t count = encoded.size() / sizeof(SizeMark);
        const bool has_valid_size = count != 0 && count <= kTopicMarksMax && encoded.size() % sizeof(SizeMark) == 0;
        if (!reader.ok() || !has_valid_size) return false;
        if (topics_.size() == kTopicsMax || topics_.contains(topic)) return false;

        Marks& marks = topics_[topic];
        for (ByteReader items(as_bytes(encoded)); marks.size() < count;) marks.push_back(items.get<SizeMark>());
    }
    return !topics_.empty();
}

bool SizeMarks::is_consistent(const TopicTable& topics) const {
    for (const auto& [id, marks] : topics_) {
        SizeMark previous;
        for (const SizeMark& mark : marks) {
            if (!precedes(previous, mark)) return false;
            previous = mark;
        }
        const std::optional<NamedTopic> topic = topics.describe(id);
        if (!topic || !precedes(previous, end_mark_of(*topic))) return false;
    }
    return true;
}

}  // namespace raftd::state
