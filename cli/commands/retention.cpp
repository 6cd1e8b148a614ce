// `raftctl retention`: shows and sets the limits beyond which the cluster deletes records automatically.
#include "base/format.h"
#include "cli/framework/flags.h"
#include "cli/records/trim_preview.h"
#include "conf/units.h"

namespace raftd::cli {
namespace {

/// Holds the unparsed flag values. An empty string means that the flag was not given.
struct RetentionOptions {
    std::string bytes;       // --bytes SIZE|off
    std::string age;         // --age DUR|off
    std::string records;     // --records N|off
    ConfirmOptions confirm;  // used only by `set`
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

/// Prints the retention policy. `effect` is null unless the policy has just been changed. If the change is about to
/// delete records, the text describes them instead of the amount currently retained.
void print_retention(const Context& context, const RetentionInfo& retention,
                     const Result<TrimEffect>* effect = nullptr) {
    const RetentionPolicy& policy = retention.policy;
    const uint64_t records = retention.next_lsn - retention.first_lsn;
    if (context.output != Output::text) {
        Json json = Json::object()
                        .add("bytes", policy.bytes)
                        .add("age_ms", null_if_empty(age_limit_ms(policy)))
                        .add("records", policy.records)
                        .add("first_lsn", raw(retention.first_lsn))
                        .add("last_lsn", raw(retention.next_lsn - 1))
                        .add("kept_records", records)
                        .add("kept_bytes", retention.kept_bytes);
        if (effect != nullptr) json.add("overtaken_cursors", overtaken_cursors_json(*effect));
        print_json(json);
        return;
    }
    std::string text;
    for (const Limit& limit : format_limits(policy))
        text += fmt::format("{:9}{}\n", limit.name, limit.text.value_or("off"));
    write_stdout(text);
    if (effect != nullptr && *effect && !(*effect)->loss.empty())
        return print_note(context, "this will " + (*effect)->loss);
    print_note(context, fmt::format("retained: {} from LSN {}, {}", format_count(records, "record"),
                                    retention.first_lsn, format_bytes(retention.kept_bytes)));
}

Result<std::optional<uint64_t>> parse_size_limit(const char* flag, const std::string& text) {
    if (text.empty()) return std::optional<uint64_t>{};
    if (text == "off") return std::optional<uint64_t>(0);
    auto bytes = conf::parse_bytes(text);
    if (bytes && *bytes != 0) return bytes;
    return error(Errc::bad_input, fmt::format("invalid value `{}` for {}: expected a size or `off`", text, flag),
                 std::string(flag) + " 10GiB");
}

Result<client::RetentionChange> parse_retention_change(const RetentionOptions& options) {
    client::RetentionChange change;
    TRY(bytes, parse_size_limit("--bytes", options.bytes));
    change.bytes = bytes;
    if (options.age == "off") {
        change.age_ms = 0;
    } else if (!options.age.empty()) {
        auto age = conf::parse_duration(options.age);
        if (!age || age->ns < 1'000'000)
            return error(Errc::bad_input,
                         fmt::format("invalid value `{}` for --age: expected a duration or `off`", options.age),
                         "--age 7d");
        change.age_ms = static_cast<uint64_t>(age->ns / 1'000'000);
    }
    if (options.records == "off") {
        change.records = 0;
    } else if (!options.records.empty()) {
        const bool is_numeric =
            options.records.size() < 19 && options.records.find_first_not_of("0123456789") == std::string::npos;
        change.records = is_numeric ? std::stoull(options.records) : 0;
        if (change.records == 0)
            return error(
                Errc::bad_input,
                fmt::format("invalid value `{}` for --records: expected a positive number or `off`", options.records),
                "--records 1000000");
    }
    if (!change.bytes && !change.age_ms && !change.records)
        return error(Errc::bad_input, "nothing to set: specify --bytes, --age or --records",
                     "raftctl retention set --bytes 10GiB");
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

/// Describes the records that the current policy retains but that `change` would delete, now or later.
Result<TrimEffect> predict_retention_change(Client& client, const client::RetentionChange& change) {
    TRY(retention, client.retention());
    const RetentionPolicy& current = retention.policy;
    const auto is_tighter = [](std::optional<uint64_t> requested, uint64_t limit) {
        return requested > 0u && (limit == 0 || *requested < limit);
    };
    RetentionPolicy tighter;
    if (is_tighter(change.bytes, current.bytes.value_or(0))) tighter.bytes = change.bytes;
    if (is_tighter(change.age_ms, age_limit_ms(current))) tighter.age = std::chrono::milliseconds(*change.age_ms);
    if (is_tighter(change.records, current.records.value_or(0))) tighter.records = change.records;
    TRY(from, first_retained_lsn(client, tighter));
    TRY(effect, predict_trim(client, ProposedTrim{from}));
    if (effect.loss.empty()) effect.loss = describe_shortening(current, tighter);
    return effect;
}

Result<ExitCode> retention_show(const Context& context) {
    TRY(connection, connect(context));
    auto retention = connection.client.retention();
    if (!retention) return fail_with_cluster(context, connection, retention.error());
    print_retention(context, *retention);
    return finish_output(ExitCode::success);
}

Result<ExitCode> retention_set(const Context& context, const RetentionOptions& options) {
    TRY(change, parse_retention_change(options));
    TRY(connection, connect(context));
    const auto effect = predict_retention_change(connection.client, change);
    if (auto exit = confirm_trim(context, connection, options.confirm, effect)) return *exit;
    auto retention = connection.admin.change_retention(change);
    if (!retention) return fail_with_cluster(context, connection, retention.error());
    if (context.output != Output::text || !context.quiet) print_retention(context, *retention, &effect);
    return finish_output(ExitCode::success);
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
         .examples = "raftctl retention set --bytes 10GiB --age 7d\nraftctl retention set --records 1000 --yes"});
    RetentionOptions& options = set.set_handler(retention_set);
    set.add_string("--bytes SIZE", options.bytes,
                   "delete the oldest records beyond this size, such as 10GiB or 10GB; `off` removes the limit");
    set.add_string("--age DUR", options.age,
                   "delete records older than this, such as 12h, 7d, 1w or 1y; another limit may delete them sooner");
    set.add_string("--records N", options.records, "delete the oldest records beyond this count");
    set.add_confirm_flags(options.confirm);
}

}  // namespace raftd::cli
