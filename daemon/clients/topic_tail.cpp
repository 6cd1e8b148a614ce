// The parts of TailService that serve a tail of one topic (P11).
//
// Such a tail reads only applied entries, so the state always tells which positions exist. The state does not tell
// which positions were trimmed. The tail finds that out when the first untrimmed record has a higher position than
// expected.
#include "daemon/clients/tail_service.h"
#include "proto/frame.h"

namespace raftd::daemon {

/// Converts the requested start to a position. Does nothing until the read index is applied.
void TailService::seek_topic(Tail& tail) {
    using proto::TailFrom;
    TopicTail& read = *tail.topic;
    if (tail.read_index > state_.applied()) return;
    const snapshot::TopicRecord* topic = state_.topics().find(read.id);
    if (topic == nullptr) return end(tail, proto::TailCode::no_topic);
    const Position next = tail.initial_end = topic->next_position;
    if (tail.from == TailFrom::lsn && Position{tail.value} >= next && !tail.follow)
        return end(tail, proto::TailCode::beyond_end, next - 1);
    switch (tail.from) {
        case TailFrom::lsn: read.position = Position{tail.value}; break;
        case TailFrom::end: read.position = next; break;
        case TailFrom::last_n: read.position = next - std::min(tail.value, raw(next) - 1); break;
        default: read.position = Position{1};
    }
    read.is_start_open = tail.from != TailFrom::lsn;
    if (tail.from == TailFrom::time_ms) read.time_ms = tail.value;
    if (read.time_ms != 0) read.lsn_min = {};
    if (!tail.follow) read.stop = next;
    if (read.to != Position{} && read.to < read.stop) read.stop = read.to + 1;
    read.index_min = topic_index_.make_query(read.id, read.position, read.time_ms).from;
    start_streaming(tail, read.index_min);
}

/// Returns true if the tail could make more progress with more `budget`.
bool TailService::serve_topic(Tail& tail, uint64_t& budget) {
    TopicTail& read = *tail.topic;
    while (tail.phase == Phase::streaming && !tail.done) {
        const snapshot::TopicRecord* topic = state_.topics().find(read.id);
        if (topic == nullptr) {
            end(tail, proto::TailCode::no_topic);
        } else if (read.position >= std::min(read.stop, topic->next_position)) {
            wait_or_end_topic(tail, *topic);
            return false;
        } else if (std::max(tail.next, reader_.base().index + 1) > topic->last_index) {
            skip_topic_gap(tail, topic->next_position);
        } else if (tail.credit == 0 || !can_send(tail) || context_.now < tail.linger_until) {
            return false;
        } else if (budget == 0) {
            return true;
        } else if (select_topic_range(tail)) {
            read_topic(tail, budget);
        } else if (tail.next <= topic->last_index) {
            find_topic_ranges(tail);
        }
    }
    return false;
}

/// Handles a tail that has no applied records left to send.
void TailService::wait_or_end_topic(Tail& tail, const snapshot::TopicRecord& topic) {
    TopicTail& read = *tail.topic;
    if (read.time_ms == 0) read.is_start_open = false;
    if (!tail.announced) send_topic(tail, {read.is_start_open ? Position{} : read.position, {}, {}, {}});
    if (read.position >= read.stop) return end(tail, proto::TailCode::end, topic.next_position - 1);
    tail.next = read.index_min = state_.applied() + 1;
    if (read.time_ms == 0) read.lsn_min = state_.point().lsn_next;
}

/// Advances the tail to the next range that the index has returned. Returns false if no range remains.
bool TailService::select_topic_range(Tail& tail) {
    TopicRanges& found = tail.topic->found;
    tail.next = std::max(tail.next, reader_.base().index + 1);
    while (!found.ranges.empty() && found.ranges.front().last < tail.next) found.ranges.pop_front();
    tail.next = std::max(tail.next, found.ranges.empty() ? found.upto + 1 : found.ranges.front().first);
    return !found.ranges.empty();
}

void TailService::find_topic_ranges(Tail& tail) {
    TopicTail& read = *tail.topic;
    if (!read.uses_index) {
        read.found = {{{tail.next, state_.applied()}}, state_.applied()};
        return;
    }
    tail.phase = Phase::reading;
    topic_index_.find({read.id, read.position, tail.next},
                      [this, key = tail.key, generation = tail.generation](TopicRanges found) {
                          Tail* waiting = find(key, generation);
                          if (waiting == nullptr) return;
                          waiting->topic->found = std::move(found);
                          waiting->phase = Phase::streaming;
                      });
}

/// Sends one frame from the ranges that are in memory, or starts reading the next range from files.
void TailService::read_topic(Tail& tail, uint64_t& budget) {
    const std::deque<IndexRange>& ranges = tail.topic->found.ranges;
    if (!reader_.is_in_memory(tail.next)) {
        tail.phase = Phase::reading;
        // The read may stop short of the range's end. The credit does not limit it, because most entries may be
        // filtered out; filter_topic() enforces the credit instead.
        return read(tail, {wal::ReadRequest::By::index, raw(tail.next), UINT64_MAX, ranges.front().last});
    }
    TopicFrame frame;
    for (bool has_room = true; has_room && budget != 0 && select_topic_range(tail);) {
        std::vector<Slice> entries;
        if (!reader_.read_from_memory(tail.next, ranges.front().last, kFrameBytesMax, entries)) break;
        for (const Slice& slice : entries) budget -= std::min<uint64_t>(budget, slice.size());
        has_room = filter_topic(tail, replica_.buffer().point_at(tail.next - 1)->chain, entries, frame) &&
                   frame.bytes < kFrameBytesMax;
    }
    if (!frame.batches.empty()) send_topic(tail, frame);
}

/// After a read that found no entries, serve_topic() tries again or discovers that the entries were trimmed.
void TailService::on_topic_read(Tail& tail, const wal::ReadResult& result) {
    tail.phase = Phase::streaming;
    if (result.code != wal::ReadCode::ok) return;
    TopicFrame frame;
    filter_topic(tail, result.before.chain, {result.entries}, frame);
    if (!frame.batches.empty()) send_topic(tail, frame);
}

/// Adds the requested batches among `entries` to `frame` and advances the tail. The entries start at `tail.next` and
/// follow an entry with `previous_chain`. Returns false if no more batches may be added to the frame.
bool TailService::filter_topic(Tail& tail, uint64_t previous_chain, const std::vector<Slice>& entries,
                               TopicFrame& frame) {
    frame.owners.insert(frame.owners.end(), entries.begin(), entries.end());
    for (const Slice& slice : entries)
        for (EntryCursor cursor(slice.view()); const EntryHeader* header = cursor.next();) {
            if (header->topic == tail.topic->id &&
                !add_topic_batch(tail, *header, previous_chain, cursor.entry(), frame))
                return false;
            previous_chain = header->chain;
            tail.next = Index{header->index} + 1;
            if (tail.topic->position >= tail.topic->stop || frame.bytes >= tail.credit) return false;
        }
    return true;
}

/// Adds a batch of the tail's topic to `frame` if it has a requested record. Returns false if the tail cannot proceed
/// past this batch in the same frame.
bool TailService::add_topic_batch(Tail& tail, const EntryHeader& header, uint64_t previous_chain, ByteView entry,
                                  TopicFrame& frame) {
    TopicTail& read = *tail.topic;
    const Position end_position = header.position + header.record_count;
    const uint64_t trimmed = raw(first_lsn()) - std::min(raw(first_lsn()), header.lsn_first);
    if (end_position <= read.position || trimmed >= header.record_count || header.timestamp_ms < read.time_ms)
        return true;
    const Position available = header.position + trimmed;
    if (available > read.position && (!frame.batches.empty() || !skip_topic_gap(tail, available))) return false;
    if (read.position >= read.stop) return false;
    if (frame.batches.empty()) frame.position = read.position;
    frame.previous_chains.push_back(previous_chain);
    frame.batches.push_back(entry);
    frame.bytes += entry.size();
    read.position = end_position;
    read.is_start_open = false;
    read.time_ms = 0;
    read.lsn_min = Lsn{header.lsn_first + header.record_count};
    read.index_min = Index{header.index} + 1;
    return true;
}

/// Handles missing records between the tail's position and the position `available`. Returns true if the tail now
/// continues at `available`. Otherwise the tail has ended or will search again.
bool TailService::skip_topic_gap(Tail& tail, Position available) {
    TopicTail& read = *tail.topic;
    const bool is_untrimmed = read.lsn_min >= first_lsn();
    if (is_untrimmed && std::exchange(read.uses_index, false)) {
        // The index lacks a row. Filter the log instead; the scrubber finds and repairs the archive.
        context_.log(LogLevel::error, "topic_index_wrong")("topic", read.id)("position", read.position);
        ++topic_index_.counts.misses;
        read.found = {};
        tail.next = read.index_min;
    } else if (is_untrimmed) {
        end(tail, proto::TailCode::damaged);
    } else if (!read.is_start_open) {
        end(tail, proto::TailCode::trimmed, available);
    } else {
        read.position = available;
        return true;
    }
    return false;
}

void TailService::send_topic(Tail& tail, const TopicFrame& frame) {
    const TopicTail& read = *tail.topic;
    const snapshot::TopicRecord* topic = state_.topics().find(read.id);
    if (topic == nullptr) return end(tail, proto::TailCode::no_topic);
    const bool is_caught_up = read.position >= topic->next_position;
    // The first frame of a tail without `follow` reports the end as of seek_topic(), like that of any other tail.
    const Position last_position = (tail.announced || tail.follow ? topic->next_position : tail.initial_end) - 1;
    const ByteView chains = std::as_bytes(std::span(frame.previous_chains));
    ByteWriter fixed;
    fixed.put(proto::TopicData{static_cast<uint32_t>(sizeof(proto::TopicData) + chains.size()),
                               is_caught_up ? proto::kTailCaughtUp : 0, frame.position, last_position,
                               raw(state_.point().lsn_next) - 1});
    fixed.put_bytes(chains);
    clients_.send(tail.key.first,
                  proto::make_frame_prefix(proto::FrameType::tail_data, tail.key.second, fixed.view(), frame.bytes));
    if (frame.bytes != 0) {
        const Slice batches = Chunk::allocate(static_cast<uint32_t>(frame.bytes));
        std::byte* out = batches.data();
        for (ByteView batch : frame.batches) out = std::ranges::copy(batch, out).out;
        clients_.send(tail.key.first, batches);
    }
    on_sent(tail, frame.bytes, is_caught_up);
}

}  // namespace raftd::daemon
