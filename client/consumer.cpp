// Client::consume(), the at-least-once consumer loop. In the consumer of a topic, values of type Lsn are positions, and
// every request names the topic by its ID, so the consumer never continues in a newer topic of the same name.
#include "client/locate.h"
#include "client/public_client.h"

namespace raftd {
namespace {

constexpr uint64_t kUnsavedRecordsMax = 100;
constexpr Duration kUnsavedTimeMax = seconds(1);
constexpr std::chrono::milliseconds kStopPollInterval{100};
constexpr int kCursorCreateAttemptsMax = 3;

/// The state of one call to Client::consume().
class Consumer {
public:
    using Handler = std::function<Result<void>(const Record&)>;
    using TailOpener = std::function<Tail(Lsn start)>;

    /// `topic` has the ID 0 for a consumer of the entire log.
    Consumer(client::Client& owner, TopicInfo topic, TailOpener open_tail, std::string_view name,
             const Handler& handler, const ConsumeOptions& options)
        : client_(owner),
          topic_(std::move(topic)),
          open_tail_(std::move(open_tail)),
          name_(name),
          handler_(handler),
          options_(options) {}

    Result<void> run() {
        TRY(start, find_or_create_cursor());
        next_ = saved_ = start;
        for (;;) {
            const Result<void> result = process_and_save();
            if (result || has_handler_failed_ || result.error().reason != Reason::trimmed) return result;
            TRY(first, client::find_first_available(client_, topic_));
            if (first <= next_) return result;
            if (!options_.skip_trimmed) return make_trimmed_error(first);
            next_ = first;
        }
    }

private:
    Result<Lsn> find_or_create_cursor() {
        const Result<Cursor> cursor = client_.cursor(name_, topic_.id);
        if (cursor) return client::next_to_read(*cursor);
        if (cursor.error().code != Errc::not_found) return cursor.error();
        for (int attempt = 1;; ++attempt) {
            TRY(first, client::find_new_cursor_start(
                           client_, topic_, name_,
                           "set ConsumeOptions::topic; to consume the entire log, call set_cursor() first"));
            const Result<void> created =
                client_.set_cursor({.name = name_, .lsn = first, .position = raw(first)}, Lsn{}, topic_.id);
            if (created) return first;
            // A trim may have moved the start of the log between the two requests.
            if (created.error().reason != Reason::trimmed || attempt == kCursorCreateAttemptsMax)
                return created.error();
        }
    }

    /// Processes records and then saves the cursor, however the processing ends. Reports the first failure.
    Result<void> process_and_save() {
        Result<void> processed;
        try {
            processed = process_records();
        } catch (...) {
            static_cast<void>(save());
            throw;
        }
        if (has_save_failed_) return processed;  // a second attempt would double the timeout
        const Result<void> saved = save();
        return processed ? saved : processed;
    }

    Result<void> process_records() {
        TRY_VOID(save());  // next_ is ahead of the cursor after trimmed records were skipped
        Tail tail = open_tail_(next_);
        Lsn attempted = next_;  // the position that the last save tried to store
        while (!tail.has_ended() && !(options_.should_stop && options_.should_stop())) {
            TRY(record, tail.next(kStopPollInterval));
            if (record) {
                const Result<void> handled = handler_(*record);
                has_handler_failed_ = !handled;
                if (!handled) return handled;
                next_ = (topic_.id != 0 ? Lsn{*record->position} : record->lsn) + 1;
            }
            const bool is_due = next_ - attempted >= kUnsavedRecordsMax || client_.now() - saved_at_ >= kUnsavedTimeMax;
            if (!is_due && !tail.is_caught_up()) continue;
            attempted = next_;
            // The tail may already have received records that were trimmed since. Otherwise the tail reports the gap.
            if (const Result<void> saved = save(); !saved && saved.error().reason != Reason::trimmed) return saved;
        }
        return {};
    }

    /// Advances the cursor to next_. Fails with Reason::cursor_moved if the cursor is no longer at saved_, and with
    /// Reason::trimmed if a trim has passed next_.
    Result<void> save() {
        const Result<void> result =
            next_ == saved_ ? Result<void>() : client_.advance_cursor(name_, next_, saved_, topic_.id);
        has_save_failed_ = !result && result.error().reason != Reason::trimmed;
        saved_at_ = client_.now();
        if (result) saved_ = next_;
        return result;
    }

    Error make_trimmed_error(Lsn oldest) const {
        const std::string oldest_text = std::to_string(raw(oldest)), unit = topic_.id != 0 ? "position " : "LSN ";
        return error(Errc::not_found, Reason::trimmed,
                     "cannot read " + unit + std::to_string(raw(next_)) + " for cursor " + name_ +
                         ": it was trimmed; the oldest available " + unit + "is " + oldest_text,
                     "set skip_trimmed to continue at " + unit + oldest_text);
    }

    client::Client& client_;
    const TopicInfo topic_;
    const TailOpener open_tail_;
    const std::string name_;
    const Handler& handler_;
    const ConsumeOptions& options_;
    Lsn next_{};   // the first record that has not been processed
    Lsn saved_{};  // the position of the cursor when this consumer last read or wrote it
    Instant saved_at_{};
    bool has_handler_failed_ = false;
    bool has_save_failed_ = false;
};

}  // namespace

Result<void> Client::consume(std::string_view name, const std::function<Result<void>(const Record&)>& handler,
                             const ConsumeOptions& options) {
    if (!handler) return error(Errc::bad_input, "consume() needs a handler");
    if (name.empty()) return error(Errc::bad_input, "a cursor name must not be empty");
    Result<TopicInfo> found = impl_->find_topic(options.topic);
    while (!found && found.error().reason == Reason::no_topic && options.follow) {
        TRY(exists, client::wait_for_topic(impl_->internal, *options.topic, options.should_stop));
        if (!exists) return {};
        found = impl_->find_topic(options.topic);
    }
    if (!found) return found.error();
    const auto open = [&, id = found->id](Lsn start) {
        return open_tail(id != 0 ? From::position(raw(start)) : From::lsn(start),
                         {.follow = options.follow, .topic = options.topic}, id);
    };
    return Consumer(impl_->internal, *found, open, name, handler, options).run();
}

}  // namespace raftd
