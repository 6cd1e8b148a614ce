// Tail, which returns the records of a TailStream (client/session/tail_stream.h) one at a time.
#include "base/key_scope.h"
#include "client/client_impl.h"
#include "client/lookups.h"

namespace raftd {
namespace {

/// Returns `options` with the key moved into the scope.
TailOptions with_key_in_scope(TailOptions options) {
    options.topic = with_record_key(options.topic, std::exchange(options.key, std::nullopt));
    return options;
}

/// Members count back from the end, so an earlier `to` would silently leave too few records. Only the records of a key
/// are counted back from the LSN in `to`.
bool needs_count_back(const Location& from, const TailOptions& options) {
    const std::optional<Location>& to = options.to;
    return from.count() && to && *to != Location::end() && !(options.topic.record_key() && to->number());
}

/// Opens a tail of the last `count` records up to `options.to`.
Result<Tail> open_counted_back(Client& client, uint64_t count, TailOptions options) {
    const Scope& scope = options.topic;
    if (scope.is_topic()) {  // All numbers must come from the same topic.
        TRY(topic, client::find_topic(client, scope));
        options.topic = topic.scope();
    }

    const Location to = *options.to;
    TRY(after, client.locate(to.time_ms() ? Location::unix_ms(*to.time_ms() + 1) : Location::end(), scope));
    const Position last = std::min(after - 1, to.number().value_or(after));
    if (last == Position{}) return client.tail(Location::end(), options);

    options.to = client::in_scope(last, scope);
    if (scope.record_key()) return client.tail(Location::last(count), options);

    // A number would fail if the oldest records were trimmed before the tail starts.
    TRY(first, client.locate(Location::first(), scope));
    const Position start = last + 1 - std::min(count, raw(last));
    return client.tail(start <= first ? Location::first() : client::in_scope(start, scope), options);
}

Result<void> check_tail_arguments(const Location& from, const TailOptions& options, bool can_bound_last) {
    TRY_VOID(check_record_key(options.topic));
    TRY_VOID(client::check_location(from, options.topic));
    if (const std::optional<Location>& to = options.to) {
        TRY_VOID(client::check_location(*to, options.topic));
        const bool follows_to_end = *to == Location::end() && options.follow;
        if (*to == Location::first() || to->count() || follows_to_end)
            return error(Errc::bad_input, "a tail can end only at a number, a time or, unless it follows, the end");

        // The lookups of open_counted_back() neither wait for a topic nor work without a leader.
        const bool can_look_up = !options.follow && !options.max_staleness;
        if (needs_count_back(from, options) && !can_bound_last && !can_look_up)
            return error(Errc::bad_input, "From::last() with `to` cannot be combined with follow or max_staleness",
                         "to read the N records that end at `to`, start at the number `to` - N + 1");
    }

    if (options.topic.is_topic()) TRY_VOID(check_topic_name(options.topic.name()));
    if (options.max_staleness && (options.follow || options.max_staleness->count() <= 0))
        return error(Errc::bad_input, "max_staleness must be positive and cannot be combined with follow");
    if (!options.topic.is_pattern() && (options.accepted_loss != Lsn{} || options.as_of != Index{}))
        return error(Errc::bad_input, "accepted_loss and as_of apply only to a pattern");
    if (options.member == "") return error(Errc::bad_input, "member must not be an empty string");
    return {};
}

/// Fills in the result in place. Copying a Record through temporaries takes longer than decoding the record.
/// The record refers to `headers`.
Result<std::optional<Record>> to_result(const client::StreamRecord& source, std::vector<RecordHeader>& headers) {
    Result<std::optional<Record>> result(boost::system::in_place_value, std::in_place,
                                         Record{.lsn = source.lsn, .data = {}});
    Record& record = **result;
    record.data = as_text(source.data);
    record.time = Timestamp(std::chrono::milliseconds(static_cast<int64_t>(source.timestamp_ms)));
    record.topic = source.topic_name;
    record.is_continued = source.is_continued;
    if (source.topic != kNoTopic) record.position = source.position;
    if (source.metadata.empty()) return result;

    RecordMetadata metadata = RecordMetadata::decode(source.metadata).value_or(RecordMetadata());
    headers.clear();
    while (const std::optional<RecordHeader> header = take_header(metadata.headers)) headers.push_back(*header);
    record.key = metadata.key;
    record.headers = headers;
    record.is_tombstone = metadata.is_null && record.data.empty();
    return result;
}

client::TailRequest make_tail_request(const Client::Impl& impl, const Location& from, const TailOptions& options) {
    client::TailRequest request{
        .from = from, .scope = options.topic, .accepted_loss = options.accepted_loss, .as_of = options.as_of};
    if (options.to) {
        request.to = options.to->number();
        request.to_ms = options.to->time_ms().value_or(UINT64_MAX);
    }
    request.with_topic_names = impl.with_topic_names;
    request.with_trim_check = true;
    request.follow = options.follow;
    request.allow_gaps = options.allow_gaps;
    request.member = options.member.value_or("");
    request.linearizable = !options.max_staleness;
    if (options.max_staleness && options.max_staleness != std::chrono::milliseconds::max())
        request.max_lag_ms = static_cast<uint32_t>(std::min<int64_t>(options.max_staleness->count(), UINT32_MAX));
    return request;
}

}  // namespace

Result<void> client::check_location(const Location& location, const Scope& scope) {
    if (scope.is_topic() && location.kind() == Location::Kind::lsn)
        return error(Errc::bad_input, "an LSN cannot refer to a record of topic " + scope.name(),
                     "pass a Position, such as Record::position");
    if (scope.record_key() && location.kind() == Location::Kind::position)
        return error(Errc::bad_input, "a read by key counts in LSNs", "pass an Lsn, such as Record::lsn");
    if (!scope.is_topic() && location.kind() == Location::Kind::position)
        return error(Errc::bad_input, scope.is_log() ? "a position requires a topic" : "a pattern counts in LSNs",
                     "pass the topic as well, or convert a position in the entire log with as_lsn()");
    if (location.number() == Position{}) return error(Errc::bad_input, std::string(scope.unit()) + "s start at 1");
    return {};
}

Tail Client::tail(const TailOptions& options) {
    if (options.key) return tail(with_key_in_scope(options));
    return tail(options.topic.is_log() ? From::first() : client::in_scope(Position{1}, options.topic), options);
}

Tail Client::tail(Location from, const TailOptions& options) {
    if (options.key) return tail(from, with_key_in_scope(options));
    if (from == Location::last(0)) from = Location::end();
    const auto make_failed = [this](const Error& failure) {
        Tail failed(std::make_unique<Tail::Impl>(impl_));
        failed.impl_->failure = failure;
        return failed;
    };
    if (const auto checked = check_tail_arguments(from, options, impl_->can_bound_last); !checked)
        return make_failed(checked.error());

    // A pattern without a key cannot count back, which its stream reports.
    const bool can_count = !options.topic.is_pattern() || options.topic.record_key();
    if (needs_count_back(from, options) && can_count && !impl_->can_bound_last) {
        Result<Tail> counted = open_counted_back(*this, *from.count(), options);
        return counted ? std::move(*counted) : make_failed(counted.error());
    }

    client::TailRequest request = make_tail_request(*impl_, from, options);
    request.omits_deleted = options.allow_gaps && !options.follow;
    Tail tail = client::Internals::open_tail(*this, std::move(request));
    if (!options.follow || !from.depends_on_end() || !impl_->awaits_tail_start) return tail;

    // Wait until a member has reported the end, so that the tail includes every append that begins after this call.
    const client::TailStream& stream = *tail.impl_->stream;
    const auto has_start = [&stream] { return stream.next_position() != Position{} || stream.has_ended(); };
    {
        const auto scope = impl_->use_check.enter();
        // The stream gets one second more than its own timeout, because its error names the cause.
        impl_->pump_until_stalled(
            impl_->timeout() + seconds(1), [&stream] { return stream.transfer_at(); }, has_start);
    }
    if (has_start()) return tail;

    tail.impl_->close();
    tail.impl_->failure =
        error(Errc::unavailable, "cannot find the end of the log: the cluster did not respond in time");
    return tail;
}

Tail client::open_consumer_tail(Client& client, const Location& from, const TailOptions& options) {
    return Internals::open_tail(client, make_tail_request(*Internals::of(client), from, options));
}

Tail client::Internals::open_tail(const Client& client, TailRequest request) {
    const auto scope = client.impl_->use_check.enter();
    auto state = std::make_unique<Tail::Impl>(client.impl_);
    state->start = request.from.number();
    state->id = client.impl_->session.open_tail(std::move(request));
    state->stream = &client.impl_->session.tail(state->id);
    return Tail(std::move(state));
}

void Tail::Impl::close() {
    if (stream == nullptr) return;
    stream = nullptr;
    // A forked child shares the sockets with its parent, so it must not touch them.
    if (owner->use_check.is_inherited()) return;
    const auto scope = owner->use_check.enter();
    owner->session.close_tail(id);
    owner->pump();
}

bool Tail::Impl::refill(std::optional<std::chrono::milliseconds> wait) {
    if (failure) return false;
    const auto scope = owner->use_check.enter();
    index = count = 0;

    const auto is_done = [this] {
        if (count == 0) count = stream->next(buffer);
        return count > 0 || stream->has_ended();
    };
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
    if (cause && cause->reason == Reason::trimmed) {
        // A replica that skipped the records would have the wrong state. Checkpoints count in LSNs, not in positions.
        cause->hint = "start at From::first() to read what is left";
        if (!stream->scope().is_topic() && !stream->scope().record_key())
            cause->hint = "call load_checkpoint() if a checkpoint covers these records; otherwise " + cause->hint;
    }
    if (cause && cause->reason == Reason::gap)
        cause->hint = "set allow_gaps to skip deleted records; a cursor with a hold prevents future gaps";

    if (!cause || cause->code != Errc::not_found || cause->reason != Reason::none) return cause;
    // A stream fails if it starts directly after the last record, but for a reader that resumes there, the requested
    // range is merely empty.
    if (start <= stream->nearest_position() + 1) return std::nullopt;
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
    return to_result(state.buffer[state.index++], state.headers);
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

std::optional<Position> Tail::last_position() const {
    if (impl_->stream == nullptr) return std::nullopt;
    const auto scope = impl_->owner->use_check.enter();
    return client::unless_zero(impl_->stream->last_position());
}

std::optional<Position> Tail::next_position() const {
    if (impl_->stream == nullptr) return std::nullopt;
    const auto scope = impl_->owner->use_check.enter();
    if (impl_->has_buffered()) return impl_->buffer[impl_->index].position_in(impl_->stream->scope());
    return client::unless_zero(impl_->stream->next_position());
}

Lsn Tail::accepted_loss() const {
    if (impl_->stream == nullptr) return {};
    const auto scope = impl_->owner->use_check.enter();
    const client::TailStream& stream = *impl_->stream;
    const bool has_new_loss = impl_->has_reported_failure && impl_->failure->reason == Reason::trimmed;
    return has_new_loss && stream.scope().is_pattern() ? as_lsn(stream.nearest_position()) : stream.accepted_loss();
}

Index Tail::as_of() const {
    if (impl_->stream == nullptr) return {};
    const auto scope = impl_->owner->use_check.enter();
    return impl_->stream->as_of();
}

std::optional<Position> Tail::trimmed_before() const {
    if (impl_->stream == nullptr) return std::nullopt;
    const auto scope = impl_->owner->use_check.enter();
    return client::unless_zero(impl_->stream->trimmed_before());
}

}  // namespace raftd
