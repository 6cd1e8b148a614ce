#include "daemon/tails/indexed_tail.h"

#include <algorithm>

#include "daemon/clients/authorization.h"

namespace raftd::daemon {
namespace {

/// Returns true if a record after the first `trimmed` positions of a batch has a record time of at least `time_ms`.
bool has_record_since(const EntryHeader& batch, ByteView entry, uint64_t trimmed, uint64_t time_ms) {
    BatchReader reader(batch, entry.subspan(sizeof batch, batch.body_bytes));
    while (const std::optional<BatchRecord> record = reader.next()) {
        const int64_t found_ms =
            record_time_ms(RecordMetadata::decode(record->metadata), reader.base_time_ms(), batch.timestamp_ms);
        if (record->offset >= trimmed && std::cmp_greater_equal(found_ms, time_ms)) return true;
    }
    return false;
}

}  // namespace

std::optional<state::NamedTopic> IndexedTail::start_read(TopicRead& read) {
    Clients& clients = shared_.clients;
    const state::TopicRecord* topic = state_.topics().find(read.id);
    const std::string_view name = state_.topics().name_of(read.id);
    // A topic that is hidden from the client must look like one that does not exist.
    if (topic == nullptr || is_hidden(caller_->permissions, name))
        end_for(read, proto::TailCode::no_topic, {});
    else if (clients.authorize(*clients.find(key_.first), *caller_, Permission::read, name))
        end_for(read, proto::TailCode::denied, {});

    read.index_min = creation_index(read.id) + 1;
    return is_done_ ? std::nullopt : state_.topics().describe(read.id);
}

std::optional<state::NamedTopic> IndexedTail::refresh(TopicRead& read) {
    const std::optional<state::NamedTopic> topic = state_.topics().describe(read.id);
    if (!topic) {
        end_for(read, proto::TailCode::no_topic, {});
        return topic;
    }

    read.floor = state::floor_of(*topic, shared_.trim_point());
    read.start = state_.topic_retention().find_start(*topic, shared_.trim_point());

    // This member cannot serve the topic if its files are ahead of its state, or still have values whose tombstones the
    // other members have removed.
    if (shared_.has_later_files() || (read.floor.has_gaps && shared_.has_unswept_files())) {
        end(proto::TailCode::lagging);
        return std::nullopt;
    }

    read.floor.lsn = std::max(read.floor.lsn, Lsn{1});
    // Once compaction has passed the end of the read, only later records have the current values of some keys, so the
    // read is extended to the topic's present end.
    const bool can_extend = read.floor.has_gaps && read.stop_lsn != Lsn{} && !read.is_finished();
    if (can_extend && find_compact_before(state_, read.id) > read.stop_lsn) read.stop_at_end_of(*topic);

    if (read.is_start_open) read.position = std::max(read.position, read.floor.position);
    return topic;
}

Index IndexedTail::skip_dead_entries(const TopicRead& read, const state::NamedTopic& topic) const {
    const state::LsnRange live = state::live_range_of(topic.details, shared_.trim_point());
    if (live.empty()) return std::max(next_, topic.record.last_index + 1);
    return shared_.topic_index.skip_files(next_, live.begin, LogTime{read.by_record_time ? 0 : read.time_ms});
}

void IndexedTail::skip_unreadable(std::span<TopicRead> reads) {
    for (TopicRead& read : reads) read.may_need_unreadable = true;
    start_streaming(found_.ranges.front().last + 1);
}

void IndexedTail::search(std::span<const TopicRead> reads, std::function<void()> on_done) {
    TopicIndex::Queries queries;
    for (const TopicRead& read : reads) {
        const bool starts_at_floor = read.position < read.floor.position || (looks_back_ && read.may_have_missed());
        const Position first = starts_at_floor ? read.floor.position : read.position;
        queries.push_back({read.id, first, next_, read.by_record_time ? read.time_ms : 0, read.stop});
    }
    search_index(queries, Index{UINT64_MAX}, std::move(on_done));
}

IndexedTail::Verdict IndexedTail::judge_batch(TopicRead& read, const EntryHeader& header, ByteView entry,
                                              const Frame& frame) {
    const uint64_t trimmed = read.floor.count_dead(header);
    // A batch that starts at or before the position, or that has dead records, shows that no unreadable file had the
    // next live record.
    if (header.position <= read.position || trimmed != 0) read.may_need_unreadable = false;

    const bool is_earlier = header.position + header.record_count <= read.position;
    if (is_earlier) note_earlier_batch(read, header);
    if (is_earlier || trimmed >= header.record_count) return Verdict::skip;

    // A tail that starts at a time skips batches until one is late enough.
    if (read.time_ms != 0) {
        const bool is_late_enough = read.by_record_time ? has_record_since(header, entry, trimmed, read.time_ms)
                                                        : header.timestamp_ms >= read.time_ms;
        if (!is_late_enough) return Verdict::skip;
    }

    const Position available = header.position + trimmed;
    // Within a frame, the client passes the gaps of a compacted topic by itself. It takes the position of the frame
    // only to find the first requested record.
    const bool can_pass_in_frame = trimmed == 0 && read.time_ms == 0 && available < read.stop;
    // Any other gap must be handled between frames, so the batches collected so far are sent first.
    if (available > read.position && !(can_pass_in_frame && read.accepts_gap())) {
        if (!frame.batches.empty()) return Verdict::stop;
        if (!skip_gap(read, available)) return Verdict::stop;
    }

    return read.is_finished() ? Verdict::stop : Verdict::take;
}

/// Records that the batch `header` precedes the position of `read`. If the batch is live, so is that position.
void IndexedTail::note_earlier_batch(TopicRead& read, const EntryHeader& header) {
    if (!read.may_have_missed()) return;
    read.lsn_min = std::max(read.lsn_min, point_after(header).lsn_next);
    if (looks_back_ && read.is_live()) found_ = {};  // the next search omits the other earlier batches
}

void IndexedTail::take_batch(TopicRead& read, const EntryHeader& header, ByteView entry, Frame& frame) {
    frame.batches.push_back(entry);
    frame.bytes += entry.size();

    // A search by record time has omitted the rows that have only earlier times, which are requested from now on.
    if (read.by_record_time && read.time_ms != 0) found_ = {};

    read.position = header.position + header.record_count;
    read.is_start_open = false;
    read.time_ms = 0;
    read.lsn_min = Lsn{header.lsn_first + header.record_count};
    read.index_min = Index{header.index} + 1;
}

bool IndexedTail::skip_gap(TopicRead& read, Position available) {
    const bool is_untrimmed = read.lsn_min >= read.floor.lsn && read.position >= read.floor.position;

    // Compaction explains a gap at a position that is certainly live.
    if (read.accepts_gap()) {
        read.position = std::min(available, read.stop);
        return true;
    }

    // Otherwise the records were trimmed or cannot be found. Try the remedies before failing.
    const bool starts_at_floor = read.start.first_max == read.floor.position;
    if (read.floor.has_gaps && starts_at_floor && read.position < read.floor.position) {
        // The position is before the floor, and the floor is known to be the first live position.
        end_for(read, proto::TailCode::trimmed, read.floor.position);
    } else if (read.may_have_missed() && read.looked_back_to != read.floor.lsn) {
        // An earlier live record would prove that the position is live. Look for one, once for each floor.
        read.looked_back_to = read.floor.lsn;
        looks_back_ = true;
        search_again(Index{1});  // one pass settles the doubts of all reads
    } else if (read.may_need_unreadable) {
        end_for(read, proto::TailCode::damaged, {});
    } else if (is_untrimmed && read.uses_index) {
        // The index lacks a row. Filter the log instead; the scrubber finds and repairs the archive.
        context_.log(LogLevel::error, "topic_index_wrong")("topic", read.id)("position", read.position);
        ++shared_.topic_index.counts.misses;
        read.uses_index = false;
        search_again(read.index_min);
    } else if (is_untrimmed) {
        // The record is live, and even a scan of all entries has not found it.
        end_for(read, proto::TailCode::damaged, {});
    } else if (!read.is_start_open) {
        end_for(read, proto::TailCode::trimmed, available);
    } else {
        // The client asked for no particular position, so the tail starts at the first available one.
        read.position = available;
        return true;
    }
    return false;
}

/// Moves the tail back to the entry `from`.
void IndexedTail::search_again(Index from) {
    found_ = {};
    next_ = from;
}

}  // namespace raftd::daemon
