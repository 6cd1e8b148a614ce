#include "snapshot/key_compactor.h"

#include <algorithm>
#include <cstring>
#include <set>

#include "base/check.h"

namespace raftd::snapshot {
namespace {

constexpr size_t kFramesPerStep = 8;

}  // namespace

KeyMap::Digest KeyMap::digest_of(TopicId topic, std::string_view key) {
    hasher_.add(std::as_bytes(std::span(&topic, 1)));
    hasher_.add(as_bytes(key));
    const Sha256 hash = hasher_.finish();
    uint64_t words[2];
    std::memcpy(words, hash.data(), sizeof words);
    return {words[0], words[1]};
}

void KeyMap::add(TopicId topic, std::string_view key, Lsn lsn) { items_.emplace_back(digest_of(topic, key), lsn); }

// Sorting only when a quarter of the items are new keeps the total cost at O(n log n).
bool KeyMap::is_full() {
    if (items_.size() >= std::min(2 * sorted_ + 1024, keys_max_ + keys_max_ / 3)) sort();
    return sorted_ >= keys_max_;
}

void KeyMap::sort() {
    const auto is_before = [](const auto& a, const auto& b) {
        return std::tie(a.first, b.second) < std::tie(b.first, a.second);
    };
    std::ranges::sort(items_, is_before);  // the newest record of a key comes first
    const auto is_same_key = [](const auto& a, const auto& b) { return a.first == b.first; };
    items_.erase(std::unique(items_.begin(), items_.end(), is_same_key), items_.end());
    sorted_ = items_.size();
}

Lsn KeyMap::find(TopicId topic, std::string_view key) {
    CHECK_EQ(sorted_, items_.size());
    if (items_.empty()) return {};
    const Digest digest = digest_of(topic, key);
    const auto found = std::ranges::lower_bound(items_, digest, {}, &std::pair<Digest, Lsn>::first);
    return found != items_.end() && found->first == digest ? found->second : Lsn{};
}

KeyCompactor::KeyCompactor(std::string dir, Topics topics, int level, size_t keys_max)
    : dir_(std::move(dir)), topics_(std::move(topics)), level_(level), keys_(keys_max) {}

/// Finds the frames that have batches of the topics, and the last batch of each topic.
Result<void> KeyCompactor::select_frames(ArchiveReader& reader, bool is_mapping) {
    TRY(rows, reader.read_topic_rows());
    std::set<size_t> selected;
    last_batches_.clear();
    for (const TopicRow& row : rows) {
        const auto topic = topics_.find(row.topic);
        if (topic == topics_.end()) continue;
        last_batches_[row.topic] = row.last();
        const size_t frame = reader.frame_of(row.first);
        if (!is_mapping || (topic->second.is_mapped && reader.frame_end(frame).lsn_next > topic->second.clean))
            selected.insert(frame);
    }
    frames_.emplace(selected.begin(), selected.end());
    return {};
}

// Mapping

bool KeyCompactor::wants_to_map(const ArchiveInfo& file) {
    return !stopped_at_ && std::ranges::any_of(topics_, [&](const auto& item) {
        const CompactedTopic& topic = item.second;
        return topic.is_mapped && topic.clean < file.end.lsn_next && topic.recent_ms == LogTime{};
    });
}

Result<bool> KeyCompactor::map_step(io::Files& files, const ArchiveInfo& file) {
    TRY(reader, ArchiveReader::open(files, dir_, file));
    if (!frames_) TRY_VOID(select_frames(reader, true));
    for (size_t count = 0; count < kFramesPerStep && !frames_->empty() && !stopped_at_; ++count, frames_->pop_front()) {
        TRY(entries, reader.read_frame(frames_->front()));
        for (EntryCursor cursor(entries); const EntryHeader* header = cursor.next();) map_batch(*header, cursor.body());
    }
    if (!frames_->empty() && wants_to_map(file)) return false;
    frames_.reset();
    return true;
}

void KeyCompactor::map_batch(const EntryHeader& header, ByteView body) {
    const auto found = topics_.find(header.topic);
    if (found == topics_.end() || stopped_at_) return;
    CompactedTopic& topic = found->second;
    const Lsn first{header.lsn_first};
    if (!topic.is_mapped || first + header.record_count <= topic.clean || first >= topic.recent_lsn) return;
    if (LogTime{header.timestamp_ms} >= topic.recent_from) {
        topic.recent_lsn = first;
        topic.recent_ms = LogTime{header.timestamp_ms};
    } else if (keys_.is_full()) {
        stopped_at_ = first;
    } else {
        for (BatchReader batch(header, body); const std::optional<BatchRecord> record = batch.next();)
            if (const auto metadata = RecordMetadata::decode(record->metadata); metadata && metadata->key)
                keys_.add(header.topic, *metadata->key, first + record->offset);
    }
}

void KeyCompactor::finish_mapping(Lsn end) {
    keys_.sort();
    mapped_end_ = stopped_at_.value_or(end);
    for (const auto& [id, topic] : topics_)
        rewrite_end_ = std::max({rewrite_end_, topic.sweep_before, keys_.empty() ? Lsn{} : clean_after(topic)});
}

Lsn KeyCompactor::clean_after(const CompactedTopic& topic) const {
    return topic.is_mapped ? std::max(topic.clean, std::min(mapped_end_, topic.recent_lsn)) : topic.clean;
}

// Rewriting

void KeyCompactor::begin_rewrite(KeptTopics live) {
    CHECK(!frames_ && !writer_);
    live_ = std::move(live);
    absorbed_.clear();
    rewritten_ = {};
}

/// Returns the records that remain of a batch of one of the pass's topics.
std::vector<BatchRecord> KeyCompactor::select_records(const EntryHeader& header, BatchReader& batch) {
    const CompactedTopic& topic = topics_.at(header.topic);
    std::vector<BatchRecord> remaining;
    while (const std::optional<BatchRecord> record = batch.next()) {
        const Lsn lsn{header.lsn_first + record->offset};
        const std::optional<RecordMetadata> metadata = RecordMetadata::decode(record->metadata);
        const bool is_removable = metadata && metadata->key && LogTime{header.timestamp_ms} < topic.recent_from &&
                                  header.position + record->offset != topic.last;
        const bool is_removed = is_removable && ((metadata->is_null && lsn < topic.sweep_before) ||
                                                 keys_.find(header.topic, *metadata->key) > lsn);
        if (!is_removed) remaining.push_back(*record);
    }
    return remaining;
}

/// Returns true if the topic's next batch can account for the positions from `covered_from` to the end of this batch.
/// The last batch in a file stays even without records, because the next file is not necessarily rewritten.
bool KeyCompactor::can_absorb(const EntryHeader& header, Position covered_from) const {
    return Index{header.index} < last_batches_.at(header.topic) &&
           header.position + header.record_count - covered_from <= kAbsorbedPositionsMax / 2;
}

/// Returns true if compact_entries() would remove anything of the pass's topics from `entries`.
bool KeyCompactor::has_waste(ByteView entries) {
    for (EntryCursor cursor(entries); const EntryHeader* header = cursor.next();) {
        if (!topics_.contains(header->topic)) continue;
        BatchReader batch(*header, cursor.body());
        const size_t remaining = select_records(*header, batch).size();
        if (remaining != count_present(*header) || (remaining == 0 && can_absorb(*header, first_covered(*header))))
            return true;
    }
    return false;
}

std::string KeyCompactor::compact_entries(ByteView entries) {
    std::string out;
    for (EntryCursor cursor(entries); const EntryHeader* header = cursor.next();) {
        if (!topics_.contains(header->topic) || !live_.is_live(*header)) {  // the writer omits what is not live
            out += as_text(cursor.entry());
            continue;
        }
        BatchReader batch(*header, cursor.body());
        const std::vector<BatchRecord> remaining = select_records(*header, batch);
        Position covered_from = first_covered(*header);
        if (const auto absorbed = absorbed_.extract(header->topic); absorbed && absorbed.mapped().end == covered_from)
            covered_from = absorbed.mapped().begin;
        if (remaining.empty() && can_absorb(*header, covered_from)) {
            absorbed_[header->topic] = {covered_from, header->position + header->record_count};
            const EntryHeader gap = make_gap(point_after(*header));
            out += as_text(std::as_bytes(std::span(&gap, 1)));
        } else if (remaining.size() == count_present(*header) && covered_from == first_covered(*header)) {
            out += as_text(cursor.entry());
        } else {
            out += encode_compacted_batch(*header, covered_from, remaining, batch.base_time_ms());
        }
    }
    return out;
}

// The file is first searched for something to remove. Only then is it read again from the start and written.
Result<bool> KeyCompactor::rewrite_step(io::Files& files, const ArchiveInfo& file) {
    TRY(reader, ArchiveReader::open(files, dir_, file));
    if (!frames_) TRY_VOID(select_frames(reader, false));
    rewritten_.has_topics = !last_batches_.empty();
    for (size_t count = 0; count < kFramesPerStep && !frames_->empty(); ++count) {
        const size_t frame = frames_->front();
        frames_->pop_front();
        TRY(entries, reader.read_frame(frame));
        if (writer_) {
            TRY_VOID(writer_->add(files, reader.frames()[frame].before, as_bytes(compact_entries(entries))));
        } else if (has_waste(entries)) {
            writer_.emplace(dir_, live_, level_, UINT64_MAX, file.before);
            frames_->clear();
            while (frames_->size() < reader.frames().size()) frames_->push_back(frames_->size());
        }
    }
    if (!frames_->empty()) return false;
    frames_.reset();
    if (!writer_) return true;
    TRY(written, writer_->finish(files));
    writer_.reset();
    rewritten_.is_changed = written != file;
    if (rewritten_.is_changed) rewritten_.file = written;
    return true;
}

}  // namespace raftd::snapshot
