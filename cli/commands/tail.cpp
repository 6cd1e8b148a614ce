// `raftctl tail`: prints the last records or a range of records, and optionally follows the log. With --exec,
// runs a command for each record instead.
#include <unistd.h>

#include "base/format.h"
#include "cli/cluster/connect.h"
#include "cli/cluster/retention_rules.h"
#include "cli/framework/data_output.h"
#include "cli/framework/deadline.h"
#include "cli/framework/flags.h"
#include "cli/records/count_back.h"
#include "cli/records/exec_consumer.h"
#include "cli/records/read_options.h"
#include "client/asio_runner.h"
#include "client/cursor_hint.h"
#include "client/lookups.h"
#include "view/location.h"

namespace raftd::cli {
namespace {

struct TailFlags {
    std::string lines;                            // -n: a count or "all"; default 10, or all with --from or --to
    bool follow = false;                          // -f
    std::string from, to;                         // an LSN, `first`, `end`, `@TIME`, `-2h`; both ends included
    uint64_t count = UINT64_MAX;                  // --count: maximum number of records to print
    Framing framing = Framing::lines;             // --format
    DataEncoding data = DataEncoding::automatic;  // --data, for json and jsonl output
    std::string topic;                            // --topic
    std::string key;                              // --key
    bool all_partitions = false;
    bool with_lsn = false;
    bool with_topic = false;
    bool with_position = false;
    bool with_time = false;
    MetadataColumns columns;
    bool stale = false;         // --stale: read from a member without contacting the leader
    Duration max_lag{};         // --max-lag: staleness bound for --stale; 0 if not given
    bool strict = false;        // --strict: trimmed records and gaps are an error
    std::string node;           // --member: read only from this member
    std::string cursor;         // --cursor: start at this cursor's position
    std::string exec;           // --exec: run this shell command for each record
    bool skip_trimmed = false;  // --skip-trimmed: continue if records after the cursor were trimmed
    bool allow_gaps = false;    // --allow-gaps: continue if LSNs after the cursor have no record
};

constexpr uint64_t kDefaultTailRecords = 10;
constexpr size_t kOutputBufferBytes = 128u << 10;
constexpr Duration kTopicPollInterval = milliseconds(500);
constexpr Duration kIdleWait = seconds(1);  // longer than the default interval between pings

/// The range of records selected by --from, --to, -n and --count.
struct TailRange {
    Scope scope;
    TailOptions options;  // each read sets the scope and the end
    Location from = Location::first();
    std::optional<Position> to;   // the last record to include
    uint64_t to_ms = UINT64_MAX;  // last timestamp to include, if --to is a time
    uint64_t count = UINT64_MAX;
    bool counts_back_from_to = false;  // -n with --to: select the `from.count()` records ending at --to
    Cursor exec_cursor;                // with --exec: the result of prepare_cursor()

    /// Returns where the range ends, if it has an end and is not empty.
    std::optional<Location> last() const {
        if (to > Position{}) return client::in_scope(*to, scope);
        return to_ms != UINT64_MAX ? std::optional(From::unix_ms(to_ms)) : std::nullopt;
    }
};

/// Sets where `range` starts, from --from or -n. Without either, the start depends on the scope and on --to.
Result<void> set_range_start(const TailFlags& options, int64_t now_ms, TailRange& range) {
    if (!options.from.empty()) {
        if (!options.lines.empty() && options.lines != "all")
            return error(Errc::bad_input, "-n and --from cannot be used together",
                         "use --count to limit the number of records");
        TRY(from, parse_location(options.from, now_ms));
        range.from = from;
        return {};
    }

    // Without --from, show the last records. A pattern cannot count back from its end, so it starts at LSN 1.
    const bool is_pattern = range.scope.is_pattern();
    range.from = is_pattern ? From::lsn(1) : From::last(kDefaultTailRecords);
    if (options.lines == "all") {
        range.from = From::first();
    } else if (!options.lines.empty()) {
        // A number with fewer than 19 digits cannot overflow.
        bool is_numeric =
            options.lines.size() < 19 && options.lines.find_first_not_of("0123456789") == std::string::npos;
        if (!is_numeric)
            return error(Errc::bad_input,
                         fmt::format("invalid value `{}` for -n: expected a number or `all`", options.lines));

        const uint64_t count = std::stoull(options.lines);
        if (is_pattern && count != 0 && !range.scope.record_key())
            return error(Errc::bad_input, "-n cannot count back from the end of a pattern; use a time instead",
                         fmt::format("raftctl tail{} --from -1h", topic_flag(range.scope)));
        range.from = count == 0 ? From::end() : From::last(count);
        range.counts_back_from_to = !options.to.empty() && options.to != "end" && count != 0;
    } else if (!options.to.empty() && !is_pattern) {
        // --to alone selects everything up to that point.
        range.from = From::first();
    }
    return {};
}

/// Rejects output flags that would be ignored or would break machine-readable output.
Result<void> check_output_flags(const Context& context, const TailFlags& options) {
    TRY_VOID(check_data_flag(context, options.data, "raftctl tail"));
    if (context.output != Output::text && options.framing != Framing::lines)
        return error(Errc::bad_input, "--format cannot be used with JSON output", "omit --format or -o");

    // The length prefix leaves no place for columns.
    const std::pair<const char*, bool> columns[] = {
        {"--with-lsn", options.with_lsn},
        {"--with-topic", options.with_topic},
        {"--with-position", options.with_position},
        {"--with-time", options.with_time},
        {"--with-key and --with-headers", options.columns.key || options.columns.headers}};
    for (const auto& [flags, is_set] : columns)
        if (is_set && options.framing == Framing::length)
            return error(Errc::bad_input, std::string(flags) + " cannot be used with --format length",
                         "raftctl tail -o jsonl");

    if (context.output != Output::text && !options.exec.empty())
        return error(Errc::bad_input, "--exec cannot be used with JSON output", "omit -o");
    return {};
}

/// Validates the flags and converts them to a range, without contacting the cluster. resolve_range() supplies the rest.
Result<TailRange> parse_tail_range(const Context& context, const TailFlags& options, int64_t now_ms) {
    TailRange range;
    range.scope = keyed_scope(named_scope(options.topic), options.key);
    range.count = options.count;

    TRY_VOID(check_record_key(range.scope));
    TRY_VOID(check_output_flags(context, options));
    if (options.follow && context.output == Output::json)
        return error(Errc::bad_input, "-f cannot be used with -o json, which prints a single document",
                     fmt::format("raftctl tail{} -f -o jsonl", topic_flag(range.scope)));
    if (!options.cursor.empty() && (!options.from.empty() || !options.lines.empty()))
        return error(Errc::bad_input, "--cursor cannot be used with --from or -n",
                     fmt::format("raftctl tail{} --cursor {}", topic_flag(range.scope), shell_quote(options.cursor)));
    // The shell would report success for a blank command, so the cursor would pass every record.
    if (!options.exec.empty() && options.exec.find_first_not_of(" \t\n") == std::string::npos)
        return error(Errc::bad_input, "the command for --exec must not be blank");

    TRY_VOID(set_range_start(options, now_ms, range));
    if (options.allow_gaps && !range.scope.is_log())
        return error(Errc::bad_input, "--allow-gaps applies only to the entire log", "use --skip-trimmed with --topic");

    range.options.follow = options.follow;
    // A plain read skips gaps unless --strict is given. A consumer must not miss records unnoticed, so a read with a
    // cursor skips gaps only with --allow-gaps.
    range.options.allow_gaps = options.cursor.empty() ? !options.strict : options.allow_gaps;
    TRY(max_lag, parse_max_lag_ms(options.max_lag, options.stale, options.follow));
    if (options.stale && !options.follow) range.options.max_staleness = to_max_staleness(max_lag);
    range.options.member = client::unless_zero(options.node);

    // `--to end` is the default, except that a read with -f has no end.
    if (options.follow && options.to == "end")
        return error(Errc::bad_input, "-f cannot be used with --to end", "omit -f or --to");
    if (options.to.empty() || options.to == "end") return range;

    TRY(to, parse_location(options.to, now_ms));
    if (to == Location::first())
        return error(Errc::bad_input, "invalid value for --to: expected a number, `end` or a time");
    // A script computes its numbers, and the range may well be empty. Times in the wrong order were probably swapped.
    if (client::is_reversed(range.from, to)) {
        if (to.time_ms()) return error(Errc::bad_input, "--to must not be before --from");
        print_warning(context, "--to is before --from, so the range is empty");
    }
    range.to = to.number();
    range.to_ms = to.time_ms().value_or(UINT64_MAX);
    return range;
}

/// Returns the position of the first record after --to, or std::nullopt if there is no such record yet.
Result<std::optional<Position>> first_position_after(Client& client, const TailRange& range, bool stale) {
    // Start a separate read just after --to. Its first record is the answer.
    TailOptions options = range.options;
    options.follow = false;
    if (stale && !options.max_staleness) options.max_staleness = to_max_staleness(0);
    options.topic = range.scope;
    options.allow_gaps = true;
    const Location after = range.to ? From(*range.to + 1) : From::unix_ms(range.to_ms + 1);
    Tail tail = client.tail(client::in_scope(after, range.scope), options);

    while (!tail.has_ended()) {
        const auto record = tail.next(std::chrono::milliseconds(100));
        // The position after --to counts even if it has no record, because of a gap or a trim.
        if (const Lsn gap = client::Admin::first_gap(tail);
            gap != Lsn{} && range.to && as_position(gap) == *range.to + 1)
            return std::optional(as_position(gap));
        if (record && *record) return std::optional((*record)->position_in(range.scope));
        if (is_interrupted()) return error(Errc::failed, "interrupted");
        // `not_found` means that the read starts beyond the end or was trimmed. Either ends the loop.
        if (!record && record.error().code != Errc::not_found) return record.error();
        if (!record && record.error().reason == Reason::trimmed && range.to) return std::optional(*range.to + 1);
    }
    return std::optional<Position>();
}

/// If the log extends past --to, fixes the end of `range` at a position, so that -n counts back from there and
/// -f does not wait for more records.
Result<void> resolve_range_end(Client& client, TailRange& range, bool stale) {
    // A pattern counts in LSNs, so its end is already fixed. It only has to stop following if the log is past that LSN.
    if (range.scope.is_pattern() && range.to) {
        if (stale) return {};  // the tail itself ends at that LSN
        TRY(end, client.locate(Location::end()));
        range.options.follow &= end <= *range.to;
        return {};
    }

    TRY(after, first_position_after(client, range, stale));
    if (!after) return {};
    range.to = *after - 1;
    // If even the first record is after --to, the range is empty.
    if (*range.to == Position{}) range.count = 0;

    // The member counts the records of a key back from the end of the read.
    if (!range.counts_back_from_to || range.scope.record_key()) return {};
    range.from = *after - std::min(*range.from.count(), raw(*range.to));
    return {};
}

/// Says so if a read of the entire log reaches back to its start, but topics may have kept earlier records. Leaves
/// errors other than outages to the tail.
Result<void> note_earlier_topics(const Context& context, Client& client, const TailRange& range) {
    const std::optional<uint64_t> last_count = range.from.count();
    if (!range.scope.is_log() || (!last_count && range.from != From::first())) return {};
    const Result<RetentionInfo> extent = read_retention_without_rules(client);
    if (!extent) return is_outage(extent.error()) ? extent.error() : Result<void>();
    const bool reaches_start = !last_count || *last_count > extent->next_lsn - extent->first_lsn;
    if (!reaches_start || extent->first_lsn <= Lsn{1}) return {};

    const Result<RetentionInfo> log = client.retention();
    if (!log) return is_outage(log.error()) ? log.error() : Result<void>();
    const bool has_kept_topics = log->settings_bytes != 0 ||
                                 std::ranges::any_of(log->rules, [](const auto& rule) { return rule.data_bytes != 0; });
    if (has_kept_topics)
        print_note(context,
                   fmt::format("the log starts at LSN {}, but topics with their own retention may have earlier "
                               "records; to read those, run raftctl tail --topic '*' --from first",
                               log->first_lsn));
    return {};
}

/// Returns the cursor `name`. Fails with `not_found` and a hint if there is no such cursor.
Result<Cursor> find_cursor(Client& client, const Scope& scope, const std::string& name) {
    const auto cursor = client.cursor(name, scope);
    if (cursor) return cursor;
    if (cursor.error().code != Errc::not_found || cursor.error().reason == Reason::no_topic) return cursor.error();

    // A topic's cursor with this name is probably the intended one, and would make the usual hint fail.
    TRY(others, scope.is_log() ? client.cursors() : std::vector<Cursor>());
    if (std::ranges::count(others, name, &Cursor::name) != 0)
        return error(Errc::not_found,
                     "cursor " + name + " does not exist for the entire log, but a topic has one; add --topic",
                     "raftctl cursor list");

    // The cursor is missing. The hint creates it at the oldest available record.
    TRY(first, client.locate(Location::first(), scope));
    return error(
        Errc::not_found,
        "cursor " + name + " does not exist; create it, or pass --exec COMMAND to start a consumer" +
            (scope.is_log() ? " (the cursor of a topic requires --topic)" : ""),
        cursor_set_command(name, scope.is_pattern() ? "first" : std::to_string(raw(first)), topic_flag(scope)));
}

/// Returns `range` with everything that the cluster has to supply before the first record: the topic, the bounds and
/// the cursor. Can be repeated after any failure.
Result<TailRange> resolve_range(const Context& context, const TailFlags& options, ClusterConnection& connection,
                                TailRange range) {
    Client& client = connection.client;
    if (!options.node.empty()) TRY_VOID(check_member_running(connection, options.node));
    TRY(scope, find_scope(client, options.topic));
    range.scope = keyed_scope(scope, options.key);

    // Remember -n first, because resolve_range_end() replaces it with a position.
    const std::optional<uint64_t> last_count = options.cursor.empty() ? range.from.count() : std::nullopt;
    if (range.counts_back_from_to || (options.follow && !options.to.empty()))
        TRY_VOID(resolve_range_end(client, range, options.stale));

    // Only the leader reports where the log has gaps, so a read of it that need not reach the leader counts LSNs.
    const bool can_find_gaps = (!options.stale && options.node.empty()) || !range.scope.is_log();
    if (can_find_gaps && options.cursor.empty()) TRY_VOID(note_earlier_topics(context, client, range));
    const bool needs_count = last_count && range.count != 0 && !range.scope.record_key();
    if (needs_count && can_find_gaps) {
        range.options.topic = range.scope;
        TRY(start, count_back_over_gaps(client, range.options, range.to, *last_count));
        range.from = start.value_or(range.from);
    }

    if (!options.exec.empty()) {
        TRY(cursor, prepare_cursor(context, client, range.scope, options.cursor));
        range.exec_cursor = cursor;
    } else if (!options.cursor.empty()) {
        TRY(cursor, find_cursor(client, range.scope, options.cursor));
        range.from = cursor.position;
        range.options.accepted_loss = cursor.accepted_loss;
        range.options.as_of = cursor.as_of;
    }
    return range;
}

/// Replaces `range` with the result of resolve_range(). With -f, waits for a leader, and waits for a missing topic and
/// then starts at its first record. Returns false if the wait was interrupted, standard output was closed, or the time
/// in --to is over.
Result<bool> wait_for_range(const Context& context, const TailFlags& options, ClusterConnection& connection,
                            TailRange& range) {
    // With --exec, the records do not go to standard output, so the wait does not end when that is closed.
    const auto wait = options.exec.empty() ? sleep_while_following : sleep_interruptibly;
    const Instant started_at = connection.admin.now();
    auto resolved = resolve_range(context, options, connection, range);

    // Only a missing topic and an outage are worth waiting for. Each is announced at most once.
    for (bool was_missing = false, has_noted = false; !resolved && options.follow; has_noted = true) {
        if (is_interrupted()) return false;
        const Error& cause = resolved.error();
        if (cause.reason == Reason::no_topic) {
            if (!was_missing) {
                was_missing = true;
                print_note(context, fmt::format("{}; waiting for it ({})", cause.message, cause.hint));
                range.from = range.from.in_new_topic();
                range.counts_back_from_to = false;
            }
        } else if (!is_outage(cause)) {
            break;
        } else if (!has_noted) {
            print_note(context, cause.message + (options.node.empty() ? "; waiting for a leader" : "; waiting"));
        }

        if (!wait(kTopicPollInterval)) return false;
        const bool is_time_over = connection.admin.has_log_passed(range.to_ms, started_at);
        resolved = resolve_range(context, options, connection, range);
        if (is_time_over && !resolved && resolved.error().reason == Reason::no_topic) return false;
    }

    if (!resolved) return resolved.error();
    range = *resolved;
    return true;
}

class TailCommand {
public:
    TailCommand(const Context& context, const TailFlags& options, ClusterConnection& connection, TailRange range)
        : context_(context),
          options_(options),
          connection_(connection),
          client_(connection.client),
          range_(std::move(range)),
          escape_(::isatty(STDOUT_FILENO) != 0) {}

    /// Prints the records of the range until it ends, the user interrupts, or the output is closed.
    ExitCode run() {
        // Text output does not show the topics' names, so the member need not send them.
        if (context_.output == Output::text) connection_.admin.omit_topic_names();
        connection_.admin.start_tails_lazily();
        connection_.admin.allow_bounded_last();  // resolve_range_end() has replaced -n if --to is before the end
        if (context_.output == Output::json) output_ = "{\"schema\":1,\"records\":[";

        Tail tail = open_tail();
        is_done_ = range_.count == 0;
        while (!is_done_) {
            const auto record = tail.next(std::chrono::milliseconds(0));
            if (is_interrupted()) return finish_on_interrupt();
            if (printed_ == 0)
                if (auto checked = check_start(tail); !checked) return fail_run(checked.error());
            note_gap(tail, record && *record ? (*record)->lsn : Lsn{UINT64_MAX});

            if (record && *record) {
                on_record(tail, **record);
                continue;
            }

            // No record is ready, so the reader gets the buffered ones now.
            if (!flush()) return finish_output(ExitCode::success);
            note_if_waiting(tail);

            if (tail.has_ended()) {
                if (const auto exit = reopen_or_end(tail)) return *exit;
            } else if (!wait_for_records(tail)) {
                return finish_output(ExitCode::success);
            }
        }

        is_done_ = true;
        note_if_nothing_matches();
        if (context_.output == Output::json) output_ += "]}\n";
        flush();
        return finish_output(ExitCode::success);
    }

private:
    Tail open_tail() {
        TailOptions options = range_.options;
        options.to = range_.last();
        options.topic = range_.scope;
        return client_.tail(client::in_scope(range_.from, range_.scope), options);
    }

    /// Handles the end of `tail`: replaces it, sets `is_done_`, or returns the exit code if the command ends early.
    std::optional<ExitCode> reopen_or_end(Tail& tail) {
        const auto [failure, nearest] = client::Admin::ending(tail);
        // A topic that was deleted does not come back, because a new one with its name has another ID.
        if (failure && failure->reason == Reason::no_topic) return fail_run(*failure);

        // A following tail times out only if it has never reached a member.
        if (failure && failure->code == Errc::unreachable && range_.options.follow) {
            if (!sleep_while_following(kTopicPollInterval))
                return is_interrupted() ? finish_on_interrupt() : finish_output(ExitCode::success);
            tail = open_tail();
            return std::nullopt;
        }

        if (!failure || is_at_end(*failure, nearest)) {
            if (failure && failure->reason == Reason::trimmed) print_warning(context_, failure->message);
            is_done_ = true;
            return std::nullopt;
        }

        // Any other failure ends the command, unless it is about trimmed records that may be skipped.
        const bool has_skipped =
            range_.scope.is_pattern() ? accept_loss(*failure, tail) : skip_trimmed_records(*failure, nearest);
        if (!has_skipped) return fail_tail(*failure, nearest);
        tail = open_tail();
        return std::nullopt;
    }

    /// Waits for activity or an interrupt. Returns false if a follower's reader has gone. Any other read continues
    /// until it writes again, because only that shows whether the reader has left or the output has failed.
    bool wait_for_records(const Tail& tail) {
        // A tail that has caught up has a connection, so the client's descriptor reports every timeout.
        bool unused = false;
        if (tail.is_caught_up())
            wait_for_activity(client_, -1, unused, has_reader_gone_, kIdleWait);
        else
            wait_for_activity(client_, -1, unused, has_reader_gone_);
        return !has_reader_gone_ || !range_.options.follow || is_interrupted();
    }

    bool has_cursor() const { return !options_.cursor.empty(); }
    bool has_numbered_start() const { return !options_.from.empty() && range_.from.number(); }

    /// Returns true if a trimmed start is an error. `first` means whatever is left, and so does -n without a topic.
    bool is_strict() const {
        // A warning becomes an error with --strict, or if it would be discarded and the user has named the start.
        const bool cannot_warn = options_.strict || (DataOutputGuard::is_discarding() && !options_.from.empty());
        return cannot_warn && options_.from != "first" && (range_.scope.is_topic() || !options_.from.empty());
    }

    /// Warns once, or fails with --strict, if the range may start before the oldest available record. A log with a
    /// retention policy is always trimmed, so a read without a topic is silent unless it names a number or a time.
    Result<void> check_start(const Tail& tail) {
        const Position first = tail.trimmed_before().value_or(Position{});
        if (first == Position{} || has_checked_start_) return {};
        has_checked_start_ = true;

        // A reader that asks for whatever is left of the log has missed nothing.
        const bool wants_rest = options_.from == "first" || options_.lines == "all" || has_cursor() ||
                                (options_.from.empty() && options_.lines.empty() && options_.to.empty());
        if (wants_rest && range_.scope.is_log()) return {};

        const std::string message = trimmed_before_message(range_.scope, first);
        // Other topics of a pattern may have records before `first`.
        const std::string start = range_.scope.is_pattern() ? "first" : std::to_string(raw(first));
        // A number in --to alone asks for the history of a topic up to there, or at least for that record of the log.
        const bool has_start = !options_.from.empty() || !options_.lines.empty() || has_cursor();
        const bool is_up_to_number = !has_start && range_.to && range_.to_ms == UINT64_MAX;
        const bool lacks_named_records = is_up_to_number && (range_.scope.is_topic() || *range_.to < first);
        if (is_strict() || lacks_named_records)
            return error(Errc::not_found, Reason::trimmed, message,
                         fmt::format("raftctl tail{} --from {}", topic_flag(range_.scope), start));
        print_warning(context_, message);
        return {};
    }

    /// Warns once if the tail has skipped an LSN before `next`. A log can have millions of gaps.
    void note_gap(const Tail& tail, Lsn next) {
        const Lsn gap = has_noted_gap_ ? Lsn{} : client::Admin::first_gap(tail);
        if (gap == Lsn{} || gap > next) return;
        has_noted_gap_ = true;
        print_note(context_, gap_warning(gap));
    }

    /// Prints a note, at most once, when following from a number beyond the end. Otherwise, the
    /// command would appear to hang.
    void note_if_waiting(const Tail& tail) {
        if (has_noted_wait_ || !range_.options.follow || !tail.is_caught_up()) return;
        has_noted_wait_ = true;

        const Position last = tail.last_position().value_or(Position{});
        if (printed_ == 0 && range_.from.number() > last + 1)
            print_note(context_, fmt::format("waiting for {0} {1}; the last record is {0} {2}", range_.scope.unit(),
                                             *range_.from.number(), last));
    }

    /// Explains an empty result of a pattern, which may be mistyped.
    void note_if_nothing_matches() {
        const std::string& pattern = range_.scope.name();
        const bool is_empty_pattern_read = range_.scope.is_pattern() && printed_ == 0;
        if (!is_empty_pattern_read || has_cursor() || options_.stale) return;

        const Pattern parsed = Pattern::parse(pattern).value();  // the tail has accepted it
        const auto topics = client_.topics(parsed.literal());
        if (topics && std::ranges::none_of(*topics, [&](const TopicInfo& topic) { return parsed.covers(topic.name); }))
            print_warning(context_, "no topic matches " + pattern);
    }

    /// Says so if the default of -n omits records before `first`, because `tail | wc -l` looks like a count of all.
    void note_if_limited_by_default(const Tail& tail, const Record& first) {
        const bool has_range = !options_.lines.empty() || !options_.from.empty() || !options_.to.empty();
        if (has_range || has_cursor() || options_.follow) return;
        if (range_.scope.is_pattern() || range_.from == From::first()) return;
        // Nothing was omitted if no earlier record is available.
        if (first.position_in(range_.scope) == Position{1} || tail.trimmed_before()) return;

        note_default_limit(context_, fmt::format("reading only the last {} records; use -n all to read all of them",
                                                 kDefaultTailRecords));
    }

    void on_record(const Tail& tail, const Record& record) {
        if (printed_ == 0) note_if_limited_by_default(tail, record);
        format_record(tail, record);
        ++printed_;

        // Write in large blocks. The read ends after --count records, or if standard output accepts no more.
        is_done_ = (output_.size() >= kOutputBufferBytes && !flush()) || printed_ >= range_.count;
    }

    void format_record(const Tail& tail, const Record& record) {
        if (context_.output == Output::text) {
            if (options_.with_lsn) output_ += std::to_string(raw(record.lsn)) + "\t";
            if (options_.with_topic) output_.append(record.topic).append("\t");
            if (options_.with_position) output_ += std::to_string(raw(*record.position)) + "\t";
            if (options_.with_time) output_ += format_time_ms(record.time.time_since_epoch().count()) + "\t";
            const bool has_columns =
                options_.with_lsn || options_.with_topic || options_.with_position || options_.with_time;
            options_.columns.write(output_, record, {options_.framing, has_columns, escape_});
            return;
        }

        const std::string json = last_record_to_json(tail, options_.data);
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
        output_.clear();
        return !output_closed_;
    }

    /// Handles Ctrl-C. If a JSON document has been partly written, closes it with an "error" field.
    ExitCode finish_on_interrupt() {
        if (context_.output == Output::json && has_written_) {
            const std::string document = interrupted_json().to_line();
            write_stdout(output_ + "]," + document.substr(document.find("\"error\"")));
        }
        return ExitCode::interrupted;
    }

    /// Reports `failure`. With -o json, the output must remain a single document: a partly written document
    /// is closed with an "error" field, and an error after a complete document is printed as text.
    ExitCode fail_run(const Error& failure) {
        const Error explained = explain_failure(failure);
        // An error without a message stands for an interrupt.
        if (explained.message.empty()) return finish_on_interrupt();
        if (context_.output != Output::json || !has_written_) return fail(context_, explained);
        if (is_done_) return fail_as_text(context_, explained);

        // Close the array of records, and continue the open document with the fields of the error document.
        ExitCode exit{};
        {
            const OutputCapture capture;
            exit = fail(context_, explained);
            output_ += "]," + capture.text().substr(capture.text().find("\"error\""));
        }
        write_stdout(output_);
        return exit;
    }

    /// Returns true if `failure` only means that the range is empty, as when a cursor is just past the last
    /// record.
    bool is_at_end(const Error& failure, Position nearest) const {
        // All records up to --to have been trimmed.
        const bool ends_before_first = failure.reason == Reason::trimmed && range_.to && *range_.to < nearest;
        const bool is_all_trimmed = range_.to_ms != UINT64_MAX || ends_before_first;
        if (range_.counts_back_from_to && is_all_trimmed && failure.code == Errc::not_found) return true;

        // A pattern starts at LSN 1 by default, which is the end of an empty log.
        const bool is_default_start =
            range_.scope.is_pattern() && options_.from.empty() && failure.reason != Reason::trimmed;
        // A start that was computed, unlike one that the user has typed, may be just past the last record.
        const bool is_empty_range = range_.to && *range_.to <= nearest;
        const bool is_computed = has_cursor() || has_skipped_ || is_default_start || is_empty_range;
        return is_computed && failure.code == Errc::not_found && range_.from.number() == nearest + 1;
    }

    /// If the start of the range was trimmed, moves the start to `first`, the oldest available record, and
    /// returns true. Returns false if `failure` must be reported instead, as for a number in --from. A reader
    /// with a cursor skips records only with --skip-trimmed, but then also in the middle of the range.
    bool skip_trimmed_records(const Error& failure, Position first) {
        // A gap is not a trim. Only TailOptions::allow_gaps skips it.
        if (failure.reason == Reason::gap || has_numbered_start()) return false;

        bool is_trimmed = failure.code == Errc::not_found && raw(first) > 0 && range_.from != From::first() &&
                          range_.from.number() <= first;
        const bool can_skip = has_cursor() ? failure.reason == Reason::trimmed && options_.skip_trimmed
                                           : is_trimmed && !is_strict() && printed_ == 0;
        if (!can_skip) return false;
        // If the whole range was trimmed, there is nothing to skip to.
        if (range_.to && *range_.to < first) return false;

        print_warning(context_, fmt::format("{}; starting from that {}", failure.message, range_.scope.unit()));
        range_.from = first;
        has_skipped_ = true;
        return true;
    }

    /// With --skip-trimmed, makes the range continue where the tail of a pattern has found a loss, and returns true.
    bool accept_loss(const Error& failure, const Tail& tail) {
        if (failure.reason != Reason::trimmed || !options_.skip_trimmed) return false;
        print_warning(context_, fmt::format("{}; skipping the trimmed records", failure.message));
        range_.from = tail.next_position().value();  // known, because a cursor is a number
        range_.options.accepted_loss = tail.accepted_loss();
        return true;
    }

    ExitCode fail_tail(Error failure, Position nearest) {
        const bool can_start_at_first = range_.scope.is_pattern() || (has_numbered_start() && printed_ == 0);
        if (can_start_at_first && failure.reason == Reason::trimmed)
            failure.hint = has_cursor() ? skip_trimmed_hint(range_.scope)
                                        : fmt::format("raftctl tail{} --from first", topic_flag(range_.scope));
        else if (has_cursor() && failure.reason == Reason::trimmed && !options_.skip_trimmed)
            failure =
                error(Errc::not_found, Reason::trimmed,
                      fmt::format("records that cursor {} has not read were trimmed; the oldest available {} is {}",
                                  options_.cursor, range_.scope.unit(), nearest),
                      skip_trimmed_hint(range_.scope));

        if (printed_ > 0 && context_.output == Output::text)
            failure.message += fmt::format(" (after {} records)", printed_);

        // A start beyond the end is not an error with -f, which waits for it.
        if (failure.code == Errc::not_found && range_.from.number() > nearest)
            failure.hint = fmt::format("raftctl tail{} --from {} -f", topic_flag(range_.scope), *range_.from.number());
        if (failure.reason == Reason::gap)
            failure.hint = has_cursor() ? kAllowGapsHint : "omit --strict to skip deleted records";
        return fail_run(failure);
    }

    const Context& context_;
    const TailFlags& options_;
    ClusterConnection& connection_;
    Client& client_;
    TailRange range_;
    bool escape_;
    std::string output_;
    uint64_t printed_ = 0;
    bool is_done_ = false;            // no more records will be printed
    bool has_written_ = false;        // some output has been written to stdout
    bool output_closed_ = false;      // a write to stdout has failed
    bool has_reader_gone_ = false;    // poll() has reported a hangup or an error for stdout
    bool has_skipped_ = false;        // the start of the range was moved past trimmed records
    bool has_noted_wait_ = false;     // note_if_waiting() has made its check
    bool has_noted_gap_ = false;      // note_gap() has printed its warning
    bool has_checked_start_ = false;  // check_start() has seen a trimmed start
};

/// Returns `options` with the pattern that --all-partitions stands for.
Result<TailFlags> apply_all_partitions(TailFlags options) {
    if (!options.all_partitions) return options;
    if (Scope(options.topic).is_pattern())
        return error(Errc::bad_input, "--all-partitions needs the name of one topic, not a pattern");

    TRY_VOID(client::check_partitioned_name(options.topic));
    options.topic += "@*";
    return options;
}

Result<ExitCode> run_tail(const Context& context, const TailFlags& flags) {
    // A message among lines is one more line. In the other formats, it would become part of a record.
    const DataOutputGuard guard(flags.framing != Framing::lines);
    TRY(options, apply_all_partitions(flags));

    // Use a separate clock, so that usage errors are reported before connecting.
    TRY(range, parse_tail_range(context, options, unix_ms(client::make_asio_runner({})->clock().wall())));

    client::SessionOptions session;
    // Readers spread over the members. A stale read tries the endpoints in the given order instead.
    session.starts_at_random_endpoint = !options.stale;
    bool can_cancel = true;  // becomes false for --exec, because the cursor must still be saved after Ctrl-C
    session.should_cancel = [&can_cancel] { return can_cancel && is_interrupted(); };

    // With -f, the command waits through an outage. A stale read needs no leader.
    Requirement requirement = options.stale ? Requirement::member : Requirement::leader;
    if (options.follow) requirement = Requirement::eventual_member;
    auto connected = connect(context, session, requirement);
    if (!connected && options.follow && is_outage(connected.error()))  // the wait has ended
        return is_interrupted() ? ExitCode::interrupted : ExitCode::success;
    TRY(connection, std::move(connected));

    TRY(has_range, wait_for_range(context, options, connection, range));
    if (!has_range) return is_interrupted() ? ExitCode::interrupted : finish_output(ExitCode::success);

    can_cancel = options.exec.empty();
    if (!options.exec.empty())
        return run_exec_consumer(context, connection,
                                 {.scope = range.scope,
                                  .cursor = options.cursor,
                                  .stored = range.exec_cursor,
                                  .command = options.exec,
                                  .follow = range.options.follow,
                                  .skip_trimmed = options.skip_trimmed,
                                  .allow_gaps = options.allow_gaps,
                                  .to = range.last(),
                                  .count = range.count});
    return TailCommand(context, options, connection, range).run();
}

/// Declares the flags that select the records. Returns --topic and --key.
std::pair<Flag, Flag> add_scope_flags(Command& command, TailFlags& options) {
    Flag topic =
        add_topic_flag(command, options.topic,
                       "read only this topic; --from, --to and --cursor then use its positions instead of LSNs. "
                       "A pattern such as 'order/*' reads all matching topics in log order, by LSN; it starts at LSN 1 "
                       "by default, and fails if records are missing unless --from is first or a time",
                       Patterns::accepted);
    command
        .add_flag("--all-partitions", options.all_partitions,
                  "read all partitions of --topic; short for 'TOPIC@*', whereas TOPIC@0 is only partition 0")
        .needs(topic);
    Flag key = command
                   .add_string("--key KEY", options.key,
                               "read only the records with this key, by LSN as for a pattern; -n counts those records")
                   .needs(topic);
    return {topic, key};
}

}  // namespace

void add_tail(Command& raftctl) {
    Command& command = raftctl.add_subcommand({.name = "tail",
                                               .group = "everyday",
                                               .summary = "show the last records, or follow the log",
                                               .examples = "raftctl tail -f\nraftctl tail -n all --with-lsn"});
    TailFlags& options = command.set_handler(run_tail);

    command.add_string("-n,--lines N", options.lines,
                       "number of records to show, or `all` for --from first; default 10. With --stale or --member and "
                       "no --topic, gaps count too");
    command.add_flag("-f,--follow", options.follow,
                     "print new records as they arrive; waits for a --topic that does not exist yet");
    auto [topic, key] = add_scope_flags(command, options);
    command.add_string("--from LOCATION", options.from, "where to start: an LSN, first, end, @TIME or -2h");
    command.add_string("--to LOCATION", options.to, "where to stop, inclusive: an LSN, end, @TIME or -2h");
    command.add_number("--count N", options.count, "stop after this many records");

    Flag format =
        command.add_choice("--format", options.framing, framing_names(), "record format, as for append; default lines");
    add_data_flag(command, options.data);
    Flag with_lsn = command.add_flag("--with-lsn", options.with_lsn, "show the LSN before each record");
    Flag with_topic = command.add_flag("--with-topic", options.with_topic, "show the topic before each record");
    Flag with_position =
        command.add_flag("--with-position", options.with_position, "show the position in the topic before each record")
            .needs(topic);
    Flag with_time = command.add_flag("--with-time", options.with_time, "show the timestamp (UTC) before each record");
    const auto [with_key, with_headers] = options.columns.add_flags(command);

    Flag stale = command.add_flag("--stale", options.stale,
                                  "read from a member without contacting the leader; results may be stale");
    command.add_duration("--max-lag DUR", options.max_lag,
                         "with --stale, exit with code 4 if the member may be lagging by more than this duration");
    Flag strict =
        command.add_flag("--strict", options.strict,
                         "fail if a time or -n reaches back to trimmed records, or at a gap in the entire log");

    Flag cursor =
        command.add_string("--cursor CURSOR", options.cursor, "start at this cursor, which only --exec advances");
    Flag exec = command.add_string(
        "--exec COMMAND", options.exec,
        "run this shell command for each record, and advance the cursor only if it succeeds; the record is on "
        "standard input, and $RAFTD_LSN and $RAFTD_TIMESTAMP_MS are set, as are $RAFTD_TOPIC and $RAFTD_POSITION "
        "for a record in a topic, and $RAFTD_KEY, $RAFTD_HEADERS and $RAFTD_TOMBSTONE if they apply");
    Flag skip_trimmed = command.add_flag("--skip-trimmed", options.skip_trimmed,
                                         "if records after the cursor were trimmed, skip them instead of failing");
    Flag allow_gaps =
        command.add_flag("--allow-gaps", options.allow_gaps,
                         "if topics have deleted records after the cursor, skip their LSNs instead of failing");
    Flag node = command.add_string("--member MEMBER", options.node, "read from this member");

    for (Flag flag : {exec, skip_trimmed, allow_gaps}) flag.needs(cursor);
    key.excludes(cursor);
    for (Flag flag : {format, with_lsn, with_topic, with_position, with_time, with_key, with_headers, stale, node})
        exec.excludes(flag);
    for (Flag flag : {skip_trimmed, allow_gaps}) flag.excludes(strict);
}

}  // namespace raftd::cli
