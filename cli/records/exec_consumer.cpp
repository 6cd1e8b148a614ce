#include "cli/records/exec_consumer.h"

#include <utility>

#include "base/format.h"
#include "cli/records/cursor_hint.h"
#include "cli/records/shell_command.h"
#include "client/locate.h"

namespace raftd::cli {
namespace {

constexpr uint64_t kExecCommitRecords = 100;
constexpr Duration kExecCommitInterval = seconds(1);

class ExecConsumer {
public:
    ExecConsumer(const Context& context, client::Client& client, const ExecConsumerOptions& options)
        : context_(context), client_(client), options_(options), scope_(options.scope) {}

    Result<void> run() {
        TRY_VOID(open_cursor());
        const Result<void> result = consume();
        const Result<void> committed = commit();
        if (committed) return result;
        // Report both failures, because the hint of the first one assumes that the cursor is up to date.
        if (!result) print_note(context_, "warning: " + result.error().message);
        return committed;
    }

private:
    Result<void> open_cursor() {
        if (auto cursor = client_.cursor(options_.cursor, scope_.id)) {
            cursor_ = *cursor;
            next_ = cursor_.lsn = client::next_to_read(*cursor);
        } else if (cursor.error().code == Errc::not_found) {
            TRY(first, start_new_cursor(context_, client_, scope_, options_.cursor));
            next_ = first;
        } else {
            return cursor.error();
        }
        // Write the cursor even if it exists, so that no command runs if this client cannot record its progress.
        return commit();
    }

    client::Tail open_tail() {
        client::TailRequest tail{.from = client::StartPosition::lsn,
                                 .value = raw(next_),
                                 .follow = options_.follow,
                                 .with_topic_names = true};
        scope_.apply_to(tail);
        return client_.tail(tail);
    }

    /// Processes records until the loop must stop. A failed commit also stops the loop, but is reported by run().
    Result<void> consume() {
        std::optional<client::Tail> tail(open_tail());
        while (!is_interrupted() && processed_ < options_.count && next_ <= options_.to) {
            client::StreamRecord record;
            const Duration wait = next_ == attempted_ ? milliseconds(100) : Duration{};  // commit before waiting
            const size_t count = tail->next({&record, 1}, wait);
            if (count != 0) {
                if (is_interrupted() || record.timestamp_ms > options_.to_ms) break;
                TRY_VOID(process(record));
                if (is_commit_due() && !commit()) break;
                continue;
            }
            if (!commit()) break;
            if (!tail->has_ended()) continue;
            const auto failure = tail->failure();
            if (!failure && cursor_.lsn == next_) break;
            if (!failure) {  // the last commit was refused, because a trim has passed the end of this tail
                TRY(first, client::find_first_available(client_, scope_));
                return skip_to(first);
            }
            if (failure->reason == Reason::no_topic) return *failure;
            if (failure->reason != Reason::trimmed) {
                const bool is_at_end = failure->code == Errc::not_found && tail->nearest_lsn() + 1 == next_;
                return is_at_end ? Result<void>() : *failure;
            }
            TRY_VOID(skip_to(tail->nearest_lsn()));
            tail.emplace(open_tail());
        }
        return {};
    }

    Result<void> process(const client::StreamRecord& record) {
        const Lsn number = scope_.number_of(record);
        auto result = run_shell_command(options_.command, record, fmt::format("{} {}", scope_.unit(), number), [&] {
            if (is_interrupted() && !std::exchange(has_noted_interrupt_, true))
                print_note(context_, fmt::format("waiting for the command for {} {} to exit", scope_.unit(), number));
            // A slow command must not delay the commit of earlier records. commit() remembers a failure.
            if (is_commit_due()) (void)commit();
        });
        if (!result) return error(Errc::failed, result.error().message, retry_hint(number));
        next_ = number + 1;
        ++processed_;
        return {};
    }

    std::string retry_hint(Lsn failed) const {
        // `cursor set` releases a hold unless the hold is specified again.
        const bool has_limit = cursor_.hold && cursor_.hold_bytes_max;
        const std::string hold = hold_flag(cursor_.hold, has_limit ? std::to_string(*cursor_.hold_bytes_max) : "");
        return "the next run retries this record; to skip it, run " +
               cursor_set_command(options_.cursor, std::to_string(raw(failed + 1)), scope_.flag() + hold);
    }

    /// Continues at `first`, the oldest available record, or fails if skipping records is not allowed.
    Result<void> skip_to(Lsn first) {
        // A trim can prevent the creation of the cursor. A new consumer then has not lost its position.
        const bool is_new = cursor_.lsn == Lsn{} && processed_ == 0;
        if (!is_new && !options_.skip_trimmed) return trimmed_cursor_error(scope_, options_.cursor, first);
        if (!is_new)
            print_note(context_, fmt::format("warning: skipping {} {} to {}, which were trimmed", scope_.unit(), next_,
                                             first - 1));
        next_ = first;
        return {};
    }

    bool is_commit_due() const {
        return commit_error_ || next_ >= attempted_ + kExecCommitRecords ||
               client_.now() >= attempted_at_ + kExecCommitInterval;
    }

    /// Moves the cursor to `next_` with a compare-and-set. After a failure, the position of the cursor is uncertain,
    /// so all later calls return the same error.
    Result<void> commit() {
        if (commit_error_) return *commit_error_;
        if (next_ == attempted_) return {};
        const auto result = client_.advance_cursor(options_.cursor, next_, cursor_.lsn, scope_.id);
        attempted_ = next_;
        attempted_at_ = client_.now();
        if (result) cursor_.lsn = next_;
        // A trimmed position is not an error here, because this process may already have received the trimmed
        // records. Otherwise, the tail reports the gap.
        if (result || result.error().reason == Reason::trimmed) return {};
        commit_error_ = result.error();
        commit_error_->message = fmt::format("cannot advance cursor {} to {} {}: {}", options_.cursor, scope_.unit(),
                                             next_, result.error().message);
        if (result.error().reason == Reason::cursor_moved)
            commit_error_->hint = "another process changed the cursor; run only one consumer for each cursor";
        return *commit_error_;
    }

    const Context& context_;
    client::Client& client_;
    const ExecConsumerOptions& options_;
    const TopicScope& scope_;
    client::Cursor cursor_;  // as last read or written; `lsn` also holds a position, and is 0 until the cursor exists
    Lsn next_{};             // the first record that has not been processed
    Lsn attempted_{};        // the position that the last commit tried to store
    Instant attempted_at_{};
    uint64_t processed_ = 0;
    std::optional<Error> commit_error_;
    bool has_noted_interrupt_ = false;
};

}  // namespace

ExitCode run_exec_consumer(const Context& context, ClusterConnection& connection, const ExecConsumerOptions& options) {
    const auto result = ExecConsumer(context, connection.client, options).run();
    if (result) return is_interrupted() ? ExitCode::interrupted : ExitCode::success;
    // Report the error even after an interrupt, because it explains why a record will be delivered again.
    if (is_interrupted()) return fail_interruptible(context, result.error());
    return fail_with_cluster(context, connection, result.error());
}

Result<Lsn> start_new_cursor(const Context& context, client::Client& client, const TopicScope& scope,
                             const std::string& cursor) {
    const std::string hint = "add --topic; to consume the entire log, first run " + cursor_set_command(cursor, "1");
    TRY(first, scope.is_topic() ? client::find_first_available(client, scope)
                                : client::find_new_cursor_start(client, scope, cursor, hint));
    print_note(context,
               fmt::format("cursor {} does not exist; creating it at the first record{}", escape_unprintable(cursor),
                           first == Lsn{1} ? "" : fmt::format(" that was not trimmed, {} {}", scope.unit(), first)));
    return first;
}

Error trimmed_cursor_error(const TopicScope& scope, const std::string& cursor, Lsn first) {
    return error(Errc::not_found, Reason::trimmed,
                 fmt::format("records that cursor {} has not read were trimmed; the oldest available {} is {}", cursor,
                             scope.unit(), first),
                 fmt::format("add --skip-trimmed to continue at that {}", scope.unit()));
}

}  // namespace raftd::cli
