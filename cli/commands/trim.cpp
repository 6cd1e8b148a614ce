// `raftctl trim`: deletes the records before a location in the log or in one topic, and erases deleted records.
#include "base/format.h"
#include "cli/cluster/erasure.h"
#include "cli/cluster/retention_rules.h"
#include "cli/framework/flags.h"
#include "cli/records/cursor_hint.h"
#include "cli/records/location_argument.h"
#include "cli/records/topic_scope.h"
#include "cli/records/trim_preview.h"

namespace raftd::cli {
namespace {

struct TrimOptions {
    std::string before;
    std::string topic;
    bool erase = false;
    ConfirmOptions confirm;
};

/// Warns users of topics that an erasure has not reached the records that are still in the log.
void warn_of_untrimmed_records(const Context& context, Client& client) {
    const auto log = client.retention();
    if (!log || log->first_lsn == log->next_lsn) return;
    if (log->rules.empty())
        if (const auto topics = client.topics(); topics && topics->empty()) return;
    print_note(context, fmt::format("warning: the records from LSN {} on stay on disk until the log is trimmed past "
                                    "them, even those of deleted or trimmed topics",
                                    log->first_lsn));
}

Result<TrimEffect> predict_trim_before(Client& client, Lsn before) {
    TRY(retention, client.retention());
    if (before > retention.next_lsn)
        return error(Errc::not_found,
                     fmt::format("cannot trim before LSN {}: the log's next LSN is {}", before, retention.next_lsn));
    TRY(effect, predict_trim(client, ProposedTrim{before}));
    if (effect.loss.empty()) return effect;
    // A trim must remain possible if the leader cannot list topics.
    std::vector<std::string> names;
    if (const auto topics = client.topics())
        for (const TopicInfo& topic : *topics)
            if (!topic.policy && topic.next_position != Position{1}) names.push_back(topic.name);
    if (!names.empty()) effect.loss += "; the trim applies to every topic without a rule: " + format_short_list(names);
    return effect;
}

void note_kept_topics(const Context& context, Client& client) {
    const auto retention = client.retention();
    if (const std::string kept = retention ? describe_keeping(*retention) : ""; !kept.empty())
        print_note(context, kept);
}

/// Names the trimmed records that cannot be erased yet.
void note_remaining_records(const Context& context, const TrimOptions& options, const TrimResult& result) {
    if (!result.erasable_before) return;
    const char* const reason = options.topic.empty()
                                   ? "the trim ends inside an archive, so some trimmed records stay on disk"
                                   : "trimmed records stay on disk, and readers of the entire log may see them,";
    print_note(context, fmt::format("{}{} until the log is trimmed before LSN {}", options.erase ? "warning: " : "",
                                    reason, *result.erasable_before));
}

/// Erases if the user asked for that, and notes it in `json`. Returns an exit code if the erasure failed.
std::optional<ExitCode> erase_if_requested(const Context& context, ClusterConnection& connection,
                                           const TrimOptions& options, Json& json) {
    if (!options.erase) return std::nullopt;
    if (const Result<void> erased = erase_and_wait(context, connection); !erased)
        return fail_with_cluster(context, connection, erased.error(),
                                 options.before.empty() ? "" : "the trim succeeded, but ");
    if (context.output == Output::text) write_summary(context, "all members have erased what was due\n");
    if (options.before.empty()) warn_of_untrimmed_records(context, connection.client);
    json.add("erased", true);
    return std::nullopt;
}

/// Fails if the credential is limited to patterns. Such a credential may trim its topics, but cannot erase, and cannot
/// read the retention rules either.
Result<void> check_may_erase(Client& client) {
    const auto retention = client.retention();
    if (retention || retention.error().code != Errc::denied) return {};
    return wrap_error(retention.error(), Errc::denied, "cannot erase: " + retention.error().message,
                      "omit --erase, or use a credential that was created with --permissions admin");
}

Result<ExitCode> run_erase(const Context& context, const TrimOptions& options) {
    TRY(connection, connect(context));
    if (auto exit = confirm(context, connection.cluster, options.confirm, {})) return *exit;
    Json json = Json::object();
    if (auto exit = erase_if_requested(context, connection, options, json)) return *exit;
    if (context.output != Output::text) print_json(json);
    return finish_output(ExitCode::success);
}

Result<ExitCode> run_trim(const Context& context, const TrimOptions& options) {
    if (options.before.empty()) return run_erase(context, options);
    TRY(location, parse_location_argument(options.before, "raftctl trim"));
    TRY(connection, connect(context));
    Client& client = connection.client;
    if (options.erase) TRY_VOID(check_may_erase(client));
    const auto scope = find_scope(context, client, options.topic);
    if (!scope) return fail_with_cluster(context, connection, scope.error());
    const auto position = resolve_location(context, client, *scope, location, options.before);
    if (!position) return fail_with_cluster(context, connection, position.error());
    const Lsn before = as_lsn(*position);
    const auto effect =
        scope->is_topic() ? predict_topic_trim(client, *scope, *position) : predict_trim_before(client, before);
    Json json = scope->is_topic() ? Json::object().add("topic", options.topic).add("before_position", *position)
                                  : Json::object().add("before_lsn", before);
    if (auto exit = confirm_trim(with_resolved_location(context, options.before, *position), connection,
                                 options.confirm, effect, json))
        return *exit;
    auto result = client.trim(client::in_scope(*position, *scope), *scope);
    if (!result) return fail_with_cluster(context, connection, result.error());
    if (effect && !effect->overtaken.empty())
        print_note(context, "warning: this trim overtakes " + format_overtaken_cursors(effect->overtaken));
    if (result->held_at && *result->held_at < before)
        return fail_with_cluster(context, connection,
                                 error(Errc::conflict,
                                       fmt::format("cannot trim LSN {} or later records: cursor {} holds them",
                                                   result->first_lsn, result->held_by),
                                       fmt::format("move the cursor with {}; omit --hold to release its hold",
                                                   cursor_set_command(result->held_by, "LSN"))));
    if (context.output == Output::text)
        write_summary(context, scope->is_topic() ? fmt::format("topic {} is now trimmed before position {}\n",
                                                               options.topic, *position)
                                                 : fmt::format("the first record is LSN {}\n", result->first_lsn));
    if (!scope->is_topic()) note_kept_topics(context, client);
    if (auto exit = erase_if_requested(context, connection, options, json)) return *exit;
    // An append can have joined the trimmed records in the open archive before the erasure began. Repeating the trim
    // changes nothing, but reports that.
    if (options.erase && !result->erasable_before) result = client.trim(client::in_scope(*position, *scope), *scope);
    if (!result) return fail_with_cluster(context, connection, result.error(), "cannot confirm the erasure: ");
    const bool is_log_unchanged = !scope->is_topic() && effect && effect->loss.empty();
    if (options.erase || !is_log_unchanged) note_remaining_records(context, options, *result);
    if (!scope->is_topic()) json.add("first_lsn", result->first_lsn).add("rules", rules_to_json(result->rules));
    json.add("overtaken_cursors", overtaken_cursors_json(effect)).add("erasable_before_lsn", result->erasable_before);
    if (context.output != Output::text) print_json(json);
    return finish_output(ExitCode::success);
}

}  // namespace

void add_trim(Command& raftctl) {
    Command& command = raftctl.add_subcommand({.name = "trim",
                                               .arguments = "--before LOCATION",
                                               .group = "retention",
                                               .summary = "delete the records before an LSN or a time",
                                               .examples = "raftctl trim --before -7d --dry-run\n"
                                                           "raftctl trim --before 1042 --yes"});
    TrimOptions& options = command.set_handler(run_trim);
    const Flag before =
        command.add_string("--before LOCATION", options.before,
                           "first record to keep: an LSN, first, @TIME or -2h; end deletes all records");
    add_topic_flag(command, options.topic, "trim only this topic, even if a rule keeps it; a number is then a position")
        .needs(before);
    const Flag erase =
        command.add_flag("--erase", options.erase,
                         "erase deleted records from the members' disks now instead of within a day, and wait for it; "
                         "works without --before");
    command.require_one_of(before, erase);
    command.add_confirm_flags(options.confirm);
}

}  // namespace raftd::cli
