// Tail, which returns the records of a TailStream (client/tail_stream.h) one at a time.
#include "client/client_impl.h"

namespace raftd {
namespace {

using client::StartPosition;

/// `is_position` is true if `start` comes from From::position().
Result<void> check_tail_arguments(const client::TailRequest& start, bool is_position, const TailOptions& options) {
    const bool has_number = start.from == StartPosition::lsn;
    if (options.topic && ((has_number && !is_position) || options.to))
        return error(Errc::bad_input, "the tail of a topic cannot start or end at an LSN",
                     "use From::position() and to_position");
    if (!options.topic && (is_position || options.to_position))
        return error(Errc::bad_input, "a tail can start or end at a position only if it has a topic");
    if ((has_number && start.value == 0) || start.to == Lsn{})
        return error(Errc::bad_input, options.topic
                                          ? "a tail cannot start or end at position 0: the first position is 1"
                                          : "a tail cannot start or end at LSN 0: the first LSN is 1");
    if (options.topic_id && !options.topic) return error(Errc::bad_input, "a topic ID requires a topic");
    if (options.topic) TRY_VOID(check_topic_name(*options.topic));
    if (options.max_staleness && (options.follow || options.max_staleness->count() <= 0))
        return error(Errc::bad_input, "max_staleness must be positive and cannot be combined with follow");
    if (options.member == "") return error(Errc::bad_input, "member must not be an empty string");
    return {};
}

}  // namespace

From From::time(std::chrono::system_clock::time_point start) {
    const int64_t unix_ms = std::chrono::floor<std::chrono::milliseconds>(start).time_since_epoch().count();
    return {Kind::time, static_cast<uint64_t>(std::max<int64_t>(unix_ms, 0))};
}

Tail Client::tail(const TailOptions& options) {
    return tail(options.topic ? From::position(1) : From::first(), options);
}

Tail Client::tail(From from, const TailOptions& options) {
    client::TailRequest request;
    switch (from.kind_) {
        case From::Kind::first: request.from = StartPosition::first; break;
        case From::Kind::end: request.from = StartPosition::end; break;
        case From::Kind::position:
        case From::Kind::lsn: request.from = StartPosition::lsn; break;
        case From::Kind::last: request.from = StartPosition::last_n; break;
        case From::Kind::time: request.from = StartPosition::time_ms; break;
    }
    request.value = from.value_;
    request.to = options.to_position ? Lsn{*options.to_position} : options.to;
    request.topic = options.topic.value_or("");
    request.topic_id = options.topic_id == 0u ? UINT64_MAX : options.topic_id.value_or(0);  // no topic has the ID 0
    request.with_topic_names = impl_->with_topic_names;
    request.with_trim_check = true;
    request.follow = options.follow;
    request.member = options.member.value_or("");
    request.linearizable = !options.max_staleness;
    if (options.max_staleness && options.max_staleness != std::chrono::milliseconds::max())
        request.max_lag_ms = static_cast<uint32_t>(std::min<int64_t>(options.max_staleness->count(), UINT32_MAX));
    if (const auto checked = check_tail_arguments(request, from.kind_ == From::Kind::position, options); !checked) {
        Tail invalid(std::make_unique<Tail::Impl>(impl_));
        invalid.impl_->failure = checked.error();
        return invalid;
    }
    Tail tail = client::Internals::open_tail(*this, std::move(request));
    if (!options.follow || (from.kind_ != From::Kind::end && from.kind_ != From::Kind::last)) return tail;

    const client::TailStream& stream = *tail.impl_->stream;
    const auto has_start = [&stream] { return stream.next_lsn() != Lsn{} || stream.has_ended(); };
    {
        const auto scope = impl_->use_check.enter();
        // The stream gets one second more than its own timeout, because its error names the cause.
        impl_->pump_until_canceled(impl_->timeout() + seconds(1), has_start);
    }
    if (has_start()) return tail;
    tail.impl_->close();
    tail.impl_->failure =
        error(Errc::unavailable, "cannot find the end of the log: the cluster did not respond in time");
    return tail;
}

Tail client::Internals::open_tail(const Client& client, TailRequest request) {
    const auto scope = client.impl_->use_check.enter();
    auto state = std::make_unique<Tail::Impl>(client.impl_);
    state->has_topic = request.has_topic();
    if (request.from == StartPosition::lsn) state->start_lsn = Lsn{request.value};
    state->id = client.impl_->session.open_tail(std::move(request));
    state->stream = &client.impl_->session.tail(state->id);
    return Tail(std::move(state));
}

void Tail::Impl::close() {
    if (std::exchange(stream, nullptr) == nullptr || owner->use_check.is_inherited()) return;
    const auto scope = owner->use_check.enter();
    owner->session.close_tail(id);
    owner->pump();
}

bool Tail::Impl::refill(std::optional<std::chrono::milliseconds> wait) {
    if (failure) return false;
    const auto scope = owner->use_check.enter();
    position = count = 0;
    const auto is_done = [this] { return count > 0 || (count = stream->next(buffer)) > 0 || stream->has_ended(); };
    if (!wait) {
        while (!is_done()) owner->pump_until(seconds(1), is_done);
    } else if (!is_done()) {
        owner->pump_until(client::to_bounded_duration(*wait), is_done);
    }
    if (count == 0 && stream->has_ended()) failure = stream_failure();
    return count > 0;
}

std::optional<Error> Tail::Impl::stream_failure() const {
    std::optional<Error> cause = stream->failure();
    if (cause && cause->reason == Reason::trimmed) cause->hint = "start at From::first() to read what is left";
    if (!cause || cause->code != Errc::not_found || cause->reason != Reason::none) return cause;
    // A stream fails if it starts directly after the last record, but for a reader that resumes there, the requested
    // range is merely empty.
    if (start_lsn <= stream->nearest_lsn() + 1) return std::nullopt;
    cause->reason = Reason::beyond_end;
    return cause;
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
    if (!state.has_buffered() && !state.refill(wait)) {
        if (!state.failure) return std::optional<Record>();
        state.has_reported_failure = true;
        return *state.failure;
    }
    const client::StreamRecord& record = state.buffer[state.position++];
    const Timestamp time{std::chrono::milliseconds(static_cast<int64_t>(record.timestamp_ms))};
    const auto position = record.topic != 0 ? std::optional(record.position) : std::nullopt;
    return std::optional(Record{record.lsn, as_text(record.data), time, record.topic_name, position});
}

bool Tail::has_ended() const {
    // A failure does not count until next() has returned it, so that a loop on has_ended() cannot miss the error.
    if (impl_->failure) return impl_->has_reported_failure;
    if (impl_->has_buffered()) return false;
    const auto scope = impl_->owner->use_check.enter();
    return impl_->stream->has_ended() && !impl_->stream_failure();
}

bool Tail::is_caught_up() const {
    if (impl_->stream == nullptr || impl_->has_buffered()) return false;
    const auto scope = impl_->owner->use_check.enter();
    return impl_->stream->is_caught_up();
}

std::optional<Lsn> Tail::commit_lsn() const {
    if (impl_->stream == nullptr || impl_->has_topic) return std::nullopt;
    const auto scope = impl_->owner->use_check.enter();
    return client::unless_zero(Lsn{impl_->stream->commit_lsn()});
}

std::optional<uint64_t> Tail::last_position() const {
    if (impl_->stream == nullptr || !impl_->has_topic) return std::nullopt;
    const auto scope = impl_->owner->use_check.enter();
    return client::unless_zero(impl_->stream->commit_lsn());
}

std::optional<uint64_t> Tail::trimmed_before() const {
    if (impl_->stream == nullptr) return std::nullopt;
    const auto scope = impl_->owner->use_check.enter();
    return client::unless_zero(raw(impl_->stream->trimmed_before()));
}

}  // namespace raftd
