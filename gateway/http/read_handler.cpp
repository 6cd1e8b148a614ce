// Serves one record, a range of records, or the log or a topic as it grows.
//
// The response headers wait for the first record or for confirmation that there is none, so that an early
// failure still gets a status. After that, a response ends normally only if it is complete. A reader that follows a
// missing topic gets its headers at once, and then waits for the topic.
//
// A reader's progress is a record's position and how many bytes of that record's encoding remain to be sent. A reader
// can therefore release all of its buffers at any time and fetch the records again later. That keeps memory bounded
// without ever aborting a slow client.
//
// The positions of a pattern are LSNs with gaps, so the number of its records is not known in advance, and its reader
// also advances without a record. Such a reader keeps its own tail, because only a member can detect its losses. The
// positions of a compacted topic also have gaps, but only before the records that TailFanout can deliver. So does
// the entire log, whose gaps are never silent: a notice takes their place among the encoded records, or the headers
// announce them, or the response is aborted.
//
// A read by key works like that of a pattern, except that its one topic, if it names one, is looked up first.
//
// With `format=packed`, notices replace the headers and the event IDs. They tell the client all that it needs to
// resume.
#include <algorithm>

#include "base/check.h"
#include "base/format.h"
#include "base/key_scope.h"
#include "base/pattern.h"
#include "base/record_metadata.h"
#include "gateway/backend/caller_requests.h"
#include "gateway/backend/leader_probe.h"
#include "gateway/backend/packed_records.h"
#include "gateway/backend/signer.h"
#include "gateway/http/read_query.h"
#include "gateway/http/request_handler.h"
#include "gateway/http/response_writer.h"
#include "gateway/http/topic_selector.h"
#include "proto/control.pb.h"

namespace raftd::gateway {
namespace {

using FormatKind = RecordFormat::Kind;

constexpr Resource kDownload = Resource::download_bytes;
constexpr uint64_t kTailWindowBytes = 512u << 10, kSmallTailWindowBytes = 64u << 10;
constexpr size_t kRecordsPerRead = 256, kSendChunkBytes = 128u << 10;
constexpr size_t kFewRequests = 8;
constexpr Duration kHeartbeatInterval = seconds(15);
/// A reader keeps its buffers for kTimeSlice while other readers wait, and for kStallTimeout while its client
/// does not read.
constexpr Duration kTimeSlice = milliseconds(100), kStallTimeout = seconds(1);
/// An idle tail of a topic does not report the log's progress. If TailFanout rejects such a tail, the reader opens a
/// new one after this time.
constexpr Duration kResubscribeDelay = milliseconds(250);
/// An event stream or a packed response reports its progress through positions without records at most this often.
constexpr Duration kProgressInterval = seconds(1);
/// A reader that waits for its topic awaits this ID, which no record has. The gateway wakes all such readers together
/// once per second, so their lookups share requests to the leader.
constexpr TopicId kFutureTopic{UINT64_MAX};
constexpr Position kNoLast{UINT64_MAX};

HttpError gap_error(Position missing) {
    return {410,
            error(Errc::not_found, Reason::trimmed,
                  fmt::format("cannot read LSN {}: its record was deleted from its topic", missing),
                  "a read that allows gaps returns the next records"),
            {{"gap_lsn", raw(missing)}}};
}

bool has_loss(const Scope& scope, const Error& failure) {
    return scope.is_pattern() && failure.reason == Reason::trimmed;
}

bool is_tombstone(const client::StreamRecord& record) {
    return RecordMetadata::decode(record.metadata).value_or(RecordMetadata()).is_null;
}

/// Sends the records that one request asks for.
///
/// Invariants:
/// - The reader has at most one source: its own tail or a TailFanout channel.
/// - Memory is reserved for a tail exactly while the tail is open.
/// - Each encoded record or gap has its positions, and the next record to send is among them or follows them.
/// - The headers have been sent if they state a count or if the reader waits for its topic.
class ReadHandler final : public RequestHandler {
public:
    ReadHandler(Context& context, io::HttpId id, const ParsedRequest& parsed, const io::HttpRequest& request,
                const std::string& caller)
        : RequestHandler(context, id),
          response_(context.http, id),
          query_(parsed, request, unix_ms(context.clock.wall())),
          last_event_id_(request.header("last-event-id")),
          topic_(context.session, parsed, caller),
          usage_(context.quotas, caller),
          headers_timeout_(context.session.pool(), context.clock.now()),
          is_complete_read_(query_.tail.linearizable && !is_bounded()) {}
    ~ReadHandler() override { close_tail(); }

    bool run(Instant now) override {
        if (query_.parse_error) return respond_error(*query_.parse_error);

        // The IDs of an event stream name the cluster, so the stream cannot start or resume until the cluster is known.
        if (is_event_stream() && cluster_.empty()) {
            const client::ConnectionPool& links = context_.session.pool();
            if (!links.has_connected() || !links.cluster())
                return headers_timeout_.has_expired(now) && respond_error(error(Errc::unreachable, links.summary()));
            cluster_ = short_cluster_id(*links.cluster());
            if (!last_event_id_.empty() && !query_.resume(last_event_id_, cluster_))
                return respond_error(*query_.parse_error);

            if (query_.count == 0) {
                context_.http.respond(id_, {204}, {});  // stops an EventSource from reconnecting
                return true;
            }
            topic_.require_id(query_.tail.scope.id());
        }

        // A tail ends at the time in `to` by itself, so the reader stops waiting without a tail once that time is over.
        // A lookup that began before that moment cannot show that the topic has no such records.
        const bool awaits_time = query_.tail.follow && query_.to_ms != kUnbounded && !is_time_over_;
        if (awaits_time && topic_.deadline() == kNever)
            is_time_over_ = context_.session.log_clock().has_passed(query_.to_ms, started_at_);
        if (is_time_over_) channel_.reset();

        if (is_awaiting_topic_ || (!has_begun_ && !tail_)) {
            if (const auto http_error = topic_.resolve(now)) return handle_lookup_error(*http_error, now);
            if (!topic_.is_resolved()) return false;
            query_.set_source(cluster_, topic_.scope());
            if (is_awaiting_topic_) on_topic_created(now);
        }

        // A reader that its channel can no longer serve continues with its own tail.
        if (channel_) read_channel(now);
        if (!channel_ && read_tail(now)) return true;
        response_.flush();
        if (!has_begun_) return headers_timeout_.has_expired(now) && respond_error(timeout_error());

        // A stream without records cannot tell an idle log from a partition, so LeaderProbe checks that the leader is
        // reachable.
        if (is_blocked()) {
            progress_at_ = now;  // the stream waits for its client, not for the cluster
            usage_.stop_waiting(kDownload);
        }
        if (context_.probe.is_partitioned_since(progress_at_, now)) {
            response_.abort();  // lets the client try another gateway
            return true;
        }

        if (has_gaps_ && !scope().is_log() && is_resumable()) send_progress(now);
        if (now >= heartbeat_at_) send_heartbeat(now);

        update_usage();
        if (tail_ && must_release_buffers(now)) {
            release_buffers();
            context_.clock.wake_at(now);
        }

        ran_at_ = now;
        return false;
    }

    bool is_unbounded_stream() const override { return query_.tail.follow; }
    std::optional<TopicId> awaited_topic() const override {
        if (is_awaiting_topic_ && topic_.deadline() == kNever) return kFutureTopic;
        const bool is_waiting = channel_ && channel_->can_serve(awaited()) && !channel_->has_record(awaited());
        if (!is_waiting) return std::nullopt;
        return scope().is_topic() ? topic_.id() : kNoTopic;
    }
    Instant deadline() const override {
        if (is_awaiting_topic_) return topic_.deadline();
        if (!has_begun_) return topic_.deadline() != kNever ? topic_.deadline() : headers_timeout_.deadline();
        return std::min(ran_at_ + LeaderProbe::kInterval / 2, tail_ ? release_at() : kNever);
    }

    bool check_invariants() const override {
        CHECK(!tail_ || !channel_);
        CHECK_EQ(tail_.has_value(), tail_bytes_ != 0);
        CHECK(pending_sent_ <= pending_.size() && pending_.size() <= pending_items_.size());
        CHECK_IMPLIES(has_sent_count_ || is_awaiting_topic_, has_begun_);
        return true;
    }

private:
    /// A record or a gap of the log, which covers the positions in [begin, end).
    struct PendingItem {
        Position begin, end;
        bool is_record;
    };

    /// Whether check_end() has found that no later record has replaced one in the range.
    enum class End : uint8_t { unchecked, checked };

    bool is_event_stream() const { return query_.record_format.kind == FormatKind::event_stream; }
    bool is_resumable() const { return is_event_stream() || query_.is_packed(); }
    bool is_bounded() const { return query_.count != kUnbounded || query_.tail.to || query_.to_ms != kUnbounded; }
    bool is_blocked() const { return context_.http.queued_bytes(id_) > 0; }
    /// Returns true if text other than records can be sent, because no record is partly sent and the client keeps up.
    bool can_send_notice() const { return unsent_bytes_ == 0 && !is_blocked(); }
    Position awaited() const { return next_ != Position{} ? next_ : scope_end_; }
    const Scope& scope() const { return query_.tail.scope; }

    /// Returns true if the response has ended, and false if the reader waits for its topic to be created.
    bool handle_lookup_error(const HttpError& http_error, Instant now) {
        // Only a reader that follows a topic by name waits for the topic to be created.
        const bool is_bound_to_topic = topic_.required_id() != kNoTopic || query_.tail.as_of != Index{};
        if (http_error.error.reason != Reason::no_topic || !query_.tail.follow || is_bound_to_topic)
            return has_begun_ ? abort() : respond_error(http_error);

        if (!is_awaiting_topic_) {
            is_awaiting_topic_ = true;
            const std::string event_id = query_.start_in_future_topic();
            begin_response(now);
            if (is_event_stream())
                response_.send(": waiting for topic " + topic_.name() + "\n" +
                               (event_id.empty() ? "" : "id: " + event_id + "\n") + "\n");
        }

        if (is_time_over_) return finish(now);
        if (now >= heartbeat_at_) send_heartbeat(now);
        return false;
    }

    /// Ends the wait for the topic. The event ID keeps a reconnecting client from continuing in a newer topic.
    void on_topic_created(Instant now) {
        is_awaiting_topic_ = false;
        progress_at_ = now;

        if (query_.is_packed()) response_.send(encode_packed_notice(describe_range()));
        if (!is_event_stream()) return;
        const Location& start = query_.tail.from;
        send_id(start.number() ? std::to_string(raw(*start.number()) - 1)
                               : "@" + std::to_string(start.time_ms().value_or(0)));
    }

    /// Reads through the reader's own tail. Returns true if the response has ended.
    bool read_tail(Instant now) {
        while (send_pending(now)) {
            if (query_.count == 0) return needs_end_check() ? check_end(now) : finish(now);
            if (!tail_ && !open_tail(now)) return false;

            client::TailStream& tail = context_.session.tail(*tail_);
            headers_timeout_.restart(tail.transfer_at());
            client::StreamRecord buffer[kRecordsPerRead];
            const size_t count = tail.next({buffer, std::min<uint64_t>(kRecordsPerRead, query_.count)});
            const std::span<const client::StreamRecord> records(buffer, count);

            if (!is_finding_end() && handle_gaps(tail, records, now)) return true;
            if (query_.count == 0 || pending_.size() != 0) continue;

            const bool is_at_end = tail.has_ended() && !tail.failure();
            if (is_finding_end() && (count > 0 || is_at_end)) {
                // The first record after the end time, or the end of the scope, bounds the range. The read itself then
                // needs a new tail.
                last_ = count > 0 ? records[0].position_in(scope()) - 1 : tail.last_position();
                last_ = std::min(last_, query_.tail.to.value_or(kNoLast));
                close_tail();
            } else if (count > 0) {
                if (next_ == Position{} && set_start(records[0], tail, now)) return true;
                encode(records.first(std::min<uint64_t>(count, query_.count)));
                tail.next({});  // releases the frames of the encoded records
            } else if (tail.has_ended()) {
                if (handle_tail_end(tail, now)) return true;
                if (!topic_.is_resolved()) return false;
            } else if (tail.is_caught_up() && (query_.tail.follow || has_begun_)) {
                if (next_ == Position{}) set_start_without_records(tail, now);
                if (query_.count != 0) {
                    wait_at_end(tail);
                    return false;
                }
            } else {
                // Wait for the member to send more.
                break;
            }
        }
        return false;
    }

    /// Handles the positions without records that precede or separate `records`, which `tail` has just returned.
    /// Returns true if the response has ended.
    bool handle_gaps(const client::TailStream& tail, std::span<const client::StreamRecord> records, Instant now) {
        has_gaps_ |= scope().is_pattern() || tail.has_gaps() || (tail.may_have_gaps() && query_.tail.allow_gaps);
        if (!has_gaps_) return false;

        if (scope().is_pattern()) track_pattern(tail, records.empty(), now);
        if (scope().is_log() && next_ == Position{}) set_start_before_gap(tail, records, now);
        // An empty range is complete, whichever gaps follow it.
        if (next_ == Position{} || query_.count == 0) return false;

        const Position next = records.empty() ? tail.next_position() : records.front().position_in(scope());
        const Position end = records.empty() ? next : records.back().position_in(scope()) + 1;
        if (end <= next_ + records.size()) return false;

        // Positions are missing. The response is aborted if a partly sent record is among them, if the headers have
        // promised a count, or if the client could not learn of a gap in the log.
        const bool is_partial_record_lost = unsent_bytes_ != 0 && next > next_;
        if (is_partial_record_lost || has_sent_count_ || !can_report_gap()) return abort();

        has_used_slice_ = true;
        if (!scope().is_log()) {
            set_position(next);
        } else if (records.empty()) {
            pending_items_.clear();
            encode_gap(next_, next, query_.count);
        }
        return false;
    }

    bool can_report_gap() const {
        return !scope().is_log() || has_announced_gaps_ || query_.record_format.kind != FormatKind::framed;
    }

    /// Starts a read of the log at the requested LSN, even if that has no record, so that a first gap is reported too.
    void set_start_before_gap(const client::TailStream& tail, std::span<const client::StreamRecord> records,
                              Instant now) {
        const bool has_records = !records.empty();
        const Location& from = query_.tail.from;
        const bool has_result = has_records || tail.first_gap() != Lsn{};
        const bool has_start = from.number() || from.count() || from == From::first();
        if (!has_result || !has_start || query_.is_single) return;

        const Position end = std::min(last_, tail.last_position()) + 1;
        Position start = from.number().value_or(std::max(tail.trimmed_before(), Position{1}));
        if (from.count()) start = std::max(start, end - std::min(*from.count(), raw(end)));

        if (!query_.tail.follow) last_ = std::min(last_, tail.last_position());
        set_position(has_records ? std::min(start, as_position(records.front().lsn)) : start);
        begin_response(now);
        if (is_event_stream() && from.count()) send_id(std::to_string(raw(next_) - 1));
    }

    /// Adopts the losses that a pattern's `tail` has accepted, and sends the headers if its search takes long.
    void track_pattern(const client::TailStream& tail, bool is_empty, Instant now) {
        if (query_.tail.accepted_loss != tail.accepted_loss() || query_.tail.as_of != tail.as_of()) {
            query_.tail.accepted_loss = tail.accepted_loss();
            query_.tail.as_of = tail.as_of();
            query_.set_source(cluster_, topic_.scope());
        }

        // The headers wait as long as possible, because the search may still end with an error. A resumable response
        // starts earlier, because its client resumes where the search has stopped.
        const bool is_searching =
            is_empty && !tail.has_ended() && tail.last_position() != Position{} && tail.next_position() != Position{};
        const Instant begin_at = is_resumable() ? opened_at_ + kProgressInterval : headers_timeout_.deadline();
        const bool can_begin = !has_begun_ && !query_.is_single;
        if (can_begin && is_searching && now >= begin_at) {
            if (!query_.tail.follow) last_ = std::min(last_, tail.last_position());
            set_start_without_records(tail, now);
        }
    }

    /// Returns true if the client takes the records for a table, and compaction may have changed them during the read.
    bool needs_end_check() const { return is_complete_read_ && !scope().is_log() && has_gaps_; }

    /// Ends the response once the leader has shown whether compaction can have replaced a record of the range with a
    /// later one, so that the response lacks its key. Returns true if the response has ended.
    bool check_end(Instant now) {
        if (!end_query_) {
            // If one tail has read a key from start to end, its member has made the check, and would have read on.
            const client::TailStream* whole = tail_ && reads_whole_key_ ? &context_.session.tail(*tail_) : nullptr;
            const bool has_ended = whole != nullptr && whole->has_ended() && !whole->failure();
            if (has_ended && whole->next_position() <= last_ + 1) return finish(now, End::checked);

            close_tail();
            end_query_.emplace(context_.session, usage_);
            query_topics({});
        }

        const std::optional<client::LeaderResponse> response = end_query_->take_response();
        if (!response) return false;
        if (response->error) return abort();

        // If the log has no gaps after the range, no later record can have replaced one in the range.
        const pb::Topics& found = response->message->topics();
        const Lsn log_last = scope().is_pattern() ? as_lsn(last_) : log_last_;
        if (Lsn{found.gapless_lsn()} <= log_last + 1) return finish(now, End::checked);
        if (scope().is_topic() && found.topics().empty()) return abort();
        // A packed response tells its client whether the range is complete, so it can end normally.
        for (const pb::TopicInfo& topic : found.topics())
            if (is_table_with_later_records(topic)) return query_.is_packed() ? finish(now) : abort();

        if (!found.more()) return finish(now, End::checked);
        query_topics(found.topics().rbegin()->name());
        context_.clock.wake_at(now);
        return false;
    }

    /// Asks the leader for the reader's topic, or for the topics of its pattern whose names follow `after`.
    void query_topics(const std::string& after) {
        pb::Request request;
        pb::GetTopics& query = *request.mutable_get_topics();
        if (scope().is_topic()) {
            query.add_names(scope().name());
        } else {
            query.set_prefix(std::string(pattern().literal()));
            query.set_after(after);
            query.set_limit(after.empty() ? 1 : 0);  // most reads only need the gapless point
        }
        end_query_->start(request.SerializeAsString());
    }

    /// Returns true if `topic` is a compacted topic of the reader, and has records after the range.
    bool is_table_with_later_records(const pb::TopicInfo& topic) const {
        if (scope().is_topic()) return Position{topic.next_position()} > last_ + 1;
        if (topic_.id() != kNoTopic && TopicId{topic.id()} != topic_.id()) return false;
        return topic.has_gaps() && Lsn{topic.end_lsn()} > as_lsn(last_) + 1 && pattern().covers(topic.name());
    }

    /// Requires that a member has accepted a tail of the reader's pattern.
    Pattern pattern() const { return Pattern::parse(scope().name()).value(); }

    /// Returns true if `last` counts back from `to`. A member does that only for the records of a key up to an LSN.
    bool counts_back() const {
        return query_.tail.from.count() && (query_.to_ms != kUnbounded || (query_.tail.to && !scope().record_key()));
    }

    /// Returns true while a range looks up its last position, which the headers need if the range ends at a time.
    bool is_finding_end() const {
        return !query_.tail.follow && (query_.to_ms != kUnbounded || counts_back()) && last_ == kNoLast;
    }

    /// Returns false if the reader has to wait for memory.
    bool open_tail(Instant now) {
        client::TailRequest options = query_.tail;
        if (is_finding_end()) {
            options.from = query_.to_ms != kUnbounded ? From::unix_ms(query_.to_ms + 1) : From::end();
            options.to.reset();
        } else if (next_ == Position{} && counts_back()) {
            options.to = std::max(last_, Position{1});
            const Position start = last_ + 1 - std::min(*options.from.count(), raw(last_));
            if (!scope().record_key()) options.from = is_start_trimmed_ ? From::first() : Location(start);
        } else if (next_ != Position{}) {
            // Following makes a member that lags behind the previous member wait instead of ending early.
            options = {.from = next_, .follow = true, .scope = scope()};
            options.accepted_loss = query_.tail.accepted_loss;
            options.as_of = query_.tail.as_of;
            options.linearizable = query_.tail.linearizable;
            options.omits_deleted = query_.tail.omits_deleted && has_gaps_;
            if (has_gaps_ && last_ != kNoLast) options.to = last_;
            // The end of a tail with a time ends the response, so a gap that appears later must not end that tail.
            const bool ends_at_time = query_.tail.follow && query_.to_ms != kUnbounded;
            if (!has_gaps_ && query_.count != kUnbounded && !ends_at_time) options.to = next_ + (query_.count - 1);
        }

        if (query_.tail.follow) options.to_ms = query_.to_ms;
        options.allow_gaps = query_.tail.allow_gaps || is_finding_end();
        options.with_trim_check = !has_begun_ && !is_finding_end();
        options.with_topic_names = !query_.is_bare_record && query_.record_format.kind != FormatKind::framed;

        const bool is_short = query_.count == 1 || is_finding_end();
        // A follower would first ask the leader, which adds a round trip. A busy gateway spreads its reads instead.
        options.prefers_leader =
            is_short && options.linearizable && !options.follow && context_.open_requests <= kFewRequests;
        options.window_bytes = is_short || !usage_.has_headroom(kDownload) ? kSmallTailWindowBytes : kTailWindowBytes;
        // A member may exceed the window by one entry.
        const client::Limits& limits = context_.session.pool().limits();
        const uint64_t bytes = options.window_bytes + std::max(limits.record_bytes_max, limits.batch_bytes_max);
        if (!usage_.acquire(kDownload, bytes)) return false;

        tail_bytes_ = bytes;
        tail_ = open_caller_tail(context_.session, usage_, options);
        reads_whole_key_ = scope().record_key() && next_ == Position{};
        opened_at_ = now;
        has_used_slice_ = needs_channel_ = false;
        return true;
    }

    void close_tail() {
        if (tail_) context_.session.close_tail(*tail_);
        tail_.reset();
        tail_bytes_ = 0;
        update_usage();
    }

    void release_buffers() {
        pending_.clear();
        pending_sent_ = 0;
        is_last_chunk_ = false;
        close_tail();
    }

    /// Returns the time at which a reader with a tail has to release its buffers.
    Instant release_at() const {
        if (has_used_slice_ && usage_.is_contended(kDownload)) return opened_at_ + kTimeSlice;
        if (needs_channel_) return std::max(opened_at_, sent_at_) + kResubscribeDelay;
        return is_blocked() ? sent_at_ + kStallTimeout : kNever;
    }

    bool must_release_buffers(Instant now) const {
        return now >= release_at() || (is_blocked() && usage_.is_over_limit(kDownload));
    }

    void update_usage() {
        const uint64_t queued = has_begun_ ? context_.http.queued_bytes(id_) : 0;
        usage_.set(kDownload, tail_bytes_ + (tail_ ? pending_.memory_bytes() : 0) +
                                  (queued > 2 * io::kSmallWriteBytes ? queued : 0));
    }

    /// Sets the next position and expresses all bounds except a time as a number of records. For a pattern, that number
    /// is known only at the end of the range. For a compacted topic, it is an upper bound.
    void set_position(Position first) {
        next_ = first;
        if (query_.tail.to) last_ = std::min(last_, *query_.tail.to);
        if (last_ != kNoLast && (first > last_ || !scope().is_pattern()))
            query_.count = std::min(query_.count, std::max(last_ + 1, first) - first);
    }

    /// Sends the headers when the first record has arrived. Returns true if that completes the response.
    bool set_start(const client::StreamRecord& first, const client::TailStream& tail, Instant now) {
        if (query_.is_value_read() && is_tombstone(first)) return respond_error(no_value_error(scope(), first.lsn));

        if (!query_.tail.follow) last_ = std::min(last_, std::max(tail.last_position(), first.position_in(scope())));
        log_last_ = tail.caught_up_lsn();
        set_position(first.position_in(scope()));

        if (query_.is_bare_record) return begin_single(first, now);
        if (has_begun_) return false;

        begin_response(now);
        // If the connection breaks within the first event, a relative start must not be resolved again.
        if (is_event_stream() && !query_.tail.from.number() && query_.tail.from != From::first())
            send_id(std::to_string(raw(next_) - 1));
        return false;
    }

    void set_start_without_records(const client::TailStream& tail, Instant now) {
        if (tail.next_position() != Position{}) set_position(tail.next_position());
        if (has_begun_) return;
        begin_response(now);
        if (is_event_stream())
            send_id(next_ != Position{} ? std::to_string(raw(next_) - 1)
                                        : "@" + std::to_string(query_.tail.from.time_ms().value_or(0)));
    }

    /// Replaces the tail of a reader that has caught up with a TailFanout channel, if possible.
    void wait_at_end(const client::TailStream& tail) {
        if (is_time_over_) return;  // The tail is about to end.
        has_used_slice_ = true;
        scope_end_ = tail.last_position() + 1;

        // Only an unbounded reader of the log or of one topic can share encoded records. Any other reader still gives
        // up its tail if the memory is needed, and uses a channel without records to be woken.
        const bool can_share = !is_bounded() && next_ != Position{} && !scope().is_pattern();
        if (can_share) channel_ = context_.fanout.subscribe(query_.record_format, next_, tail);
        if (!channel_ && usage_.is_contended(kDownload)) {
            const Scope watched = scope().is_pattern() ? Scope() : scope();  // any record may match a pattern
            channel_ = context_.fanout.subscribe({.kind = FormatKind::none, .scope = watched}, awaited(), tail);
        }

        needs_channel_ = can_share && scope().is_topic();
        if (channel_) release_buffers();
    }

    void read_channel(Instant now) {
        while (channel_->can_serve(awaited())) {
            if (!channel_->has_record(awaited())) {
                stale_at_ = kNever;
                return;
            }

            // Records in a channel may expire or be compacted away, so a reader that stays behind leaves the channel
            // after kStaleTimeMax.
            stale_at_ = std::min(stale_at_, now + kStaleTimeMax);
            if (now >= stale_at_) break;

            Position after = next_;
            if (!send_text(channel_->read(after, text_bytes_max()), now)) return;
            next_ = reported_ = after;
        }

        channel_.reset();
        stale_at_ = kNever;
    }

    void encode(std::span<const client::StreamRecord> records) {
        const bool has_suffix = is_event_stream() && is_bounded();
        needs_channel_ = false;
        pending_items_.clear();

        Position expected = next_;
        for (uint64_t count = 0; const client::StreamRecord& record : records) {
            const Position position = record.position_in(scope());
            if (scope().is_log()) encode_gap(expected, position, count_after(count));
            is_last_chunk_ = record.timestamp_ms > query_.to_ms || position > last_;
            if (is_last_chunk_) return;

            expected = position + 1;
            ++count;
            pending_items_.push_back({.begin = position, .end = expected, .is_record = true});
            pending_.append(query_.record_format, record, has_suffix ? query_.id_suffix(count_after(count)) : "");
        }
    }

    /// Adds a notice for those of the missing LSNs in [begin, end) that are in the range, if there are any.
    void encode_gap(Position begin, Position end, uint64_t count_left) {
        if (end > last_) end = last_ + 1;
        if (begin >= end) return;
        pending_items_.push_back({.begin = begin, .end = end, .is_record = false});
        pending_.append_notice(
            query_.record_format.encode_gap(as_lsn(begin), as_lsn(end), query_.id_suffix(count_left)));
    }

    uint64_t count_after(uint64_t records) const {
        return query_.count == kUnbounded ? kUnbounded : query_.count - records;
    }

    /// Sends the encoded records and advances the position. Returns false if the client has to read first.
    bool send_pending(Instant now) {
        for (uint64_t after = pending_sent_; after < pending_.size(); pending_sent_ = after) {
            if (!send_text(pending_.read(after, text_bytes_max()), now)) return false;
            const auto sent = std::span(pending_items_).subspan(pending_sent_, after - pending_sent_);
            query_.count = count_after(static_cast<uint64_t>(std::ranges::count_if(sent, &PendingItem::is_record)));
            reported_ = sent.back().end;
            set_position(after < pending_.size() ? pending_items_[after].begin : reported_);
        }

        if (is_last_chunk_) query_.count = 0;
        pending_.clear(2 * kSendChunkBytes);
        pending_sent_ = 0;
        return !is_blocked();
    }

    /// The server keeps what the socket does not accept, and cannot release that memory.
    size_t chunk_bytes_max() const { return usage_.has_headroom(kDownload) ? kSendChunkBytes : io::kSmallWriteBytes; }
    /// Returns the limit for a text with several records. A partly sent record must be passed to send_text() alone.
    size_t text_bytes_max() const { return unsent_bytes_ != 0 ? 0 : chunk_bytes_max(); }

    /// Sends `text`, which encodes either the record at next_ or the records from there on that fit in
    /// text_bytes_max(). Returns true once all of the text has been sent.
    ///
    /// A record that is fetched again may be encoded differently, because its topic may have been deleted. The topic's
    /// name is always within the record's first chunk, so the rest of the record is counted from its end.
    bool send_text(std::string_view text, Instant now) {
        if (unsent_bytes_ != 0) text.remove_prefix(text.size() - unsent_bytes_);
        while (!text.empty()) {
            if (is_blocked()) return false;
            const std::string_view chunk = text.substr(0, chunk_bytes_max());
            response_.send(chunk);
            text.remove_prefix(chunk.size());
            unsent_bytes_ = text.size();
            sent_at_ = progress_at_ = now;
            heartbeat_at_ = now + kHeartbeatInterval;
            has_used_slice_ = true;
        }
        return true;
    }

    void send_id(const std::string& position) {
        response_.send("id: " + query_.record_format.id_prefix + position + query_.id_suffix(query_.count) + "\n\n");
    }

    /// Tells the client that the resumable response of a pattern or a compacted topic has no further record before
    /// next_.
    void send_progress(Instant now) {
        if (next_ <= reported_ || now < report_at_ || !can_send_notice()) return;

        reported_ = next_;
        report_at_ = now + kProgressInterval;
        if (query_.is_packed()) return response_.send(encode_packed_notice(describe_range()));

        const view::Json progress = view::Json::object().add(std::string("next_") + scope().key(), next_);
        response_.send("event: progress\ndata: " + progress.to_line());
        send_id(std::to_string(raw(next_) - 1));
    }

    /// Sends a comment in an event stream, an empty notice among packed records, or a space in JSON lines, which
    /// parsers skip. The other formats cannot carry a heartbeat.
    void send_heartbeat(Instant now) {
        heartbeat_at_ = now + kHeartbeatInterval;
        if (!query_.tail.follow || query_.record_format.kind == FormatKind::framed || !can_send_notice()) return;
        if (query_.is_packed()) return response_.send(encode_packed_notice(view::Json::object()));
        response_.send(is_event_stream() ? ":\n\n" : " ");
    }

    /// Begins the response for a single record, whose attributes become headers. Returns true if it has sent the body
    /// too.
    bool begin_single(const client::StreamRecord& record, Instant now) {
        io::HttpResponse response_head{200,
                                       {{"Content-Type", "application/octet-stream"},
                                        {"X-Content-Type-Options", "nosniff"},
                                        {"Raftd-Lsn", std::to_string(raw(record.lsn))},
                                        {"Raftd-Term", std::to_string(raw(record.term))},
                                        {"Raftd-Timestamp-Ms", std::to_string(record.timestamp_ms)}}};
        if (record.topic != kNoTopic) {
            response_head.headers.emplace_back("Raftd-Topic-Id", std::to_string(raw(record.topic)));
            response_head.headers.emplace_back("Raftd-Position", std::to_string(raw(record.position)));
        }
        if (const auto metadata = RecordMetadata::decode(record.metadata)) {
            if (metadata->key || metadata->header_count != 0)
                response_head.headers.emplace_back("Raftd-Has-Metadata", "true");
            if (metadata->is_null) response_head.headers.emplace_back("Raftd-Tombstone", "true");
        }

        // A small record is sent in one piece. A larger one is streamed like a range, so that its buffers can be
        // released.
        if (record.data.size() <= io::kSmallWriteBytes) {
            context_.http.respond(id_, response_head, std::string(as_text(record.data)));
            return true;
        }
        response_head.headers.emplace_back("Content-Length", std::to_string(record.data.size()));
        has_sent_count_ = true;
        query_.record_format.kind = FormatKind::framed;
        query_.record_format.framing = view::Framing::raw;
        send_headers(response_head, now);
        return false;
    }

    /// Sends the headers of a response with a range of records.
    void begin_response(Instant now) {
        if (query_.is_packed()) {
            io::HttpResponse head{200,
                                  {{"Content-Type", std::string(kPackedType)}, {"X-Content-Type-Options", "nosniff"}}};
            if (query_.tail.follow) head.headers.emplace_back("X-Accel-Buffering", "no");
            send_headers(std::move(head), now);
            return response_.send(encode_packed_notice(describe_range()));
        }

        const char* type = "application/octet-stream";
        if (is_event_stream())
            type = "text/event-stream";
        else if (query_.record_format.kind == FormatKind::json_lines)
            type = "application/x-ndjson";

        io::HttpResponse response_head{200, {{"Content-Type", type}, {"X-Content-Type-Options", "nosniff"}}};

        if (topic_.id() != kNoTopic)
            response_head.headers.emplace_back("Raftd-Topic-Id", std::to_string(raw(topic_.id())));
        const Position first = tail_ ? context_.session.tail(*tail_).trimmed_before() : Position{};
        if (first != Position{}) response_head.headers.emplace_back("Raftd-Trimmed-Before", std::to_string(raw(first)));
        if (scope().is_pattern()) {
            response_head.headers.emplace_back("Raftd-Accepted-Loss", std::to_string(raw(query_.tail.accepted_loss)));
            response_head.headers.emplace_back("Raftd-As-Of", std::to_string(raw(query_.tail.as_of)));
        }

        has_announced_gaps_ = has_gaps_ && scope().is_log();
        if (has_announced_gaps_) response_head.headers.emplace_back("Raftd-May-Have-Gaps", "true");

        // Some proxies turn an aborted response into a normal end. The count reveals that truncation, too.
        // If there are gaps, the count is known only if it is 0.
        has_sent_count_ = !query_.tail.follow && (!has_gaps_ || query_.count == 0);
        if (has_sent_count_) response_head.headers.emplace_back("Raftd-Count", std::to_string(query_.count));
        if (query_.tail.follow)
            response_head.headers.emplace_back("X-Accel-Buffering", "no");
        else if (has_gaps_)
            response_head.headers.emplace_back(scope().is_topic() ? "Raftd-Last-Position" : "Raftd-Last-Lsn",
                                               std::to_string(raw(last_)));

        send_headers(response_head, now);
        if (first != Position{} && is_event_stream() && scope().is_topic())  // an EventSource cannot read headers
            response_.send("event: trimmed\ndata: " + view::Json::object().add("first_position", first).to_line() +
                           "\n");
    }

    /// Returns the notice from which the client of a packed response knows where and how to resume.
    view::Json describe_range() const {
        view::Json notice = view::Json::object();
        if (const auto& cluster = context_.session.pool().cluster()) notice.add("cluster", short_cluster_id(*cluster));
        if (topic_.id() != kNoTopic) notice.add("topic_id", topic_.id());
        if (scope().is_pattern())
            notice.add("accepted_loss", query_.tail.accepted_loss).add("as_of", query_.tail.as_of);

        if (next_ != Position{}) notice.add("next", next_);
        if (last_ != kNoLast) notice.add("last", last_);
        if (query_.tail.follow && query_.to_ms != kUnbounded) notice.add("to_ms", query_.to_ms);
        if (has_gaps_) notice.add("has_gaps", true);
        const Position first = tail_ ? context_.session.tail(*tail_).trimmed_before() : Position{};
        if (first != Position{}) notice.add("trimmed_before", first);
        return notice;
    }

    void send_headers(io::HttpResponse response_head, Instant now) {
        response_.begin(std::move(response_head), query_.is_packed() && !query_.tail.follow);
        has_begun_ = true;
        sent_at_ = progress_at_ = now;
        heartbeat_at_ = now + kHeartbeatInterval;
    }

    /// Ends a complete response. Always returns true.
    bool finish(Instant now, End end = End::unchecked) {
        query_.count = 0;
        if (!has_begun_) begin_response(now);
        if (is_event_stream()) {
            response_.send(": end\n");
            send_id(std::to_string(std::max<uint64_t>(raw(next_), 1) - 1));
        }
        if (query_.is_packed()) {
            const bool is_complete = is_complete_read_ && (end == End::checked || !needs_end_check());
            response_.send(encode_packed_notice(view::Json::object().add("end", true).add("complete", is_complete)));
        }
        response_.end();
        return true;
    }

    /// Ends an incomplete response. Always returns true.
    bool abort() {
        response_.abort();
        return true;
    }

    /// Returns true if the response has ended, and false if the reader continues with a new tail.
    bool handle_tail_end(const client::TailStream& tail, Instant now) {
        const auto& failure = tail.failure();
        const bool is_deleted = failure && failure->reason == Reason::no_topic;
        // A read by key that resumes needs the topic of its `as_of`, which a further lookup cannot bring back.
        const bool accepts_new_topic = query_.tail.as_of == Index{} || topic_.is_unconfirmed();
        const bool can_look_up = is_deleted && topic_.invalidate() && accepts_new_topic;
        if (has_begun_ && failure) return abort();

        if (can_look_up) {  // The cached ID was stale, and the name may belong to a newer topic.
            close_tail();
            last_ = kNoLast;
            has_gaps_ = false;
            context_.clock.wake_at(now);
            return false;
        }
        if (is_deleted) return respond_error(topic_.deleted_error());

        const bool is_trimmed = failure && failure->reason == Reason::trimmed;
        if (is_trimmed && counts_back() && !is_start_trimmed_) {
            is_start_trimmed_ = true;
            close_tail();
            return false;
        }

        if (has_begun_ && query_.tail.follow && query_.to_ms != kUnbounded) return finish(now);
        if (has_begun_ && next_ == Position{}) return finish(now);  // `to` was reached before the start time
        if (has_begun_) {  // The member lacks records that the response still needs.
            close_tail();
            return false;
        }

        if (failure && failure->reason == Reason::gap) return respond_error(gap_error(tail.next_position()));
        // Reading an empty log, or starting right after the last record, gives an empty result, not an error.
        const std::optional<Position> start = query_.tail.from.number();
        const bool is_next = start == tail.nearest_position() + 1 && !query_.is_single;
        const bool is_empty =
            failure && failure->code == Errc::not_found && !has_loss(scope(), *failure) && (!start || is_next);
        if (failure && !is_empty) return respond_error(tail_error(*failure, tail));

        const bool is_in_gap = query_.is_single && has_gaps_ && (start || query_.tail.from.count());
        if (is_in_gap && scope().is_log()) return respond_error(gap_error(start.value_or(tail.last_position())));
        if (query_.is_value_read()) return respond_error(no_value_error(scope(), Lsn{}));
        if (is_in_gap && start && scope().is_topic())
            return respond_error(
                error(Errc::not_found, fmt::format("the record at position {} was removed by compaction", *start),
                      fmt::format("GET /v1/records?topic={}&from={} returns the next records", topic_.name(), *start)));
        if (query_.is_single) return respond_error(error(Errc::not_found, "the record does not exist"));

        last_ = std::min(last_, tail.next_position() != Position{} ? tail.next_position() - 1 : tail.last_position());
        if (query_.tail.to) last_ = std::min(last_, *query_.tail.to);
        return finish(now);
    }

    HttpError timeout_error() const {
        if (tail_) return to_http_error(error(Errc::unavailable, "timed out waiting for a member to respond"));
        return quota_error("timed out waiting for enough free memory to read the records",
                           "caller_buffer_bytes_max and memory_bytes_max");
    }

    HttpError tail_error(const Error& failure, const client::TailStream& tail) const {
        HttpError http_error = to_http_error(failure);
        if (failure.code != Errc::not_found) return http_error;

        if (has_loss(scope(), failure)) {
            Error loss = failure;
            loss.hint =
                "to get the remaining records, read with from=first, or repeat the read with this error's "
                "accepted_loss";
            return {410, loss, {{"accepted_loss", raw(tail.nearest_position())}}};
        }

        const bool trimmed = tail.nearest_position() > query_.tail.from.number();
        http_error.status = trimmed ? 410 : 416;
        http_error.error.reason = trimmed ? Reason::trimmed : Reason::beyond_end;
        if (trimmed && !query_.is_single) http_error.error.hint = "to get the remaining records, read with from=first";
        http_error.number_fields.emplace_back(std::string(trimmed ? "first_" : "last_") + scope().key(),
                                              raw(tail.nearest_position()));
        return http_error;
    }

    ResponseWriter response_;
    ReadQuery query_;  // query_.count is the number of records that remain from next_ on
    const std::string last_event_id_;
    std::string cluster_;  // starts the IDs of an event stream; empty until known
    TopicSelector topic_;
    Quotas::Usage usage_;
    const Instant started_at_ = context_.clock.now();
    client::LeaderTimeout headers_timeout_;  // for the response headers
    const bool is_complete_read_;            // the read is linearizable, and only the end of its scope bounds it
    std::optional<CallerCall> end_query_;    // for check_end()
    bool is_start_trimmed_ = false;          // the count back from `to` has passed the oldest available record

    Position next_{};            // the first record that has not been sent completely; 0 until known
    uint64_t unsent_bytes_ = 0;  // remaining bytes of a partly sent record at next_; otherwise 0
    Position last_ = kNoLast;    // the last record of the range
    Position scope_end_{};       // after the last record of the scope, when the reader last caught up
    Position reported_{};        // the client knows that it has received all records before this position
    Lsn log_last_{};             // the last LSN of the log when `last_` was the last position of the topic
    bool has_begun_ = false;
    bool has_gaps_ = false;            // the scope is a pattern, or a member has reported that it may have gaps
    bool has_announced_gaps_ = false;  // the headers say that the log may have gaps
    bool has_sent_count_ = false;      // the headers state the exact number of records
    bool is_time_over_ = false;        // the log has all records up to the time in `to`
    bool is_awaiting_topic_ = false;   // the response has begun, but the topic does not exist yet

    std::optional<client::TailId> tail_;
    uint64_t tail_bytes_ = 0;  // reserved for tail_
    EncodedRecords pending_;
    std::vector<PendingItem> pending_items_;  // one for each item in pending_
    uint64_t pending_sent_ = 0;               // the index in pending_ of the record at next_
    bool needs_channel_ = false;              // tail_ reads a topic and has caught up, but TailFanout has rejected it
    bool reads_whole_key_ = false;            // tail_ reads a key from the start of the range
    bool is_last_chunk_ = false;              // the record after pending_ is beyond the range
    bool has_used_slice_ = false;             // the reader has sent data or caught up since it opened tail_
    std::shared_ptr<TailFanout::Channel> channel_;
    Instant stale_at_ = kNever;  // when a reader that stays behind channel_ has to ask a member again
    Instant opened_at_{}, sent_at_{}, progress_at_{}, heartbeat_at_{}, report_at_{}, ran_at_{};
};

}  // namespace

HandlerPtr make_read_handler(Context& context, io::HttpId id, const ParsedRequest& parsed,
                             const io::HttpRequest& request, const std::string& caller) {
    return std::make_unique<ReadHandler>(context, id, parsed, request, caller);
}

}  // namespace raftd::gateway
