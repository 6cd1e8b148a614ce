// Serves one record, a range of records, or the log as it grows.
//
// The response headers wait for the first record or for confirmation that there is none, so that an early
// failure still gets a status. After that, a response ends normally only if it is complete.
//
// A reader's position is an LSN and a byte offset into the encoded records from that LSN on. A reader can
// therefore release all of its buffers at any time and fetch the records again later. That keeps memory
// bounded without ever aborting a slow client.
#include <algorithm>

#include "gate/exchange.h"
#include "gate/leader_probe.h"
#include "gate/quotas.h"
#include "gate/read_query.h"
#include "gate/signer.h"

namespace raftd::gate {
namespace {

using client::From;
using Shape = RecordForm::Shape;

constexpr Resource kDownload = Resource::download_bytes;
constexpr uint64_t kTailWindowBytes = 512u << 10, kSmallTailWindowBytes = 64u << 10;
constexpr size_t kRecordsAtOnce = 256, kPieceBytes = 128u << 10;
constexpr Duration kHeartbeat = seconds(15);
/// A reader keeps its buffers for kTimeSlice while other readers wait, and for kStallTime while its client
/// does not read.
constexpr Duration kTimeSlice = milliseconds(100), kStallTime = seconds(1);

class ReadExchange final : public Exchange {
public:
    ReadExchange(Context& context, io::HttpId id, const Call& call, const io::HttpRequest& request,
                 const std::string& caller)
        : Exchange(context, id),
          query_(call, request, context.clock.wall_ms()),
          last_event_(request.field("last-event-id")),
          usage_(context.quotas, caller),
          give_up_at_(context.clock.now() + context.timeout) {}
    ~ReadExchange() override { close_tail(); }

    bool run(Instant now) override {
        if (query_.problem) return refuse(*query_.problem);
        if (is_event_stream() && query_.form.id_prefix.empty()) {
            const client::Links& links = context_.session.links();
            if (!links.met() || !links.cluster())
                return now >= give_up_at_ &&
                       refuse(gate::problem_of(error(Errc::unreachable, links.summary())));
            query_.form.id_prefix = cluster_digits(*links.cluster()) + "-";
            if (!last_event_.empty() && !query_.resume(last_event_)) return refuse(*query_.problem);
            if (query_.count == 0) {
                context_.http.answer(id_, {204}, {});  // stops an EventSource from reconnecting
                return true;
            }
        }
        if (channel_) read_channel(now);
        if (!channel_ && read_tail(now)) return true;
        if (!has_begun_) return now >= give_up_at_ && refuse(timeout_problem());
        if (is_blocked()) {
            progress_at_ = now;  // the stream waits for its client, not for the cluster
            usage_.stop_waiting(kDownload);
        }
        if (context_.probe.is_cut_off_since(progress_at_, now)) {
            context_.http.cut(id_);  // lets the client try another gateway
            return true;
        }
        if (now >= heartbeat_at_) send_heartbeat(now);
        charge();
        if (tail_ && (now >= release_at() || (is_blocked() && usage_.is_over_limit(kDownload)))) {
            release_buffers();
            context_.clock.wake_at(now);
        }
        ran_at_ = now;
        return false;
    }

    bool endless() const override { return query_.tail.follow; }
    bool rests() const override {
        return channel_ && channel_->serves(awaited()) && !channel_->has(awaited());
    }
    Instant deadline() const override {
        if (!has_begun_) return give_up_at_;
        return std::min(ran_at_ + LeaderProbe::kInterval / 2, tail_ ? release_at() : kNever);
    }

private:
    bool is_event_stream() const { return query_.form.shape == Shape::events; }
    bool is_bounded() const {
        return query_.count != kUnbounded || query_.tail.to || query_.to_ms != kUnbounded;
    }
    bool is_blocked() const { return context_.http.queued_bytes(id_) > 0; }
    Lsn awaited() const { return next_ != Lsn{} ? next_ : log_end_; }

    /// Reads through the reader's own tail. Returns true if the response has ended.
    bool read_tail(Instant now) {
        while (send_pending(now)) {
            if (query_.count == 0) return finish(now);
            if (!tail_ && !open_tail(now)) return false;
            client::TailStream& tail = context_.session.tail(*tail_);
            client::Record some[kRecordsAtOnce];
            const size_t count = tail.next({some, std::min<uint64_t>(kRecordsAtOnce, query_.count)});
            if (is_finding_end() && (count > 0 || (tail.ended() && !tail.failure()))) {
                last_ = count > 0 ? raw(some[0].lsn) - 1 : tail.commit_lsn();
                close_tail();
            } else if (count > 0) {
                if (next_ == Lsn{} && set_start(some[0], tail, now)) return true;
                encode({some, std::min<uint64_t>(count, query_.count)});
                tail.next({});  // releases the frames of the encoded records
            } else if (tail.ended()) {
                if (handle_tail_end(tail, now)) return true;
            } else if (tail.caught_up() && (query_.tail.follow || has_begun_)) {
                if (next_ == Lsn{}) set_start_without_records(tail, now);
                if (query_.count != 0) return wait_at_end(tail), false;
            } else {
                break;
            }
        }
        return false;
    }

    /// Returns true while a range that ends at a time looks up its last LSN, which the headers need.
    bool is_finding_end() const {
        return !query_.tail.follow && query_.to_ms != kUnbounded && last_ == kUnbounded;
    }

    /// Returns false if the reader has to wait for memory.
    bool open_tail(Instant now) {
        client::TailOptions options = query_.tail;
        if (is_finding_end()) {
            options.from = From::time_ms;
            options.value = query_.to_ms + 1;
        } else if (next_ != Lsn{}) {
            // Following makes a member that lags behind the previous member wait instead of ending early.
            options = {.from = From::lsn, .value = raw(next_), .follow = true};
            if (query_.count != kUnbounded) options.to = next_ + (query_.count - 1);
        }
        const bool is_short = query_.count == 1 || is_finding_end();
        options.window_bytes =
            is_short || !usage_.has_headroom(kDownload) ? kSmallTailWindowBytes : kTailWindowBytes;
        // A member may exceed the window by one entry.
        const client::Limits& limits = context_.session.links().limits();
        const uint64_t bytes =
            options.window_bytes + std::max(limits.record_bytes_max, limits.batch_bytes_max);
        if (!usage_.acquire(kDownload, bytes)) return false;
        tail_bytes_ = bytes;
        tail_ = context_.session.open_tail(options);
        opened_at_ = now;
        has_used_slice_ = false;
        return true;
    }

    void close_tail() {
        if (tail_) context_.session.close_tail(*tail_);
        tail_.reset();
        tail_bytes_ = 0;
        charge();
    }

    void release_buffers() {
        std::string().swap(pending_);
        pending_records_ = 0;
        is_last_piece_ = false;
        close_tail();
    }

    /// Returns the time at which a reader with a tail has to release its buffers.
    Instant release_at() const {
        if (has_used_slice_ && context_.quotas.is_contended(kDownload)) return opened_at_ + kTimeSlice;
        return is_blocked() ? sent_at_ + kStallTime : kNever;
    }

    void charge() {
        const uint64_t queued = has_begun_ ? context_.http.queued_bytes(id_) : 0;
        usage_.set(kDownload, tail_bytes_ + (tail_ ? pending_.capacity() : 0) +
                                  (queued > 2 * io::kSmallWriteBytes ? queued : 0));
    }

    /// Fixes the first LSN and expresses all bounds except a time as a number of records.
    void set_position(Lsn first) {
        next_ = first;
        if (query_.tail.to) last_ = std::min(last_, raw(*query_.tail.to));
        if (last_ != kUnbounded)
            query_.count = std::min(query_.count, std::max(last_ + 1, raw(first)) - raw(first));
    }

    /// Sends the headers when the first record has arrived. Returns true if that completes the response.
    bool set_start(const client::Record& first, const client::TailStream& tail, Instant now) {
        if (!query_.tail.follow) last_ = std::min(last_, std::max(tail.commit_lsn(), raw(first.lsn)));
        set_position(first.lsn);
        if (query_.is_single) return begin_single(first, now);
        if (has_begun_) return false;
        begin(now);
        // If the connection breaks within the first event, a relative start must not be resolved again.
        if (is_event_stream() && query_.tail.from != From::lsn && query_.tail.from != From::first)
            send_id(std::to_string(raw(next_) - 1));
        return false;
    }

    void set_start_without_records(const client::TailStream& tail, Instant now) {
        if (tail.next_lsn() != Lsn{}) set_position(tail.next_lsn());
        if (has_begun_) return;
        begin(now);
        if (is_event_stream())
            send_id(next_ != Lsn{} ? std::to_string(raw(next_) - 1)
                                   : "@" + std::to_string(query_.tail.value));
    }

    /// Replaces the tail of a reader that has caught up with a broadcast channel, if possible.
    void wait_at_end(const client::TailStream& tail) {
        has_used_slice_ = true;
        log_end_ = Lsn{tail.commit_lsn()} + 1;
        if (!is_bounded() && next_ != Lsn{}) channel_ = context_.broadcast.join(query_.form, next_, log_end_);
        if (!channel_ && context_.quotas.is_contended(kDownload))
            channel_ = context_.broadcast.join({.shape = Shape::none}, awaited(), log_end_);
        if (channel_) release_buffers();
    }

    void read_channel(Instant now) {
        while (channel_->serves(awaited())) {
            if (!channel_->has(awaited())) return;
            Lsn after = next_;
            if (!send_text(channel_->take(after, kPieceBytes), now)) return;
            next_ = after;
        }
        channel_.reset();
    }

    void encode(std::span<const client::Record> records) {
        const bool has_suffix = is_event_stream() && is_bounded();
        for (const client::Record& record : records) {
            is_last_piece_ = record.timestamp_ms > query_.to_ms;
            if (is_last_piece_) return;
            ++pending_records_;
            query_.form.add(pending_, record, has_suffix ? query_.id_suffix(count_after_pending()) : "");
        }
    }

    uint64_t count_after_pending() const {
        return query_.count == kUnbounded ? kUnbounded : query_.count - pending_records_;
    }

    /// Sends the encoded records and advances the position. Returns false if the client has to read first.
    bool send_pending(Instant now) {
        if (!send_text(pending_, now)) return false;
        next_ = next_ + pending_records_;
        query_.count = is_last_piece_ ? 0 : count_after_pending();
        pending_records_ = 0;
        pending_.clear();
        if (pending_.capacity() > 2 * kPieceBytes) pending_.shrink_to_fit();
        return !is_blocked();
    }

    /// Sends `text`, which encodes records from next_ on, except for the offset_ bytes that were sent before.
    /// Returns true once all of the text has been sent.
    bool send_text(std::string_view text, Instant now) {
        while (offset_ < text.size()) {
            if (is_blocked()) return false;
            // The server keeps what the socket does not accept, and cannot release that memory.
            const std::string_view piece =
                text.substr(offset_, usage_.has_headroom(kDownload) ? kPieceBytes : io::kSmallWriteBytes);
            context_.http.send(id_, piece);
            offset_ += piece.size();
            sent_at_ = progress_at_ = now;
            heartbeat_at_ = now + kHeartbeat;
            has_used_slice_ = true;
        }
        offset_ -= text.size();
        return true;
    }

    void send_id(const std::string& position) {
        context_.http.send(
            id_, "id: " + query_.form.id_prefix + position + query_.id_suffix(query_.count) + "\n\n");
    }

    /// JSON parsers skip a space before the next line. The other formats have no room for a heartbeat.
    void send_heartbeat(Instant now) {
        heartbeat_at_ = now + kHeartbeat;
        if (!query_.tail.follow || query_.form.shape == Shape::framed || offset_ > 0 || is_blocked()) return;
        context_.http.send(id_, is_event_stream() ? ":\n\n" : " ");
    }

    bool begin_single(const client::Record& record, Instant now) {
        io::HttpAnswer head{200,
                            {{"Content-Type", "application/octet-stream"},
                             {"X-Content-Type-Options", "nosniff"},
                             {"Raftd-Lsn", std::to_string(raw(record.lsn))},
                             {"Raftd-Term", std::to_string(raw(record.term))},
                             {"Raftd-Timestamp-Ms", std::to_string(record.timestamp_ms)}}};
        if (record.data.size() <= io::kSmallWriteBytes) {
            context_.http.answer(id_, with_cluster(head), std::string(as_text(record.data)));
            return true;
        }
        head.fields.emplace_back("Content-Length", std::to_string(record.data.size()));
        query_.form = {.shape = Shape::framed, .framing = view::Framing::raw};
        begin_with(head, now);
        return false;
    }

    void begin(Instant now) {
        const char* type = is_event_stream()                           ? "text/event-stream"
                           : query_.form.shape == Shape::lines_of_json ? "application/x-ndjson"
                                                                       : "application/octet-stream";
        io::HttpAnswer head{
            200,
            {{"Content-Type", type}, {"Cache-Control", "no-store"}, {"X-Content-Type-Options", "nosniff"}}};
        // Some proxies turn an aborted response into a normal end. The count reveals that truncation, too.
        if (query_.tail.follow)
            head.fields.emplace_back("X-Accel-Buffering", "no");
        else
            head.fields.emplace_back("Raftd-Count", std::to_string(query_.count));
        begin_with(head, now);
    }

    void begin_with(const io::HttpAnswer& head, Instant now) {
        context_.http.begin(id_, with_cluster(head));
        has_begun_ = true;
        sent_at_ = progress_at_ = now;
        heartbeat_at_ = now + kHeartbeat;
    }

    /// Ends a complete response. Always returns true.
    bool finish(Instant now) {
        query_.count = 0;
        if (!has_begun_) begin(now);
        if (is_event_stream()) {
            context_.http.send(id_, ": end\n");
            send_id(std::to_string(std::max<uint64_t>(raw(next_), 1) - 1));
        }
        context_.http.end(id_);
        return true;
    }

    /// Returns true if the response has ended, and false if the reader continues with a new tail.
    bool handle_tail_end(const client::TailStream& tail, Instant now) {
        const auto& failure = tail.failure();
        if (has_begun_ && failure) {
            context_.http.cut(id_);
            return true;
        }
        if (has_begun_ && next_ == Lsn{}) return finish(now);  // `to` was reached before the start time
        if (has_begun_) return close_tail(), false;            // the member lacks records that are still due
        // A log without records, and one that has none after the last one asked for, have nothing to show.
        const client::TailOptions& options = query_.tail;
        const bool is_next = options.value == raw(tail.nearest()) + 1 && !query_.is_single;
        const bool is_empty =
            failure && failure->code == Errc::not_found && (options.from != From::lsn || is_next);
        if (failure && !is_empty) return refuse(problem_of_tail(*failure, tail));
        if (query_.is_single)
            return refuse(gate::problem_of(error(Errc::not_found, "there is no such record")));
        return finish(now);
    }

    Problem timeout_problem() const {
        if (tail_) return gate::problem_of(error(Errc::unavailable, "no member answered in time"));
        return busy_problem("timed out waiting for memory to read records",
                            "caller_buffer_bytes_max and memory_bytes_max");
    }

    Problem problem_of_tail(const Error& failure, const client::TailStream& tail) const {
        Problem problem = gate::problem_of(failure);
        if (failure.code != Errc::not_found) return problem;
        const bool trimmed = raw(tail.nearest()) > query_.tail.value;
        problem.status = trimmed ? 410 : 416;
        problem.error.reason = trimmed ? Reason::trimmed : Reason::beyond_end;
        problem.numbers.emplace_back(trimmed ? "first_lsn" : "last_lsn", raw(tail.nearest()));
        return problem;
    }

    ReadQuery query_;  // query_.count is the number of records that remain from next_ on
    const std::string last_event_;
    Quotas::Usage usage_;
    const Instant give_up_at_;  // for the response headers

    Lsn next_{};                  // the first record that has not been sent completely; 0 until known
    uint64_t offset_ = 0;         // encoded bytes from next_ on that have been sent
    uint64_t last_ = kUnbounded;  // the last LSN of the range
    Lsn log_end_{};               // the LSN after the log's last record, when the reader last caught up
    bool has_begun_ = false;

    std::optional<client::TailId> tail_;
    uint64_t tail_bytes_ = 0;  // reserved for tail_
    std::string pending_;      // encoded records from next_ on
    uint64_t pending_records_ = 0;
    bool is_last_piece_ = false;   // the record after pending_ is beyond query_.to_ms
    bool has_used_slice_ = false;  // the reader has sent data or caught up since it opened tail_
    std::shared_ptr<Broadcast::Channel> channel_;
    Instant opened_at_{}, sent_at_{}, progress_at_{}, heartbeat_at_{}, ran_at_{};
};

}  // namespace

ExchangePtr make_read(Context& context, io::HttpId id, const Call& call, const io::HttpRequest& request,
                      const std::string& caller) {
    return std::make_unique<ReadExchange>(context, id, call, request, caller);
}

}  // namespace raftd::gate
