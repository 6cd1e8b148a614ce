// The parts of TailStream that verify the data frames of each kind of tail. A frame is buffered only if all of its
// entries are intact and continue what the tail has received. Otherwise the tail moves to another member.
// client/session/tail_stream.cpp opens the streams and decodes the buffered entries.
#include <algorithm>

#include "base/pattern.h"
#include "client/session/tail_stream.h"
#include "proto/frame.h"

namespace raftd::client {
namespace {

/// A tail of a pattern forgets its topics at this number, which only the IDs of deleted topics can reach.
constexpr size_t kTopicEndsMax = 1u << 17;

/// Parses the topic names of a frame into `out`. Returns false if they are malformed.
bool parse_topic_names(ByteView bytes, std::vector<std::pair<TopicId, std::string_view>>& out) {
    for (ByteReader names(bytes); !names.is_at_end();) {
        out.push_back({names.get<TopicId>(), names.get_text()});
        if (!names.ok() || !check_topic_name(out.back().second)) return false;
    }
    return true;
}

/// Checks an entry that arrives without its predecessor in the log.
EntryError check_filtered_entry(const EntryHeader& header, ByteView body, uint64_t previous_chain) {
    if (is_compacted(header)) return check_compacted_batch(header, body);
    if (header.chain != chain_after(previous_chain, header)) return EntryError::chain_mismatch;
    const EntryError violation = check_header_format(header);
    return violation != EntryError::none ? violation : check_body(header, body);
}

}  // namespace

const char* TailStream::check_position(const proto::TailData& data) {
    // A stream that resumes by LSN may repeat records, because a batch is always sent in full.
    if (received_.resumes_by_lsn)
        return data.prev_lsn_next > raw(received_.log_point->lsn_next) ? "the entries start after the requested LSN"
                                                                       : nullptr;

    if (received_.log_point) {
        if (data.prev_index != raw(received_.log_point->index) ||
            data.prev_lsn_next != raw(received_.log_point->lsn_next))
            return "the entries are not contiguous with the previous ones";
        if (data.prev_term != raw(received_.log_point->term) || data.prev_chain != received_.log_point->chain)
            return "the entries belong to a different log history";
        return nullptr;
    }

    if (tail_options_.from.number() && data.prev_lsn_next > raw(next_))
        return "the entries start after the requested LSN";
    return nullptr;
}

const char* TailStream::check_entries(ByteView entries) {
    EntryCursor cursor(entries);
    LogPoint point = *received_.log_point;
    while (const EntryHeader* header = cursor.next()) {
        EntryError violation = check_header_format(*header);
        if (violation == EntryError::none) violation = check_continuity(point, *header);
        if (violation == EntryError::none) violation = check_body(*header, cursor.body());
        if (violation != EntryError::none) return text_of(violation);
        point = point_after(*header);
    }

    if (cursor.remaining() != 0) return text_of(EntryError::truncated);
    received_.log_point = point;
    return nullptr;
}

/// Uses the first frame of a tail of the entire log to convert the start `first`, `end` or `last` to a position.
void TailStream::resolve_start(const proto::TailData& data) {
    first_ = Position{data.first_lsn};
    const Location& from = tail_options_.from;
    if (next_ != Position{} || reads_commands() || from.time_ms()) return;

    const Position sent{data.prev_lsn_next}, end{data.commit_lsn + 1};
    Position start = from == From::end() ? end : sent;
    if (const auto count = from.count()) start = std::max(sent, end - std::min(*count, data.commit_lsn));
    next_ = std::max(start, first_);
}

/// Returns true while the tail reads the topic's first available position, which it does before it seeks a time.
bool TailStream::is_finding_first() const {
    return tail_options_.with_trim_check && topic_.id != kNoTopic && tail_options_.from.time_ms() &&
           first_ == Position{};
}

/// Sets trimmed_before_ for a tail that starts at `start`. `last` is the last position at that time.
void TailStream::check_start(Position start, Position last) {
    if (reads_commands()) return;
    const Location& from = tail_options_.from;
    const bool is_clipped = from == From::first() || (from.count() && last + 1 - start < *from.count()) ||
                            (from.time_ms() && start <= first_);
    if (is_clipped && start > Position{1}) trimmed_before_ = start;
}

/// Validates and queues a frame of consecutive log entries. The first such frame determines where the tail starts.
void TailStream::on_data(Slice payload, Instant now) {
    proto::TailData data;
    if (!proto::read_fixed(payload.view(), data)) return on_invalid_data("malformed frame", now);

    // The start is still in the future. Such a frame has no entries and does not set the position of the stream.
    if ((data.flags & proto::kTailWaiting) != 0) {
        last_ = Position{data.commit_lsn};
        stream_.is_caught_up = true;
        progress_.corrupt_since = kDistantPast;
        return;
    }

    if (const char* violation = check_position(data)) return on_invalid_data(violation, now);
    uint32_t header_bytes = proto::fixed_size(payload.view());
    ByteView entries = payload.view().subspan(header_bytes);
    QueuedFrame frame{payload, entries, payload.size() - sizeof data};
    if (tail_options_.with_topic_names &&
        !parse_topic_names(payload.view().first(header_bytes).subspan(sizeof data), frame.topic_names))
        return on_invalid_data("malformed frame", now);

    // The entries must continue the hash chain of the earlier ones. If there is no such point to continue, the chain
    // starts at the entry that the frame names as its predecessor.
    const std::optional<LogPoint> previous = received_.log_point;
    const bool first = !received_.log_point;
    if (first || received_.resumes_by_lsn)
        received_.log_point =
            LogPoint{Index{data.prev_index}, Term{data.prev_term}, data.prev_chain, Lsn{data.prev_lsn_next}, {}};
    if (first) {
        resolve_start(data);
        check_start(std::max({next_, first_, Position{data.prev_lsn_next}}), Position{data.commit_lsn});
        if (tail_options_.from.number() && first_ > next_) return fail_trimmed(first_);
    }

    if (const char* violation = check_entries(entries)) {
        received_.log_point = previous;
        return on_invalid_data(violation, now);
    }

    received_.resumes_by_lsn = false;
    pool_.record_commit(data.commit_lsn);
    enqueue(std::move(frame), Position{data.commit_lsn}, data.flags, now);
}

/// Checks that `entries` continue the topic at `data.position`, and records them as received. Returns a
/// description of the violation, or nullptr.
const char* TailStream::check_topic_entries(const proto::TopicData& data, ByteView chains, ByteView entries) {
    // The frame must start where the tail has stopped. A compacted topic may skip positions, and a tail that starts at
    // a time has no position until a record with that time exists.
    const Position expected = received_.topic_position != Position{} ? received_.topic_position : next_;
    const bool may_lack_start = entries.empty() && tail_options_.from.time_ms();
    const bool has_gaps = (data.flags & proto::kTailHasGaps) != 0;
    const bool continues = data.position == expected || (has_gaps && data.position > expected);
    if (expected != Position{} ? !continues : data.position == Position{} && !may_lack_start)
        return "the entries do not start at the requested position";

    Position position = data.position;
    ByteReader previous_chains(chains);
    EntryCursor cursor(entries);
    while (const EntryHeader* header = cursor.next()) {
        const EntryError violation = check_filtered_entry(*header, cursor.body(), previous_chains.get<uint64_t>());
        if (violation != EntryError::none) return text_of(violation);

        const Position first = header->position, end = first + header->record_count;
        if (has_gaps) position = std::max(position, first);
        const bool covers_position = first <= position && position < end;
        // Only the first batch may begin before the position, because a batch is always sent in full.
        const bool is_contiguous = position == first || position == data.position;
        if (header->topic != topic_.id || !covers_position || !is_contiguous)
            return "the entries are not contiguous with the previous ones";
        position = end;
    }

    if (cursor.remaining() != 0 || !previous_chains.is_at_end()) return text_of(EntryError::truncated);
    received_.topic_position = position;
    return nullptr;
}

/// Validates and queues a frame of one topic's batches. A stream that only looks for the first position ends here.
void TailStream::on_topic_data(Slice payload, Instant now) {
    proto::TopicData data;
    if (!proto::read_fixed(payload.view(), data)) return on_invalid_data("malformed frame", now);

    if (is_finding_first()) {
        if (data.position == Position{}) return on_invalid_data("the first position is 0", now);
        first_ = data.position;
        topic_.is_confirmed = true;
        check_start(data.last_position + 1, data.last_position);  // in case all records were trimmed
        return close();
    }

    const ByteView chains = payload.view().first(data.size).subspan(sizeof data),
                   entries = payload.view().subspan(data.size);
    if (const char* violation = check_topic_entries(data, chains, entries)) return on_invalid_data(violation, now);

    if (next_ == Position{}) {
        next_ = data.position;
        check_start(next_, data.last_position);
    }

    topic_.is_confirmed = true;
    topic_.caught_up_lsn = Lsn{data.last_lsn};
    topic_.has_gaps |= (data.flags & proto::kTailHasGaps) != 0;
    pool_.record_commit(data.last_lsn);
    if (topic_.has_gaps) received_.compacted_last = std::max(received_.compacted_last, data.last_position);

    enqueue({.frame = std::move(payload), .entries = entries, .bytes = entries.size(), .start = data.position},
            data.last_position, data.flags, now);
    if (buffer_.frames.empty()) next_ = std::max(next_, received_.topic_position);
}

/// Checks that the entries of `frame` are in log order and continue their topics, and records them as received. Returns
/// a description of the violation, or nullptr.
const char* TailStream::check_pattern_entries(const proto::PatternData& data, const QueuedFrame& frame) {
    // A pattern spans several topics, so the positions of its tail are LSNs.
    Lsn next = as_lsn(std::max(received_.topic_position, next_));
    if (data.next < next) return "the entries do not start at the requested position";

    const Pattern pattern = Pattern::parse(scope().name()).value();  // see check_pattern_start()
    std::vector<std::pair<Position, Lsn>> ends;                      // for each of frame.topic_names
    for (const auto& [id, name] : frame.topic_names) {
        if (!pattern.covers(name)) return "a topic does not match the pattern";
        const auto known = received_.topic_ends.find(id);
        ends.push_back(known != received_.topic_ends.end() ? known->second : std::pair<Position, Lsn>());
    }

    ByteReader batches = frame.pattern_batches;
    EntryCursor cursor(frame.entries);
    while (const EntryHeader* header = cursor.next()) {
        const auto batch = batches.get<proto::PatternBatch>();
        const EntryError violation = check_filtered_entry(*header, cursor.body(), batch.previous_chain);
        if (violation != EntryError::none) return text_of(violation);

        const auto name = std::ranges::lower_bound(frame.topic_names, std::pair(header->topic, std::string_view()));
        if (name == frame.topic_names.end() || name->first != header->topic) return "a topic has no name";
        auto& [end, end_lsn] = ends[static_cast<size_t>(name - frame.topic_names.begin())];

        // The positions of a topic must be consecutive. They may jump only at the first batch that the tail sees of the
        // topic, across an accepted loss, or after compaction.
        const Lsn lsn{header->lsn_first + batch.skipped};
        const Position position = header->position + batch.skipped;
        const bool may_skip = end == Position{} || end_lsn < data.accepted_loss || batch.may_follow_gap != 0;
        const bool is_lsn_in_range = next <= lsn && lsn < data.next;
        const bool is_contiguous = position == end || (position > end && may_skip);
        if (batch.skipped >= header->record_count || !is_lsn_in_range || !is_contiguous)
            return "the entries are not contiguous with the previous ones";

        end = header->position + header->record_count;
        next = end_lsn = point_after(*header).lsn_next;

        // The records that superseded the omitted ones may be as late as the sender's last LSN, so the tail must not
        // end on a member that is behind that LSN. See is_behind_compaction().
        if (batch.may_follow_gap != 0)
            received_.compacted_last = std::max(received_.compacted_last, as_position(data.last));
    }
    if (cursor.remaining() != 0 || !batches.is_at_end()) return text_of(EntryError::truncated);

    // The ends are recorded only now, so that a rejected frame does not move them. Forgetting them bounds the memory,
    // and only allows each topic one unchecked jump.
    if (received_.topic_ends.size() >= kTopicEndsMax) received_.topic_ends.clear();
    for (size_t i = 0; i < ends.size(); ++i) received_.topic_ends[frame.topic_names[i].first] = ends[i];
    return nullptr;
}

void TailStream::on_pattern_data(Slice payload, Instant now) {
    proto::PatternData data;
    if (!proto::read_fixed(payload.view(), data)) return on_invalid_data("malformed frame", now);

    const ByteView details = payload.view().first(data.size).subspan(sizeof data);
    const size_t batch_bytes = data.batch_count * sizeof(proto::PatternBatch);
    QueuedFrame frame{payload, payload.view().subspan(data.size), payload.size() - sizeof data};
    if (batch_bytes > details.size() || !parse_topic_names(details.subspan(batch_bytes), frame.topic_names))
        return on_invalid_data("malformed frame", now);
    frame.pattern_batches = ByteReader(details.first(batch_bytes));

    if (tail_options_.from.number() && data.accepted_loss != accepted_loss())
        return on_invalid_data("the member accepted a loss of records", now);
    if (const char* violation = check_pattern_entries(data, frame)) return on_invalid_data(violation, now);

    // A member that searches for the last records of a key reports that it is at work, without a position.
    const bool is_searching = data.next == Lsn{} && tail_options_.from.count();
    if (as_position(data.next) > received_.topic_position || is_searching) note_progress(now);
    if (is_searching) progress_.transfer_at = now;
    received_.topic_position = as_position(data.next);
    tail_options_.accepted_loss = data.accepted_loss;
    tail_options_.as_of = data.as_of;
    // The number that accepts a loss can exceed the end of the log.
    if ((data.flags & proto::kTailClipped) != 0)
        trimmed_before_ = as_position(std::min(data.accepted_loss, data.last + 1));

    pool_.record_commit(raw(data.last));
    enqueue(std::move(frame), as_position(data.last), data.flags, now);
    if (buffer_.frames.empty()) next_ = received_.topic_position;
}

/// Checks that each entry of `frame` continues one of the tail's topics, and records the entries as received. Returns a
/// description of the violation, or nullptr.
const char* TailStream::check_set_entries(const QueuedFrame& frame, ByteView last_positions) {
    // The checks advance a copy, so that an invalid frame changes nothing.
    std::vector<TopicProgress> topics = tail_options_.topics;
    ByteReader batches = frame.pattern_batches, lasts(last_positions);
    EntryCursor cursor(frame.entries);
    while (const EntryHeader* header = cursor.next()) {
        const auto batch = batches.get<proto::PatternBatch>();
        const EntryError violation = check_filtered_entry(*header, cursor.body(), batch.previous_chain);
        if (violation != EntryError::none) return text_of(violation);

        const auto topic = std::ranges::lower_bound(topics, header->topic, {}, &TopicProgress::id);
        if (topic == topics.end() || topic->id != header->topic) return "a topic was not requested";

        const Position end = header->position + header->record_count;
        const Position first = header->position + batch.skipped;
        const bool is_contiguous = first == topic->next || (first > topic->next && batch.may_follow_gap != 0);
        if (first >= end || !is_contiguous) return "the entries are not contiguous with the previous ones";

        topic->next = end;
        topic->last = lasts.get<Position>();
    }
    if (cursor.remaining() != 0 || !batches.ok() || !batches.is_at_end()) return text_of(EntryError::truncated);

    tail_options_.topics = std::move(topics);
    return nullptr;
}

/// Advances the compacted topics of a set whose last positions have no record.
void TailStream::on_set_gaps(ByteView ends, Instant now) {
    std::vector<TopicProgress> topics = tail_options_.topics;
    for (ByteReader reader(ends); !reader.is_at_end();) {
        const auto end = reader.get<proto::TopicStart>();
        const auto topic = std::ranges::lower_bound(topics, end.topic, {}, &TopicProgress::id);
        const bool is_requested_topic = reader.ok() && topic != topics.end() && topic->id == end.topic;
        if (!is_requested_topic || end.position <= topic->next) return on_invalid_data("malformed frame", now);

        topic->next = end.position;
        topic->last = std::max(topic->last, end.position - 1);
    }
    tail_options_.topics = std::move(topics);
}

void TailStream::on_set_data(Slice payload, Instant now) {
    proto::TopicSetData data;
    if (!proto::read_fixed(payload.view(), data)) return on_invalid_data("malformed frame", now);
    const ByteView details = payload.view().first(data.size).subspan(sizeof data);
    if (data.gap_count != 0) return on_set_gaps(details, now);

    // Each entry has one PatternBatch and one last position. All PatternBatches come first.
    const size_t batch_bytes =
        details.size() / (sizeof(proto::PatternBatch) + sizeof(Position)) * sizeof(proto::PatternBatch);
    QueuedFrame frame{payload, payload.view().subspan(data.size), payload.size() - sizeof data};
    frame.pattern_batches = ByteReader(details.first(batch_bytes));

    if (const char* violation = check_set_entries(frame, details.subspan(batch_bytes)))
        return on_invalid_data(violation, now);

    pool_.record_commit(raw(data.last));
    enqueue(std::move(frame), as_position(data.last), 0, now);
}

/// Checks that `frame` continues the tail, and that its entries are in log order and within its range. Returns a
/// description of the violation, or nullptr.
const char* TailStream::check_sparse_entries(const proto::SparseData& data, const QueuedFrame& frame) const {
    const Lsn expected = received_.log_point ? received_.log_point->lsn_next : as_lsn(next_);
    if (expected != Lsn{} ? data.start != expected : data.start == Lsn{})
        return "the entries do not start at the requested LSN";
    if (data.next < data.start) return "malformed frame";

    Lsn next = data.start;
    ByteReader batches = frame.pattern_batches;
    EntryCursor cursor(frame.entries);
    while (const EntryHeader* header = cursor.next()) {
        const auto batch = batches.get<proto::PatternBatch>();
        const EntryError violation = check_filtered_entry(*header, cursor.body(), batch.previous_chain);
        if (violation != EntryError::none) return text_of(violation);

        const Lsn lsn{header->lsn_first + batch.skipped};
        const bool is_in_range = next <= lsn && lsn < data.next;
        if (batch.skipped >= header->record_count || !is_in_range) return "the entries are not in log order";
        next = point_after(*header).lsn_next;
    }

    const bool is_complete = cursor.remaining() == 0 && batches.ok() && batches.is_at_end();
    return is_complete ? nullptr : text_of(EntryError::truncated);
}

/// Validates and queues a sparse frame, which has only some of the entries in the range of LSNs that it covers.
void TailStream::on_sparse_data(Slice payload, Instant now) {
    proto::SparseData data;
    if (!proto::read_fixed(payload.view(), data)) return on_invalid_data("malformed frame", now);

    const ByteView details = payload.view().first(data.size).subspan(sizeof data);
    const size_t batch_bytes = data.batch_count * sizeof(proto::PatternBatch);
    QueuedFrame frame{.frame = payload,
                      .entries = payload.view().subspan(data.size),
                      .bytes = payload.size(),
                      .start = as_position(data.start),
                      .sparse_next = as_position(data.next)};
    if (batch_bytes > details.size() || !parse_topic_names(details.subspan(batch_bytes), frame.topic_names))
        return on_invalid_data("malformed frame", now);
    frame.pattern_batches = ByteReader(details.first(batch_bytes));

    if (const char* violation = check_sparse_entries(data, frame)) return on_invalid_data(violation, now);

    if (!received_.log_point) {
        first_ = as_position(data.first);
        next_ = frame.start;
        check_start(next_, as_position(data.last));
    }

    // A sparse frame omits entries, so there is no hash chain to continue. The next stream resumes by LSN.
    received_.log_point = LogPoint{.lsn_next = data.next};
    received_.resumes_by_lsn = true;
    pool_.record_commit(raw(data.last));
    enqueue(std::move(frame), as_position(data.last), 0, now);
}

}  // namespace raftd::client
