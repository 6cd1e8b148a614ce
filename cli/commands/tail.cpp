// `raftctl tail`: prints the last records or a range of records, and optionally follows the log. With --exec,
// runs a command for each record instead.
#include <unistd.h>

#include "base/format.h"
#include "cli/cluster/connect.h"
#include "cli/framework/deadline.h"
#include "cli/framework/flags.h"
#include "cli/records/cursor_committer.h"
#include "cli/records/exec_consumer.h"
#include "cli/records/read_options.h"
#include "client/asio_runner.h"
#include "client/locate.h"
#include "view/position.h"

namespace raftd::cli {
namespace {

struct TailOptions {
    std::string lines;                            // -n: a count or "all"; default 10, or all with --from or --to
    bool follow = false;                          // -f
    std::string from, to;                         // an LSN, `first`, `end`, `@TIME`, `-2h`; both ends included
    uint64_t count = UINT64_MAX;                  // --count: maximum number of records to print
    Framing framing = Framing::lines;             // --format
    DataEncoding data = DataEncoding::automatic;  // --data, for json and jsonl output
    std::string topic;                            // --topic: positions take the place of LSNs
    bool with_lsn = false;
    bool with_position = false;
    bool with_time = false;
    bool stale = false;         // --stale: read from a member without contacting the leader
    Duration max_lag{};         // --max-lag: staleness bound for --stale; 0 if not given
    bool strict = false;        // --strict: trimmed records are an error
    std::string node;           // --member: read only from this member
    std::string cursor;         // --cursor: start at this cursor's position
    bool commit = false;        // --commit: advance the cursor past the printed records
    std::string exec;           // --exec: run this shell command for each record
    bool skip_trimmed = false;  // --skip-trimmed: continue if records after the cursor were trimmed
};

constexpr uint64_t kDefaultTailRecords = 10;
constexpr size_t kOutputBufferBytes = 128u << 10;

/// The range of records selected by --from, --to, -n and --count.
struct TailRange {
    TopicScope scope;
    client::TailRequest tail;
    uint64_t to_ms = UINT64_MAX;  // last timestamp to include, if --to is a time
    uint64_t count = UINT64_MAX;
    bool counts_back_from_to = false;  // -n with --to: select the `tail.value` records ending at --to
};

Result<void> set_range_start(const TailOptions& options, int64_t now_ms, TailRange& range) {
    using Kind = LogPosition::Kind;
    if (!options.from.empty()) {
        if (!options.lines.empty() && options.lines != "all")
            return error(Errc::bad_input, "-n and --from cannot be used together",
                         "use --count to limit the number of records");
        TRY(from, parse_position(options.from, now_ms));
        range.tail.value = from.value;
        switch (from.kind) {
            case Kind::lsn: range.tail.from = client::StartPosition::lsn; break;
            case Kind::first: range.tail.from = client::StartPosition::first; break;
            case Kind::end: range.tail.from = client::StartPosition::end; break;
            case Kind::time: range.tail.from = client::StartPosition::time_ms; break;
        }
        return {};
    }
    range.tail.from = client::StartPosition::last_n;
    range.tail.value = kDefaultTailRecords;
    if (options.lines == "all") {
        range.tail.from = client::StartPosition::first;
    } else if (!options.lines.empty()) {
        bool is_numeric =
            options.lines.size() < 19 && options.lines.find_first_not_of("0123456789") == std::string::npos;
        if (!is_numeric)
            return error(Errc::bad_input,
                         fmt::format("invalid value `{}` for -n: expected a number or `all`", options.lines));
        range.tail.value = std::stoull(options.lines);
        range.counts_back_from_to = !options.to.empty() && options.to != "end" && range.tail.value != 0;
        if (range.tail.value == 0) range.tail.from = client::StartPosition::end;
    } else if (!options.to.empty()) {
        range.tail.from = client::StartPosition::first;
    }
    return {};
}

/// Rejects output flags that would be ignored or would break machine-readable output.
Result<void> check_output_flags(const Context& context, const TailOptions& options) {
    TRY_VOID(check_data_flag(context, options.data, "raftctl tail"));
    if (context.output != Output::text && options.framing != Framing::lines)
        return error(Errc::bad_input, "--format cannot be used with JSON output", "omit --format or -o");
    if (context.output == Output::text && options.with_lsn && options.framing == Framing::length)
        return error(Errc::bad_input, "--with-lsn cannot be used with --format length", "raftctl tail -o jsonl");
    if (context.output == Output::text && options.with_position && options.framing == Framing::length)
        return error(Errc::bad_input, "--with-position cannot be used with --format length", "raftctl tail -o jsonl");
    if (context.output == Output::text && options.with_time && options.framing == Framing::length)
        return error(Errc::bad_input, "--with-time cannot be used with --format length", "raftctl tail -o jsonl");
    if (context.output != Output::text && !options.exec.empty())
        return error(Errc::bad_input, "--exec cannot be used with JSON output", "omit -o");
    return {};
}

Result<TailRange> parse_tail_range(const Context& context, const TailOptions& options, int64_t now_ms) {
    TailRange range;
    range.scope.name = options.topic;
    range.count = options.count;
    TRY_VOID(check_output_flags(context, options));
    if (options.follow && context.output == Output::json)
        return error(Errc::bad_input, "-f cannot be used with -o json, which prints a single document",
                     fmt::format("raftctl tail{} -f -o jsonl", range.scope.flag()));
    if (!options.cursor.empty() && (!options.from.empty() || !options.lines.empty()))
        return error(Errc::bad_input, "--cursor cannot be used with --from or -n",
                     fmt::format("raftctl tail{} --cursor {}", range.scope.flag(), shell_quote(options.cursor)));
    // The shell would report success for a blank command, so the cursor would pass every record.
    if (!options.exec.empty() && options.exec.find_first_not_of(" \t\n") == std::string::npos)
        return error(Errc::bad_input, "the command for --exec must not be blank");
    TRY_VOID(set_range_start(options, now_ms, range));
    range.tail.follow = options.follow;
    range.tail.linearizable = !options.stale && !options.follow;
    TRY(max_lag, parse_max_lag_ms(options.max_lag, options.stale, options.follow));
    range.tail.max_lag_ms = max_lag;
    range.tail.member = options.node;
    range.tail.with_topic_names = context.output != Output::text;
    if (options.follow && options.to == "end")
        return error(Errc::bad_input, "-f cannot be used with --to end", "omit -f or --to");
    if (options.to.empty() || options.to == "end") return range;
    TRY(to, parse_position(options.to, now_ms));
    if (to.kind == LogPosition::Kind::first)
        return error(Errc::bad_input, "invalid value for --to: expected an LSN, `end` or a time");
    if (to.kind == LogPosition::Kind::time)
        range.to_ms = to.value;
    else
        range.tail.to = Lsn{to.value};
    if (range.tail.from == client::StartPosition::lsn && range.tail.to && raw(*range.tail.to) < range.tail.value)
        return error(Errc::bad_input, "--to must not be before --from");
    if (range.tail.from == client::StartPosition::time_ms && range.to_ms < range.tail.value)
        return error(Errc::bad_input, "--to must not be before --from");
    return range;
}

/// Returns the LSN or position of the first record after --to, or std::nullopt if there is no such record yet.
Result<std::optional<Lsn>> first_lsn_after(client::Client& client, const TailRange& range, bool stale) {
    client::TailRequest tail_options = range.tail;
    tail_options.follow = false;
    tail_options.linearizable = !stale;
    tail_options.from = tail_options.to ? client::StartPosition::lsn : client::StartPosition::time_ms;
    tail_options.value = (tail_options.to ? raw(*tail_options.to) : range.to_ms) + 1;
    tail_options.to = {};
    client::Tail tail = client.tail(tail_options);
    client::StreamRecord record;
    while (tail.next({&record, 1}, milliseconds(100)) == 0) {
        if (is_interrupted()) return error(Errc::failed, "interrupted");
        if (!tail.has_ended()) continue;
        const auto failure = tail.failure();
        if (failure && failure->code != Errc::not_found) return *failure;
        const bool is_trimmed = failure && raw(tail.nearest_lsn()) > tail_options.value;
        return is_trimmed ? std::optional(Lsn{tail_options.value}) : std::nullopt;
    }
    return std::optional(range.scope.number_of(record));
}

/// If the log extends past --to, fixes the end of `range` at an LSN, so that -n counts back from that LSN and
/// -f does not wait for more records.
Result<void> resolve_range_end(client::Client& client, TailRange& range, bool stale) {
    TRY(after, first_lsn_after(client, range, stale));
    if (!after) return {};
    range.tail.to = Lsn{raw(*after) - 1};
    if (*range.tail.to == Lsn{}) range.count = 0;
    if (!range.counts_back_from_to) return {};
    range.tail.from = client::StartPosition::lsn;
    range.tail.value = raw(*after) > range.tail.value ? raw(*after) - range.tail.value : 1;
    return {};
}

/// Looks up the topic of `range`. With -f, waits for a missing topic and then starts at its first record. Returns false
/// if the wait was interrupted or standard output was closed.
Result<bool> resolve_range_scope(const Context& context, const TailOptions& options, client::Client& client,
                                 TailRange& range) {
    const auto should_stop = [&] {
        return options.exec.empty() ? !sleep_while_following(milliseconds(1)) : is_interrupted();
    };
    auto scope = find_scope(context, client, options.topic);
    for (bool has_noted = false; !scope && scope.error().reason == Reason::no_topic && options.follow;
         has_noted = true) {
        if (!has_noted)
            print_note(context, fmt::format("{}; waiting for it ({})", scope.error().message, scope.error().hint));
        TRY(exists, client::wait_for_topic(client, options.topic, should_stop));
        if (!exists) return false;
        if (range.tail.from == client::StartPosition::end || range.tail.from == client::StartPosition::last_n) {
            range.tail.from = client::StartPosition::lsn;
            range.tail.value = 1;
            range.counts_back_from_to = false;
        }
        scope = find_scope(context, client, options.topic);
    }
    if (!scope) return scope.error();
    range.scope = *scope;
    scope->apply_to(range.tail);
    return true;
}

class TailCommand {
public:
    /// `committer` manages the cursor given by --cursor, and is null if there is no cursor.
    TailCommand(const Context& context, const TailOptions& options, ClusterConnection& connection, TailRange range,
                CursorCommitter* committer)
        : context_(context),
          options_(options),
          connection_(connection),
          client_(connection.client),
          range_(std::move(range)),
          committer_(committer),
          escape_(::isatty(STDOUT_FILENO) != 0) {}

    ExitCode run() {
        range_.tail.with_trim_check = true;
        if (context_.output == Output::json) output_ = "{\"schema\":1,\"records\":[";
        std::optional<client::Tail> tail(client_.tail(range_.tail));
        is_done_ = range_.count == 0;
        while (!is_done_) {
            client::StreamRecord records[512];
            size_t count = tail->next(records, Duration{});
            if (auto checked = check_start(*tail); !checked) return fail_run(checked.error());
            on_records({records, count});
            if (is_done_) break;
            if (count > 0) continue;
            if (!flush()) return finish_cursor(finish_output(ExitCode::success));
            if (auto committed = commit_cursor(false); !committed) return fail_run(committed.error());
            note_if_waiting(*tail);
            if (tail->has_ended()) {
                auto failure = tail->failure();
                if (failure && failure->reason == Reason::no_topic) return fail_run(*failure);
                if (!failure || is_at_end(*failure, *tail)) {
                    if (failure && failure->reason == Reason::trimmed)
                        print_note(context_, "warning: " + failure->message);
                    break;
                }
                if (!skip_trimmed_records(*failure, tail->nearest_lsn())) return fail_tail(*failure, *tail);
                tail.reset();
                tail.emplace(client_.tail(range_.tail));
            }
            bool unused = false, output_closed = false;
            wait_for_activity(client_, -1, unused, output_closed);
            if (is_interrupted()) return finish_on_interrupt();
            if (output_closed) return finish_cursor(finish_output(ExitCode::success));
        }
        is_done_ = true;
        if (context_.output == Output::json) output_ += "]}\n";
        flush();
        return finish_cursor(finish_output(ExitCode::success));
    }

private:
    /// Returns true if a trimmed start is an error. `first` means whatever is left, and so does -n without a topic.
    bool is_strict() const {
        return options_.strict && options_.from != "first" && (range_.scope.is_topic() || !options_.from.empty());
    }

    /// Warns once, or fails with --strict, if the range may start before the oldest available record. A log with a
    /// retention policy is always trimmed, so a read without a topic is silent unless it names a number or a time.
    Result<void> check_start(const client::Tail& tail) {
        const Lsn first = tail.trimmed_before();
        if (first == Lsn{} || std::exchange(has_checked_start_, true)) return {};
        const bool wants_rest = options_.from == "first" || options_.lines == "all" || committer_ != nullptr ||
                                (options_.from.empty() && options_.lines.empty() && options_.to.empty());
        if (wants_rest && !range_.scope.is_topic()) return {};
        const std::string message = fmt::format("the records before {} {} were trimmed", range_.scope.unit(), first);
        if (is_strict())
            return error(Errc::not_found, Reason::trimmed, message,
                         fmt::format("raftctl tail{} --from {}", range_.scope.flag(), first));
        print_note(context_, "warning: " + message);
        return {};
    }

    /// Prints a note, at most once, when following from an LSN beyond the end of the log. Otherwise, the
    /// command would appear to hang.
    void note_if_waiting(const client::Tail& tail) {
        if (has_noted_wait_ || !range_.tail.follow || !tail.is_caught_up()) return;
        has_noted_wait_ = true;
        if (printed_ == 0 && range_.tail.from == client::StartPosition::lsn &&
            range_.tail.value > tail.commit_lsn() + 1)
            print_note(context_, fmt::format("waiting for {0} {1}; the last record is {0} {2}", range_.scope.unit(),
                                             range_.tail.value, tail.commit_lsn()));
    }

    void on_records(std::span<const client::StreamRecord> records) {
        for (const client::StreamRecord& record : records) {
            if (printed_ >= range_.count || record.timestamp_ms > range_.to_ms) {
                is_done_ = true;
                return;
            }
            format_record(record);
            ++printed_;
            last_printed_ = range_.scope.number_of(record);
            if (output_.size() >= kOutputBufferBytes && !flush()) {
                is_done_ = true;
                return;
            }
        }
        if (printed_ >= range_.count) is_done_ = true;
    }

    void format_record(const client::StreamRecord& record) {
        if (context_.output == Output::text) {
            if (options_.with_lsn) output_ += std::to_string(raw(record.lsn)) + "\t";
            if (options_.with_position) output_ += std::to_string(record.position) + "\t";
            if (options_.with_time) output_ += format_time_ms(static_cast<int64_t>(record.timestamp_ms)) + "\t";
            write_record(output_, options_.framing, record.data, escape_);
            return;
        }
        const std::string json = record_to_json(record, options_.data);
        if (context_.output == Output::jsonl)
            output_.append(json).append("\n");
        else  // the enclosing document has the schema version, which is the first field
            output_.append(printed_ > 0 ? ",{" : "{").append(json, json.find(',') + 1);
    }

    bool flush() {
        // Hold back JSON output as long as possible, so that a failure can still be reported as a separate
        // document.
        const bool is_deferred = context_.output == Output::json && !is_done_ && output_.size() < kOutputBufferBytes;
        if (is_deferred || output_.empty()) return !output_closed_;
        has_written_ = true;
        if (!output_closed_ && !write_stdout(output_)) output_closed_ = true;
        if (!output_closed_ && committer_ != nullptr && printed_ > 0)
            committer_->on_written(last_printed_, output_.size());
        output_.clear();
        return !output_closed_;
    }

    /// Handles Ctrl-C. If a JSON document has been partly written, closes it with an "error" field.
    ExitCode finish_on_interrupt() {
        if (context_.output == Output::json && has_written_) {
            const std::string document = interrupted_json().to_line();
            write_stdout(output_ + "]," + document.substr(document.find("\"error\"")));
        }
        return finish_cursor(ExitCode::interrupted);
    }

    Result<void> commit_cursor(bool force) {
        return committer_ != nullptr ? committer_->commit(force) : Result<void>();
    }

    ExitCode finish_cursor(ExitCode exit) {
        while (committer_ != nullptr && committer_->has_unconsumed_output() && sleep_interruptibly(milliseconds(10))) {
        }
        auto committed = commit_cursor(true);
        return committed ? exit : fail_run(committed.error());
    }

    /// Reports `failure`. With -o json, the output must remain a single document: a partly written document
    /// is closed with an "error" field, and an error after a complete document is printed as text.
    ExitCode fail_run(const Error& failure) {
        if (context_.output != Output::json || !has_written_) return fail_with_cluster(context_, connection_, failure);
        if (is_done_) {
            Context text_context = context_;
            text_context.output = Output::text;
            return fail_with_cluster(text_context, connection_, failure);
        }
        ExitCode exit{};
        {
            const OutputCapture capture;
            exit = fail_with_cluster(context_, connection_, failure);
            const size_t error_pos = capture.text().find("\"error\"");
            if (error_pos == std::string::npos) return exit;  // interrupted
            output_ += "]," + capture.text().substr(error_pos);
        }
        write_stdout(output_);
        return exit;
    }

    /// Returns true if `failure` only means that the range is empty, as when a cursor is just past the last
    /// record.
    bool is_at_end(const Error& failure, const client::Tail& tail) const {
        // All records up to the --to time have been trimmed.
        if (range_.counts_back_from_to && range_.to_ms != UINT64_MAX && failure.code == Errc::not_found) return true;
        return (committer_ != nullptr || has_skipped_) && failure.code == Errc::not_found &&
               range_.tail.from == client::StartPosition::lsn && raw(tail.nearest_lsn()) + 1 == range_.tail.value;
    }

    /// If the start of the range was trimmed, moves the start to `first`, the oldest available LSN, and
    /// returns true. Returns false if `failure` must be reported instead, for example with --strict. A reader
    /// with a cursor skips records only with --skip-trimmed, but then also in the middle of the range.
    bool skip_trimmed_records(const Error& failure, Lsn first) {
        bool is_trimmed = failure.code == Errc::not_found && raw(first) > 0 &&
                          range_.tail.from != client::StartPosition::first &&
                          !(range_.tail.from == client::StartPosition::lsn && range_.tail.value > raw(first));
        const bool can_skip = committer_ != nullptr ? failure.reason == Reason::trimmed && options_.skip_trimmed
                                                    : is_trimmed && !is_strict() && printed_ == 0;
        if (!can_skip) return false;
        if (range_.tail.to && *range_.tail.to < first) return false;
        print_note(context_, fmt::format("warning: {}; starting from that {}", failure.message, range_.scope.unit()));
        range_.tail.from = client::StartPosition::lsn;
        range_.tail.value = raw(first);
        has_skipped_ = true;
        if (committer_ != nullptr) committer_->on_written(first - 1, 0);  // even if no record follows the gap
        return true;
    }

    ExitCode fail_tail(Error failure, const client::Tail& tail) {
        if (committer_ != nullptr && failure.reason == Reason::trimmed && !options_.skip_trimmed)
            failure = trimmed_cursor_error(range_.scope, options_.cursor, tail.nearest_lsn());
        if (printed_ > 0 && context_.output == Output::text)
            failure.message += fmt::format(" (after {} records)", printed_);
        if (failure.code == Errc::not_found && range_.tail.from == client::StartPosition::lsn) {
            bool is_past_end = raw(tail.nearest_lsn()) < range_.tail.value;
            if (is_past_end)
                failure.hint = fmt::format("raftctl tail{} --from {} -f", range_.scope.flag(), range_.tail.value);
        }
        return fail_run(failure);
    }

    const Context& context_;
    const TailOptions& options_;
    ClusterConnection& connection_;
    client::Client& client_;
    TailRange range_;
    CursorCommitter* committer_;
    bool escape_;
    std::string output_;
    uint64_t printed_ = 0;
    Lsn last_printed_{};
    bool is_done_ = false;            // no more records will be printed
    bool has_written_ = false;        // some output has been written to stdout
    bool output_closed_ = false;      // a write to stdout has failed
    bool has_skipped_ = false;        // the start of the range was moved past trimmed records
    bool has_noted_wait_ = false;     // note_if_waiting() has made its check
    bool has_checked_start_ = false;  // check_start() has seen a trimmed start
};

Result<ExitCode> run_tail(const Context& context, const TailOptions& options) {
    // Use a separate clock, so that usage errors are reported before connecting.
    TRY(range, parse_tail_range(context, options, client::make_asio_runner({})->clock().wall_ms()));
    client::SessionOptions session;
    session.starts_at_random_endpoint = !options.stale;
    bool can_cancel = true;  // becomes false, because the cursor must still be committed after Ctrl-C
    session.should_cancel = [&can_cancel] { return can_cancel && is_interrupted(); };
    Requirement requirement = options.stale ? Requirement::member : Requirement::leader;
    if (options.follow) requirement = Requirement::starting_member;
    TRY(connection, connect(context, session, requirement));
    if (!options.node.empty()) TRY_VOID(check_member_running(connection, options.node));
    const auto has_scope = resolve_range_scope(context, options, connection.client, range);
    if (!has_scope) return fail_with_cluster(context, connection, has_scope.error());
    if (!*has_scope) return is_interrupted() ? ExitCode::interrupted : finish_output(ExitCode::success);
    can_cancel = false;
    if (range.counts_back_from_to || (options.follow && !options.to.empty())) {
        auto resolved = resolve_range_end(connection.client, range, options.stale);
        if (!resolved) return fail_with_cluster(context, connection, resolved.error());
    }
    if (!options.exec.empty())
        return run_exec_consumer(context, connection,
                                 {.scope = range.scope,
                                  .cursor = options.cursor,
                                  .command = options.exec,
                                  .follow = options.follow,
                                  .skip_trimmed = options.skip_trimmed,
                                  .to = range.tail.to.value_or(Lsn{UINT64_MAX}),
                                  .to_ms = range.to_ms,
                                  .count = range.count});
    std::optional<CursorCommitter> committer;
    if (!options.cursor.empty()) {
        committer.emplace(connection.client, range.scope, options.cursor, options.commit);
        auto start = committer->load_position();
        const bool is_new = start && *start == Lsn{};
        if (is_new) start = start_new_cursor(context, connection.client, range.scope, options.cursor);
        if (!start) return fail_with_cluster(context, connection, start.error());
        // A concurrent trim must not fail a new consumer.
        range.tail.from = is_new ? client::StartPosition::first : client::StartPosition::lsn;
        range.tail.value = raw(*start);
    }
    return TailCommand(context, options, connection, range, committer ? &*committer : nullptr).run();
}

}  // namespace

void add_tail(Command& raftctl) {
    Command& command = raftctl.add_subcommand({.name = "tail",
                                               .group = "everyday",
                                               .summary = "show the last records, or follow the log",
                                               .examples = "raftctl tail -f\nraftctl tail -n all --with-lsn"});
    TailOptions& options = command.set_handler(run_tail);
    command.add_string("-n,--lines N", options.lines, "number of records to show, or `all`; default 10");
    command.add_flag("-f,--follow", options.follow,
                     "print new records as they arrive; waits for a --topic that does not exist yet");
    Flag topic =
        add_topic_flag(command, options.topic,
                       "read only this topic; --from, --to and --cursor then use its positions instead of LSNs");
    command.add_string("--from P", options.from, "start position: an LSN, first, end, @TIME or -2h");
    command.add_string("--to P", options.to, "end position, inclusive");
    command.add_number("--count N", options.count, "stop after this many records");
    Flag format =
        command.add_choice("--format", options.framing, framing_names(), "record format, as for append; default lines");
    command.add_choice("--data", options.data, encoding_names(),
                       "data encoding for json and jsonl: auto, text or base64");
    Flag with_lsn = command.add_flag("--with-lsn", options.with_lsn, "show the LSN before each record");
    Flag with_position =
        command.add_flag("--with-position", options.with_position, "show the position in the topic before each record")
            .needs(topic);
    Flag with_time = command.add_flag("--with-time", options.with_time, "show the timestamp (UTC) before each record");
    Flag stale = command.add_flag("--stale", options.stale,
                                  "read from a member without contacting the leader; results may be stale");
    command.add_duration("--max-lag DUR", options.max_lag,
                         "with --stale, exit with code 4 if the member may be lagging by more than this duration");
    Flag strict = command.add_flag("--strict", options.strict, "fail if the start of the range was trimmed");
    Flag cursor = command.add_string("--cursor CURSOR", options.cursor, "start at this cursor");
    Flag exec = command.add_string(
        "--exec COMMAND", options.exec,
        "run this shell command for each record, and advance the cursor only if it succeeds; the record is on "
        "standard input, and $RAFTD_LSN and $RAFTD_TIMESTAMP_MS are set, as are $RAFTD_TOPIC and $RAFTD_POSITION "
        "for a record in a topic");
    Flag commit = command.add_flag(
        "--commit", options.commit,
        "advance the cursor past the printed records; create the cursor if needed. Warning: a program that reads "
        "from a pipe and then crashes loses the records that it has not processed; use --exec instead");
    Flag skip_trimmed = command.add_flag("--skip-trimmed", options.skip_trimmed,
                                         "if records after the cursor were trimmed, skip them instead of failing");
    Flag node = command.add_string("--member MEMBER", options.node, "read from this member");
    for (Flag flag : {exec, commit, skip_trimmed}) flag.needs(cursor);
    for (Flag flag : {commit, format, with_lsn, with_position, with_time, stale, node}) exec.excludes(flag);
    skip_trimmed.excludes(strict);
}

}  // namespace raftd::cli
