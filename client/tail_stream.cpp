#include "client/tail_stream.h"

#include <algorithm>

#include "base/check.h"
#include "base/codec.h"
#include "proto/control.pb.h"
#include "proto/frame.h"

namespace raftd::client {
namespace {

using proto::TailCode;

constexpr uint32_t kStalePongsMax = 2;     // a single one may be caused by an election
constexpr uint32_t kInvalidFramesMax = 3;  // consecutive, from any members

constexpr Duration kMissingTopicPollInterval = milliseconds(500);

proto::TailFrom encode_start(StartPosition from) {
    switch (from) {
        case StartPosition::lsn: return proto::TailFrom::lsn;
        case StartPosition::first: return proto::TailFrom::first;
        case StartPosition::end: return proto::TailFrom::end;
        case StartPosition::last_n: return proto::TailFrom::last_n;
        case StartPosition::time_ms: return proto::TailFrom::time_ms;
        case StartPosition::command_index: return proto::TailFrom::index;
    }
    UNREACHABLE();
}

std::string display_name(const ConnectionPool::Link* link) {
    if (link == nullptr) return "a member";
    return link->name.empty() ? link->address : link->name;
}

template <class Fixed>
void send_fixed_frame(io::Network& network, io::ConnId conn, proto::FrameType type, uint32_t stream, Fixed fixed) {
    fixed.size = sizeof fixed;
    Slice frame = proto::make_frame(type, stream, proto::fixed_bytes(fixed));
    network.send(conn, {&frame, 1});
}

}  // namespace

TailStream::TailStream(io::Network& network, ConnectionPool& pool, TopicResolver& topics, const ClientOptions& options,
                       TailOptions tail, uint32_t& last_stream)
    : network_(network),
      pool_(pool),
      topics_(topics),
      options_(options),
      tail_options_(std::move(tail)),
      topic_id_(tail_options_.topic_id),
      is_topic_confirmed_(topic_id_ != 0),
      last_stream_(last_stream) {
    if (topic_id_ == 0 && tail_options_.has_topic()) topic_id_ = topics_.find_cached(tail_options_.topic);
    if (tail_options_.from == StartPosition::lsn) next_lsn_ = Lsn{std::max<uint64_t>(tail_options_.value, 1)};
}

void TailStream::add_demand(ConnectionDemand& demand) const {
    if (finished_ || is_open_) return;
    demand.any = true;
    demand.exclude = avoid_conn_;
    demand.leader |= needs_leader_;
    demand.all |= backoff_ > options_.backoff_min;  // after two failures, connect to all members
    demand.all |= awaits_pong_;
    if (!tail_options_.member.empty()) demand.member = tail_options_.member;
}

/// Returns the most promising link, or nullptr if the tail has to wait. Never returns a link that awaits a response to
/// a ping, because its member may be paused.
ConnectionPool::Link* TailStream::select_any_link() {
    using Link = ConnectionPool::Link;
    const auto is_other = [this](const Link& link) { return !link.pinged && link.conn != avoid_conn_; };
    const auto is_current = [&](const Link& link) {
        return is_other(link) && link.stale_pongs < kStalePongsMax && !link.pong.is_behind && !link.pong.is_applying;
    };
    if (Link* leader = pool_.ready_leader(); needs_leader_ && leader != nullptr && is_current(*leader)) return leader;
    if (Link* link = pool_.next_ready(is_current)) return link;
    if (Link* link = pool_.next_ready(is_other)) return link;
    if (Link* link = pool_.find_ready(avoid_conn_); link != nullptr && !link->pinged && avoid_until_ == kDistantPast)
        return link;
    awaits_pong_ = pool_.watch_pinged() && was_open_;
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

void TailStream::open(ConnectionPool::Link& link) {
    last_stream_ = (last_stream_ + 1) | 0x80000000u;
    stream_ = last_stream_;
    conn_ = link.conn;
    is_open_ = was_open_ = true;
    caught_up_ = false;
    has_entries_ = awaits_pong_ = false;
    stale_pongs_at_open_ = link.stale_pongs;
    avoid_conn_ = io::kNoConn;
    consumed_bytes_ = 0;
    proto::TailOpen params{};
    params.flags = tail_options_.follow         ? proto::kTailFollow
                   : tail_options_.linearizable ? proto::kTailLinearizable
                                                : 0;
    if (topic_id_ != 0) params.flags |= proto::kTailTopic;
    const Lsn resume_at = topic_id_ != 0 ? Lsn{topic_position_} : resume_lsn_;
    params.from = resume_at != Lsn{} ? proto::TailFrom::lsn
                  : position_        ? proto::TailFrom::index
                                     : encode_start(tail_options_.from);
    params.value = resume_at != Lsn{}                         ? raw(resume_at)
                   : position_                                ? raw(position_->index) + 1
                   : tail_options_.from == StartPosition::lsn ? raw(next_lsn_)
                                                              : tail_options_.value;
    params.to_lsn = tail_options_.to ? raw(*tail_options_.to) : 0;
    params.max_lag_ms = tail_options_.follow || !tail_options_.linearizable ? tail_options_.max_lag_ms : 0;
    params.credit = tail_options_.window_bytes - std::min(queued_bytes_, tail_options_.window_bytes);
    if (is_finding_first()) {
        params.from = proto::TailFrom::first;
        params.value = params.to_lsn = 0;
        params.credit = 1;  // allows one batch
    }
    params.size = topic_id_ != 0 ? sizeof(proto::TopicTailOpen) : sizeof(proto::TailOpenWithOptions);
    const uint64_t extras = proto::kTailCanWait | (tail_options_.with_topic_names ? proto::kTailTopicNames : 0);
    const proto::TopicTailOpen request{{params, extras}, topic_id_};
    Slice frame =
        proto::make_frame(proto::FrameType::tail_open, stream_, proto::fixed_bytes(request).first(params.size));
    network_.send(conn_, {&frame, 1});
}

void TailStream::close() {
    if (is_open_ && pool_.find_ready(conn_) != nullptr)
        send_fixed_frame(network_, conn_, proto::FrameType::tail_close, stream_, proto::TailClose{});
    is_open_ = false;
    conn_ = io::kNoConn;
}

void TailStream::finish(std::optional<Error> failure) {
    close();
    finished_ = true;
    lookup_.reset();
    failure_ = std::move(failure);
}

/// Handles a report that the requested position was trimmed. This is an error only if requested records are
/// missing or, for a tail by index or with deletions, any entries.
void TailStream::on_trimmed(Lsn first, Instant now) {
    if (topic_id_ != 0 || (tail_options_.with_deletions && position_)) return fail_trimmed(first);
    const bool by_index = tail_options_.from == StartPosition::command_index;
    if (!by_index && position_ && first <= position_->lsn_next && resume_lsn_ == Lsn{}) {
        resume_lsn_ = position_->lsn_next;
        return;
    }
    // The first record was trimmed while the member was locating it.
    if (!by_index && !position_ && tail_options_.from != StartPosition::lsn)
        return retry(now, Errc::unavailable, "records were trimmed while the start position was being located");
    fail_trimmed(first);
}

void TailStream::fail_trimmed(Lsn first) {
    nearest_lsn_ = first;
    finish(error(Errc::not_found, Reason::trimmed,
                 std::string("the requested records were trimmed; the oldest available ") + unit() + " is " +
                     std::to_string(raw(first))));
}

/// Reopens the tail after a backoff, preferably on another member.
void TailStream::retry(Instant now, Errc code, std::string message) {
    avoid_conn_ = conn_;
    close();
    pool_.ping_idle(now);
    last_error_ = error(code, std::move(message));
    backoff_ = std::clamp(backoff_ * 2, options_.backoff_min, options_.backoff_max);
    retry_at_ = now + backoff_;
    avoid_until_ = retry_at_ + options_.dial_stagger * 4;
}

void TailStream::on_invalid_data(const char* violation, Instant now) {
    std::string message = display_name(pool_.find_ready(conn_)) + " sent invalid entries: " + violation;
    if (++invalid_frames_ >= kInvalidFramesMax) return finish(error(Errc::damaged, message));
    retry(now, Errc::damaged, message);
}

void TailStream::on_frame(io::ConnId conn, io::Frame& frame, Instant now) {
    if (conn != conn_ || finished_) return;
    if (static_cast<proto::FrameType>(frame.type) == proto::FrameType::tail_data)
        topic_id_ != 0 ? on_topic_data(std::move(frame.bytes), now) : on_data(std::move(frame.bytes), now);
    else
        on_end(frame.bytes.view(), now);
    if (caught_up_ || (has_entries_ && now < heard_at_ + pool_.silence_timeout())) is_link_slow_ = false;
    heard_at_ = now;
}

const char* TailStream::check_position(const proto::TailData& data) {
    if (resume_lsn_ != Lsn{})
        return data.prev_lsn_next > raw(resume_lsn_) ? "the entries start after the requested LSN" : nullptr;
    if (position_) {
        if (data.prev_index != raw(position_->index) || data.prev_lsn_next != raw(position_->lsn_next))
            return "the entries are not contiguous with the previous ones";
        if (data.prev_term != raw(position_->term) || data.prev_chain != position_->chain)
            return "the entries belong to a different log history";
        return nullptr;
    }
    if (tail_options_.from == StartPosition::lsn && data.prev_lsn_next > raw(next_lsn_))
        return "the entries start after the requested LSN";
    return nullptr;
}

const char* TailStream::check_entries(ByteView entries) {
    EntryCursor cursor(entries);
    LogPoint point = *position_;
    while (const EntryHeader* header = cursor.next()) {
        EntryError violation = check_header_format(*header);
        if (violation == EntryError::none) violation = check_continuity(point, *header);
        if (violation == EntryError::none) violation = check_body(*header, cursor.body());
        if (violation != EntryError::none) return text_of(violation);
        point = point_after(*header);
    }
    if (cursor.remaining() != 0) return text_of(EntryError::truncated);
    position_ = point;
    return nullptr;
}

/// Uses the first frame to convert the start position `first`, `end` or `last_n` to an LSN.
void TailStream::resolve_start(const proto::TailData& data) {
    first_lsn_ = Lsn{data.first_lsn};
    if (next_lsn_ != Lsn{}) return;
    uint64_t start = 0;
    switch (tail_options_.from) {
        case StartPosition::lsn:
        case StartPosition::command_index:
        case StartPosition::time_ms: return;
        case StartPosition::first: start = data.prev_lsn_next; break;
        case StartPosition::end: start = data.commit_lsn + 1; break;
        case StartPosition::last_n:
            start = data.commit_lsn >= tail_options_.value ? data.commit_lsn - tail_options_.value + 1 : 1;
            start = std::max(start, data.prev_lsn_next);
            break;
    }
    next_lsn_ = std::max(Lsn{start}, first_lsn_);
}

/// Returns true while the tail reads the topic's first available position, which it does before it seeks a time.
bool TailStream::is_finding_first() const {
    return tail_options_.with_trim_check && topic_id_ != 0 && tail_options_.from == StartPosition::time_ms &&
           first_lsn_ == Lsn{};
}

/// Sets trimmed_before_ for a tail that starts at `start`. `last` is the last LSN or position at that time.
void TailStream::check_start(Lsn start, uint64_t last) {
    const StartPosition from = tail_options_.from;
    const bool is_clipped = from == StartPosition::first ||
                            (from == StartPosition::last_n && last + 1 - raw(start) < tail_options_.value) ||
                            (from == StartPosition::time_ms && start <= first_lsn_);
    if (is_clipped && start > Lsn{1}) trimmed_before_ = start;
}

void TailStream::on_data(Slice payload, Instant now) {
    proto::TailData data;
    if (!proto::read_fixed(payload.view(), data)) return on_invalid_data("malformed frame", now);
    if ((data.flags & proto::kTailWaiting) != 0) {
        commit_lsn_ = data.commit_lsn;
        caught_up_ = true;
        corrupt_since_ = kDistantPast;
        return;
    }
    if (const char* violation = check_position(data)) return on_invalid_data(violation, now);
    uint32_t header_bytes = proto::fixed_size(payload.view());
    ByteView entries = payload.view().subspan(header_bytes);
    QueuedFrame frame{payload, entries, payload.size() - sizeof data};
    for (ByteReader names(payload.view().first(header_bytes).subspan(sizeof data));
         tail_options_.with_topic_names && !names.is_at_end();) {
        frame.topic_names.push_back({names.get<TopicId>(), names.get_text()});
        if (!names.ok() || !check_topic_name(frame.topic_names.back().second))
            return on_invalid_data("malformed frame", now);
    }
    const std::optional<LogPoint> previous = position_;
    const bool first = !position_;
    if (first || resume_lsn_ != Lsn{})
        position_ = LogPoint{Index{data.prev_index}, Term{data.prev_term}, data.prev_chain, Lsn{data.prev_lsn_next}, 0};
    if (first) {
        resolve_start(data);
        check_start(std::max({next_lsn_, first_lsn_, Lsn{data.prev_lsn_next}}), data.commit_lsn);
        if (tail_options_.from == StartPosition::lsn && first_lsn_ > next_lsn_) return fail_trimmed(first_lsn_);
    }
    if (const char* violation = check_entries(entries)) {
        position_ = previous;
        return on_invalid_data(violation, now);
    }
    resume_lsn_ = {};
    pool_.record_commit(data.commit_lsn);
    enqueue(std::move(frame), data.commit_lsn, data.flags, now);
}

/// Checks that `entries` continue the topic at `data.position`, and advances topic_position_ past them. Returns a
/// description of the violation, or nullptr.
const char* TailStream::check_topic_entries(const proto::TopicData& data, ByteView chains, ByteView entries) {
    const uint64_t expected = topic_position_ != 0 ? topic_position_ : raw(next_lsn_);
    const bool may_lack_start = entries.empty() && tail_options_.from == StartPosition::time_ms;
    if (expected != 0 ? data.position != expected : data.position == 0 && !may_lack_start)
        return "the entries do not start at the requested position";
    uint64_t position = data.position;
    ByteReader previous_chains(chains);
    EntryCursor cursor(entries);
    while (const EntryHeader* header = cursor.next()) {
        EntryError violation = check_header_format(*header);
        if (header->chain != chain_after(previous_chains.get<uint64_t>(), *header))
            violation = EntryError::chain_mismatch;
        if (violation == EntryError::none) violation = check_body(*header, cursor.body());
        if (violation != EntryError::none) return text_of(violation);
        const uint64_t skipped_max = position == data.position ? header->record_count - 1 : 0;
        if (header->topic != topic_id_ || position - header->position > skipped_max)
            return "the entries are not contiguous with the previous ones";
        position = header->position + header->record_count;
    }
    if (cursor.remaining() != 0 || !previous_chains.is_at_end()) return text_of(EntryError::truncated);
    topic_position_ = position;
    return nullptr;
}

void TailStream::on_topic_data(Slice payload, Instant now) {
    proto::TopicData data;
    if (!proto::read_fixed(payload.view(), data)) return on_invalid_data("malformed frame", now);
    if (is_finding_first()) {
        if (data.position == 0) return on_invalid_data("the first position is 0", now);
        first_lsn_ = Lsn{data.position};
        is_topic_confirmed_ = true;
        check_start(Lsn{data.last_position + 1}, data.last_position);  // in case all records were trimmed
        return close();
    }
    const ByteView chains = payload.view().first(data.size).subspan(sizeof data),
                   entries = payload.view().subspan(data.size);
    if (const char* violation = check_topic_entries(data, chains, entries)) return on_invalid_data(violation, now);
    if (next_lsn_ == Lsn{}) {
        next_lsn_ = Lsn{data.position};
        check_start(next_lsn_, data.last_position);
    }
    is_topic_confirmed_ = true;
    caught_up_lsn_ = Lsn{data.last_lsn};
    pool_.record_commit(data.last_lsn);
    enqueue({std::move(payload), entries, entries.size()}, data.last_position, data.flags, now);
}

void TailStream::enqueue(QueuedFrame frame, uint64_t commit_lsn, uint32_t flags, Instant now) {
    corrupt_since_ = kDistantPast;
    commit_lsn_ = commit_lsn;
    caught_up_ = (flags & proto::kTailCaughtUp) != 0;
    if (frame.entries.empty()) return;
    has_entries_ = true;
    invalid_frames_ = 0;
    backoff_ = {};
    needs_leader_ = false;
    progress_at_ = now;  // only entries count as progress, so repeated refusals time out
    queued_bytes_ += frame.bytes;
    queue_.push_back(std::move(frame));
}

/// Returns true if the tail has the ID of its topic or needs none. Otherwise starts a lookup or ends the tail.
bool TailStream::resolve_topic(Instant now) {
    if (topic_id_ != 0 || !tail_options_.has_topic()) return true;
    const bool can_wait = tail_options_.follow && tail_options_.wait_for_topic;
    if (can_wait && pool_.has_ready()) was_open_ = true;
    if (!lookup_) lookup_ = topics_.look_up(tail_options_.topic, false);
    if (const std::shared_ptr<const Error> cause = lookup_->error) {
        can_wait && cause->reason == Reason::no_topic ? await_topic(now) : finish(*cause);
        return false;
    }
    topic_id_ = lookup_->id;
    is_topic_confirmed_ = topic_id_ != 0;
    return is_topic_confirmed_;
}

/// Schedules another lookup of the missing topic. All of its records will be newer than this tail.
void TailStream::await_topic(Instant now) {
    lookup_.reset();
    retry_at_ = now + kMissingTopicPollInterval;
    if (tail_options_.from != StartPosition::end && tail_options_.from != StartPosition::last_n) return;
    tail_options_.from = StartPosition::lsn;
    next_lsn_ = Lsn{1};
}

/// Ends the tail, unless the ID came from the cache and the name may belong to a newer topic.
void TailStream::on_no_topic() {
    topics_.forget(tail_options_.topic, topic_id_);
    if (is_topic_confirmed_) return finish(deleted_topic_error(tail_options_.topic));
    topic_id_ = 0;
    was_open_ = false;
}

void TailStream::on_end(ByteView payload, Instant now) {
    proto::TailEnd tail_end;
    if (!proto::read_fixed(payload, tail_end)) return on_invalid_data("malformed frame", now);
    std::string name = display_name(pool_.find_ready(conn_));
    std::string lsn = std::to_string(tail_end.lsn);
    is_open_ = false;
    switch (tail_end.code) {
        case TailCode::end:
            // If no entries were sent, this is the only report of the commit position.
            commit_lsn_ = std::max(commit_lsn_, tail_end.lsn);
            if (tail_options_.follow && !tail_options_.to)
                return retry(now, Errc::unavailable, name + " ended the tail");
            return finish({});
        case TailCode::trimmed: return on_trimmed(Lsn{tail_end.lsn}, now);
        case TailCode::beyond_end:
            nearest_lsn_ = Lsn{tail_end.lsn};
            is_topic_confirmed_ = true;
            if (position_ || topic_position_ != 0) return finish({});  // resumed after the last record
            if (topic_id_ != 0)
                return finish(
                    error(Errc::not_found,
                          tail_end.lsn == 0
                              ? "the topic has no records yet"
                              : "the requested position is beyond the end of the topic; the last position is " + lsn));
            if (tail_end.lsn == 0) return finish(error(Errc::not_found, "the log has no records yet"));
            return finish(
                error(Errc::not_found, "the requested LSN is beyond the end of the log; the last LSN is " + lsn));
        case TailCode::no_topic:
            if (topic_id_ == 0) break;
            return on_no_topic();
        case TailCode::unavailable:
            needs_leader_ = true;
            return retry(now, Errc::unavailable, name + ": no leader confirmed the read");
        case TailCode::lagging:
            if (tail_options_.follow || tail_options_.max_lag_ms == 0) {
                needs_leader_ = true;  // the leader has all committed entries
                return retry(now, Errc::unavailable,
                             name + " has been lagging for a long time: it may be low on disk space");
            }
            return retry(now, Errc::unavailable,
                         name + " cannot confirm that it is at most " + std::to_string(tail_options_.max_lag_ms) +
                             " ms behind: it is lagging, or no leader responded in time");
        case TailCode::busy: return retry(now, Errc::unavailable, name + " is busy: too many tail streams");
        case TailCode::bad_request: return finish(error(Errc::bad_input, name + " refused the request"));
        case TailCode::denied:
            return finish(error(Errc::denied, "the client certificate does not have the read permission",
                                "use a certificate with the read permission"));
        case TailCode::damaged:
            // The member repairs its log from the others. Meanwhile, another member may have the entries.
            if (corrupt_since_ == kDistantPast) corrupt_since_ = now;
            return retry(now, Errc::damaged, name + " found corruption in its log at that position");
    }
    on_invalid_data("the tail stream ended with an unknown status code", now);
}

void TailStream::grant_credit(ConnectionPool::Link& link) {
    if (consumed_bytes_ < tail_options_.window_bytes / 4) return;
    proto::TailCredit credit{};
    credit.bytes = std::exchange(consumed_bytes_, 0);
    send_fixed_frame(network_, link.conn, proto::FrameType::tail_credit, stream_, credit);
}

/// Returns when the tail times out. Following waits indefinitely, unless every member reports corruption.
Instant TailStream::timeout_at() const {
    if (corrupt_since_ != kDistantPast) return corrupt_since_ + options_.timeout;
    return tail_options_.follow && was_open_ ? kNever : progress_at_ + options_.timeout;
}

/// Ends the tail if it has timed out or if retrying cannot help.
bool TailStream::check_timeout(Instant now) {
    if (auto cause = pool_.fatal_error(); cause && !is_open_) {
        finish(*cause);
        return true;
    }
    if (now < timeout_at()) return false;
    if (!pool_.has_ready())
        finish(pool_.make_connect_error(Errc::unreachable));
    else if (lookup_ && topic_id_ == 0 && topics_.last_error())
        finish(*topics_.last_error());
    else
        finish(last_error_ ? *last_error_ : error(Errc::unavailable, "timed out waiting for a response"));
    return true;
}

void TailStream::on_link_lost(Instant now) {
    // A slow disk or a buffering proxy can delay a frame for so long that the short timeout would never let it arrive.
    is_link_slow_ |= !has_entries_ && !caught_up_ && now >= heard_at_ + pool_.silence_timeout();
    close();
    pool_.ping_idle(now);
}

/// Returns true if the tail has been idle on a follower that has nothing to send because it is behind. A start in the
/// future looks the same, so such a tail ends up on the leader.
bool TailStream::is_held_back(const ConnectionPool::Pong& pong) const {
    if (!pong.is_follower || !queue_.empty() || pong.at < heard_at_ + pool_.silence_timeout() / 4) return false;
    if (position_ && pong.commit_index < raw(position_->index)) return true;
    // Positions and topic names come from the applied state.
    if (pong.is_applying && (topic_id_ != 0 || tail_options_.with_topic_names)) return true;
    const uint64_t last = topic_id_ != 0 ? commit_lsn_ : pong.commit_lsn;
    return caught_up_ && (pong.is_behind || last + 1 < raw(next_lsn_));
}

/// Leaves a member that is silent, is behind or would never send new records, unless the caller has named the member.
void TailStream::monitor(ConnectionPool::Link& link, Instant now) {
    const bool can_move = tail_options_.member.empty();
    pool_.watch(link, can_move && !is_link_slow_ ? pool_.silence_timeout() : ConnectionPool::kNoTimeout);
    if (!can_move || !tail_options_.follow) return;
    pool_.ping_if_due(link, heard_at_, now);  // other traffic on the connection says nothing about the member's log
    stale_pongs_at_open_ = std::min(stale_pongs_at_open_, link.stale_pongs);
    const bool is_stale = link.stale_pongs >= std::max(kStalePongsMax, stale_pongs_at_open_ + 1);
    if (!is_stale && !is_held_back(link.pong)) return;
    needs_leader_ = true;
    retry(now, Errc::unavailable,
          display_name(&link) + (is_stale ? " is not receiving entries from the leader" : " is behind the leader"));
}

void TailStream::run(Instant now) {
    if (finished_) return;
    if (progress_at_ == kDistantPast || !queue_.empty() || std::exchange(has_delivered_, false)) progress_at_ = now;
    if (is_open_ && pool_.find_ready(conn_) == nullptr) on_link_lost(now);
    if (check_timeout(now)) return;
    if (now >= retry_at_) retry_at_ = kDistantPast;
    if (now >= avoid_until_) avoid_until_ = kDistantPast;
    if (!is_open_ && retry_at_ <= now && resolve_topic(now)) {
        if (ConnectionPool::Link* link = select_link()) {
            open(*link);
            // Short tails never last until monitor() sends a ping, so they would keep selecting a stale member.
            if (tail_options_.follow) pool_.ping_if_due(*link, kDistantPast, now);
        }
        heard_at_ = now;
    }
    if (!is_open_) return;
    ConnectionPool::Link& link = *pool_.find_ready(conn_);
    grant_credit(link);
    monitor(link, now);
}

Instant TailStream::deadline() const {
    if (finished_) return kNever;
    Instant earliest = timeout_at();
    if (is_open_) return earliest;
    for (Instant timer : {retry_at_, avoid_until_})
        if (timer != kDistantPast) earliest = std::min(earliest, timer);
    return earliest;
}

bool TailStream::is_requested(const EntryHeader& header) const {
    if (tail_options_.from == StartPosition::command_index) return header.kind == EntryKind::command;
    if (header.kind != EntryKind::batch) return false;
    if (next_lsn_ == Lsn{}) return header.timestamp_ms >= tail_options_.value;  // time_ms, before the start
    return first_number(header) + header.record_count > next_lsn_;
}

void TailStream::collect_deletions(ByteView command) {
    pb::Command parsed;
    parsed.ParseFromArray(command.data(), static_cast<int>(command.size()));
    for (const pb::TopicInfo& topic : parsed.request().delete_topics().topics()) deleted_topics_.push_back(topic.id());
}

void TailStream::start_entry(const EntryHeader& header, ByteView body, const QueuedFrame& frame) {
    header_ = header;
    body_ = body;
    reader_.emplace(header, body);
    metadata_reader_ = MetadataReader::open(header, body);
    record_offset_ = 0;
    const auto name = std::ranges::lower_bound(frame.topic_names, std::pair(header.topic, std::string_view()));
    const bool has_name = name != frame.topic_names.end() && name->first == header.topic;
    topic_name_ = has_name ? name->second : std::string_view(tail_options_.topic);
}

/// Advances to the next entry with a requested record. Returns false if none has arrived.
bool TailStream::next_entry() {
    while (!queue_.empty()) {
        QueuedFrame& queued = queue_.front();
        EntryCursor cursor(queued.entries);
        while (const EntryHeader* header = cursor.next()) {
            if (tail_options_.with_deletions && header->kind == EntryKind::command) collect_deletions(cursor.body());
            if (!is_requested(*header)) continue;
            start_entry(*header, cursor.body(), queued);
            queued.entries = queued.entries.subspan(cursor.offset());
            return true;
        }
        pinned_frames_.push_back(std::move(queued.frame));
        queued_bytes_ -= queued.bytes;
        consumed_bytes_ += queued.bytes;
        queue_.pop_front();
    }
    return false;
}

size_t TailStream::next(std::span<Record> out) {
    pinned_frames_.clear();
    size_t count = 0;
    while (count < out.size()) {
        if (!reader_ && !next_entry()) break;
        if (tail_options_.from == StartPosition::command_index) {
            reader_.reset();
            out[count++] = {Lsn{}, body_, Term{header_.term}, header_.timestamp_ms};
            continue;
        }
        std::optional<ByteView> record = reader_->next();
        if (!record) {
            reader_.reset();
            continue;
        }
        const ByteView metadata = metadata_reader_ ? *metadata_reader_->next() : ByteView();
        const uint32_t offset = record_offset_++;
        const Lsn lsn = first_number(header_) + offset;
        if (lsn < next_lsn_ || lsn < first_lsn_) continue;
        if (tail_options_.to && lsn > *tail_options_.to) {
            finish({});
            for (QueuedFrame& queued : queue_)
                pinned_frames_.push_back(std::move(queued.frame));  // `out` refers to this frame
            queue_.clear();
            queued_bytes_ = 0;
            reader_.reset();
            break;
        }
        next_lsn_ = lsn + 1;
        out[count++] = {Lsn{header_.lsn_first + offset},
                        *record,
                        Term{header_.term},
                        header_.timestamp_ms,
                        header_.topic,
                        header_.topic != 0 ? header_.position + offset : 0,
                        topic_name_,
                        metadata,
                        metadata_reader_ ? metadata_reader_->base_time_ms() : 0};
    }
    if (count > 0) has_delivered_ = true;
    return count;
}

}  // namespace raftd::client
