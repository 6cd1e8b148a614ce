#include "client/tail_stream.h"

#include <algorithm>
#include <tuple>

#include "base/check.h"
#include "base/codec.h"
#include "base/pattern.h"
#include "proto/control.pb.h"
#include "proto/frame.h"

namespace raftd::client {
namespace {

using proto::TailCode;

constexpr uint32_t kStalePongsMax = 2;     // a single one may be caused by an election
constexpr uint32_t kInvalidFramesMax = 3;  // consecutive, from any members

/// A tail of a pattern forgets its topics at this number, which only the IDs of deleted topics can reach.
constexpr size_t kTopicEndsMax = 1u << 17;

constexpr Duration kMissingTopicPollInterval = milliseconds(500);

std::pair<proto::TailFrom, uint64_t> encode_start(const Location& from) {
    switch (from.kind()) {
        case Location::Kind::lsn:
        case Location::Kind::position: return {proto::TailFrom::lsn, raw(*from.number())};
        case Location::Kind::first: return {proto::TailFrom::first, 0};
        case Location::Kind::end: return {proto::TailFrom::end, 0};
        case Location::Kind::last: return {proto::TailFrom::last_n, *from.count()};
        case Location::Kind::time: return {proto::TailFrom::time_ms, *from.time_ms()};
    }
    UNREACHABLE();
}

template <class Fixed>
void send_fixed_frame(io::Network& network, io::ConnId conn, proto::FrameType type, uint32_t stream, Fixed fixed) {
    fixed.size = sizeof fixed;
    Slice frame = proto::make_frame(type, stream, proto::fixed_bytes(fixed));
    network.send(conn, {&frame, 1});
}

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

Result<void> check_pattern_start(const TailRequest& tail) {
    TRY_VOID(Pattern::parse(tail.scope.name()));
    if (tail.scope.id() != kNoTopic) return error(Errc::bad_input, "a pattern cannot have a topic ID");
    if (!tail.from.count()) return {};
    return error(Errc::bad_input, "cannot count records back from the end of a pattern",
                 "start at a time, an LSN, the first record or the end, or read one topic");
}

}  // namespace

TailStream::TailStream(io::Network& network, ConnectionPool& pool, TopicResolver& topics, const SessionOptions& options,
                       TailRequest tail, uint32_t& last_stream)
    : network_(network),
      pool_(pool),
      topics_(topics),
      options_(options),
      tail_options_(std::move(tail)),
      last_stream_(last_stream),
      topic_{.id = scope().id(), .is_confirmed = scope().id() != kNoTopic} {
    if (const auto valid = scope().is_pattern() ? check_pattern_start(tail_options_) : Result<void>(); !valid) {
        topic_ = {};
        finish(valid.error());
    }
    if (topic_.id == kNoTopic && scope().is_topic()) {
        topic_.id = topics_.find_cached(scope().name());
        if (topic_.id == kNoTopic) state_ = State::resolving;
    }
    if (const auto number = tail_options_.from.number()) next_ = std::max(*number, Position{1});
}

void TailStream::check_invariants() const {
    CHECK_IMPLIES(failure_, is_finished());
    CHECK_IMPLIES(topic_.lookup, state_ == State::resolving);
    CHECK_IMPLIES(!is_finished(), (state_ == State::resolving) == (scope().is_topic() && topic_.id == kNoTopic));
    CHECK_IMPLIES(topic_.id != kNoTopic, scope().is_topic());
    CHECK_IMPLIES(topic_.is_confirmed, topic_.id != kNoTopic);

    const bool has_received = received_.log_point || received_.topic_position != Position{};
    CHECK_IMPLIES(received_.log_point, scope().is_log());
    CHECK_IMPLIES(received_.topic_position != Position{}, topic_.is_confirmed || scope().is_pattern());
    CHECK_IMPLIES(received_.skips_trimmed_entries, received_.log_point);
    CHECK_IMPLIES(!buffer_.frames.empty(), has_received);

    if (is_streaming()) {
        CHECK(stream_.conn != io::kNoConn && stream_.id != 0);
        CHECK(failover_.avoid_conn == io::kNoConn && !failover_.awaits_pong);
        CHECK(progress_.has_reached_member);
    }
    CHECK_IMPLIES(!is_finished(), progress_.invalid_frames < kInvalidFramesMax);

    uint64_t bytes = 0;
    for (const QueuedFrame& frame : buffer_.frames) bytes += frame.bytes;
    CHECK_EQ(bytes, buffer_.bytes);
    CHECK_IMPLIES(entry_, !buffer_.frames.empty());
}

void TailStream::add_demand(ConnectionDemand& demand) const {
    if (is_finished() || is_streaming()) return;
    demand.any = true;
    demand.exclude = failover_.avoid_conn;
    demand.leader |= failover_.needs_leader;
    demand.all |= failover_.backoff > options_.backoff_min;  // after two failures, connect to all members
    demand.all |= failover_.awaits_pong;
    if (!tail_options_.member.empty()) demand.member = tail_options_.member;
}

/// Returns the most promising link, or nullptr if the tail has to wait. Never returns a link that awaits a response to
/// a ping, because its member may be paused.
ConnectionPool::Link* TailStream::select_any_link() {
    using Link = ConnectionPool::Link;
    const auto is_other = [this](const Link& link) { return !link.pinged && link.conn != failover_.avoid_conn; };
    const auto is_current = [&](const Link& link) {
        return is_other(link) && link.stale_pongs < kStalePongsMax && !link.pong.is_behind && !link.pong.is_applying;
    };
    if (Link* leader = pool_.ready_leader(); failover_.needs_leader && leader != nullptr && is_current(*leader))
        return leader;
    if (Link* link = pool_.next_ready(is_current)) return link;
    if (Link* link = pool_.next_ready(is_other)) return link;
    if (Link* link = pool_.find_ready(failover_.avoid_conn);
        link != nullptr && !link->pinged && failover_.avoid_until == kDistantPast)
        return link;
    failover_.awaits_pong = pool_.watch_pinged() && progress_.has_reached_member;
    return nullptr;
}

ConnectionPool::Link* TailStream::select_link() {
    if (tail_options_.member.empty()) return select_any_link();
    if (ConnectionPool::Link* link = pool_.find_ready_by_name(tail_options_.member)) return link;
    if (pool_.has_connected() && !pool_.has_member(tail_options_.member))
        finish(error(Errc::not_found, Reason::unknown_member, "no member is named `" + tail_options_.member + "`",
                     "raftctl member list"));
    return nullptr;
}

/// Returns the start of the next stream.
std::pair<proto::TailFrom, uint64_t> TailStream::next_start() const {
    if (received_.topic_position != Position{}) return {proto::TailFrom::lsn, raw(received_.topic_position)};
    if (received_.skips_trimmed_entries) return {proto::TailFrom::lsn, raw(received_.log_point->lsn_next)};
    if (received_.log_point) return {proto::TailFrom::index, raw(received_.log_point->index) + 1};
    if (reads_commands()) return {proto::TailFrom::index, raw(tail_options_.commands_from)};
    return encode_start(tail_options_.from.number() ? Location(next_) : tail_options_.from);
}

void TailStream::open(ConnectionPool::Link& link, Instant now) {
    CHECK(state_ == State::connecting);
    state_ = State::streaming;
    last_stream_ = (last_stream_ + 1) | 0x80000000u;
    stream_ = {.conn = link.conn, .id = last_stream_, .heard_at = now, .stale_pongs_at_open = link.stale_pongs};
    progress_.has_reached_member = true;
    failover_.awaits_pong = false;
    failover_.avoid_conn = io::kNoConn;
    proto::TailOpen params{};
    if (tail_options_.follow)
        params.flags = proto::kTailFollow;
    else if (tail_options_.linearizable)
        params.flags = proto::kTailLinearizable;
    if (topic_.id != kNoTopic) params.flags |= proto::kTailTopic;
    if (scope().is_pattern()) params.flags |= proto::kTailPattern;
    std::tie(params.from, params.value) = next_start();
    params.to_lsn = tail_options_.to ? raw(*tail_options_.to) : 0;
    params.max_lag_ms = tail_options_.follow || !tail_options_.linearizable ? tail_options_.max_lag_ms : 0;
    params.credit = tail_options_.window_bytes - std::min(buffer_.bytes, tail_options_.window_bytes);
    if (is_finding_first()) {
        params.from = proto::TailFrom::first;
        params.value = params.to_lsn = 0;
        params.credit = 1;  // allows one batch
    }
    ByteWriter selection, request;  // the rest of a TopicTailOpen or a PatternTailOpen, and the entire request
    if (topic_.id != kNoTopic) selection.put(topic_.id);
    if (scope().is_pattern()) {
        selection.put(accepted_loss());
        selection.put_bytes(as_bytes(scope().name()));
    }
    params.size = static_cast<uint32_t>(sizeof(proto::TailOpenWithOptions) + selection.view().size());
    const uint64_t extras = proto::kTailCanWait | proto::kTailCompacted |
                            (tail_options_.with_topic_names ? proto::kTailTopicNames : 0) |
                            (tail_options_.by_record_time ? proto::kTailRecordTime : 0);
    request.put(proto::TailOpenWithOptions{params, extras});
    request.put_bytes(selection.view());
    Slice frame = proto::make_frame(proto::FrameType::tail_open, stream_.id, request.view());
    network_.send(stream_.conn, {&frame, 1});
    // Short tails never last until monitor() sends a ping, so they would keep selecting a stale member.
    if (tail_options_.follow) pool_.ping_if_due(link, kDistantPast, now);
}

void TailStream::close() {
    if (!is_streaming()) return;
    state_ = State::connecting;
    if (pool_.find_ready(stream_.conn) != nullptr)
        send_fixed_frame(network_, stream_.conn, proto::FrameType::tail_close, stream_.id, proto::TailClose{});
}

void TailStream::finish(std::optional<Error> failure) {
    close();
    state_ = State::finished;
    topic_.lookup.reset();
    failure_ = std::move(failure);
}

/// Handles a report that the requested position was trimmed. This is an error only if requested records are
/// missing or, for a tail by index or with deletions, any entries.
void TailStream::on_trimmed(Position first, Instant now) {
    if (!scope().is_log() || (tail_options_.with_deletions && received_.log_point)) return fail_trimmed(first);
    const bool by_index = reads_commands();
    const bool has_all_records = received_.log_point && as_lsn(first) <= received_.log_point->lsn_next;
    if (!by_index && has_all_records && !received_.skips_trimmed_entries) {
        received_.skips_trimmed_entries = true;
        return;
    }
    // The first record was trimmed while the member was locating it.
    if (!by_index && !received_.log_point && !tail_options_.from.number())
        return retry(now, Errc::unavailable, "records were trimmed while the start position was being located");
    fail_trimmed(first);
}

void TailStream::fail_trimmed(Position first) {
    nearest_ = first;
    if (scope().is_pattern())
        return finish(error(Errc::not_found, Reason::trimmed,
                            "the requested records may be incomplete: topics that match " + scope().name() +
                                " have lost records before LSN " + std::to_string(raw(first))));
    finish(error(Errc::not_found, Reason::trimmed,
                 std::string("the requested records were trimmed; the oldest available ") + scope().unit() + " is " +
                     std::to_string(raw(first))));
}

/// Reopens the tail after a backoff, preferably on another member.
void TailStream::retry(Instant now, Errc code, std::string message) {
    failover_.avoid_conn = stream_.conn;
    close();
    pool_.ping_idle(now);
    progress_.last_error = error(code, std::move(message));
    failover_.backoff = std::clamp(failover_.backoff * 2, options_.backoff_min, options_.backoff_max);
    failover_.retry_at = now + failover_.backoff;
    failover_.avoid_until = failover_.retry_at + options_.dial_stagger * 4;
}

void TailStream::on_invalid_data(const char* violation, Instant now) {
    std::string message = display_name(pool_.find_ready(stream_.conn)) + " sent invalid entries: " + violation;
    if (++progress_.invalid_frames >= kInvalidFramesMax) return finish(error(Errc::damaged, message));
    retry(now, Errc::damaged, message);
}

void TailStream::on_frame(io::ConnId conn, io::Frame& frame, Instant now) {
    CHECK(owns_stream(frame.stream));
    if (conn != stream_.conn) return;
    if (static_cast<proto::FrameType>(frame.type) != proto::FrameType::tail_data)
        on_end(frame.bytes.view(), now);
    else if (topic_.id != kNoTopic)
        on_topic_data(std::move(frame.bytes), now);
    else if (scope().is_pattern())
        on_pattern_data(std::move(frame.bytes), now);
    else
        on_data(std::move(frame.bytes), now);
    if (stream_.is_caught_up || (stream_.has_entries && now < stream_.heard_at + pool_.silence_timeout()))
        failover_.is_link_slow = false;
    stream_.heard_at = now;
}

const char* TailStream::check_position(const proto::TailData& data) {
    if (received_.skips_trimmed_entries)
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

void TailStream::on_data(Slice payload, Instant now) {
    proto::TailData data;
    if (!proto::read_fixed(payload.view(), data)) return on_invalid_data("malformed frame", now);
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
    const std::optional<LogPoint> previous = received_.log_point;
    const bool first = !received_.log_point;
    if (first || received_.skips_trimmed_entries)
        received_.log_point =
            LogPoint{Index{data.prev_index}, Term{data.prev_term}, data.prev_chain, Lsn{data.prev_lsn_next}, 0};
    if (first) {
        resolve_start(data);
        check_start(std::max({next_, first_, Position{data.prev_lsn_next}}), Position{data.commit_lsn});
        if (tail_options_.from.number() && first_ > next_) return fail_trimmed(first_);
    }
    if (const char* violation = check_entries(entries)) {
        received_.log_point = previous;
        return on_invalid_data(violation, now);
    }
    received_.skips_trimmed_entries = false;
    pool_.record_commit(data.commit_lsn);
    enqueue(std::move(frame), Position{data.commit_lsn}, data.flags, now);
}

/// Checks that `entries` continue the topic at `data.position`, and records them as received. Returns a
/// description of the violation, or nullptr.
const char* TailStream::check_topic_entries(const proto::TopicData& data, ByteView chains, ByteView entries) {
    const Position expected = received_.topic_position != Position{} ? received_.topic_position : next_;
    const bool may_lack_start = entries.empty() && tail_options_.from.time_ms();
    if (expected != Position{} ? data.position != expected : data.position == Position{} && !may_lack_start)
        return "the entries do not start at the requested position";
    Position position = data.position;
    ByteReader previous_chains(chains);
    EntryCursor cursor(entries);
    while (const EntryHeader* header = cursor.next()) {
        const EntryError violation = check_filtered_entry(*header, cursor.body(), previous_chains.get<uint64_t>());
        if (violation != EntryError::none) return text_of(violation);
        const Position first = first_covered(*header), end = header->position + header->record_count;
        if (header->topic != topic_.id || position < first || position >= end ||
            (position != first && position != data.position))
            return "the entries are not contiguous with the previous ones";
        position = end;
    }
    if (cursor.remaining() != 0 || !previous_chains.is_at_end()) return text_of(EntryError::truncated);
    received_.topic_position = position;
    return nullptr;
}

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
    enqueue({std::move(payload), entries, entries.size()}, data.last_position, data.flags, now);
}

/// Checks that the entries of `frame` are in log order and continue their topics, and records them as received. Returns
/// a description of the violation, or nullptr.
const char* TailStream::check_pattern_entries(const proto::PatternData& data, const QueuedFrame& frame) {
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
        const Lsn lsn{header->lsn_first + batch.skipped};
        const Position position = header->position + batch.skipped;
        const bool may_skip = end == Position{} || end_lsn < data.accepted_loss || batch.may_follow_gap != 0;
        if (batch.skipped >= header->record_count || lsn < next || lsn >= data.next || position < end ||
            (position > end && !may_skip))
            return "the entries are not contiguous with the previous ones";
        end = header->position + header->record_count;
        next = end_lsn = point_after(*header).lsn_next;
    }
    if (cursor.remaining() != 0 || !batches.is_at_end()) return text_of(EntryError::truncated);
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
    if (as_position(data.next) > received_.topic_position) note_progress(now);
    received_.topic_position = as_position(data.next);
    tail_options_.accepted_loss = data.accepted_loss;
    if ((data.flags & proto::kTailClipped) != 0) trimmed_before_ = as_position(data.accepted_loss);
    pool_.record_commit(raw(data.last));
    enqueue(std::move(frame), as_position(data.last), data.flags, now);
    if (buffer_.frames.empty()) next_ = received_.topic_position;
}

void TailStream::note_progress(Instant now) {
    progress_.invalid_frames = 0;
    failover_.backoff = {};
    failover_.needs_leader = false;
    progress_.at = now;
}

void TailStream::enqueue(QueuedFrame frame, Position last, uint32_t flags, Instant now) {
    progress_.corrupt_since = kDistantPast;
    last_ = last;
    stream_.is_caught_up = (flags & proto::kTailCaughtUp) != 0;
    if (frame.entries.empty()) return;
    stream_.has_entries = true;
    note_progress(now);  // a frame that does not advance the tail does not count, so repeated refusals time out
    buffer_.bytes += frame.bytes;
    buffer_.frames.push_back(std::move(frame));
}

/// Starts a lookup of the topic or handles its result, which may end the tail.
void TailStream::resolve_topic(Instant now) {
    CHECK(state_ == State::resolving);
    const bool can_wait = tail_options_.follow && tail_options_.wait_for_topic;
    if (can_wait && pool_.has_ready()) progress_.has_reached_member = true;
    if (!topic_.lookup) topic_.lookup = topics_.look_up(scope().name(), false);
    if (const std::shared_ptr<const Error> cause = topic_.lookup->error)
        return can_wait && cause->reason == Reason::no_topic ? await_topic(now) : finish(*cause);
    if (topic_.lookup->id == kNoTopic) return;
    topic_ = {.id = topic_.lookup->id, .is_confirmed = true};
    state_ = State::connecting;
}

/// Schedules another lookup of the missing topic.
void TailStream::await_topic(Instant now) {
    topic_.lookup.reset();
    failover_.retry_at = now + kMissingTopicPollInterval;
    tail_options_.from = tail_options_.from.in_new_topic();
    if (next_ == Position{}) next_ = tail_options_.from.number().value_or(Position{});
}

/// Ends the tail, unless the ID came from the cache and the name may belong to a newer topic.
void TailStream::on_no_topic() {
    topics_.forget(scope().name(), topic_.id);
    if (topic_.is_confirmed) return finish(deleted_topic_error(scope().name()));
    topic_ = {};
    progress_.has_reached_member = false;
    state_ = State::resolving;
}

/// Handles a report that the stream's start is after `last`, the last position.
void TailStream::on_beyond_end(Position last) {
    nearest_ = last;
    topic_.is_confirmed = topic_.id != kNoTopic;
    if (received_.log_point || received_.topic_position != Position{})
        return finish({});  // resumed after the last record
    if (last == Position{})
        return finish(error(Errc::not_found, std::string("the ") + scope().noun() + " has no records yet"));
    finish(error(Errc::not_found, beyond_end_error(scope(), last).message));
}

void TailStream::on_end(ByteView payload, Instant now) {
    proto::TailEnd tail_end;
    if (!proto::read_fixed(payload, tail_end)) return on_invalid_data("malformed frame", now);
    std::string name = display_name(pool_.find_ready(stream_.conn));
    state_ = State::connecting;  // the member has closed the stream
    switch (tail_end.code) {
        case TailCode::end:
            // If no entries were sent, this is the only report of the commit position.
            last_ = std::max(last_, Position{tail_end.lsn});
            if (tail_options_.follow && !tail_options_.to)
                return retry(now, Errc::unavailable, name + " ended the tail");
            return finish({});
        case TailCode::trimmed: return on_trimmed(Position{tail_end.lsn}, now);
        case TailCode::beyond_end: return on_beyond_end(Position{tail_end.lsn});
        case TailCode::no_topic:
            if (topic_.id == kNoTopic) break;
            return on_no_topic();
        case TailCode::unavailable:
            failover_.needs_leader = true;
            return retry(now, Errc::unavailable, name + ": no leader confirmed the read");
        case TailCode::lagging:
            if (tail_options_.follow || tail_options_.max_lag_ms == 0) {
                failover_.needs_leader = true;  // the leader has all committed entries
                return retry(now, Errc::unavailable,
                             name + " has been lagging for a long time: it may be low on disk space");
            }
            return retry(now, Errc::unavailable,
                         name + " cannot confirm that it is at most " + std::to_string(tail_options_.max_lag_ms) +
                             " ms behind: it is lagging, or no leader responded in time");
        case TailCode::busy: return retry(now, Errc::unavailable, name + " is busy: too many tail streams");
        case TailCode::bad_request:
            if (!scope().is_pattern()) return finish(error(Errc::bad_input, name + " refused the request"));
            return finish(error(Errc::conflict, Reason::feature_level, name + " is too old to read a pattern",
                                "upgrade all members, and then run raftctl feature raise"));
        case TailCode::feature_level:
            return finish(error(Errc::conflict, Reason::feature_level,
                                "reading a pattern needs feature level 3, but the cluster is at a lower level",
                                "raftctl feature raise"));
        case TailCode::denied:
            return finish(
                error(Errc::denied,
                      "the client certificate does not have the read permission for " +
                          (scope().name().empty() ? std::string("the entire log") : scope().name()),
                      "use a certificate with the read permission; one with grants must name a topic that they cover"));
        case TailCode::damaged:
            // The member repairs its log from the others. Meanwhile, another member may have the entries.
            if (progress_.corrupt_since == kDistantPast) progress_.corrupt_since = now;
            return retry(now, Errc::damaged, name + " found corruption in its log at that position");
    }
    on_invalid_data("the tail stream ended with an unknown status code", now);
}

void TailStream::grant_credit(ConnectionPool::Link& link) {
    if (stream_.consumed_bytes < tail_options_.window_bytes / 4) return;
    proto::TailCredit credit{};
    credit.bytes = std::exchange(stream_.consumed_bytes, 0);
    send_fixed_frame(network_, link.conn, proto::FrameType::tail_credit, stream_.id, credit);
}

/// Returns when the tail times out. Following waits indefinitely, unless every member reports corruption.
Instant TailStream::timeout_at() const {
    if (progress_.corrupt_since != kDistantPast) return progress_.corrupt_since + options_.timeout;
    return tail_options_.follow && progress_.has_reached_member ? kNever : progress_.at + options_.timeout;
}

/// Ends the tail if it has timed out or if retrying cannot help.
bool TailStream::check_timeout(Instant now) {
    if (auto cause = pool_.fatal_error(); cause && !is_streaming()) {
        finish(*cause);
        return true;
    }
    if (now < timeout_at()) return false;
    if (!pool_.has_ready())
        finish(pool_.make_connect_error(Errc::unreachable));
    else if (topic_.lookup && topics_.last_error())
        finish(*topics_.last_error());
    else
        finish(progress_.last_error ? *progress_.last_error
                                    : error(Errc::unavailable, "timed out waiting for a response"));
    return true;
}

void TailStream::on_link_lost(Instant now) {
    // A slow disk or a buffering proxy can delay a frame for so long that the short timeout would never let it arrive.
    failover_.is_link_slow |=
        !stream_.has_entries && !stream_.is_caught_up && now >= stream_.heard_at + pool_.silence_timeout();
    close();
    pool_.ping_idle(now);
}

/// Returns true if the tail has been idle on a follower that has nothing to send because it is behind. A start in the
/// future looks the same, so such a tail ends up on the leader.
bool TailStream::is_held_back(const ConnectionPool::Pong& pong) const {
    if (!pong.is_follower || !buffer_.frames.empty() || pong.at < stream_.heard_at + pool_.silence_timeout() / 4)
        return false;
    if (received_.log_point && pong.commit_index < raw(received_.log_point->index)) return true;
    // Positions and topic names come from the applied state.
    if (pong.is_applying && (!scope().is_log() || tail_options_.with_topic_names)) return true;
    const Position last = scope().position_of(Lsn{pong.commit_lsn}, last_);
    return stream_.is_caught_up && (pong.is_behind || last + 1 < next_);
}

/// Leaves a member that is silent, is behind or would never send new records, unless the caller has named the member.
void TailStream::monitor(ConnectionPool::Link& link, Instant now) {
    const bool can_move = tail_options_.member.empty();
    pool_.watch(link, can_move && !failover_.is_link_slow ? pool_.silence_timeout() : ConnectionPool::kNoTimeout);
    if (!can_move || !tail_options_.follow) return;
    // Other traffic on the connection says nothing about the member's log.
    pool_.ping_if_due(link, stream_.heard_at, now);
    stream_.stale_pongs_at_open = std::min(stream_.stale_pongs_at_open, link.stale_pongs);
    const bool is_stale = link.stale_pongs >= std::max(kStalePongsMax, stream_.stale_pongs_at_open + 1);
    if (!is_stale && !is_held_back(link.pong)) return;
    failover_.needs_leader = true;
    retry(now, Errc::unavailable,
          display_name(&link) + (is_stale ? " is not receiving entries from the leader" : " is behind the leader"));
}

void TailStream::run(Instant now) {
    if (is_finished()) return;
    if (progress_.at == kDistantPast || !buffer_.frames.empty() || std::exchange(progress_.has_delivered, false))
        progress_.at = now;
    if (is_streaming() && pool_.find_ready(stream_.conn) == nullptr) on_link_lost(now);
    if (check_timeout(now)) return;
    if (now >= failover_.retry_at) failover_.retry_at = kDistantPast;
    if (now >= failover_.avoid_until) failover_.avoid_until = kDistantPast;
    if (state_ == State::resolving && failover_.retry_at <= now) resolve_topic(now);
    if (state_ == State::connecting && failover_.retry_at <= now) {
        if (ConnectionPool::Link* link = select_link()) open(*link, now);
    }
    if (!is_streaming()) return;
    ConnectionPool::Link& link = *pool_.find_ready(stream_.conn);
    grant_credit(link);
    monitor(link, now);
}

Instant TailStream::deadline() const {
    if (is_finished()) return kNever;
    Instant earliest = timeout_at();
    if (is_streaming()) return earliest;
    for (Instant timer : {failover_.retry_at, failover_.avoid_until})
        if (timer != kDistantPast) earliest = std::min(earliest, timer);
    return earliest;
}

bool TailStream::is_requested(const EntryHeader& header) const {
    if (reads_commands()) return header.kind == EntryKind::command;
    if (header.kind != EntryKind::batch) return false;
    if (scope().is_pattern()) return true;
    if (next_ == Position{}) return header.timestamp_ms >= tail_options_.from.time_ms();  // the start is a time
    return first_position(scope(), header) + header.record_count > next_;
}

void TailStream::collect_deletions(ByteView command) {
    pb::Command parsed;
    parsed.ParseFromArray(command.data(), static_cast<int>(command.size()));
    for (const pb::TopicInfo& topic : parsed.request().delete_topics().topics())
        deleted_topics_.push_back(TopicId{topic.id()});
    if (parsed.request().has_trim_topic()) deleted_topics_.push_back(TopicId{parsed.request().trim_topic().topic()});
}

void TailStream::start_entry(const EntryHeader& header, ByteView body, QueuedFrame& frame) {
    const auto name = std::ranges::lower_bound(frame.topic_names, std::pair(header.topic, std::string_view()));
    const bool has_name = name != frame.topic_names.end() && name->first == header.topic;
    entry_.emplace(
        Entry{header, body, BatchReader(header, body), has_name ? name->second : std::string_view(scope().name())});
    if (scope().is_pattern()) entry_->skipped = frame.pattern_batches.get<proto::PatternBatch>().skipped;
}

/// Advances to the next entry with a requested record. Returns false if none has arrived.
bool TailStream::next_entry() {
    while (!buffer_.frames.empty()) {
        QueuedFrame& queued = buffer_.frames.front();
        EntryCursor cursor(queued.entries);
        while (const EntryHeader* header = cursor.next()) {
            if (tail_options_.with_deletions && header->kind == EntryKind::command) collect_deletions(cursor.body());
            if (!is_requested(*header)) continue;
            start_entry(*header, cursor.body(), queued);
            queued.entries = queued.entries.subspan(cursor.offset());
            return true;
        }
        buffer_.pinned.push_back(std::move(queued.frame));
        buffer_.bytes -= queued.bytes;
        stream_.consumed_bytes += queued.bytes;
        buffer_.frames.pop_front();
        if (scope().is_pattern() && buffer_.frames.empty()) next_ = std::max(next_, received_.topic_position);
    }
    return false;
}

size_t TailStream::next(std::span<StreamRecord> out) {
    buffer_.pinned.clear();
    size_t count = 0;
    while (count < out.size()) {
        if (!entry_ && !next_entry()) break;
        const EntryHeader& header = entry_->header;
        if (reads_commands()) {
            out[count++] = {Lsn{}, entry_->body, Term{header.term}, header.timestamp_ms};
            entry_.reset();
            continue;
        }
        const std::optional<BatchRecord> record = entry_->records.next();
        if (!record) {
            if (is_compacted(header)) next_ = std::max(next_, first_position(scope(), header) + header.record_count);
            entry_.reset();
            continue;
        }
        const uint32_t offset = record->offset;
        const Position position = first_position(scope(), header) + offset;
        if (position < next_ || position < first_ || offset < entry_->skipped) continue;
        if (is_compacted(header)) next_ = position;  // the range may end in the gap before this record
        if ((tail_options_.to && position > *tail_options_.to) || header.timestamp_ms > tail_options_.to_ms) {
            finish({});
            for (QueuedFrame& queued : buffer_.frames)
                buffer_.pinned.push_back(std::move(queued.frame));  // `out` refers to this frame
            buffer_.frames.clear();
            buffer_.bytes = 0;
            entry_.reset();
            break;
        }
        next_ = position + 1;
        out[count++] = {Lsn{header.lsn_first + offset},
                        record->data,
                        Term{header.term},
                        header.timestamp_ms,
                        header.topic,
                        header.topic != kNoTopic ? header.position + offset : Position{},
                        entry_->topic_name,
                        record->metadata,
                        entry_->records.base_time_ms()};
    }
    if (count > 0) progress_.has_delivered = true;
    return count;
}

}  // namespace raftd::client
