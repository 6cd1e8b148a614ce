#include "client/session/tail_stream.h"

#include <algorithm>
#include <tuple>

#include "base/atomic_append.h"
#include "base/bare_name.h"
#include "base/check.h"
#include "base/codec.h"
#include "base/key_scope.h"
#include "base/pattern.h"
#include "proto/control.pb.h"
#include "proto/frame.h"

namespace raftd::client {
namespace {

using proto::TailCode;

constexpr uint32_t kStalePongsMax = 2;     // a single one may be caused by an election
constexpr uint32_t kInvalidFramesMax = 3;  // consecutive, from any members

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

/// Returns true unless the latest responses to pings have shown that the link's member is behind.
bool has_kept_up(const ConnectionPool::Link& link) {
    return link.stale_pongs < kStalePongsMax && !link.pong.is_behind && !link.pong.is_applying;
}

/// Returns the name of the member for TailRequest::prefers_first_endpoint. Returns an empty name if the tail has no
/// preference or the name is not known yet.
std::string_view preferred_member(const ConnectionPool& pool, const TailRequest& tail) {
    if (!tail.prefers_first_endpoint || pool.links().empty()) return {};
    return pool.links().front().name;
}

/// Returns the link to preferred_member() if it is ready, and otherwise nullptr.
ConnectionPool::Link* find_preferred(ConnectionPool& pool, const TailRequest& tail) {
    const std::string_view name = preferred_member(pool, tail);
    return name.empty() ? nullptr : pool.find_ready_by_name(name);
}

Result<void> check_pattern_start(const TailRequest& tail) {
    TRY_VOID(check_record_key(tail.scope));
    if (!tail.scope.name().ends_with('*')) return check_topic_name(tail.scope.name());  // a key in one topic

    TRY_VOID(Pattern::parse(tail.scope.name()));
    if (tail.scope.id() != kNoTopic) return error(Errc::bad_input, "a pattern cannot have a topic ID");
    if (!tail.from.count() || tail.scope.record_key()) return {};
    return error(Errc::bad_input, "cannot count records back from the end of a pattern",
                 "start at a time, an LSN, the first record or the end, or read one topic");
}

/// Encodes the part of a proto::PatternTailOpen or proto::KeyTailOpen that follows the options.
void put_pattern(const TailRequest& tail, ByteWriter& out) {
    out.put(tail.accepted_loss);
    out.put(tail.as_of);
    if (const std::optional<std::string>& key = tail.scope.record_key()) {
        out.put(tail.scope.id());
        out.put(uint64_t{key->size()});
        out.put_bytes(as_bytes(*key));
    }
    out.put_bytes(as_bytes(tail.scope.name()));
}

/// Returns the error for a tail of a key whose topic the member has not found.
Error missing_key_topic_error(const TailRequest& tail) {
    if (tail.as_of != Index{}) return deleted_topic_error(tail.scope.name());
    if (tail.scope.id() != kNoTopic) return wrong_topic_id_error(tail.scope.name(), tail.scope.id());
    return no_topic_error(tail.scope.name(), {});
}

}  // namespace

TailStream::TailStream(io::Network& network, ConnectionPool& pool, TopicResolver& topics, LogClock& log_clock,
                       const SessionOptions& options, TailRequest tail, uint32_t& last_stream)
    : network_(network),
      pool_(pool),
      topics_(topics),
      log_clock_(log_clock),
      options_(options),
      tail_options_(std::move(tail)),
      last_stream_(last_stream) {
    // The ID in the scope of a key only goes to the member, because such a tail counts in LSNs.
    if (scope().is_topic()) topic_ = {.id = scope().id(), .is_confirmed = scope().id() != kNoTopic};
    if (const auto valid = scope().is_pattern() ? check_pattern_start(tail_options_) : Result<void>(); !valid)
        finish(valid.error());

    if (topic_.id == kNoTopic && scope().is_topic()) {
        topic_.id = topics_.find_cached(scope().as_partition());  // the member refuses a bare name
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
    CHECK_IMPLIES(received_.resumes_by_lsn, received_.log_point);
    CHECK_IMPLIES(is_sparse(), scope().is_log() && (received_.resumes_by_lsn || !received_.log_point));
    CHECK_IMPLIES(!buffer_.frames.empty(), has_received || reads_set());
    CHECK_IMPLIES(failed_topic_ != kNoTopic, failure_);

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
    if (is_finished()) return;
    // Nothing else connects to a follower again after its restart. This tail does not wait for that connection.
    if (demand.member.empty() && find_preferred(pool_, tail_options_) == nullptr)
        demand.member = preferred_member(pool_, tail_options_);
    if (is_streaming()) return;

    demand.any = true;
    demand.exclude = failover_.avoid_conn;
    demand.leader |= failover_.needs_leader;
    demand.all |= failover_.backoff.delay() > options_.backoff_min;  // after two failures, connect to all members
    demand.all |= failover_.awaits_pong;
    if (!tail_options_.member.empty()) demand.member = tail_options_.member;
}

/// Returns the most promising link, or nullptr if the tail has to wait. Never returns a link that awaits a response to
/// a ping, because its member may be paused.
ConnectionPool::Link* TailStream::select_any_link() {
    using Link = ConnectionPool::Link;
    const auto is_other = [this](const Link& link) { return !link.pinged && link.conn != failover_.avoid_conn; };
    const auto is_current = [&](const Link& link) { return is_other(link) && has_kept_up(link); };

    // In order of preference: the leader if the tail needs or prefers it, the preferred member, a member that has kept
    // up, and any other member. The connection that failed last is used only after the others have had time to connect.
    const bool tries_leader = failover_.needs_leader || tail_options_.prefers_leader;
    if (Link* leader = pool_.ready_leader(); tries_leader && leader != nullptr && is_current(*leader)) return leader;
    if (Link* link = find_preferred(pool_, tail_options_); link != nullptr && is_current(*link)) return link;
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
    if (received_.resumes_by_lsn) return {proto::TailFrom::lsn, raw(received_.log_point->lsn_next)};
    if (received_.log_point) return {proto::TailFrom::index, raw(received_.log_point->index) + 1};
    if (reads_commands()) return {proto::TailFrom::index, raw(tail_options_.commands_from)};
    return encode_start(tail_options_.from.number() ? Location(next_) : tail_options_.from);
}

/// Asks the member at `link` for a new stream, which continues after what the tail has received so far.
void TailStream::open(ConnectionPool::Link& link, Instant now) {
    CHECK(state_ == State::connecting);
    state_ = State::streaming;
    // The top bit distinguishes the stream IDs of tails from those of appends.
    last_stream_ = (last_stream_ + 1) | 0x80000000u;
    stream_ = {.conn = link.conn, .id = last_stream_, .heard_at = now, .stale_pongs_at_open = link.stale_pongs};
    progress_.has_reached_member = true;
    failover_.awaits_pong = false;
    failover_.avoid_conn = io::kNoConn;

    // Only the first stream asks for the omission. Otherwise a series of deletions could keep the tail from ending.
    const bool omits_deleted = tail_options_.omits_deleted && scope().is_log() && !received_.log_point;
    const bool follows = tail_options_.follow && !is_time_over_;
    proto::TailOpen params{};
    if (follows) params.flags = proto::kTailFollow;
    if (tail_options_.linearizable && (!follows || omits_deleted)) params.flags |= proto::kTailLinearizable;
    if (topic_.id != kNoTopic) params.flags |= proto::kTailTopic;
    if (scope().is_pattern()) params.flags |= proto::kTailPattern;
    if (scope().record_key()) params.flags |= proto::kTailKey;
    if (reads_set()) params.flags |= proto::kTailTopicSet;

    std::tie(params.from, params.value) = next_start();
    params.to_lsn = tail_options_.to ? raw(*tail_options_.to) : 0;
    if (is_sparse()) {
        params.flags |= proto::kTailSparse;
        params.to_lsn = raw(last_sparse_lsn());
    }

    params.max_lag_ms = follows || !tail_options_.linearizable ? tail_options_.max_lag_ms : 0;
    // The frames that are still buffered from an earlier stream count toward the window.
    params.credit = tail_options_.window_bytes - std::min(buffer_.bytes, tail_options_.window_bytes);
    if (is_finding_first()) {
        params.from = proto::TailFrom::first;
        params.value = params.to_lsn = 0;
        params.credit = 1;  // allows one batch
    }

    ByteWriter selection, request;  // what follows the TailOpenWithOptions, and the entire request
    if (topic_.id != kNoTopic) selection.put(topic_.id);
    if (scope().is_pattern()) put_pattern(tail_options_, selection);
    for (const TopicProgress& topic : topics()) selection.put(proto::TopicStart{topic.id, topic.next});

    params.size = static_cast<uint32_t>(sizeof(proto::TailOpenWithOptions) + selection.view().size());
    const uint64_t extras = (tail_options_.with_topic_names ? proto::kTailTopicNames : 0) |
                            (tail_options_.by_record_time ? proto::kTailRecordTime : 0) |
                            (tail_options_.charged_to.empty() ? 0 : proto::kTailChargedTo) |
                            (is_bare_name(without_record_key(scope())) ? proto::kTailBareName : 0) |
                            (omits_deleted ? proto::kTailOmitDeleted : 0);
    request.put(proto::TailOpenWithOptions{params, extras});
    request.put_bytes(selection.view());

    const std::string account = proto::account_name(tail_options_.charged_to);
    Slice frame = proto::make_frame(proto::FrameType::tail_open, stream_.id, request.view(), as_bytes(account));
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
    const bool misses_deletions = tail_options_.with_deletions && received_.log_point;
    if (!scope().is_log() || reads_set() || misses_deletions) return fail_trimmed(first);

    // If only internal entries are missing, the next stream can continue by LSN instead of by index.
    const bool by_index = reads_commands();
    const bool has_all_records = received_.log_point && as_lsn(first) <= received_.log_point->lsn_next;
    if (!by_index && has_all_records && !received_.resumes_by_lsn) {
        received_.resumes_by_lsn = true;
        return;
    }

    // The member has lost the entries at which it was about to start, but none of the requested records.
    const bool is_start_available = tail_options_.from.number().value_or(first) >= first;
    const bool can_start_again = received_.log_point ? has_all_records : is_start_available;
    if (!by_index && can_start_again)
        return retry(now, Errc::unavailable, "records were trimmed while the start position was being located");
    fail_trimmed(first);
}

void TailStream::fail_trimmed(Position first) {
    nearest_ = first;
    if (scope().is_pattern()) {
        const std::string& name = scope().name();
        const std::string subject =
            name.ends_with('*') ? "topics that match " + name + " have" : "topic " + name + " has";
        return finish(error(Errc::not_found, Reason::trimmed,
                            "the requested records may be incomplete: " + subject + " lost records before LSN " +
                                std::to_string(raw(first)) + " through a trim or a deletion"));
    }
    finish(error(Errc::not_found, Reason::trimmed,
                 std::string("the requested records were trimmed; the oldest available ") +
                     (reads_set() ? "position" : scope().unit()) + " is " + std::to_string(raw(first))));
}

/// Reopens the tail after a backoff, preferably on another member.
void TailStream::retry(Instant now, Errc code, std::string message) {
    failover_.avoid_conn = stream_.conn;
    close();
    pool_.ping_idle(now);
    progress_.last_error = error(code, std::move(message));
    failover_.retry_at = now + failover_.backoff.fail({options_.backoff_min, options_.backoff_max});
    failover_.avoid_until = failover_.retry_at + options_.dial_stagger * 4;
}

void TailStream::on_invalid_data(const char* violation, Instant now) {
    std::string message = display_name(pool_.find_ready(stream_.conn)) + " sent invalid entries: " + violation;
    ++progress_.invalid_frames;
    if (progress_.invalid_frames >= kInvalidFramesMax) return finish(error(Errc::damaged, message));
    retry(now, Errc::damaged, message);
}

void TailStream::on_frame(io::ConnId conn, io::Frame& frame, Instant now) {
    CHECK(owns_stream(frame.stream));
    if (conn != stream_.conn) return;

    const bool is_end = static_cast<proto::FrameType>(frame.type) != proto::FrameType::tail_data;
    if (is_end)
        on_end(frame.bytes.view(), now);
    else if (topic_.id != kNoTopic)
        on_topic_data(std::move(frame.bytes), now);
    else if (scope().is_pattern())
        on_pattern_data(std::move(frame.bytes), now);
    else if (reads_set())
        on_set_data(std::move(frame.bytes), now);
    else if (is_sparse())
        on_sparse_data(std::move(frame.bytes), now);
    else
        on_data(std::move(frame.bytes), now);

    const bool has_set_failed = reads_set() && is_end && failure_;
    if (proto::TopicSetEnd end; has_set_failed && proto::read_fixed(frame.bytes.view(), end)) failed_topic_ = end.topic;

    // The short timeout applies again once the tail has caught up or its frames arrive in time.
    if (stream_.is_caught_up || (stream_.has_entries && now < stream_.heard_at + pool_.silence_timeout()))
        failover_.is_link_slow = false;
    stream_.heard_at = now;
}

void TailStream::note_progress(Instant now) {
    progress_.invalid_frames = 0;
    failover_.backoff.reset();
    failover_.needs_leader = false;
    progress_.at = now;
}

void TailStream::enqueue(QueuedFrame frame, Position last, uint32_t flags, Instant now) {
    progress_.corrupt_since = kDistantPast;
    last_ = last;
    stream_.is_caught_up = (flags & proto::kTailCaughtUp) != 0;
    if (frame.entries.empty() && !frame.is_sparse()) return;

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

    if (!topic_.lookup) topic_.lookup = topics_.look_up(tail_options_.charged_to, scope(), false);
    if (const std::shared_ptr<const Error> cause = topic_.lookup->error)
        return can_wait && cause->reason == Reason::no_topic ? await_topic(now) : finish(*cause);
    if (topic_.lookup->id == kNoTopic) return;

    topic_ = {.id = topic_.lookup->id, .is_confirmed = true};
    state_ = State::connecting;
}

/// Schedules another lookup of the missing topic, unless its records would be too late.
void TailStream::await_topic(Instant now) {
    if (is_time_over_) return finish({});
    topic_.lookup.reset();
    failover_.retry_at = now + kMissingTopicPollInterval;
    tail_options_.from = tail_options_.from.in_new_topic();
    if (next_ == Position{}) next_ = tail_options_.from.number().value_or(Position{});
}

/// Ends the tail, unless the ID came from the cache and the name may belong to a newer topic.
void TailStream::on_no_topic(Instant now) {
    // A tail of a key has no lookup. It has found its topic once a member has reported `as_of`.
    if (scope().record_key()) {
        const bool is_awaited = tail_options_.follow && tail_options_.wait_for_topic && scope().id() == kNoTopic;
        return is_awaited && as_of() == Index{} ? await_topic(now) : finish(missing_key_topic_error(tail_options_));
    }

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
    if (is_time_over_) return finish({});
    if (last == Position{})
        return finish(error(Errc::not_found, std::string("the ") + scope().noun() + " has no records yet"));
    finish(error(Errc::not_found, beyond_end_error(scope(), last).message));
}

/// Handles the member's end of the stream. Depending on its code, the tail ends, fails, or continues with a new stream.
void TailStream::on_end(ByteView payload, Instant now) {
    proto::TailEnd tail_end;
    if (!proto::read_fixed(payload, tail_end)) return on_invalid_data("malformed frame", now);

    std::string name = display_name(pool_.find_ready(stream_.conn));
    state_ = State::connecting;  // the member has closed the stream
    // Compacted records form a complete table only together with the newer ones, which this member lacks.
    if (is_behind_compaction(tail_end)) return retry(now, Errc::unavailable, name + " lacks the newest records");
    switch (tail_end.code) {
        case TailCode::end:
            // If no entries were sent, this is the only report of the commit position.
            last_ = std::max(last_, Position{tail_end.lsn});
            if (is_sparse()) return on_sparse_end(now);
            if (tail_options_.follow && !is_time_over_ && !tail_options_.to)
                return retry(now, Errc::unavailable, name + " ended the tail");
            return finish({});
        case TailCode::trimmed: return on_trimmed(Position{tail_end.lsn}, now);
        case TailCode::has_gaps: return on_has_gaps(Lsn{tail_end.lsn}, now);
        case TailCode::beyond_end: return on_beyond_end(Position{tail_end.lsn});

        case TailCode::no_topic:
            if (reads_set()) return finish(deleted_topic_error({}));
            if (topic_.id == kNoTopic && !scope().record_key()) break;
            return on_no_topic(now);
        case TailCode::partitioned:
            topics_.forget(scope().name(), topic_.id);
            return finish(bare_name_error(scope().name()));

        // Another member, or a later attempt, may be able to serve the tail.
        case TailCode::unavailable:
            failover_.needs_leader = true;
            return retry(now, Errc::unavailable, name + ": no leader confirmed the read");
        case TailCode::lagging:
            if (tail_options_.follow || tail_options_.max_lag_ms == 0) {
                failover_.needs_leader = true;  // the leader has all committed entries
                return retry(now, Errc::unavailable,
                             name + " has been lagging for a long time: its disk may be full or have failed");
            }
            return retry(now, Errc::unavailable,
                         name + " cannot confirm that it is at most " + std::to_string(tail_options_.max_lag_ms) +
                             " ms behind: it is lagging, or no leader responded in time");
        case TailCode::busy: return retry(now, Errc::unavailable, name + " is busy: too many tail streams");

        case TailCode::bad_request: return finish(error(Errc::bad_input, name + " refused the request"));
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
    const uint64_t window = tail_options_.window_bytes;
    // Credit is returned in portions of at least a quarter of the window, so that it takes few frames.
    if (stream_.consumed_bytes < window / 4 || buffer_.bytes >= window) return;

    // The member forgets by how much a frame has overdrawn the credit. Returning those bytes would enlarge the window.
    proto::TailCredit credit{};
    credit.bytes = std::min(std::exchange(stream_.consumed_bytes, 0), window - buffer_.bytes);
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

    // The follower has not even committed the entries that the tail already has.
    if (received_.log_point && pong.commit_index < raw(received_.log_point->index)) return true;
    // Positions and topic names come from the applied state.
    if (pong.is_applying && (!scope().is_log() || tail_options_.with_topic_names)) return true;

    const Position last = scope().position_of(Lsn{pong.commit_lsn}, last_);
    return stream_.is_caught_up && (pong.is_behind || last + 1 < next_);
}

/// Leaves a member that is silent, is behind or would never send new records, unless the caller has named the member.
/// Also moves to the preferred member once a ping has shown it to be current, and away from that member if it hangs.
void TailStream::monitor(ConnectionPool::Link& link, Instant now) {
    const bool can_move = tail_options_.member.empty();
    pool_.watch(link, can_move && !failover_.is_link_slow ? pool_.silence_timeout() : ConnectionPool::kNoTimeout);

    // Nothing else pings an unused link, so its member may have caught up long ago. A tail that has failed stays.
    ConnectionPool::Link* const preferred = find_preferred(pool_, tail_options_);
    if (preferred != nullptr && preferred != &link && !progress_.last_error) {
        if (!has_kept_up(*preferred))
            pool_.ping_if_due(*preferred, kDistantPast, now);
        else if (!preferred->pinged && now < preferred->pong.at + pool_.silence_timeout() / 4)
            return retry(now, Errc::unavailable, display_name(&link) + " was left for the preferred member");
    }

    // A member whose reads hang still responds to pings, so every new tail would time out on the preferred member.
    const bool is_overdue = !tail_options_.follow && now >= progress_.at + options_.timeout / 2;
    if (is_overdue && preferred == &link && !failover_.is_link_slow) {
        failover_.is_link_slow = true;
        progress_.at = now;  // the next member gets the entire timeout, because the search may just be long
        return retry(now, Errc::unavailable, display_name(&link) + " did not send records in time");
    }

    if (!can_move || !tail_options_.follow) return;
    // Other traffic on the connection says nothing about the member's log.
    pool_.ping_if_due(link, stream_.heard_at, now);
    stream_.stale_pongs_at_open = std::min(stream_.stale_pongs_at_open, link.stale_pongs);
    const bool is_stale = link.stale_pongs >= std::max(kStalePongsMax, stream_.stale_pongs_at_open + 1);
    if (!is_stale && !is_held_back(link.pong)) return;

    failover_.needs_leader = true;
    retry(now, Errc::unavailable,
          display_name(&link) +
              (is_stale ? " is not receiving entries from the leader or cannot read them" : " is behind the leader"));
}

void TailStream::run(Instant now, Duration pause) {
    if (is_finished()) return;

    // The timeout measures how long the tail waits for a member, so it does not run while records are buffered or are
    // being consumed.
    if (progress_.at == kDistantPast || !buffer_.frames.empty()) {
        progress_.at = now;
    } else if (progress_.has_delivered) {
        progress_.has_delivered = false;
        progress_.at = now;
    } else {
        progress_.at = std::min(progress_.at + pause, now);
    }

    if (is_streaming() && pool_.find_ready(stream_.conn) == nullptr) on_link_lost(now);

    // A slow transfer that makes progress also postpones the timeout.
    if (const ConnectionPool::Link* link = is_streaming() ? pool_.find_ready(stream_.conn) : nullptr)
        progress_.transfer_at = std::max(progress_.transfer_at, link->progress_at);
    if (state_ == State::resolving) progress_.transfer_at = std::max(progress_.transfer_at, pool_.leader_progress_at());
    progress_.at = std::max(progress_.at, progress_.transfer_at);

    if (check_timeout(now)) return;

    // Once the log has all records up to the tail's time, a stream that reads to the end replaces the following one. A
    // lookup that began before that moment cannot show that the topic has no such records.
    const bool awaits_time = tail_options_.follow && tail_options_.to_ms != UINT64_MAX && !is_time_over_;
    if (awaits_time && !started_at_) started_at_ = now;
    if (awaits_time && !topic_.lookup && log_clock_.has_passed(tail_options_.to_ms, *started_at_)) {
        is_time_over_ = true;
        tail_options_.linearizable = true;
        close();
    }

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
    if (scope().is_pattern() || reads_set()) return true;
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
    if (!frame.pattern_batches.is_at_end()) entry_->skipped = frame.pattern_batches.get<proto::PatternBatch>().skipped;
    entry_->is_early = scope().is_log() && header.timestamp_ms < tail_options_.from.time_ms();
    if (reads_set()) next_ = {};  // a member that has to search for one topic again leaves the order of the log
}

/// Removes the first frame, whose entries were consumed. Returns false if a gap at its end has ended the tail.
bool TailStream::pop_frame() {
    QueuedFrame& queued = buffer_.frames.front();
    if (!pass_gap(queued.sparse_next)) return false;

    buffer_.pinned.push_back(std::move(queued.frame));
    buffer_.bytes -= queued.bytes;
    stream_.consumed_bytes += queued.bytes;
    buffer_.frames.pop_front();
    if (buffer_.frames.empty()) next_ = std::max(next_, received_.topic_position);
    return true;
}

/// Drops the records that next() has not returned. The returned ones stay valid.
void TailStream::discard_buffer() {
    for (QueuedFrame& queued : buffer_.frames) buffer_.pinned.push_back(std::move(queued.frame));
    buffer_.frames.clear();
    buffer_.bytes = 0;
    entry_.reset();
}

/// Advances to the next entry with a requested record. Returns false if none has arrived.
bool TailStream::next_entry() {
    while (!buffer_.frames.empty()) {
        QueuedFrame& queued = buffer_.frames.front();
        next_ = std::max(next_, queued.start);
        EntryCursor cursor(queued.entries);
        while (const EntryHeader* header = cursor.next()) {
            if (tail_options_.with_deletions && header->kind == EntryKind::command) collect_deletions(cursor.body());
            if (!queued.is_sparse() && !is_requested(*header)) continue;

            start_entry(*header, cursor.body(), queued);
            queued.entries = queued.entries.subspan(cursor.offset());
            return true;
        }
        if (!pop_frame()) return false;
    }
    return false;
}

/// Returns `record`, which belongs to the current entry.
StreamRecord TailStream::make_record(const BatchRecord& record) const {
    const EntryHeader& header = entry_->header;
    // A compacted batch is only a part of its append, and tells nothing about the rest.
    const bool is_continued =
        !is_compacted(header) && (record.offset + 1 < header.record_count || batches_after(header) != 0);
    return {Lsn{header.lsn_first + record.offset},
            record.data,
            Term{header.term},
            header.timestamp_ms,
            header.topic,
            header.topic != kNoTopic ? header.position + record.offset : Position{},
            entry_->topic_name,
            record.metadata,
            entry_->records.base_time_ms(),
            is_continued};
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
            // The last positions of a compacted batch may have no record.
            if (is_compacted(header) && !scope().is_log())
                next_ = std::max(next_, first_position(scope(), header) + header.record_count);
            entry_.reset();
            continue;
        }

        // A batch arrives in full, so omit the records that precede the start or were trimmed.
        const uint32_t offset = record->offset;
        const Position position = first_position(scope(), header) + offset;
        if (position < next_ || position < first_ || offset < entry_->skipped) continue;
        if (entry_->is_early) {
            next_ = position + 1;
            continue;
        }

        if (position != next_ && buffer_.frames.front().is_sparse() && !pass_gap(position)) break;
        if (is_compacted(header)) next_ = position;  // the range may end in the gap before this record
        if ((tail_options_.to && position > *tail_options_.to) || header.timestamp_ms > tail_options_.to_ms) {
            finish({});
            discard_buffer();
            break;
        }

        next_ = position + 1;
        out[count++] = make_record(*record);
    }

    if (count > 0) progress_.has_delivered = true;
    return count;
}

}  // namespace raftd::client
