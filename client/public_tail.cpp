// The public Tail (include/raftd/client.h), which returns the records of an internal tail one at a time.
#include "client/public_client.h"

namespace raftd {
namespace {

/// `is_position` is true if `start` comes from From::position().
Result<void> check_tail_arguments(const client::TailRequest& start, bool is_position, const TailOptions& options) {
    const bool has_number = start.from == client::StartPosition::lsn;
    if (options.topic && ((has_number && !is_position) || options.to))
        return error(Errc::bad_input, "the tail of a topic cannot start or end at an LSN",
                     "use From::position() and to_position");
    if (!options.topic && (is_position || options.to_position))
        return error(Errc::bad_input, "a tail can start or end at a position only if it has a topic");
    if ((has_number && start.value == 0) || start.to == Lsn{})
        return error(Errc::bad_input, options.topic
                                          ? "a tail cannot start or end at position 0: the first position is 1"
                                          : "a tail cannot start or end at LSN 0: the first LSN is 1");
    if (options.topic) TRY_VOID(check_topic_name(*options.topic));
    if (options.max_staleness && (options.follow || options.max_staleness->count() <= 0))
        return error(Errc::bad_input, "max_staleness must be positive and cannot be combined with follow");
    if (options.member == "") return error(Errc::bad_input, "member must not be an empty string");
    return {};
}

}  // namespace

struct Tail::Impl {
    /// Returns the error that ended `stream`, if any. The internal tail fails if it starts directly after the last
    /// record, but for a reader that resumes there, the requested range is merely empty.
    std::optional<Error> stream_failure() const {
        std::optional<Error> cause = stream->failure();
        if (cause && cause->reason == Reason::trimmed) cause->hint = "start at From::first() to read what is left";
        if (!cause || cause->code != Errc::not_found || cause->reason != Reason::none) return cause;
        if (start_lsn <= stream->nearest_lsn() + 1) return std::nullopt;
        cause->reason = Reason::beyond_end;
        return cause;
    }
    bool has_buffered() const { return position < count; }

    std::shared_ptr<Client::Impl> owner;  // declared first because it must outlive `stream`
    std::optional<client::Tail> stream;   // empty if the tail could not start
    Lsn start_lsn{};                      // 0 unless the tail starts at an LSN or position
    bool has_topic = false;
    std::optional<Error> failure;  // the error that next() returns from now on
    bool has_reported_failure = false;
    std::array<client::StreamRecord, 64> buffer;
    size_t position = 0, count = 0;  // next() has yet to return the records in [position, count)
};

From From::time(std::chrono::system_clock::time_point start) {
    const int64_t unix_ms = std::chrono::floor<std::chrono::milliseconds>(start).time_since_epoch().count();
    return {Kind::time, static_cast<uint64_t>(std::max<int64_t>(unix_ms, 0))};
}

Tail Client::tail(const TailOptions& options) {
    return tail(options.topic ? From::position(1) : From::first(), options);
}

Tail Client::tail(From from, const TailOptions& options) { return open_tail(from, options, 0); }

/// If `topic_id` is not 0, the tail reads that topic instead of the one that currently has the name `options.topic`.
Tail Client::open_tail(From from, const TailOptions& options, uint64_t topic_id) {
    client::TailRequest converted;
    switch (from.kind_) {
        case From::Kind::first: converted.from = client::StartPosition::first; break;
        case From::Kind::end: converted.from = client::StartPosition::end; break;
        case From::Kind::position:
        case From::Kind::lsn: converted.from = client::StartPosition::lsn; break;
        case From::Kind::last: converted.from = client::StartPosition::last_n; break;
        case From::Kind::time: converted.from = client::StartPosition::time_ms; break;
    }
    converted.value = from.value_;
    converted.to = options.to_position ? Lsn{*options.to_position} : options.to;
    converted.topic = options.topic.value_or("");
    converted.topic_id = topic_id;
    converted.with_topic_names = converted.with_trim_check = true;
    converted.follow = options.follow;
    converted.member = options.member.value_or("");
    if (options.max_staleness) {
        converted.linearizable = false;
        converted.max_lag_ms = static_cast<uint32_t>(std::min<int64_t>(options.max_staleness->count(), UINT32_MAX));
    }
    auto state = std::make_unique<Tail::Impl>();
    state->owner = impl_;
    state->has_topic = options.topic.has_value();
    if (converted.from == client::StartPosition::lsn) state->start_lsn = Lsn{from.value_};
    if (const auto checked = check_tail_arguments(converted, from.kind_ == From::Kind::position, options))
        state->stream.emplace(impl_->internal.tail(converted));
    else
        state->failure = checked.error();
    const bool depends_on_end = from.kind_ == From::Kind::end || from.kind_ == From::Kind::last;
    // The stream gets one second more than its own timeout, because its error names the cause.
    if (state->stream && options.follow && depends_on_end &&
        !state->stream->wait_for_start(impl_->timeout + seconds(1))) {
        state->stream.reset();
        state->failure =
            error(Errc::unavailable, "cannot find the end of the log: the cluster did not respond in time");
    }
    return Tail(std::move(state));
}

Tail::Tail(std::unique_ptr<Impl> impl) : impl_(std::move(impl)) {}
Tail::Tail(Tail&&) noexcept = default;
Tail& Tail::operator=(Tail&&) noexcept = default;
Tail::~Tail() = default;

Tail::Iterator Tail::begin() {
    Iterator iterator;
    iterator.tail_ = this;
    is_current_loaded_ = false;
    return iterator;
}

const std::optional<Record>& Tail::load_current() {
    if (!is_current_loaded_) current_ = next().value();
    is_current_loaded_ = true;
    return current_;
}

Result<std::optional<Record>> Tail::next(std::optional<std::chrono::milliseconds> wait) {
    Impl& state = *impl_;
    if (state.failure) {
        state.has_reported_failure = true;
        return *state.failure;
    }
    while (!state.has_buffered()) {
        state.position = 0;
        state.count = state.stream->next(state.buffer, wait ? to_bounded_duration(*wait) : seconds(1));
        if (state.count > 0) break;
        if (state.stream->has_ended()) {
            state.failure = state.stream_failure();
            if (state.failure) return next();
            return std::optional<Record>();
        }
        if (wait) return std::optional<Record>();
    }
    const client::StreamRecord& record = state.buffer[state.position++];
    const Timestamp time{std::chrono::milliseconds(static_cast<int64_t>(record.timestamp_ms))};
    const auto position = record.topic != 0 ? std::optional(record.position) : std::nullopt;
    return std::optional(Record{record.lsn, as_text(record.data), time, record.topic_name, position});
}

bool Tail::has_ended() const {
    // A failure does not count until next() has returned it, so that a loop on has_ended() cannot miss the error.
    if (impl_->failure) return impl_->has_reported_failure;
    return !impl_->has_buffered() && impl_->stream->has_ended() && !impl_->stream_failure();
}

bool Tail::is_caught_up() const { return impl_->stream && !impl_->has_buffered() && impl_->stream->is_caught_up(); }

std::optional<Lsn> Tail::commit_lsn() const {
    const uint64_t lsn = impl_->stream && !impl_->has_topic ? impl_->stream->commit_lsn() : 0;
    return lsn == 0 ? std::nullopt : std::optional(Lsn{lsn});
}

std::optional<uint64_t> Tail::trimmed_before() const {
    const uint64_t first = impl_->stream ? raw(impl_->stream->trimmed_before()) : 0;
    return first == 0 ? std::nullopt : std::optional(first);
}

std::optional<uint64_t> Tail::last_position() const {
    const uint64_t position = impl_->stream && impl_->has_topic ? impl_->stream->commit_lsn() : 0;
    return position == 0 ? std::nullopt : std::optional(position);
}

}  // namespace raftd
