// Client::consume(), the at-least-once consumer loop. "Consumer" in docs/guides/concepts.md specifies its behavior,
// which client/python/raftd/_consumer.py shares.
//
// The consumer of a topic names the topic by its ID in every request, so it never continues in a newer topic of the
// same name. The consumer of a pattern also moves its cursor past the records of other topics, because a trim of those
// could otherwise look like a loss. Saving a cursor consumes no LSN, so an idle consumer writes nothing.
#include <algorithm>
#include <set>

#include "base/pattern.h"
#include "client/client_impl.h"
#include "client/lookups.h"
#include "client/operations.h"

namespace raftd {
namespace {

/// A busy consumer processes records for kWorkPerSave times as long as its last save took, within these limits. Saving
/// therefore takes a small part of its time even on a slow link.
constexpr Duration kUnsavedTimeMin = milliseconds(100), kUnsavedTimeMax = seconds(1);
constexpr int64_t kWorkPerSave = 10;
constexpr std::chrono::milliseconds kStopPollInterval{100};
constexpr Duration kRetryPause = milliseconds(500);  // after an outage or a missing topic

/// The state of one call to Client::consume().
class Consumer {
public:
    using Handler = std::function<Result<void>(const Record&)>;

    Consumer(Client& client, std::string_view name, const Handler& handler, const ConsumeOptions& options)
        : client_(client),
          impl_(*client::Internals::of(client)),
          name_(name),
          handler_(handler),
          options_(options),
          scope_(options.topic.is_pattern() ? options.topic : Scope()) {}

    Result<void> run() {
        for (;;) {
            Result<void> result = resume();
            if (result || has_handler_failed_) return result;

            if (result.error().reason == Reason::trimmed) result = skip_trimmed(result.error());
            if (result) continue;

            if (is_stopping_ || !can_wait_for(result.error())) return result;
            if (result.error().reason != Reason::no_topic) warn(result.error());
            pause();
            if (is_stopping_) return save();
        }
    }

private:
    /// Processes records from next_ on and then saves the cursor, however the processing ends. Reports the first
    /// failure.
    Result<void> resume() {
        if (next_ == Position{}) TRY_VOID(find_start());
        TRY_VOID(save());  // the cursor may be new, or behind after an outage or a skip

        Result<void> processed;
        try {
            processed = process_records();
        } catch (...) {
            if (const Result<void> saved = save(); !saved) warn(saved.error());
            throw;
        }

        if (has_save_failed_) return processed;  // a second attempt would double the timeout
        const Result<void> saved = save();
        if (!saved && has_handler_failed_) warn(saved.error());
        return processed ? saved : processed;
    }

    /// Sets scope_, next_ and saved_.
    Result<void> find_start() {
        if (is_topic_missing()) {
            TRY(topic, client::find_topic(client_, options_.topic));
            scope_ = topic.scope();
        }

        const Result<Cursor> cursor = impl_.read_cursor(scope_, name_);
        if (cursor) {
            accepted_loss_ = saved_loss_ = cursor->accepted_loss;
            as_of_ = cursor->as_of;
            next_ = saved_ = cursor->position;
            return {};
        }

        // A missing cursor is not an error. The first save() creates it.
        if (cursor.error().code != Errc::not_found || cursor.error().reason == Reason::no_topic) return cursor.error();
        TRY(start, client::find_new_cursor_start(client_, scope_));
        next_ = start;
        return {};
    }

    /// Opens a tail at `next_`, passes its records to the handler and saves the cursor from time to time. Returns when
    /// the tail ends, a stop is requested, or something fails.
    Result<void> process_records() {
        if (options_.to && options_.to->number().value_or(next_) < next_) return {};
        if (scope_.is_pattern() && as_of_ == Index{}) {  // A deletion may already have overtaken the new cursor.
            TRY(cursor, impl_.read_cursor(scope_, name_));
            as_of_ = cursor.as_of;
        }

        Tail tail = client::open_consumer_tail(client_, client::in_scope(next_, scope_),
                                               {.follow = options_.follow,
                                                .to = options_.to,
                                                .topic = scope_,
                                                .accepted_loss = accepted_loss_,
                                                .as_of = as_of_,
                                                .allow_gaps = options_.allow_gaps});

        bool has_unsaved = false;  // a record was processed since the last attempt to save
        while (!tail.has_ended() && !should_stop()) {
            const Result<std::optional<Record>> record = tail.next(kStopPollInterval);
            if (record && *record) {
                const Result<void> handled = handler_(**record);
                has_handler_failed_ = !handled;
                if (!handled) return handled;
                has_unsaved = true;
                if (!(*record)->is_continued)
                    append_start_.reset();
                else if (options_.whole_appends && !append_start_)
                    append_start_ = next_;
            }

            next_ = tail.next_position().value_or(next_);
            reported_loss_ = tail.accepted_loss();
            if (!record) return record.error();

            // Save after some time, and also on catching up, so that an idle consumer has no unsaved progress. Passing
            // only the records of other topics is less urgent, because a crash then repeats no work.
            const bool is_due = impl_.now() - saved_at_ >= (has_unsaved ? save_interval_ : kUnsavedTimeMax);
            if (!is_due && (!has_unsaved || !tail.is_caught_up())) continue;
            has_unsaved = false;
            // The tail may already have received records that were trimmed since. Otherwise the tail reports the gap.
            if (const Result<void> saved = save(); !saved && saved.error().reason != Reason::trimmed) return saved;
        }
        return {};
    }

    /// Advances the cursor to target(). Fails with Reason::cursor_moved if another client has moved the cursor, and
    /// with Reason::trimmed if a trim has passed next_.
    Result<void> save() {
        const Instant started_at = impl_.now();
        const Result<void> result = advance_cursor();
        has_save_failed_ = !result && result.error().reason != Reason::trimmed;
        saved_at_ = impl_.now();
        save_interval_ = std::clamp((saved_at_ - started_at) * kWorkPerSave, kUnsavedTimeMin, kUnsavedTimeMax);
        if (result) return {};

        Error failure = result.error();
        failure.message = "cannot advance cursor " + name_ + " to " + describe(target()) + ": " + failure.message;
        if (failure.reason == Reason::cursor_moved)
            failure.hint = "another process changed the cursor; run only one consumer for each cursor";
        return failure;
    }

    /// Returns the position at which the next run is to start.
    Position target() const { return append_start_.value_or(next_); }

    Result<void> advance_cursor() {
        const Position next = target();
        while (saved_ != next || saved_loss_ != accepted_loss_) {
            const client::CursorMove move{
                .is_advance = true, .expected = saved_, .accepted_loss = accepted_loss_, .as_of = as_of_};
            const Result<void> result = client::store_cursor(impl_, scope_, name_, next, move);
            if (result) {
                saved_loss_ = accepted_loss_;
                saved_ = next;
            } else {
                if (result.error().code == Errc::unknown) unconfirmed_.insert(next);
                if (result.error().reason != Reason::cursor_moved || unconfirmed_.empty()) return result;

                // An earlier attempt that got no response may have moved the cursor.
                const Result<Cursor> cursor = impl_.read_cursor(scope_, name_);
                if (!cursor && cursor.error().code != Errc::not_found) return cursor.error();
                if (!cursor || !unconfirmed_.contains(cursor->position)) return result;
                saved_ = cursor->position;
            }
            unconfirmed_.clear();
        }
        return {};
    }

    /// Accepts the loss that the tail of a pattern has reported. Moving ahead would skip the records of other topics.
    Result<void> accept_loss(Error cause) {
        if (reported_loss_ <= accepted_loss_) return cause;

        cause.message = "cannot continue at " + describe(next_) + " for cursor " + name_ + ": " + cause.message;
        cause.hint = options_.skip_trimmed ? "" : "set skip_trimmed to continue with the remaining records";
        if (!options_.skip_trimmed) return cause;

        warn(cause);
        accepted_loss_ = reported_loss_;
        return {};
    }

    /// Moves next_ to the oldest available record. Fails if that would skip records and the options do not allow it.
    Result<void> skip_trimmed(Error cause) {
        if (scope_.is_pattern()) return accept_loss(std::move(cause));
        TRY(first, client_.locate(Location::first(), scope_));
        if (first <= next_) return cause;

        Error gap =
            error(Errc::not_found, Reason::trimmed,
                  "cannot read " + describe(next_) + " for cursor " + name_ +
                      ": it was trimmed; the oldest available " + scope_.unit() + " is " + std::to_string(raw(first)));
        // A trim can prevent the creation of the cursor. A new consumer then has not lost its position.
        if (saved_ != Position{} && !options_.skip_trimmed) {
            gap.hint = "set skip_trimmed to continue at " + describe(first);
            return gap;
        }

        if (saved_ != Position{}) warn(gap);
        next_ = first;
        append_start_.reset();
        return {};
    }

    /// Returns true if the consumer waits and tries again after `failure`.
    bool can_wait_for(const Error& failure) const {
        if (!options_.follow || failure.reason == Reason::cursor_moved) return false;
        // A topic that is created later gets a new ID.
        if (failure.reason == Reason::no_topic) return is_topic_missing() && options_.topic.id() == kNoTopic;
        if (failure.reason == Reason::cursor_limit) return false;  // waiting frees no cursor slot
        return failure.code == Errc::unavailable || failure.code == Errc::unreachable || failure.code == Errc::unknown;
    }

    void pause() {
        for (const Instant end = impl_.now() + kRetryPause; !should_stop() && impl_.now() < end;) {
            const auto scope = impl_.use_check.enter();
            impl_.pump_until(client::to_bounded_duration(kStopPollInterval), [] { return false; });
        }
    }

    bool should_stop() {
        is_stopping_ = is_stopping_ || (options_.should_stop && options_.should_stop());
        return is_stopping_;
    }
    void warn(const Error& problem) const {
        if (options_.on_warning) options_.on_warning(problem);
    }
    bool is_topic_missing() const { return options_.topic.is_topic() && !scope_.is_topic(); }
    std::string describe(Position position) const { return scope_.unit() + (" " + std::to_string(raw(position))); }

    Client& client_;
    Client::Impl& impl_;
    const std::string name_;
    const Handler& handler_;
    const ConsumeOptions& options_;
    Scope scope_;       // for a topic, this is the entire log until the topic is found
    Position next_{};   // the first record that has not been processed; 0 until find_start() has succeeded
    Position saved_{};  // where this consumer last read or wrote the cursor; 0 until the cursor exists
    std::optional<Position> append_start_;  // with whole_appends, the value of next_ before an unfinished append
    std::set<Position> unconfirmed_;        // the targets of later saves whose outcome is unknown
    /// For a pattern: the loss that the consumer accepts, that the cursor has stored, and that the tail last reported.
    Lsn accepted_loss_{}, saved_loss_{}, reported_loss_{};
    Index as_of_{};  // for a pattern: Cursor::as_of when the consumer started
    Instant saved_at_{};
    Duration save_interval_ = kUnsavedTimeMin;
    bool has_handler_failed_ = false;
    bool has_save_failed_ = false;
    bool is_stopping_ = false;
};

}  // namespace

Result<void> Client::consume(std::string_view name, const std::function<Result<void>(const Record&)>& handler,
                             const ConsumeOptions& options) {
    if (!handler) return error(Errc::bad_input, "consume() needs a handler");
    if (name.empty()) return error(Errc::bad_input, "a cursor name must not be empty");
    if (options.topic.is_pattern()) TRY_VOID(Pattern::parse(options.topic.name()));
    if (options.to) {
        TRY_VOID(client::check_location(*options.to, options.topic));
        if (!options.to->number() && !options.to->time_ms())
            return error(Errc::bad_input, "a consumer can end only at a number or a time");
    }
    return Consumer(*this, name, handler, options).run();
}

}  // namespace raftd
