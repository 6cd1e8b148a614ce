#include "cli/records/append_outcomes.h"

#include <unistd.h>

#include "base/format.h"
#include "base/text.h"
#include "cli/framework/report.h"
#include "cli/records/topic_scope.h"

namespace raftd::cli {
namespace {

constexpr uint64_t kSummaryRecordsMin = 1000;  // smaller runs print no summary; the LSNs suffice
constexpr Duration kAppendProgressInterval = seconds(1);

/// Returns a command that shows the records that made a condition fail. Suggesting the append with the current value
/// instead would bypass the condition.
std::string command_to_show_conflict(const ExpectedPosition& condition, Position observed) {
    const std::string tail = "raftctl tail" + topic_flag(condition.topic);
    return observed > condition.position ? fmt::format("{} --from {}", tail, condition.position) : tail + " -n 1";
}

/// Returns the names and IDs of the topics of an atomic append.
Json topics_to_json(const std::vector<Scope>& topics) {
    Json array = Json::array();
    for (const Scope& topic : topics) array.add(Json::object().add("name", topic.name()).add("id", topic.id()));
    return array;
}

/// Returns a pipeline that appends `file`, or its own input if that is empty, from the line with `number` on. The
/// pipeline omits the condition, which concerned the first record.
std::string command_to_continue(const AppendFlags& options, uint64_t number, const std::string& file) {
    const bool is_nul = options.format().framing == Framing::nul;
    std::string command =
        fmt::format("tail {}-n +{}{} | raftctl append{}", is_nul ? "-z " : "", number,
                    file.empty() ? "" : " " + shell_quote(file), topic_flag(named_scope(options.topic)));
    if (options.topic_id != kNoTopic) command += fmt::format(" --topic-id {}", options.topic_id);
    if (is_nul) command += " --format nul";
    if (options.format().is_json) command += " --format jsonl";
    if (options.ignore_topics) command += " --ignore-topics";

    const auto add_flag = [&command](const char* name, const std::string& value) {
        if (!value.empty()) command += fmt::format(" {}={}", name, shell_quote(value));
    };
    add_flag("--key", options.key);
    add_flag("--key-separator", options.key_separator);
    add_flag("--key-field", options.key_field);
    for (const std::string& header : options.headers) add_flag("--header", header);
    add_flag("--producer", options.producer);
    return command;
}

}  // namespace

void AppendOutcomes::set_atomic(const AtomicInput& input, std::vector<Scope> topics) {
    atomic_ = &input;
    atomic_topics_ = std::move(topics);
}

/// Prints a progress line, unless the LSNs are already going to the terminal.
void AppendOutcomes::report_progress(uint64_t bytes_read, uint64_t input_bytes) {
    const bool shows_lsns = context_.output == Output::text && ::isatty(STDOUT_FILENO) == 1;
    const bool is_due = committed_ != 0 && admin_.now() >= last_progress_at_ + kAppendProgressInterval;
    if (!is_due || !is_progress_enabled(context_) || shows_lsns) return;

    last_progress_at_ = admin_.now();
    print_progress(
        context_, format_count(committed_, "record") + " appended" +
                      (input_bytes == 0 ? "" : fmt::format(", {}% of the input read", bytes_read * 100 / input_bytes)));
}

void AppendOutcomes::collect() {
    for (const AppendResult& result : client_.poll({})) {
        if (result)
            on_committed(result);
        else
            on_failed(result);
    }

    // JSON lines are built from the receipts, which have more details than the results.
    if (context_.output == Output::jsonl)
        for (const client::AppendReceipt& receipt : admin_.last_receipts())
            if (receipt.outcome == Outcome::committed) output_ += result_to_json_line(receipt);

    // A failure to print does not stop the appends. finish() reports it, unless the reader has closed the pipe.
    if (!output_.empty() && !output_failed_ && !write_stdout(output_)) output_failed_ = true;
    output_.clear();
}

void AppendOutcomes::on_failed(const AppendResult& result) {
    if (result.outcome == Outcome::unknown) {
        last_unknown_ = result.id.value_or(BatchId{});
        if (unknown_records_ == 0) first_unknown_ = last_unknown_;
        unknown_records_ += result.count;
    }
    // A failed condition reports where the log or the topic actually ends.
    if (result.next_lsn) observed_ = as_position(*result.next_lsn);
    if (result.next_position) observed_ = *result.next_position;

    // Keep the first failure, because it makes the client refuse the later batches. An unknown outcome takes
    // precedence, because the user must not assume that nothing was appended.
    const bool is_worse = result.outcome == Outcome::unknown && (!failure_ || failure_->code != Errc::unknown);
    if (!failure_ || is_worse) failure_ = result.error;

    if (result.refused_key && result.refused_topic && is_utf8(*result.refused_key))
        failure_->hint = fmt::format("a version is an LSN, not a position: raftctl tail{} --key={} --with-lsn",
                                     topic_flag(*result.refused_topic), shell_quote(*result.refused_key));

    // Any topic of an atomic append may have the failed condition, so the message always names it.
    if (atomic_ == nullptr || !result.next_position) return;
    const std::string name = result.refused_topic.value_or("");
    const ExpectedPosition condition{name, atomic_->expected_position(name)};
    failure_->message = fmt::format("the next position of topic {} is {}, not {}", name, observed_, condition.position);
    failure_->hint = command_to_show_conflict(condition, observed_);
}

/// The result has no LSN and no position if the cluster has forgotten them.
void AppendOutcomes::on_committed(const AppendResult& result) {
    const Lsn lsn = result.first_lsn.value_or(Lsn{});
    const Position position = result.first_position.value_or(Position{});
    if (first_ == Lsn{}) first_ = lsn;
    if (result.first_lsn) last_ = lsn + (result.count - 1);
    if (first_position_ == Position{}) first_position_ = position;
    if (result.first_position) last_position_ = position + result.count - 1;
    committed_ += result.count;
    ++batches_;
    producer_ = result.id ? result.id->producer : 0;
    is_repeated_ = result.is_repeated;

    // Text output has one line for each record: its LSN or position, or `?` if that is unknown. The next key condition
    // needs the LSN.
    if (context_.output != Output::text) return;
    const Position first = has_key_conditions() ? as_position(lsn) : scope_.position_of(lsn, position);
    for (uint64_t i = 0; i < result.count; ++i)
        output_ += (first != Position{} ? std::to_string(raw(first + i)) : std::string("?")) + "\n";
}

std::string AppendOutcomes::result_to_json_line(const client::AppendReceipt& result) const {
    auto if_known = [&result](uint64_t value) {
        return result.first_lsn == Lsn{} ? std::nullopt : std::optional(value);
    };
    Json line = Json::object()
                    .add("lsn", if_known(raw(result.first_lsn)))
                    .add("count", result.count)
                    .add("term", if_known(raw(result.term)))
                    .add("timestamp_ms", if_known(result.timestamp_ms));

    if (scope_.is_topic()) line.add("topic", scope_.name()).add("position", null_if_empty(result.first_position));
    if (options_.atomic) line.add("topics", topics_to_json(atomic_topics_));
    if (result.producer != 0)
        line.add("producer", result.producer).add("sequence", result.sequence).add("repeated", result.is_duplicate);
    else if (!options_.id.empty())
        line.add("repeated", result.is_repeated_id);
    return line.to_line();
}

void AppendOutcomes::on_failure(Error failure) {
    if (!failure_) failure_ = std::move(failure);
}

void AppendOutcomes::on_false_condition(Position observed) {
    observed_ = observed;
    on_failure(error(Errc::conflict, Reason::condition_failed,
                     fmt::format("the next {} is {}, not {}", options_.condition_scope(scope_).unit(), observed,
                                 *options_.expected()->number())));
}

void AppendOutcomes::on_input_error(Error failure, uint64_t record_number) {
    if (input_error_) return;
    input_error_ = std::move(failure);
    invalid_record_ = record_number;
}

std::string AppendOutcomes::describe_committed() const {
    if (committed_ == 0) return "nothing was appended";
    if (is_repeated_) return "these records were already appended with this ID";
    std::string text = std::to_string(committed_) + (committed_ == 1 ? " record was" : " records were") + " appended";
    return last_number() == Position{} ? text : fmt::format("{}, ending at {} {}", text, scope_.unit(), last_number());
}

ExitCode AppendOutcomes::finish() {
    admin_.cancel_appends();  // An interrupt may have left some.
    collect();

    // Report only the most serious problem. An unknown outcome comes first, because the user must resolve it before
    // appending the same records again.
    if (unknown_records_ > 0) return fail_unknown();
    if (failure_) {
        const char* rest = committed_ == 0 ? ": " : "; the remaining records were refused: ";
        if (observed_ != Position{} && options_.expected() && failure_->hint.empty())
            failure_->hint =
                command_to_show_conflict({options_.condition_scope(scope_), *options_.expected()->number()}, observed_);
        return fail(context_, explain_failure(*failure_, describe_committed() + rest));
    }

    if (is_interrupted()) {
        if (context_.output == Output::json) print_summary_json();
        print_note(context_, "interrupted: " + describe_committed());
        print_resume_hint();
        return ExitCode::interrupted;
    }

    if (input_error_) return fail_input();

    if (context_.output == Output::json) print_summary_json();
    if (is_repeated_ || (committed_ >= kSummaryRecordsMin && is_progress_enabled(context_)))
        print_note(context_, describe_committed());
    ExitCode exit = finish_output(ExitCode::success);
    // A failure to print the results does not undo the appends, and the user must not repeat them.
    if (exit != ExitCode::success) print_note(context_, "despite this error, " + describe_committed());
    return exit;
}

ExitCode AppendOutcomes::fail_unknown() {
    Error failure =
        error(Errc::unknown, fmt::format("the outcome of {} is unknown: the append may or may not have been "
                                         "committed; before it, {}",
                                         format_count(unknown_records_, "record"), describe_committed()));
    const uint64_t producer = last_unknown_.producer, first = first_unknown_.sequence, last = last_unknown_.sequence;
    if (first != 0)
        failure.message += first == last ? fmt::format("; producer {}, sequence {}", producer, first)
                                         : fmt::format("; producer {}, sequences {} to {}", producer, first, last);
    failure.message =
        is_interrupted() ? "interrupted: " + failure.message : failure.message + " (" + failure_->message + ")";

    // Suggest the most reliable way to learn the outcome: repeating an ID or resuming a named producer, else looking up
    // the batches, else reading the log.
    std::string from = committed_ == 0 ? "-n 10" : "--from " + std::to_string(raw(last_number() + 1));
    failure.hint = fmt::format("raftctl tail{} {}", topic_flag(scope_), from);
    if (!options_.id.empty()) {
        failure.hint = command_line(context_);
    } else if (const std::optional<std::string> command = named_producer_.resume_command()) {
        failure.hint = *command;  // resumes after the committed records
    } else if (first != 0) {
        // The last epoch also resolves the batches of earlier ones, because those are committed.
        const std::string batches =
            fmt::format("{}:{}{}{}", producer, first, first == last ? "" : fmt::format("-{}", last),
                        session_suffix(admin_, last_unknown_.epoch));
        failure.hint = shell_join({"raftctl", "append", "--resolve", batches});
    }
    return fail(context_, explain_failure(failure));
}

ExitCode AppendOutcomes::fail_input() {
    // Repeating the command with the corrected input would append the committed records again.
    std::optional<std::string> command = named_producer_.resume_command();
    const bool can_skip = options_.inputs().size() == 1 && options_.format().framing != Framing::length;
    if (!command && can_skip) command = command_to_continue(options_, invalid_record_, "");

    Error failure = *input_error_;
    const bool suggests_command = committed_ != 0 && invalid_record_ != 0 && command.has_value();
    if (suggests_command && !failure.hint.empty()) failure.message += " (" + failure.hint + ")";
    failure.message += "; before this error, " + describe_committed();
    if (!suggests_command) return fail(context_, failure);

    failure.message += "; to append the rest, pipe the entire corrected input into the command in the hint";
    failure.hint = *command;
    return fail(context_, failure);
}

void AppendOutcomes::print_resume_hint() {
    const bool is_unconditional =
        !options_.is_one_append() && (committed_ != 0 || !options_.expected());  // for the rest
    if (const std::optional<std::string> command = named_producer_.resume_command())
        print_hint(context_, *command);
    else if (options_.has_plain_lines() && options_.files.size() == 1 && is_unconditional)
        print_hint(context_, command_to_continue(options_, committed_ + 1, options_.files[0]));
}

void AppendOutcomes::print_summary_json() {
    const bool has_lsn = first_ != Lsn{};
    Json document = Json::object()
                        .add("records", committed_)
                        .add("batches", batches_)
                        .add("first_lsn", null_if_empty(raw(first_)))
                        .add("last_lsn", has_lsn ? std::optional(raw(last_)) : std::nullopt);
    if (scope_.is_topic())
        document.add("topic", scope_.name())
            .add("topic_id", null_if_empty(scope_.id()))
            .add("first_position", null_if_empty(first_position_))
            .add("last_position", null_if_empty(last_position_));
    if (options_.atomic) document.add("topics", topics_to_json(atomic_topics_));
    if (!options_.id.empty()) document.add("repeated", is_repeated_);
    if (is_interrupted()) document.add("interrupted", true);
    if (producer_ != 0) document.add("producer", producer_);
    output_failed_ |= !print_json(document);
}

}  // namespace raftd::cli
