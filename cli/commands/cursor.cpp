// `raftctl cursor` manages cursors, which are named consumer positions stored in the cluster.
#include <algorithm>

#include "base/format.h"
#include "cli/framework/deadline.h"
#include "cli/framework/flags.h"
#include "cli/records/location_argument.h"
#include "cli/records/topic_scope.h"
#include "cli/records/trim_preview.h"
#include "client/cursor_hint.h"
#include "client/lookups.h"
#include "client/operations.h"
#include "conf/units.h"
#include "view/resources.h"
#include "view/top.h"

namespace raftd::cli {
namespace {

constexpr Duration kLagTimeout = milliseconds(300), kLagPollInterval = milliseconds(30);

struct CursorFlags {
    std::string name;
    std::string topic;
    TopicId topic_id = kNoTopic;  // --topic-id
    std::string next;             // the location of the next record to read
    std::optional<Position> expected_lsn, expected_position;
    bool hold = false;       // --hold
    bool no_hold = false;    // --no-hold
    std::string hold_max;    // --hold-max SIZE: the hold expires when it retains more than this
    ConfirmOptions confirm;  // set, delete

    std::optional<Position> expected() const { return expected_lsn ? expected_lsn : expected_position; }
    bool changes_hold() const { return hold || no_hold || !hold_max.empty(); }
};

Json cursor_to_json(const Cursor& cursor) {
    Json json = cursor_to_brief_json(cursor);
    add_cursor_state(json, cursor);
    return json;
}

/// Returns the cursors of `topic`, or all cursors for the entire log. The leader reads the timestamps of old records in
/// the background, so this function repeats the query for a short time while the age of a record is unknown.
Result<std::vector<Cursor>> list_with_lag(Client& client, const Scope& topic) {
    const auto is_pending = [](const Cursor& cursor) { return !cursor.lag_ms && !cursor.is_trimmed; };
    auto cursors = client.cursors(topic);
    Deadline deadline(kLagTimeout);
    while (cursors && std::ranges::any_of(*cursors, is_pending) && deadline.wait_to_poll(kLagPollInterval))
        cursors = client.cursors(topic);
    return cursors;
}

/// Describes the records that the retention policy could trim immediately if the hold of cursor `name` moved
/// to `lsn`, or were released (std::nullopt).
Result<std::string> preview_hold_release(Client& client, const std::string& name, std::optional<Lsn> lsn) {
    TRY(retention, client.retention());
    TRY(from, first_retained_lsn(client, retention.policy));
    return preview_trim(client, ProposedTrim{lsn ? std::min(*lsn, from) : from, name});
}

/// Returns the first LSN that `cursor` would hold. Returns std::nullopt if the cursor has no hold, or if the
/// hold would exceed its size limit and expire immediately.
Result<std::optional<Lsn>> first_held_lsn(Client& client, const Cursor& cursor) {
    if (!cursor.hold) return std::optional<Lsn>();
    const Lsn lsn = as_lsn(cursor.position);
    if (!cursor.hold_bytes_max) return std::optional(lsn);

    TRY(log, client::query_log(client::leader_of(client), {.keep_bytes = *cursor.hold_bytes_max, .counts_all = true}));
    const bool exceeds_limit = std::max(raw(lsn), log->first_lsn()) < log->keep_lsn();
    return exceeds_limit ? std::nullopt : std::optional(lsn);
}

std::string format_hold(const Cursor& cursor) {
    if (!cursor.hold) return "-";
    std::string text = "hold";
    if (cursor.hold_bytes_max) text += " up to " + format_bytes(*cursor.hold_bytes_max);
    return cursor.hold_expired ? text + ", expired" : text;
}

std::string format_cursors(const std::vector<Cursor>& cursors) {
    const bool has_topics = std::ranges::any_of(cursors, [](const auto& cursor) { return !cursor.topic.empty(); });
    std::vector<std::vector<std::string>> rows{
        {"NAME", "TOPIC", has_topics ? "NEXT" : "LSN", "LAG", "LAG TIME", "HOLD"}};
    for (const Cursor& cursor : cursors)
        rows.push_back({cursor.name, cursor.topic.empty() ? "-" : cursor.topic, std::to_string(raw(cursor.position)),
                        view::format_lag_records(cursor.lag_records, cursor.topic),
                        view::format_lag_time(cursor.lag_ms, cursor.is_trimmed), format_hold(cursor)});

    if (!has_topics)
        for (auto& row : rows) row.erase(row.begin() + 1);
    return format_table(rows, has_topics ? "llrrrl" : "lrrrl");
}

Result<Report> cursor_list(const Context& context, const CursorFlags& options) {
    TRY(connection, connect(context));
    TRY(scope, find_scope(connection.client, options.topic));
    TRY(cursors, list_with_lag(connection.client, scope));

    Report report = Report::list("cursors", cursors, cursor_to_json);
    return cursors.empty() ? report.note("there are no cursors") : report.data(format_cursors(cursors));
}

Result<Report> cursor_get(const Context& context, const CursorFlags& options) {
    TRY(connection, connect(context));
    TRY(scope, find_scope(connection.client, options.topic));
    TRY(cursor, connection.client.cursor(options.name, scope));
    return Report(cursor_to_json(cursor)).line("{}", cursor.position);
}

/// Describes the unread records that `cursor set` skips, if any. `previous` is the cursor before the change.
std::optional<std::string> describe_skipped(const CursorFlags& options, const Result<Cursor>& previous,
                                            const Cursor& cursor) {
    if (!previous) return std::nullopt;
    const Position from = options.expected().value_or(previous->position);
    if (from == Position{} || from >= cursor.position) return std::nullopt;
    return fmt::format("{}{} ({} {} to {})", cursor.scope().is_pattern() ? "up to " : "",
                       format_count(cursor.position - from, "unread record"), cursor.scope().unit(), from,
                       cursor.position - 1);
}

/// Returns the cursor that `options` describe, without its position.
Result<Cursor> parse_cursor(const CursorFlags& options) {
    Cursor cursor{.name = options.name,
                  .hold = options.hold || !options.hold_max.empty(),
                  .topic = named_scope(options.topic).name()};
    const Scope scope = cursor.scope();
    // The cursor of a topic counts in positions, and any other cursor counts in LSNs.
    if (scope.is_topic() ? options.expected_lsn : options.expected_position)
        return error(Errc::bad_input, fmt::format("the cursor of {} counts in {}s", options.topic, scope.unit()),
                     fmt::format("use --expect-{}", scope.key()));
    if (scope.is_pattern() && options.topic_id != kNoTopic)
        return error(Errc::bad_input, "--topic-id needs the name of one topic, not a pattern");
    if (cursor.hold && !scope.is_log())
        return error(Errc::bad_input,
                     fmt::format("the cursor of a {} cannot have a hold, because a hold applies to the entire log",
                                 scope.is_topic() ? "topic" : "pattern"),
                     "set the hold on a cursor without --topic");

    if (options.hold_max.empty()) return cursor;
    cursor.hold_bytes_max = conf::parse_bytes(options.hold_max);
    if (cursor.hold_bytes_max > 0u) return cursor;
    return error(Errc::bad_input, fmt::format("invalid value `{}` for --hold-max: expected a size", options.hold_max),
                 cursor_set_command(options.name, "1", " --hold --hold-max 10GiB"));
}

/// Describes the records that the retention policy could trim immediately once `cursor` is stored.
Result<std::string> preview_cursor_change(Client& client, const Cursor& cursor) {
    // Only a cursor of the entire log can have a hold.
    if (!cursor.topic.empty()) return std::string();
    TRY(first_held, first_held_lsn(client, cursor));
    return preview_hold_release(client, cursor.name, first_held);
}

/// Stores `cursor`. Fails with Reason::trimmed or Reason::beyond_end if its position is outside `scope`.
Result<void> store_cursor(Client& client, const CursorFlags& options, const Scope& scope, const Cursor& cursor) {
    if (scope.is_topic()) {  // the leader does not know which positions of a topic were trimmed
        TRY(found, client::find_record(client, scope, cursor.position));
        if (found.available != cursor.position)
            return error(Errc::not_found, Reason::trimmed,
                         fmt::format("the requested position was trimmed; the oldest available position is {}",
                                     found.available));
    }

    CursorOptions change{.must_not_exist = options.expected() == Position{},
                         .topic = scope,
                         .accepted_loss = cursor.accepted_loss,
                         .as_of = cursor.as_of};
    // Without a flag for the hold, the cursor keeps the hold that it has.
    if (options.changes_hold()) {
        change.hold = cursor.hold;
        change.hold_bytes_max = cursor.hold_bytes_max;
    }
    if (options.expected() > Position{}) change.expected = client::in_scope(*options.expected(), scope);
    return client.set_cursor(cursor.name, client::in_scope(cursor.position, scope), change);
}

/// Returns the first position at which `cursor` can be stored. A hold needs the complete log.
Result<Position> locate_first(Client& client, const Scope& scope, const Cursor& cursor) {
    if (!cursor.hold) return client.locate(Location::first(), scope);
    TRY(log, client.retention());
    return as_position(log.gapless_lsn);
}

/// Like resolve_location() for the new position of `cursor`, but a hold at `first` passes a gap at the log's start.
Result<Position> resolve_cursor_location(const Context& context, Client& client, const Scope& scope,
                                         const Cursor& cursor, const Location& location, const std::string& text) {
    if (!cursor.hold || location != Location::first()) return resolve_location(context, client, scope, location, text);
    TRY(start, client::find_hold_start(client::leader_of(client)));
    print_note(context, fmt::format("{} is LSN {}", text, start.position));
    return start.position;
}

/// Returns the flag that changes the hold, with a leading space, or an empty string.
std::string hold_flag(const CursorFlags& options) {
    if (!options.hold_max.empty()) return " --hold-max " + shell_quote(options.hold_max);
    if (options.no_hold) return " --no-hold";
    return options.hold ? " --hold" : "";
}

/// If `failure` is about a position outside `scope`, adds a hint with the nearest position that is inside.
Error with_nearest_hint(Client& client, const CursorFlags& options, const Scope& scope, const Cursor& cursor,
                        Error failure) {
    if (failure.code != Errc::not_found || failure.reason == Reason::no_topic) return failure;

    // The position is either beyond the end or, if it is before the end, trimmed.
    auto nearest = client.locate(Location::end(), scope);
    if (nearest && cursor.position < *nearest) nearest = locate_first(client, scope, cursor);
    if (!nearest) return failure;

    std::string flags = topic_flag(scope) + hold_flag(options);
    if (options.expected()) flags += fmt::format(" --expect-{} {}", scope.key(), *options.expected());
    failure.hint = cursor_set_command(options.name, std::to_string(raw(*nearest)), flags);
    return failure;
}

/// Warns if a time that has resolved to `position` may reach back to trimmed records, as a read from that time does.
void warn_of_trimmed_time(const Context& context, Client& client, const Scope& scope, Position position) {
    // Nothing precedes the first position.
    if (position == Position{1}) return;

    const auto first = client::find_start(client::leader_of(client), Location::first(), scope);
    if (!first || position > first->position) return;
    const Position before = scope.is_pattern() ? as_position(first->accepted_loss) : first->position;
    if (before != Position{}) print_warning(context, trimmed_before_message(scope, before));
}

/// Returns the losses that the cursor of a pattern accepts once it is set to `location`. A move forward to an LSN keeps
/// the loss that was accepted before, so that skipping one record does not make the consumer fail.
Result<client::Start> find_accepted_losses(Client& client, const Scope& scope, const Location& location,
                                           const Result<Cursor>& previous) {
    if (!scope.is_pattern()) return client::Start{};
    if (!location.number()) return client::find_start(client::leader_of(client), location, scope);
    const bool moves_forward = previous && previous->position <= location.number();
    return client::Start{.accepted_loss = moves_forward ? previous->accepted_loss : Lsn{}};
}

/// Warns if the consumer of a pattern would fail at the cursor `name`.
void warn_of_loss(const Context& context, Client& client, const Scope& scope, const std::string& name) {
    if (const auto cursor = client.cursor(name, scope); cursor && cursor->is_trimmed)
        print_warning(context, "matching topics may have lost records after the cursor; read with --skip-trimmed");
}

/// Adds `clause` to the description of a `loss`, unless that is an error.
void add_loss(Result<std::string>& loss, const std::string& clause) {
    if (loss) *loss += (loss->empty() ? "" : ", and ") + clause;
}

Result<Report> cursor_set(const Context& context, const CursorFlags& options) {
    TRY(location, parse_location_argument(options.next));
    TRY(cursor, parse_cursor(options));
    TRY(connection, connect(context));
    Client& client = connection.client;

    TRY(scope, find_scope(client, options.topic, options.topic_id));
    TRY(position, resolve_cursor_location(context, client, scope, cursor, location, options.next));
    if (location.time_ms()) warn_of_trimmed_time(context, client, scope, position);
    cursor.position = position;

    // The cursor need not exist yet. A conflict means that its name is in use for another scope.
    const auto previous = client.cursor(cursor.name, scope);
    if (!previous && previous.error().code == Errc::conflict) return previous.error();
    TRY(accepted, find_accepted_losses(client, scope, location, previous));
    cursor.accepted_loss = accepted.accepted_loss;
    cursor.as_of = accepted.as_of;

    // Unless a flag changes the hold, the hold moves with the cursor, and the preview must account for that.
    if (previous && !options.changes_hold()) {
        cursor.hold = previous->hold;
        cursor.hold_bytes_max = previous->hold_bytes_max;
    }

    auto loss = preview_cursor_change(client, cursor);
    // Releasing a hold needs confirmation even if the policy would delete nothing now, because it will later.
    const bool moves_previous = previous && options.expected().value_or(previous->position) == previous->position;
    const bool releases_hold = moves_previous && previous->hold && !cursor.hold;
    if (releases_hold) add_loss(loss, "release the hold of cursor " + cursor.name);

    // A dry run reports skipped records, although they need no confirmation because they stay in the log.
    const std::optional<std::string> skipped = describe_skipped(options, previous, cursor);
    if (options.confirm.dry_run && skipped)
        add_loss(loss, fmt::format("make cursor {} skip {}", cursor.name, *skipped));

    // If the hint repeats this command, it must name the position that was previewed, and not a relative time.
    const Context resolved = with_resolved_location(context, options.next, position);
    if (auto end = confirm(resolved, connection, options.confirm, loss, cursor_to_brief_json(cursor))) return *end;

    if (const auto stored = store_cursor(client, options, scope, cursor); !stored)
        return with_nearest_hint(client, options, scope, cursor, stored.error());

    if (skipped) print_note(context, fmt::format("cursor {} skipped {}", cursor.name, *skipped));
    if (scope.is_pattern()) warn_of_loss(context, client, scope, cursor.name);
    if (releases_hold)
        print_note(context,
                   fmt::format("{} no longer holds the records starting at LSN {}", cursor.name, previous->position));
    return Report(cursor_to_brief_json(cursor));
}

Result<Report> cursor_delete(const Context& context, const CursorFlags& options) {
    TRY(connection, connect(context));
    TRY(scope, find_scope(connection.client, options.topic));
    const auto loss = scope.is_log() ? preview_hold_release(connection.client, options.name, {}) : std::string();
    if (auto end = confirm(context, connection, options.confirm, loss)) return *end;

    const auto deleted = connection.client.delete_cursor(options.name, scope);
    if (!deleted && deleted.error().code == Errc::not_found && scope.is_log())
        return wrap_error(deleted.error(), Errc::not_found, deleted.error().message,
                          "raftctl cursor list; add --topic TOPIC if the cursor belongs to a topic");
    TRY_VOID(deleted);

    Json json = Json::object().add("name", options.name);
    if (!scope.is_log()) json.add("topic", scope.name());
    return Report(json.add("deleted", true));
}

}  // namespace

void add_cursor(Command& raftctl) {
    Command& cursor = raftctl.add_subcommand(
        {.name = "cursor",
         .arguments = "list|get|set|delete",
         .group = "retention",
         .summary = "manage named consumer positions",
         .examples = "raftctl cursor set audit 1 --hold\nraftctl tail --cursor audit --exec ./job"});

    Command& list = cursor.add_subcommand({.name = "list",
                                           .summary = "list all cursors and their lag",
                                           .examples = "raftctl cursor list\nraftctl cursor list -o jsonl"});
    add_topic_flag(list, list.set_handler(cursor_list).topic, "list only the cursors of this topic or pattern",
                   Patterns::accepted);

    Command& get = cursor.add_subcommand({.name = "get",
                                          .summary = "print the next LSN to read",
                                          .examples = "raftctl cursor get audit\nraftctl cursor get audit -o json"});
    CursorFlags& get_options = get.set_handler(cursor_get);
    get.add_string("CURSOR", get_options.name, "name of the cursor").required();
    add_topic_flag(get, get_options.topic,
                   "the cursor's topic or pattern; for a topic, prints a position instead of an LSN",
                   Patterns::accepted);

    Command& set = cursor.add_subcommand({.name = "set",
                                          .summary = "create a cursor or move it",
                                          .examples = "raftctl cursor set audit 1042\n"
                                                      "raftctl cursor set audit first --hold-max 10GiB"});
    CursorFlags& options = set.set_handler(cursor_set);
    set.add_string("CURSOR", options.name, "name of the cursor").required();
    set.add_string("LOCATION", options.next,
                   "next record to read: an LSN (in a topic, a position), first, end, @TIME or -2h")
        .required();

    Flag topic =
        add_topic_flag(set, options.topic, "the cursor's topic, or a pattern such as 'order/*'", Patterns::accepted);
    set.add_number("--expect-lsn LSN", options.expected_lsn,
                   "fail unless the cursor is at this LSN; 0 if it must not exist");
    set.add_number("--expect-position N", options.expected_position,
                   "fail unless the cursor is at this position; 0 if it must not exist")
        .needs(topic);
    add_topic_id_flag(set, options.topic_id, topic);

    const Flag hold = set.add_flag("--hold", options.hold, "protect this and later records from trimming");
    const Flag hold_max = set.add_string("--hold-max SIZE", options.hold_max,
                                         "like --hold, but the hold expires once it retains more than SIZE");
    set.add_flag("--no-hold", options.no_hold, "release the hold, which otherwise moves with the cursor")
        .excludes(hold)
        .excludes(hold_max);
    set.add_confirm_flags(options.confirm);

    Command& remove =
        cursor.add_subcommand({.name = "delete",
                               .summary = "delete a cursor and release its hold",
                               .examples = "raftctl cursor delete audit\nraftctl cursor delete audit --yes"});
    CursorFlags& remove_options = remove.set_handler(cursor_delete);
    remove.add_string("CURSOR", remove_options.name, "name of the cursor").required();
    add_topic_flag(remove, remove_options.topic, "the cursor's topic or pattern", Patterns::accepted);
    remove.add_confirm_flags(remove_options.confirm);
}

}  // namespace raftd::cli
