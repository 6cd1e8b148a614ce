// `raftctl retention`: what the cluster drops by itself.
#include "cli/cluster/loss.h"
#include "cli/text/flags.h"
#include "conf/units.h"

namespace raftd::cli {
namespace {

/// Texts as on the line; empty: not given.
struct RetentionOptions {
    std::string bytes;    // --bytes SIZE|off
    std::string age;      // --age DUR|off
    std::string records;  // --records N|off
    Consent consent;      // set
};

std::string number(Lsn lsn) { return std::to_string(raw(lsn)); }

std::string line_of(const char* name, uint64_t value, const std::string& text) {
    return std::string(name) + (value == 0 ? "off" : text) + "\n";
}

/// `loss`: what the bounds remove from now on; then what is there at the moment won't stay.
void show(const Context& context, const client::RetentionFacts& facts, const std::string& loss = {}) {
    const client::RetentionPolicy& policy = facts.policy;
    const uint64_t records = raw(facts.last) + 1 - raw(facts.first);
    if (context.output != Output::text) {
        print_json(Json::object()
                       .add("bytes", if_any(policy.bytes))
                       .add("age_ms", if_any(policy.age_ms))
                       .add("records", if_any(policy.records))
                       .add("first_lsn", raw(facts.first))
                       .add("last_lsn", raw(facts.last))
                       .add("kept_records", records)
                       .add("kept_bytes", facts.kept_bytes));
        return;
    }
    auto age = milliseconds(static_cast<int64_t>(policy.age_ms));
    write_out(line_of("bytes    ", policy.bytes, text_of_bytes(policy.bytes)) +
              line_of("age      ", policy.age_ms, text_of_duration(age)) +
              line_of("records  ", policy.records, std::to_string(policy.records)));
    if (!loss.empty()) return note(context, "this will " + loss);
    note(context, "kept: " + counted(records, "record") + " from LSN " + number(facts.first) + ", " +
                      text_of_bytes(facts.kept_bytes));
}

Result<std::optional<uint64_t>> bytes_of(const char* flag, const std::string& text) {
    if (text.empty()) return std::optional<uint64_t>{};
    if (text == "off") return std::optional<uint64_t>(0);
    auto bytes = conf::parse_bytes(text);
    if (bytes && *bytes != 0) return bytes;
    return error(Errc::bad_input, std::string(flag) + " needs a size or off, not \"" + text + "\"",
                 std::string(flag) + " 10GiB");
}

Result<client::RetentionChange> change_of(const RetentionOptions& options) {
    client::RetentionChange change;
    TRY(bytes, bytes_of("--bytes", options.bytes));
    change.bytes = bytes;
    if (options.age == "off") {
        change.age_ms = 0;
    } else if (!options.age.empty()) {
        auto age = conf::parse_duration(options.age);
        if (!age || age->ns < 1'000'000)
            return error(Errc::bad_input, "--age needs a duration or off, not \"" + options.age + "\"",
                         "--age 7d");
        change.age_ms = static_cast<uint64_t>(age->ns / 1'000'000);
    }
    if (options.records == "off") {
        change.records = 0;
    } else if (!options.records.empty()) {
        const bool digits = options.records.size() < 19 &&
                            options.records.find_first_not_of("0123456789") == std::string::npos;
        change.records = digits ? std::stoull(options.records) : 0;
        if (change.records == 0)
            return error(Errc::bad_input, "--records needs a number or off, not \"" + options.records + "\"",
                         "--records 1000000");
    }
    if (!change.bytes && !change.age_ms && !change.records)
        return error(Errc::bad_input, "nothing to set: give --bytes, --age or --records",
                     "raftctl retention set --bytes 10GiB");
    return change;
}

/// What the present policy keeps and the new one doesn't.
Result<std::string> loss_by_bounds(client::Client& client, const client::RetentionChange& change) {
    TRY(facts, client.retention());
    const client::RetentionPolicy& now = facts.policy;
    auto tighter = [](const std::optional<uint64_t>& wanted, uint64_t bound) {
        return wanted && (bound == 0 || *wanted < bound) ? *wanted : 0;
    };
    TRY(from, kept_from(client, {tighter(change.bytes, now.bytes), tighter(change.age_ms, now.age_ms),
                                 tighter(change.records, now.records)}));
    return loss_by(client, Trim{from});
}

Exit retention_show(const Context& context) {
    auto connected = connect(context);
    if (!connected) return connected.error();
    auto facts = connected->client.retention();
    if (!facts) return fail_with_cluster(context, *connected, facts.error());
    show(context, *facts);
    return finish_output(context, Exit::done);
}

Exit retention_set(const Context& context, const RetentionOptions& options) {
    auto change = change_of(options);
    if (!change) return fail(context, change.error());
    auto connected = connect(context);
    if (!connected) return connected.error();
    auto loss = loss_by_bounds(connected->client, *change);
    if (auto ended = refused(context, *connected, options.consent, loss)) return *ended;
    auto facts = connected->client.set_retention(*change);
    if (!facts) return fail_with_cluster(context, *connected, facts.error());
    if (context.output != Output::text || !context.quiet) show(context, *facts, loss ? *loss : std::string());
    return finish_output(context, Exit::done);
}

}  // namespace

void add_retention(Command& raftctl) {
    Command& command = raftctl.add(
        {.name = "retention",
         .arguments = "show|set",
         .group = "retention",
         .summary = "choose which records the cluster deletes by itself",
         .examples = "raftctl retention set --bytes 10GiB\nraftctl retention set --age 7d --dry-run"});
    command
        .add({.name = "show",
              .summary = "show the limits in force, and what is kept",
              .examples = "raftctl retention show\nraftctl retention show -o json"})
        .runs(retention_show);
    Command& set = command.add(
        {.name = "set",
         .summary = "set limits; a record is deleted as soon as it exceeds any one of them. Confirmation is "
                    "required only if records are deleted now",
         .examples =
             "raftctl retention set --bytes 10GiB --age 7d\nraftctl retention set --records 1000 --yes"});
    RetentionOptions& options = set.runs(retention_set);
    set.text("--bytes SIZE", options.bytes,
             "delete the oldest records beyond this size, such as 10GiB or 10GB; `off` removes the limit");
    set.text(
        "--age DUR", options.age,
        "delete records older than this, such as 12h, 7d, 1w or 1y; another limit may delete them sooner");
    set.text("--records N", options.records, "delete the oldest records beyond this count");
    set.consent(options.consent);
}

}  // namespace raftd::cli
