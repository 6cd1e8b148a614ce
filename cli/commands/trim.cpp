// `raftctl trim`: deletes the records before a location in the log or in one topic, and erases deleted records.
#include "base/format.h"
#include "cli/cluster/erasure.h"
#include "cli/cluster/retention_rules.h"
#include "cli/framework/flags.h"
#include "cli/records/location_argument.h"
#include "cli/records/topic_lookups.h"
#include "cli/records/topic_scope.h"
#include "cli/records/trim_preview.h"
#include "client/operations.h"
#include "conf/units.h"
#include "view/erasure.h"

namespace raftd::cli {
namespace {

constexpr const char* kErasedSummary = "all members have erased the records that were due\n";
constexpr const char* kWholeFilesNote =
    "a trim may free less disk space than it removes, or none, because records stay on disk while they share a file "
    "with records that are kept";

struct TrimOptions {
    std::string before;
    std::string topic;
    bool erase = false;
    ConfirmOptions confirm;
};

Result<TrimEffect> predict_trim_before(Client& client, Lsn before) {
    TRY(retention, client.retention());
    if (before > retention.next_lsn)
        return error(Errc::not_found, Reason::beyond_end,
                     fmt::format("cannot trim before LSN {}: the log's next LSN is {}", before, retention.next_lsn));

    TRY(effect, predict_trim(client, ProposedTrim{before}));
    if (effect.loss.empty()) return effect;

    // A trim must remain possible if the leader cannot list topics.
    const auto names = find_default_topics(client);
    if (names && !names->empty())
        effect.loss += "; the trim applies to every topic that follows the default: " + format_short_list(*names);
    return effect;
}

/// Explains that some trimmed records wait for a trim of the log before `lsn`.
std::string describe_remaining_records(Lsn lsn) {
    return fmt::format(
        "some trimmed records share an archive with later records or a checkpoint, so they stay on disk until the log "
        "is trimmed before LSN {}",
        lsn);
}

/// Erases the records that the trim of `scope` with the result `trimmed` has removed. In a compacted topic, also erases
/// the superseded records, which can lie anywhere in the topic.
Result<ErasureOutcome> erase_trimmed(const Context& context, ClusterConnection& connection, const Scope& scope,
                                     const TrimResult& trimmed) {
    Lsn before = std::max(trimmed.end_lsn, Lsn{1});
    if (!scope.is_topic()) return erase_and_wait(context, connection, {before});
    TRY(topic, client::find_topic(connection.client, scope));
    if (is_compacted(topic)) before = std::max(before, topic.end_lsn);
    return erase_and_wait(context, connection, {.before = before, .topic = topic.id});
}

/// Returns `json` with the outcome of `erasure`, which is a success only if the erasure is done. The message of a
/// failure starts with `prefix`.
Result<Report> report_erasure(const Context& context, Client& client, const Result<ErasureOutcome>& erasure, Json json,
                              const std::string& prefix) {
    if (!erasure) return explain_failure(erasure.error(), prefix);

    Report report(json.add("erasable_before_lsn", erasure->trim_needed_before)
                      .add("erased", !erasure->failure)
                      .add("obstacles", erasure->obstacles)
                      .add("remnants", view::remnants_to_json(erasure->done)));
    if (erasure->failure) return report.fail(explain_failure(*erasure->failure, prefix), Formats::all);

    report.summary(kErasedSummary);
    note_remnants(context, report, erasure->done);
    return report.warning(describe_paused_rules(client), Formats::all);
}

Result<Report> run_erase(const Context& context, const TrimOptions& options) {
    TRY(connection, connect(context));
    if (auto end = confirm_trim(context, connection, options.confirm, predict_erasure(connection, {}))) return *end;
    return report_erasure(context, connection.client, erase_and_wait(context, connection, {}), Json::object(), {});
}

/// Returns the position in `scope` that the user means by `given`, which was written as `text`.
Result<Position> resolve_trim_point(const Context& context, Client& client, const Scope& scope,
                                    const ParsedLocation& given, const std::string& text) {
    Location location = given;
    // A relative time counts back from the log's time if that is earlier, so that a fast clock on this machine does not
    // delete records that are too young.
    if (given.is_relative) {
        TRY(log, client::query_log(client::leader_of(client)));
        location = limit_by_log_time(given, log->time_ms());
    }

    TRY(position, resolve_location(context, client, scope, location, text));
    // Never delete by a future time or by timestamps that are unreliable.
    if (location.time_ms())
        TRY_VOID(client::query_log(client::leader_of(client), {.checked_time_ms = location.time_ms()}));
    return position;
}

/// Fails if the topic `name` has further partitions, whose records would seem erased.
Result<void> check_single_partition(Client& client, const std::string& name) {
    TRY(others, find_with_partitions(client, {name}));
    std::erase(others, name);
    if (others.empty()) return {};
    return remaining_partitions_error(others, "trim each partition without --erase, and then run raftctl trim --erase");
}

/// Names what a trim has cost besides the records, because --yes skips the preview.
void warn_of_side_effects(const Context& context, const TrimEffect& effect) {
    std::vector<std::string> losses;
    if (!effect.overtaken.empty()) losses.push_back("overtakes " + format_overtaken_cursors(effect.overtaken));
    if (effect.checkpoint != Lsn{})
        losses.push_back(fmt::format("deletes the newest checkpoint, for LSN {}", effect.checkpoint));
    for (const std::string& loss : losses) print_warning(context, "this trim " + loss);
}

Result<Report> run_trim(const Context& context, const TrimOptions& options) {
    if (options.before.empty()) return run_erase(context, options);

    TRY_VOID(conf::check_age_unit(options.before));
    TRY(given, parse_location_argument(options.before));
    TRY(connection, connect(context));
    Client& client = connection.client;
    // Nothing is looked up in a cluster that the user may not have meant.
    TRY_VOID(check_unambiguous_target(context, connection.cluster));
    // Refuse before anything is trimmed if the erasure could not follow.
    if (options.erase) TRY_VOID(check_may_erase(client));
    TRY(scope, find_scope(client, options.topic));

    // find_scope() accepts a name that Kafka does not allow, but an erasure must not leave records in the partitions of
    // such a name either. Only a number belongs to one partition, whereas `end` and a time apply to all.
    const bool may_mean_all_partitions = options.erase && scope.is_topic() && !given.number();
    if (may_mean_all_partitions) TRY_VOID(check_single_partition(client, options.topic));
    TRY(position, resolve_trim_point(context, client, scope, given, options.before));

    const Lsn before = as_lsn(position);
    auto effect = scope.is_topic() ? predict_topic_trim(client, scope, position) : predict_trim_before(client, before);
    if (effect && options.erase) effect = predict_erasure(connection, *effect);
    Json json = scope.is_topic() ? Json::object().add("topic", scope.name()).add("before_position", position)
                                 : Json::object().add("before_lsn", before);

    if (options.confirm.dry_run && effect && !effect->loss.empty()) print_note(context, kWholeFilesNote);
    if (options.confirm.dry_run && effect && !effect->hold.cursor.empty()) {
        print_warning(context, fmt::format("the trim would stop at LSN {}, because cursor {} holds the later records",
                                           effect->hold.lsn, effect->hold.cursor));
        json.add("held_by", effect->hold.cursor);
    }

    // If the hint repeats this command, it must name the position that was previewed, and not a relative time.
    const Context resolved = with_resolved_location(context, options.before, position);
    if (auto end = confirm_trim(resolved, connection, options.confirm, effect, json)) return *end;

    TRY(outcome, scope.is_topic() ? client::request_trim(client, client::in_scope(position, scope), scope)
                                  : trim_as_previewed(client, before, effect));
    if (effect) warn_of_side_effects(context, *effect);
    TRY(result, client::check_trim(std::move(outcome)));

    // The trim is reported at once, because an erasure can take long, and can fail.
    if (scope.is_topic()) {
        print_step(context, fmt::format("topic {} is now trimmed before position {}\n", options.topic, position));
    } else {
        print_step(context, fmt::format("the first record is LSN {}\n", result.first_lsn));
        const auto retention = client.retention();
        if (const std::string kept = retention ? describe_topic_policies(*retention) : ""; !kept.empty())
            print_note(context, kept);
        json.add("first_lsn", result.first_lsn).add("rules", rules_to_json(result.rules));
    }
    json.add("overtaken_cursors", overtaken_cursors_json(effect));

    if (options.erase)
        return report_erasure(context, client, erase_trimmed(context, connection, scope, result), std::move(json),
                              "the trim succeeded, but ");

    Report report(json.add("erasable_before_lsn", result.erasable_before));
    const bool is_unchanged = effect && effect->loss.empty();
    if (result.erasable_before && !is_unchanged)
        report.note(describe_remaining_records(*result.erasable_before), Formats::all);
    return report;
}

}  // namespace

void add_trim(Command& raftctl) {
    Command& command = raftctl.add_subcommand({.name = "trim",
                                               .arguments = "--before LOCATION",
                                               .group = "retention",
                                               .summary = "delete the records before an LSN or a time",
                                               .examples = "raftctl trim --before -7d --dry-run\n"
                                                           "raftctl trim --before 1042 --yes\n"
                                                           "raftctl trim --erase"});
    TrimOptions& options = command.set_handler(run_trim);
    const Flag before =
        command.add_string("--before LOCATION", options.before,
                           "first record to keep: an LSN, first, @TIME or -2h; end deletes all records");
    add_topic_flag(command, options.topic, "trim only this topic, whatever its policy; a number is then a position")
        .needs(before);
    const Flag erase =
        command.add_flag("--erase", options.erase,
                         "erase deleted records from the members' disks now instead of within a day, and wait for it; "
                         "works without --before; exits with code 7 if something keeps deleted or superseded records");
    command.require_one_of(before, erase);
    command.add_confirm_flags(options.confirm);
}

}  // namespace raftd::cli
