#include "daemon/tails/topic_tail.h"

#include <algorithm>

namespace raftd::daemon {

using proto::TailCode;
using proto::TailFrom;

TopicTail::TopicTail(TailContext& shared, const TailRequest& request, TopicId topic, uint64_t options)
    : IndexedTail(shared, request),
      from_(request.open.from),
      from_value_(request.open.value),
      to_(Position{request.open.to_lsn}),
      is_bare_name_((options & proto::kTailBareName) != 0),
      read_{.id = topic, .by_record_time = (options & proto::kTailRecordTime) != 0} {}

/// Ends the tail and returns true if the client means the entire topic, but would get only one of its partitions.
bool TopicTail::end_if_partitioned(const state::NamedTopic& topic) {
    if (!is_bare_name_ || !state_.topics().has_partitions(topic.name)) return false;
    end(TailCode::partitioned);
    return true;
}

void TopicTail::seek(uint64_t&) {
    const std::optional<state::NamedTopic> topic = start_read(read_);
    if (!topic || end_if_partitioned(*topic)) return;

    const Position next = topic->record.next_position;
    initial_end_ = next;
    initial_log_end_ = state_.point().lsn_next;

    if (from_ == TailFrom::lsn && Position{from_value_} >= next && !follows_)
        return end_at(TailCode::beyond_end, next - 1);

    switch (from_) {
        case TailFrom::lsn: read_.position = Position{from_value_}; break;
        case TailFrom::end: read_.position = next; break;
        case TailFrom::last_n: read_.position = next - std::min(from_value_, raw(next) - 1); break;
        default: read_.position = Position{1};
    }

    // Only a client that names a position can miss records. Any other start moves up to the first live record.
    read_.is_start_open = from_ != TailFrom::lsn;
    if (from_ == TailFrom::time_ms) read_.time_ms = from_value_;
    if (read_.time_ms != 0) read_.lsn_min = {};

    // A tail that does not follow ends where the topic ends now. Compaction may move that end, unless the client has
    // named a last position.
    if (!follows_) read_.stop = next;
    if (!follows_ && to_ == Position{}) read_.stop_at_end_of(*topic);
    if (to_ != Position{} && to_ < read_.stop) read_.stop = to_ + 1;
    start_streaming(read_.index_min);
}

bool TopicTail::serve(uint64_t& budget) {
    while (is_streaming()) {
        const std::optional<state::NamedTopic> topic = refresh(read_);
        if (!topic || end_if_partitioned(*topic)) return false;
        const state::TopicRecord& record = topic->record;
        next_ = skip_dead_entries(read_, *topic);

        if (read_.position >= std::min(read_.stop, record.next_position)) {
            wait_or_end(record);
            return false;
        } else if (next_ > record.last_index) {
            skip_last_positions(record);
        } else if (!can_send() || is_lingering()) {
            return false;
        } else if (budget == 0) {
            return true;
        } else if (next_ > found_.upto) {
            find_ranges();
        } else {
            read_ranges(budget);
        }
    }
    return false;
}

/// Handles a tail that has no applied records left to send.
void TopicTail::wait_or_end(const state::TopicRecord& topic) {
    // At the end of the topic, the start is settled unless the tail still waits for its start time.
    if (read_.time_ms == 0) read_.is_start_open = false;

    // Tell the client the position if it has none yet, or if the tail has passed a gap since the last frame.
    const bool has_passed_gap = read_.floor.has_gaps && !read_.is_start_open && read_.position != reported_;
    if (!is_announced_ || has_passed_gap) send({.position = read_.is_start_open ? Position{} : read_.position});

    if (read_.is_finished()) return end_at(TailCode::end, topic.next_position - 1);
    skip_to(state_.point());
}

/// Handles a tail that has passed the topic's last batch without reaching the topic's end.
void TopicTail::skip_last_positions(const state::TopicRecord& topic) {
    // Announce the requested position before passing the gap, because the client would take a later start for a trim.
    if (!is_announced_ && read_.accepts_gap() && read_.time_ms == 0) send({.position = read_.position});
    skip_gap(read_, topic.next_position);
}

void TopicTail::find_ranges() {
    if (!read_.uses_index) return select_all_entries();
    if (shared_.topic_index.needs_files(next_) && defer_read(Phase::streaming)) return;
    search({&read_, 1});
}

bool TopicTail::filter(const LogPoint& before, const std::vector<Slice>& entries, Frame& frame) {
    uint64_t previous_chain = before.chain;
    for (const Slice& slice : entries)
        for (EntryCursor cursor(slice.view()); const EntryHeader* header = cursor.next();) {
            const bool is_wanted = header->topic == read_.id && !read_.is_finished();
            const Verdict verdict = is_wanted ? judge_batch(read_, *header, cursor.entry(), frame) : Verdict::skip;
            if (verdict == Verdict::stop) return false;

            if (verdict == Verdict::take) {
                if (frame.batches.empty()) frame.position = read_.position;
                frame.descriptions.put(visible_chain(previous_chain));
                take_batch(read_, *header, cursor.entry(), frame);
            }

            previous_chain = header->chain;
            next_ = Index{header->index} + 1;
            if (read_.is_finished() || frame.bytes >= frame.bytes_max) return false;
        }
    return true;
}

void TopicTail::send(const Frame& frame) {
    const state::TopicRecord* topic = state_.topics().find(read_.id);
    if (topic == nullptr) return end(TailCode::no_topic);

    const bool is_caught_up = read_.position >= topic->next_position;
    // The first frame of a tail without `follow` reports the ends as of the seek, like that of any other tail, unless
    // compaction has moved the end of the read. Both ends must be of the same moment, because a reader concludes that
    // the topic's later records are after the log's end.
    const bool reports_seek = !is_announced_ && !follows_ && read_.stop <= initial_end_;
    const Position last_position = (reports_seek ? initial_end_ : topic->next_position) - 1;
    const Lsn last_lsn = (reports_seek ? initial_log_end_ : state_.point().lsn_next) - 1;

    const ByteView chains = frame.descriptions.view();
    const uint32_t flags = (is_caught_up ? proto::kTailCaughtUp : 0) | (read_.floor.has_gaps ? proto::kTailHasGaps : 0);
    ByteWriter fixed;
    fixed.put(proto::TopicData{static_cast<uint32_t>(sizeof(proto::TopicData) + chains.size()), flags, frame.position,
                               last_position, raw(last_lsn)});
    fixed.put_bytes(chains);
    send_batches(fixed.view(), frame);

    on_sent(frame.bytes, is_caught_up);
    reported_ = read_.position;
}

std::optional<TailWait> TopicTail::find_wait() const {
    if (!is_following_at_end()) return std::nullopt;
    return TailWait{.topics = {read_.id}};
}

void TopicTail::skip_to(const LogPoint& point) {
    next_ = point.index + 1;
    read_.index_min = next_;
    if (read_.time_ms == 0) read_.lsn_min = point.lsn_next;
}

void TopicTail::check_parked() const {
    FilteredTail::check_parked();
    const state::TopicRecord* topic = state_.topics().find(read_.id);
    CHECK(topic != nullptr && topic->last_index < next_);
}

bool TopicTail::check_invariants() const {
    CHECK(read_.time_ms == 0 || read_.is_start_open);
    CHECK_IMPLIES(read_.stop_lsn != Lsn{}, !follows_ && to_ == Position{});
    return FilteredTail::check_invariants();
}

}  // namespace raftd::daemon
