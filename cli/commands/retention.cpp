// `raftctl retention`: shows and sets the limits beyond which the cluster deletes records automatically, and the rules
// that give topics their own limits.
#include "base/format.h"
#include "base/pattern.h"
#include "cli/cluster/erasure.h"
#include "cli/cluster/retention_rules.h"
#include "cli/framework/flags.h"
#include "cli/records/trim_preview.h"
#include "client/decode.h"
#include "client/operations.h"
#include "conf/units.h"

namespace raftd::cli {
namespace {

/// Holds the unparsed flag values. An empty string means that the flag was not given.
struct RetentionOptions {
    std::string bytes;         // --bytes SIZE|off
    std::string age;           // --age DUR|off
    std::string records;       // --records N|off
    std::string topic;         // --topic PATTERN
    Duration tombstone_age{};  // --tombstone-age; 0 if not given
    bool compact = false, forever = false, remove = false, resume = false;
    ConfirmOptions confirm;
};

/// One limit of a RetentionPolicy, for display.
struct Limit {
    const char* name;
    std::optional<std::string> text;  // empty if the limit is not set
};

std::array<Limit, 3> format_limits(const RetentionPolicy& policy) {
    std::array<Limit, 3> limits{{{"bytes", {}}, {"age", {}}, {"records", {}}}};
    if (policy.bytes) limits[0].text = format_bytes(*policy.bytes);
    if (policy.age) limits[1].text = format_duration(milliseconds(policy.age->count()));
    if (policy.records) limits[2].text = std::to_string(*policy.records);
    return limits;
}

std::string format_rules(const RetentionInfo& retention) {
    std::vector<std::vector<std::string>> rows{{"RULE", "KEEPS", "TOPICS", "SIZE"}};
    for (const RetentionRule& rule : retention.rules)
        rows.push_back({rule.pattern, format_rule(rule), std::to_string(rule.topics), format_bytes(rule.data_bytes)});
    if (retention.settings_topics != 0)
        rows.push_back({"(own settings)", "see topic list", std::to_string(retention.settings_topics),
                        format_bytes(retention.settings_bytes)});
    return "\n" + format_table(rows, "llrr");
}

/// Adds the policy and the rules to `json`, which has the command's own fields.
Json retention_to_json(const RetentionInfo& retention, Json json) {
    add_log_retention(json, retention);
    return json.add("rules", rules_to_json(retention.rules))
        .add("settings_topics", retention.settings_topics)
        .add("settings_bytes", retention.settings_bytes)
        .add("kept_file_bytes", retention.kept_file_bytes)
        .add("expiry_paused", retention.is_expiry_paused);
}

/// Formats the policy and the rules. `erasure` is an ErasureReport::text.
std::string format_retention(const Context& context, const RetentionInfo& retention, const std::string& erasure = {}) {
    std::string text = has_topic_policies(retention) ? "the default, for records that no rule covers:\n" : "";
    for (const Limit& limit : format_limits(retention.policy))
        text += fmt::format("{:9}{}\n", limit.name, limit.text.value_or("off"));
    if (has_topic_policies(retention)) text += format_rules(retention);

    std::string progress;
    if (retention.gapless_lsn != retention.first_lsn)
        progress += fmt::format("gapless  from LSN {}\n", retention.gapless_lsn);
    if (!erasure.empty()) progress += "erasure  " + escape_unprintable(erasure) + "\n";
    if (has_topic_policies(retention) && !progress.empty()) text += "\n";
    text += progress;

    if (retention.is_expiry_paused)
        text += "since the restore, the rules delete nothing; resume them with " +
                add_cluster_flag(context, "raftctl retention set --resume\n");
    return text;
}

std::string describe_retained(const RetentionInfo& retention) {
    const bool has_gaps = retention.gapless_lsn != retention.first_lsn;
    const std::string kept = describe_topic_policies(retention);
    return fmt::format("retained{}: {}{} from LSN {}, {}{}", has_topic_policies(retention) ? " in the log" : "",
                       has_gaps ? "up to " : "", format_count(retention.next_lsn - retention.first_lsn, "record"),
                       retention.first_lsn, format_bytes(retention.data_bytes), kept.empty() ? "" : "; " + kept);
}

/// Converts the flags to the change that they request: to set or remove the rule for --topic, or to resume the rules.
Result<ProposedRule> parse_rule_change(const RetentionOptions& options) {
    if (options.resume) return ProposedRule{ProposedRule::Op::resume};

    TRY(pattern, Pattern::parse(options.topic));  // the cluster stores the rule for NAME@* as NAME
    ProposedRule change{options.remove ? ProposedRule::Op::remove : ProposedRule::Op::set, {pattern.text()}};
    change.rule.compact = options.compact;
    if (options.tombstone_age != Duration{})
        change.rule.tombstone_age = std::chrono::milliseconds(options.tombstone_age.ms());

    TRY(bytes, parse_size_limit("--bytes", options.bytes));
    if (bytes == 0u)
        return error(Errc::bad_input, "invalid value `off` for --bytes: a rule has only the limits that you specify",
                     "set the rule again without --bytes");
    change.rule.bytes = bytes;

    // A rule without an age limit must say so with --forever, unless it has another effect.
    const bool has_only_other_limits = (options.compact || bytes) && options.age.empty();
    if (options.remove || options.forever || has_only_other_limits) return change;

    const std::string hint = "use --forever to keep the topics without a limit, or a duration such as --age 90d";
    if (options.age.empty())
        return error(Errc::bad_input,
                     "nothing to set: with --topic, specify --age, --bytes, --forever, --compact or --remove", hint);
    const auto age = parse_age_limit(options.age, "; to end the limit of a rule, use --forever or --remove");
    if (!age) return error(Errc::bad_input, age.error().message, hint);
    change.rule.age = *age;
    return change;
}

/// Describes how the limits in `tighter` shorten the policy `current`. Returns an empty string if `tighter` has no
/// limits, or if there is no policy yet.
std::string describe_shortening(const RetentionPolicy& current, const RetentionPolicy& tighter) {
    if (!current.bytes && !current.age && !current.records) return {};

    std::vector<std::string> changes;
    const auto from = format_limits(current), to = format_limits(tighter);
    for (size_t i = 0; i < to.size(); ++i)
        if (to[i].text)
            changes.push_back(fmt::format("{} from {} to {}", to[i].name, from[i].text.value_or("off"), *to[i].text));
    if (changes.empty()) return {};
    return fmt::format("delete records sooner than the current policy ({})", fmt::join(changes, ", "));
}

/// Warns if the timestamps that decide about the age limit `age_ms` are unreliable. A limit of 0 stands for none.
void warn_of_unreliable_ages(const Context& context, Client& client, uint64_t age_ms) {
    if (age_ms == 0) return;
    const auto log = client::query_log(client::leader_of(client));
    if (!log) return;

    // Check the timestamps at the age limit. Only `conflict` means that they are unreliable, and any other error is
    // ignored.
    const uint64_t limit_ms = (*log)->time_ms() - std::min((*log)->time_ms(), age_ms);
    const auto reliable = client::query_log(client::leader_of(client), {.checked_time_ms = limit_ms});
    if (reliable || reliable.error().code != Errc::conflict) return;
    print_warning(context,
                  "the members' clocks have jumped or disagreed, so a preview may name the wrong records, and "
                  "records may stay longer than the age limit; see raftctl why");
}

std::string describe_default_topics(const std::vector<std::string>& topics) {
    return fmt::format("the default applies to {}: {}", format_count(topics.size(), "topic"),
                       format_short_list(topics));
}

/// Describes the records that the current policy retains but that `change` would delete, now or later. `topics` are the
/// topics that follow the default.
Result<TrimEffect> predict_retention_change(Client& client, const client::RetentionChange& change,
                                            const std::vector<std::string>& topics) {
    TRY(retention, client.retention());
    const RetentionPolicy& current = retention.policy;

    // Only a limit that is new or lower can delete more records. A value of 0 stands for no limit.
    const auto is_tighter = [](std::optional<uint64_t> requested, uint64_t limit) {
        return requested > 0u && (limit == 0 || *requested < limit);
    };
    RetentionPolicy tighter;
    if (is_tighter(change.bytes, current.bytes.value_or(0))) tighter.bytes = change.bytes;
    if (is_tighter(change.age_ms, age_limit_ms(current))) tighter.age = std::chrono::milliseconds(*change.age_ms);
    if (is_tighter(change.records, current.records.value_or(0))) tighter.records = change.records;

    TRY(from, first_retained_lsn(client, tighter));
    TRY(effect, predict_trim(client, ProposedTrim{from}));
    // A shorter policy needs confirmation even if it deletes nothing now, because it will later.
    if (effect.loss.empty()) effect.loss = describe_shortening(current, tighter);

    // The first policy needs confirmation too if any topics follow the default. In both cases, the prompt names those
    // topics.
    const bool is_shorter = tighter.bytes || tighter.age || tighter.records;
    if (!is_shorter || topics.empty()) return effect;
    if (effect.loss.empty()) effect.loss = "delete records once they exceed the limits";
    effect.loss += "; " + describe_default_topics(topics);
    return effect;
}

Result<Report> retention_show(const Context& context) {
    TRY(connection, connect(context));
    TRY(retention, connection.client.retention());
    TRY(erasure, query_erasure(connection));

    return Report(retention_to_json(retention, Json::object().add("erasure", erasure.json)))
        .data(format_retention(context, retention, erasure.text))
        .note(describe_retained(retention));
}

Result<RetentionInfo> apply_rule_change(Client& client, const ProposedRule& change) {
    if (change.op == ProposedRule::Op::resume) return client.resume_retention_rules();
    if (change.op == ProposedRule::Op::remove) return client.delete_retention_rule(change.rule.pattern);
    return client.set_retention_rule(change.rule.pattern, change.rule.age,
                                     {change.rule.compact, change.rule.tombstone_age, change.rule.bytes});
}

bool is_rule_unused(const RetentionInfo& retention, const std::string& pattern) {
    const auto rule = std::ranges::find(retention.rules, pattern, &RetentionRule::pattern);
    return rule != retention.rules.end() && rule->topics == 0;
}

/// Returns the JSON fields that name the topics in `effect`. They are null if the effect is unknown.
Json rule_effect_to_json(const Result<RuleEffect>& effect) {
    if (!effect) return Json::object().add_null("shortened_topics").add_null("overriding_topics");
    return Json::object()
        .add("shortened_topics", Json::string_array(effect->topics))
        .add("overriding_topics", Json::string_array(effect->overriding));
}

Result<Report> retention_set_rule(const Context& context, const RetentionOptions& options) {
    TRY(change, parse_rule_change(options));
    TRY(connection, connect(context));
    if (change.rule.age)
        warn_of_unreliable_ages(context, connection.client, static_cast<uint64_t>(change.rule.age->count()));

    const auto effect = predict_rule_change(connection.client, change);
    const bool is_overridden = effect && !effect->overriding.empty();
    if (is_overridden)
        print_warning(context, fmt::format("the settings of {} override the rule: {}",
                                           format_count(effect->overriding.size(), "topic"),
                                           format_short_list(effect->overriding)));
    const auto loss = effect ? Result<std::string>(effect->loss) : effect.error();
    const Json details = rule_effect_to_json(effect);
    if (auto end = confirm(context, connection, options.confirm, loss, details)) return *end;

    TRY(retention, apply_rule_change(connection.client, change));
    Report report(retention_to_json(retention, details));
    report.summary(format_retention(context, retention));
    if (loss && !loss->empty()) report.note("this will " + *loss);

    // The pattern of a rule without topics may be misspelled.
    if (!is_overridden && is_rule_unused(retention, change.rule.pattern))
        report.note("the rule applies to no topic yet", Formats::all);
    return report;
}

Result<Report> retention_set(const Context& context, const RetentionOptions& options) {
    if (!options.topic.empty() || options.resume) return retention_set_rule(context, options);

    TRY(change, parse_retention_change({.bytes = options.bytes, .age = options.age, .records = options.records}));
    TRY(connection, connect(context));
    warn_of_unreliable_ages(context, connection.client, change.age_ms.value_or(0));

    const auto topics = find_default_topics(connection.client);
    const auto effect = topics ? predict_retention_change(connection.client, change, *topics) : topics.error();
    if (auto end = confirm_trim(context, connection, options.confirm, effect)) return *end;

    TRY(changed, client::change_policy(client::leader_of(connection.client), change));
    const RetentionInfo retention = client::decode_retention(*changed);
    const Json details = Json::object().add("overtaken_cursors", overtaken_cursors_json(effect));
    Report report(retention_to_json(retention, details));
    report.summary(format_retention(context, retention));
    if (effect && !effect->loss.empty()) return report.note("this will " + effect->loss);

    report.note(describe_retained(retention));
    if (topics && !topics->empty()) report.note(describe_default_topics(*topics));
    return report;
}

}  // namespace

void add_retention(Command& raftctl) {
    Command& command = raftctl.add_subcommand(
        {.name = "retention",
         .arguments = "show|set",
         .group = "retention",
         .summary = "configure automatic deletion of old records",
         .examples = "raftctl retention set --bytes 10GiB\nraftctl retention set --age 7d --dry-run"});

    command
        .add_subcommand({.name = "show",
                         .summary = "show the current limits and the amount of data retained",
                         .examples = "raftctl retention show\nraftctl retention show -o json"})
        .set_handler(retention_show);

    Command& set = command.add_subcommand(
        {.name = "set",
         .summary = "set retention limits; records are deleted as soon as any limit is exceeded. "
                    "Confirmation is required to delete records immediately or to shorten a policy",
         .examples = "raftctl retention set --bytes 10GiB --age 7d\nraftctl retention set --topic 'audit/*' --age 7y"});
    RetentionOptions& options = set.set_handler(retention_set);
    const Flag bytes =
        set.add_string("--bytes SIZE", options.bytes,
                       "delete the oldest records beyond this size, such as 10GiB or 10GB; `off` removes the default's "
                       "limit. A topic loses only whole batches, and keeps its newest one");
    const Flag age = set.add_string(
        "--age DUR", options.age,
        "delete records older than this, such as 12h, 7d, 1w or 1y (365 days); another limit may delete them sooner");
    const Flag records = set.add_string("--records N", options.records, "delete the oldest records beyond this count");

    const Flag topic =
        set.add_string("--topic PATTERN", options.topic,
                       "set a rule that gives topics their own --age, --bytes per partition and --compact; "
                       "PATTERN is a topic name, or a prefix followed by *");
    topic.excludes(records);
    const Flag forever = set.add_flag("--forever", options.forever, "with --topic, keep records of any age");
    forever.needs(topic).excludes(age);
    const Flag compact =
        set.add_flag("--compact", options.compact,
                     "with --topic, keep only the newest record of each key; forever unless --age is given");
    compact.needs(topic);
    set.add_age("--tombstone-age DUR", options.tombstone_age,
                "with --compact, how long a tombstone stays, which is how far a reader may fall behind; "
                "default: forever",
                milliseconds(1))
        .needs(compact);

    const Flag remove = set.add_flag("--remove", options.remove, "with --topic, remove the rule").needs(topic);
    for (const Flag other : {age, bytes, forever, compact}) remove.excludes(other);
    const Flag resume = set.add_flag("--resume", options.resume, "let the rules delete records again after a restore");
    for (const Flag other : {bytes, age, records, topic}) resume.excludes(other);
    set.add_confirm_flags(options.confirm);
}

}  // namespace raftd::cli
