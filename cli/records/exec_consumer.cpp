#include "cli/records/exec_consumer.h"

#include <utility>

#include "base/format.h"
#include "cli/records/read_options.h"
#include "cli/records/shell_command.h"
#include "client/cursor_hint.h"
#include "client/lookups.h"

namespace raftd::cli {
namespace {

/// The callbacks for one call to Client::consume().
class ExecConsumer {
public:
    ExecConsumer(const Context& context, Client& client, const ExecConsumerOptions& options)
        : context_(context), client_(client), options_(options), scope_(options.scope) {}

    Result<void> run() {
        const Result<void> result = consume();
        if (result) note_final_gap();

        if (!save_failure_) return state_ == State::interrupted ? Result<void>() : with_skip_hint(result);
        // Report both failures, because the hint of the first one assumes that the cursor is up to date.
        if (state_ == State::command_failed) print_warning(context_, result.error().message);
        return with_skip_hint(*save_failure_);
    }

private:
    enum class State : uint8_t {
        running,
        interrupted,  // process() has declined a record, which it can only do by returning an error
        command_failed,
    };

    Result<void> consume() {
        return client_.consume(options_.cursor, [this](const Record& record) { return process(record); },
                               {.follow = options_.follow,
                                .skip_trimmed = options_.skip_trimmed,
                                .should_stop = [this] { return is_done(); },
                                .topic = scope_,
                                .on_warning = [this](const Error& problem) { on_warning(problem); },
                                .allow_gaps = options_.allow_gaps,
                                .to = options_.to});
    }

    bool is_done() const { return is_interrupted() || processed_ >= options_.count; }

    /// Warns once if the consumer has reached `position` by skipping a gap.
    void note_gap_before(Position position) {
        if (!options_.allow_gaps || has_noted_gap_ || position <= next_) return;
        has_noted_gap_ = true;
        print_note(context_, gap_warning(as_lsn(next_)));
    }

    /// Warns of a gap at the end of the range, which no later record reveals.
    void note_final_gap() {
        if (!options_.allow_gaps || !options_.to || is_done()) return;
        if (const Result<Cursor> cursor = client_.cursor(options_.cursor, scope_)) note_gap_before(cursor->position);
    }

    Result<void> process(const Record& record) {
        const Position number = record.position_in(scope_);
        note_gap_before(number);

        if (is_interrupted()) {
            state_ = State::interrupted;
            return error(Errc::failed, "interrupted");
        }

        auto result = run_shell_command(options_.command, record, fmt::format("{} {}", scope_.unit(), number), [&] {
            if (!is_interrupted() || has_noted_interrupt_) return;
            has_noted_interrupt_ = true;
            print_note(context_, fmt::format("waiting for the command for {} {} to exit", scope_.unit(), number));
        });
        if (!result) {
            state_ = State::command_failed;
            return error(Errc::failed, result.error().message, retry_hint(number));
        }

        next_ = number + 1;
        ++processed_;
        return {};
    }

    void on_warning(const Error& problem) {
        const bool is_skip = problem.reason == Reason::trimmed && options_.skip_trimmed;
        if (state_ != State::running && !is_skip) {
            save_failure_ = problem;
            return;
        }

        print_warning(context_, problem.message + (is_skip ? "; skipping the trimmed records" : "; retrying"));
        if (!is_skip || scope_.is_pattern()) return;
        if (const auto first = client_.locate(Location::first(), scope_)) next_ = *first;
    }

    Result<void> with_skip_hint(Result<void> result) const {
        if (!result && result.error().reason == Reason::gap)
            return wrap_error(result.error(), Errc::not_found, result.error().message, kAllowGapsHint);
        if (result || result.error().reason != Reason::trimmed) return result;

        // A consumer that has processed nothing accepts the loss once, whereas the flag would also accept later ones.
        const bool is_new = scope_.is_topic() && next_ == Position{1};
        return wrap_error(
            result.error(), Errc::not_found, result.error().message,
            is_new ? cursor_set_command(options_.cursor, "first", topic_flag(scope_)) : skip_trimmed_hint(scope_));
    }

    std::string retry_hint(Position failed) const {
        return "the next run retries this record; to skip it, run " +
               cursor_set_command(options_.cursor, std::to_string(raw(failed + 1)), topic_flag(scope_));
    }

    const Context& context_;
    Client& client_;
    const ExecConsumerOptions& options_;
    const Scope& scope_;
    State state_ = State::running;
    Position next_ = options_.stored.position;  // the first record that has not been processed
    uint64_t processed_ = 0;
    std::optional<Error> save_failure_;  // of the save that follows the end of State::running
    bool has_noted_interrupt_ = false;
    bool has_noted_gap_ = false;
};

/// Tells the user where Client::consume() is going to create the cursor, because a cursor that was deleted or lost in a
/// restore causes all records to be delivered again.
Result<Cursor> announce_new_cursor(const Context& context, Client& client, const Scope& scope,
                                   const std::string& name) {
    TRY(first, client::find_new_cursor_start(client, scope));
    print_note(
        context,
        fmt::format("cursor {} does not exist; creating it at the first record{}", escape_unprintable(name),
                    first == Position{1} ? "" : fmt::format(" that was not trimmed, {} {}", scope.unit(), first)));

    Cursor cursor;
    cursor.position = first;
    return cursor;
}

}  // namespace

Result<Cursor> prepare_cursor(const Context& context, Client& client, const Scope& scope, const std::string& name) {
    const Result<Cursor> cursor = client.cursor(name, scope);
    if (!cursor && (cursor.error().code != Errc::not_found || cursor.error().reason == Reason::no_topic))
        return cursor.error();
    if (!cursor) return announce_new_cursor(context, client, scope, name);

    // Move the cursor to where it already is, to find out before any command runs whether this client may write it.
    const Location next = client::in_scope(cursor->position, scope);
    const Result<void> written = client.advance_cursor(name, next, next, scope);
    if (!written && written.error().reason != Reason::trimmed) return written.error();
    return cursor;
}

ExitCode run_exec_consumer(const Context& context, ClusterConnection& connection, const ExecConsumerOptions& options) {
    const auto result = ExecConsumer(context, connection.client, options).run();
    if (result) return is_interrupted() ? ExitCode::interrupted : ExitCode::success;
    if (!is_interrupted()) return fail(context, explain_failure(result.error()));

    // Report the error even after an interrupt, because it explains why a record will be delivered again.
    fail(context, result.error());
    return ExitCode::interrupted;
}

std::string skip_trimmed_hint(const Scope& scope) {
    if (scope.is_pattern()) return "add --skip-trimmed to continue with the remaining records";
    return fmt::format("add --skip-trimmed to continue at that {}", scope.unit());
}

std::string gap_warning(Lsn first) {
    return fmt::format("warning: skipping LSN {} and any later gaps, where records were deleted from their topics",
                       first);
}

}  // namespace raftd::cli
